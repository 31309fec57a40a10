//! Saves and restores the whole state, over a connection whose first byte is 5 (rpc.md §6 Snapshot).
//!
//! The caller sends one map and, to restore, the archive. Then it closes its direction of the connection. The server
//! answers with one map and, after a save, the archive. Client agents send the request to a server. A follower forwards
//! it to the leader, unless it is a save that may be stale.

mod devices;

use std::{
    io::{BufWriter, IntoInnerError, Write},
    time::Duration,
};

use agent_base::{
    archive_limits::MAX_ARCHIVE,
    feature::Feature,
    model::{QueryMeta, SnapshotReply, SnapshotRequest},
    msgpack,
    spool::Spool,
    sync::lock,
    text::uuid,
    time::{unix_millis, unix_now},
};
use agent_core::wire::channel::Keys;
use agent_health::remote::{REVOKED_KEYS, revoked_key};
use agent_rpc::{
    RpcError,
    authorizer::{Access, Resource},
    client::HOLD_TIMEOUT,
    exchange::{Exchange, MAX_REQUEST, MESSAGE_IDLE_TIMEOUT},
    snapshot_call,
};
use agent_store::{
    archive::{self, Configuration, Meta},
    consensus::ConsensusError,
    raft::Suffrage,
    state::{Idle, RestorePiece, State, command::Command},
    stored_gzip::StoredGzip,
};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use futures_util::{StreamExt as _, stream::FuturesOrdered};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    sync::Semaphore,
    time::{Instant, sleep, timeout},
};

use super::{
    endpoint::default_verdict,
    server::{CallError, Freshness, Server, Unanswered, outcome},
    support,
    watched::is_watched,
};

/// How long a restore may still be completed by the next leader after leadership has changed.
const RESTORE_TAKEOVER_TIMEOUT: Duration = Duration::from_secs(60);
/// Number of bytes on the disk that a restore must leave free.
const ROOM: u64 = 8 << 20;
/// Number of bytes in the last piece: the checksum of a gzip file.
const END: usize = 8;
/// Number of bytes of an archive in one command. A command can have up to 2 MiB.
const PIECE: usize = 1 << 20;
/// Largest number of pieces that are proposed and not yet applied. They share syncs and round trips.
const MAX_WINDOW: usize = 8;
/// If a piece takes longer, fewer are proposed together. Other writes and heartbeats wait behind them, and on a slow
/// disk or network a full window would exceed Raft's timeouts.
const SLOW_PIECE: Duration = Duration::from_millis(250);

impl Server {
    /// Saves or restores a snapshot, on this server, on the leader, or in another datacenter. `archive` is empty unless
    /// the request is a restore. The returned archive is empty unless the request is a save.
    ///
    /// # Errors
    /// [`RpcError::Endpoint`] with the reason. Nothing was restored then, unless the reason says otherwise.
    pub async fn snapshot(&self, request: SnapshotRequest, archive: Bytes) -> Result<(QueryMeta, Bytes), RpcError> {
        if !request.datacenter.eq_ignore_ascii_case(self.datacenter()) {
            return self.snapshot_elsewhere(request, &archive).await;
        }
        let stale = request.allow_stale && request.op == SnapshotRequest::SAVE;
        let deadline = Instant::now() + HOLD_TIMEOUT;
        loop {
            let view = self.consensus().view();
            let mut error = RpcError::NoLeader;
            if view.is_leader || stale {
                match self.snapshot_here(&request, &archive).await {
                    Ok(done) => return Ok(done),
                    Err(Unanswered::Moved) => {}
                    Err(Unanswered::Failed(CallError::UnknownToken(secret))) => {
                        self.shared.fetch_token(&secret).await?;
                        continue;
                    }
                    Err(Unanswered::Failed(error)) => return Err(error.into()),
                }
            } else if let Some(leader) = view.leader {
                let answer = tokio::select! {
                    biased;
                    answer = snapshot_call::call(&self.shared.config.pool, None, leader, &request, &archive) => answer,
                    () = self.shared.lost(leader, &view) => {
                        Err(snapshot_call::broken(&request, "leadership lost while the call was under way"))
                    }
                };
                match answer {
                    Err(connect @ RpcError::Connect(_)) => error = connect,
                    done => return done,
                }
            }
            if Instant::now() >= deadline {
                return Err(error);
            }
            self.shared.pause(&view).await;
        }
    }

    /// Saves or restores a snapshot in another datacenter.
    async fn snapshot_elsewhere(
        &self,
        request: SnapshotRequest,
        archive: &Bytes,
    ) -> Result<(QueryMeta, Bytes), RpcError> {
        let (router, datacenter) = (&self.shared.config.router, &request.datacenter);
        let mut failure = RpcError::NoServers;
        for address in router.route(datacenter)? {
            failure = match snapshot_call::call(self.pool(), Some(datacenter), address, &request, archive).await {
                Err(error @ RpcError::Connect(_)) => error,
                done => return done,
            };
            router.failed(datacenter, address);
        }
        Err(failure)
    }

    async fn snapshot_here(
        &self,
        request: &SnapshotRequest,
        archive: &Bytes,
    ) -> Result<(QueryMeta, Bytes), Unanswered> {
        let may = self.shared.authorizer(&request.token)?;
        let access = if request.op == SnapshotRequest::SAVE { Access::Read } else { Access::Write };
        may.require(access, Resource::Snapshot).map_err(CallError::from)?;
        let _turn = self.shared.snapshots.workers.acquire().await;
        match request.op {
            SnapshotRequest::SAVE => self.save(request.allow_stale).await,
            SnapshotRequest::RESTORE => {
                Ok((self.restore(archive.clone(), request.ignore_intentions).await?, Bytes::new()))
            }
            op => Err(CallError::refused(format!("unrecognized snapshot op {op}")).into()),
        }
    }

    async fn save(&self, stale: bool) -> Result<(QueryMeta, Bytes), Unanswered> {
        self.shared.may_read(if stale { Freshness::Stale } else { Freshness::Consistent }).await?;
        let (state, view) = (self.store().state(), self.consensus().view());
        let (servers, configuration_index) = self.consensus().configuration();
        let now = unix_now();
        let index = state.archive_index(view.last_index);
        let server = |server: &agent_store::raft::Server| archive::Server {
            suffrage: match server.suffrage {
                Suffrage::Voter => 0,
                Suffrage::NonVoter => 1,
                Suffrage::Staging => 2,
            },
            id: server.id.clone(),
            address: server.address.to_string(),
        };
        let meta = Meta {
            version: 1,
            id: format!("{}-{index}-{}", view.last_term, now.as_millis()),
            index,
            term: view.last_term,
            configuration: Configuration { servers: servers.iter().map(server).collect() },
            configuration_index,
            ..Meta::default()
        };
        let reply = QueryMeta {
            index,
            last_contact: view.last_contact(self.consensus().heartbeat(), <_>::default()),
            known_leader: view.leader.is_some() || view.is_leader,
            ..QueryMeta::default()
        };
        // Agents replace their own certificates by themselves. Only for the mesh is the key worth the risk.
        let state = if self.shared.config.mesh.enabled { state } else { state.without_authorities().into() };
        let state = state.with_recorded_until(self.shared.recorded_until(&state));
        let written = tokio::task::spawn_blocking(move || {
            let mut out = Spool::new()?;
            archive::write(meta, now.as_secs(), |to| state.write_consul(index, to), &mut out)?;
            if out.written() > MAX_ARCHIVE as u64 {
                let text = format!("it has {} bytes, and none takes one of more than {MAX_ARCHIVE}", out.written());
                return Err(std::io::Error::other(text));
            }
            out.finish()
        });
        let failed = |error: String| CallError::refused(format!("failed to write snapshot: {error}"));
        let archive = written.await.map_err(|error| failed(error.to_string()))?;
        Ok((reply, archive.map_err(|error| failed(error.to_string()))?))
    }

    /// Restores an archive. The whole archive is read and checked before the first piece goes to the log.
    async fn restore(&self, archive: Bytes, ignore_intentions: bool) -> Result<QueryMeta, Unanswered> {
        let refused = |error: String| Unanswered::from(CallError::refused(error));
        let live = self.store().state();
        let read = tokio::task::spawn_blocking(move || packed(&archive, &live));
        let read = read.await.map_err(|error| refused(format!("failed to read snapshot: {error}")))?;
        let Packed { meta, bytes: mut packed, idle, features, has_mesh } = read.map_err(refused)?;
        for feature in features {
            let supported = support::feature(&self.shared.config, feature);
            supported.map_err(|why| refused(format!("failed to restore: {why}; nothing was changed")))?;
        }
        let is_open = self.shared.config.mesh.enabled && default_verdict(&self.shared).allowed;
        if is_open && !ignore_intentions && idle.kept.contains_key(Idle::NEWER_INTENTIONS) {
            return Err(refused(format!(
                "failed to restore: the archive has {} that cannot be decoded, so the calls that they deny would \
                 be allowed. Set default_intention_policy = \"deny\" on the servers, or restore with \
                 -ignore-intentions (over HTTP: ?ignore-intentions); nothing was changed",
                Idle::NEWER_INTENTIONS
            )));
        }
        let signer = || self.store().state().authorities().first().map(|active| active.certificate.clone());
        let signed_before = signer();
        // The disk may hold each piece four times: in the log, in a temporary file of Raft, in a Raft snapshot during
        // the restore, and in the one after it. Check the free space first, because a server that cannot write its log
        // stops.
        let needed = ROOM + 4 * packed.len() as u64;
        let room =
            self.consensus().room().map_err(|error| refused(format!("the room on the disk is unknown: {error}")))?;
        if room < needed {
            let text = format!("the state needs {} MiB on the disk and {} MiB are free", needed >> 20, room >> 20);
            return Err(refused(format!("failed to restore: {text}; nothing was changed")));
        }
        for (name, count) in &idle.not_held {
            log::warn!("restore: not supported by lictor and left out: {name} ({count})");
        }
        for (name, count) in &idle.kept {
            log::warn!("restore: kept, but without effect: {name} ({count})");
        }
        if has_mesh && !self.shared.config.mesh.enabled {
            log::warn!(
                "restore: the snapshot has intentions or a CA, but the service mesh is off: set connect.enabled"
            );
        }
        let _restoring = self.shared.restoring.read().await;
        let id = uuid();
        let piece =
            |number: usize, octets: Bytes, last| RestorePiece { id: id.clone(), number: number as u64, last, octets };
        // The last piece is short, and comes when the others are read. So it stops the servers only for a moment.
        let end = packed.split_off(packed.len().saturating_sub(END));
        let count = packed.len().div_ceil(PIECE);
        let propose = |number: usize| {
            let octets = packed.split_to(PIECE.min(packed.len()));
            self.shared.propose(Command::Restore(piece(number, octets, false)))
        };
        overlap((0..count).map(propose)).await?;
        self.store().has_read(&id, count as u64).await;
        let servers = self.store().state().instances("consul").1.map(|(entry, _)| entry.node.node.clone()).collect();
        *lock(&self.shared.servers_before_restore) = servers;
        self.complete(piece(count, end, true)).await?;
        self.sessions().restart(&self.store().state());
        self.shared.restored.notify_one();
        if self.acls().is_none() && self.store().state().acl().tokens().next().is_some() {
            log::warn!("restore: the archive has ACLs, but everybody may read and write while acl.enabled is not set");
        }
        if signed_before.is_some() && signer() != signed_before {
            log::warn!("restore: the archive's root signs certificates now: if its key was replaced, replace it again");
        }
        log::info!("restored the archive {} of index {}", meta.id, meta.index);
        let index = self.store().state().restored_index();
        Ok(QueryMeta { index, known_leader: true, ..QueryMeta::default() })
    }

    /// Removes the pieces of a restore that was interrupted. Otherwise every Raft snapshot would contain them. Only the leader
    /// calls this, so no other server can be restoring.
    pub(crate) async fn discard_abandoned_restore(&self) {
        let Ok(_no_restore) = self.shared.restoring.try_write() else { return };
        if !self.store().state().has_restore_pieces() {
            return;
        }
        match self.propose(Command::Restore(RestorePiece::discarding())).await {
            Ok(_) => log::info!("restore: the data of an interrupted restore was discarded"),
            Err(error) => log::warn!("restore: the data of an interrupted restore cannot be discarded yet: {error}"),
        }
    }

    /// Proposes the last piece. Creating all tables from the pieces takes longer than Raft waits for an answer, and
    /// leadership may change meanwhile. So the store itself reports when the restore is complete.
    async fn complete(&self, piece: RestorePiece) -> Result<(), Unanswered> {
        let (id, view) = (piece.id.clone(), self.consensus().view());
        let command = Command::Restore(piece).encode().map_err(RpcError::from).map_err(CallError::from)?;
        let why = match self.consensus().propose(command).await {
            Err(ConsensusError::Unclear(why)) => why,
            answer => return outcome(&answer?).map(drop),
        };
        let lost = async {
            self.consensus().leadership_change(&view).await;
            sleep(RESTORE_TAKEOVER_TIMEOUT).await;
        };
        tokio::select! {
            biased;
            () = self.store().restored(&id) => Ok(()),
            () = lost => Err(CallError::refused(format!("{why}; look what is there before you restore again")).into()),
        }
    }
}

/// Starts the proposals in their order, and several at a time while they are quick. After an error, no more are started.
async fn overlap<T, E>(mut proposals: impl Iterator<Item = impl Future<Output = Result<T, E>>>) -> Result<(), E> {
    let mut pending = FuturesOrdered::new();
    let mut window = 1;
    loop {
        while pending.len() < window
            && let Some(proposal) = proposals.next()
        {
            let began = Instant::now();
            pending.push_back(async move { proposal.await.map(|_| began.elapsed()) });
        }
        let Some(took) = pending.next().await else { return Ok(()) };
        window = if took? < SLOW_PIECE { MAX_WINDOW.min(window + 1) } else { window.div_ceil(2) };
    }
}

/// An archive in the format that goes to the log.
struct Packed {
    meta: Meta,
    /// Our own form of the state, compressed with gzip.
    bytes: Bytes,
    idle: Idle,
    /// What all servers must support.
    features: Vec<Feature>,
    has_mesh: bool,
}

fn packed(archive: &[u8], live: &State) -> Result<Packed, String> {
    let now = unix_millis();
    let (meta, (state, idle)) =
        archive::read(archive, |from| State::read_consul(from, now).map_err(|error| error.to_string()))
            .map_err(|error| error.to_string())?;
    // A removed board stays out. The leader changes the archive, so that servers of any version get the same state.
    let state = state.with_revocations(live, REVOKED_KEYS, |secret| revoked_key(&Keys::of(secret).id()));
    let edits = devices::edits(&state, live);
    let state = state.with_edits(edits, now).map_err(|why| format!("failed to keep the states of devices: {why}"))?;
    // If gzip has saved less than a third, as with keys or archives as values, it is not worth the seconds that it takes.
    let is_dense = archive.len() as u64 > meta.size.unsigned_abs() / 3 * 2;
    let pack = || {
        let spool = BufWriter::with_capacity(PIECE, Spool::new()?);
        let spool = match is_dense {
            true => write_state(&state, StoredGzip::new(spool)?)?.finish()?,
            false => write_state(&state, GzEncoder::new(spool, Compression::fast()))?.finish()?,
        };
        spool.into_inner().map_err(IntoInnerError::into_error)?.finish()
    };
    let bytes = pack().map_err(|error| format!("failed to pack snapshot: {error}"))?;
    let mut features = state.features();
    // An older server can store the hosts, but would show their secrets, and would not check them while it leads.
    if state.nodes().any(is_watched) {
        features.push(Feature::WATCHED_HOSTS);
    }
    Ok(Packed { meta, bytes, idle, features, has_mesh: state.has_mesh() })
}

fn write_state<W: Write>(state: &State, out: W) -> std::io::Result<W> {
    let mut out = BufWriter::new(out);
    state.write_snapshot(&mut out)?;
    out.into_inner().map_err(IntoInnerError::into_error)
}

/// Serves one connection after its first byte.
pub(super) async fn serve<S: AsyncRead + AsyncWrite + Unpin>(server: &Server, stream: S) -> std::io::Result<()> {
    let mut exchange = Exchange::with_caller(stream, &server.shared.requests);
    let Some(request) = timeout(MESSAGE_IDLE_TIMEOUT, exchange.value(MAX_REQUEST)).await?? else { return Ok(()) };
    let request: SnapshotRequest = msgpack::from_request(&request).map_err(std::io::Error::other)?;
    let result = async {
        if request.op != SnapshotRequest::RESTORE {
            return server.snapshot(request, Bytes::new()).await;
        }
        // Do not wait forever: two servers that each consider the other one the leader forward a restore in a circle.
        let turn = timeout(RESTORE_TAKEOVER_TIMEOUT, server.shared.snapshots.senders.acquire()).await;
        let _turn =
            turn.map_err(|_| RpcError::endpoint("another restore is under way: start again when it is done"))?;
        let archive = exchange.rest(MAX_ARCHIVE).await;
        let archive = archive.map_err(|error| RpcError::Endpoint(format!("failed to read snapshot: {error}")))?;
        server.snapshot(request, archive).await
    };
    let result = result.await;
    let (reply, archive) = match result {
        Ok((meta, archive)) => (SnapshotReply { error: String::new(), meta }, archive),
        Err(error) => (SnapshotReply { error: error.to_string(), ..SnapshotReply::default() }, Bytes::new()),
    };
    exchange.send(&reply, &[]).await?;
    exchange.send_raw(&archive).await?;
    exchange.finish().await;
    // The archive is a temporary file, which must not wait for the caller.
    drop(archive);
    exchange.linger().await;
    Ok(())
}

/// Limits how many snapshots are saved or restored at the same time.
pub(super) struct SnapshotSlots {
    /// Only one archive is received at a time, because each may take 1 GiB of the disk.
    senders: Semaphore,
    /// Only one archive is created or restored at a time, because that takes memory. A slow sender does not block this.
    pub(super) workers: Semaphore,
}

impl Default for SnapshotSlots {
    fn default() -> Self {
        SnapshotSlots { senders: Semaphore::new(1), workers: Semaphore::new(1) }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};

    use super::*;

    /// Runs 40 proposals that take `each`. Returns the result, their order, and the most that were pending at once.
    async fn run(each: Duration, failing: Option<usize>) -> (Result<(), usize>, Vec<usize>, usize) {
        let started = RefCell::new(Vec::new());
        let pending = Cell::new(0);
        let most = Cell::new(0);
        let propose = async |number: usize| {
            started.borrow_mut().push(number);
            pending.set(pending.get() + 1);
            most.set(most.get().max(pending.get()));
            sleep(each).await;
            pending.set(pending.get() - 1);
            if failing == Some(number) { Err(number) } else { Ok(()) }
        };
        let result = overlap((0..40).map(&propose)).await;
        (result, started.take(), most.get())
    }

    #[tokio::test(start_paused = true)]
    async fn pieces_keep_their_order_and_only_overlap_while_they_are_quick() {
        assert_eq!(run(SLOW_PIECE / 10, None).await, (Ok(()), (0..40).collect(), MAX_WINDOW));
        assert_eq!(run(SLOW_PIECE * 2, None).await, (Ok(()), (0..40).collect(), 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_piece_that_fails_ends_the_restore() {
        let (result, started, _) = run(SLOW_PIECE / 10, Some(20)).await;
        assert_eq!(result, Err(20));
        assert!(started.len() <= 20 + MAX_WINDOW, "{started:?}");
    }
}
