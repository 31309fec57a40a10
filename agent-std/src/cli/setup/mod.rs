//! `setup`: turns this machine into a running, secure server. It runs `cluster create`, starts the agent, and runs `acl enable`.
//!
//! Each step finds out whether it is done, so a repeated command continues an interrupted one.

mod address;
mod backups;
pub(super) mod control;
mod first_token;
pub(super) mod home;
pub(super) mod install;
pub(super) mod server;

use std::{fs, net::IpAddr, path::Path};

use agent_base::os;
use agent_config::load::Format;
use clap::ArgMatches;
use serde_json::Value;

use self::{
    backups::TOKEN as BACKUP_TOKEN,
    home::Home,
    server::{NAME, Runner, Server},
};
use super::{
    CommandKind, Spec, acl,
    cluster::{
        self,
        folder::{self, Config},
    },
    context::{Context, Outcome},
    device::ask,
    flags, nested,
    table::{columns, row},
};

pub(super) const SPEC: Spec = Spec {
    path: "setup",
    synopsis: "Turns this machine into a running, secure server",
    usage: "[options]",
    about: "Creates a cluster with one server on this machine, and starts it: with TLS, ACLs, the encrypted channel for \
            boards, and backups. Afterwards, your commands use its management token, in any directory. Its secrets are \
            in ~/.local/share/lictor, which only you can read.\n\n\
            As root or with sudo, the server is the package's systemd service, and starts at boot. Otherwise it is a \
            process of your own in the background.\n\n\
            The command can be repeated, and never overwrites a cluster. It then starts the server if that is not \
            running, and restarts it if its files in the cluster directory have changed.\n\n\
            $ sudo {cmd} setup",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text("bind", "address", {
                    "The IP address at which boards and other machines reach the server. The default is the one in this \
                     machine's network."
                }),
                flags::switch("stop", "Stop the server and its backups. Its data stays."),
            ])
        },
        run,
    },
    ours: true,
};

/// The config file that gives commands their way to the server. It is read first, so that the user's own settings count.
const FILE: &str = "00-setup.hcl";
/// The longest path of a Unix socket on Linux and macOS, in bytes.
const LONGEST_SOCKET: usize = 103;

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::excludes(matches, "stop", &["bind"])?;
    if os::has_unix_sockets().is_err() || !cfg!(feature = "server") {
        return Err("This command needs the whole program, on Linux or macOS".into());
    }
    let bind = flags::value(matches, "bind").map(address::parse).transpose()?;
    let home = Home::find(context)?;
    let known = Server::load(home.clone())?;
    if flags::is_on(matches, "stop") {
        return stop(context, &known.ok_or("You have not set up a server on this machine")?);
    }
    let mut server = match known {
        Some(server) => check_known(context, server, bind)?,
        None => plan(context, home, bind)?,
    };
    write_files(context, &server)?;
    server.save()?;
    let was_started = first_token::start(context, &mut server)?;
    enable_acls(context, &server)?;
    let backup_token = server.home.cluster().join(BACKUP_TOKEN);
    if backup_token.exists() && first_token::is_unknown(context, &server, &backup_token)? {
        return Err(how_to_restore(context, &server).into());
    }
    let how_often = backups::enable(context, &mut server)?;
    let state = if was_started { "is running" } else { "was already running" };
    report(context, &server, state, how_often);
    Ok(())
}

fn stop(context: &mut Context<'_>, server: &Server) -> Outcome {
    server.check_rights(context, "setup -stop")?;
    control::stop(server)?;
    context.say(&format!("{NAME} is stopped. `{} setup` starts it again.", server.command(context)));
    Ok(())
}

/// Checks that a new server disturbs nothing, and only then writes its record.
fn plan(context: &mut Context<'_>, home: Home, bind: Option<IpAddr>) -> Result<Server, String> {
    let runner = if os::is_root() && control::has_service() { Runner::Systemd } else { Runner::User };
    let restored = restored(&home)?;
    let address = match (restored.as_ref().and_then(|config| config.address), bind) {
        (Some(own), Some(bind)) if own != bind => return Err(format!("The cluster's server has the address {own}")),
        (Some(address), _) | (None, Some(address)) => address,
        (None, None) => address::choose(context)?,
    };
    address::check_own(address)?;
    let server = Server::new(home, runner, address);
    if restored
        .as_ref()
        .is_some_and(|config| config.values["data_dir"].as_str().map(Path::new) != Some(&server.data_dir()))
    {
        return Err(format!(
            "The server in {} had other directories. Set it up as before: with or without sudo, and as the same user",
            server.home.cluster().display()
        ));
    }
    check_unused(&server, restored.is_some())?;
    address::check_ports(address)?;
    let socket = server.socket().display().to_string();
    if socket.len() > LONGEST_SOCKET || socket.contains(char::is_whitespace) {
        return Err(format!(
            "{socket} cannot be a socket: it is too long, or has a space. Set XDG_DATA_HOME to another directory"
        ));
    }
    if runner == Runner::User && control::has_service() && context.terminal.can_ask {
        let command = context.product.command();
        context.complain("Without sudo, the server runs as a process of your own, and does not start at boot.");
        if !ask::confirm(context, "Continue without sudo?")? {
            return Err(format!("Nothing was changed. Run `sudo {command} setup`"));
        }
    }
    Home::create(&server.home.path)?;
    server.save()?;
    Ok(server)
}

/// Returns the settings of the server if the user has put its cluster directory back from a backup.
fn restored(home: &Home) -> Result<Option<Config>, String> {
    let configs = folder::configs(&home.cluster())?;
    Ok(configs.into_iter().find(|config| config.name == NAME && config.path.with_file_name(FILE).exists()))
}

fn how_to_restore(context: &Context<'_>, server: &Server) -> String {
    let (command, backups) = (server.command(context), server.backup_dir());
    let newest = install::file_names(&backups).unwrap_or_default().into_iter().rfind(|name| name.ends_with(".snap"));
    let file = newest.map_or("FILE".into(), |name| backups.join(name));
    format!(
        "The cluster does not know the token of its backups, so the server has probably lost its data. Restore your newest \
         backup, and then repeat this command:\n\n    {command} snapshot restore {}\n    {command} setup\n\n\
         To go on with the cluster as it is, delete {} instead.",
        file.display(),
        server.home.cluster().join(BACKUP_TOKEN).display()
    )
}

/// Refuses the places of another agent, which may only be stopped.
fn check_unused(server: &Server, is_restored: bool) -> Result<(), String> {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut config_dirs = vec![server.config_dir()];
    if server.record.runner == Runner::Systemd {
        config_dirs.push("/etc/consul.d".into());
    }
    let config = config_dirs.iter().flat_map(|folder| entries(folder)).find(|file| Format::of(file).is_some());
    let cluster = entries(&server.home.cluster()).next().filter(|_| !is_restored);
    let found = config.or_else(|| entries(&server.data_dir()).next()).or(cluster);
    match found {
        None => Ok(()),
        Some(path) => Err(format!(
            "This machine already has the files of an agent, such as {}, so nothing was changed. If you no longer need \
             that agent, stop it, and move its config files and its data away",
            path.display()
        )),
    }
}

/// Checks that the command can be repeated for this server.
fn check_known(context: &Context<'_>, server: Server, bind: Option<IpAddr>) -> Result<Server, String> {
    server.check_rights(context, "setup")?;
    let address = server.record.address;
    if bind.is_some_and(|bind| bind != address) {
        let advice = start_over(context, &server);
        return Err(format!("The server has the address {address}, which is in its boards' settings. {advice}"));
    }
    if !server.answers() {
        address::check_own(address).map_err(|why| {
            format!("{why} any more. Give it back, with a reservation in your router. {}", start_over(context, &server))
        })?;
    }
    // Another user may have set up the service since this one's was purged.
    let authority = |folder: &Path| fs::read(folder.join(cluster::AUTHORITY)).ok();
    let is_foreign = authority(&server.config_dir()).is_some()
        && authority(&server.config_dir()) != authority(&server.master_dir())
        && !install::is_as_installed(&server, cluster::AUTHORITY);
    if is_foreign {
        let path = server.config_dir();
        return Err(format!("{} belongs to another cluster, so nothing was changed", path.display()));
    }
    Ok(server)
}

fn start_over(context: &Context<'_>, server: &Server) -> String {
    let (command, home) = (server.command(context), server.home.path.display());
    let places = match server.record.runner {
        Runner::Systemd => format!("{home}, and the files in /etc/lictor and /var/lib/lictor"),
        Runner::User => home.to_string(),
    };
    format!(
        "To start over with a new cluster, switch your emulated boards off with `device setup -stop`, run `{command} setup \
         -stop`, and delete {places}"
    )
}

/// Creates the cluster directory, if it is missing.
fn write_files(context: &Context<'_>, server: &Server) -> Result<(), String> {
    let master = server.master_dir();
    if !master.join("agent.hcl").exists() {
        if !server.record.installed.is_empty() {
            let advice = start_over(context, server);
            return Err(format!("{} is missing. Put it back from your backup. {advice}", master.display()));
        }
        let args = [
            format!("-server={NAME}={}", server.record.address),
            format!("-dir={}", server.home.cluster().display()),
            format!("-config-dir={}", server.config_dir().display()),
            format!("-data-dir={}", server.data_dir().display()),
        ];
        nested::quietly(context, &cluster::create::SPEC, &args)?;
    }
    if master.join(FILE).exists() {
        return Ok(());
    }
    let mut text = format!(
        "# Commands send your token only to this socket, because any user can open a TCP port while the server is down.\n\
         # If you set this list in another file, keep the socket in it.\n\
         addresses {{\n  http = {}\n}}\n",
        Value::from(format!("127.0.0.1 {}", server.http_address()))
    );
    text += match server.record.runner {
        Runner::Systemd => {
            "\n# Like the TCP port, it gives nobody a permission.\nunix_sockets {\n  mode = \"666\"\n}\n"
        }
        Runner::User => "\n# For the backups.\nenable_local_script_checks = true\n",
    };
    folder::write(&master.join(FILE), &text)
}

fn enable_acls(context: &Context<'_>, server: &Server) -> Result<(), String> {
    let args = [format!("-dir={}", server.home.cluster().display()), format!("-http-addr={}", server.http_address())];
    nested::quietly(context, &acl::enable::SPEC, &args).map_err(|why| {
        // Its further paragraphs are about flags that this command does not have.
        let cause = why.split("\n\n").next().unwrap_or_default();
        format!("{cause}\nThe server's log: {}\n{}", control::log(server), start_over(context, server))
    })
}

fn report(context: &mut Context<'_>, server: &Server, state: &str, how_often: &str) {
    let (address, command) = (server.record.address, context.product.command());
    context.say(&format!("{NAME} {state} on {address}, with TLS, ACLs and the encrypted channel for boards.\n"));
    let boot = match server.record.runner {
        Runner::Systemd => "starts by itself".to_owned(),
        Runner::User => format!("does not start by itself: run `{command} setup` again"),
    };
    context.say(&columns(&[
        row(["Web UI", "http://127.0.0.1:8500/ui/"]),
        row(["Log in with", &format!("the token in {}", server.management_token().display())]),
        row(["Backups", &format!("{how_often}, in {}", server.backup_dir().display())]),
        row(["Log", &control::log(server)]),
        row(["At boot", &boot]),
    ]));
    match address.is_loopback() {
        true => context.say("\nOnly emulated boards can reach this address."),
        false => {
            context.say(&format!("\nBoards store this address, so reserve {address} for this machine in your router."))
        }
    }
    if !fs::read_dir(folder::board(&server.home.cluster(), "")).is_ok_and(|mut boards| boards.next().is_some()) {
        context.say(&format!("\nNext, add a board:\n\n    {command} device setup"));
    }
}
