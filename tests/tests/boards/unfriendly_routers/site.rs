//! One scenario: a server, a network with a Linux PC and all kinds of boards, and the checks that the boards reach the server.

use std::{
    fmt::Write as _,
    net::Ipv4Addr,
    sync::{Condvar, Mutex, PoisonError},
    thread,
    time::{Duration, Instant},
};

use agent_embedded::outage::{Cause, Report};
use agent_tests::{
    Result,
    cluster::Cluster,
    http::text,
    is_long, keep_figures,
    nat::{self, BOARD_PORT, Nat},
    subject, wait,
};
use serde_json::json;

use super::{
    fleet::{Board, Firmware, KINDS, Kind, Places},
    lan::{Lan, Plan, SERVER},
    machine::Machine,
};

/// A board must reach the server this soon after the network has become usable.
pub const LIMIT: Duration = Duration::from_secs(120);
/// Time between two looks at the catalog. Several sites share the processors.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// Sites that run at the same time. Each takes about a third of a processor, and much more while its boards start.
const SITES: usize = 3;
/// The host number in the MAC address of the PC.
const PC: u8 = 9;

/// A network, and the boards that must get along in it.
pub struct Scenario {
    name: String,
    plan: Plan,
    kinds: Vec<Kind>,
}

impl Scenario {
    /// All boards take part. Those with lwIP only do in the long form, because they need two more compilers.
    pub fn new(name: &str, plan: Plan) -> Self {
        let all = Scenario { name: name.to_owned(), plan, kinds: KINDS.to_vec() };
        if is_long() { all } else { all.without(&[Firmware::LwipRaw, Firmware::LwipSockets]) }
    }

    /// Leaves out firmware that lacks what this scenario needs.
    pub fn without(mut self, firmware: &[Firmware]) -> Self {
        self.kinds.retain(|kind| !firmware.contains(&kind.firmware));
        self
    }

    /// Runs `test` with a site whose boards are still off.
    pub fn run(self, test: impl FnOnce(&mut Site<'_>) -> Result<()> + Send) -> Result<()> {
        // Nothing can be downloaded in the namespaces.
        subject::built("agent-log", "lictor-defmt")?;
        for kind in &self.kinds {
            kind.firmware.built();
        }
        let (name, _turn) = (self.name.clone(), Turn::wait());
        let result = nat::in_datacenter(|nat| {
            let mut site = Site::new(nat, self)?;
            let result = test(&mut site);
            keep_figures(&format!("routers-{}", name.replace(' ', "-")), &site.figures)?;
            result
        });
        result.map_err(|error| format!("{name}: {error}").into())
    }

    /// Checks that new boards reach the server.
    pub fn boards_join(self) -> Result<()> {
        self.run(|site| site.start_and_join())
    }
}

/// The permission to run one of the [`SITES`].
struct Turn;

static RUNNING: (Mutex<usize>, Condvar) = (Mutex::new(0), Condvar::new());

impl Turn {
    fn wait() -> Self {
        let (count, changed) = &RUNNING;
        *changed.wait_while(count.lock().unwrap(), |count| *count == SITES).unwrap() += 1;
        Turn
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let (count, changed) = &RUNNING;
        *count.lock().unwrap_or_else(PoisonError::into_inner) -= 1;
        changed.notify_one();
    }
}

/// Runs `test` for all `cases` in parallel, and reports every failure.
pub fn in_parallel<T: Send>(cases: impl IntoIterator<Item = T>, test: impl Fn(T) -> Result<()> + Sync) -> Result<()> {
    // `skip::test` needs the name of the test.
    let name = thread::current().name().unwrap_or_default().to_owned();
    thread::scope(|scope| {
        let start = |case| thread::Builder::new().name(name.clone()).spawn_scoped(scope, || test(case));
        let threads = cases.into_iter().map(start).collect::<std::io::Result<Vec<_>>>()?;
        let results = threads.into_iter().map(|thread| thread.join().unwrap_or_else(|_| Err("it has panicked".into())));
        let errors: Vec<String> = results.filter_map(|result| Some(result.err()?.to_string())).collect();
        wait::check(errors.is_empty(), || errors.join("\n"))
    })
}

pub struct Site<'a> {
    pub boards: Vec<Board>,
    /// It shows that a scenario is fair, and runs the boards with the POSIX port.
    pub pc: Machine,
    pub lan: Lan<'a>,
    pub cluster: Cluster,
    name: String,
    kinds: Vec<Kind>,
    /// What the boards' checks were last made to report.
    is_healthy: bool,
    figures: String,
}

impl<'a> Site<'a> {
    fn new(nat: &'a Nat, Scenario { name, plan, kinds }: Scenario) -> Result<Self> {
        let lan = Lan::start(nat, plan)?;
        let settings = json!({"lictor": {"board_port": BOARD_PORT}});
        let cluster = Cluster::secure().address(SERVER).settings(settings).timeout(LIMIT).start()?;
        let pc = Machine::new(nat, PC)?;
        Ok(Site { boards: Vec::new(), pc, lan, cluster, name, kinds, is_healthy: false, figures: String::new() })
    }

    /// Switches on the PC and all boards.
    pub fn start(&mut self) -> Result<()> {
        let pages = self.kinds.iter().map(|kind| kind.provision(&self.cluster, self.lan.plan.seed));
        let pages = pages.collect::<Result<Vec<_>>>()?;
        self.pc.start_dhcp_client()?;
        let places = Places { switch: &self.lan.nat.lan, pc: &self.pc };
        for ((kind, page), number) in self.kinds.iter().zip(pages).zip(1..) {
            self.boards.push(kind.start(places, number, page)?);
        }
        Ok(())
    }

    pub fn start_and_join(&mut self) -> Result<()> {
        self.start()?;
        self.all_reach_the_server("after the start")
    }

    /// Checks that the PC and all boards reach the server within [`LIMIT`].
    pub fn all_reach_the_server(&mut self, when: &str) -> Result<()> {
        let start = Instant::now();
        let result = self.boards_reach_the_server(when);
        let control = self.pc_reaches_the_server(LIMIT.saturating_sub(start.elapsed()));
        control.map_err(|error| format!("the scenario is unfair: {error}"))?;
        result
    }

    /// The same without the PC. The catalog may be stale, so each board has to report a change of its check. Those in C learn
    /// about that change through their watch.
    pub fn boards_reach_the_server(&mut self, when: &str) -> Result<()> {
        let start = Instant::now();
        self.is_healthy = !self.is_healthy;
        self.order(if self.is_healthy { "pass" } else { "break" })?;
        let mut times = vec![None; self.boards.len()];
        let mut looked = None::<Instant>;
        let mut missing = String::new();
        let result = wait::until(&format!("the boards {when}"), LIMIT, || {
            if looked.is_none_or(|looked| looked.elapsed() >= LOOK_INTERVAL) {
                missing = self.note_arrivals(&mut times, start);
                looked = Some(Instant::now());
            }
            wait::check(missing.is_empty(), || missing.clone())
        });
        self.note_figures(when, &times)?;
        result
    }

    /// Writes the key that the boards in C watch.
    pub fn order(&self, value: &str) -> Result<()> {
        self.cluster.request("PUT", "/v1/kv/order", value).map(drop)
    }

    /// Checks that the outage which each board has reported last has this `cause`.
    pub fn all_report(&self, cause: Cause) -> Result<()> {
        wait::until(&format!("reports of {cause:?}"), LIMIT, || {
            let mut wrong = Vec::new();
            for kind in &self.kinds {
                let value = self.cluster.node(kind.name).meta("lictor-outage")?;
                if Report::parse(&value).is_none_or(|report| report.cause != cause) {
                    wrong.push(format!("{} has {value:?}", kind.name));
                }
            }
            wait::check(wrong.is_empty(), || wrong.join(", "))
        })
    }

    /// Checks that each board answers `ping` at its address in the catalog.
    pub fn all_answer_ping(&self) -> Result<()> {
        self.addresses()?.into_iter().try_for_each(|address| self.lan.ping(address))
    }

    /// The boards' addresses in the catalog.
    pub fn addresses(&self) -> Result<Vec<Ipv4Addr>> {
        self.kinds.iter().map(|kind| self.address_of(kind.name)).collect()
    }

    /// Checks that the boards in Rust have sent their names with DHCP. In C, that is up to the firmware or its component.
    pub fn leases_have_names(&self) -> Result<()> {
        for board in self.boards.iter().filter(|board| board.device().is_none()) {
            let (leased, known) = (self.lan.lease_of(board.kind.name)?, self.address_of(board.kind.name)?);
            wait::check(leased == known, || format!("{} is at {known}, and its name at {leased}", board.kind.name))?;
        }
        Ok(())
    }

    /// Goes on without the boards that have this firmware.
    pub fn remove(&mut self, firmware: Firmware) {
        self.kinds.retain(|kind| kind.firmware != firmware);
        self.boards.retain(|board| board.kind.firmware != firmware);
    }

    /// Cuts the power of all boards, runs `meanwhile`, and switches them on again.
    pub fn restart_boards(&mut self, meanwhile: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        let states = self.boards.iter_mut().map(Board::power_off).collect::<Result<Vec<_>>>()?;
        meanwhile(self)?;
        let places = Places { switch: &self.lan.nat.lan, pc: &self.pc };
        self.boards.iter_mut().zip(states).try_for_each(|(board, saved)| board.power_on(places, &saved))
    }

    /// Notes the time of each board that is new at the server, and describes those that are still missing.
    fn note_arrivals(&mut self, times: &mut [Option<Duration>], start: Instant) -> String {
        let mut missing = String::new();
        for (at, time) in times.iter_mut().enumerate().filter(|(_, time)| time.is_none()) {
            // A board that is still starting misses its input.
            self.boards[at].set_healthy(self.is_healthy);
            let board = &self.boards[at];
            match self.has_reported(board.kind) {
                Ok(()) => *time = Some(start.elapsed()),
                Err(error) => missing += &format!("\n{}: {error}\n{}", board.kind.name, board.last_lines()),
            }
        }
        missing
    }

    fn has_reported(&self, kind: Kind) -> Result<()> {
        self.cluster.shows_check(kind.name, kind.check(), if self.is_healthy { "passing" } else { "critical" })?;
        self.cluster.shows_check(kind.name, "serfHealth", "passing")?;
        let address = self.address_of(kind.name)?;
        wait::check(self.lan.plan.leases(address), || format!("it is still at {address}"))
    }

    fn address_of(&self, name: &str) -> Result<Ipv4Addr> {
        Ok(text(&self.cluster.get(&format!("/v1/catalog/node/{name}"))?["Node"], "Address").parse()?)
    }

    /// The PC uses glibc's resolver, and tries each address for two seconds.
    fn pc_reaches_the_server(&self, limit: Duration) -> Result<()> {
        let connect = format!("nc -4 -z -w 2 {} {BOARD_PORT}", self.lan.plan.seed);
        wait::until("the PC", limit, || self.pc.run(&connect).map(drop))
    }

    fn note_figures(&mut self, when: &str, times: &[Option<Duration>]) -> Result<()> {
        let seconds = |time: &Option<Duration>| time.map_or("never".to_owned(), |time| time.as_secs().to_string());
        let all: Vec<_> =
            self.kinds.iter().zip(times).map(|(kind, time)| format!("{} {}", kind.name, seconds(time))).collect();
        Ok(writeln!(self.figures, "{}, seconds {when}: {}", self.name, all.join(", "))?)
    }
}
