//! The boards that a command is for: those that it names, or those of a site or with some metadata.

use std::collections::{BTreeMap, HashSet};

use agent_base::{model::Map, site};
use agent_health::NodeKind;
use clap::{Arg, ArgMatches};

use crate::cli::{
    context::Context,
    device::{
        error::Error,
        names,
        record::{Record, State, access::Access, registry::Registry, store::Store},
    },
    flags,
    health::Snapshot,
};

pub enum Selection {
    /// At least one, and none twice.
    Names(Vec<String>),
    Matching {
        /// Empty for all sites.
        site: String,
        meta: Vec<(String, String)>,
    },
}

/// Creates the flags that select boards, except `-site`.
pub fn flags() -> [Arg; 2] {
    [
        flags::list("where", "key=value", {
            "Instead of names: the boards with this node metadata, such as room=attic or board=pico-w. May be given several times."
        }),
        flags::switch("all", "Instead of names: all boards."),
    ]
}

/// Creates the other ones, for a command that changes neither sites nor metadata.
pub fn more_flags() -> [Arg; 2] {
    [
        flags::text("site", "name", "Instead of names: the boards of this site."),
        flags::advanced(flags::list("node-meta", "key=value", "The same as -where.")),
    ]
}

impl Selection {
    /// Reads the arguments and the flags. `changes_meta`: the command is one in which `-node-meta` changes a board, and so does
    /// `-site` beside names.
    pub fn read(matches: &ArgMatches, changes_meta: bool) -> Result<Self, Error> {
        let filters: &[&str] = if changes_meta { &["where"] } else { &["where", "node-meta"] };
        let mut names = flags::values(matches, "args");
        if !names.is_empty() {
            let site: &[&str] = if changes_meta { &[] } else { &["site"] };
            if let Some(flag) = [filters, site, &["all"]].concat().into_iter().find(|flag| matches.contains_id(flag)) {
                return Err(format!("-{flag} selects boards, so it cannot be used with names").into());
            }
            let mut seen = HashSet::new();
            names.retain(|name| seen.insert(name.to_ascii_lowercase()));
            return Ok(Selection::Names(names));
        }
        let mut meta = Vec::new();
        for flag in filters {
            for text in flags::values(matches, flag) {
                let pair = text.split_once(['=', ':']).filter(|(key, _)| !key.is_empty());
                let (key, value) = pair.ok_or_else(|| format!("-{flag}={text}: write key=value, as in room=attic"))?;
                meta.push((key.to_owned(), value.to_owned()));
            }
        }
        let site = flags::site(matches)?.unwrap_or_default();
        match (flags::is_on(matches, "all"), site.is_empty() && meta.is_empty()) {
            (false, true) => Err("Missing NAME argument. -site, -where and -all select several boards".into()),
            (true, false) => {
                Err("-all cannot be used with another selection. To move boards to a site, name them".into())
            }
            _ => Ok(Selection::Matching { site, meta }),
        }
    }

    /// Returns the name, if the user has given exactly one.
    pub fn single(&self) -> Option<&String> {
        match self {
            Selection::Names(names) if names.len() == 1 => names.first(),
            _ => None,
        }
    }

    /// Whether the user has not named the boards.
    pub fn is_matching(&self) -> bool {
        matches!(self, Selection::Matching { .. })
    }

    /// Returns the names of the boards. Unless the user has given them, it prints them.
    pub fn resolve(
        &self,
        context: &mut Context<'_>,
        access: &Access,
        datacenter: Option<&str>,
    ) -> Result<Vec<String>, Error> {
        let (site, wanted) = match self {
            Selection::Names(names) => return Ok(names.clone()),
            Selection::Matching { site, meta } => (site, meta),
        };
        let is_selected = |meta: &Map<String>| {
            site::is_selected(Some(meta), site) && wanted.iter().all(|(key, value)| meta.get(key) == Some(value))
        };
        let snapshot =
            Snapshot::read(context, &access.client, datacenter).map_err(Error::request("reading", "the catalog"))?;
        let boards = snapshot.nodes.into_iter().filter(|node| NodeKind::of(&node.into()) == NodeKind::Board);
        let boards: BTreeMap<String, _> = boards.map(|node| (node.node.to_ascii_lowercase(), node)).collect();
        let selected = boards.values().filter(|node| is_selected(&node.meta.clone().unwrap_or_default()));
        let mut selected: Vec<String> = selected.map(|node| node.node.clone()).collect();
        selected.extend(without_nodes(access, |record| {
            !boards.contains_key(&record.name.to_ascii_lowercase()) && is_selected(&meta_of(record))
        }));
        if selected.is_empty() {
            return Err("The flags select no board. `device list` shows all boards".into());
        }
        selected.sort();
        context.say(&format!("Selected {}: {}", names::count(selected.len()), selected.join(", ")));
        Ok(selected)
    }
}

/// Returns the boards in service whose records are wanted. After `force-leave`, a board has no node, but its token still works.
fn without_nodes(access: &Access, is_wanted: impl Fn(&Record) -> bool) -> Vec<String> {
    let Some(store) = access.directory.as_deref().and_then(|path| Store::open(path).ok()) else { return Vec::new() };
    let records = store.names().unwrap_or_default().into_iter().filter_map(|name| store.read(&name).ok());
    let mut names: Vec<String> = records.filter(|it| it.is_admitted() && is_wanted(it)).map(|it| it.name).collect();
    // A record only learns of a removal in the web UI from the cluster.
    if !names.is_empty()
        && let Ok(mut registry) = Registry::read(access)
    {
        names.retain(|name| !registry.board(name).is_ok_and(|board| board.record.state == State::Removed));
    }
    names
}

/// Returns the metadata that the node of a board would have.
fn meta_of(record: &Record) -> Map<String> {
    let mut meta = record.settings.as_ref().map(|settings| settings.node_meta.clone()).unwrap_or_default();
    meta.extend(record.site.clone().map(|site| (site::META.to_owned(), site)));
    meta
}
