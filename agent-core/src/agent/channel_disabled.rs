//! Replaces `channel.rs` in builds without the feature `channel`. Such builds leave encryption to their driver.

use super::Agent;
use crate::{
    rpc::{Candidate, ChannelMode},
    time::Instant,
    wire::channel::Refusal,
};

pub(super) struct Channel;

impl Channel {
    pub(super) const OFF: Self = Channel;

    #[cfg(feature = "reasons")]
    pub(super) fn is_off(&self) -> bool {
        true
    }

    pub(super) fn mode(&self, _now: Instant, _token: &str) -> ChannelMode {
        ChannelMode::Off
    }

    pub(super) fn has_entropy(&self) -> bool {
        false
    }

    pub(super) fn on_refusal(&mut self, _refusal: Refusal, _until: Instant) -> bool {
        false
    }

    pub(super) fn end_fallback(&mut self) -> Option<Refusal> {
        None
    }
}

impl Agent<'_> {
    pub(super) fn encrypts(&self, _now: Instant, _server: &Candidate) -> bool {
        false
    }

    pub(super) fn may_upgrade(&mut self, _now: Instant) -> bool {
        false
    }

    pub(super) fn handshake_due(&mut self) -> Instant {
        Instant::END
    }

    pub(super) fn step_handshake(&mut self, _now: Instant) {}
}
