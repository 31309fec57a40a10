//! Boards that were provisioned, and have not joined since.
//!
//! `device provision` registers their check `serfHealth` as critical, with a type of its own. The leader replaces that check
//! when the board joins, and leaves the node alone until then. The types are a stored format.

use agent_base::{
    listed::{CheckView, NodeView},
    model::{CRITICAL, HealthCheck, SERF_HEALTH},
};

/// What a node waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Awaited {
    /// Its first board. That is a warning without an alert, because the board may be in a drawer.
    First,
    /// The spare of a board that is locked out. Until it joins, the node has failed.
    Spare,
}

impl Awaited {
    /// Reads a check. `None`: it is not such a `serfHealth`.
    pub fn of(check: CheckView<'_>) -> Option<Self> {
        let is_absent = check.id() == SERF_HEALTH && check.status() == CRITICAL;
        [Awaited::First, Awaited::Spare].into_iter().find(|awaited| is_absent && awaited.kind() == check.kind())
    }

    /// The same for all checks of a node.
    pub fn of_node(node: &NodeView<'_>) -> Option<Self> {
        node.checks.iter().copied().find_map(Awaited::of)
    }

    /// Returns the check that marks a node.
    pub fn check(self) -> HealthCheck {
        HealthCheck {
            check_id: SERF_HEALTH.into(),
            name: "Serf Health Status".into(),
            status: CRITICAL.into(),
            kind: self.kind().into(),
            output: self.text().into(),
            ..HealthCheck::default()
        }
    }

    /// What is wrong, and what to do.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Awaited::First => {
                "it was provisioned, but has never joined. Flash it and switch it on, check its network settings, or \
                 remove it with `lictor device remove`"
            }
            Awaited::Spare => "it was replaced, and the spare has not joined yet",
        }
    }

    fn kind(self) -> &'static str {
        match self {
            Awaited::First => "expected",
            Awaited::Spare => "replaced",
        }
    }
}
