//! The site of a board: what the user asks for, and the copy in the board's image.
//!
//! Only the role of the token counts. The copy keeps a board at its site if the image is all that is left.

use std::collections::BTreeMap;

use agent_base::{
    feature::Feature,
    site::{self, META},
};
use agent_embedded::provision::{NodeMeta, Settings};

use crate::cli::member::Member;

/// Precedes the site in an image, to tell it from a label with the same key. The leader replaces the value. This is a stored
/// format.
const BOUND: &str = "@";

/// What the user has said about the site of a board.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Wanted {
    /// Nothing, so the board keeps the site that it has.
    #[default]
    Unchanged,
    Site(String),
    NoSite,
}

/// What an image says about the site of its board.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recorded {
    Site(String),
    /// The board has a site whose name did not fit.
    Unnamed,
    /// The node metadata is full, so the board may have a site or not.
    Unknown,
    NoSite,
}

impl Wanted {
    /// Returns the site that a board with the `present` one is to have.
    pub fn or(&self, present: Option<String>) -> Option<String> {
        match self {
            Wanted::Unchanged => present,
            Wanted::Site(site) => Some(site.clone()),
            Wanted::NoSite => None,
        }
    }

    /// Adds a board's cell in the column `site` to the flags.
    ///
    /// # Errors
    /// The cell is invalid, or contradicts the flags.
    pub fn with_cell(&self, cell: Option<&str>) -> Result<Self, String> {
        let Some(cell) = cell else { return Ok(self.clone()) };
        let own = site::parse(cell).map(Wanted::Site).map_err(|why| {
            format!("the site {cell:?}: {why}. If the column is only a note, give it another name, such as location")
        })?;
        if *self != Wanted::Unchanged && *self != own {
            return Err(format!("the site {cell:?} contradicts -site or -no-site: remove the flag, or the cell"));
        }
        Ok(own)
    }
}

impl Recorded {
    /// Reads the node metadata of an image.
    pub fn of(settings: &Settings<'_>) -> Self {
        let meta = || settings.node_meta();
        match meta().find(|(key, _)| *key == META).map(|(_, value)| value.strip_prefix(BOUND)) {
            Some(Some("")) => Recorded::Unnamed,
            Some(Some(name)) => site::parse(name).map_or(Recorded::NoSite, Recorded::Site),
            // A label.
            Some(None) => Recorded::NoSite,
            None if fits(meta(), "") => Recorded::NoSite,
            None => Recorded::Unknown,
        }
    }
}

/// Adds a site to the node metadata of an image. Returns whether its name fits.
///
/// # Errors
/// The metadata names another site.
pub fn record(meta: &mut BTreeMap<String, String>, name: &str) -> Result<bool, String> {
    if let Some(label) = meta.remove(META).filter(|label| !label.trim().eq_ignore_ascii_case(name)) {
        return Err(format!(
            "the node metadata {META} is {label:?}, but the board's site is {name}. Remove that key, and choose the site \
             with -site or -no-site"
        ));
    }
    let pairs = || meta.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    let value = [name, ""].into_iter().find(|value| fits(pairs(), value));
    meta.extend(value.map(|value| (META.to_owned(), format!("{BOUND}{value}"))));
    Ok(value == Some(name))
}

/// Checks the node metadata that a user has given.
///
/// # Errors
/// A label looks like the copy of a site, so a restore would bind the board.
pub fn check_label(meta: &BTreeMap<String, String>) -> Result<(), String> {
    match meta.get(META) {
        Some(label) if label.starts_with(BOUND) => {
            Err(format!("the node metadata {META} may not begin with {BOUND}. Choose the site with -site instead"))
        }
        _ => Ok(()),
    }
}

/// Checks that all servers know sites, because a board may connect to each.
///
/// # Errors
/// One does not, and would show a board all sites.
pub fn check_servers(members: &[Member]) -> Result<(), String> {
    let mut servers = members.iter().filter(|member| member.is_server() && !member.has_left());
    servers.try_for_each(|server| Feature::SITES.require(&server.name, server.peer()))
}

/// Whether an image has room for a site beside this metadata.
fn fits<'a>(meta: impl Iterator<Item = (&'a str, &'a str)>, name: &str) -> bool {
    let lengths: Vec<usize> = meta.map(|(key, value)| key.len() + value.len()).collect();
    lengths.len() < NodeMeta::MAX_PAIRS
        && lengths.iter().sum::<usize>() + META.len() + BOUND.len() + name.len() <= NodeMeta::MAX_TEXT
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{super::node_meta, *};

    #[test]
    fn an_image_never_denies_the_site_of_its_board() {
        let recorded = |meta: serde_json::Value| {
            let mut meta = serde_json::from_value(meta).unwrap();
            let fits = record(&mut meta, "acme").unwrap();
            let registrations = &node_meta::encode(&meta).unwrap();
            (fits, Recorded::of(&Settings { registrations, ..Settings::default() }))
        };
        let acme = (true, Recorded::Site("acme".to_owned()));
        assert_eq!(recorded(json!({})), acme);
        assert_eq!(recorded(json!({"a": "", "b": "", "c": "", "site": "Acme"})), acme);
        assert_eq!(recorded(json!({"a": "x".repeat(70)})), acme);
        assert_eq!(recorded(json!({"a": "x".repeat(71)})), (false, Recorded::Unnamed));
        assert_eq!(recorded(json!({"a": "x".repeat(75)})), (false, Recorded::Unknown));
        assert_eq!(recorded(json!({"a": "", "b": "", "c": "", "d": ""})), (false, Recorded::Unknown));
        assert_eq!(Recorded::of(&Settings::default()), Recorded::NoSite);
    }

    /// As versions 0.3.0 and 0.2.0 store them. Never change these texts.
    #[test]
    fn a_stored_site_differs_from_a_label() {
        for (value, wanted) in [
            ("@acme", Recorded::Site("acme".to_owned())),
            ("@", Recorded::Unnamed),
            ("acme", Recorded::NoSite),
            ("", Recorded::NoSite),
        ] {
            let registrations = &node_meta::encode(&[("site".to_owned(), value.to_owned())].into()).unwrap();
            assert_eq!(Recorded::of(&Settings { registrations, ..Settings::default() }), wanted);
        }
    }

    #[test]
    fn an_older_server_is_named() {
        let server = |build: &str| {
            let tags = json!({"role": "consul", "build": build});
            let member = json!({"Name": "server-2", "Addr": "10.0.0.1", "Port": 1, "Status": 1, "Tags": tags});
            check_servers(&[serde_json::from_value(member).unwrap()])
        };
        assert_eq!(server("1.8.7:lictor-0.3.0+later"), Ok(()));
        for old in ["1.8.7:lictor-0.2.0+later", "1.20.1:abc"] {
            assert!(server(old).unwrap_err().contains("\"server-2\" does not support sites"), "{old}");
        }
    }
}
