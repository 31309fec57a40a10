//! Connections from other services: the handshake, the judgement, and only then the proxy's own service.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use agent_base::{connect::Stream, logging::Seldom};
use agent_rpc::tls::mesh::Peer;
use tokio::{
    net::TcpStream,
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, sleep, timeout},
};

use super::{
    Address, Proxy,
    callers::Admission,
    relay::relay,
    socket::{self, Socket},
};

/// Maximum number of connections of one listener that are not judged yet. Each may take 64 KB for a message of its
/// handshake. Further ones wait in the system's backlog.
pub(super) const MAX_HANDSHAKES: usize = if cfg!(test) { 32 } else { 1024 };
/// While others wait for room, a handshake has only this long. So silent connections cannot keep callers out for the
/// whole `handshake_timeout_ms`.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(2);

/// The room of a connection that is not judged yet.
pub(super) type Handshake = OwnedSemaphorePermit;

/// The side of a public listener.
pub(super) struct Public {
    proxy: Arc<Proxy>,
    local: Address,
    handshakes: Arc<Semaphore>,
    is_crowded: watch::Sender<bool>,
    /// Whether the last connection to the service has failed.
    is_down: AtomicBool,
    /// Each kind of failure has its own lines in the log, so that strangers cannot hide the others.
    failed_handshakes: Seldom,
    refusals: Seldom,
    local_failures: Seldom,
}

impl Public {
    pub fn new(proxy: Arc<Proxy>, local: Address) -> Self {
        Public {
            proxy,
            local,
            handshakes: Arc::new(Semaphore::new(MAX_HANDSHAKES)),
            is_crowded: watch::Sender::new(false),
            is_down: AtomicBool::new(false),
            failed_handshakes: Seldom::new(),
            refusals: Seldom::new(),
            local_failures: Seldom::new(),
        }
    }

    /// Waits until another handshake may begin.
    pub async fn room(&self) -> Option<Handshake> {
        let is_crowded = self.handshakes.available_permits() == 0;
        self.is_crowded.send_if_modified(|before| std::mem::replace(before, is_crowded) != is_crowded);
        self.handshakes.clone().acquire_owned().await.ok()
    }

    /// Serves a connection until it ends, or until its caller is denied or no longer trusted.
    pub async fn serve(
        self: Arc<Self>,
        stream: TcpStream,
        handshake: Option<Handshake>,
        handshake_timeout: Duration,
        connect_timeout: Duration,
    ) {
        socket::prepare(&stream);
        socket::reset_on_close(&stream);
        let mut socket = Socket::new(stream);
        let end = 'relayed: {
            // An open connection does not keep the memory that its first steps need.
            let opened = Box::pin(self.open(&mut socket, handshake, handshake_timeout, connect_timeout)).await;
            let Open { mut caller, peer, mut local, mut admission } = match opened {
                Ok(open) => open,
                Err(Failure::Refused) => return,
                Err(Failure::Handshake) => break 'relayed None,
            };
            tokio::select! {
                biased;
                () = admission.revoked() => return,
                () = self.proxy.identity.distrusted(&self.proxy.service, &peer) => return,
                end = relay(&mut caller, &mut local) => Some((end, local, admission)),
            }
        };
        let Some((end, local, mut admission)) = end else { return socket::close_normally(socket.stream()) };
        tokio::select! {
            biased;
            () = socket::finish([socket.stream(), &local], end) => {}
            () = admission.revoked() => {}
        }
    }

    async fn open<'a>(
        &self,
        socket: &'a mut Socket,
        handshake: Option<Handshake>,
        handshake_timeout: Duration,
        connect_timeout: Duration,
    ) -> Result<Open<'a>, Failure> {
        let from = socket.peer();
        let crowded = async {
            sleep(CROWDED_TIMEOUT).await;
            let _ = self.is_crowded.subscribe().wait_for(|is_crowded| *is_crowded).await;
        };
        let accepted = tokio::select! {
            accepted = timeout(handshake_timeout, self.handshake(socket, connect_timeout)) => {
                accepted.unwrap_or_else(|_| Err("it has not finished within handshake_timeout_ms".to_owned()))
            }
            () = crowded => Err(format!("it is slow, and {MAX_HANDSHAKES} handshakes are under way")),
        };
        let (caller, peer) = match accepted {
            Ok(accepted) => accepted.ok_or(Failure::Handshake)?,
            Err(why) => {
                self.warn(&self.failed_handshakes, format!("a handshake has failed: from={from} error={why:?}"));
                return Err(Failure::Handshake);
            }
        };
        let admission = self.proxy.callers.admit(&self.proxy, &peer.id).await.map_err(|why| {
            let caller = &peer.id.service;
            self.warn(&self.refusals, format!("a caller is refused: caller={caller:?} from={from} reason={why:?}"));
            Failure::Refused
        })?;
        drop(handshake);
        let local = self.connect(connect_timeout).await.ok_or(Failure::Refused)?;
        socket::reset_on_close(&local);
        Ok(Open { caller, peer, local, admission })
    }

    /// Returns `None` if the other side closes without a word, as the sidecar's check does, or if the service is still
    /// down.
    async fn handshake<'a>(
        &self,
        socket: &'a mut Socket,
        connect_timeout: Duration,
    ) -> Result<Option<(Box<dyn Stream + 'a>, Peer)>, String> {
        if !socket.begins().await {
            return Ok(None);
        }
        // Callers only try the next instance until the handshake is over. This connection carries no byte.
        if self.is_down.load(Ordering::Relaxed) && self.connect(connect_timeout).await.is_none() {
            return Ok(None);
        }
        let Proxy { identity, api, service, .. } = &*self.proxy;
        let (stream, caller) = identity.current(api, service).await?.accept(socket).await?;
        Ok(Some((Box::new(stream), caller)))
    }

    /// Connects to the service, or logs why that fails.
    async fn connect(&self, limit: Duration) -> Option<TcpStream> {
        let connected = match self.local.port {
            0 => Err("its registration has no port".to_owned()),
            _ => socket::connect(&self.local, Instant::now() + limit, "local_connect_timeout_ms").await,
        };
        self.is_down.store(connected.is_err(), Ordering::Relaxed);
        let text = |why: String| format!("the service cannot be reached: address={} error={why:?}", self.local);
        connected.map_err(|why| self.warn(&self.local_failures, text(why))).ok()
    }

    fn warn(&self, kind: &Seldom, text: String) {
        super::warn(kind, &self.proxy.service, &text);
    }
}

/// A connection that is passed on.
struct Open<'a> {
    caller: Box<dyn Stream + 'a>,
    peer: Peer,
    local: TcpStream,
    admission: Admission,
}

/// Why a connection is not passed on. It is in the log.
enum Failure {
    /// The alert of TLS, if there is one, has told the other side.
    Handshake,
    /// The other side believes that it is connected.
    Refused,
}
