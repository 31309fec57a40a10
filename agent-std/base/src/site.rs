//! Sites: the networks in which boards stand, such as those of customers.
//!
//! An ACL role without rights binds a token to a site, so a board cannot choose its own. The role's name is a stored format.

use std::fmt;

use crate::{model::Map, name_case::same};

/// The key of the node metadata that shows a node's site.
pub const META: &str = "site";

const ROLE_PREFIX: &str = "lictor-site-";
const SELECTOR_PREFIX: &str = "site:";
/// Maximum length of a DNS label, in bytes.
const MAX_LEN: usize = 63;
/// With one of these, `NAME.service.SITE.site.consul` would be a name of Consul in the datacenter `site`.
const DNS_KEYWORDS: [&str; 6] = ["addr", "connect", "ingress", "node", "query", "service"];

/// A text that cannot be the name of a site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidSite;

/// Returns the site in the metadata of a node. It is empty if there is none. Sites ignore case.
pub fn of(meta: Option<&Map<String>>) -> &str {
    meta.and_then(|meta| meta.get(META)).map_or("", String::as_str)
}

/// Whether a node with this metadata is at the site `wanted`. An empty one selects all nodes.
pub fn is_selected(meta: Option<&Map<String>>, wanted: &str) -> bool {
    wanted.is_empty() || same(of(meta), wanted)
}

/// Returns what stands for a whole site where a silence has a node, or an alert has a check. This is a stored format. Older
/// servers read it as a name that nothing has, so they never silence more.
pub fn selector(site: &str) -> String {
    format!("{SELECTOR_PREFIX}{site}")
}

/// Reads a [`selector`].
pub fn of_selector(text: &str) -> Option<&str> {
    let (prefix, site) = text.split_at_checked(SELECTOR_PREFIX.len())?;
    (prefix.eq_ignore_ascii_case(SELECTOR_PREFIX) && !site.is_empty()).then_some(site)
}

/// Returns the name of the role that binds a token to `site`.
pub fn role_name(site: &str) -> String {
    format!("{ROLE_PREFIX}{site}")
}

/// Returns the site to which the role with this name binds a token. `None`: it is another role.
///
/// Role names ignore case, and somebody may have made the role by hand. So the result is not always what [`parse`] returns:
/// compare it without case. A misspelt site must still confine its boards.
pub fn of_role(role_name: &str) -> Option<&str> {
    let (prefix, site) = role_name.split_at_checked(ROLE_PREFIX.len())?;
    (prefix.eq_ignore_ascii_case(ROLE_PREFIX) && !site.is_empty()).then_some(site)
}

/// Returns the name of a site without surrounding white space, and in lower case.
///
/// # Errors
/// It is not one DNS label, or is a keyword of DNS names.
pub fn parse(given: &str) -> Result<String, InvalidSite> {
    let site = given.trim();
    let is_label = (1..=MAX_LEN).contains(&site.len())
        && site.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
        && !site.starts_with('-')
        && !site.ends_with('-')
        && !DNS_KEYWORDS.iter().any(|word| site.eq_ignore_ascii_case(word));
    if is_label { Ok(site.to_ascii_lowercase()) } else { Err(InvalidSite) }
}

impl fmt::Display for InvalidSite {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "a site is one DNS label: 1 to {MAX_LEN} letters, digits or hyphens, with no hyphen at either end"
        )?;
        write!(out, ", and none of the words {}", DNS_KEYWORDS.join(", "))
    }
}

impl std::error::Error for InvalidSite {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_site_is_one_label() {
        assert_eq!(parse(" Acme-2\n").as_deref(), Ok("acme-2"));
        assert_eq!(parse(&"a".repeat(63)), Ok("a".repeat(63)));
        for wrong in ["", " ", "-a", "a-", "a.b", "a_b", "Main Street 5", "köln", "Node", &"a".repeat(64)] {
            assert_eq!(parse(wrong), Err(InvalidSite), "{wrong}");
        }
    }

    #[test]
    fn a_role_names_its_site() {
        // As version 0.3.0 stores it. Never change this text.
        assert_eq!(role_name("acme"), "lictor-site-acme");
        assert_eq!(selector("acme"), "site:acme");
        assert_eq!(of_selector("Site:acme"), Some("acme"));
        assert_eq!(of_role("lictor-site-acme"), Some("acme"));
        assert_eq!(of_role("Lictor-Site-Acme_2"), Some("Acme_2"));
        for other in ["lictor-board", "lictor-site-", "lictor-siteé", ""] {
            assert_eq!(of_role(other), None, "{other}");
        }
    }
}
