//! Finds the remote boards that only know one of several servers. Unlike a board that gossips, they never learn of others.

use std::{fs, path::Path};

use agent_embedded::provision::Settings;
use clap::ArgMatches;

use super::{Record, access::Access, store::Store};
use crate::cli::{
    client::Client,
    cluster::folder::{self, BOARD_IMAGE},
    context::Context,
    device::{
        cluster::{nodes::Nodes, remote},
        error::Error,
        names,
    },
    member::Member,
};

/// The remote boards of a cluster with several servers, by their names.
#[derive(Default)]
pub struct Seeds {
    with_one_server: Vec<String>,
    /// Those of them whose settings name that server, so that a new image does too.
    with_own_seed: Vec<String>,
    /// Those whose records are too old to tell.
    unknown: Vec<String>,
}

impl Seeds {
    /// Compares the records with the servers, for a command that also works for users who cannot read the cluster directory.
    pub fn of_command(context: &Context<'_>, matches: &ArgMatches, client: &Client, site: Option<&str>) -> Self {
        let access = Access::with_client(context, matches, client.clone());
        access.and_then(|access| Seeds::read(&access, site)).unwrap_or_default()
    }

    fn read(access: &Access, site: Option<&str>) -> Result<Self, Error> {
        let mut found = Seeds::default();
        let Some(directory) = &access.directory else { return Ok(found) };
        let store = Store::open(directory)?;
        // A damaged record is reported by the commands for its board.
        let mut records: Vec<Record> = store.names()?.iter().filter_map(|name| store.read(name).ok()).collect();
        records.retain(|record| record.is_admitted() && (site.is_none() || record.site.as_deref() == site));
        if !records.iter().any(is_remote) {
            return Ok(found);
        }
        let nodes = Nodes::read(&access.client)?;
        let servers: Vec<&Member> = nodes.members.iter().filter(|it| it.is_server() && !it.has_left()).collect();
        if servers.len() < 2 {
            return Ok(found);
        }
        // A single name in `board_addresses` may be that of a load balancer.
        let usual = remote::seeds(&access.client, &servers).unwrap_or_default();
        let is_one_server = |seed: &String| {
            let host = seed.rsplit_once(':').map_or("", |(host, _)| host);
            servers.iter().any(|server| server.addr == host) || usual.len() > 1 && usual.contains(seed)
        };
        for mut record in records.into_iter().filter(|record| nodes.has_node(&record.name)) {
            record.follow_start(&nodes);
            match record.known_seeds(directory).as_slice() {
                _ if !is_remote(&record) => {}
                [] => found.unknown.push(record.name),
                [seed] if is_one_server(seed) => {
                    if record.settings.is_some_and(|settings| !settings.seeds.is_empty()) {
                        found.with_own_seed.push(record.name.clone());
                    }
                    found.with_one_server.push(record.name);
                }
                _ => {}
            }
        }
        Ok(found)
    }

    /// Names the boards that fail together with one server.
    pub fn warn(&self, context: &mut Context<'_>) {
        if self.with_one_server.is_empty() {
            return;
        }
        let command = context.product.command();
        context.complain(&format!(
            "Warning: these remote boards only know one server, and fail while it is down: {}. `{command} device set NAME...` \
             gives them the addresses of all. If you flash them with files of -out, confirm that with -flashed",
            names::some(&self.with_one_server)
        ));
        if !self.with_own_seed.is_empty() {
            context.complain(&format!("For these, add -unset=seeds: {}", names::some(&self.with_own_seed)));
        }
    }

    /// Names the boards that may only know one server.
    pub fn note_unknown(&self, context: &mut Context<'_>) {
        if !self.unknown.is_empty() {
            context.complain(&format!(
                "Note: it is not recorded which servers these remote boards know: {}. If you have added servers since \
                 their last change, run `{} device set NAME...`",
                names::some(&self.unknown),
                context.product.command()
            ));
        }
    }
}

impl Record {
    /// Returns the seeds that the board has. A record of format 1 only has those that the user has named, but `device setup`
    /// has left the image.
    pub fn known_seeds(&self, directory: &Path) -> Vec<String> {
        let Some(settings) = self.current_settings() else { return Vec::new() };
        if let Some(seeds) = [&self.seeds, &settings.seeds].into_iter().find(|seeds| !seeds.is_empty()) {
            return seeds.clone();
        }
        let image = fs::read(folder::board(directory, &self.name).join(BOARD_IMAGE)).unwrap_or_default();
        Settings::decode(&image).iter().flat_map(|it| &it.seeds).map(ToString::to_string).collect()
    }
}

fn is_remote(record: &Record) -> bool {
    record.current_settings().is_some_and(|settings| settings.remote)
}
