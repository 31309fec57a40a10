//! Health checks as they are registered and returned.

use serde::{Deserialize, Serialize};

use super::{Map, Nanos, is_zero};

/// Id of the check with which the leader shows whether gossip considers a node alive.
pub const SERF_HEALTH: &str = "serfHealth";
/// Output of that check for a node that has failed without a known cause, as in Consul.
pub const UNREACHABLE: &str = "Agent not live or unreachable";
/// Id of the check that a node has during its maintenance.
pub const NODE_MAINTENANCE: &str = "_node_maintenance";
/// Begin of the id of the check that an instance of a service has during its maintenance. The instance's id follows.
pub const SERVICE_MAINTENANCE: &str = "_service_maintenance:";
/// The name of that check, as in Consul.
pub const SERVICE_MAINTENANCE_NAME: &str = "Service Maintenance Mode";
/// Its notes if the user gives no reason, as in Consul.
pub const SERVICE_MAINTENANCE_REASON: &str =
    "Maintenance mode is enabled for this service, but no reason was provided. This is a default message.";

/// Whether a check with this id only says that its node or its instance is in maintenance.
pub fn is_maintenance(check_id: &str) -> bool {
    check_id == NODE_MAINTENANCE || check_id.starts_with(SERVICE_MAINTENANCE)
}

/// Status of a check.
pub const PASSING: &str = "passing";
/// Status of a check.
pub const WARNING: &str = "warning";
/// Status of a check. It is also the status of checks that are registered without one.
pub const CRITICAL: &str = "critical";

/// A check of a node or of one of its services.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct HealthCheck {
    /// Node name.
    pub node: String,
    /// Id, which is unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Name.
    pub name: String,
    /// [`PASSING`], [`WARNING`], [`CRITICAL`], or any other text that was registered.
    pub status: String,
    /// Free text.
    pub notes: String,
    /// Output of the last run.
    pub output: String,
    /// Id of the service that the check belongs to. It is empty for a check of the node.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// Name of that service, filled in by the server.
    pub service_name: String,
    /// Tags of that service, filled in by the server.
    pub service_tags: Option<Vec<String>>,
    /// `ttl`, `http`, …
    #[serde(rename = "Type")]
    pub kind: String,
    /// Time between two runs, such as `10s`. Agents since Consul 1.10 say it, and show it to their users.
    #[serde(skip_serializing_if = "is_zero")]
    pub interval: String,
    /// Time limit of a run, from the same agents.
    #[serde(skip_serializing_if = "is_zero")]
    pub timeout: String,
    /// How the check is run. Agents leave it empty.
    pub definition: CheckDefinition,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

impl HealthCheck {
    /// Changes the fields to what Consul's HTTP API shows: tags are never null.
    pub fn for_json(&mut self) {
        self.service_tags.get_or_insert_default();
    }
}

/// How a check is run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
#[allow(missing_docs, reason = "the names are Consul's, documented there")]
pub struct CheckDefinition {
    #[serde(skip_serializing_if = "is_zero", with = "duration_text")]
    pub interval: Nanos,
    #[serde(skip_serializing_if = "is_zero")]
    pub output_max_size: u64,
    #[serde(skip_serializing_if = "is_zero", with = "duration_text")]
    pub timeout: Nanos,
    #[serde(skip_serializing_if = "is_zero", with = "duration_text")]
    pub deregister_critical_service_after: Nanos,
    #[serde(skip_serializing_if = "is_zero", rename = "HTTP")]
    pub http: String,
    #[serde(skip_serializing_if = "is_zero", rename = "TLSSkipVerify")]
    pub tls_skip_verify: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub header: Option<Map<Option<Vec<String>>>>,
    #[serde(skip_serializing_if = "is_zero")]
    pub method: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub body: String,
    #[serde(skip_serializing_if = "is_zero", rename = "TCP")]
    pub tcp: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub script_args: Option<Vec<String>>,
    #[serde(skip_serializing_if = "is_zero", rename = "DockerContainerID")]
    pub docker_container_id: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub shell: String,
    #[serde(skip_serializing_if = "is_zero", rename = "GRPC")]
    pub grpc: String,
    #[serde(skip_serializing_if = "is_zero", rename = "GRPCUseTLS")]
    pub grpc_use_tls: bool,
    #[serde(skip_serializing_if = "is_zero")]
    pub alias_node: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub alias_service: String,
    #[serde(skip_serializing_if = "is_zero", rename = "TTL", deserialize_with = "duration_text::deserialize")]
    pub ttl: Nanos,
    #[serde(skip_serializing_if = "is_zero", rename = "TLSServerName")]
    pub tls_server_name: String,
    #[serde(skip_serializing_if = "is_zero", rename = "TCPUseTLS")]
    pub tcp_use_tls: bool,
    #[serde(skip_serializing_if = "is_zero", rename = "UDP")]
    pub udp: String,
    #[serde(skip_serializing_if = "is_zero", rename = "H2PING")]
    pub h2ping: String,
    #[serde(skip_serializing_if = "is_zero", rename = "H2PingUseTLS")]
    pub h2ping_use_tls: bool,
    #[serde(skip_serializing_if = "is_zero", rename = "OSService")]
    pub os_service: String,
    #[serde(skip_serializing_if = "is_zero")]
    pub disable_redirects: bool,
}

impl CheckDefinition {
    /// Whether it has fields that Consul 1.8.7 does not have.
    pub fn has_later_fields(&self) -> bool {
        [&self.tls_server_name, &self.udp, &self.h2ping, &self.os_service].iter().any(|text| !text.is_empty())
            || [self.tcp_use_tls, self.h2ping_use_tls, self.disable_redirects].contains(&true)
    }

    /// Returns the `Type` of a check with this definition, such as `http`. It is empty if nothing would run.
    pub fn kind(&self) -> &'static str {
        let runs = self.interval > Nanos(0);
        let has_script = self.script_args.as_ref().is_some_and(|args| !args.is_empty());
        // The first one counts, as in Consul.
        let kinds = [
            ("grpc", runs && !self.grpc.is_empty()),
            ("http", runs && !self.http.is_empty()),
            ("ttl", self.ttl > Nanos(0)),
            ("tcp", runs && !self.tcp.is_empty()),
            ("udp", runs && !self.udp.is_empty()),
            ("h2ping", runs && !self.h2ping.is_empty()),
            ("os_service", runs && !self.os_service.is_empty()),
            ("alias", !self.alias_node.is_empty() || !self.alias_service.is_empty()),
            ("docker", runs && has_script && !self.docker_container_id.is_empty()),
            ("script", has_script),
        ];
        kinds.into_iter().find(|(_, is_it)| *is_it).map_or("", |(kind, _)| kind)
    }
}

/// A duration. JSON shows it in Go's text form (`1m30s`), and may contain that form or nanoseconds.
mod duration_text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    use crate::{go_duration, model::Nanos, text::whole_number};

    pub fn serialize<S: Serializer>(value: &Nanos, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&go_duration::format_duration(*value))
        } else {
            value.serialize(serializer)
        }
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Nanos, D::Error> {
        #[derive(Deserialize)]
        #[serde(untagged)]
        enum Form {
            Text(String),
            Number(#[serde(deserialize_with = "whole_number")] i64),
        }
        if !deserializer.is_human_readable() {
            return Nanos::deserialize(deserializer);
        }
        match Form::deserialize(deserializer)? {
            Form::Number(nanos) => Ok(Nanos(nanos)),
            Form::Text(text) => go_duration::parse_duration(&text).map_err(D::Error::custom),
        }
    }
}
