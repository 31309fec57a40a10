//! Reads from the running cluster what may have changed since its folder was written.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
};

use clap::ArgMatches;

use super::folder::{Config, MANAGEMENT};
use crate::cli::{
    client::{Client, text},
    context::Context,
    device::cluster::cluster_settings::gossip_keys,
    flags,
    member::Member,
};

/// What the cluster says. A field is `None` if it has not answered.
#[derive(Default)]
pub(super) struct Running {
    /// The primary gossip key.
    pub gossip_key: Option<String>,
    /// The servers with a vote, according to the leader.
    pub voters: Option<Vec<IpAddr>>,
}

/// Queries the cluster of `configs`, and warns if that fails. Before `acl enable`, nobody can change the gossip key,
/// so there is no query unless the user names an agent or a token.
pub(super) fn query(context: &mut Context<'_>, matches: &ArgMatches, folder: &Path, configs: &[Config]) -> Running {
    let is_given = |flag: &&str| flags::value(matches, flag).is_some();
    let should_answer = folder.join(MANAGEMENT).exists() || ["http-addr", "token", "token-file"].iter().any(is_given);
    let variables = ["CONSUL_HTTP_ADDR", "CONSUL_HTTP_TOKEN", "CONSUL_HTTP_TOKEN_FILE"];
    let mut running = Running::default();
    if configs.is_empty() {
        let when = "for a directory without machines: this creates a new cluster";
        flags::warn_of_unused(context, matches, &["http-addr", "token", "token-file"], when);
    }
    if configs.is_empty() || !should_answer && variables.iter().all(|name| context.env(name).is_none()) {
        return running;
    }
    let read =
        Client::for_folder(context, matches, Some(folder)).and_then(|client| read(&client, configs, &mut running));
    if let Err(why) = read
        && should_answer
    {
        context.complain(&format!(
            "Warning: the gossip key is taken from the directory {}, because the cluster could not be queried. If the \
             key has been rotated, repeat this command on a running server, or select one with -http-addr. {why}",
            folder.display()
        ));
    }
    running
}

fn read(client: &Client, configs: &[Config], running: &mut Running) -> Result<(), String> {
    let is_ours = |member: &Member| {
        configs.iter().any(|config| {
            let is_same = config.name.eq_ignore_ascii_case(&member.name)
                && member.ip().is_some_and(|ip| config.address == Some(ip));
            is_same && config.datacenter().is_some_and(|name| name.eq_ignore_ascii_case(member.tag("dc")))
        })
    };
    if !client.members()?.iter().any(is_ours) {
        return Err("The agent sees no machine of this directory: it belongs to another cluster".to_owned());
    }
    // Without a leader this fails, and the folder's history decides.
    if let Ok(raft) = client.read("/v1/operator/raft/configuration", &[]) {
        let voters = raft["Servers"].as_array().into_iter().flatten().filter(|server| server["Voter"] == true);
        let addresses = voters.filter_map(|server| text(server, "Address").parse::<SocketAddr>().ok());
        running.voters = Some(addresses.map(|address| address.ip()).collect()).filter(|all: &Vec<_>| !all.is_empty());
    }
    running.gossip_key = gossip_keys(client)?.lines().next().map(str::to_owned);
    Ok(())
}
