//! What all machines of a cluster have in common. If the folder has machines already, it is taken from them.

use std::{
    collections::BTreeSet,
    fs,
    net::IpAddr,
    path::{Path, PathBuf},
};

use super::{
    folder::{self, Config, GOSSIP_KEY, Machine},
    history::History,
    running::Running,
};
use crate::cli::{context::Context, keygen, own_server::home::Home};

/// The settings that do not depend on the machine.
pub(super) struct Cluster {
    pub datacenter: String,
    /// These two only apply to new machines.
    pub config_dir: PathBuf,
    pub data_dir: String,
    pub gossip_key: String,
    /// The number of servers, or 0 if there are `rivals`.
    pub bootstrap_expect: usize,
    /// The listed servers, and after them the `rivals`.
    pub retry_join: Vec<IpAddr>,
    /// Servers that are not listed, but may still hold the cluster.
    pub rivals: BTreeSet<IpAddr>,
    /// Every address that a server is known to have had.
    pub server_addresses: BTreeSet<IpAddr>,
    history: History,
}

/// What the user has chosen.
pub(in crate::cli) struct Choices<'a> {
    pub config_dir: Option<&'a str>,
    pub data_dir: Option<&'a str>,
    /// Whether the listed servers may bootstrap the cluster, whichever it has had before.
    pub may_bootstrap: bool,
}

impl Cluster {
    /// Finds the settings for `machines`. Writes nothing. `configs` are the machines of the folder in `datacenter`.
    ///
    /// # Errors
    /// A flag contradicts the folder or the running cluster, or a file cannot be read.
    pub fn find(
        context: &Context<'_>,
        choices: &Choices<'_>,
        running: Running,
        folder: &Path,
        datacenter: String,
        (machines, configs): (&[Machine], &[Config]),
    ) -> Result<Cluster, String> {
        // Other machines do not have the directories of this user's own server.
        let home = Home::find(context);
        let directory = |flag, given: Option<&str>, default: &str, of: fn(&Config) -> Option<&str>| {
            let has_new = machines.iter().any(|machine| configs.iter().all(|config| config.name != machine.name));
            let known = configs.iter().filter(|config| config.is_server()).chain(configs).filter_map(of);
            let mut known =
                known.filter(|path| !home.as_ref().is_ok_and(|home| Path::new(path).starts_with(&home.path)));
            match given {
                None => Ok(known.next().unwrap_or(default).to_owned()),
                Some(given) if has_new || known.any(|known| Path::new(known) == Path::new(given)) => {
                    Ok(given.to_owned())
                }
                Some(given) => Err(format!(
                    "-{flag}={given} only applies to new machines, and there is none. Change the agent.hcl of the others"
                )),
            }
        };
        let config_dir = directory("config-dir", choices.config_dir, "/etc/lictor", |config| {
            Path::new(config.values["ca_file"].as_str()?).parent()?.to_str()
        })?;
        let data_dir =
            directory("data-dir", choices.data_dir, "/var/lib/lictor", |config| config.values["data_dir"].as_str())?;

        let Running { gossip_key, voters } = running;
        let gossip_key = gossip_key.map_or_else(|| stored_gossip_key(folder, configs), Ok)?;
        let servers: Vec<IpAddr> = machines.iter().filter(|one| one.is_server).map(|one| one.address).collect();
        let mut history = History::read(folder, &datacenter, configs)?;
        let mut server_addresses = history.addresses();
        server_addresses.extend(configs.iter().filter(|config| config.is_server()).filter_map(|config| config.address));
        let is_forced = choices.may_bootstrap;
        if is_forced {
            history = History::default();
        }
        if let Some(voters) = voters {
            history.settle(&voters, &servers);
        }
        history.add(servers.iter().copied());
        server_addresses.extend(history.addresses());
        let rivals = history.rivals(&servers, &if is_forced { BTreeSet::new() } else { server_addresses.clone() });
        if is_forced && !rivals.is_empty() {
            return Err(format!(
                "-bootstrap would start a second cluster: this one is running, and has the servers {}. Leave the flag \
                 out",
                list(&rivals)
            ));
        }
        Ok(Cluster {
            datacenter,
            config_dir: config_dir.into(),
            data_dir,
            gossip_key,
            bootstrap_expect: if rivals.is_empty() { servers.len() } else { 0 },
            retry_join: servers.iter().chain(&rivals).copied().collect(),
            rivals,
            server_addresses,
            history,
        })
    }

    /// Writes the files that belong to no machine.
    ///
    /// # Errors
    /// The text names the file.
    pub fn save(&self, folder: &Path) -> Result<(), String> {
        self.history.write(folder, &self.datacenter)?;
        let file = folder.join(GOSSIP_KEY);
        if folder::secret(&file, || Ok(self.gossip_key.clone()))? != self.gossip_key {
            folder::write(&file, &format!("{}\n", self.gossip_key))?;
        }
        Ok(())
    }
}

/// Returns the datacenter of `machines`: that of the existing servers, or else `given`.
///
/// # Errors
/// The flag, or the config file of a listed machine, names another one.
pub(super) fn datacenter(given: Option<&str>, machines: &[Machine], configs: &[Config]) -> Result<String, String> {
    let is_listed = |config: &&Config| machines.iter().any(|machine| machine.name == config.name);
    let mut servers: Vec<&Config> = configs.iter().filter(|config| config.is_server()).collect();
    servers.sort_by_key(|config| !is_listed(config));
    let known = servers.into_iter().chain(configs).find_map(Config::datacenter);
    let datacenter = match (given, known) {
        (Some(given), Some(known)) if !given.eq_ignore_ascii_case(known) => {
            return Err(format!(
                "-datacenter={given}: this cluster is in the datacenter {known}. Leave the flag out, or pass the \
                 directory of another cluster with -dir"
            ));
        }
        _ => known.or(given).unwrap_or("dc1"),
    };
    agent_config::datacenter_name(datacenter)?;
    match configs.iter().filter(is_listed).find(|config| !config.is_in(datacenter)) {
        Some(Config { name, .. }) => Err(format!(
            "{name} is not in the datacenter {datacenter}, and cannot join. Delete its directory, and repeat this \
             command"
        )),
        None => Ok(datacenter.to_owned()),
    }
}

/// Returns addresses as text.
pub(super) fn list(addresses: &BTreeSet<IpAddr>) -> String {
    addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns the gossip key of the folder, or a new one. After a rotation, the user may have written the key either to
/// the file `gossip-key` or to the config files of the servers.
fn stored_gossip_key(folder: &Path, configs: &[Config]) -> Result<String, String> {
    let file = folder.join(GOSSIP_KEY);
    let servers = || configs.iter().filter(|config| config.is_server());
    let mut keys: BTreeSet<&str> = servers().filter_map(|config| config.values["encrypt"].as_str()).collect();
    let modified = |path: &Path| fs::metadata(path).and_then(|file| file.modified()).ok();
    // This command writes `gossip-key` first, so it is only the newest file if the user has changed it.
    let is_newest = servers().all(|config| modified(&config.path) < modified(&file));
    if file.exists() && (is_newest || keys.is_empty()) {
        return folder::secret(&file, keygen::key);
    }
    match (keys.pop_first(), keys.is_empty()) {
        (None, _) => keygen::key(),
        (Some(key), true) => Ok(key.to_owned()),
        (Some(_), false) => Err(format!(
            "The servers in {} have different gossip keys. Repeat this command on a running server, or write the current \
             key to {}",
            folder.display(),
            file.display()
        )),
    }
}
