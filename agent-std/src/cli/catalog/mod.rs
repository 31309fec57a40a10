//! `catalog`: the nodes, services and datacenters that the servers know.

pub(super) mod datacenters;
pub(super) mod nodes;
pub(super) mod services;

use clap::ArgMatches;

use super::{CommandKind, Spec, flags};

pub(super) const GROUP: Spec = Spec {
    path: "catalog",
    synopsis: "Interact with the catalog",
    usage: "<subcommand> [options] [args]",
    about: "Queries the catalog: the servers' record of all nodes and services.\n\n$ {cmd} catalog nodes",
    kind: CommandKind::Group,
    ours: false,
};

/// Converts the `-node-meta=key=value` flags to `node-meta=key:value` parameters.
fn node_meta(matches: &ArgMatches) -> Result<Vec<(&'static str, String)>, String> {
    let pairs = flags::node_meta(matches)?;
    Ok(pairs.into_iter().map(|(key, value)| ("node-meta", format!("{key}:{value}"))).collect())
}
