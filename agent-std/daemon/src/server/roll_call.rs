//! Finds all failed members at once after a large outage, such as that of a switch.
//!
//! Each member probes one other at a time, and more slowly while its probes fail. So three servers need ten minutes to
//! find 200 failed boards, and DNS returns those meanwhile. If several of its probes have failed, a server therefore pings
//! all members, and suspects those that never answer. They can refute that, like any suspicion.

use std::{
    collections::{HashSet, VecDeque},
    net::SocketAddr,
    time::Duration,
};

use agent_core::pool::MemberStatus;
use agent_store::raft::Raft;
use tokio::time::sleep;

use crate::driver::{AgentKind, Handle, Stopped};

/// Time between two looks at the number of failed probes, and the number of looks that count.
const LOOK: (Duration, usize) = (Duration::from_secs(1), 30);
/// Number of failed probes in that time that begin a roll call.
const FAILED_PROBES: u32 = 2;
/// Pause after a roll call.
const PAUSE: Duration = Duration::from_secs(30);
/// Number of pings for a member that does not answer, and the time after each round of them. At 30 % loss in each
/// direction, one member in 200 misses all.
const ROUNDS: (usize, Duration) = (8, Duration::from_millis(750));
/// Time between two pings, so that the answers do not overflow the socket.
const PACE: Duration = Duration::from_millis(2);
/// If fewer members are silent, or less than this share, the probes of the others find them within seconds.
const LEAST: (usize, usize) = (4, 4);

/// Runs until the agent stops.
pub(super) async fn run(raft: Raft, handle: Handle<AgentKind>) {
    let mut counts = VecDeque::new();
    while let Ok(count) = handle.with(|agent, _| agent.pool().stats().suspected).await {
        counts.push_back(count);
        let earlier = if counts.len() > LOOK.1 { counts.pop_front() } else { counts.front().copied() };
        if count.wrapping_sub(earlier.unwrap_or(count)) >= FAILED_PROBES {
            if call(&raft, &handle).await.is_err() {
                return;
            }
            counts = [count].into();
            sleep(PAUSE).await;
        }
        sleep(LOOK.0).await;
    }
}

async fn call(raft: &Raft, handle: &Handle<AgentKind>) -> Result<(), Stopped> {
    let others = handle.with(|agent, _| {
        let own = agent.pool().local().name;
        let alive = agent.members().filter(|member| member.status == MemberStatus::Alive && member.name != own);
        alive.map(|member| (member.name.to_owned(), member.address)).collect::<Vec<(String, SocketAddr)>>()
    });
    let mut silent = others.await?;
    let least = LEAST.0.max(silent.len() / LEAST.1);
    for _ in 0..ROUNDS.0 {
        if silent.len() < least {
            return Ok(());
        }
        handle.note_senders(Some(HashSet::new()));
        for (name, _) in silent.clone() {
            handle.with(move |agent, _| agent.ping(&name)).await?;
            sleep(PACE).await;
        }
        sleep(ROUNDS.1).await;
        let heard = handle.note_senders(None).unwrap_or_default();
        silent.retain(|(_, address)| !heard.contains(address));
    }
    // A server that is cut off has no contact with a leader, or as the leader with its followers.
    let is_connected = raft.last_contact().is_some_and(|age| age < ROUNDS.1 * 4);
    if silent.len() < least || !is_connected {
        return Ok(());
    }
    log::warn!(target: super::LOG, "{} members answer no ping, and are suspected", silent.len());
    for (name, _) in silent {
        handle.with(move |agent, now| agent.suspect(now, &name)).await?;
        sleep(PACE).await;
    }
    Ok(())
}
