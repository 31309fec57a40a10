//! The real Prometheus scrapes a secure cluster with the config of `docs/metrics.md`, and `promtool` checks the output.
//! At full length, it also follows the readings of an emulated board.

use std::{fs, io::Write, net::SocketAddr, path::Path, process::Command, time::Duration};

use agent_tests::{
    Result,
    cli::output,
    clients,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT},
    http::{Client, list},
    is_long,
    pages::blocks,
    process::Process,
    qemu::LM3S6965EVB,
    wait,
};
use serde_json::{Value, json};

/// A node name that would end its label.
const ODD: &str = "a\"} 1 b\\";
/// A server takes a sample for its plots each minute, and skips one if the machine is too busy.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(200);

fn scrape(server: &Agent, token: &str) -> Result<String> {
    Ok(String::from_utf8(server.http.with_token(token).get_bytes("/v1/health/metrics")?)?)
}

fn promtool(programs: &Path, args: &[&str], input: &str) -> Result<()> {
    let mut file = tempfile::NamedTempFile::new()?;
    file.write_all(input.as_bytes())?;
    output(Command::new(programs.join("promtool")).args(args).stdin(file.reopen()?)).map(drop)
}

#[test]
fn prometheus_counts_everything_once_and_nothing_that_is_unknown() -> Result<()> {
    let programs = clients::get("prometheus")?;
    let page = blocks(include_str!("../../../docs/metrics.md"));
    let [_, _, config, policy, rules] = &page[..] else { return Err("the page has other blocks".into()) };
    let mut cluster = Cluster::secure().servers(3).start()?;
    for (node, status, start) in [("oven", "passing", "8 brown-out"), ("pump", "critical", "1"), (ODD, "passing", "r7")]
    {
        let check = json!({"CheckID": "board", "Status": status, "Output": "uptime=3h rssi=-61 battery=83"});
        let meta = json!({"board": "pico-w", "firmware": format!("{ODD}\n"), "lictor-start": start});
        let body = json!({"Node": node, "Address": "10.0.2.7", "NodeMeta": meta, "Check": check});
        cluster.put("/v1/catalog/register", &body)?;
    }
    let secret = cluster.create_token("metrics", &policy.text)?;
    let partial = cluster.create_token("oven", r#"node "oven" { policy = "read" }"#)?;
    let scrape_all =
        |token: &str| -> Result<Vec<String>> { cluster.servers.iter().map(|it| scrape(it, token)).collect() };
    for page in scrape_all(&secret)? {
        promtool(&programs, &["check", "metrics"], &page)?;
    }
    let all = scrape_all(&partial)?.concat();
    let is_hidden = ["pump", "lictor_problems{", "\nlictor_health_complete 1"].iter().all(|it| !all.contains(it));
    wait::check(is_hidden && all.contains("oven"), || all.clone())?;

    let path = |name: &str| cluster.path(name).display().to_string();
    let mut config = config.text.replace("/etc/prometheus/lictor-token", &path("token")).replace("30s", "1s");
    for (number, server) in (1..).zip(&cluster.servers) {
        config = config.replace(&format!("\"10.0.0.{number}:8500"), &format!("\"{}", server.http.address()));
    }
    fs::write(path("token"), secret + "\n")?;
    fs::write(path("rules.yml"), &rules.text)?;
    fs::write(path("prometheus.yml"), config + "rule_files: [rules.yml]\n")?;
    promtool(&programs, &["check", "config", &path("prometheus.yml")], "")?;
    let address = SocketAddr::new(cluster.network.address(cluster.next_host()), cluster.network.ports.http);
    let mut command = Command::new(programs.join("prometheus"));
    command.arg(format!("--config.file={}", path("prometheus.yml"))).arg(format!("--web.listen-address={address}"));
    command.arg(format!("--storage.tsdb.path={}", path("series")));
    let _running = Process::start("prometheus", command, &cluster.path("prometheus.log"))?;
    let finds = |query: &str, expected: Value| {
        wait::until(query, SETTLE_TIMEOUT, || {
            let encoded: String = query.bytes().map(|byte| format!("%{byte:02x}")).collect();
            let answer = Client::new(address).get(&format!("/api/v1/query?query={encoded}"))?;
            let values: Value = list(&answer["data"]["result"]).iter().map(|it| it["value"][1].clone()).collect();
            wait::check(values == expected, || answer.to_string())
        })
    };
    finds("count(lictor_health_complete)", json!(["3"]))?;
    finds("sum(lictor_health_complete)", json!(["1"]))?;
    finds(r#"sum(lictor_problems{severity="critical"})"#, json!(["1"]))?;
    finds(r#"lictor_board_restarts_total{node="oven"}"#, json!(["7"]))?;
    finds(&format!("lictor_board_wifi_signal_dbm{{node={ODD:?}}}"), json!(["-61"]))?;
    finds(&format!(r#"lictor_reading{{node={ODD:?},check="board",name="battery"}}"#), json!(["83"]))?;

    cluster.manage("silence pump -until=1h -reason=repair")?;
    finds(r#"sum(lictor_problems{severity="critical"})"#, json!(["0"]))?;
    finds(r#"lictor_problems{severity="silenced"}"#, json!(["1"]))?;

    if is_long() {
        follow_a_board(&mut cluster, finds)?;
    }

    // Without a leader, the state is unknown, and no server says that there are no problems.
    cluster.servers.truncate(1);
    finds("absent(lictor_health_complete == 1)", json!(["1"]))?;
    finds("lictor_problems", json!([]))
}

/// The reading of a board changes, and ends with the board. Its plot outlasts the leader. `finds` waits until a query has
/// these values in Prometheus.
fn follow_a_board(cluster: &mut Cluster, finds: impl Fn(&str, Value) -> Result<()>) -> Result<()> {
    const SERIES: &str = r#"lictor_reading{node="attic",check="temperature",name="value"}"#;
    let mut board = cluster.add_board(&LM3S6965EVB, "attic")?;
    // A board defers a new output for minutes, unless the status changes with it.
    for (tenths, status, value) in [(455, "critical", "45.5"), (345, "warning", "34.5")] {
        cluster.node("attic").wait_for_output("temperature", "°C")?;
        board.set_sensor(tenths);
        cluster.node("attic").wait_for_check("temperature", status)?;
        finds(SERIES, json!([value]))?;
    }
    for command in ["device show attic", "device list -sort=temperature"] {
        let shown = cluster.manage(command)?;
        wait::check(shown.lines().any(|line| line.ends_with("  34.5 °C")), || shown)?;
    }
    let shown: Value = serde_json::from_str(&cluster.manage("device show -format=json attic")?)?;
    let reading = json!({"check": "temperature", "name": "value", "value": 34.5, "unit": "°C"});
    wait::check(list(&shown["readings"]["current"]).contains(&reading), || shown.to_string())?;

    let token = cluster.token.clone();
    let plot = |server: &Agent, options: &str| -> Result<(Value, Vec<f64>)> {
        let found = server.http.with_token(&token).get(&format!("/v1/internal/ui/list/plots?node=attic{options}"))?;
        let plot = list(&found["Plots"]).iter().find(|plot| plot["Title"] == "temperature").ok_or("no plot")?;
        Ok((plot["Value"].clone(), list(&plot["Points"]).iter().filter_map(Value::as_f64).collect()))
    };
    for server in &cluster.servers {
        wait::until("a point on each server", SAMPLE_TIMEOUT, || {
            let (_, points) = plot(server, "&stale")?;
            wait::check(!points.is_empty(), || "it has none".to_owned())
        })?;
    }
    board.power_off();
    finds(r#"lictor_board_up{node="attic"}"#, json!(["0"]))?;
    finds(SERIES, json!([]))?;

    let former = cluster.leader()?;
    cluster.servers[former].kill()?;
    let (value, points) = wait::until("the new leader's plot", SETTLE_TIMEOUT, || plot(cluster.server(), ""))?;
    wait::check(value.is_null() && !points.is_empty(), || format!("{value} after {points:?}"))
}
