//! Intentions: which service may connect to which in the service mesh.

use std::{cmp::Reverse, fmt, num::NonZeroU32};

use serde::{Deserialize, Serialize};

use super::{ByteString, GoTime, Map, QueryMeta, QueryOptions, is_zero};
use crate::name_case;

/// The name that stands for all services, or for all namespaces.
pub const WILDCARD: &str = "*";
/// The action that lets a caller in.
pub const ALLOW: &str = "allow";
/// The action that refuses a caller.
pub const DENY: &str = "deny";
/// The only type of a source: a service of the catalog.
pub const SOURCE_TYPE: &str = "consul";
/// The error for an ID that no intention has.
pub const INTENTION_NOT_FOUND: &str = "Intention not found";
/// How the error begins if an answer would have too many intentions.
pub const TOO_MANY_INTENTIONS: &str = "the answer would have too many intentions";

/// A rule about the connections from one service to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Intention {
    /// A UUID. It is empty in [the default rule](Intention::by_default).
    #[serde(rename = "ID")]
    pub id: String,
    /// A text for people.
    pub description: String,
    /// The namespace of the caller.
    #[serde(rename = "SourceNS")]
    pub source_ns: String,
    /// The service that calls, or [`WILDCARD`].
    pub source_name: String,
    /// The namespace of the service that is called.
    #[serde(rename = "DestinationNS")]
    pub destination_ns: String,
    /// The service that is called, or [`WILDCARD`].
    pub destination_name: String,
    /// Always [`SOURCE_TYPE`].
    pub source_type: String,
    /// [`ALLOW`] or [`DENY`].
    pub action: String,
    /// Stored without effect, as in Consul.
    pub default_addr: String,
    /// Stored without effect, as in Consul.
    pub default_port: i64,
    /// Pairs for the operator's own use.
    pub meta: Option<Map<String>>,
    /// Of the intentions that match, the one with the highest number decides.
    pub precedence: u8,
    /// Its place among the sources of the config entry that wrote it. It is only stored, and no reply has it. It never
    /// affects a verdict, so older servers may ignore it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub position: Option<NonZeroU32>,
    /// When it was created.
    pub created_at: GoTime,
    /// When it was last written.
    pub updated_at: GoTime,
    /// A hash of the content.
    pub hash: Option<ByteString>,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
}

/// A service with its namespace. Both may be [`WILDCARD`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionName {
    /// The namespace.
    pub namespace: String,
    /// The name of the service.
    pub name: String,
}

/// Whether a connection is allowed, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionVerdict {
    /// Whether it is allowed.
    pub allowed: bool,
    /// The rule that has decided. In the reply to `Intention.Check`, it is empty if the caller may not read the rule,
    /// or if the server is Consul's.
    #[serde(skip_serializing_if = "is_zero")]
    pub reason: String,
}

impl IntentionVerdict {
    /// How the reason begins if an intention has decided, and not a default.
    pub const MATCHED: &str = "Matched intention: ";

    /// Whether an intention has decided, and not a default. False if the reason is empty.
    pub fn is_by_intention(&self) -> bool {
        self.reason.starts_with(Self::MATCHED)
    }

    /// Returns what applies without an intention. `setting` is `default_intention_policy`, and `acls` is the default
    /// policy of ACLs, if they are on. Both are true if they allow.
    pub fn by_default(setting: Option<bool>, acls: Option<bool>) -> Self {
        let (allowed, reason) = match (setting, acls) {
            (Some(allowed), _) => (allowed, "Default behavior configured by default_intention_policy"),
            (None, Some(allowed)) => (allowed, "Default behavior configured by ACLs"),
            (None, None) => (true, "ACLs disabled, access is allowed by default"),
        };
        IntentionVerdict { allowed, reason: reason.to_owned() }
    }
}

impl Intention {
    /// Returns a rule that matches every connection, and has this verdict. Servers send it behind the intentions that
    /// match, so that agents follow the servers' default.
    pub fn by_default(verdict: IntentionVerdict) -> Self {
        let all = || WILDCARD.to_owned();
        Intention {
            description: verdict.reason,
            source_ns: all(),
            source_name: all(),
            destination_ns: all(),
            destination_name: all(),
            source_type: SOURCE_TYPE.to_owned(),
            action: if verdict.allowed { ALLOW } else { DENY }.to_owned(),
            ..Intention::default()
        }
    }

    /// Whether this is [the default rule](Intention::by_default).
    pub fn is_default(&self) -> bool {
        self.id.is_empty()
    }

    /// Returns what this rule says about a connection that it matches.
    pub fn verdict(&self) -> IntentionVerdict {
        let reason = match self.is_default() {
            true => self.description.clone(),
            false => format!("{}{self}", IntentionVerdict::MATCHED),
        };
        IntentionVerdict { allowed: self.action == ALLOW, reason }
    }

    /// Whether this rule is about calls of `source`. The case of letters does not matter.
    pub fn is_from(&self, source: &IntentionName) -> bool {
        let covers = |own: &str, given: &str| own == WILDCARD || name_case::same(own, given);
        covers(&self.source_ns, &source.namespace) && covers(&self.source_name, &source.name)
    }

    /// Returns the precedence that the names give: an exact destination counts more than an exact source.
    pub fn precedence_of_names(&self) -> u8 {
        let exact = |namespace: &str, name: &str| u8::from(namespace != WILDCARD) + u8::from(name != WILDCARD);
        3 * exact(&self.destination_ns, &self.destination_name) + exact(&self.source_ns, &self.source_name) + 1
    }

    /// The key by which intentions are ordered. The first one that matches decides.
    pub fn rank(&self) -> impl Ord {
        (Reverse(self.precedence), &self.source_ns, &self.source_name, &self.destination_ns, &self.destination_name)
    }
}

/// As in Consul's messages: `ALLOW default/web => default/db (ID: …, Precedence: 9)`.
impl fmt::Display for Intention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Intention { id, source_ns, source_name, destination_ns, destination_name, precedence, .. } = self;
        let names = format!("{source_ns}/{source_name} => {destination_ns}/{destination_name}");
        write!(f, "{} {names} (ID: {id}, Precedence: {precedence})", self.action.to_uppercase())
    }
}

/// `Intention.Apply`. Without the token, the raft log has it, too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionRequest {
    /// Datacenter.
    pub datacenter: String,
    /// `create`, `update` or `delete`. The raft log also has `replace`.
    pub op: String,
    /// The intention. For `delete`, only its ID is needed.
    pub intention: Option<Intention>,
    /// Secret of the ACL token.
    pub token: String,
    /// Only in the raft log: what `replace` stores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replacement: Option<IntentionSet>,
    /// Only in the raft log: whether another intention of a destination gets a new index if it loses this one. Their
    /// highest index is that of the destination's configuration entry.
    #[serde(skip_serializing_if = "is_zero")]
    pub renews_entry: bool,
}

/// All intentions of one destination.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionSet {
    /// The destination.
    pub destination: IntentionName,
    /// Its intentions. Each of them replaces the one with the same source, but keeps its ID.
    pub intentions: Vec<Intention>,
    /// The highest index that the present intentions must have. It is 0 if there must be none.
    pub cas: Option<u64>,
}

/// `Intention.Get`, `.Match` and `.Check`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionQuery {
    /// Datacenter.
    pub datacenter: String,
    /// For `Get`: the ID.
    #[serde(rename = "IntentionID")]
    pub intention_id: String,
    /// For `Match`: the names.
    pub r#match: Option<IntentionMatch>,
    /// For `Check`: the connection, in the names and the type of the source.
    pub check: Option<IntentionCheck>,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// The names whose intentions are wanted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionMatch {
    /// `source` or `destination`.
    pub r#type: String,
    /// The names.
    pub entries: Option<Vec<IntentionName>>,
    /// Asks for [the default rule](Intention::by_default) at the end of each list. Consul's servers ignore this.
    pub with_default: bool,
}

/// A connection that is judged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionCheck {
    /// The namespace of the caller.
    #[serde(rename = "SourceNS")]
    pub source_ns: String,
    /// The service that calls.
    pub source_name: String,
    /// The namespace of the service that is called.
    #[serde(rename = "DestinationNS")]
    pub destination_ns: String,
    /// The service that is called.
    pub destination_name: String,
    /// Must be [`SOURCE_TYPE`].
    pub source_type: String,
}

/// Reply to `Intention.List` and `.Get`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionsReply {
    /// The intentions, by [rank](Intention::rank).
    pub intentions: Option<Vec<Intention>>,
    /// Metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// Reply to `Intention.Match`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct IntentionMatchesReply {
    /// The intentions for each name, by [rank](Intention::rank).
    pub matches: Vec<Option<Vec<Intention>>>,
    /// Metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}
