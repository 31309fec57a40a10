//! `setup`: turns this machine into a running, secure server. It writes the cluster directory, starts the agent, and activates
//! its tokens.
//!
//! Each step finds out whether it is done, so a repeated command continues an interrupted one.

mod backups;
mod lan;
mod other_servers;
mod own_services;
mod plan;
mod relocate;
mod restore;
mod revoked_tokens;

use std::{
    collections::BTreeMap,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use agent_base::os;
use agent_config::{Lan, Settings};
use agent_health::storage::HAD_DATA_FILE;
use clap::ArgMatches;
use serde_json::Value;

use self::backups::TOKEN as BACKUP_TOKEN;
use super::{
    CommandKind, Spec,
    acl::{self, enable::agent_tokens},
    backup::{Backup, Need},
    cluster::{self, folder},
    context::{Context, Outcome},
    device::cluster::signing_key,
    flags,
    own_server::{
        address, control, first_token,
        home::Home,
        install, secrets,
        server::{BACKUP_POLICY, NAME, Runner, SOCKET_FILE, Server},
    },
    snapshot::backup,
    stop,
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
            $ sudo {cmd} setup -lan\n\
            $ sudo {cmd} setup -restore=lictor-backup.tar",
    kind: CommandKind::Leaf {
        flags: |command| {
            command.args([
                flags::text("bind", "address", {
                    "The IP address at which boards and other machines reach the server. The default is the one in this \
                     machine's network. An existing server moves there, with all its data."
                }),
                flags::switch("lan", {
                    "Open the server to its own network: boards get .local names, and DNS and the web UI answer there. \
                     -lan=false closes it again. Without this flag, it stays as it is, and a new server asks on a terminal."
                }),
                flags::text("restore", "path", {
                    "Put back what the server has lost, also on a new machine: from this file of `backup`, the newest \
                     backup in this directory, or the backup with this .snap file."
                }),
                flags::advanced(flags::switch("stop", "The same as the command `stop`.")),
            ])
        },
        run,
    },
    ours: true,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    flags::excludes(matches, "stop", &["bind", "lan", "restore"])?;
    if os::has_unix_sockets().is_err() || !cfg!(feature = "server") {
        return Err("This command needs the whole program, on Linux or macOS".into());
    }
    if flags::is_on(matches, "stop") {
        return stop::own_server(context);
    }
    let bind = flags::value(matches, "bind").map(address::parse).transpose()?;
    let lan_flag = matches.get_one::<bool>("lan").copied();
    let home = Home::find(context)?;
    let backup = flags::value(matches, "restore").map(|path| open_backup(context, path, &home)).transpose()?;
    let mut server = match &backup {
        Some(backup) => backup.put_files_back(context, home, bind)?,
        None => plan::server(context, home, bind, lan_flag)?,
    };
    if backup.is_some() {
        other_servers::check(&server)?;
    }
    let wants_lan = lan::choice(context, &server, lan_flag, bind.unwrap_or(server.record.address))?;
    let installed = server.record.installed.clone();
    let started = start(context, &mut server, bind, wants_lan, backup.as_ref()).map_err(|why| match backup {
        Some(_) => format!(
            "{why}\n\nThe restore is not finished: fix that, and repeat this command. The restored settings may need a file or \
             a directory that this machine lacks. If a file or {} is damaged, move it away.",
            server.data_dir().join("raft").display()
        ),
        None => why,
    })?;
    name_installed_files(context, &server, &installed);
    if let Some(backup) = &backup {
        backup.put_data_back(context, &mut server)?;
    }
    // The cause of a failure may pass, such as a full disk, and backups must then go on.
    let completed = complete(context, &mut server);
    completed.and(backups::schedule(&server))?;
    if address::check_own(server.record.address).is_err() {
        return Err(address::how_to_follow(context, &server, "setup").into());
    }
    let settings = install::settings(&server.config_dir())?;
    lan::follow_with_resolver(context, &server, &settings);
    report(context, &server, &settings, if started.was_needed { "is running" } else { "was already running" })?;
    lan::name_other_servers(context, &server, &started.outdated_servers);
    if wants_lan == Some(false) {
        lan::warn_of_open_servers(context, &server, &settings)?;
    }
    Ok(())
}

fn open_backup(context: &mut Context<'_>, path: &str, home: &Home) -> Result<Backup, String> {
    let need = if folder::machines(&home.cluster()).is_empty() { Need::ClusterDirectory } else { Need::Data };
    let backup = Backup::open(context, Path::new(path), need)?;
    context.say(&backup.describe());
    Ok(backup)
}

/// Says how the config files differ from those that were installed `before`, unless the server is new.
fn name_installed_files(context: &mut Context<'_>, server: &Server, before: &BTreeMap<String, String>) {
    if before.is_empty() {
        return;
    }
    let (now, folder) = (&server.record.installed, server.config_dir());
    for (name, hash) in now {
        if before.get(name) != Some(hash) {
            context.say(&format!("Installed {}", folder.join(name).display()));
        }
    }
    for name in before.keys() {
        if !now.contains_key(name) && !folder.join(name).exists() {
            context.say(&format!("Removed {}", folder.join(name).display()));
        }
    }
}

/// The result of [`start`].
struct Started {
    /// Whether the server had to be started.
    was_needed: bool,
    /// The other servers that may lack their file for `-lan`.
    outdated_servers: Vec<String>,
}

/// Makes the server run, at the address `bind` if that is given.
fn start(
    context: &mut Context<'_>,
    server: &mut Server,
    bind: Option<IpAddr>,
    wants_lan: Option<bool>,
    backup: Option<&Backup>,
) -> Result<Started, String> {
    write_files(context, server)?;
    backups::remove_former_check(server)?;
    server.save()?;
    // The master copy has another address than the record if a move was interrupted.
    let configured = plan::master_config(&server.home)?.and_then(|config| config.address);
    if let Some(wanted) = bind.or(configured)
        && (wanted != server.record.address || configured.is_some_and(|configured| configured != wanted))
    {
        relocate::write_files(context, server, wanted)?;
    }
    let outdated_servers = lan::write_files(context, server, wants_lan)?;
    if wants_lan == Some(false) && server.answers() {
        // The server may still run with a config file that the user has deleted.
        server.record.needs_restart |= lan::running(context, server) != Ok(Lan::default());
    }
    if backup.is_some() && server.record.moved_from.is_some() {
        server.record.moved_by_restore = true;
        server.save()?;
    }
    if backup.is_none() {
        note_lost_data(server)?;
    }
    Ok(Started { was_needed: first_token::start(context, server)?, outdated_servers })
}

/// Tells a server without data that it had some. It gets a first token, so it would take itself for a new cluster.
fn note_lost_data(server: &Server) -> Result<(), String> {
    let data_dir = server.data_dir();
    if data_dir.join("raft").exists() || !server.home.cluster().join(BACKUP_TOKEN).exists() {
        return Ok(());
    }
    Home::create(&data_dir)?;
    folder::write(&data_dir.join(HAD_DATA_FILE), "")
}

/// The steps that need a running server.
fn complete(context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
    check_token(context, server)?;
    revoked_tokens::replace(context, server)?;
    enable_acls(context, server)?;
    agent_tokens::remember(&server.connect(context, &server.management_token())?, &server.home.cluster())?;
    check_data(context, server)?;
    if let Err(why) = follow_secrets(server) {
        context
            .complain(&format!("Warning: the server and the cluster directory may have different gossip keys. {why}"));
    }
    own_services::follow_token(context, server)?;
    relocate::finish(context, server)?;
    backups::take(context, server)
}

/// Checks that the running server has not lost its data.
///
/// # Errors
/// The text says how to restore it.
pub(super) fn check_data(context: &Context<'_>, server: &Server) -> Result<(), String> {
    if server.home.cluster().join(BACKUP_TOKEN).exists() && !backups::are_known(context, server)? {
        return Err(how_to_restore(context, server));
    }
    Ok(())
}

/// Notes the secrets of a server that has its data. The gossip key may have been rotated from another machine.
fn follow_secrets(server: &mut Server) -> Result<(), String> {
    let Some(key) = secrets::live_keys(server).into_iter().next() else { return secrets::remember(server) };
    if secrets::is_replaced(server, folder::GOSSIP_KEY, &key)? {
        return Err(format!(
            "The server is back at a key that you have replaced. Pass the one in {} to `keyring -install` and `keyring -use`, \
             and the other one to `keyring -remove`",
            server.home.cluster().join(folder::GOSSIP_KEY).display()
        ));
    }
    secrets::set_gossip_key(server, &key)?;
    control::install(server, Some("agent.hcl")).map(drop)
}

fn how_to_restore(context: &Context<'_>, server: &Server) -> String {
    format!(
        "The cluster knows nothing of its backups, so the server has probably lost its data. Restore your newest \
         backup:\n\n    {}\n\n{}If you have deleted the policy {} yourself, or to go on with the cluster as it is, delete {} \
         instead. A cluster without its data has also forgotten which tokens of agents were revoked.",
        restore_command(context, server),
        describe_own_backup(context, server).unwrap_or_default(),
        BACKUP_POLICY,
        server.home.cluster().join(BACKUP_TOKEN).display()
    )
}

/// Says what the newest backup of the timer has. The user may have a newer file, of which the server knows nothing.
fn describe_own_backup(context: &Context<'_>, server: &Server) -> Option<String> {
    let opened =
        cluster::silently(context, context.env, |silent| Backup::open(silent, &server.backup_dir(), Need::Data));
    let (contents, command) = (opened.ok()?.describe(), context.product.command());
    Some(format!(
        "{contents} If you have a newer file from `{command} backup`, name that instead of the directory.\n\n"
    ))
}

fn restore_command(context: &Context<'_>, server: &Server) -> String {
    let folder = if newest_backup(server).is_some() { server.backup_dir() } else { "FILE".into() };
    format!("{} setup -restore={}", server.command(context), folder.display())
}

fn newest_backup(server: &Server) -> Option<PathBuf> {
    backup::snapshots(&server.backup_dir()).ok()?.into_iter().next()
}

/// Creates the cluster directory, if it is missing.
fn write_files(context: &Context<'_>, server: &Server) -> Result<(), String> {
    let master = server.master_dir();
    // Without the second file, the server would allow everything.
    for name in ["agent.hcl", "acl.hcl"] {
        if server.record.installed.contains_key(name) && install::is_lost(&master.join(name)) {
            let (path, command) = (master.join(name), restore_command(context, server));
            return Err(format!("{} is missing or empty. `{command}` puts it back", path.display()));
        }
    }
    if !master.join("agent.hcl").exists() {
        // A cluster that exists only gets one from `device key`, because its user may keep all keys elsewhere.
        signing_key::create(&server.home.cluster()).map_err(|error| error.to_string())?;
        let machine = folder::Machine { name: NAME.to_owned(), address: server.record.address, is_server: true };
        let config_dir = server.config_dir().display().to_string();
        let data_dir = server.data_dir().display().to_string();
        let choices =
            cluster::Choices { config_dir: Some(&config_dir), data_dir: Some(&data_dir), may_bootstrap: false };
        cluster::create::single_server(context, &server.home.cluster(), &machine, &choices)?;
    }
    if master.join(SOCKET_FILE).exists() {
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
        Runner::User => "\n# Checks in these config files may run programs.\nenable_local_script_checks = true\n",
    };
    folder::write(&master.join(SOCKET_FILE), &text)
}

/// Waits for a leader, and refuses a management token that it does not know.
///
/// # Errors
/// The text says what to do.
pub(super) fn check_token(context: &mut Context<'_>, server: &Server) -> Result<(), String> {
    let token = server.management_token();
    if let Ok(client) = server.connect(context, &token) {
        acl::enable::wait_for_leader(context, &client, &server.home.cluster())
            .map_err(|why| format!("{why}\nThe server's log: {}", control::log(context, server)))?;
    }
    if install::is_lost(&token) || first_token::is_unknown(context, server, &token)? {
        return Err(format!(
            "The cluster does not know the token in {}. Write a valid management token there. If you have none, `{}` takes \
             that of a backup, and `{} acl bootstrap` says how to get a new one",
            token.display(),
            restore_command(context, server),
            context.product.command()
        ));
    }
    Ok(())
}

fn enable_acls(context: &Context<'_>, server: &Server) -> Result<(), String> {
    let client = server.connect(context, &server.management_token())?;
    let activated = cluster::silently(context, context.env, |silent| {
        // A new token of its agent has restarted the server.
        acl::enable::wait_for_leader(silent, &client, &server.home.cluster())?;
        acl::enable::activate(silent, &client, &server.home.cluster())
    });
    activated.map_err(|why| format!("{why}\nThe server's log: {}", control::log(context, server)))
}

fn report(context: &mut Context<'_>, server: &Server, settings: &Settings, state: &str) -> Result<(), String> {
    let (address, command) = (server.record.address, context.product.command());
    context.say(&format!("{NAME} {state} on {address}, with TLS, ACLs and the encrypted channel for boards.\n"));
    let boot = match server.record.runner {
        Runner::Systemd => "starts by itself".to_owned(),
        Runner::User => format!("does not start by itself: run `{command} setup` again"),
    };
    let web_ui = match settings.lan.ui {
        Some(address) => format!("https://{address}{}", settings.web.ui.path),
        None => "http://127.0.0.1:8500/ui/".to_owned(),
    };
    context.say(&columns(&[
        row(["Web UI", &web_ui]),
        row(["Log in with", &format!("the token in {}", server.management_token().display())]),
        row(["Backups", &format!("every six hours, in {}", server.backup_dir().display())]),
        row(["Backup now", &format!("{} backup FILE", server.command(context))]),
        row(["Log", &control::log(context, server)]),
        row(["At boot", &boot]),
    ]));
    lan::report(context, server, settings)?;
    if address.is_loopback() {
        context.say("\nOnly emulated boards can reach this address.");
    } else {
        context.say(&format!("\nBoards store this address, so reserve {address} for this machine in your router."));
        let is_closed = settings.lan == Lan::default() && lan::running(context, server)? == Lan::default();
        if is_closed && settings.client_addresses().iter().all(IpAddr::is_loopback) {
            let command = server.command(context);
            context.say(&format!(
                "This server's names and web UI are closed to its network. `{command} setup -lan` opens them."
            ));
        }
    }
    if !fs::read_dir(folder::boards(&server.home.cluster()))
        .is_ok_and(|boards| boards.flatten().any(|it| it.path().is_dir()))
    {
        context.say(&format!("\nNext, add a board:\n\n    {command} device setup"));
    }
    Ok(())
}
