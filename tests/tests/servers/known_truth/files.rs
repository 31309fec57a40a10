//! Restarts a client whose services come from config files. One of them is healthy, one is retired, and one keeps failing.

use std::fs;

use agent_tests::{
    Result,
    cluster::{Agent, Cluster},
    receiver::Receiver,
    subject::Program,
};
use serde_json::json;

use super::{
    margins::{AFTER, NOTICE},
    subject::{Source, Subject},
    truth::{NEVER, Time, Truth},
};

const DESK: &str = "desk";
/// This service is always healthy.
const BLOG: &str = "blog";
/// This service fails, until a user deletes its file.
const WIKI: &str = "wiki";
/// The check of this service begins as passing, and runs once an hour. So it only notices its failure with a restart.
const RAID: &str = "raid";

/// Why the client restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    Crash,
    Orderly,
    /// A user has deleted the file of a failing service.
    Retirement,
}

pub struct Files {
    /// The position among the clients.
    client: usize,
    /// The restarts that are still to come, in order.
    restarts: Vec<(Time, Restart)>,
    /// What the checks of the failing services request, and what the healthy one does.
    failing_page: Receiver,
    _healthy_page: Receiver,
}

impl Files {
    /// Adds the client, and waits until its services are healthy.
    pub fn start(cluster: &mut Cluster, restarts: Vec<(Time, Restart)>) -> Result<Self> {
        let failing_page = Receiver::start()?;
        let healthy_page = Receiver::start()?;
        let client = cluster.clients.len();
        let desk = cluster.add_client(Program::Lictor, &json!({"node_name": DESK, "leave_on_terminate": false}))?;
        for (name, page, interval, status) in [
            (BLOG, &healthy_page, "1s", "critical"),
            (WIKI, &failing_page, "1s", "critical"),
            (RAID, &failing_page, "1h", "passing"),
        ] {
            let url = page.url(&format!("/{name}"));
            let check = json!({"id": name, "name": name, "http": url, "interval": interval, "status": status});
            let file = json!({"service": {"name": name, "check": check}});
            fs::write(desk.path(&format!("{name}.json")), file.to_string())?;
        }
        desk.cli().run("reload")?;
        for name in [BLOG, WIKI, RAID] {
            cluster.node(DESK).wait_for_check(name, "passing")?;
        }
        Ok(Files { client, restarts, failing_page, _healthy_page: healthy_page })
    }

    /// Begins the failures.
    pub fn fail(&self, truth: &mut Truth) {
        self.failing_page.set_down(true);
        truth.fail(&subject(WIKI));
        truth.doubt(&subject(RAID), truth.now()..NEVER);
    }

    /// Restarts the client if that is due.
    pub fn advance(&mut self, clients: &mut [Agent], truth: &mut Truth) -> Result<()> {
        let start = truth.now();
        if self.restarts.first().is_none_or(|(time, _)| *time > start) {
            return Ok(());
        }
        let (_, restart) = self.restarts.remove(0);
        let desk = &mut clients[self.client];
        truth.note(format!("{DESK} restarts: {restart:?}"));
        match restart {
            Restart::Crash => desk.kill()?,
            Restart::Orderly => _ = desk.terminate()?,
            Restart::Retirement => {
                fs::remove_file(desk.path(&format!("{WIKI}.json")))?;
                truth.recover(&subject(WIKI));
                desk.terminate()?;
            }
        }
        desk.restart()?;
        truth.doubt(&Subject::node(DESK), start..truth.now());
        // The result from before the failure would survive an orderly restart.
        if restart == Restart::Crash && !truth.is_down(&subject(RAID), start) {
            truth.recover(&subject(RAID));
            truth.fail(&subject(RAID));
        }
        Ok(())
    }

    /// Whether the last restart has had the time to cause an alert.
    pub fn is_done(&self, truth: &Truth) -> bool {
        let mut doubts = truth.doubts.iter().filter(|doubt| doubt.subject == Subject::node(DESK));
        self.restarts.is_empty() && doubts.all(|doubt| doubt.span.end + AFTER + NOTICE <= truth.now())
    }
}

fn subject(service: &str) -> Subject {
    Subject::new(Source::Agent, DESK, service)
}
