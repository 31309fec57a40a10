//! The findings of [watched hosts](agent_base::watched). Without them, a host that nobody checks would pass for ever.

use crate::{Finding, ProblemKind};

impl Finding {
    /// The status of the watched host `node` may be out of date.
    pub fn unchecked(node: &str) -> Self {
        let text = "unknown: the servers have no current result for it. They check it within seconds if they have a \
                    leader that can write, and that runs Lictor 0.4 or later";
        Finding::new(ProblemKind::Unchecked, node, text)
    }

    /// Hosts have been [unchecked](Finding::unchecked) for longer than a start takes. Unlike those findings, it sends an alert.
    pub fn not_watching() -> Self {
        let text = "some watched hosts have no current result, so their failures would cause no alert. The leader's log \
                    says why";
        Finding::new(ProblemKind::Watching, "", text)
    }

    /// The node has the mark of a watched host, but not exactly its check.
    pub fn invalid_host(node: &str) -> Self {
        let text = "unknown: its service lacks the check lictor-watch, or it has another check that nobody runs. \
                    Deregister the node, and register the host again";
        Finding::new(ProblemKind::InvalidWatch, node, text)
    }
}
