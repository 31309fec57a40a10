//! Two dozen boards with 64 KB of RAM run beside three real servers. No board is ever declared failed, the catalog is
//! right, and all boards continue after a server has died. The first board has a link with low bandwidth.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use agent_core::config::LOW_BANDWIDTH;
use agent_embedded::provision::Settings;
use agent_tests::{
    Result,
    bench::proc::Usage,
    cluster::{Agent, Cluster, SETTLE_TIMEOUT, Status},
    http::{list, text},
    qemu::{Board, Button, LM3S6965EVB},
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// Every board's checks: the report of its firmware, its membership, and its sensor.
const CHECKS: [&str; 3] = ["board", "serfHealth", "temperature"];
/// Time for all boards to register. Boards that start together register one after the other. If there is no leader,
/// each one waits up to half a minute before it tries again.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(180);

/// The bandwidth is only checked over at least this time. In a shorter one, a single push/pull would count too much.
const MIN_BANDWIDTH_TIME: Duration = Duration::from_secs(240);

/// Three real servers, real clients, and the boards.
struct Fleet {
    cluster: Cluster,
    boards: BTreeMap<String, Board>,
}

impl Fleet {
    fn start(count: u8, clients: u8) -> Result<Self> {
        let cluster = Cluster::plain().program(Program::Consul).servers(3).clients(clients).encrypted().start()?;
        let mut boards = BTreeMap::new();
        for number in 1..=count {
            let name = format!("board-{number:03}");
            let settings = Settings { low_bandwidth: number == 1, ..cluster.board_settings(&name) };
            boards.insert(name.clone(), cluster.add_board_with_settings(&LM3S6965EVB, settings)?);
        }
        Ok(Fleet { cluster, boards })
    }

    /// Checks that the catalog of `server` has every board with its address, its service and all of its checks. The
    /// check of the sensor must be in `state`.
    fn is_right(&self, server: &Agent, state: &str) -> Result<()> {
        let rows = server.http.get("/v1/health/service/thermo")?;
        let mut found: BTreeMap<&str, &Value> =
            list(&rows).iter().map(|row| (text(&row["Node"], "Node"), row)).collect();
        for (name, board) in &self.boards {
            let row = found.remove(name.as_str()).ok_or_else(|| format!("{} has no {name}", server.name))?;
            let mut checks: Vec<(&str, &str)> =
                list(&row["Checks"]).iter().map(|check| (text(check, "CheckID"), text(check, "Status"))).collect();
            checks.sort_unstable();
            let wanted = CHECKS.map(|id| (id, if id == "temperature" { state } else { "passing" }));
            let is_right = checks == wanted
                && text(&row["Node"], "Address") == self.cluster.address_of(board).to_string()
                && row["Service"]["Port"] == 8301
                && row["Service"]["Tags"] == json!(["celsius"]);
            wait::check(is_right, || format!("{} has of {name}: {row}", server.name))?;
        }
        wait::check(found.is_empty(), || format!("{} has strangers: {found:?}", server.name))
    }

    fn usage(&self) -> Result<Vec<Usage>> {
        self.boards.values().map(|board| Usage::of(board.id())).collect()
    }

    /// Checks for `span` that no server declares a board failed, and that the catalog is right.
    fn is_calm(&self, span: Duration, figures: &mut Figures) -> Result<()> {
        let costs = || self.boards.values().take(2).map(cost).collect::<Result<Vec<_>>>();
        let (before, costs_before, start) = (self.usage()?, costs()?, Instant::now());
        wait::holds("the boards' good standing", span, || {
            self.cluster.servers.iter().try_for_each(|server| self.is_right(server, "passing"))
        })?;
        for server in &self.cluster.servers {
            // A board may have failed and come back between two checks.
            let log = server.log();
            let missed = log.lines().find(|line| line.contains("EventMemberFailed"));
            wait::check(missed.is_none(), || format!("{} has logged {missed:?}", server.name))?;
            let suspected = log.lines().filter(|line| line.contains("Suspect board-")).count();
            figures.add(format!("{}: {suspected} suspicions, all refuted", server.name));
        }
        let (after, costs_after, seconds) = (self.usage()?, costs()?, start.elapsed().as_secs_f64());
        let cpu: f64 = after.iter().zip(&before).map(|(after, before)| after.cpu - before.cpu).sum();
        let count = self.boards.len() as f64;
        figures.add(format!(
            "{count} boards for {seconds:.0} s: each {:.2} % of a core and {:.1} MiB of its own ({:.1} resident)",
            cpu / seconds / count * 100.0,
            after.iter().map(|usage| usage.private).sum::<f64>() / count,
            after.iter().map(|usage| usage.resident).sum::<f64>() / count,
        ));
        for (before, after) in costs_before.iter().zip(&costs_after) {
            let [sent, received, wakes] = std::array::from_fn(|i| (after[i] - before[i]) / seconds);
            figures.add(format!(
                "a board's link: {sent:.0} bytes a second sent, {received:.0} received; {:.0} wake-ups a minute",
                wakes * 60.0
            ));
        }
        let thrift =
            |i: usize, hour: u32| (costs_after[0][i] - costs_before[0][i]) / seconds <= f64::from(hour) / 3600.0;
        let is_thrifty = thrift(0, LOW_BANDWIDTH.sent) && thrift(1, LOW_BANDWIDTH.received);
        wait::check(span < MIN_BANDWIDTH_TIME || is_thrifty, || {
            "the first board's link costs more than it may".into()
        })?;
        self.boards.values().next().ok_or("a board")?.note_stack()
    }

    /// Every board calls a random server. If that server dies, the board continues with another one.
    fn outlives_a_server(&mut self, figures: &mut Figures) -> Result<()> {
        self.cluster.servers[0].kill()?;
        for board in self.boards.values_mut() {
            board.set_sensor(345);
        }
        let start = Instant::now();
        wait::until("the boards' warnings through other servers", REGISTRATION_TIMEOUT, || {
            self.is_right(self.cluster.server(), "warning")
        })?;
        let seconds = start.elapsed().as_secs_f64();
        figures.add(format!("all boards' checks have followed {seconds:.1} s after a server's end"));
        Ok(())
    }
}

/// The measured figures. The test runner shows the output of a test only when it fails, so the lines are also stored,
/// and `cargo xtask test` writes them to its summary.
#[derive(Default)]
struct Figures(String);

impl Figures {
    fn add(&mut self, line: String) {
        self.0 += &line;
        self.0.push('\n');
    }

    fn keep(&self) -> Result<()> {
        agent_tests::keep_figures("many-boards", &self.0)
    }
}

/// What a board reports about itself: bytes sent and received, and wake-ups.
fn cost(board: &Board) -> Result<[f64; 3]> {
    let seen = board.lines();
    board.press(Button::Left);
    let line = board.wait_for_new(seen, "so far ", SETTLE_TIMEOUT);
    let told = line.split("so far ").last().unwrap_or_default();
    let numbers: Vec<f64> = told.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    numbers.try_into().map_err(|_| format!("three numbers in {line:?}").into())
}

/// The test takes a minute, or as many as `LICTOR_MINUTES` says. With `LICTOR_LONG` it takes five minutes and has 23
/// real clients as well, so that there are more members than a board's table holds.
#[test]
fn no_board_of_many_is_ever_missed() -> Result<()> {
    let (minutes, clients) = if agent_tests::is_long() { (5, 23) } else { (1, 0) };
    let minutes = std::env::var("LICTOR_MINUTES").map_or(Ok(minutes), |minutes| minutes.parse())?;
    let (mut fleet, mut figures) = (Fleet::start(24, clients)?, Figures::default());
    let start = Instant::now();
    wait::until("all boards in the catalog", REGISTRATION_TIMEOUT, || {
        fleet.cluster.servers.iter().try_for_each(|server| fleet.is_right(server, "passing"))
    })?;
    let seconds = start.elapsed().as_secs_f64();
    figures.add(format!("all boards were in the catalog {seconds:.1} s after the last had started"));
    fleet.is_calm(Duration::from_secs(60 * minutes), &mut figures)?;
    // The next leader removes nodes that it does not know as members. With a busy processor, gossip takes a while.
    wait::until("all boards among the members", REGISTRATION_TIMEOUT, || {
        let knows_all = |server: &Agent| fleet.boards.keys().try_for_each(|name| server.sees(name, Status::Alive));
        fleet.cluster.servers.iter().try_for_each(knows_all)
    })?;
    fleet.outlives_a_server(&mut figures)?;
    figures.keep()
}
