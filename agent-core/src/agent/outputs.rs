//! The outputs of an agent: its own work first, then that of the pool, then the next deadline.

use super::{
    Agent, CheckId, Event, HostCheck, Output, Port, Purpose, Target,
    remote::LEAVE_TICKET,
    streams::{StreamOutput, Usage},
};
use crate::{
    api::Next,
    local::{CheckJob, HTTP, TCP, Url, parse_target},
    net::{NOWHERE, SocketAddr},
    pool::MemberChange,
    serf::NEW_LEADER,
    time::Instant,
};

/// Work of the agent itself that is to be returned by a poll. In contrast to [`Output`], it borrows nothing.
enum OwnOutput {
    /// A DNS answer: its destination, and its length in the poll buffer.
    Answer(SocketAddr, usize),
    /// An output about the connection in this slot.
    Stream(u16, StreamOutput),
    /// The host has to run the check in this slot.
    RunCheck(u16),
    /// A service or check has changed.
    Changed,
    /// The value of the watched key has to be reported.
    Watched,
}

impl Agent<'_> {
    /// Returns the next piece of work. After every input, call this until it returns [`Output::Wait`]. `buf` needs
    /// [`MAX_DATAGRAM`](crate::pool::MAX_DATAGRAM) bytes. With fewer, but at least 768 and no gossip label, datagrams
    /// carry less gossip, and a query or response that does not fit is not sent.
    pub fn poll_output(&mut self, buf: &mut [u8]) -> Output<'_> {
        if let Some(own) = self.next_own(buf) {
            return self.render(own);
        }
        let own = self.own_deadline();
        let Some(gossip) = self.gossip() else {
            let finished = |outcome| Output::Event(Event::Finished { ticket: LEAVE_TICKET, outcome });
            return self.remote.take_outcome().map_or_else(|| own.wait(), finished);
        };
        let output = (gossip.poll_output)(&mut self.pool, buf);
        let has_news = match &output {
            Output::Wait { until, why } => {
                let mut next = Next { at: until.unwrap_or(Instant::END), why: *why };
                next.at(own.at, own.why);
                return next.wait();
            }
            // There may have been no server to call before this one joined.
            Output::Event(Event::Member(event)) => event.change == MemberChange::Joined && event.member.is_server(),
            // The new leader may not know our latest changes. Calls that failed without a leader can also be repeated
            // now.
            Output::Event(Event::User { name, .. }) => *name == NEW_LEADER,
            _ => false,
        };
        if has_news {
            // The delay should depend on the size of the cluster, but the shortest one is good enough here.
            self.sync.on_server_joined(self.now, &mut self.rng, 1);
            self.call_after = self.now;
        }
        output
    }

    fn next_own(&mut self, buf: &mut [u8]) -> Option<OwnOutput> {
        if let Some((to, len)) = self.gossip().and_then(|gossip| (gossip.next_answer)(self, buf)) {
            return Some(OwnOutput::Answer(to, len));
        }
        if let Some((slot, output)) = self.streams.next_output() {
            return Some(OwnOutput::Stream(slot, output));
        }
        if let Some(index) = self.local.next_ask(self.now) {
            return Some(OwnOutput::RunCheck(index as u16));
        }
        if self.watch.take_news() {
            return Some(OwnOutput::Watched);
        }
        core::mem::take(&mut self.local.changed).then_some(OwnOutput::Changed)
    }

    fn render(&self, own: OwnOutput) -> Output<'_> {
        match own {
            OwnOutput::Answer(to, len) => Output::Transmit { port: Port::Dns, to, len },
            OwnOutput::Changed => Output::Event(Event::Local),
            OwnOutput::Watched => Output::Event(self.watch.event()),
            OwnOutput::Stream(slot, StreamOutput::Writable) => Output::Writable { id: self.streams.id(slot) },
            OwnOutput::Stream(slot, StreamOutput::Close) => Output::Close { id: self.streams.id(slot) },
            OwnOutput::Stream(slot, StreamOutput::Connect) => self.render_connect(slot),
            OwnOutput::RunCheck(index) => {
                let at = usize::from(index);
                let check = self.local.check_at(at);
                let key = match check.map(|check| check.job()) {
                    Some(CheckJob::Host(key)) => key,
                    _ => 0,
                };
                let check = HostCheck { id: check.map_or("", |check| check.id()), key };
                let id = CheckId { slot: index, generation: self.local.generation_of(at) };
                Output::RunCheck { id, check, timeout: self.local.timeout_of(at) }
            }
        }
    }

    fn render_connect(&self, slot: u16) -> Output<'_> {
        let id = self.streams.id(slot);
        let index = self.streams.get(slot).filter(|entry| TCP && entry.usage == Usage::Check).map(|entry| entry.index);
        let Some(index) = index.map(usize::from) else {
            let is_watch = self.streams.get(slot).is_some_and(|entry| entry.usage == Usage::Watch);
            let (server, is_encrypted) =
                if is_watch { self.watch.server() } else { (self.session.server.address, self.session.is_encrypted) };
            let purpose = if is_encrypted { Purpose::Gossip } else { Purpose::Rpc };
            let to = if self.is_remote() { self.remote_target() } else { Target::Address(server) };
            return Output::Connect { id, to, purpose, timeout: self.dial_timeout() };
        };
        let nowhere = Target::Address(NOWHERE);
        let (to, tls, verify) = match self.local.check_at(index).map(|check| check.job()) {
            Some(CheckJob::Tcp(target)) if TCP => (parse_target(target), None, true),
            Some(CheckJob::Http(job)) if HTTP => {
                let url = Url::parse(job.target);
                let tls = url.filter(|url| url.tls).map(|url| url.host);
                (url.and_then(|url| url.target()), tls, job.verify)
            }
            _ => (None, None, true),
        };
        let purpose = Purpose::Check { tls, verify };
        Output::Connect { id, to: to.unwrap_or(nowhere), purpose, timeout: self.local.timeout_of(index) }
    }
}
