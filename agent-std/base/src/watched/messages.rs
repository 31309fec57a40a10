//! The calls of the RPC service `Watch`, and what the HTTP API reports about a registration.

use serde::{Deserialize, Serialize};

use crate::model::{CRITICAL, HealthCheck, NodeService, SERVICE_MAINTENANCE, SERVICE_MAINTENANCE_NAME};

/// A watched host. Its node has the ID of the service as its name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Host {
    /// The node name of the agent through which it was created. It is empty for a host from the catalog API.
    /// `Watch.Set` refuses to replace the host of another creator, so two agents cannot create one ID at the same time.
    pub creator: String,
    /// Whether the catalog has its creator as a client. Only `Watch.Get` sets this.
    pub is_of_client: bool,
    /// The site of its creator, if that has one.
    pub site: String,
    /// Its service.
    pub service: NodeService,
    /// The check, with its definition and its last result. In `Watch.Set`, its `ModifyIndex` is the one from before the trial.
    pub check: HealthCheck,
    /// The reason of its maintenance. An empty one keeps the former reason. With `None`, `Watch.Maintain` ends a
    /// maintenance, and `Watch.Set` leaves it as it is.
    pub maintenance: Option<String>,
}

impl Host {
    /// Returns the check that puts its service into maintenance.
    pub fn maintenance_check(&self, reason: &str) -> HealthCheck {
        let id = &self.service.id;
        HealthCheck {
            node: id.clone(),
            check_id: format!("{SERVICE_MAINTENANCE}{id}"),
            name: SERVICE_MAINTENANCE_NAME.into(),
            status: CRITICAL.into(),
            notes: reason.into(),
            service_id: id.clone(),
            service_name: self.service.service.clone(),
            kind: "maintenance".into(),
            ..HealthCheck::default()
        }
    }
}

/// The arguments of all methods except `Watch.Unchecked`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostRequest {
    /// Only `Watch.Try` and `Watch.Set` need all of it. The others find the host by the ID of its service.
    pub host: Host,
    /// Secret of the ACL token.
    pub token: String,
    /// Whether the server that gets `Watch.Try` runs the check itself. The leader sets this for its followers.
    pub is_local: bool,
}

/// The reply of `Watch.Get`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HostReply {
    /// The host without its secrets. `None` if there is none, or if the token may not read its service.
    pub host: Option<Host>,
}

/// The reply of `Watch.Try`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct TrialReply {
    /// The leader's result.
    pub trial: Trial,
    /// A follower on which the check does not pass. Followers only try it if the leader's result is not critical.
    pub failing_follower: Option<FollowerFailure>,
}

/// Why a check has not passed on a follower.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct FollowerFailure {
    /// The follower's node name.
    pub server: String,
    /// Whether it has run the check. If not, it may still reach the host.
    pub has_result: bool,
    /// The output of the check, or why there is none.
    pub cause: String,
}

/// The result of one run of a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Trial {
    /// The URL without its secrets, or `host:port`.
    pub target: String,
    /// `passing`, `warning` or `critical`.
    pub status: String,
    /// The output of the run.
    pub output: String,
}

/// The reply of `Watch.Unchecked`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct UncheckedReply {
    /// The `CreateIndex` of each watched host for which the leader has no current result. Names would need a token.
    pub nodes: Vec<u64>,
}

/// Who runs the check of a service: the parameter `checked-by` of the agent's routes for services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckedBy {
    /// The servers, unless the check needs the view of the agent that gets the request.
    #[default]
    Auto,
    /// The servers.
    Servers,
    /// The agent that gets the request.
    Agent,
}

impl CheckedBy {
    /// The name of the parameter, and of the flag.
    pub const NAME: &str = "checked-by";

    /// Its value in a request.
    pub fn as_str(self) -> &'static str {
        match self {
            CheckedBy::Auto => "auto",
            CheckedBy::Servers => "servers",
            CheckedBy::Agent => "agent",
        }
    }

    /// Reads a value.
    ///
    /// # Errors
    /// The text names the valid values.
    pub fn parse(text: &str) -> Result<Self, String> {
        let found = [CheckedBy::Auto, CheckedBy::Servers, CheckedBy::Agent].into_iter().find(|it| it.as_str() == text);
        found.ok_or_else(|| format!("{} must be auto, servers or agent, not {text:?}", Self::NAME))
    }
}

/// What a request with [`CheckedBy`] has done.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Report {
    /// Whether the service is that of a watched host.
    pub watched: bool,
    /// The results of its HTTP and TCP checks.
    pub trials: Vec<Trial>,
    /// What it has replaced, as sentences.
    pub replaced: Vec<String>,
    /// What else the user may not expect, as sentences.
    pub notes: Vec<String>,
}
