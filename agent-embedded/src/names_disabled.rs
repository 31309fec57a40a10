//! Replaces `names` in firmware without the DNS client. No name can be looked up.

use agent_core::agent::StreamId;
use embassy_net::Stack;

use crate::{fmt::log, link::Link, resolver::Need};

pub(crate) struct NameBuffers;

impl NameBuffers {
    pub(crate) const EMPTY: Self = NameBuffers;
}

pub(crate) struct Names;

impl Names {
    pub(crate) const fn new() -> Self {
        Names
    }

    pub(crate) fn ask(&self, _link: &Link<'_>, name: &str, _need: Need) -> bool {
        log!(error, "{} is no address, and this firmware cannot look names up", name);
        false
    }

    pub(crate) fn connections(&self) -> usize {
        0
    }

    pub(crate) fn forget(&self, _id: StreamId) {}
}

pub(crate) async fn resolve(_stack: Stack<'_>, _link: &Link<'_>, _buffers: &mut NameBuffers) -> ! {
    core::future::pending().await
}
