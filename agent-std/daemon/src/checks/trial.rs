//! Runs HTTP and TCP checks outside the core: for watched hosts, and once for a user who registers a service.

use std::sync::Arc;

use agent_base::watched::{Trial, public_url};
use agent_config::definition::{Check, CheckKind};
use agent_core::checks::Health;
use agent_rpc::tls::Security;
use agent_server::watched::Probe;

use super::{http, probe};

/// The limit of an output in bytes. A host chooses the names in its certificate.
const MAX_OUTPUT: usize = 1024;

/// Returns the function that runs `check`.
pub(crate) fn probe(check: &Check, security: &Security) -> Probe {
    let (target, job) = match &check.kind {
        CheckKind::Http { url, .. } => (public_url(url), http::public_job(&check.kind, security)),
        CheckKind::Tcp { target, .. } => (target.clone(), probe::job(&check.kind, security)),
        _ => (String::new(), None),
    };
    let (_, timeout) = check.kind.interval_and_timeout().unwrap_or_default();
    Arc::new(move || {
        let (target, job) = (target.clone(), job.clone());
        Box::pin(async move {
            let (health, mut output) = match job {
                Some(job) => job.run(timeout, ()).await,
                None => (Health::Critical, "only HTTP and TCP checks run here".to_owned()),
            };
            output.truncate(output.floor_char_boundary(MAX_OUTPUT));
            Trial { target, status: health.as_str().to_owned(), output }
        })
    })
}
