//! Remote boards: they send heartbeats through their channel, and are no gossip members (channel.md §7).
//!
//! The leader keeps its record of such a board in the check `serfHealth`, because the board's own sync replaces the node
//! metadata. The type and the notes of that check are a stored format, which only this file reads and writes.

use std::net::IpAddr;

use agent_base::{
    listed::{CheckView, NodeView},
    model::{HealthCheck, SERF_HEALTH},
    name_case::fold,
    text::hex,
};
use agent_core::agent::HEARTBEAT_SECS;
use serde::Serialize;

use crate::{Finding, ProblemKind, reported};

/// The type of the check.
const TYPE: &str = "remote";

/// Whether a board may have a heartbeat interval of so many seconds.
pub fn is_valid_interval(seconds: u32) -> bool {
    u16::try_from(seconds).is_ok_and(|seconds| HEARTBEAT_SECS.contains(&seconds))
}

/// Returns the key whose value is the node ID of a remote board that has left. This is a stored format.
pub fn id_key(node: &str) -> String {
    format!("lictor/board-ids/{}", fold(node))
}

/// The prefix of the keys of [`revoked_key`].
pub const REVOKED_KEYS: &str = "lictor/revoked-boards/";

/// Returns the key that exists if the token with this key ID was deleted on purpose. This is a stored format.
pub fn revoked_key(key_id: &[u8]) -> String {
    format!("{REVOKED_KEYS}{}", hex(key_id))
}

/// Returns the warning for a board whose heartbeat is overdue.
pub fn late(node: &str) -> Finding {
    Finding::new(
        ProblemKind::Late,
        node,
        "the heartbeat of this remote board is overdue, so its state may be out of date",
    )
}

/// Returns the warning for `count` boards with unknown tokens. `is_minimum`: there may be more.
pub fn refused(count: usize, is_minimum: bool) -> Finding {
    let boards = match count {
        1 => "1 board is refused, because its token is unknown".to_owned(),
        _ => format!("{count} boards are refused, because their tokens are unknown"),
    };
    let text = format!(
        "{}{boards}. After a restore, `lictor device restore` brings boards back. The servers' logs have \
         the addresses, which may also be those of strangers",
        if is_minimum { "at least " } else { "" }
    );
    Finding::new(ProblemKind::UnknownBoards, "", text)
}

/// The leader's record of a remote board.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RemoteRecord {
    /// Seconds between two heartbeats.
    pub interval: u32,
    /// The version of Lictor in its firmware: one word.
    pub version: String,
    /// The address that its connection comes from. Behind NAT, that is the router's.
    pub source: IpAddr,
}

impl RemoteRecord {
    /// Reads the record of a node. `None`: it is not a remote board.
    pub fn of_node(node: &NodeView<'_>) -> Option<Self> {
        node.checks.iter().copied().find_map(RemoteRecord::of)
    }

    /// Reads the record in a check. Later versions may add words.
    pub fn of(check: CheckView<'_>) -> Option<Self> {
        if check.id() != SERF_HEALTH || check.kind() != TYPE {
            return None;
        }
        let field = |wanted: &str| reported(check.notes()).find_map(|(name, value)| (name == wanted).then_some(value));
        Some(RemoteRecord {
            interval: field("interval")?.strip_suffix('s')?.parse().ok().filter(|it| is_valid_interval(*it))?,
            version: field("version")?.to_owned(),
            source: field("source")?.parse().ok()?,
        })
    }

    /// Returns the warning for a board that loses one connection after the other.
    pub fn forgotten(&self, node: &str) -> Finding {
        let advice = match self.interval > u32::from(*HEARTBEAT_SECS.start()) {
            true => "Provision it with a shorter -heartbeat, or raise that idle timeout",
            false => "Raise that idle timeout",
        };
        let text = format!(
            "it needs a new connection again and again, which costs traffic and delays requests. A NAT, firewall or load \
             balancer probably forgets it sooner than its heartbeat of {} s. {advice}",
            self.interval
        );
        Finding::new(ProblemKind::Nat, node, text)
    }

    /// Adds the record to a check `serfHealth`.
    pub fn add_to(&self, check: HealthCheck) -> HealthCheck {
        let RemoteRecord { interval, version, source } = self;
        let notes = format!("interval={interval}s version={version} source={source}");
        HealthCheck { kind: TYPE.into(), notes, ..check }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As version 0.2.0 stores it. Never change this text.
    const STORED: &str =
        r#"{"CheckID": "serfHealth", "Type": "remote", "Notes": "interval=30s version=0.2.0 source=203.0.113.7"}"#;

    #[test]
    fn the_stored_record_is_read_and_written() {
        let read = |text: &str| RemoteRecord::of(&serde_json::from_str::<HealthCheck>(text).unwrap());
        let remote = RemoteRecord { interval: 30, version: "0.2.0".into(), source: [203, 0, 113, 7].into() };
        let check = remote.add_to(HealthCheck { check_id: SERF_HEALTH.into(), ..<_>::default() });
        assert_eq!(check, serde_json::from_str(STORED).unwrap());
        assert_eq!(read(STORED), Some(remote.clone()));
        assert_eq!(read(&STORED.replace("30s", "30s later=1")), Some(remote));
        for (part, wrong) in [("serfHealth", "disk"), ("remote", "ttl"), ("30s", "901s"), ("203", "x")] {
            assert_eq!(read(&STORED.replace(part, wrong)), None, "{wrong}");
        }
    }
}
