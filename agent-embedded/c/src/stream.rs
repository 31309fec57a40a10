//! One TCP connection between the agent and a socket that never blocks.

use core::ops::Range;

use agent_core::{
    agent::{Agent, JoinError, StreamId, StreamInput},
    time::{Duration, Instant},
};

use crate::{
    error::{Error, Result},
    port::{Interest, READ, Socket, WRITE},
};

/// Longest time for sending the last bytes.
const FAREWELL: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Connecting,
    Open,
    /// The peer has finished sending.
    HalfOpen,
    /// The agent has closed the stream, and the rest of `out` is still to be sent.
    Closing,
}

pub struct Stream {
    pub id: StreamId,
    socket: Socket,
    phase: Phase,
    /// Deadline for connecting or closing.
    pub until: Instant,
    /// The agent has bytes to send.
    pub is_writable: bool,
    /// The agent did not take all that was offered.
    pub is_stalled: bool,
    /// The part of `out` that the socket has not taken.
    unsent: Range<u16>,
    /// The part of `into` that the agent has not taken.
    unread: Range<u16>,
    out: [u8; 256],
    into: [u8; 256],
}

impl Stream {
    /// A connection that is open.
    pub fn new(id: StreamId, socket: Socket) -> Self {
        Stream {
            id,
            socket,
            phase: Phase::Open,
            until: Instant::END,
            is_writable: false,
            is_stalled: false,
            unsent: 0..0,
            unread: 0..0,
            out: [0; _],
            into: [0; _],
        }
    }

    /// Makes a new stream wait until its socket has connected.
    pub fn dial(&mut self, is_rpc: bool, until: Instant) {
        self.phase = Phase::Connecting;
        self.until = until;
        // The first byte tells the server which protocol follows. That of RPC is the zero which `out` already has.
        self.unsent = 0..u16::from(is_rpc);
    }

    pub fn close(&mut self, now: Instant) {
        if self.phase == Phase::Connecting {
            self.unsent = 0..0;
        }
        self.phase = Phase::Closing;
        self.until = now + FAREWELL;
        self.is_writable = false;
    }

    pub fn interest(&self) -> Option<Interest> {
        let reads = self.phase == Phase::Open && !self.is_stalled;
        let writes = self.phase == Phase::Connecting || !self.unsent.is_empty();
        (reads || writes).then(|| self.socket.interest(READ * reads as i32 + WRITE * writes as i32))
    }

    /// Does one piece of work, and says whether there was any. `None`: the stream has ended.
    pub fn step(&mut self, agent: &mut Agent<'_>, now: Instant) -> Option<bool> {
        match self.try_step(agent, now) {
            Ok(true) => Some(true),
            _ if self.phase == Phase::Closing && self.unsent.is_empty() => None,
            Ok(false) | Err(Error::Again) if now < self.until => Some(false),
            failed => {
                if failed == Err(Error::Refused) {
                    agent.explain(self.id, JoinError::ConnectionRefused);
                }
                agent.handle_stream(now, self.id, StreamInput::Failed);
                None
            }
        }
    }

    fn try_step(&mut self, agent: &mut Agent<'_>, now: Instant) -> Result<bool> {
        if self.phase == Phase::Connecting {
            self.socket.connected()?;
            self.phase = Phase::Open;
            self.until = Instant::END;
            agent.handle_stream(now, self.id, StreamInput::Open);
            return Ok(true);
        }
        if self.unsent.is_empty() && self.is_writable {
            self.unsent = 0..agent.fill_stream(now, self.id, &mut self.out) as u16;
            self.is_writable = !self.unsent.is_empty();
            return Ok(true);
        }
        if !self.unsent.is_empty() {
            match self.socket.send(&self.out[indices(&self.unsent)]) {
                Ok(0) | Err(Error::Again) => {}
                sent => {
                    self.unsent.start += sent? as u16;
                    return Ok(true);
                }
            }
        }
        if self.phase != Phase::Open || self.is_stalled {
            return Ok(false);
        }
        if self.unread.is_empty() {
            self.unread = 0..self.socket.receive(&mut self.into)? as u16;
        }
        if self.unread.is_empty() {
            self.phase = Phase::HalfOpen;
            agent.handle_stream(now, self.id, StreamInput::Eof);
        } else {
            let data = &self.into[indices(&self.unread)];
            self.unread.start += agent.handle_stream(now, self.id, StreamInput::Data(data)) as u16;
            self.is_stalled = !self.unread.is_empty();
        }
        Ok(true)
    }
}

fn indices(part: &Range<u16>) -> Range<usize> {
    part.start.into()..part.end.into()
}
