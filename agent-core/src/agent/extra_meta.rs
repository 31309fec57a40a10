//! Node metadata that changes while the agent runs, such as the state of an OTA update. The agent keeps a copy, because
//! firmware without a heap cannot lend it new memory for each change.

use core::ops::Deref;

use heapless::Vec;

use super::{
    Agent, CommandError,
    calls::{NodeSettings, identity},
};
use crate::{
    ascii,
    time::Instant,
    wire::{
        msgpack::Writer,
        rpc::{
            Method, Text,
            request::{self, NodeFields},
        },
    },
};

/// Most pairs of a node that has extra ones.
const PAIRS: usize = if cfg!(feature = "beside-updates") { 30 } else { 24 };
/// Ends each key and each value.
const END: u8 = 0;
/// Bytes of a call that stay free, because the node's address may become longer.
const RESERVE: usize = 24;

type Pair<'a> = (&'a str, &'a str);

/// The pairs of [`Agent::set_extra_meta`].
#[derive(Clone, Copy)]
pub(super) struct ExtraMeta {
    own: Text<255>,
    /// Those of [`Agent::set_meta_of_updates`].
    #[cfg(feature = "beside-updates")]
    of_updates: Text<255>,
}

/// All metadata of the node.
#[allow(clippy::large_enum_variant, reason = "there is no heap, and it lives for one call")]
pub(super) enum Merged<'a> {
    Base(&'a [Pair<'a>]),
    Both(Vec<Pair<'a>, PAIRS>),
}

impl<'a> Deref for Merged<'a> {
    type Target = [Pair<'a>];

    fn deref(&self) -> &Self::Target {
        match self {
            Merged::Base(pairs) => pairs,
            Merged::Both(pairs) => pairs,
        }
    }
}

impl ExtraMeta {
    pub const NONE: Self = ExtraMeta {
        own: Text::EMPTY,
        #[cfg(feature = "beside-updates")]
        of_updates: Text::EMPTY,
    };

    #[cfg(not(feature = "beside-updates"))]
    fn pairs(&self) -> impl Iterator<Item = Pair<'_>> {
        pairs_in(&self.own)
    }

    #[cfg(feature = "beside-updates")]
    fn pairs(&self) -> impl Iterator<Item = Pair<'_>> {
        pairs_in(&self.of_updates).chain(pairs_in(&self.own))
    }

    fn is_empty(&self) -> bool {
        #[cfg(feature = "beside-updates")]
        if !self.of_updates.is_empty() {
            return false;
        }
        self.own.is_empty()
    }

    /// Returns these pairs, and those of `base` that have other keys.
    pub fn with<'a>(&'a self, base: &'a [Pair<'a>]) -> Merged<'a> {
        if self.is_empty() {
            return Merged::Base(base);
        }
        let others = base.iter().copied().filter(|(key, _)| self.pairs().all(|(own, _)| own != *key));
        Merged::Both(self.pairs().chain(others).take(PAIRS).collect())
    }
}

fn pairs_in(text: &Text<255>) -> impl Iterator<Item = Pair<'_>> {
    let mut rest = text.as_str();
    core::iter::from_fn(move || {
        let (key, after_key) = ascii::split_once(rest, END)?;
        let (value, after_value) = ascii::split_once(after_key, END)?;
        rest = after_value;
        Some((key, value))
    })
}

impl Agent<'_> {
    /// Adds `pairs` to the node's metadata, in place of those of the last call. They replace pairs of the configuration or
    /// of [`Agent::set_meta`] with the same key. The agent copies them, and only calls a server if they have changed.
    ///
    /// # Errors
    /// Nothing was changed, because the pairs have more than 255 bytes, counting two more for each pair; because the node
    /// would have more than 24 pairs; or because its registration would not fit into the memory `request`.
    pub fn set_extra_meta(&mut self, now: Instant, pairs: &[(&str, &str)]) -> Result<(), CommandError> {
        self.replace_pairs(now, pairs, |extra| &mut extra.own)
    }

    /// Like [`Agent::set_extra_meta`], for the state of OTA updates. Neither call replaces the pairs of the other one, and the node
    /// may have 30 pairs.
    ///
    /// # Errors
    /// As for that function.
    #[cfg(feature = "beside-updates")]
    pub fn set_meta_of_updates(&mut self, now: Instant, pairs: &[(&str, &str)]) -> Result<(), CommandError> {
        self.replace_pairs(now, pairs, |extra| &mut extra.of_updates)
    }

    #[inline(always)] // small boards have one caller
    fn replace_pairs(
        &mut self,
        now: Instant,
        pairs: &[Pair<'_>],
        part: fn(&mut ExtraMeta) -> &mut Text<255>,
    ) -> Result<(), CommandError> {
        let mut extra = if cfg!(feature = "beside-updates") { self.extra_meta } else { ExtraMeta::NONE };
        let new = part(&mut extra);
        *new = Text::EMPTY;
        for text in pairs.iter().flat_map(|(key, value)| [key, value]) {
            if text.bytes().any(|byte| byte == END) {
                return Err(CommandError::invalid("metadata contains a zero byte"));
            }
            new.push(text.as_bytes());
            new.push(&[END]);
        }
        let (is_whole, is_changed) = (new.is_whole(), new.as_str() != part(&mut self.extra_meta).as_str());
        let count = if cfg!(feature = "beside-updates") { extra.pairs().count() } else { pairs.len() };
        let meta = extra.with(self.node.meta);
        let node = NodeSettings { meta: &meta, ..self.node };
        // These pairs matter more than the reports about the network.
        let mut reports = super::start::Reports::EMPTY;
        reports.start = self.reports.start;
        let reports = reports.pairs();
        let us = identity(self.config, &node, &reports, self.pool.own_address().ip());
        let len = Writer::measure(|w| {
            request::header(w, u64::MAX, Method::Register);
            request::register_with(
                w,
                &us.scope(""),
                &us.node,
                us.more_meta,
                NodeFields::Replace,
                &[],
                &mut core::iter::empty(),
            );
        });
        let has_room = len + RESERVE <= self.session.memory().len();
        if !is_whole || count + self.node.meta.len() > PAIRS || !has_room {
            return Err(CommandError::Full("request"));
        }
        if is_changed {
            self.extra_meta = extra;
            self.sync.on_moved(now, &mut self.local);
        }
        Ok(())
    }
}
