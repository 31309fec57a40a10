//! Finds the user's server, or decides where a new one goes. It refuses whatever would disturb another agent.

use std::{
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use agent_base::os;
use agent_config::load::Format;

use super::{newest_backup, restore_command};
use crate::cli::{
    ask,
    cluster::{
        self,
        folder::{self, Config},
    },
    context::Context,
    own_server::{
        address, control,
        home::Home,
        install,
        server::{NAME, Runner, SOCKET_FILE, Server},
    },
    tls,
};

/// The other config directory of the package's service.
pub(super) const CONSUL_CONFIG: &str = "/etc/consul.d";
/// The longest path of a Unix socket on Linux and macOS, in bytes.
const LONGEST_SOCKET: usize = 103;

/// Returns the server of `home`, which may be a new one.
///
/// # Errors
/// The text says why the command cannot go on. Nothing was changed then.
pub(super) fn server(
    context: &mut Context<'_>,
    home: Home,
    bind: Option<IpAddr>,
    lan: Option<bool>,
) -> Result<Server, String> {
    let words = words(bind, lan);
    match Server::load(home.clone())? {
        Some(server) => {
            server.check_rights(context, &words)?;
            check_known(server)
        }
        None => plan(context, home, bind, &words),
    }
}

/// Returns the command with its flags, for messages that say how to repeat it.
fn words(bind: Option<IpAddr>, lan: Option<bool>) -> String {
    let bind = bind.map(|bind| format!(" -bind={bind}")).unwrap_or_default();
    let lan = match lan {
        Some(true) => " -lan",
        Some(false) => " -lan=false",
        None => "",
    };
    format!("setup{bind}{lan}")
}

/// Checks that a new server disturbs nothing, and only then writes its record.
fn plan(context: &mut Context<'_>, home: Home, bind: Option<IpAddr>, words: &str) -> Result<Server, String> {
    let runner = if os::is_root() && control::has_service() { Runner::Systemd } else { Runner::User };
    // The user may have put a copy of the cluster directory back.
    let restored = master_config(&home)?;
    let own = match restored.as_ref().and_then(|config| config.address).or(bind) {
        Some(address) => address,
        None => address::choose(context)?,
    };
    let server = Server::new(home, runner, own);
    let address = bind.unwrap_or(own);
    address::check_own(address).map_err(|why| match bind {
        Some(_) => why,
        None => address::how_to_follow(context, &server, "setup"),
    })?;
    if restored.is_none() {
        tls::check_clock()?;
    }
    if restored
        .as_ref()
        .is_some_and(|config| config.values["data_dir"].as_str().map(Path::new) != Some(&server.data_dir()))
    {
        return Err(format!(
            "The server in {} had other directories. Set it up as before: with or without sudo, and as the same user",
            server.home.cluster().display()
        ));
    }
    check_unused(context, &server, restored.is_some())?;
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
            return Err(format!("Nothing was changed. Run `sudo {command} {words}`"));
        }
    }
    if restored.is_none()
        && let Some(newest) = newest_backup(&server)
    {
        let command = format!("{} setup -restore={}", server.command(context), newest.display());
        context.complain(&format!(
            "Warning: this machine has backups of an earlier cluster. To bring that back instead, use `{command}`."
        ));
        if context.terminal.can_ask
            && !ask::confirm(context, "Create a new cluster, whose backups replace them in time?")?
        {
            return Err("Nothing was changed".to_owned());
        }
    }
    Home::create(&server.home.path)?;
    server.save()?;
    Ok(server)
}

/// Returns the settings of the server in the cluster directory, if `setup` has written them.
pub(super) fn master_config(home: &Home) -> Result<Option<Config>, String> {
    let configs = folder::configs(&home.cluster())?;
    Ok(configs.into_iter().find(|config| config.name == NAME && config.path.with_file_name(SOCKET_FILE).exists()))
}

/// Returns the directories whose config files the server reads.
pub(super) fn config_dirs(server: &Server) -> Vec<PathBuf> {
    match server.record.runner {
        Runner::Systemd => vec![server.config_dir(), CONSUL_CONFIG.into()],
        Runner::User => vec![server.config_dir()],
    }
}

/// Refuses the places of another agent, which may only be stopped.
pub(super) fn check_unused(context: &Context<'_>, server: &Server, is_restored: bool) -> Result<(), String> {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path());
    let config = config_dirs(server).iter().flat_map(|folder| entries(folder)).find(|file| Format::of(file).is_some());
    let cluster = entries(&server.home.cluster()).next().filter(|_| !is_restored);
    let found = config.or_else(|| entries(&server.data_dir()).next()).or(cluster);
    match found {
        None => Ok(()),
        Some(_) if server.config_dir().join(SOCKET_FILE).exists() => Err(format!(
            "This machine already has the files of an agent from `setup`, so nothing was changed. Run this command as the user \
             who has set it up. If that user's files are lost, `{}` puts them back, and keeps the server's data",
            restore_command(context, server)
        )),
        Some(path) => Err(format!(
            "This machine already has the files of an agent, such as {}, so nothing was changed. If you no longer need \
             that agent, stop it, and move its config files and its data away",
            path.display()
        )),
    }
}

/// Checks that the command can be repeated for this server.
fn check_known(server: Server) -> Result<Server, String> {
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
