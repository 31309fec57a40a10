//! The history of problems, restarts and updates, and silences. Only Lictor's servers store them.

use serde::{Deserialize, Serialize};

use super::{QueryOptions, catalog::replies, common::QueryMeta, is_zero};
use crate::{
    clock::{StoredTime, UnixTime},
    severity::Severity,
    site,
};

/// What a history entry is about. The positions of the variants are stored, so new ones go at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EntryType {
    /// A problem, or a maintenance.
    #[default]
    Problem,
    /// A board has restarted.
    Restart,
    /// An OTA update or new settings have succeeded or failed.
    Update,
    /// A spare has joined in place of a board.
    Replaced,
    /// The node or service was not in the catalog.
    Removed,
    /// Nothing was recorded, for example because there was no leader.
    #[serde(other)]
    Unknown,
}

/// How the time of an entry counts in the availability. Where entries overlap, the later variant decides. The positions
/// of the variants are stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Effect {
    /// The node or service was still available.
    #[default]
    Up,
    /// Nobody knows whether it was.
    Unknown,
    /// It was not available.
    Down,
    /// It was in maintenance.
    Planned,
}

/// A problem or an event. The order of the fields is stored, and `S` is `&str` for one that is read in place.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    default,
    rename_all = "PascalCase",
    bound(deserialize = "S: Default + Deserialize<'de>, T: Default + Deserialize<'de>")
)]
pub struct HistoryEntry<S = String, T = u64> {
    #[serde(rename = "Type")]
    pub what: EntryType,
    /// The kind of a problem, as in alerts.
    pub kind: S,
    pub status: Severity,
    pub effect: Effect,
    /// The name of the check, or a title.
    pub name: S,
    /// The node. It is empty for the cluster and for a service as a whole. Only the entry of a lost service stores one.
    pub node: S,
    /// The name of the service, if it concerns one.
    pub service: S,
    /// The ID of the check, if one shows the problem.
    pub check: S,
    /// The first output of the check, the reason of a restart, and the like.
    pub cause: S,
    /// In an answer, it is in Unix milliseconds.
    pub start: T,
    /// 0 while it goes on, and the same as `start` for an event.
    pub end: T,
}

/// An entry in the store.
pub type StoredEntry<S = String> = HistoryEntry<S, StoredTime>;

impl<S> StoredEntry<S> {
    /// Whether it goes on.
    pub fn is_open(&self) -> bool {
        self.end == StoredTime::ZERO
    }

    /// Returns the entry for an answer. `shown` converts its times.
    pub fn shown(self, shown: impl Fn(StoredTime) -> UnixTime) -> HistoryEntry<S> {
        let start = shown(self.start).0;
        let end = if self.is_open() { 0 } else { shown(self.end).0 };
        let HistoryEntry { what, kind, status, effect, name, node, service, check, cause, .. } = self;
        HistoryEntry { what, kind, status, effect, name, node, service, check, cause, start, end }
    }
}

impl StoredEntry {
    /// Approximately the memory that it takes, in bytes. It is the same on all processors.
    pub fn size(&self) -> usize {
        const FIELDS: usize = 168;
        let texts = [&self.kind, &self.name, &self.node, &self.service, &self.check, &self.cause];
        FIELDS + texts.iter().map(|text| text.len().next_multiple_of(16)).sum::<usize>()
    }

    /// Borrows its texts.
    pub fn as_ref(&self) -> StoredEntry<&str> {
        let HistoryEntry { what, kind, status, effect, name, node, service, check, cause, start, end } = self;
        let (what, status, effect, start, end) = (*what, *status, *effect, *start, *end);
        HistoryEntry { what, kind, status, effect, name, node, service, check, cause, start, end }
    }
}

impl StoredEntry<&str> {
    /// Copies its texts.
    pub fn owned(self) -> StoredEntry {
        let HistoryEntry { what, kind, status, effect, name, node, service, check, cause, start, end } = self;
        let [kind, name, node, service, check, cause] = [kind, name, node, service, check, cause].map(str::to_owned);
        HistoryEntry { what, kind, status, effect, name, node, service, check, cause, start, end }
    }
}

/// How the last days were spent. The four times are in milliseconds, and add up to all of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Availability {
    pub days: u64,
    pub up: u64,
    pub down: u64,
    pub planned: u64,
    pub unknown: u64,
}

impl Availability {
    /// The numbers of days for which it is known.
    pub const DAYS: [u64; 3] = [1, 7, 30];

    /// The share of the known time, without maintenance, in which it was up, in billionths. `None` if there is no such time.
    pub fn share(&self) -> Option<u64> {
        self.up.saturating_mul(1_000_000_000).checked_div(self.up + self.down)
    }
}

/// Selects entries of the history. Empty fields select all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HistoryFilter {
    /// Only the entries of nodes whose metadata `site` has this value now, and the times without data.
    pub site: String,
    /// Words that must all occur, as in lists.
    pub search: String,
    /// Only entries of this type, and the times without data.
    #[serde(rename = "Type")]
    pub what: Option<EntryType>,
    /// Only entries that have not ended before this time, in Unix milliseconds.
    pub from: u64,
    /// Only entries that have begun before this time, in Unix milliseconds.
    pub until: u64,
}

/// `Internal.History`. With both names, the node is tried first. Without any, it is about the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HistoryRequest {
    pub datacenter: String,
    pub node: String,
    pub service_name: String,
    /// Only entries that have not ended more than this many milliseconds ago. 0 means all.
    pub within: u64,
    /// Maximum number of entries. 0 means the server's own limit.
    pub limit: u64,
    /// Servers without [`Feature::HISTORY_FILTERS`](crate::feature::Feature::HISTORY_FILTERS) ignore it. `Filter` is a field of the options.
    #[serde(rename = "Selection", skip_serializing_if = "is_zero")]
    pub filter: HistoryFilter,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// The answer of `/v1/health/history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct History {
    /// The node that it is about, if any.
    pub node: String,
    /// The service that it is about, if any.
    pub service: String,
    /// The site that the request has selected, if any. An older agent ignores that parameter, and leaves this empty.
    #[serde(skip_serializing_if = "is_zero")]
    pub site: String,
    /// The server's time, in Unix milliseconds.
    pub now: u64,
    /// Entries before this time may be missing, because recording began then, or because of a limit.
    pub complete_since: u64,
    /// Whether the request's limit has cut the list.
    pub more: bool,
    /// Whether ACLs have hidden entries.
    pub hidden: bool,
    /// For 1, 7 and 30 days. The cluster has none.
    pub availability: Vec<Availability>,
    /// For each period of `availability`, one letter for each of its equal slices, the oldest first.
    #[serde(skip_serializing_if = "is_zero")]
    pub timelines: Vec<String>,
    /// The latest start comes first.
    pub entries: Vec<HistoryEntry>,
}

/// Suppresses the alerts of the problems that match all of `node`, `service` and `problem` that are not empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Silence {
    /// The name of a node, or a [`site::selector`] for all nodes of a site.
    pub node: String,
    pub service: String,
    /// A kind of problem or its title, or the ID or name of a check. `kind:` or `check:` before it excludes the other.
    pub problem: String,
    /// When it was created, in Unix milliseconds.
    pub since: u64,
    /// When it ends, in Unix milliseconds.
    pub until: u64,
    pub reason: String,
}

impl Silence {
    /// Whether both are about the same node, service and problem.
    pub fn has_target_of(&self, other: &Silence) -> bool {
        let pairs = [(&self.node, &other.node), (&self.service, &other.service), (&self.problem, &other.problem)];
        pairs.into_iter().all(|(own, other)| crate::name_case::same(own, other))
    }

    /// Says what it silences, such as `disk of the service web on oven`.
    pub fn target(&self) -> String {
        let service = if self.service.is_empty() { String::new() } else { format!("the service {}", self.service) };
        let join = |left: &str, word: &str, right: &str| match left.is_empty() || right.is_empty() {
            true => format!("{left}{right}"),
            false => format!("{left} {word} {right}"),
        };
        let subject = join(&self.problem, "of", &service);
        match self.site() {
            Some(site) => join(&subject, "at", &format!("the site {site}")),
            None => join(&subject, "on", &self.node),
        }
    }

    /// The site whose nodes it is about, if any.
    pub fn site(&self) -> Option<&str> {
        site::of_selector(&self.node)
    }
}

/// `Operator.Silence`. The reply is why the request is invalid, or an empty text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SilenceRequest {
    pub datacenter: String,
    pub silence: Silence,
    /// Whether to end the silence with this target, instead of creating or replacing it.
    pub ends: bool,
    /// Secret of the ACL token.
    pub token: String,
}

/// The reply of `Internal.History`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HistoryReply {
    /// `None` if the name is unknown, or if the token may not read it.
    pub history: Option<History>,
    /// The server's version of Lictor. Servers before 0.3 send none.
    pub version: String,
    /// Index and freshness.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

replies! {
    /// `Internal.Silences`
    SilencesReply { silences: Option<Vec<Silence>> }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::msgpack;

    #[test]
    fn the_filter_of_a_request_does_not_collide_with_that_of_its_options() {
        let request = HistoryRequest {
            filter: HistoryFilter { site: "north".into(), what: Some(EntryType::Restart), ..<_>::default() },
            options: QueryOptions { filter: "Node == a".into(), ..<_>::default() },
            ..HistoryRequest::default()
        };
        assert_eq!(msgpack::from_slice::<HistoryRequest>(&msgpack::to_vec(&request).unwrap()).unwrap(), request);
    }
}
