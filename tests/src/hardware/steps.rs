//! The nine steps. They only use the commands of the manual, and what the cluster shows.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use agent_embedded::provision::Settings;
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;

use super::{Bench, Outcome, ota::SERVICE};
use crate::{
    Result,
    cli::has,
    cluster::{Cluster, Node, Status},
    dns::{self, RecordType},
    firmware,
    http::{list, text},
    process::Process,
    releases::{Fault, Owner},
    wait,
};

const NODE: &str = "board-1";
const IMAGE: &str = "board.img";
/// Timeout of each wait. An emulated board has a tenth of the speed.
const TIMEOUT: Duration = Duration::from_secs(300);

pub struct Step {
    pub title: &'static str,
    pub run: fn(&mut Run<'_>) -> Result<Outcome>,
    /// What to try if it fails.
    pub advice: &'static str,
}

pub const STEPS: [Step; 9] = [
    Step {
        title: "write firmware and settings",
        run: write,
        advice: "Use a USB cable with data lines, and see the board's README.",
    },
    Step {
        title: "join, and be found by DNS",
        run: join,
        advice: "Press RESET if you connected the board with BOOT. Check the cable or the Wi-Fi network (2.4 GHz), \
            its DHCP, --address, and the firewall of this computer.",
    },
    Step {
        title: "return from a panic",
        run: panic,
        advice: "Look whether the board restarts at all, and with which cause.",
    },
    Step {
        title: "return from a hang",
        run: hang,
        advice: "If only a power cut brings it back, its watchdog does not work.",
    },
    Step {
        title: "OTA update into the second slot",
        run: update,
        advice: "Try a better power supply: erasing the flash needs more current.",
    },
    Step {
        title: "roll back a release that panics",
        run: roll_back,
        advice: "If the board does not return, flash it by cable.",
    },
    Step {
        title: "survive a power cut during a download",
        run: cut_power,
        advice: "Pull the plug within five seconds of the request.",
    },
    Step { title: "take new settings", run: configure, advice: "Look whether it has restarted twice." },
    Step { title: "follow its button", run: button, advice: "Keep it pressed until you are asked to let go." },
];

/// What the steps share.
pub struct Run<'a> {
    pub bench: &'a mut dyn Bench,
    cluster: &'a Cluster,
    owner: Owner,
    firmware: &'static Path,
    /// Lines for the report.
    pub facts: Vec<String>,
    /// Texts that must not be in it.
    pub secrets: Vec<String>,
}

impl<'a> Run<'a> {
    /// Builds the firmware, and makes the keys and the settings.
    pub fn prepare(bench: &'a mut dyn Bench, cluster: &'a Cluster) -> Result<Self> {
        let (firmware, owner) = (firmware::built(bench.kind(), &["--faulty"]), Owner::new()?);
        let mut run = Run { bench, cluster, owner, firmware, facts: Vec::new(), secrets: vec![cluster.token.clone()] };
        run.provision(&[])?;
        let image = fs::read(cluster.path(IMAGE))?;
        let settings = Settings::decode(&image)?;
        run.secrets.extend([settings.token, settings.wifi.password, settings.wifi.name].map(str::to_owned));
        run.secrets.extend(settings.keys.iter().map(|key| BASE64_STANDARD.encode(key)));
        Ok(run)
    }

    /// Writes the settings, with more `services`.
    fn provision(&self, services: &[&str]) -> Result<()> {
        let (wifi, password) = self.bench.wifi().unwrap_or_default();
        let services: Vec<_> = services.iter().map(|name| json!({"name": name, "port": 1})).collect();
        fs::write(
            self.cluster.path("board.json"),
            json!({"name": NODE, "wifi": wifi, "services": services}).to_string(),
        )?;
        fs::write(self.cluster.path("password"), password)?;
        let key = self.owner.key_flag();
        let out = format!("-out={IMAGE}");
        let mut args = vec!["device", "provision", "-cluster=cluster", &key, &out];
        args.extend((!password.is_empty()).then_some("-wifi-password-file=password"));
        args.push("board.json");
        self.cluster.run(&args).map(drop)
    }

    fn node(&self) -> Node<'a> {
        self.cluster.node(NODE).within(TIMEOUT)
    }

    /// Waits until the board is a member whose checks pass, and its own one has the text `reset`. Returns their outputs.
    fn is_healthy(&self, reset: &str) -> Result<String> {
        wait::until("all checks to pass", TIMEOUT, || {
            let checks = self.cluster.get(&format!("/v1/health/node/{NODE}"))?;
            let output = |id: &str| {
                list(&checks).iter().find(|it| text(it, "CheckID") == id).map_or("", |it| text(it, "Output"))
            };
            let failing = list(&checks).iter().find(|check| text(check, "Status") != "passing");
            wait::check(failing.is_none(), || {
                failing.map(|it| format!("{}: {}", it["CheckID"], it["Output"])).unwrap_or_default()
            })?;
            wait::check(output("board").contains(reset), || format!("the check board says {:?}", output("board")))?;
            Ok(format!("{}, {}", output("board"), output("temperature")))
        })
    }

    fn is_in_dns(&self, is_found: bool) -> Result<()> {
        wait::until(if is_found { "an answer of DNS" } else { "the service to vanish from DNS" }, TIMEOUT, || {
            let answer = dns::ask(self.cluster.server().dns(), SERVICE, RecordType::A)?;
            wait::check(answer.records.is_empty() != is_found, || format!("{answer:?}"))
        })
    }

    fn spawn(&self, args: &[&str]) -> Result<Process> {
        let log = tempfile::NamedTempFile::new_in(self.cluster.path(""))?.keep()?.1;
        Process::start(args[1], self.cluster.manager().command(args), &log)
    }

    /// Signs a release, and begins to send it.
    fn send(&self, number: u32, fault: Fault) -> Result<Process> {
        let file = self.owner.sign_faulty(self.bench.kind(), fault, number)?;
        self.spawn(&["device", "update", "-watch=10s", &file.display().to_string()])
    }
}

/// Waits for a command, which must succeed or fail. Returns its output.
fn ends(mut command: Process, is_success: bool) -> Result<String> {
    let status = command.wait(2 * TIMEOUT).map_err(|error| format!("{error}\n{}", command.log()))?;
    wait::check(status.success() == is_success, || command.log()).map(|()| command.log())
}

fn write(run: &mut Run<'_>) -> Result<Outcome> {
    run.facts.extend(run.bench.flash(run.cluster, run.firmware, &run.cluster.path(IMAGE))?);
    Ok(Outcome::Passed(String::new()))
}

fn join(run: &mut Run<'_>) -> Result<Outcome> {
    let start = Instant::now();
    run.node().wait_for_status(Status::Alive)?;
    let member = start.elapsed().as_secs();
    let (outputs, passing) = (run.is_healthy("reset=")?, start.elapsed().as_secs());
    run.is_in_dns(true)?;
    run.node().wait_for_meta(&[("release", "0")])?;
    let found = start.elapsed().as_secs();
    Ok(Outcome::Passed(format!(
        "member after {member} s, passing after {passing} s, in DNS after {found} s; {outputs}"
    )))
}

fn panic(run: &mut Run<'_>) -> Result<Outcome> {
    // espflash may have reset the chip by its watchdog.
    let before = run.node().meta("crashes")?.parse::<u8>().unwrap_or(0);
    run.cluster.manage("event -name=test-panic")?;
    run.node().wait_for_meta(&[("crashes", &(before + 1).to_string())])?;
    // The w5500-evb-pico does not keep the place of a panic.
    run.is_healthy("reset=panic faults.rs:").map(Outcome::Passed)
}

fn hang(run: &mut Run<'_>) -> Result<Outcome> {
    run.cluster.manage("event -name=test-hang")?;
    run.node().wait_for_meta(&[("reset", "watchdog")])?;
    run.is_healthy("reset=watchdog").map(Outcome::Passed)
}

fn update(run: &mut Run<'_>) -> Result<Outcome> {
    let command = run.send(1, Fault::None)?;
    run.node().wait_for_meta(&[("update", "1 loading")])?;
    let (start, mut was_lost) = (Instant::now(), false);
    wait::until("the trial", TIMEOUT, || {
        let is_loading = run.node().meta("update")? == "1 loading";
        // It is silent during the restart that follows, but not for long enough to fail.
        was_lost |= is_loading && run.cluster.sees(NODE, Status::Failed).is_ok();
        wait::check(!is_loading, || "it still downloads".to_owned())
    })?;
    let seconds = start.elapsed().as_secs();
    ends(command, true)?;
    wait::check(!was_lost, || "the board has stopped answering while it wrote its flash".to_owned())?;
    Ok(Outcome::Passed(format!("{seconds} s from the download to the trial; {}", run.is_healthy("reset=update")?)))
}

fn roll_back(run: &mut Run<'_>) -> Result<Outcome> {
    has(&ends(run.send(2, Fault::Panics)?, false)?, "It has release 1 again")?;
    run.node().wait_for_meta(&[("update", "2 returned")])?;
    run.is_healthy("reset=").map(Outcome::Passed)
}

fn cut_power(run: &mut Run<'_>) -> Result<Outcome> {
    run.bench.prepare_power_cut()?;
    let command = run.send(3, Fault::None)?;
    run.node().wait_for_meta(&[("update", "3 loading")])?;
    run.bench.cut_power()?;
    let cause = wait::until("the old release to start after the power cut", TIMEOUT, || {
        let (release, cause) = (run.node().meta("release")?, run.node().meta("reset")?);
        let is_back = release == "1" && ["power-on", "brown-out"].contains(&cause.as_str());
        wait::check(is_back, || format!("it runs release {release} after the reset {cause}")).map(|()| cause)
    })?;
    ends(command, true)?;
    Ok(Outcome::Passed(format!("reset={cause}")))
}

fn configure(run: &mut Run<'_>) -> Result<Outcome> {
    if run.bench.kind() == "nucleo-h743zi" {
        return Ok(Outcome::Skipped("this board takes settings by cable".to_owned()));
    }
    run.is_healthy("reset=")?;
    run.provision(&["extra"])?;
    let key = run.owner.private_key_flag();
    ends(run.spawn(&["device", "configure", "-cluster=cluster", "-watch=10s", &key, IMAGE])?, true)?;
    run.cluster.shows_service(NODE, "extra")?;
    run.is_healthy("reset=").map(Outcome::Passed)
}

fn button(run: &mut Run<'_>) -> Result<Outcome> {
    run.is_in_dns(true)?;
    for is_on in [true, false] {
        run.bench.disturb(is_on)?;
        run.is_in_dns(!is_on)?;
    }
    Ok(Outcome::Passed(String::new()))
}
