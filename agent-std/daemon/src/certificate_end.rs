//! Warns before the agent's certificate ends: in its log, and on all agents by a gossip tag.
//!
//! Without a warning, all agents of a cluster would lose each other at once, because their certificates are usually of
//! the same day.

use std::time::Duration;

use agent_base::model::GoTime;
use agent_health::{Announced, Finding, ProblemKind};
use agent_rpc::tls::Security;
use tokio::time::timeout;

use crate::{
    announcer::Announcer,
    driver::{AgentKind, Handle},
};

/// Time between two lines in the log.
const REMINDER: Duration = Duration::from_secs(24 * 3600);
/// Time between two looks at the clock.
const LOOK: Duration = Duration::from_secs(600);

/// Keeps the tag up to date, also after a reload has replaced the certificate.
pub(super) async fn announce(handle: Handle<AgentKind>, security: Security) {
    let (mut changes, announcer) = (security.changes(), Announcer::new(&handle));
    // The end that was logged, and when.
    let mut reminded = None::<(GoTime, GoTime)>;
    loop {
        let (end, now) = (changes.borrow_and_update().first_end(), GoTime::now());
        let finding = |end| Finding::certificate(ProblemKind::Certificate, "", "this agent's", end, now);
        let near = end.and_then(|end| Some((end, finding(end)?)));
        announcer.set(near.as_ref().map(|(end, _)| Announced::CertificateEnds(*end))).await;
        if let Some((end, finding)) = near
            && reminded.is_none_or(|(known, last)| known != end || now.since(last).duration() >= REMINDER)
        {
            let cure = "renew it (lictor cluster renew, or see cert_file and ca_file), and reload the agent";
            log::warn!(target: "agent.tlsutil", "{}: {cure}", finding.text);
            reminded = Some((end, now));
        }
        if let Ok(Err(_)) = timeout(LOOK, changes.changed()).await {
            return;
        }
    }
}
