//! Valid check definitions.

use std::time::Duration;

use agent_base::model::is_zero;
use agent_core::checks::Health;
use serde::{Deserialize, Serialize};

use super::url;
use crate::secret::{self, Secret};

/// Default for the maximum length of a check's output in bytes: 4 KiB, as in Consul.
pub const OUTPUT_MAX_SIZE: usize = 4096;
/// Default timeout for a run of a program, as in Consul.
pub const SCRIPT_TIMEOUT: Duration = Duration::from_secs(30);
/// Default timeout for a run over the network, as in Consul.
pub const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);

/// First runs are spread over this time, which leaves them time to end before the default delay of an alert.
pub const FIRST_RUNS: Duration = Duration::from_secs(10);
/// Time after a start at which critical checks run once more.
pub const SECOND_RUN: Duration = Duration::from_secs(10);

/// Returns the time between the first runs of `count` checks that are due at once.
pub fn first_run_step(count: usize) -> Duration {
    /// With two DNS queries for each, four runs per second are within the rate limit of home resolvers, such as the 20
    /// queries per second of AdGuard Home.
    const LONGEST: Duration = Duration::from_millis(250);
    const SHORTEST: Duration = Duration::from_millis(10);
    (FIRST_RUNS / count.max(1) as u32).clamp(SHORTEST, LONGEST)
}

/// A valid check definition. Its serialized form is only for this agent's own files.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// Unique on this agent.
    pub id: String,
    /// Name.
    pub name: String,
    /// Free text.
    pub notes: String,
    /// ID of the service to which the check belongs. It is empty for a check of the node.
    pub service_id: String,
    /// Whether the check belongs to a service, but was not part of its definition. The files of earlier releases do not
    /// say this. Their checks use the token of the service, as they did then.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_separate: bool,
    /// Token for this registration. If it is empty, a check in the definition of a service uses the service's token,
    /// and all others use the agent's.
    #[serde(serialize_with = "secret::write")]
    pub token: Secret,
    /// State before the first run. It is not stored: after a restart, a check is critical until it has run, as in
    /// Consul.
    #[serde(skip)]
    pub status: Health,
    /// How the check determines its state.
    pub kind: CheckKind,
    /// Time for which the check can be critical before its service is deregistered. Zero means that there is no limit.
    pub deregister_critical_after: Duration,
    /// Number of successful runs in a row after which the check is passing.
    pub success_before_passing: u8,
    /// Number of failed runs in a row after which the check is a warning. 0 means that it never is.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub failures_before_warning: u8,
    /// Number of failed runs in a row after which the check is critical.
    pub failures_before_critical: u8,
    /// Maximum length of the stored output in bytes.
    pub output_max_size: usize,
    /// Whether the output of an HTTP check only shows what that of a watched host would.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub hides_url_and_page: bool,
}

/// How a check determines its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckKind {
    /// The check never runs. It marks a node or service that is in maintenance.
    Maintenance,
    /// The check is critical unless its owner reports within this time.
    Ttl(Duration),
    /// The check is passing if it can open a connection.
    Tcp {
        /// `host:port`.
        target: String,
        /// Time between runs.
        interval: Duration,
        /// Timeout for a run.
        timeout: Duration,
    },
    /// The check depends on the status of an HTTP answer.
    Http {
        /// The URL without user and password, which are stored with the headers.
        url: String,
        /// The method. If it is empty, the method is GET.
        method: String,
        /// Request headers.
        headers: Vec<(String, String)>,
        /// Request body.
        body: String,
        /// Accept any certificate.
        tls_skip_verify: bool,
        /// The name that the certificate must have. If it is empty, the agent's settings decide.
        #[serde(default)]
        tls_server_name: String,
        /// Whether the status of a redirect counts, instead of that of the page to which it leads.
        #[serde(default)]
        disable_redirects: bool,
        /// Time between runs.
        interval: Duration,
        /// Timeout for a run.
        timeout: Duration,
    },
    /// The check asks a gRPC server whether it is healthy.
    Grpc {
        /// `host:port` or `host:port/service`.
        target: String,
        /// Connect with TLS.
        use_tls: bool,
        /// Accept any certificate.
        tls_skip_verify: bool,
        /// The name that the certificate must have. If it is empty, the agent's settings decide.
        tls_server_name: String,
        /// Time between runs.
        interval: Duration,
        /// Timeout for a run.
        timeout: Duration,
    },
    /// The check has the health of another service or node.
    Alias {
        /// Name of the node. It is empty for this node.
        node: String,
        /// ID of the service. If it is empty, only the checks of the node itself count.
        service: String,
    },
    /// The check depends on the exit code of a program.
    Script {
        /// Program and arguments.
        args: Vec<String>,
        /// Time between runs.
        interval: Duration,
        /// Timeout for a run.
        timeout: Duration,
    },
    /// The check depends on the exit code of a program in a Docker container.
    Docker {
        /// Name or ID of the container.
        container: String,
        /// Program and arguments.
        args: Vec<String>,
        /// Time between runs.
        interval: Duration,
        /// Timeout for a run.
        timeout: Duration,
    },
    /// The check is passing if a server answers in a protocol.
    Probe {
        /// The protocol.
        protocol: Protocol,
        /// `host:port`.
        target: String,
        /// How the server is verified. `None` means no TLS.
        tls: Option<CheckTls>,
        /// Time between runs.
        interval: Duration,
        /// Timeout for a run.
        timeout: Duration,
    },
    /// The check has a type that only newer versions of Consul have. It never runs here.
    Unsupported {
        /// Its type.
        kind: UnsupportedKind,
        /// The address or name of what it checks.
        target: String,
        /// Time between runs.
        interval: Duration,
        /// Timeout for a run.
        timeout: Duration,
    },
}

/// What a [`CheckKind::Probe`] does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Protocol {
    /// It connects with TLS.
    Tcp,
    /// It sends a ping in HTTP/2.
    H2Ping,
    /// It sends an empty datagram.
    Udp,
}

/// How a check verifies its server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckTls {
    /// The name that the certificate must have. If it is empty, the agent's settings decide.
    pub server_name: String,
    /// Accept any certificate.
    pub skip_verify: bool,
}

/// A type of check that never runs here.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UnsupportedKind {
    /// An HTTP/2 ping, which an earlier release has stored without its settings for TLS.
    H2Ping,
    /// A UDP datagram. Only the files of earlier releases have this.
    Udp,
    /// The state of a Windows service.
    OsService,
}

impl CheckKind {
    /// Returns the value of the `Type` field in the API.
    pub const fn as_str(&self) -> &'static str {
        match self {
            CheckKind::Maintenance => "maintenance",
            CheckKind::Ttl(_) => "ttl",
            CheckKind::Tcp { .. } | CheckKind::Probe { protocol: Protocol::Tcp, .. } => "tcp",
            CheckKind::Probe { protocol: Protocol::H2Ping, .. } => "h2ping",
            CheckKind::Probe { protocol: Protocol::Udp, .. } => "udp",
            CheckKind::Http { .. } => "http",
            CheckKind::Grpc { .. } => "grpc",
            CheckKind::Alias { .. } => "alias",
            CheckKind::Script { .. } => "script",
            CheckKind::Docker { .. } => "docker",
            CheckKind::Unsupported { kind: UnsupportedKind::H2Ping, .. } => "h2ping",
            CheckKind::Unsupported { kind: UnsupportedKind::Udp, .. } => "udp",
            CheckKind::Unsupported { kind: UnsupportedKind::OsService, .. } => "os_service",
        }
    }

    /// Whether the check starts a program, on this machine or in a container. This is possible only if the settings
    /// allow it.
    pub const fn runs_program(&self) -> bool {
        matches!(self, CheckKind::Script { .. } | CheckKind::Docker { .. })
    }

    /// Whether the agent runs the check at intervals. The other kinds only wait for reports or follow other checks.
    pub const fn is_periodic(&self) -> bool {
        self.interval_and_timeout().is_some()
    }

    /// Returns the time between runs and the timeout for each, if the definition has them.
    pub const fn interval_and_timeout(&self) -> Option<(Duration, Duration)> {
        match self {
            CheckKind::Tcp { interval, timeout, .. }
            | CheckKind::Http { interval, timeout, .. }
            | CheckKind::Grpc { interval, timeout, .. }
            | CheckKind::Script { interval, timeout, .. }
            | CheckKind::Docker { interval, timeout, .. }
            | CheckKind::Probe { interval, timeout, .. }
            | CheckKind::Unsupported { interval, timeout, .. } => Some((*interval, *timeout)),
            CheckKind::Maintenance | CheckKind::Ttl(_) | CheckKind::Alias { .. } => None,
        }
    }
}

/// Whether the text has the form `host:port`.
fn is_address(text: &str) -> bool {
    text.rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && !host.contains('@') && port.parse::<u16>().is_ok())
}

/// Why a check cannot run here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    /// The value of the `Type` field in the API.
    pub kind: &'static str,
    /// The text for the check's output.
    pub why: String,
}

impl Obstacle {
    /// Returns the obstacle for scripts that the settings do not allow.
    pub fn scripts_off() -> Self {
        Obstacle { kind: "script", why: SCRIPTS_OFF.to_owned() }
    }
}

/// Consul's text for a script that it must not run.
const SCRIPTS_OFF: &str = "Scripts are disabled on this agent; to enable, configure 'enable_script_checks' or \
                                      'enable_local_script_checks' to true";

/// Returns Consul's text for a script that was registered over HTTP. `are_local_allowed`: those in configuration files
/// run (`enable_local_script_checks`).
pub const fn remote_scripts_off(are_local_allowed: bool) -> &'static str {
    match are_local_allowed {
        true => {
            "Scripts are disabled on this agent from remote calls; to enable, configure 'enable_script_checks' to true"
        }
        false => SCRIPTS_OFF,
    }
}

impl Check {
    /// Returns why this check can never run here. The agent registers the check all the same. It is critical, and its
    /// output is this text.
    pub fn obstacle(&self) -> Option<Obstacle> {
        let why = match &self.kind {
            CheckKind::Http { url, .. } => {
                match url.split_once("://").filter(|(scheme, _)| !scheme.contains([':', '@', '?'])) {
                    Some(("http" | "https", _)) => url::fault(url)?,
                    Some((scheme, _)) => format!("its URL has the unsupported protocol scheme {scheme:?}"),
                    None => format!("its URL {:?} has no scheme: begin it with http://", url::quotable(url)),
                }
            }
            CheckKind::Grpc { target, .. } if target.split('/').next().is_some_and(is_address) => return None,
            CheckKind::Grpc { target, .. } | CheckKind::Tcp { target, .. } | CheckKind::Probe { target, .. }
                if target.contains('@') =>
            {
                "its address has a user or password: write only host:port".to_owned()
            }
            CheckKind::Grpc { target, .. } => {
                format!("its address {:?} does not begin with host:port", url::quotable(target))
            }
            CheckKind::Tcp { target, .. } | CheckKind::Probe { target, .. } if is_address(target) => return None,
            CheckKind::Tcp { target, .. } | CheckKind::Probe { target, .. } => {
                format!("its address {:?} is not of the form host:port", url::quotable(target))
            }
            // An early version, which could not run such checks, has stored this one without its program.
            CheckKind::Docker { args, .. } if args.is_empty() => "its program is unknown: register it anew".to_owned(),
            CheckKind::Unsupported { kind, .. } => match kind {
                UnsupportedKind::H2Ping | UnsupportedKind::Udp => {
                    "an earlier release has stored it without all of its settings: register it again".to_owned()
                }
                UnsupportedKind::OsService => "checks of Windows services run on Windows alone".to_owned(),
            },
            CheckKind::Maintenance
            | CheckKind::Ttl(_)
            | CheckKind::Alias { .. }
            | CheckKind::Script { .. }
            | CheckKind::Docker { .. } => return None,
        };
        Some(Obstacle { kind: self.kind.as_str(), why: format!("This check cannot run: {why}") })
    }
}

#[cfg(test)]
mod tests;
