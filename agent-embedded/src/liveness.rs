//! Tells a watchdog whether the board works.

use agent_core::{
    pool::MemberStatus,
    time::{Duration, Instant},
};

use crate::{clock::now, link::Link};

/// How long the network may be silent after gossip has arrived: one day. A restart earlier than that would lose stored
/// DNS answers that an isolated board can still use.
const SILENCE: Duration = Duration::from_secs(24 * 3600);
/// The silence after which a new start of the network's chip may help. It costs nothing that the board still has.
const DEAF: Duration = Duration::from_secs(10 * 60);
/// The same for a radio. Some do not notice that their access point sent them away.
const DEAF_RADIO: Duration = Duration::from_secs(2 * 60);
/// How long a radio may be without a link after it had one. Some radios hang until the board restarts. A cable, on the
/// other hand, may be unplugged for months.
const LOST: Duration = Duration::from_secs(15 * 60);

/// Whether agent and network work. Feed a watchdog only while they do:
///
/// ```no_run
/// # async fn example(lictor: agent_embedded::Handle, stack: embassy_net::Stack<'static>, mut watchdog: impl FnMut()) {
/// let mut liveness = agent_embedded::Liveness::default();
/// while liveness.is_alive(lictor, stack.is_link_up()) {
///     watchdog();
///     embassy_time::Timer::after_secs(2).await;
/// }
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct Liveness {
    /// Datagrams of the pool, or replies to a remote board, as counted at the last call.
    heard: u32,
    /// When that count last changed, or when there was no link.
    at: Instant,
    /// When [`Liveness::needs_network_reset`] was last true; zero: never.
    told: Instant,
    is_radio: bool,
    /// When a radio last had a link, if it had one.
    linked: Option<Instant>,
    /// When a radio was first told to join again, if nothing has arrived since.
    rejoined: Option<Instant>,
}

impl Liveness {
    /// For a board that has a radio instead of a cable. It must also restart when it had a link and has found none for a
    /// quarter of an hour. It [joins again](Self::needs_network_reset) after two minutes of silence, and restarts once if
    /// that has not helped within ten more: an ESP32's driver can lose all its transmit buffers.
    pub const fn for_wifi() -> Self {
        Liveness { heard: 0, at: Instant::ZERO, told: Instant::ZERO, is_radio: true, linked: None, rejoined: None }
    }

    /// Whether the agent is [healthy](Link::healthy), and the network not silent.
    ///
    /// The network counts as silent if there is a link, and gossip has arrived since the board's start, but none in the
    /// last day. Then either the board's network hardware hangs, or all other members are gone. A restart solves the
    /// first problem. In the second case there is only one restart, because no gossip arrives after it. On a remote
    /// board, the replies of servers count as gossip.
    pub fn is_alive(&mut self, lictor: &Link<'_>, has_link: bool) -> bool {
        let heard =
            lictor.with_agent(
                |agent| if agent.is_remote() { agent.stats().calls } else { agent.pool().stats().datagrams_in },
            );
        lictor.healthy() && self.hears(heard, has_link, now())
    }

    /// Whether it is time to start the network's chip anew, for example by its reset line, or to join the Wi-Fi network
    /// again. Some chips stop working while their link stays up.
    ///
    /// This is `true` once after every ten minutes in which there was a link, but no gossip, although members are known
    /// that have not left. With a radio, the first time is after two minutes. Call it beside [`Liveness::is_alive`], which notes what arrives.
    pub fn needs_network_reset(&mut self, lictor: &Link<'_>) -> bool {
        let expects_traffic = lictor.with_agent(|agent| match agent.is_remote() {
            // Between two heartbeats, silence is normal.
            true => !agent.is_connected(),
            false => agent.members().skip(1).any(|other| other.status != MemberStatus::Left),
        });
        expects_traffic && self.misses_gossip(now())
    }

    fn hears(&mut self, heard: u32, has_link: bool, now: Instant) -> bool {
        if heard != self.heard {
            self.rejoined = None;
        }
        if heard != self.heard || !has_link {
            (self.heard, self.at) = (heard, now);
        }
        if self.is_radio && has_link {
            self.linked = Some(now);
        }
        let is_lost = self.linked.is_some_and(|at| now.saturating_since(at) >= LOST);
        let is_stuck = self.is_radio && has_link && self.rejoined.is_some_and(|at| now.saturating_since(at) >= DEAF);
        !is_lost && !is_stuck && (heard == 0 || now.saturating_since(self.at) < SILENCE)
    }

    fn misses_gossip(&mut self, now: Instant) -> bool {
        let limit = if self.is_radio { DEAF_RADIO } else { DEAF };
        let is_new = self.told == Instant::ZERO || now.saturating_since(self.told) >= DEAF;
        let is_deaf = self.heard > 0 && is_new && now.saturating_since(self.at) >= limit;
        if is_deaf {
            self.told = now;
            self.rejoined.get_or_insert(now);
        }
        is_deaf
    }
}

#[cfg(test)]
mod tests {
    use core::sync::atomic::{AtomicU32, Ordering};
    use std::{boxed::Box, vec::Vec};

    use super::*;
    use crate::{link::tests::idle, place::Guards};

    #[test]
    fn stops_when_the_network_is_silent() {
        const DAY: u64 = 24 * 3600;
        let at = |seconds: u64| Instant::ZERO + Duration::from_secs(seconds);
        let mut liveness = Liveness::default();
        assert!(liveness.hears(0, true, at(5000)), "it never heard anybody");
        assert!(liveness.hears(7, true, at(6000)));
        assert!(liveness.hears(7, true, at(6000 + DAY - 1)), "its names are still valid");
        assert!(!liveness.hears(7, true, at(6000 + DAY)));
        assert!(liveness.hears(7, false, at(200_000)), "the cable is unplugged");
        assert!(liveness.hears(7, true, at(200_000 + DAY - 1)));
        assert!(liveness.hears(8, true, at(200_000 + 2 * DAY)));
    }

    #[test]
    fn stops_when_a_radio_finds_its_network_no_more() {
        const LOST: u64 = 15 * 60;
        let at = |seconds: u64| Instant::ZERO + Duration::from_secs(seconds);
        let (mut radio, mut cable) = (Liveness::for_wifi(), Liveness::default());
        assert!(radio.hears(0, false, at(10 * LOST)), "it never had a network, so a restart would not help");
        for liveness in [&mut radio, &mut cable] {
            assert!(liveness.hears(3, true, at(20 * LOST)));
            assert!(liveness.hears(3, false, at(21 * LOST - 1)));
        }
        assert!(!radio.hears(3, false, at(21 * LOST)));
        assert!(cable.hears(3, false, at(1000 * LOST)), "it may be unplugged");
        assert!(radio.hears(3, true, at(21 * LOST + 1)));
    }

    #[test]
    fn a_silent_chip_is_started_again_every_ten_minutes() {
        let at = |minutes: u64| Instant::ZERO + Duration::from_secs(60 * minutes);
        let mut liveness = Liveness::default();
        let mut misses = |heard, has_link, minutes| {
            liveness.hears(heard, has_link, at(minutes));
            liveness.misses_gossip(at(minutes))
        };
        assert!(!misses(0, true, 100), "it never heard anybody");
        assert!(!misses(7, true, 101));
        assert!(!misses(7, true, 110));
        assert!(misses(7, true, 111));
        assert!(!misses(7, true, 112) && !misses(7, true, 120));
        assert!(misses(7, true, 121), "it did not help");
        assert!(!misses(8, true, 122));
        assert!(!misses(8, false, 140), "there is no link");
        assert!(!misses(8, true, 149));
        assert!(misses(8, true, 150));
    }

    #[test]
    fn a_silent_radio_joins_again_after_two_minutes() {
        let mut liveness = Liveness::for_wifi();
        let deaf: Vec<u64> = (1..30)
            .filter(|minute| {
                let now = Instant::ZERO + Duration::from_secs(60 * minute);
                liveness.hears((*minute).min(4) as u32, true, now);
                liveness.misses_gossip(now)
            })
            .collect();
        assert_eq!(deaf, [6, 16, 26]);
    }

    #[test]
    fn a_radio_restarts_once_if_joining_again_does_not_help() {
        let restart = |mut liveness: Liveness, heard: fn(u32) -> u32| {
            (1..100).find(|&minute| {
                let now = Instant::ZERO + Duration::from_secs(60 * u64::from(minute));
                // The link is down while it joins again.
                let is_alive = liveness.hears(heard(minute), minute != 4, now);
                liveness.misses_gossip(now);
                !is_alive
            })
        };
        assert_eq!(restart(Liveness::for_wifi(), |_| 1), Some(13));
        assert_eq!(restart(Liveness::for_wifi(), |_| 0), None, "the silence goes on after the restart");
        assert_eq!(restart(Liveness::for_wifi(), |minute| minute.max(8)), None, "joining again has helped");
        assert_eq!(restart(Liveness::default(), |_| 1), None);
    }

    #[test]
    fn stops_with_the_agent() {
        static WORDS: [AtomicU32; 2] = [const { AtomicU32::new(0) }; 2];
        let link = idle(Some(Box::leak(Box::new(Guards::set(WORDS.each_ref())))));
        assert!(Liveness::default().is_alive(&link, true));
        WORDS[0].fetch_xor(1, Ordering::Relaxed);
        assert!(!Liveness::default().is_alive(&link, true), "something ran into its memory");
    }
}
