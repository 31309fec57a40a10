//! Whether a server delivers its alerts and heartbeats, and why not. Every member can read this in gossip, so a cause is
//! a fixed word, and never contains a part of a URL or of an answer.

use agent_base::member::MemberInfo;

use crate::Announced;

/// The state of a server's receiver for alerts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Delivery {
    /// The server has a receiver, and knows of no problem with it.
    Works,
    /// Messages do not arrive.
    Failing(DeliveryError),
}

impl Delivery {
    /// A line in the result of a test message. `notify setup` acts on it, so it never changes.
    pub const NTFY_NEEDS_TEXT: &str = "The receiver is ntfy, which shows JSON as it is: set format = \"text\"";

    /// Returns what a member announces. `None`: it has no receiver.
    pub fn of(member: &MemberInfo) -> Option<Self> {
        Announced::of(member).find_map(|one| if let Announced::Notify(delivery) = one { Some(delivery) } else { None })
    }
}

/// Why an alert or a heartbeat does not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DeliveryError {
    /// The host name of the URL cannot be resolved.
    UnknownHost,
    /// Nothing listens at the URL's port.
    ConnectionRefused,
    /// The connection fails for another reason, or ends before the answer.
    Connection,
    /// The receiver or the program does not answer in time.
    Timeout,
    /// The TLS handshake fails.
    Tls,
    /// The answer has this HTTP status, which is not 2xx.
    Status(u16),
    /// The program exits with an error.
    ProgramFailed,
    /// The program cannot be started.
    ProgramNotStarted,
    /// Any other cause, or one that an older server does not announce.
    Unknown,
}

/// The causes without a number: their value in a tag, and their text.
const CAUSES: [(DeliveryError, &str, &str); 7] = [
    (DeliveryError::UnknownHost, "unknown-host", "the host name cannot be resolved"),
    (DeliveryError::ConnectionRefused, "refused", "the connection is refused"),
    (DeliveryError::Connection, "connection", "the connection fails"),
    (DeliveryError::Timeout, "timeout", "there is no answer before the timeout"),
    (DeliveryError::Tls, "tls", "the TLS handshake fails"),
    (DeliveryError::ProgramFailed, "program-failed", "the program fails"),
    (DeliveryError::ProgramNotStarted, "program-not-started", "the program cannot be started"),
];

impl DeliveryError {
    /// Reads the value of a tag.
    pub(crate) fn parse(value: &str) -> Self {
        let status = value.strip_prefix("http-").and_then(|code| code.parse().ok()).map(DeliveryError::Status);
        status.or_else(|| Some(CAUSES.iter().find(|cause| cause.1 == value)?.0)).unwrap_or(DeliveryError::Unknown)
    }

    /// Its value in a tag. `None` if it is unknown.
    pub(crate) fn value(self) -> Option<String> {
        match self {
            DeliveryError::Status(code) => Some(format!("http-{code}")),
            _ => Some(CAUSES.iter().find(|cause| cause.0 == self)?.1.to_owned()),
        }
    }

    /// A few words for users. `None` if it is unknown.
    pub fn text(self) -> Option<String> {
        match self {
            DeliveryError::Status(code) => Some(format!("the answer has the HTTP status {code}")),
            _ => Some(CAUSES.iter().find(|cause| cause.0 == self)?.2.to_owned()),
        }
    }
}
