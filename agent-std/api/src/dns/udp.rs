//! DNS over UDP. Each socket has one task, and look-ups have tasks of their own.

use std::{
    io,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering},
};

use agent_base::{
    log_seldom,
    long_work::{GivingWay, LONG},
    os::{QueriedAddress, ReplySocket},
};
use agent_core::dns::{Kind, Outcome, Transport};

use super::{Known, Shared, Source, asks_address, edns_version_and_flags, resolve, rng, servfail};

/// Largest UDP reply in bytes, whatever size a client advertises. Larger ones are split into fragments, which
/// networks lose.
pub(super) const MAX_UDP: usize = 4096;

/// Answers queries until the future is dropped.
pub(super) async fn worker<S: Source>(mut shared: Shared<S>, socket: Arc<ReplySocket>) {
    let mut rng = rng();
    // Any query fits, because it only contains one name and one or two additional records.
    let (mut buf, mut out) = (vec![0; MAX_UDP], vec![0; MAX_UDP]);
    let mut settings = shared.settings.borrow_and_update().clone();
    loop {
        let (len, from, asked) = match socket.receive(&mut buf).await {
            Ok(received) => received,
            // Some systems report here that a client has closed its port (ICMP). The socket itself still works.
            Err(error) if error.kind() == io::ErrorKind::ConnectionReset => continue,
            Err(error) => {
                log_seldom!(warn, "dns: receiving failed: {error}");
                tokio::task::yield_now().await;
                continue;
            }
        };
        shared.stats.queries.fetch_add(1, Ordering::Relaxed);
        if shared.settings.has_changed().unwrap_or(false) {
            settings = shared.settings.borrow_and_update().clone();
        }
        if !settings.admits(from.ip()) {
            continue;
        }
        let query = &buf[..len];
        let measured = agent_base::metrics::dns_query(query);
        let mut known = Known::default();
        let choice = rng.clone();
        let outcome = loop {
            // Choose the same instances in every round, because the look-ups were for their aliases.
            let choice = &mut choice.clone();
            let outcome = settings.with_rules(|rules| {
                edns_version_and_flags::respond(rules, &known, query, Transport::Udp, choice, &mut out)
            });
            // Look-ups of which the answer is known need no task.
            match outcome {
                Outcome::Ask(lookup) => match shared.source.recent(&lookup) {
                    // Questions about a large service would keep this thread from everything else if there are many.
                    Some(rows) if rows.as_ref().is_none_or(|rows| rows.len() < LONG) => {
                        known.learn(lookup, rows, asks_address(query), &mut rng);
                    }
                    _ => break Outcome::Ask(lookup),
                },
                other => break other,
            }
        };
        let _ = rng.next_u32();
        match outcome {
            Outcome::Reply(len) => send(&shared, &socket, &out[..len], from, asked),
            Outcome::Drop => {}
            Outcome::Ask(_) | Outcome::Recurse => {
                let is_ours = matches!(&outcome, Outcome::Ask(lookup) if lookup.kind() != Kind::Reverse);
                let slots = if is_ours { &shared.slots } else { &shared.outside };
                let Ok(slot) = slots.clone().try_acquire_owned() else {
                    shared.stats.busy.fetch_add(1, Ordering::Relaxed);
                    if let Some(reply) = servfail(&settings, query, Vec::new()) {
                        send(&shared, &socket, &reply, from, asked);
                    }
                    continue;
                };
                let (shared, settings, socket, query) =
                    (shared.clone(), settings.clone(), socket.clone(), query.to_vec());
                tokio::spawn(async move {
                    let (_slot, _measured) = (slot, measured);
                    let reply = resolve(&*shared.source, &settings, &shared.stats, &query, Transport::Udp, from.ip());
                    if let Some(reply) = GivingWay::new(Box::pin(reply)).await {
                        send(&shared, &socket, &reply, from, asked);
                    }
                });
            }
        }
    }
}

/// Sends a reply without waiting. If the socket does not accept it, the client has to ask again.
fn send<S>(shared: &Shared<S>, socket: &ReplySocket, reply: &[u8], to: SocketAddr, asked: QueriedAddress) {
    if socket.try_send(reply, to, asked).is_err() {
        shared.stats.dropped.fetch_add(1, Ordering::Relaxed);
    }
}
