//! Replaces `tunnel.rs` in builds without the feature `channel`.

use super::session::Failure;

/// No value of this type exists.
pub(crate) enum Tunnel {}

impl Tunnel {
    pub(crate) fn reset(&mut self, _is_used: bool) {
        match *self {}
    }

    pub(crate) fn fill(&mut self, _call: &mut &[u8], _out: &mut [u8]) -> usize {
        match *self {}
    }

    pub(crate) fn read(&mut self, _data: &mut &[u8], _is_call_sent: bool) -> Result<Option<&[u8]>, Failure> {
        match *self {}
    }
}
