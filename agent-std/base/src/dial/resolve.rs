//! Finds the addresses of a host name: with the system's resolver or the built-in one, and for `NAME.local` also by
//! multicast DNS.

use std::{
    env,
    io::{self, ErrorKind},
    net::SocketAddr,
    pin::pin,
    sync::LazyLock,
    time::Duration,
};

use tokio::{
    sync::mpsc,
    time::{Instant, timeout, timeout_at},
};

use super::{Early, Found, Late, TIMED_OUT, builtin, hosts, literal, mdns, order, share_of, system};
use crate::os::{NEEDS_BUILTIN_RESOLVER, RESOLV_CONF};

/// The environment variable that selects the resolver.
const VARIABLE: &str = "LICTOR_RESOLVER";
/// How long a device may take to answer for a `.local` name that a DNS server knows, too. It is enough for a query from
/// port 5353 to a device whose radio sleeps between beacons.
const MULTICAST_HEAD_START: Duration = Duration::from_millis(600);

static RESOLVER: LazyLock<Result<Resolver, String>> =
    LazyLock::new(|| Resolver::named(&env::var_os(VARIABLE).unwrap_or_default().to_string_lossy()));

/// Splits `host:port`. An IPv6 address keeps its brackets.
///
/// # Errors
/// The port is missing or invalid.
pub fn host_and_port(address: &str) -> io::Result<(&str, u16)> {
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    parts.ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, format!("address {address}: missing or invalid port")))
}

/// Returns at least one address of `host`, the preferred one first. `host` is a name or an IP address, with or without
/// brackets. An IPv6 address may have a zone, as in `fe80::1%eth0`.
///
/// # Errors
/// Always of the kind [`ErrorKind::NotFound`]. The text has the name and the cause.
pub async fn resolve(host: &str, port: u16, deadline: Instant) -> io::Result<Vec<SocketAddr>> {
    let (found, late) = in_two_parts(host, port, deadline).await?;
    match late {
        Some(late) if !found.iter().copied().any(order::has_route) => Ok(order::sorted([found, late.await].concat())),
        _ => Ok(found),
    }
}

/// Like [`resolve`]. If the answer for one family is late, it returns the other's addresses, and the rest of the lookup.
pub(super) async fn in_two_parts(
    host: &str,
    port: u16,
    deadline: Instant,
) -> io::Result<(Vec<SocketAddr>, Option<Late<'_>>)> {
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let failed = |why| io::Error::new(ErrorKind::NotFound, format!("lookup {host}: {why}"));
    if let Some(address) = literal::parse(host) {
        return Ok((with_port(vec![address.map_err(failed)?], port), None));
    }
    let (sender, mut receiver) = mpsc::channel(1);
    // Boxed, so that the futures of all other connections stay small.
    let mut lookup = Box::pin(look_up(host, sender, deadline));
    let early = tokio::select! {
        biased;
        found = &mut lookup => return Ok((with_port(found.map_err(failed)?, port), None)),
        Some(early) = receiver.recv() => early,
    };
    let found = with_port(early.clone(), port);
    let late = async move {
        let mut further = lookup.await.unwrap_or_default();
        further.retain(|address| !early.contains(address));
        with_port(further, port)
    };
    Ok((found, Some(Box::pin(late))))
}

fn with_port(mut addresses: Vec<SocketAddr>, port: u16) -> Vec<SocketAddr> {
    addresses.iter_mut().for_each(|address| address.set_port(port));
    addresses
}

/// Who reads the hosts file and queries DNS servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resolver {
    /// The C library, which follows `nsswitch.conf`.
    System,
    /// Our own, with the path of its `resolv.conf`.
    Builtin(&'static str),
}

impl Resolver {
    /// Reads the value of [`VARIABLE`].
    fn named(name: &str) -> Result<Self, String> {
        match name {
            "system" => Ok(Resolver::System),
            "" if !NEEDS_BUILTIN_RESOLVER => Ok(Resolver::System),
            "" | "builtin" => {
                RESOLV_CONF.map(Resolver::Builtin).ok_or_else(|| format!("{VARIABLE}=builtin needs /etc/resolv.conf"))
            }
            _ => Err(format!("{VARIABLE} is {name:?}: write builtin or system")),
        }
    }

    /// The caller ends the wait at `deadline`.
    async fn look_up(self, host: &str, early: Early, deadline: Instant) -> Found {
        match self {
            Resolver::System => system::look_up(host).await,
            Resolver::Builtin(resolv_conf) => builtin::look_up(host, resolv_conf, early, deadline).await,
        }
    }
}

async fn look_up(host: &str, early: Early, deadline: Instant) -> Found {
    let resolver = RESOLVER.clone()?;
    let unicast = resolver.look_up(host, early, deadline);
    if is_link_local(host) {
        return link_local(host, unicast, deadline).await;
    }
    timeout_at(deadline, unicast).await.unwrap_or_else(|_| Err(TIMED_OUT.to_owned()))
}

/// Whether `host` is one label and `.local` (RFC 6762 §3). Longer names belong to unicast domains such as
/// `cluster.local`, for which a neighbour must not be able to answer.
fn is_link_local(host: &str) -> bool {
    let host = host.strip_suffix('.').unwrap_or(host);
    host.split_once('.').is_some_and(|(_, domain)| domain.eq_ignore_ascii_case("local"))
}

/// Tries the hosts file, then multicast DNS, then `unicast`.
async fn link_local(host: &str, unicast: impl Future<Output = Found>, deadline: Instant) -> Found {
    if let Some(found) = timeout_at(deadline, hosts::find(host)).await.map_err(|_| TIMED_OUT)?? {
        return Ok(found);
    }
    let query = mdns::query(host, deadline);
    // A name that only a DNS server knows must not wait for each new attempt.
    let head_start = if query.is_retry() { Duration::ZERO } else { share_of(deadline, 2).min(MULTICAST_HEAD_START) };
    let found = timeout_at(deadline, prefer(query.clone().result(), unicast, head_start)).await;
    found.unwrap_or_else(|_| Err(query.failure()))
}

/// Returns the addresses from `multicast`, unless it fails or `unicast` has some when the head start is over. Some DNS
/// servers have an address for every name.
async fn prefer(
    multicast: impl Future<Output = Found>,
    unicast: impl Future<Output = Found>,
    head_start: Duration,
) -> Found {
    let mut multicast = pin!(multicast);
    let mut unicast = pin!(unicast);
    let result = match timeout(head_start, &mut multicast).await {
        Ok(result) => result,
        Err(_) => tokio::select! {
            biased;
            result = &mut multicast => result,
            result = &mut unicast => return if result.is_ok() { result } else { multicast.await },
        },
    };
    match result {
        Ok(found) => Ok(found),
        Err(why) => unicast.await.or(Err(why)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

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
        for (address, wanted) in [
            ("127.0.0.1:80", "127.0.0.1:80"),
            ("[::1]:80", "[::1]:80"),
            ("::1:80", "[::1]:80"),
            ("[fe80::1%7]:80", "[fe80::1%7]:80"),
        ] {
            let (host, port) = host_and_port(address).unwrap();
            assert_eq!(resolve(host, port, Instant::now()).await.unwrap(), [wanted.parse().unwrap()]);
        }
        assert_eq!(host_and_port("[::1]").unwrap_err().to_string(), "address [::1]: missing or invalid port");
    }

    #[test]
    fn an_unknown_resolver_is_refused() {
        assert_eq!(Resolver::named("system"), Ok(Resolver::System));
        assert_eq!(Resolver::named("go").unwrap_err(), r#"LICTOR_RESOLVER is "go": write builtin or system"#);
    }

    #[tokio::test(start_paused = true)]
    async fn multicast_has_a_head_start_over_unicast() {
        let answer = async |(delay_ms, port): (u64, u16)| {
            sleep(Duration::from_millis(delay_ms)).await;
            if port == 0 { Err(delay_ms.to_string()) } else { Ok(vec![([127, 0, 0, 1], port).into()]) }
        };
        // Each has a delay and a port, which is 0 for a failure.
        for (multicast, unicast, wanted, after_ms) in [
            ((500, 1), (0, 2), Ok(1), 500),
            ((3000, 0), (10, 2), Ok(2), 610),
            ((0, 0), (10, 2), Ok(2), 10),
            ((2000, 1), (10, 0), Ok(1), 2000),
            ((2000, 1), (9000, 2), Ok(1), 2000),
            ((3000, 0), (10, 0), Err("3000".to_owned()), 3000),
        ] {
            let start = Instant::now();
            let found = prefer(answer(multicast), answer(unicast), MULTICAST_HEAD_START).await;
            assert_eq!((found.map(|found| found[0].port()), start.elapsed().as_millis()), (wanted, after_ms));
        }
    }
}
