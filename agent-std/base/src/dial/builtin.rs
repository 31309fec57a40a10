//! The resolver of the static program. It follows the rules of glibc and Go: the hosts file, and then each name of the
//! search list, at each server in turn, for each address family on its own. Nothing is cached.

mod exchange;
mod resolv_conf;
#[cfg(test)]
mod tests;

use std::{
    future::poll_fn,
    net::{IpAddr, SocketAddr},
    pin::{Pin, pin},
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicUsize, Ordering},
    },
    task::Poll,
    time::Duration,
};

use hickory_proto::{
    op::Query,
    rr::{Name, RecordType},
};
use tokio::time::{Instant, sleep, timeout};
use url::Host;

use self::{
    exchange::{Answer, Failure},
    resolv_conf::Config,
};
use super::{Early, Found, NO_SUCH_HOST, files, hosts, order, share_of};
use crate::{os::host_name, sync::lock};

/// How long IPv4 addresses are held back for IPv6 addresses. Some servers and firewalls drop all queries for those.
const WAIT_FOR_IPV6: Duration = Duration::from_millis(500);

/// Counts the lookups, for `options rotate`.
static TURN: AtomicUsize = AtomicUsize::new(0);

/// Returns the addresses of `host`. The caller ends the wait at `deadline`.
pub(super) async fn look_up(host: &str, resolv_conf: &str, early: Early, deadline: Instant) -> Found {
    // The C libraries and curl also know forms such as `127.1`.
    if let Ok(Host::Ipv4(ip)) = Host::parse(host) {
        return Ok(vec![(ip, 0).into()]);
    }
    if let Some(found) = hosts::find(host).await? {
        return Ok(found);
    }
    let mut config = files::read(resolv_conf.into(), |file| Config::read(file, &host_name())).await?;
    config.rotate(TURN.fetch_add(1, Ordering::Relaxed));
    let exchange = |server, query| exchange::ask(server, query, &config);
    let found = Lookup::new(&config, exchange, early, deadline).search(host).await?;
    Ok(sorted(&found))
}

fn sorted(found: &[IpAddr]) -> Vec<SocketAddr> {
    order::sorted(found.iter().map(|&ip| SocketAddr::new(ip, 0)).collect())
}

/// One lookup in DNS. `exchange` sends a query to a server.
struct Lookup<'a, E> {
    config: &'a Config,
    exchange: E,
    early: Early,
    deadline: Instant,
    /// The servers that have left a query of this type unanswered. For further names of the search list, they come last.
    silent: Mutex<Vec<(SocketAddr, RecordType)>>,
}

impl<'a, E: Fn(SocketAddr, Query) -> F, F: Future<Output = Answer>> Lookup<'a, E> {
    fn new(config: &'a Config, exchange: E, early: Early, deadline: Instant) -> Self {
        Lookup { config, exchange, early, deadline, silent: Mutex::default() }
    }

    /// Returns the addresses of the first name of the search list that has some.
    async fn search(&self, host: &str) -> Result<Vec<IpAddr>, String> {
        let mut failure = None;
        let names = Vec::from_iter(self.config.names_for(host));
        for (number, name) in (1..).zip(&names) {
            // After a denial, an answer that is missing must leave time for the other names.
            let doubt = (number < names.len()).then(|| share_of(self.deadline, 4));
            match self.both_families(name, doubt).await {
                Ok(found) if found.is_empty() => {}
                Ok(found) => return Ok(found),
                // A server without an uplink refuses all names but its own, which may come later in the list.
                Err(why) => failure = failure.or(Some(why)),
            }
        }
        Err(failure.map_or_else(|| NO_SUCH_HOST.to_owned(), |failure| failure.to_string()))
    }

    /// An error of one family only counts if the other has no address. `doubt` limits the wait for an answer that could
    /// contradict a denial.
    async fn both_families(&self, name: &Name, doubt: Option<Duration>) -> Answer {
        let mut ipv4 = pin!(self.ask_servers(name, RecordType::A, doubt));
        if !self.config.asks_for_ipv6 {
            return ipv4.await;
        }
        let mut ipv6 = pin!(self.ask_servers(name, RecordType::AAAA, doubt));
        let (ipv4, ipv6) = tokio::select! {
            biased;
            first = &mut ipv4 => {
                let second = match doubt.filter(|_| first.as_ref().is_ok_and(Vec::is_empty)) {
                    Some(limit) => timeout(limit, ipv6).await.unwrap_or(Err(Failure::Timeout)),
                    None => self.after(&first, ipv6, WAIT_FOR_IPV6).await,
                };
                (first, second)
            }
            // IPv4 gets more time, because many machines reach no IPv6 address.
            first = &mut ipv6, if self.config.asks_in_parallel => (self.after(&first, ipv4, Duration::MAX).await, first),
        };
        match (ipv4, ipv6) {
            (Ok(ipv4), Ok(ipv6)) => Ok([ipv4, ipv6].concat()),
            (Ok(found), Err(_)) | (Err(_), Ok(found)) if !found.is_empty() => Ok(found),
            (Err(failure), _) | (_, Err(failure)) => Err(failure),
        }
    }

    /// Waits for the second family. If the first has addresses, the caller gets them after `limit`, or sooner to leave it
    /// time to connect.
    async fn after(&self, first: &Answer, second: impl Future<Output = Answer>, limit: Duration) -> Answer {
        let mut second = pin!(second);
        if let Ok(found) = first
            && !found.is_empty()
        {
            if let Ok(answer) = timeout(share_of(self.deadline, 2).min(limit), &mut second).await {
                return answer;
            }
            // There is room, because the search ends with the first name that has addresses.
            let _ = self.early.try_send(sorted(found));
        }
        second.await
    }

    /// Asks the servers in their order, until one has an answer.
    ///
    /// If the deadline is too near to wait for a server's timeout, the next one is asked sooner. Its addresses count at
    /// once. But its "no such name" waits for the earlier servers, which may know more names.
    async fn ask_servers(&self, name: &Name, kind: RecordType, doubt: Option<Duration>) -> Answer {
        let Config { servers, attempts, timeout: limit, .. } = self.config;
        let patience = share_of(self.deadline, servers.len().max(2)).min(*limit);
        let mut servers = servers.to_vec();
        servers.sort_by_key(|server| self.silent().contains(&(*server, kind)));
        let mut waiting = servers.iter().copied().enumerate().cycle().take(servers.len() * attempts);
        // Each has the position of its server.
        let mut running: Vec<(usize, Pin<Box<_>>)> = Vec::new();
        let mut failure = Failure::Timeout;
        let mut is_unknown = false;
        loop {
            let next = waiting.next().filter(|_| !is_unknown);
            if let Some((position, server)) = next {
                let answer = (self.exchange)(server, Query::query(name.clone(), kind));
                running.push((position, Box::pin(timeout(*limit, answer))));
            }
            if running.is_empty() {
                return if is_unknown { Ok(Vec::new()) } else { Err(failure) };
            }
            let ended = poll_fn(|cx| {
                let attempts = running.iter_mut().enumerate();
                let mut polls = attempts.map(|(at, (_, answer))| answer.as_mut().poll(cx).map(|answer| (at, answer)));
                polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
            });
            let (at, answer) = tokio::select! {
                biased;
                ended = ended => ended,
                () = sleep(patience), if next.is_some() && patience < *limit => continue,
                () = sleep(doubt.unwrap_or_default()), if is_unknown && doubt.is_some() => {
                    self.silent().extend(running.iter().map(|(position, _)| (servers[*position], kind)));
                    return Ok(Vec::new());
                }
            };
            let (position, _) = running.remove(at);
            if answer.is_err() {
                self.silent().push((servers[position], kind));
            }
            match answer.unwrap_or(Err(Failure::Timeout)) {
                Ok(found) if found.is_empty() => {
                    is_unknown = true;
                    running.retain(|(other, _)| *other < position);
                }
                Ok(found) => return Ok(found),
                // The order of failures must not matter, because each new output of a check is a write to the catalog.
                Err(why) => failure = failure.min(why),
            }
        }
    }

    fn silent(&self) -> MutexGuard<'_, Vec<(SocketAddr, RecordType)>> {
        lock(&self.silent)
    }
}
