//! Finds the addresses of a host name: with the system's resolver, and for `NAME.local` also by multicast DNS, which
//! the resolver of a static program lacks.

use std::{
    io::{self, ErrorKind},
    net::{SocketAddr, ToSocketAddrs as _},
    pin::pin,
    thread,
    time::Duration,
};

use tokio::{
    net::lookup_host,
    sync::oneshot,
    time::{Instant, timeout, timeout_at},
};

use super::mdns;
use crate::os::is_dns_failure;

/// Head start of the system's resolver over multicast DNS. It is enough for `/etc/hosts` and a nearby DNS server.
const HEAD_START: Duration = Duration::from_millis(250);

/// Splits `host:port`. An IPv6 address keeps its brackets.
///
/// # Errors
/// The port is missing or invalid.
pub fn host_and_port(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, format!("address {address}: missing or invalid port")))
}

/// Returns at least one address of `host`, the preferred one first. `host` is a name or an IP address, with or without
/// brackets.
///
/// # Errors
/// Always of the kind [`ErrorKind::NotFound`]. The text has the name and the cause.
pub async fn resolve(host: &str, port: u16, deadline: Instant) -> io::Result<Vec<SocketAddr>> {
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Ok(ip) = host.parse() {
        return Ok(vec![SocketAddr::new(ip, port)]);
    }
    let found = if is_link_local(host) {
        // Boxed, so that the futures of all other connections stay small.
        let found = timeout_at(deadline, Box::pin(link_local(host))).await;
        found.unwrap_or_else(|_| Err(mdns::NO_ANSWER.to_owned()))
    } else {
        timeout_at(deadline, lookup_host((host, 0))).await.map_or_else(|_| Err("i/o timeout".to_owned()), explained)
    };
    let mut found = found.map_err(|why| io::Error::new(ErrorKind::NotFound, format!("lookup {host}: {why}")))?;
    found.iter_mut().for_each(|address| address.set_port(port));
    Ok(found)
}

/// Whether `host` is one label and `.local` (RFC 6762 §3). Longer names belong to unicast domains such as
/// `cluster.local`, for which a neighbour must not be able to answer.
fn is_link_local(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    host.split_once('.').is_some_and(|(_, domain)| domain.eq_ignore_ascii_case("local"))
}

/// Queries the system's resolver, and also multicast DNS if that fails or is slow. The first addresses win.
async fn link_local(host: &str) -> Result<Vec<SocketAddr>, String> {
    if let Some(found) = mdns::cached(host) {
        return Ok(found);
    }
    // A runtime waits for its blocking tasks when it ends, so there a silent DNS server would delay a command's exit.
    let ((sender, receiver), name) = (oneshot::channel(), host.to_owned());
    let lookup = move || drop(sender.send(explained((name.as_str(), 0).to_socket_addrs())));
    thread::Builder::new().spawn(lookup).map_err(|error| error.to_string())?;
    let mut system = pin!(async { receiver.await.ok()?.ok() });
    let mut multicast = pin!(mdns::query(host));
    let found = match timeout(HEAD_START, &mut system).await {
        Ok(found) => found,
        Err(_) => tokio::select! {
            found = &mut system => found,
            found = &mut multicast => return match found {
                Ok(found) => Ok(found),
                Err(why) => system.await.ok_or(why),
            },
        },
    };
    match found {
        Some(found) => Ok(found),
        None => multicast.await,
    }
}

/// Returns the addresses from the system's resolver, or why there are none.
fn explained(found: io::Result<impl Iterator<Item = SocketAddr>>) -> Result<Vec<SocketAddr>, String> {
    match found.map(Vec::from_iter) {
        Ok(found) if !found.is_empty() => Ok(found),
        Err(error) if is_dns_failure(&error) => Err(format!("DNS is not available ({error})")),
        _ => Err("no such host".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_label_under_local_is_multicast() {
        for host in ["pi.local", "Pi.LOCAL."] {
            assert!(is_link_local(host), "{host}");
        }
        for host in ["db.default.svc.cluster.local", "dc.corp.local", "local", "pi.local.example", "pi.nonlocal"] {
            assert!(!is_link_local(host), "{host}");
        }
    }

    #[tokio::test]
    async fn ip_addresses_need_no_lookup() {
        for (address, wanted) in [("127.0.0.1:80", "127.0.0.1:80"), ("[::1]:80", "[::1]:80"), ("::1:80", "[::1]:80")] {
            let (host, port) = host_and_port(address).unwrap();
            assert_eq!(resolve(host, port, Instant::now()).await.unwrap(), [wanted.parse().unwrap()]);
        }
        assert_eq!(host_and_port("[::1]").unwrap_err().to_string(), "address [::1]: missing or invalid port");
    }
}
