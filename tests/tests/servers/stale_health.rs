//! Neither a restart of an agent nor a restore makes a failed check healthy.

use std::{
    fs,
    time::{Duration, UNIX_EPOCH},
};

use agent_tests::{
    Result,
    cli::Cli,
    cluster::{Agent, Cluster, Role},
    subject::Program,
    wait,
};
use serde_json::json;

/// Shorter than the time between two periodic syncs.
const TIMEOUT: Duration = Duration::from_secs(50);
/// Time after a start before the agent stores or applies the deadline of a TTL check.
const GRACE: Duration = Duration::from_secs(300);
const HOUR_MILLIS: i64 = 3_600_000;

/// A server with a clock of its own, and the check `backup`, which starts as passing.
fn server(ttl: &str) -> Result<Agent> {
    let settings = json!({"node_name": "nas", "checks": [{"name": "backup", "ttl": ttl, "status": "passing"}]});
    Cluster::plain().clocks().timeout(TIMEOUT).settings(settings).start_server()
}

/// Waits until the agent has stored a report with this status.
fn has_stored(agent: &Agent, status: &str, limit: Duration) -> Result<()> {
    wait::until("the stored report", limit, || {
        let file = fs::read_dir(agent.data("registered"))?.next().ok_or("no file")??.path();
        let text = fs::read_to_string(&file)?;
        wait::check(file.extension() == Some("json".as_ref()) && text.contains(status), || text)
    })
}

/// Kills the agent, starts it with its clock ahead by `hours`, and returns the status of its check.
fn status_after_power_cut(agent: &mut Agent, hours: i64) -> Result<serde_json::Value> {
    agent.kill()?;
    agent.set_clock(hours * HOUR_MILLIS)?;
    agent.restart()?;
    agent.ready()?;
    Ok(agent.http.get("/v1/agent/checks")?["backup"]["Status"].take())
}

#[test]
#[ignore = "it waits twice for the five minutes of grace after a start"]
fn a_job_that_never_reports_fails_although_the_agent_restarts_with_wrong_clocks() -> Result<()> {
    let mut agent = server("25h")?;
    has_stored(&agent, "passing", GRACE + TIMEOUT)?;
    for hours in [24, 9000, -9000] {
        assert_eq!(status_after_power_cut(&mut agent, hours)?, "passing");
    }
    agent.set_clock(26 * HOUR_MILLIS)?;
    agent.node("nas").within(GRACE + TIMEOUT).wait_for_check("backup", "critical")
}

#[test]
fn an_expired_ttl_stays_expired_until_its_next_report() -> Result<()> {
    let mut agent = server("1s")?;
    agent.http.put("/v1/agent/check/pass/backup", "")?;
    has_stored(&agent, "critical", TIMEOUT)?;
    agent.set(&json!({"checks": [{"name": "backup", "ttl": "25h", "status": "passing"}]}))?;
    for hours in [2, -2] {
        assert_eq!(status_after_power_cut(&mut agent, hours)?, "critical");
    }
    agent.http.put("/v1/agent/check/pass/backup", "")?;
    assert_eq!(status_after_power_cut(&mut agent, -2)?, "passing");
    Ok(())
}

#[test]
fn a_ttl_that_has_expired_without_any_report_stays_expired() -> Result<()> {
    let mut agent = server("1s")?;
    has_stored(&agent, "critical", TIMEOUT)?;
    agent.set(&json!({"checks": [{"name": "backup", "ttl": "25h", "status": "passing"}]}))?;
    assert_eq!(status_after_power_cut(&mut agent, 0)?, "critical");
    Ok(())
}

#[test]
fn a_client_that_starts_in_1970_reports_its_checks_over_tls_and_names_its_clock() -> Result<()> {
    let folder = tempfile::tempdir()?;
    for line in ["tls ca create", "tls cert create -server", "tls cert create -client"] {
        Cli::new(&Program::Lictor.program()?, folder.path()).run(line)?;
    }
    let settings = |role: &str| {
        json!({
            "ca_file": folder.path().join("consul-agent-ca.pem"),
            "cert_file": folder.path().join(format!("dc1-{role}-consul-0.pem")),
            "key_file": folder.path().join(format!("dc1-{role}-consul-0-key.pem")),
            "verify_outgoing": true,
            "checks": [{"name": "backup", "ttl": "1h", "status": "passing"}],
        })
    };
    let cluster = Cluster::plain().clocks().timeout(TIMEOUT).server_settings(settings("server")).start()?;
    let mut client = cluster.start_agent(Program::Lictor, Role::Client(1), &settings("client"))?;
    cluster.node(&client.name).wait_for_check("backup", "passing")?;

    let hours_since_1970 = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())? / HOUR_MILLIS;
    status_after_power_cut(&mut client, -hours_since_1970)?;
    wait::until("the warning", TIMEOUT, || {
        let overview = cluster.get("/v1/internal/ui/overview")?.to_string();
        wait::check(overview.contains("its clock is behind"), || overview)
    })?;
    client.http.put("/v1/agent/check/fail/backup", "")?;
    cluster.node(&client.name).wait_for_check("backup", "critical")
}

#[test]
fn agents_are_asked_for_a_sync_more_than_once_after_a_restore() -> Result<()> {
    let agent = server("1h")?;
    let shows = |status| agent.node("nas").wait_for_check("backup", status);
    shows("passing")?;
    agent.cli().run("snapshot save backup.snap")?;
    agent.http.put("/v1/agent/check/fail/backup", "")?;
    shows("critical")?;
    agent.cli().run("snapshot restore backup.snap")?;
    // The catalog is as wrong again as if the agent had missed the request. The start of a server also causes syncs.
    let stale = json!({"Node": "nas", "SkipNodeUpdate": true, "Check": {"Name": "backup", "Status": "passing"}});
    for _ in 0..2 {
        shows("critical")?;
        agent.http.put("/v1/catalog/register", &stale.to_string())?;
    }
    shows("critical")
}
