//! The features that not every version has. [`Peer::supports`] says whether an agent has one.
//!
//! A server without a feature ignores its fields. So a write would succeed without them, or the servers would store
//! different data. Agents and the leader refuse it instead, for example during a rolling upgrade.

use crate::peer::{Peer, Version};

const V0_2: Version = Version(0, 2, 0);
const V0_3: Version = Version(0, 3, 0);
const V0_4: Version = Version(0, 4, 0);
const V0_5: Version = Version(0, 5, 0);

/// Something that older agents lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// What users call it, for messages.
    pub name: &'static str,
    /// The first version of Lictor that always has it.
    pub since: Version,
    /// The setting that enables it. If there is one, only the marker counts.
    pub setting: Option<&'static str>,
    /// The first version of Consul that has it.
    pub(crate) since_consul: Option<Version>,
    pub(crate) marker: Option<Marker>,
}

/// A sign of a feature where the version says too little: several releases are called 0.1.0, and settings differ. A new
/// feature without a setting needs none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Marker {
    /// The gossip tag `build` ends with `+later`.
    NewerConsul,
    /// The reply of `Internal.Listing` has a `Model`, or the overview has the field `Hidden`.
    Findings,
    /// The gossip tag `ft_mesh`.
    Mesh,
    /// The gossip tag `ft_board`.
    BoardChannel,
}

impl Feature {
    /// Boards that do not gossip.
    pub const REMOTE_BOARDS: Self = Feature::since("remote boards", V0_2);
    /// Sites. An older server shows a board the nodes of all sites.
    pub const SITES: Self = Feature::since("sites", V0_3);
    /// The history, silences, and boards that were provisioned and have not joined.
    pub const HISTORY: Self = Feature::since("the history and silences", V0_2);
    /// `device restart`, `identify` and `logs`.
    pub const BOARD_REQUESTS: Self = Feature::since("device restart, identify and logs", V0_2);
    /// The encrypted channel for boards.
    pub const BOARD_CHANNEL: Self =
        Feature::since("the encrypted channel", V0_2).marked(Marker::BoardChannel).enabled_by("lictor.board_channel");
    /// The service mesh.
    pub const MESH: Self = Feature::since("the service mesh", V0_2).marked(Marker::Mesh).enabled_by("connect.enabled");
    /// Lists and the overview include the problems of members, and say whether ACLs hide something.
    pub const FINDINGS: Self = Feature::since("findings", V0_2).marked(Marker::Findings);
    /// A server reads `findings` and `observed` in a request for a list.
    pub const FINDINGS_REQUESTS: Self = Feature::since("requests for findings", V0_2);
    /// Lists have timelines and the availability, and a server reads `site` and `days` in a request for one.
    pub const TIMELINES: Self = Feature::since("timelines and sites in lists", V0_3);
    /// A server reads the filter of a request for the history.
    pub const HISTORY_FILTERS: Self = Feature::since("filters for the history", V0_3);
    /// The rule `on_call` of policies. An older server ignores it.
    pub const ON_CALL: Self = Feature::since("the rule on_call", V0_3);
    /// The history stores gaps at their true length after a wrong clock. An older server would date later entries differently.
    pub const WHOLE_GAPS: Self = Feature::since("whole gaps in the history", V0_4);
    /// The leader checks watched hosts, and all servers hide the secrets of those checks.
    pub const WATCHED_HOSTS: Self = Feature::since("watched hosts", V0_4);
    /// The leader stores the crash reports of boards, and a server lists them.
    pub const CRASH_REPORTS: Self = Feature::since("crash reports", V0_5);
    /// A server sends a test alert for another one, and says whether it has the same receiver.
    pub const ALERT_CALLS: Self = Feature::since("tests and comparisons of receivers", V0_5);
    /// A request can end the loss of a service.
    pub const END_OF_LOSS: Self = Feature::since("the removal of a lost service", V0_5);
    /// The leader refuses a write of an agent that a later one has overtaken.
    pub const WRITE_ORDER: Self = Feature::since("the order of writes", V0_5);
    /// A server keeps plots of readings, and reads `reading` in a request for a list.
    pub const READINGS: Self = Feature::since("readings", V0_5);

    /// All of the following together.
    pub const NEWER_CONSUL: Self =
        Feature::since("the features of Consul after 1.8.7", V0_2).marked(Marker::NewerConsul);
    /// Binding rules that give a policy or a templated policy.
    pub const BIND_TYPES: Self = Feature::of_consul("the BindType policy or templated-policy", Version(1, 18, 0));
    /// A given secret for the first token.
    pub const BOOTSTRAP_SECRET: Self = Feature::of_consul("BootstrapSecret", Version(1, 15, 0));
    /// The newer fields in the definition of a check in the catalog.
    pub const CHECK_DEFINITIONS: Self = Feature::of_consul(
        "TLSServerName, TCPUseTLS, UDP, H2PING, H2PingUseTLS, OSService or DisableRedirects in a Definition",
        Version(1, 14, 0),
    );
    /// The failover of a prepared query, as a list of targets.
    pub const FAILOVER_TARGETS: Self = Feature::of_consul("Failover.Targets", Version(1, 14, 0));
    /// The verb of transactions that reads a key which may not exist.
    pub const GET_OR_EMPTY: Self = Feature::of_consul("get-or-empty", Version(1, 14, 0));
    /// Intentions as configuration entries.
    pub const INTENTION_ENTRIES: Self = Feature::of_consul("service-intentions", Version(1, 9, 0));
    /// The rule `mesh` of policies. An older server lets `operator` decide, even if `mesh` denies.
    pub const MESH_RULE: Self = Feature::of_consul("the rule mesh", Version(1, 10, 0));
    /// The parameter `filter` of `/v1/catalog/services`.
    pub const SERVICES_FILTER: Self = Feature::of_consul("a filter for the list of services", Version(1, 14, 0));
    /// Templated policies of tokens and roles.
    pub const TEMPLATED_POLICIES: Self = Feature::of_consul("TemplatedPolicies", Version(1, 17, 0));

    /// Checks that the server `name` has this feature.
    ///
    /// # Errors
    /// It does not. The text says what to do.
    pub fn require(self, name: &str, server: Peer) -> Result<(), String> {
        if server.supports(self) {
            return Ok(());
        }
        Err(format!(
            "the server {name:?} does not support {}: upgrade all servers first, or remove that one",
            self.name
        ))
    }

    const fn since(name: &'static str, since: Version) -> Self {
        Feature { name, since, setting: None, since_consul: None, marker: None }
    }

    const fn of_consul(name: &'static str, since: Version) -> Self {
        Feature { name, since_consul: Some(since), ..Feature::NEWER_CONSUL }
    }

    const fn marked(self, marker: Marker) -> Self {
        Feature { marker: Some(marker), ..self }
    }

    const fn enabled_by(self, setting: &'static str) -> Self {
        Feature { setting: Some(setting), ..self }
    }
}
