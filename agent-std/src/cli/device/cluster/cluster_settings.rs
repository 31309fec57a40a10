//! The settings that a board takes from its cluster: the datacenter, the seeds and the current gossip keys.

use std::{cmp::Reverse, collections::BTreeMap, path::Path};

use agent_base::feature::Feature;
use serde::Deserialize;

use super::remote;
use crate::cli::{
    client::{Client, ClientError},
    cluster::folder::{self, CHANNEL_FILE, Machine},
    context::Context,
    device::image::settings::Input,
    member::Member,
};

/// A board's settings hold this many seeds, and as many gossip keys.
const LIMIT: usize = 4;

/// What boards take from their cluster. Each part is requested once, when the first board needs it.
pub struct Defaults {
    client: Client,
    folder: Folder,
    members: Vec<Member>,
    gossip_keys: Option<String>,
    remote_seeds: Option<Vec<String>>,
    has_warned: bool,
}

/// The content of a folder of `cluster create`.
pub struct Folder {
    pub datacenter: String,
    pub machines: Vec<Machine>,
}

/// The keys of one gossip pool, each with the number of members that have it.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Keyring {
    #[serde(rename = "WAN")]
    wan: bool,
    keys: Option<BTreeMap<String, usize>>,
    primary_keys: Option<BTreeMap<String, usize>>,
}

impl Defaults {
    /// # Errors
    /// The directory is not that of the agent's cluster.
    pub fn read(client: &Client, directory: &Path) -> Result<Self, String> {
        let folder = Folder::read(directory)?;
        let members = client.members()?;
        folder.servers(&members)?;
        Ok(Defaults {
            client: client.clone(),
            folder,
            members,
            gossip_keys: None,
            remote_seeds: None,
            has_warned: false,
        })
    }

    /// Refuses settings with which a board could not work in the cluster.
    pub fn check(&self, settings: &Input) -> Result<(), String> {
        let Folder { datacenter, machines } = &self.folder;
        if machines.iter().any(|machine| machine.name.eq_ignore_ascii_case(&settings.name)) {
            return Err(format!("{} is the name of a machine: choose another one", settings.name));
        }
        if settings.serf_only || settings.require_channel == Some(false) {
            return Err("a secure cluster requires the channel: remove serf_only and require_channel".to_owned());
        }
        match settings.datacenter.as_ref().filter(|other| !other.eq_ignore_ascii_case(datacenter)) {
            Some(other) => Err(format!("the datacenter is {other:?}, but that of the cluster is {datacenter:?}")),
            None => Ok(()),
        }
    }

    /// Returns the settings for an image, and its gossip keys.
    pub fn complete(&mut self, settings: &Input) -> Result<(Input, String), String> {
        let mut whole = settings.clone();
        whole.datacenter = Some(self.folder.datacenter.clone());
        whole.require_channel = Some(true);
        if whole.seeds.is_empty() {
            whole.seeds = self.seeds_for(settings)?;
        }
        if whole.remote {
            remote::check_servers(&self.members)?;
            return Ok((whole, String::new()));
        }
        let keys = self.gossip_keys.take().map_or_else(|| gossip_keys(&self.client), Ok)?;
        Ok((whole, self.gossip_keys.insert(keys).clone()))
    }

    /// Whether the settings have the seeds that they would get without any.
    pub fn has_seeds_of(&mut self, settings: &Input) -> bool {
        self.seeds_for(settings)
            .is_ok_and(|own| own.len() == settings.seeds.len() && own.iter().all(|seed| settings.seeds.contains(seed)))
    }

    /// Prints the warning of [`check_channel`], once.
    pub fn warn_of_servers(&mut self, context: &mut Context<'_>) -> Result<(), String> {
        if !self.has_warned
            && let Some(warning) = check_channel(&self.members)?
        {
            context.complain(&warning);
        }
        self.has_warned = true;
        Ok(())
    }

    fn seeds_for(&mut self, settings: &Input) -> Result<Vec<String>, String> {
        let servers = self.folder.servers(&self.members)?;
        if !settings.remote {
            return Ok(seeds(&servers));
        }
        let seeds = self.remote_seeds.take().map_or_else(|| remote::seeds(&self.client, &servers), Ok)?;
        Ok(self.remote_seeds.insert(seeds).clone())
    }
}

impl Folder {
    /// Reads the folder.
    ///
    /// # Errors
    /// It has no server, or a file in it cannot be read.
    pub fn read(path: &Path) -> Result<Self, String> {
        let all = folder::certified(path)?;
        let (_, datacenter) = all.iter().find(|(machine, _)| machine.is_server).ok_or_else(|| {
            format!(
                "-cluster={}: it contains no server's directory. Pass the directory that `cluster create` wrote",
                path.display()
            )
        })?;
        let datacenter = agent_config::datacenter_name(datacenter)?;
        Ok(Folder { datacenter, machines: all.into_iter().map(|(machine, _)| machine).collect() })
    }

    /// Returns as many of the folder's servers as a board has seeds, those that are alive first. The folder also keeps servers
    /// that were replaced, so only members count.
    ///
    /// # Errors
    /// None of them is a member, so the agent belongs to another cluster.
    pub fn servers<'m>(&self, members: &'m [Member]) -> Result<Vec<&'m Member>, String> {
        let is_ours = |member: &&Member| {
            let is_listed = self.machines.iter().any(|machine| machine.name.eq_ignore_ascii_case(&member.name));
            is_listed && member.is_server() && member.tag("dc") == self.datacenter
        };
        let mut servers: Vec<&Member> = members.iter().filter(is_ours).collect();
        if servers.is_empty() {
            return Err(
                "The agent sees no server of the directory in -cluster. It belongs to another cluster, or the token \
                 may not read nodes: check -http-addr"
                    .to_owned(),
            );
        }
        servers.sort_by_key(|server| (!server.is_alive(), !server.ip().is_some_and(|ip| ip.is_ipv4()), &server.name));
        servers.truncate(LIMIT);
        Ok(servers)
    }
}

/// Returns the gossip addresses of `servers`.
pub fn seeds(servers: &[&Member]) -> Vec<String> {
    servers.iter().map(|server| server.address()).collect()
}

/// Checks that a server offers the channel. Returns a warning if others do not.
///
/// # Errors
/// None does, so a board that requires the channel could never register.
pub fn check_channel(members: &[Member]) -> Result<Option<String>, String> {
    let servers = members.iter().filter(|member| member.is_server() && member.is_alive());
    let (with, without): (Vec<&Member>, Vec<&Member>) =
        servers.partition(|server| server.peer().supports(Feature::BOARD_CHANNEL));
    let names = without.iter().map(|server| server.name.as_str()).collect::<Vec<_>>().join(", ");
    let advice = format!(
        "Upgrade all servers, repeat `cluster create`, copy the {CHANNEL_FILE} of each server to its config directory, and \
         restart them one at a time"
    );
    if with.is_empty() {
        return Err(format!("No server offers the encrypted channel for boards. {advice}: {names}"));
    }
    Ok((!without.is_empty()).then(|| {
        format!("Warning: boards cannot use these servers, which do not offer the channel: {names}. {advice}")
    }))
}

/// Returns the gossip keys that the cluster has now, in base64, one on each line. The primary key comes first.
///
/// # Errors
/// The agent does not list them.
pub fn gossip_keys(client: &Client) -> Result<String, String> {
    // Among many boards, one is usually switched off, and must not fail the request.
    let query = [("local-only", "true"), ("partial", "true")];
    let pools: Vec<Keyring> = client
        .list("/v1/operator/keyring", &query)
        .map_err(|error: ClientError| format!("Error reading the gossip keys, which only a server lists: {error}"))?;
    let keys = pools.into_iter().find(|pool| !pool.wan).and_then(ordered);
    keys.ok_or_else(|| "Error reading the gossip keys: no member has reported its primary key".to_owned())
}

/// During a rotation, members differ. The board then follows the majority, and gets the other keys as well.
fn ordered(keyring: Keyring) -> Option<String> {
    let primaries = keyring.primary_keys?.into_iter().filter(|(key, _)| !key.is_empty());
    let (primary, _) = primaries.max_by_key(|(_, members)| *members)?;
    let mut others: Vec<_> = keyring.keys.into_iter().flatten().filter(|(key, _)| *key != primary).collect();
    others.sort_by_key(|(_, members)| Reverse(*members));
    let keys = [primary].into_iter().chain(others.into_iter().map(|(key, _)| key));
    Some(keys.take(LIMIT).collect::<Vec<_>>().join("\n"))
}

#[cfg(test)]
mod tests {
    use agent_core::wire::channel::SERVER_TAG;
    use serde_json::json;

    use super::*;

    fn server(number: u8, status: u8, channel: &str) -> Member {
        let tags = json!({ "role": "consul", "dc": "dc1", SERVER_TAG: channel });
        let (name, address) = (format!("server-{number}"), format!("10.0.0.{number}"));
        serde_json::from_value(json!({ "Name": name, "Addr": address, "Port": 8301, "Status": status, "Tags": tags }))
            .unwrap()
    }

    #[test]
    fn seeds_are_the_servers_of_the_folder_that_are_members() {
        let machine = |number: u8| Machine {
            name: format!("server-{number}"),
            address: [10, 0, 0, number].into(),
            is_server: true,
        };
        let folder = Folder { datacenter: "dc1".to_owned(), machines: (1..=6).map(machine).collect() };
        let members = [server(2, 4, ""), server(3, 1, ""), server(4, 1, ""), server(5, 1, ""), server(6, 1, "")];
        assert_eq!(
            seeds(&folder.servers(&members).unwrap()),
            [3, 4, 5, 6].map(|number| format!("10.0.0.{number}:8301"))
        );
        assert!(folder.servers(&[server(7, 1, "")]).unwrap_err().contains("another cluster"));
    }

    #[test]
    fn a_running_server_must_offer_the_channel() {
        assert_eq!(check_channel(&[server(1, 1, "1"), server(2, 4, "")]), Ok(None));
        assert!(check_channel(&[server(1, 1, "1"), server(2, 1, "")]).unwrap().unwrap().contains(": server-2."));
        assert!(check_channel(&[server(1, 4, "1"), server(2, 1, "")]).unwrap_err().starts_with("No server offers"));
    }

    #[test]
    fn the_primary_key_of_the_majority_comes_first() {
        let keyring = json!({
            "Keys": { "a": 1, "b": 5, "c": 5, "d": 2, "e": 3 },
            "PrimaryKeys": { "": 9, "b": 2, "c": 3 },
        });
        assert_eq!(ordered(serde_json::from_value(keyring).unwrap()).unwrap(), "c\nb\ne\nd");
        assert_eq!(ordered(Keyring::default()), None);
    }
}
