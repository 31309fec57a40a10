//! An emulated Pico with the firmware, boot loader and settings of 0.2.0 follows its secure cluster through the upgrade: it obeys
//! today's server and commands, moves to a site, and updates itself. The sources come from git.

use std::{
    collections::BTreeMap,
    fs,
    path::{self, Path},
    sync::Mutex,
    time::Duration,
};

use agent_tests::{
    Result,
    cluster::Cluster,
    dns::{self, Record, RecordType},
    ether::Switch,
    firmware,
    gateway::Gateway,
    http::{list, text},
    pico::{self, Pico},
    released::{self, Release, V0_2},
    releases::Owner,
    subject::{self, Program},
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::{Value, json};

const NAME: &str = "oven";
/// The end of its MAC address.
const NUMBER: u8 = 5;
/// For everything that a board does at a tenth of its speed, while the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(600);

struct Site {
    _board: Pico,
    /// How the board is provisioned.
    flags: Vec<String>,
    owner: Owner,
    cluster: Cluster,
    gateway: Gateway,
    _switch: Switch,
}

/// Returns the ELF file of a release. It is built once, because a build writes files that an emulator may be reading.
fn old_firmware(release: Release) -> Result<&'static Path> {
    static BUILT: Mutex<BTreeMap<&str, &Path>> = Mutex::new(BTreeMap::new());
    let mut built = BUILT.lock().unwrap();
    if !built.contains_key(release.commit) {
        let folder = released::firmware(&released::sources(release.commit, release.commit)?, pico::NAME)?;
        built.insert(release.commit, Box::leak(folder.join("default.elf").into_boxed_path()));
    }
    Ok(built[release.commit])
}

impl Site {
    /// Starts a server and a board, with nothing but that release.
    fn start(release: Release, firmware: &'static Path, flags: &[&str]) -> Result<Self> {
        let mut cluster = Cluster::secure().release(&release.program()?).start()?;
        // An emulated board may answer late if the machine is busy.
        cluster.servers[0].set(&json!({"gossip_lan": {"probe_interval": "3s", "probe_timeout": "2s"}}))?;
        cluster.servers[0].set(&json!({"limits": {"rpc_handshake_timeout": "60s"}}))?;
        cluster.restart()?;
        let owner = Owner::new()?;
        let key = format!("-update-key={}", BASE64_STANDARD.encode(owner.keys[0]));
        let flags = [flags, &[&key, "-node-meta=room:attic"]].concat();
        let image = cluster.provision(NAME, &flags)?;
        let switch = Switch::new(3);
        let gateway = Gateway::new(&switch, &cluster.network)?;
        let board = Pico::start_with_image(firmware, NUMBER, switch.plug()?.1, &image)?;
        let flags = flags.into_iter().map(str::to_owned).collect();
        Ok(Site { _board: board, flags, owner, cluster, gateway, _switch: switch })
    }

    fn upgrade_server(&mut self) -> Result<()> {
        self.cluster.program = path::absolute(Program::Lictor.program()?)?;
        self.cluster.servers[0].program.clone_from(&self.cluster.program);
        self.cluster.restart()
    }

    fn meta(&self, key: &str) -> Result<String> {
        let node = self.cluster.get(&format!("/v1/catalog/node/{NAME}"))?;
        Ok(text(&node["Node"]["Meta"], key).to_owned())
    }

    /// Waits until the board runs `version` of Lictor with its settings, and nothing in the cluster has a problem.
    fn is_healthy(&self, version: &str) -> Result<()> {
        wait::until(&format!("a healthy board with {version}"), TIMEOUT, || {
            for check in ["serfHealth", "temperature", "board"] {
                self.cluster.shows_check(NAME, check, "passing")?;
            }
            let room = self.meta("room")?;
            wait::check(room == "attic", || format!("its room is {room:?}"))?;
            let boards: Value = serde_json::from_str(&self.cluster.manage(&["device", "list", "-format=json"])?)?;
            wait::check(list(&boards).iter().any(|it| it["LictorVersion"] == version), || boards.to_string())?;
            self.cluster.manage(&["status", "-check"]).map(drop)
        })
    }

    fn obeys(&self, firmware: &Path) -> Result<()> {
        // The board may still be looking for the server.
        wait::until("a blinking board", TIMEOUT, || self.cluster.manage(&["device", "identify", NAME]))?;
        // The command finds the decoder beside its own program.
        subject::built("agent-log", "lictor-defmt")?;
        let log = self.cluster.manage(&["device", "logs", &format!("-elf={}", firmware.display()), NAME])?;
        wait::check(log.contains("blinking for"), || log.clone())?;
        self.cluster.manage(&["device", "restart", NAME])?;
        wait::until("the report of the restart", TIMEOUT, || {
            let start = self.meta("lictor-start")?;
            wait::check(start.ends_with(" requested"), || start.clone())
        })
    }

    /// Binds the board's token to a site, and writes a new image. The board gets nothing.
    fn bind_site(&self) -> Result<()> {
        let flags: Vec<&str> = self.flags.iter().map(String::as_str).chain(["-keep-token", "-site=acme"]).collect();
        self.cluster.provision(NAME, &flags).map(drop)
    }

    fn is_at_the_site(&self) -> Result<()> {
        wait::until("the board at its site", TIMEOUT, || {
            let answer = dns::ask(self.cluster.servers[0].dns(), "thermo.service.acme.site.consul", RecordType::A)?;
            let is_it = answer.records == [Record::A(self.gateway.address_of(NUMBER))];
            wait::check(is_it, || format!("{:?}", answer.records))
        })
    }

    /// Sends the board its latest image.
    fn configure(&self) -> Result<()> {
        let key = format!("-key={}", self.owner.key().display());
        self.cluster
            .run(&["device", "configure", "-cluster=cluster", &key, "-watch=5s", &format!("{NAME}.img")])
            .map(drop)
    }

    fn update(&self, firmware: &Path) -> Result<()> {
        let folder = self.owner.path("firmware");
        fs::create_dir(&folder)?;
        for end in ["elf", "second.elf"] {
            fs::copy(firmware.with_extension(end), folder.join("default").with_extension(end))?;
        }
        let release = self.owner.sign(pico::NAME, 1, &folder)?;
        let said =
            self.cluster.manage(&["device", "update", "-site=acme", "-watch=5s", &release.display().to_string()])?;
        println!("{said}");
        wait::check(said.contains("on trial") && !said.contains("worse"), || said)?;
        let running = self.meta("release")?;
        wait::check(running == "1", || format!("it runs release {running:?}"))
    }
}

/// The `flags` of a release that has sites must name the site `acme`.
pub fn follows_the_upgrade(release: Release, flags: &[&str]) -> Result<()> {
    pico::install()?;
    let old = old_firmware(release)?;
    let new = firmware::built(pico::NAME, &[]);
    let mut site = Site::start(release, old, flags)?;
    site.is_healthy(release.version)?;

    site.upgrade_server()?;
    if release == V0_2 {
        site.bind_site()?;
    }
    site.obeys(old)?;
    site.is_healthy(release.version)?;
    site.is_at_the_site()?;
    site.configure()?;
    site.is_healthy(release.version)?;
    site.is_at_the_site()?;

    site.update(new)?;
    site.is_healthy(env!("CARGO_PKG_VERSION"))?;
    site.is_at_the_site()
}

#[test]
fn a_gossiping_board_works_with_a_new_server_and_updates_itself() -> Result<()> {
    follows_the_upgrade(V0_2, &[])
}

#[test]
fn a_remote_board_works_with_a_new_server_and_updates_itself() -> Result<()> {
    follows_the_upgrade(V0_2, &["-remote", "-heartbeat=10s"])
}
