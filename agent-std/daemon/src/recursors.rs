//! Resolves the names of DNS servers in the setting `recursors`. This is repeated from time to time, because
//! addresses change.

use std::{collections::HashMap, net::SocketAddr, sync::Arc, time::Duration};

use agent_base::dial;
use agent_config::Recursor;
use tokio::time::{Instant, timeout};

use super::local::Local;

/// Time until we look up a name again after it was found.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Time until we look up a name again after it was not found.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
/// Timeout for a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// The last address of each name and port.
type Known = HashMap<(String, u16), SocketAddr>;

/// Tells the DNS server the addresses of all recursors, and keeps them up to date for as long as the agent runs.
pub(super) async fn follow(local: Arc<Local>) {
    let mut settings = local.settings();
    let mut known = Known::new();
    loop {
        let (recursors, mut addresses) = {
            let current = settings.borrow_and_update();
            (current.recursors.clone(), current.recursors.iter().filter_map(Recursor::address).collect())
        };
        let mut wait = Duration::MAX;
        if recursors.iter().any(|recursor| matches!(recursor, Recursor::Name(..))) {
            let (found, all) = look_up(&recursors, &mut known).await;
            addresses = found;
            wait = if all { REFRESH_INTERVAL } else { RETRY_INTERVAL };
        }
        // This is needed even if there are no names: a reload may have removed them during the last lookup, and the
        // result of that lookup is then still in use.
        local.use_recursors(addresses);
        // Wait for new settings or for the time of the next lookup. The settings have no sender any more if the agent
        // is stopping.
        if let Ok(Err(_)) = timeout(wait, settings.changed()).await {
            return;
        }
    }
}

/// Returns the addresses in the order of the settings, and whether every name was found. A name that is not found now
/// keeps its last address.
async fn look_up(recursors: &[Recursor], known: &mut Known) -> (Vec<SocketAddr>, bool) {
    let (mut found, mut all) = (Vec::new(), true);
    for recursor in recursors {
        let (name, port) = match recursor {
            Recursor::Address(address) => {
                found.push(*address);
                continue;
            }
            Recursor::Name(name, port) => (name.as_str(), *port),
        };
        let why = match dial::resolve(name, port, Instant::now() + LOOKUP_TIMEOUT).await {
            // One address for each name is enough. If it does not answer, the next recursor is asked.
            Ok(addresses) => {
                known.insert((name.to_owned(), port), addresses[0]);
                found.push(addresses[0]);
                continue;
            }
            Err(error) => error,
        };
        all = false;
        match known.get(&(name.to_owned(), port)) {
            Some(last) => {
                log::warn!("recursors: {name} is still queried at {last}, its last address: {why}");
                found.push(*last);
            }
            None => log::warn!("recursors: {name} is not queried until its address is known: {why}"),
        }
    }
    (found, all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn names_get_addresses_and_keep_their_place() {
        let name = |name: &str, port| Recursor::Name(name.to_owned(), port);
        let last = ([10, 0, 0, 2], 53).into();
        let mut known = Known::new();
        let (found, all) = look_up(&[name("localhost", 5353), Recursor::Address(last)], &mut known).await;
        assert!(all && found.len() == 2 && found[0].ip().is_loopback() && found[0].port() == 5353, "{found:?}");
        assert_eq!(found[1], last);
        assert_eq!(known[&("localhost".to_owned(), 5353)], found[0]);
    }

    #[tokio::test]
    async fn a_name_that_is_not_found_any_more_keeps_its_address() {
        // The system refuses this name without asking any server.
        let lost = Recursor::Name("lost\0".to_owned(), 53);
        let address = ([10, 0, 0, 3], 53).into();
        let mut known = Known::new();
        assert_eq!(look_up(std::slice::from_ref(&lost), &mut known).await, (Vec::new(), false));
        known.insert(("lost\0".to_owned(), 53), address);
        assert_eq!(look_up(&[lost], &mut known).await, (vec![address], false));
    }
}
