//! Replaces `watch.rs` in builds without the feature `watch`. Such builds cannot watch a key.

use core::marker::PhantomData;

use super::{Agent, CommandError, Event, StreamInput};
use crate::{
    net::{NOWHERE, SocketAddr},
    time::Instant,
    wire::rpc::Item,
};

pub(super) struct Watch<'m>(PhantomData<&'m mut [u8]>);

impl<'m> Watch<'m> {
    pub(super) fn new(_memory: &'m mut [u8], _now: Instant) -> Self {
        Watch(PhantomData)
    }

    pub(super) fn fill(&mut self, _out: &mut [u8]) -> usize {
        0
    }

    pub(super) fn server(&self) -> (SocketAddr, bool) {
        (NOWHERE, false)
    }

    #[cfg(feature = "channel")]
    pub(super) fn session(&mut self) -> Option<&mut crate::rpc::Session<'m>> {
        None
    }

    pub(super) fn on_polled_item(&mut self, _item: &Item<'_>) {}

    pub(super) fn lacks_connection(&self) -> bool {
        false
    }

    pub(super) fn poll_due(&self) -> Instant {
        Instant::END
    }

    pub(super) fn current_keys(&self) -> [(&str, u64); 2] {
        [("", 0); 2]
    }

    pub(super) fn on_changed(&mut self, _now: Instant, _changed: [bool; 2]) {}

    pub(super) fn end_pause(&mut self, _now: Instant) {}

    pub(super) fn take_news(&mut self) -> bool {
        false
    }

    pub(super) fn event(&self) -> Event<'_> {
        Event::Local
    }
}

impl Agent<'_> {
    pub(super) fn watch_key(&mut self, _now: Instant, _key: &str) -> Result<(), CommandError> {
        Err(CommandError::invalid("this build cannot watch keys"))
    }

    /// Watches a second key. This build cannot do it.
    ///
    /// # Errors
    /// Always.
    pub fn watch_second(&mut self, _now: Instant, _key: &str) -> Result<(), CommandError> {
        Err(CommandError::invalid("this build cannot watch keys"))
    }

    /// Reads watched keys on the connection of all other calls. This build watches none.
    pub fn poll_watched_keys(&mut self, _now: Instant) {}

    pub(super) fn on_poll_end(&mut self, _now: Instant, _is_answered: bool) {}

    pub(super) fn on_watch_input(&mut self, _now: Instant, _slot: u16, _input: StreamInput<'_>) {}

    #[cfg(feature = "channel")]
    pub(super) fn on_watch_arrival(&mut self, _now: Instant, _arrival: crate::rpc::Arrival) {}

    pub(super) fn next_watch(&mut self, _now: Instant) {}

    pub(super) fn watch_due(&self) -> Instant {
        Instant::END
    }
}
