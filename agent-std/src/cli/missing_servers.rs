//! Names the servers that are missing. An agent knows only the address of a server that has never joined, but the folder
//! of `cluster create` has its name.

use std::path::Path;

use agent_health::{ExpectedServers, ServerName};

use super::{cluster::folder, members::printable};

/// The endpoint that lists the servers. Older agents do not have it.
pub(super) const PATH: &str = "/v1/internal/ui/list/expected-servers";

/// Says which servers are here and which are missing, or returns `None` if none is missing. `folder` need not exist, and
/// is only used if it has a server that is here.
pub(super) fn describe(servers: &ExpectedServers, folder: &Path) -> Option<String> {
    servers.shortage()?;
    let mut servers = servers.clone();
    let mut known = folder::configs(folder).unwrap_or_default();
    known.retain(|config| config.is_server());
    let name =
        |config: &folder::Config| Some(ServerName { name: config.name.clone(), address: config.address?.to_string() });
    let is_in = |list: &[ServerName], one: &ServerName| list.iter().any(|other| other.address == one.address);
    if known.iter().filter_map(name).any(|one| is_in(&servers.found, &one)) {
        for config in &known {
            let Some(one) = name(config) else { continue };
            let is_wanted = config.bootstrap_expect() == Some(servers.expected as u64)
                && servers.found.len() + servers.missing.len() < servers.expected;
            let mut all = servers.found.iter_mut().chain(&mut servers.missing);
            match all.find(|server| server.address == one.address) {
                Some(server) if server.name.is_empty() => *server = one,
                None if is_wanted => servers.missing.push(one),
                _ => {}
            }
        }
    }
    let advice = "Start them, and check their retry_join, their gossip key, and port 8301 for TCP and UDP";
    Some(printable(&format!("{}. {advice}", servers.shortage()?)))
}

/// Warns of servers that still have the settings of a cluster with one server.
pub(super) fn bootstrap_warning(servers: &ExpectedServers) -> Option<String> {
    (servers.found.len() > 1 && !servers.bootstrapping.is_empty()).then(|| {
        format!(
            "Warning: with bootstrap or bootstrap_expect = 1, a server that loses its data starts a second cluster. \
             Update the config file at {}, and restart it",
            printable(&servers.bootstrapping.join(", "))
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_among_others_must_not_bootstrap() {
        let warning = |count| {
            let (found, bootstrapping) = (vec![ServerName::default(); count], vec!["10.0.0.1".to_owned()]);
            bootstrap_warning(&ExpectedServers { found, bootstrapping, ..ExpectedServers::default() })
        };
        assert_eq!(warning(1), None);
        assert!(warning(3).unwrap().contains("at 10.0.0.1,"));
    }
}
