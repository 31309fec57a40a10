//! The calls by which an agent drives gossip and its DNS server.
//!
//! Only [`Agent::new`] and [`Agent::new_in`] refer to this table. In firmware that calls neither, the linker removes the
//! code behind it.

use super::{Agent, CommandError, Output, StreamId, StreamInput, Ticket};
use crate::{
    net::{IpAddr, SocketAddr},
    pool::Pool,
    rpc::Candidate,
    time::Instant,
};

/// Each field calls the method with its name.
#[allow(clippy::type_complexity, reason = "these are the signatures of the methods")]
pub(super) struct Gossip {
    pub handle_timeout: fn(&mut Pool<'_>, Instant),
    pub handle_accept: fn(&mut Pool<'_>, Instant, SocketAddr) -> Option<StreamId>,
    pub handle_stream: fn(&mut Pool<'_>, Instant, StreamId, StreamInput<'_>) -> usize,
    pub fill_stream: fn(&mut Pool<'_>, Instant, StreamId, &mut [u8]) -> usize,
    pub handle_resolved: fn(&mut Pool<'_>, Instant, Ticket, &[IpAddr]),
    pub hears_server: fn(&Pool<'_>, Instant) -> bool,
    pub poll_output: for<'a> fn(&'a mut Pool<'_>, &mut [u8]) -> Output<'a>,
    pub set_tag: fn(&mut Pool<'_>, &str, Option<&str>) -> bool,
    pub set_address: fn(&mut Pool<'_>, Instant, SocketAddr) -> Result<Ticket, CommandError>,
    pub leave: fn(&mut Pool<'_>, Instant) -> Result<Ticket, CommandError>,
    pub next_answer: fn(&mut Agent<'_>, &mut [u8]) -> Option<(SocketAddr, usize)>,
    pub choose_member: fn(&mut Agent<'_>, Instant) -> Option<Candidate>,
    pub best_candidate: fn(&Agent<'_>) -> Option<Candidate>,
}

pub(super) const GOSSIP: &Gossip = &Gossip {
    handle_timeout: |pool, now| pool.handle_timeout(now),
    handle_accept: |pool, now, from| pool.handle_accept(now, from),
    handle_stream: |pool, now, id, input| pool.handle_stream(now, id, input),
    fill_stream: |pool, now, id, out| pool.fill_stream(now, id, out),
    handle_resolved: |pool, now, ticket, addresses| pool.handle_resolved(now, ticket, addresses),
    hears_server: |pool, now| pool.hears_server(now),
    poll_output: |pool, buf| pool.poll_output(buf),
    set_tag: |pool, key, value| pool.set_tag(key, value),
    set_address: |pool, now, address| pool.set_address(now, address),
    leave: |pool, now| pool.leave(now),
    next_answer: |agent, buf| agent.next_answer(buf),
    choose_member: |agent, now| agent.choose_member(now),
    best_candidate: |agent| agent.best_candidate(),
};

impl Agent<'_> {
    /// `None` for a remote agent. A build without the channel has no such agents, and the compiler removes their code.
    #[inline(always)]
    pub(super) fn gossip(&self) -> Option<&'static Gossip> {
        if cfg!(feature = "channel") { self.gossip } else { Some(GOSSIP) }
    }
}
