//! A secure cluster of 0.2.0 to 0.4.0 with boards, a history, silences and open alerts is upgraded server by server under writes, and
//! loses none of them. While the versions are mixed, the leader changes from an old server to a new one and back, and each
//! sends a snapshot to a server of the other version. From 0.3.0 on, the cluster also has sites and watched addresses.
//!
//! The boards run today's firmware with settings of that release. `released_firmware_0_2` to `_0_4` have the old firmware.

mod alerts;
mod history;
mod watched;

use std::{
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::{Cluster, SETTLE_TIMEOUT},
    http::list,
    qemu::{Board, LM3S6965EVB},
    released::{Release, V0_2, V0_3, V0_4},
    upgrade::{Upgrade, rest_of_line},
    wait,
};
use serde_json::{Value, json};

use self::{alerts::Alerts, history::History, watched::Watched};

/// A remote board fails after 70 s, and a board waits up to half a minute after a failed call.
const TIMEOUT: Duration = Duration::from_secs(180);
/// A service that is deregistered only counts as lost if it has failed for 45 s.
const LOST_AFTER: Duration = Duration::from_secs(50);
/// The exit code of `status -check`.
const CRITICAL: i32 = 2;
/// Raft takes a snapshot after so many entries.
const SNAPSHOT_ENTRIES: usize = 150;
/// Binds no site, so the boards with it keep their own alerts.
const LABEL: &str = "-node-meta=site:attic";
/// All boards, and the status of their check `serfHealth` during the upgrade.
const BOARDS: [(&str, &str); 5] =
    [("oven", "passing"), ("pump", "passing"), ("fridge", "critical"), ("gate", "critical"), ("drawer", "critical")];

/// The cluster and what it watches.
///
/// | node | during the upgrade |
/// | --- | --- |
/// | `oven`, `pump` | a gossiping and a remote board that run |
/// | `fridge`, `gate` | the same, but dead, with an alert |
/// | `drawer` | a board that has never joined |
/// | `lamp` | fails, with an alert |
/// | `heater` | fails, and was silenced after its alert |
/// | `fan`, `vent`, `nas` | fail under a silence of the node, the service and the check |
/// | `mill` | has lost its service, with an alert |
/// | `printer`, `camera` | watched addresses, of which the second fails, with an alert |
/// | `bell-N` | fails and recovers in stage N |
struct Site {
    release: Release,
    upgrade: Upgrade,
    alerts: Alerts,
    history: History,
    silences: Value,
    /// 0.2.0 has no command for them.
    watched: Option<Watched>,
    /// How often everything has been checked.
    stage: u32,
    running: Vec<Board>,
    dead: Vec<Board>,
}

impl Site {
    fn start(release: Release) -> Result<Self> {
        LM3S6965EVB.firmware();
        let raft = json!({"raft_snapshot_threshold": SNAPSHOT_ENTRIES, "raft_trailing_logs": 10});
        let servers = Cluster::secure().release(&release.program()?).servers(3).server_settings(raft);
        let cluster = servers.router().timeout(TIMEOUT).start()?;
        Ok(Site {
            release,
            alerts: Alerts::enable(&cluster)?,
            upgrade: Upgrade::begin(cluster)?,
            history: History::default(),
            silences: Value::Null,
            watched: None,
            stage: 0,
            running: Vec::new(),
            dead: Vec::new(),
        })
    }

    fn cluster(&self) -> &Cluster {
        &self.upgrade.cluster
    }

    /// Brings the nodes into their states, with the commands of the old release.
    fn populate(&mut self) -> Result<()> {
        let (of_gate, acme, bolt): (_, &[&str], &[&str]) = match self.release {
            V0_2 => (LABEL, &[], &[]),
            _ => ("-site=acme", &["-site=acme"], &["-site=bolt"]),
        };
        self.cluster().provision("gate", &["-remote", "-heartbeat=10s", of_gate])?;
        self.cluster().provision("drawer", &[])?;
        self.cluster().provision("oven", bolt)?;
        self.cluster().provision("pump", &[&["-remote", "-heartbeat=10s"], acme].concat())?;
        self.cluster().provision("fridge", &[LABEL])?;
        for name in ["gate", "fridge"] {
            let mut board = self.start_board(name)?;
            board.power_off();
            self.dead.push(board);
        }
        for name in ["oven", "pump"] {
            self.running.push(self.start_board(name)?);
        }

        for (node, selection) in [("fan", "fan"), ("vent", "-service=vent"), ("nas", "-problem=disk")] {
            self.set(node, "passing")?;
            self.silence(selection)?;
        }
        for node in ["fan", "vent", "nas", "lamp", "heater", "mill"] {
            self.set(node, "critical")?;
        }
        let failing_since = Instant::now();
        self.cluster().manage("device restart oven")?;
        self.alerts.expect(&["fridge", "gate", "lamp", "heater", "mill"], "firing")?;
        self.silence("heater")?;
        thread::sleep(LOST_AFTER.saturating_sub(failing_since.elapsed()));
        self.write("/v1/catalog/deregister", &json!({"Node": "mill", "ServiceID": "mill"}))?;
        self.alerts.expect(&["mill"], "firing, removed")?;
        if self.release != V0_2 {
            self.watched = Some(Watched::register(&self.upgrade.cluster, &mut self.alerts)?);
        }
        self.silences = self.cluster().get("/v1/operator/silences")?;
        wait::check(list(&self.silences).len() == 4, || self.silences.to_string())
    }

    /// Starts a board with the image that it was provisioned with, and waits until its service is healthy.
    fn start_board(&self, name: &str) -> Result<Board> {
        let image = fs::read(self.cluster().path(&format!("{name}.img")))?;
        let board = self.cluster().router().start_board(&LM3S6965EVB, self.cluster().next_host(), &image)?;
        self.finds(name)?;
        Ok(board)
    }

    fn finds(&self, board: &str) -> Result<()> {
        wait::until(&format!("the service of {board}"), TIMEOUT, || {
            let healthy = self.cluster().get("/v1/health/service/thermo?passing")?;
            wait::check(list(&healthy).iter().any(|it| it["Node"]["Node"] == board), || healthy.to_string())
        })
    }

    /// Writes a node without an agent. Its service has the same name, and one check.
    fn set(&self, node: &str, status: &str) -> Result<()> {
        // This is also the name of a kind of problem, which 0.3 tells apart.
        let id = if node == "nas" { "disk" } else { "fuse" };
        let check = json!({"CheckID": id, "Name": id, "ServiceID": node, "Status": status, "Output": "blown"});
        let request = json!({"Node": node, "Address": "10.0.0.1", "Service": {"Service": node}, "Check": check});
        self.write("/v1/catalog/register", &request)
    }

    fn write(&self, path: &str, body: &Value) -> Result<()> {
        wait::until(path, SETTLE_TIMEOUT, || self.cluster().put(path, body)).map(drop)
    }

    fn silence(&self, selection: &str) -> Result<()> {
        self.cluster().manage(&["silence", selection, "-until=1d", "-reason=waits for a part"]).map(drop)
    }

    /// Makes a server that runs `program` the leader, and checks everything.
    fn check_under(&mut self, program: &Path) -> Result<()> {
        let candidates = self.upgrade.running(program);
        wait::until(&format!("a leader among {candidates:?}"), TIMEOUT, || {
            let leader = self.upgrade.healthy_leader()?;
            if !candidates.contains(&leader) {
                self.cluster().manage(&format!("operator raft transfer-leader -id={}", candidates[0]))?;
            }
            wait::check(candidates.contains(&leader), || leader.clone())
        })?;
        println!("upgraded: {:?}, leader: {}", self.upgrade.running(&self.upgrade.new), self.upgrade.healthy_leader()?);
        self.send_snapshot_across(program)?;

        // Once these alerts have arrived, the leader has had the time for false ones too.
        self.stage += 1;
        let bell = format!("bell-{}", self.stage);
        self.set(&bell, "critical")?;
        self.alerts.expect(&[&bell], "firing")?;
        self.set(&bell, "passing")?;
        self.alerts.expect(&[&bell], "resolved")?;

        self.history.is_kept(&self.upgrade.cluster, &bell)?;
        self.has_boards()?;
        if let Some(watched) = &self.watched {
            watched.are_kept(self.cluster())?;
        }
        for server in &self.cluster().servers {
            let silences = server.api().get("/v1/operator/silences?stale")?;
            wait::check(silences == self.silences, || format!("{} has the silences {silences}", server.name))?;
        }
        self.shows_the_status()?;
        self.upgrade.has_all_writes().map(drop)
    }

    /// Makes a server of the other version than the leader's, if there is one, catch up with a snapshot.
    fn send_snapshot_across(&mut self, leader: &Path) -> Result<()> {
        let Some(at) = self.cluster().servers.iter().position(|server| server.program != leader) else { return Ok(()) };
        let name = self.cluster().servers[at].name.clone();
        let program = self.cluster().servers[at].program.clone();
        let snapshots = |site: &Site| site.cluster().servers[at].log().matches("restored the snapshot").count();
        let before = snapshots(self);
        self.upgrade.restart(&name, &program, SNAPSHOT_ENTRIES)?;
        wait::until(&format!("a snapshot at {name}"), SETTLE_TIMEOUT, || {
            wait::check(snapshots(self) > before, || "its log names none".to_owned())
        })
    }

    fn has_boards(&self) -> Result<()> {
        for (name, status) in BOARDS {
            self.cluster().node(name).wait_for_check("serfHealth", status)?;
        }
        for name in ["oven", "pump"] {
            self.finds(name)?;
            wait::until(&format!("{name} to obey"), TIMEOUT, || self.cluster().manage(&["device", "identify", name]))?;
        }
        // A mere label only stays as long as no board is bound to a site.
        let sites: &[_] = match self.release {
            V0_2 => &[("fridge", "attic")],
            _ => &[("oven", "bolt"), ("pump", "acme"), ("gate", "acme")],
        };
        for (name, site) in sites {
            assert_eq!(self.cluster().node(name).meta("site")?, *site, "{name}");
        }
        Ok(())
    }

    /// The commands of both versions work at every server.
    fn shows_the_status(&self) -> Result<()> {
        let has_problems =
            |shown: &str| ["fridge", "gate", "never joined", "lamp", "silenced"].iter().all(|it| shown.contains(it));
        self.upgrade.status(&self.upgrade.old, CRITICAL, |_, shown| has_problems(shown))?;
        let waiting = self.upgrade.running(&self.upgrade.old).join(", ");
        self.upgrade.status(&self.upgrade.new, CRITICAL, |server, shown| {
            let old_nodes = shown
                .split_once(&format!("lictor {} on ", self.release.version))
                .and_then(|(_, rest)| rest.lines().next());
            let holding_back = rest_of_line(shown, "To use sites, these servers need Lictor 0.3.0: ");
            // An old agent does not know what a newer version has.
            let lacking_sites = if self.release == V0_2 { &waiting } else { "" };
            let names_them = holding_back == lacking_sites || server.program == self.upgrade.old;
            has_problems(shown) && old_nodes.unwrap_or_default() == waiting && names_them
        })
    }

    /// Causes a fault, and waits for the start after it. Whether its report arrives yet depends on the server that the board uses.
    fn crash_the_oven(&mut self) -> Result<()> {
        self.running[0].crash("fault");
        self.history.crashes += 1;
        let leader = self.upgrade.healthy_leader()?;
        let leader = self.cluster().servers.iter().find(|server| server.name == leader).ok_or("no such server")?;
        wait::until("the restart", TIMEOUT, || {
            has(&leader.api().get("/v1/health/history?node=oven")?.to_string(), r#""Cause":"panic""#)
        })?;
        self.finds("oven")
    }

    /// Runs the commands that need 0.3 on all servers.
    fn use_new_features(&self) -> [Result<String>; 2] {
        let bind = "device provision -cluster=cluster -out=pump.img -remote -keep-token -site=acme pump";
        [self.cluster().manage("acl on-call alice"), self.cluster().run(bind)]
    }

    /// What the old release has begun ends under the new servers.
    fn repair(&mut self) -> Result<()> {
        self.dead.iter_mut().for_each(Board::power_on);
        self.running.push(self.start_board("drawer")?);
        for node in ["lamp", "heater", "mill"] {
            self.set(node, "passing")?;
        }
        self.alerts.expect(&["fridge", "gate", "lamp", "heater", "mill"], "resolved")?;
        self.history.has_ended(&self.upgrade.cluster, &["fridge", "gate", "lamp", "heater", "mill", "drawer"])?;
        if let Some(watched) = &self.watched {
            watched.recover_and_move(&self.upgrade.cluster, &mut self.alerts)?;
        }
        for selection in ["fan", "-service=vent", "-problem=disk"] {
            self.cluster().manage(&["silence", selection, "-end"])?;
        }
        self.alerts.expect(&["fan", "vent", "nas"], "firing")
    }
}

#[test]
fn boards_history_silences_alerts_and_writes_outlast_the_upgrade_from_0_2() -> Result<()> {
    upgrade_from(V0_2)
}

#[test]
fn boards_history_silences_alerts_and_writes_outlast_the_upgrade_from_0_3() -> Result<()> {
    upgrade_from(V0_3)
}

#[test]
fn boards_history_silences_alerts_and_writes_outlast_the_upgrade_from_0_4() -> Result<()> {
    upgrade_from(V0_4)
}

fn upgrade_from(release: Release) -> Result<()> {
    let mut site = Site::start(release)?;
    let old = site.upgrade.old.clone();
    let new = site.upgrade.new.clone();
    site.populate()?;
    site.check_under(&old)?;

    site.upgrade.cluster.program.clone_from(&new);
    for follower in 0..2 {
        site.upgrade.next_server(true)?;
        for leader in [&old, &new, &old] {
            site.check_under(leader)?;
            if follower == 1 && leader == &new {
                site.crash_the_oven()?;
            }
        }
        if release == V0_2 {
            for result in site.use_new_features() {
                is_refused(result, "upgrade all servers first")?;
            }
        }
    }
    site.upgrade.next_server(true)?;
    site.check_under(&new)?;
    // If the board still has its report, it offers it again after an hour, or at its next start.
    site.cluster().manage("device restart oven")?;
    wait::until("the crash report", TIMEOUT, || {
        has(&site.cluster().manage("device crashes oven")?, "undefined instruction, once")
    })?;

    site.repair()?;
    for result in site.use_new_features() {
        result?;
    }
    println!("{} writes were acknowledged", site.upgrade.has_all_writes()?);
    Ok(())
}
