//! Starts, reloads and stops the server, with systemd or as a process in the background.

use std::{
    path::Path,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use agent_base::text::io_error_text;
use agent_health::Finding;
use bytes::Bytes;
use hyper::Method;

use super::{
    address,
    install::{Copied, check, copy_files},
    server::{NAME, Runner, Server},
};
use crate::cli::{background::Background, client::ClientError, context::Context};

/// The directories in which the package, the archive or an administrator puts the service.
const UNITS: [&str; 3] = ["/lib/systemd/system", "/usr/lib/systemd/system", "/etc/systemd/system"];
/// The units that take backups.
const BACKUP_UNITS: [&str; 2] = ["lictor-backup.service", TIMER];
const TIMER: &str = "lictor-backup.timer";
/// The units with which a request starts the server, if the user has enabled them.
const SOCKETS: [&str; 2] = ["lictor-dns.socket", "lictor-http.socket"];
/// The directory with a link for each enabled socket.
const ENABLED_SOCKETS: &str = "/etc/systemd/system/sockets.target.wants";
/// A server waits for its address, and reads all data of its cluster. This is the limit of `lictor.service`.
const START_TIMEOUT: Duration = Duration::from_secs(900);
/// Time between two looks at a server that starts.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether systemd runs this machine, and has our service.
pub(in crate::cli) fn has_service() -> bool {
    Path::new("/run/systemd/system").is_dir() && has_unit("lictor.service")
}

/// Checks that systemd can take backups. `cargo install` installs no units.
///
/// # Errors
/// The text names the missing units.
pub(in crate::cli) fn check_backup_units() -> Result<(), String> {
    let missing: Vec<&str> = BACKUP_UNITS.into_iter().filter(|unit| !has_unit(unit)).collect();
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!(
        "The server runs, but takes no backups, because systemd lacks {}. Copy the missing units from `packaging` in Lictor's \
         source to /etc/systemd/system, and repeat this command",
        missing.join(" and ")
    ))
}

fn has_unit(name: &str) -> bool {
    UNITS.iter().any(|folder| Path::new(folder).join(name).exists())
}

/// Installs the config files, and makes sure that the server runs with them. Returns whether it had to be started.
///
/// # Errors
/// A file cannot be copied, or the server does not start. The text has the cause, or says where to find it.
pub(in crate::cli) fn start(context: &mut Context<'_>, server: &mut Server) -> Result<bool, String> {
    for name in install(server, None)?.conflicts {
        context.complain(&format!(
            "Warning: {0} was changed by hand, so it stays. Move your changes to {1}, \
             delete {0}, and repeat this command",
            server.config_dir().join(&name).display(),
            server.master_dir().join(&name).display()
        ));
    }
    if !server.record.stopped_sockets.is_empty() {
        enable_sockets(server)?;
    }
    let must_start = server.record.needs_restart || !server.answers() || has_missed_repair(context, server);
    if server.record.runner == Runner::Systemd {
        systemctl(&["enable", "--quiet", "lictor"])?;
    }
    if must_start {
        let own = server.record.address;
        if address::check_own(own).is_err() {
            context.complain(&format!("Waiting for the address {own}, which this machine does not have"));
        }
        restart(context, server)?;
        server.record.needs_restart = false;
        server.save()?;
    }
    Ok(must_start)
}

/// Whether the service waits for a disk that accepts writes again. Its sandbox keeps a mount read-only that was so at its start.
fn has_missed_repair(context: &Context<'_>, server: &Server) -> bool {
    if server.record.runner != Runner::Systemd {
        return false;
    }
    let Ok(client) = server.connect(context, &server.management_token()) else { return false };
    let Err(ClientError::Status { status: 503, body }) = client.read("/v1/status/leader", &[]) else { return false };
    body == Finding::unwritable_disk(NAME).text && !agent_daemon::is_unwritable(&server.data_dir())
}

/// Installs the config files. `file` is the one that a reload applies.
///
/// # Errors
/// A file cannot be copied, or that one was changed by hand.
pub(in crate::cli) fn install_for_reload(server: &mut Server, file: &str) -> Result<(), String> {
    if install(server, Some(file))?.conflicts.iter().any(|name| name == file) {
        let path = server.config_dir().join(file);
        return Err(format!(
            "{} was changed by hand. Move it to the cluster directory, and repeat this",
            path.display()
        ));
    }
    Ok(())
}

/// Installs the config files, and reloads the server. `file` is the one that a reload applies.
///
/// # Errors
/// A file cannot be copied, was changed by hand, or the server refuses it.
pub(in crate::cli) fn reload(context: &Context<'_>, server: &mut Server, file: &str) -> Result<(), String> {
    install_for_reload(server, file)?;
    if server.record.runner == Runner::Systemd {
        // This lets the agent read new files, but does not wait for it.
        systemctl(&["reload", "lictor"])?;
    }
    let client = server.connect(context, &server.management_token())?;
    let reloaded = client.ask(Method::PUT, "/v1/agent/reload", &[], Bytes::new());
    reloaded.map(drop).map_err(|error| format!("Error reloading the server: {error}"))
}

/// Stops the server, also for the next boot.
///
/// # Errors
/// It still runs.
pub(in crate::cli) fn stop(server: &mut Server) -> Result<(), String> {
    if server.record.runner == Runner::User {
        return backup_process(server).stop().and(pause(server));
    }
    let mut units: Vec<&str> =
        SOCKETS.into_iter().filter(|socket| Path::new(ENABLED_SOCKETS).join(socket).exists()).collect();
    if !units.is_empty() {
        server.record.stopped_sockets.extend(units.iter().map(|socket| (*socket).to_owned()));
        server.save()?;
    }
    if has_unit(TIMER) {
        units.push(TIMER);
    }
    systemctl(&[&["disable", "--quiet", "--now"], &units[..], &["lictor"]].concat())
}

/// Enables the sockets that [`stop`] has disabled.
fn enable_sockets(server: &mut Server) -> Result<(), String> {
    // systemd refuses to open a socket while its service runs.
    pause(server)?;
    for socket in SOCKETS {
        if server.record.stopped_sockets.contains(socket) && has_unit(socket) {
            systemctl(&["enable", "--quiet", "--now", socket])?;
        }
    }
    server.record.stopped_sockets.clear();
    server.save()
}

/// Stops the server until its next start, or the next boot.
///
/// # Errors
/// It still runs.
pub(in crate::cli) fn pause(server: &Server) -> Result<(), String> {
    match server.record.runner {
        Runner::Systemd => systemctl(&["stop", "lictor"]),
        Runner::User => process(server).stop().map(drop),
    }
}

/// The process that takes the place of the timer without systemd.
pub(in crate::cli) fn backup_process(server: &Server) -> Background {
    Background::new(&server.home.path, "backup")
}

/// Returns a command that starts this program.
///
/// # Errors
/// The system does not say where that is.
pub(in crate::cli) fn own_program() -> Result<Command, String> {
    std::env::current_exe().map(Command::new).map_err(|error| format!("Error finding this program: {error}"))
}

/// Lets the service read a file below `top`, as its unit does for `/etc/lictor`.
///
/// # Errors
/// What the tools have printed.
pub(in crate::cli) fn let_agent_read(file: &Path, top: &Path) -> Result<(), String> {
    for path in file.ancestors().take_while(|path| *path != top).map(Path::to_string_lossy) {
        run("chgrp", &["lictor", &path])?;
        run("chmod", &["g+rX", &path])?;
    }
    Ok(())
}

/// Says where the server's log is.
pub(in crate::cli) fn log(context: &Context<'_>, server: &Server) -> String {
    match server.record.runner {
        Runner::Systemd => format!("{}journalctl -u lictor", server.sudo(context)),
        Runner::User => process(server).log().display().to_string(),
    }
}

/// Runs `systemctl`, which has time limits of its own.
///
/// # Errors
/// What it has printed.
pub(in crate::cli) fn systemctl(args: &[&str]) -> Result<(), String> {
    run("systemctl", args)
}

fn run(program: &str, args: &[&str]) -> Result<(), String> {
    output(program, args).map(drop)
}

/// Runs a program of the system, and returns its output.
///
/// # Errors
/// Its error output.
pub(in crate::cli) fn output(program: &str, args: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(args).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("Error starting {program}: {}", io_error_text(&error)))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    Err(format!("`{program} {}` failed: {}", args.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
}

/// Copies the files if they are valid, and notes whether they need a restart. The one that is `reloaded` does not.
pub(in crate::cli) fn install(server: &mut Server, reloaded: Option<&str>) -> Result<Copied, String> {
    check(server, &server.master_dir())?;
    let copied = copy_files(server)?;
    server.record.needs_restart |= copied.changed.iter().any(|name| Some(name.as_str()) != reloaded);
    server.record.installed.clone_from(&copied.hashes);
    server.save()?;
    // It may also have files of the user's own.
    check(server, &server.config_dir())?;
    Ok(copied)
}

fn restart(context: &Context<'_>, server: &Server) -> Result<(), String> {
    let process = process(server);
    match server.record.runner {
        Runner::Systemd => systemctl(&["restart", "lictor"])
            .map_err(|why| format!("{why}\n`{}` shows why the server does not start.", log(context, server)))?,
        Runner::User => {
            process.stop()?;
            let mut agent = own_program()?;
            agent.arg("agent").arg(format!("-config-dir={}", server.config_dir().display()));
            process.start(agent)?;
        }
    }
    let deadline = Instant::now() + START_TIMEOUT;
    while !server.answers() {
        let has_ended = match server.record.runner {
            Runner::Systemd => true,
            Runner::User => !process.is_running(),
        };
        if has_ended || Instant::now() >= deadline {
            return Err(why_it_is_silent(context, server));
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn why_it_is_silent(context: &Context<'_>, server: &Server) -> String {
    let process = process(server);
    if server.record.runner == Runner::User && !process.is_running() {
        return format!("The server does not start. Its log ends with:\n\n{}", process.last_lines());
    }
    format!(
        "The server does not answer at {0}. If a config file sets `addresses.http`, add {0} there, and repeat `{1} \
         setup`. Its log: {2}",
        server.http_address(),
        server.command(context),
        log(context, server)
    )
}

fn process(server: &Server) -> Background {
    Background::new(&server.home.path, "server")
}
