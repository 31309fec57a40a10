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
const PAIRS: usize = 24;
/// Ends each key and each value.
const END: u8 = 0;
/// Bytes of a call that stay free, because the node's address may become longer.
const RESERVE: usize = 24;

type Pair<'a> = (&'a str, &'a str);

/// The pairs of [`Agent::set_extra_meta`].
#[derive(Clone, Copy)]
pub(super) struct ExtraMeta(Text<255>);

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
    pub const NONE: Self = ExtraMeta(Text::EMPTY);

    fn pairs(&self) -> impl Iterator<Item = Pair<'_>> {
        let mut rest = self.0.as_str();
        core::iter::from_fn(move || {
            let (key, after_key) = ascii::split_once(rest, END)?;
            let (value, after_value) = ascii::split_once(after_key, END)?;
            rest = after_value;
            Some((key, value))
        })
    }

    /// Returns these pairs, and those of `base` that have other keys.
    pub fn with<'a>(&'a self, base: &'a [Pair<'a>]) -> Merged<'a> {
        if self.0.is_empty() {
            return Merged::Base(base);
        }
        let others = base.iter().copied().filter(|(key, _)| self.pairs().all(|(own, _)| own != *key));
        Merged::Both(self.pairs().chain(others).take(PAIRS).collect())
    }
}

impl Agent<'_> {
    /// Adds `pairs` to the node's metadata, in place of those of the last call. They replace pairs of the configuration or
    /// of [`Agent::set_meta`] with the same key. The agent copies them, and only calls a server if they have changed.
    ///
    /// # Errors
    /// Nothing was changed, because the pairs have more than 255 bytes, counting two more for each pair; because the node
    /// would have more than 24 pairs; or because its registration would not fit into the memory `request`.
    pub fn set_extra_meta(&mut self, now: Instant, pairs: &[(&str, &str)]) -> Result<(), CommandError> {
        let mut extra = ExtraMeta::NONE;
        for text in pairs.iter().flat_map(|(key, value)| [key, value]) {
            if text.bytes().any(|byte| byte == END) {
                return Err(CommandError::invalid("metadata contains a zero byte"));
            }
            extra.0.push(text.as_bytes());
            extra.0.push(&[END]);
        }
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
        if !extra.0.is_whole() || pairs.len() + self.node.meta.len() > PAIRS || !has_room {
            return Err(CommandError::Full("request"));
        }
        if extra.0.as_str() != self.extra_meta.0.as_str() {
            self.extra_meta = extra;
            self.sync.on_moved(now, &mut self.local);
        }
        Ok(())
    }
}
