//! `cargo xtask demo`: a board of a secure cluster loses its power, causes an alert, returns and is restarted. Another one
//! crashes.

use std::{
    fs::{self, Permissions},
    io::IsTerminal as _,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    process::Command,
    thread,
    time::Duration,
};

use agent_testbed::{
    Result,
    cli::has,
    cluster::Cluster,
    qemu::{Board, LM3S6965EVB},
    wait,
};
use serde_json::json;

use crate::{say, show, stay};

/// Longest wait for any step. After a failed call, a board waits up to half a minute.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause before each step, if somebody is watching.
const READING_TIME: Duration = Duration::from_secs(3);
/// The file that receives the alerts, beside the directory `cluster`.
const ALERTS: &str = "alerts";
/// A temperature at which the firmware's check warns, in tenths of a degree.
const TOO_WARM: i32 = 345;

pub fn run(once: bool) -> Result<()> {
    let next = |step: &str| {
        if !once && std::io::stdout().is_terminal() {
            thread::sleep(READING_TIME);
        }
        say(step);
    };

    say("Three servers start with TLS and ACLs. Three emulated boards with 64 KB of RAM join them.");
    let cluster = start_servers()?;
    let mut oven = start_board(&cluster, "oven", "kitchen")?;
    let pump = start_board(&cluster, "pump", "cellar")?;
    let mut greenhouse = start_board(&cluster, "greenhouse", "garden")?;
    show_thermometers(&cluster, 3)?;
    wait::until("a healthy cluster", STEP_TIMEOUT, || cluster.manage(&["status", "-check"]))?;

    next("The oven loses its power. This alert would reach your phone:");
    oven.power_off();
    println!("\n{}", alert(&cluster, "CRITICAL no answer on oven")?);
    lictor(&cluster, &["status"])?;
    show_thermometers(&cluster, 2)?;

    next("The power returns:");
    oven.power_on();
    println!("\n{}", alert(&cluster, "RESOLVED no answer on oven")?);

    next("Restart the oven over the network, and see what has happened to it.");
    // Two restarts that the history sees at the same time would be one entry.
    wait_for_history(&cluster, "restart")?;
    lictor(&cluster, &["device", "restart", "oven"])?;
    wait_for_history(&cluster, "requested")?;
    lictor(&cluster, &["history", "oven"])?;

    next("The pump's firmware runs into a bug, and reports where:");
    pump.crash("fault");
    fs::copy(LM3S6965EVB.firmware(), cluster.path("firmware.elf"))?;
    let crashes = ["device", "crashes", "-elf=firmware.elf"];
    wait::until("the crash report", STEP_TIMEOUT, || has(&cluster.manage(&crashes)?, "undefined instruction"))?;
    lictor(&cluster, &crashes)?;

    next("The greenhouse gets too warm:");
    greenhouse.set_sensor(TOO_WARM);
    println!("\n{}", alert(&cluster, "WARNING thermo: temperature on greenhouse")?);

    if !once {
        let script = write_script(&cluster)?;
        say("Everything stays up until Ctrl-C. Try these commands in another terminal:");
        println!("\n  {} device list", script.display());
        println!("  {} silence greenhouse -until=2h -reason=sunshine", script.display());
        println!("\nThe web UI is at http://{}/ui/", cluster.servers[0].http.address());
        println!("To log in, paste the token from {}", cluster.path("cluster/management-token").display());
        stay()?;
    }
    Ok(())
}

fn start_servers() -> Result<Cluster> {
    // Each server runs in its directory below `cluster`. The default of `after` would make the reader wait for 30 s.
    let notify = json!({"args": ["tee", "-a", format!("../../{ALERTS}")], "format": "text", "after": "2s"});
    let settings = json!({"ui": true, "node_meta": {"room": "office"}, "lictor": {"notify": notify}});
    Cluster::secure().servers(3).settings(settings).start()
}

fn start_board(cluster: &Cluster, name: &str, room: &str) -> Result<Board> {
    cluster.add_board_with_flags(&LM3S6965EVB, name, &[&format!("-node-meta=room:{room}")])
}

/// Shows a command of `lictor`, which has the management token.
fn lictor(cluster: &Cluster, args: &[&str]) -> Result<()> {
    show(&mut cluster.manager().command(args))
}

/// Shows a DNS query for the boards' service, as soon as it finds `count` instances.
fn show_thermometers(cluster: &Cluster, count: usize) -> Result<()> {
    let server = cluster.servers[0].dns();
    let mut dig = Command::new("dig");
    dig.args(["+short", &format!("@{}", server.ip()), "-p", &server.port().to_string()]);
    dig.args(["thermo.service.consul", "SRV"]);
    wait::until(&format!("{count} thermometers in DNS"), STEP_TIMEOUT, || {
        let answer = String::from_utf8(dig.output()?.stdout)?;
        wait::check(answer.matches(".node.").count() == count, || answer.clone())
    })?;
    show(&mut dig)
}

/// Waits until the oven's history contains `text`.
fn wait_for_history(cluster: &Cluster, text: &str) -> Result<()> {
    wait::until(&format!("{text:?} in the history"), STEP_TIMEOUT, || {
        let history = cluster.manage(&["history", "oven"])?;
        wait::check(history.contains(text), || history.clone())
    })
}

/// Waits for the message that contains `text`, and returns it.
fn alert(cluster: &Cluster, text: &str) -> Result<String> {
    wait::until(&format!("the alert {text:?}"), STEP_TIMEOUT, || {
        let messages = fs::read_to_string(cluster.path(ALERTS))?;
        let lines: Vec<&str> = messages.lines().collect();
        // The last line of a message has its time and ID.
        let mut each = lines.split_inclusive(|line| line.contains(", ID ")).map(|message| message.join("\n"));
        Ok(each.find(|message| message.contains(text)).ok_or(messages.as_str())?)
    })
}

/// Writes a script that runs `lictor` with this cluster's address and management token, and returns its path.
fn write_script(cluster: &Cluster) -> Result<PathBuf> {
    let quoted = |path: PathBuf| format!("'{}'", path.display().to_string().replace('\'', r"'\''"));
    let text = format!(
        "#!/bin/sh\nexport CONSUL_HTTP_ADDR={} CONSUL_HTTP_TOKEN_FILE={}\nexec {} \"$@\"\n",
        cluster.servers[0].http.address(),
        quoted(cluster.path("cluster/management-token")),
        quoted(cluster.servers[0].program.clone()),
    );
    let script = cluster.path("lictor");
    fs::write(&script, text)?;
    fs::set_permissions(&script, Permissions::from_mode(0o700))?;
    Ok(script)
}
