//! Serves the calls on an open channel, one after the other. A server has thousands of these futures, so whatever a held
//! heartbeat does not need is on the heap.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use agent_base::{
    connect::stop_keep_alive,
    long_work::{self, GivingWay},
    metrics::Count,
    msgpack, rpc_header,
};
use agent_core::wire::{channel::Keys, rpc::heartbeat::CHANGED_REQUEST};
use agent_rpc::{
    Reply,
    exchange::{Exchange, MESSAGE_IDLE_TIMEOUT},
    tls,
};
use tokio::{
    sync::Notify,
    time::{Instant, timeout, timeout_at},
};

use super::{
    Admitted, BoardKeys, LOG, heartbeat,
    keys::{self, KeyId},
    records::{CHUNK, Records},
    slots::Slot,
};
use crate::{
    board_requests::WakeUps,
    endpoint::board::{self, Caller},
    listener::{HALF_CLOSED_TIMEOUT, RemoteCaller},
    remote::{
        batch,
        deadlines::MARGIN,
        messages::{Forwarded, HeartbeatReply},
    },
    server::{CallError, Server},
};

/// Maximum size of a board's request, in bytes. Its firmware has buffers of a few KiB.
const MAX_REQUEST: usize = 16 << 10;
/// In the rate limit of remote boards, a request counts as one call for each full part of so many bytes, and at least as one.
/// The requests of firmware must count only once, because a board that has to wait reports its failed checks late.
const BYTES_PER_CALL: usize = 1 << 10;
/// The msgpack value with which a board ends a held heartbeat.
const NIL: [u8; 1] = [0xc0];

/// An open channel.
pub(super) struct Connection<'a> {
    server: &'a Server,
    keys: &'a BoardKeys,
    exchange: Exchange<Box<Records>>,
    secret: String,
    key: KeyId,
    peer: SocketAddr,
    /// `None` on the board port.
    rpc_caller: Option<&'a RemoteCaller>,
    evicted: Arc<Notify>,
    /// Only remote boards have one.
    slot: Option<Slot<KeyId>>,
    /// When a remote board's connection ends, unless another heartbeat arrives.
    deadline: Option<Instant>,
    /// The last heartbeat that the leader has accepted.
    last: Option<Arc<Forwarded>>,
    /// From the first one on.
    wake_ups: Option<WakeUps<'a>>,
}

impl<'a> Connection<'a> {
    pub fn new(
        server: &'a Server,
        admitted: Admitted<'a>,
        peer: SocketAddr,
        rpc_caller: Option<&'a RemoteCaller>,
    ) -> Self {
        let Admitted { keys, secret, records } = admitted;
        let (exchange, key) = (Exchange::with_caller(records, &server.shared.requests), Keys::of(&secret).id());
        let (evicted, slot, deadline, last, wake_ups) = Default::default();
        Connection { server, keys, exchange, secret, key, peer, rpc_caller, evicted, slot, deadline, last, wake_ups }
    }

    /// Serves calls until the connection ends, is evicted, or its token is no longer a key.
    pub async fn serve(&mut self) -> io::Result<()> {
        if self.rpc_caller.is_none() {
            self.limit_as_remote()?;
        }
        let (server, secret, evicted, peer) = (self.server, self.secret.clone(), Arc::clone(&self.evicted), self.peer);
        tokio::select! {
            ended = self.calls() => return ended,
            () = evicted.notified() => {}
            () = keys::revoked(server.store(), &secret) => {
                log::info!(target: LOG, "board channel closed: its token is no longer valid for it: conn=from={peer}");
            }
        }
        Ok(())
    }

    /// Applies the limits of remote boards. Gossiping ones may share a token, and may be silent for long.
    fn limit_as_remote(&mut self) -> io::Result<()> {
        if self.slot.is_none() {
            self.slot = Some(self.keys.remote_channels.take(self.key, &self.evicted));
            self.deadline = Some(Instant::now() + MARGIN);
            // Its probes would cost more traffic than the heartbeats.
            stop_keep_alive(&self.exchange.stream().socket)?;
        }
        Ok(())
    }

    async fn calls(&mut self) -> io::Result<()> {
        while let Some((head, args)) = Box::pin(before(self.deadline, self.request())).await? {
            Count::RpcRequest.one();
            let result = match args {
                Ok(args) if head.service_method == heartbeat::METHOD => {
                    self.limit_as_remote()?;
                    self.heartbeat(args).await
                }
                Ok(args) => Box::pin(before(self.deadline, self.call(&head.service_method, &args))).await?,
                Err(error) => Err(error),
            };
            let is_fatal = matches!(result, Err(CallError::Fatal(_)));
            Box::pin(before(self.deadline, self.reply(head, result))).await?;
            if is_fatal {
                Box::pin(tls::part(&mut self.exchange.stream().socket)).await;
                break;
            }
        }
        Ok(())
    }

    /// Reads the next call, once the rate limits allow it. `None`: the board has closed the connection.
    async fn request(&mut self) -> io::Result<Option<(rpc_header::Request, Result<Vec<u8>, CallError>)>> {
        let mut head = self.exchange.value(MAX_REQUEST).await?;
        if head.as_ref().is_some_and(|head| *head == NIL) {
            head = self.exchange.value(MAX_REQUEST).await?;
        }
        let Some(head) = head.filter(|head| *head != NIL) else { return Ok(None) };
        let head_size = head.len();
        let head: rpc_header::Request = msgpack::from_request(&head).map_err(io::Error::other)?;
        if let Some(caller) = self.rpc_caller {
            caller.wait_for_turn(self.server).await;
        }
        self.wait_for_calls(1).await;
        let args = match self.exchange.value(MAX_REQUEST).await {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Some(Err(CallError::Fatal(error.to_string()))),
            args => args?.map(Ok),
        };
        if let Some(Ok(args)) = &args {
            self.wait_for_calls(further_calls(head_size + args.len())).await;
        }
        Ok(args.map(|args| (head, args)))
    }

    /// Waits until a remote board has the right to `count` more calls. Others do not wait.
    async fn wait_for_calls(&mut self, count: usize) {
        if self.slot.is_some() {
            for _ in 0..count {
                self.keys.remote_calls.next(self.key).await;
            }
        }
    }

    async fn call(&mut self, method: &str, args: &[u8]) -> io::Result<Result<Reply, CallError>> {
        let heartbeat = self.last.as_ref().map(|last| &last.heartbeat);
        let caller = Caller { secret: &self.secret, is_public: self.rpc_caller.is_none(), heartbeat };
        let mut call = GivingWay::new(Box::pin(async {
            long_work::begins_with(args.len()).await;
            let reply = board::dispatch(&self.server.shared, caller, method, args).await?;
            // Encoding a large reply has to give way, too.
            reply.into_bytes().map(Reply::from).map_err(|error| CallError::Fatal(error.to_string()))
        }));
        tokio::select! {
            biased;
            result = &mut call => Ok(result),
            () = self.exchange.closed() => Ok(timeout(HALF_CLOSED_TIMEOUT, call).await?),
        }
    }

    async fn heartbeat(&mut self, args: Vec<u8>) -> Result<Reply, CallError> {
        let (arrived, restored_index) = (Instant::now(), self.server.store().state().restored_index());
        let forwarded =
            heartbeat::parse(args, self.last.as_ref(), &self.secret, self.server.datacenter(), self.peer.ip())?;
        let receipt = batch::forward(self.server, Arc::clone(&forwarded)).await?;
        let due = arrived + Duration::from_secs(forwarded.heartbeat.interval.into());
        self.deadline = Some(due + MARGIN);
        let requests = &self.server.shared.board_requests;
        let wake_ups = self.wake_ups.get_or_insert_with(|| requests.connect(&forwarded.heartbeat.node));
        let hold = heartbeat::Hold { forwarded: self.last.insert(forwarded), receipt, restored_index, due };
        let changed = tokio::select! {
            biased;
            // The next heartbeat finds the other news again.
            () = wake_ups.next() => hold.changed_node() | CHANGED_REQUEST,
            changed = hold.changed(self.server) => changed,
            // The next read finds the nil, the end or the error again.
            _ = self.exchange.begins() => 0,
        };
        Ok(Reply::new(HeartbeatReply { changed }))
    }

    async fn reply(&mut self, head: rpc_header::Request, result: Result<Reply, CallError>) -> io::Result<()> {
        let (error, value) = match result {
            Ok(reply) => (String::new(), reply.into_bytes().map_err(io::Error::other)?),
            Err(error) => {
                Count::RpcRequestError.one();
                (error.to_string(), msgpack::EMPTY_MAP.to_vec())
            }
        };
        let head = rpc_header::Response { error, seq: head.seq, service_method: head.service_method };
        let mut message = msgpack::to_vec(&head).map_err(io::Error::other)?;
        message.extend(value);
        for chunk in message.chunks(CHUNK) {
            timeout(MESSAGE_IDLE_TIMEOUT, self.exchange.send_raw(chunk)).await??;
        }
        self.exchange.answered()
    }
}

/// Returns how many calls a request of `size` bytes counts as, beyond its first.
fn further_calls(size: usize) -> usize {
    (size / BYTES_PER_CALL).saturating_sub(1)
}

async fn before<T>(deadline: Option<Instant>, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    match deadline {
        Some(deadline) => timeout_at(deadline, work).await?,
        None => work.await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_beyond_the_buffer_of_firmware_count_more_than_once() {
        // That buffer has 1,280 bytes by default.
        assert_eq!([0, 300, 1280, 2047, 2048, MAX_REQUEST].map(further_calls), [0, 0, 0, 0, 1, 15]);
    }
}
