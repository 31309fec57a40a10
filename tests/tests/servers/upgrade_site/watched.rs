//! Two addresses that a server of 0.3.0 or 0.4.0 watches: `printer` works, and `camera` fails.

use agent_tests::{
    Result,
    cluster::Cluster,
    http::{list, text},
    receiver::Receiver,
    wait,
};
use serde_json::{Value, json};

use super::{TIMEOUT, alerts::Alerts};

pub struct Watched {
    printer: Receiver,
    camera: Receiver,
    /// When the camera's outage has begun, by the history of the old release.
    since: Value,
}

impl Watched {
    /// Registers both with the old command, and waits for the camera's alert.
    pub fn register(cluster: &Cluster, alerts: &mut Alerts) -> Result<Self> {
        let (printer, camera) = (Receiver::start()?, Receiver::start()?);
        camera.set_down(true);
        for (name, page) in [("printer", &printer), ("camera", &camera)] {
            let url = page.url("/");
            cluster.manage(&format!("services register -name={name} -http={url} -address=127.0.0.1 -interval=1s"))?;
        }
        alerts.expect(&["camera"], "firing")?;
        Ok(Watched { printer, camera, since: first_outage(cluster)? })
    }

    /// Checks that both have their status, that the checks still run, and that the outage has its beginning.
    pub fn are_kept(&self, cluster: &Cluster) -> Result<()> {
        let requests = self.printer.requests().len();
        wait::until("the watched addresses", TIMEOUT, || {
            for (name, status) in [("printer", "passing"), ("camera", "critical")] {
                let checks = cluster.get(&format!("/v1/health/checks/{name}"))?;
                wait::check(list(&checks).iter().map(|it| text(it, "Status")).eq([status]), || checks.to_string())?;
            }
            wait::check(self.printer.requests().len() > requests, || "nobody checks the printer".to_owned())?;
            let since = first_outage(cluster)?;
            wait::check(since == self.since, || format!("the outage begins at {since}, not at {}", self.since))
        })
    }

    /// Ends the old alert, gives both addresses to the servers, and causes a new alert.
    pub fn recover_and_move(&self, cluster: &Cluster, alerts: &mut Alerts) -> Result<()> {
        self.camera.set_down(false);
        alerts.expect(&["camera"], "resolved")?;
        cluster.manage("services move")?;
        let of_the_agent = cluster.get("/v1/agent/services")?;
        wait::check(of_the_agent == json!({}), || format!("the agent still has {of_the_agent}"))?;
        self.printer.set_down(true);
        alerts.expect(&["printer"], "firing")
    }
}

fn first_outage(cluster: &Cluster) -> Result<Value> {
    let history = cluster.get("/v1/health/history?service=camera")?;
    let oldest = list(&history["Entries"]).iter().rfind(|entry| entry["Kind"] == "check");
    Ok(oldest.ok_or_else(|| format!("no outage in {history}"))?["Start"].clone())
}
