//! Chooses between the two Wi-Fi networks of a board. It does no I/O, so firmware in Rust and the C library share it.
//!
//! A board starts with its first network, and stays in one while that leads to a server. It changes to the other one if it cannot
//! join, or finds no server for a minute. If both lead nowhere, the servers are probably down. The board then stays longer in each,
//! because a change interrupts the firmware's own traffic.

use crate::outage::Cause;

/// Milliseconds for which a network may lead to no server. DHCP needs a few seconds, and an agent tries its seeds every 30 s.
const TIMEOUT_MS: u32 = 60_000;
/// The timeout doubles after every second change, at most this often: to 8 minutes.
const DOUBLINGS: u8 = 3;
/// How often an access point must refuse a board before that means anything. One that is starting may refuse it once.
pub(crate) const REFUSALS: u8 = 2;

/// How far a board gets in the network that it has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reach {
    /// It has no address.
    Link,
    /// It has an address, but reaches no server.
    Address,
    /// It reaches a server.
    Server,
}

impl Reach {
    /// That of a board in this state.
    pub const fn new(has_address: bool, reaches_server: bool) -> Self {
        match (has_address, reaches_server) {
            (false, _) => Reach::Link,
            (true, false) => Reach::Address,
            (true, true) => Reach::Server,
        }
    }
}

/// The network that a board is in, or tries next.
#[derive(Clone, Copy, Debug)]
pub struct Choice {
    has_second: bool,
    is_second: bool,
    /// Since when the network leads to no server, in milliseconds. `None`: the board has not joined it since the last change.
    since: Option<u32>,
    /// How often the board has left a network for the lack of a server, since it has last reached one.
    changes: u8,
    /// How often each network has refused the board since it has last joined that one.
    refusals: [u8; 2],
    /// Whether each network seems to have another password.
    is_password_wrong: [bool; 2],
}

impl Choice {
    /// That of a board that has just started.
    pub const fn new(has_second: bool) -> Self {
        Choice {
            has_second,
            is_second: false,
            since: None,
            changes: 0,
            refusals: [0; 2],
            is_password_wrong: [false; 2],
        }
    }

    /// Notes that a try to join has failed. Returns why the board is in no network.
    pub fn on_failure(&mut self, is_refused: bool) -> Cause {
        let index = self.index();
        self.refusals[index] = self.refusals[index].wrapping_add(is_refused.into());
        self.is_password_wrong[index] = is_refused && self.refusals[index] >= REFUSALS;
        self.change();
        // The password is what the user can correct, also if the other network is out of reach.
        if self.is_password_wrong == [false; 2] { Cause::NoWifi } else { Cause::WrongPassword }
    }

    /// Call it when the board has joined, and then every few seconds. Returns whether it is to stay in this network.
    /// `millis` is the time of any clock, and may wrap around.
    pub fn stays(&mut self, millis: u32, reach: Reach) -> bool {
        self.refusals[self.index()] = 0;
        self.is_password_wrong[self.index()] = false;
        let timeout = match reach {
            Reach::Server => {
                self.since = Some(millis);
                self.changes = 0;
                return true;
            }
            Reach::Address => TIMEOUT_MS << (self.changes / 2).min(DOUBLINGS),
            // Without an address, the firmware has no traffic to interrupt.
            Reach::Link => TIMEOUT_MS,
        };
        // Joining again does not restart the time, or a network that keeps dropping the board would hold it for ever.
        let since = *self.since.get_or_insert(millis);
        if !self.has_second || millis.wrapping_sub(since) < timeout {
            return true;
        }
        self.changes = self.changes.saturating_add(1);
        self.change();
        false
    }

    /// The chosen network: 0 for the first one, and 1 for the second.
    pub fn index(&self) -> usize {
        self.is_second.into()
    }

    /// How often the chosen network has refused the board since it has last joined that one. The count wraps around.
    pub fn refusals(&self) -> u8 {
        self.refusals[self.index()]
    }

    fn change(&mut self) {
        self.is_second = self.has_second && !self.is_second;
        self.since = None;
    }
}

#[cfg(test)]
mod tests {
    use super::{
        Reach::{Address, Link, Server},
        *,
    };

    /// Runs a board for these `seconds`. In each network, it gets as far as `networks` say, and `None` is out of reach. Returns
    /// the seconds at which it leaves one.
    fn departures(choice: &mut Choice, networks: [Option<Reach>; 2], seconds: core::ops::Range<u32>) -> Vec<u32> {
        // The clock wraps around in the second minute.
        let millis = |second: u32| (u32::MAX - 90_000).wrapping_add(second * 1000);
        let mut departures = Vec::new();
        for second in seconds {
            match networks[choice.index()] {
                Some(reach) if choice.stays(millis(second), reach) => {}
                Some(_) => departures.push(second),
                None => drop(choice.on_failure(false)),
            }
        }
        departures
    }

    #[test]
    fn a_board_stays_in_the_network_that_works() {
        let mut choice = Choice::new(true);
        assert_eq!(departures(&mut choice, [Some(Server), Some(Server)], 0..1000), []);
        assert_eq!(choice.index(), 0);
        assert_eq!(departures(&mut choice, [None, Some(Server)], 1000..1001), []);
        assert_eq!(departures(&mut choice, [Some(Server), Some(Server)], 1001..5000), []);
        assert_eq!(choice.index(), 1);
    }

    #[test]
    fn a_network_that_leads_nowhere_is_left_after_a_minute() {
        for dead_end in [Link, Address] {
            let mut choice = Choice::new(true);
            assert_eq!(departures(&mut choice, [Some(dead_end), Some(Server)], 0..1000), [60]);
            assert_eq!(departures(&mut choice, [Some(Server), Some(dead_end)], 1000..2000), [1059]);
        }
    }

    #[test]
    fn changes_become_rare_while_the_servers_are_down() {
        let mut choice = Choice::new(true);
        let times = departures(&mut choice, [Some(Address); 2], 0..3000);
        let minutes: Vec<u32> = times.windows(2).map(|pair| (pair[1] - pair[0]) / 60).collect();
        assert_eq!(minutes, [1, 2, 2, 4, 4, 8, 8, 8, 8]);

        departures(&mut choice, [Some(Server); 2], 3000..3001);
        assert_eq!(departures(&mut choice, [Some(Address); 2], 3001..3100), [3060], "the next outage starts anew");
    }

    #[test]
    fn a_network_without_a_lease_never_gets_more_than_a_minute() {
        let mut choice = Choice::new(true);
        let times = departures(&mut choice, [Some(Address), Some(Link)], 0..10_000);
        assert!(times.as_chunks().0.iter().all(|[first, second]| second - first == 61), "{times:?}");
    }

    #[test]
    fn the_only_network_is_never_left() {
        let mut choice = Choice::new(false);
        departures(&mut choice, [None, Some(Server)], 0..5);
        assert_eq!(departures(&mut choice, [Some(Link), Some(Server)], 5..5000), []);
        assert_eq!(choice.index(), 0);
    }

    #[test]
    fn the_password_is_the_cause_while_one_network_keeps_refusing_it() {
        use Cause::{NoWifi, WrongPassword};
        let mut choice = Choice::new(true);
        let causes = [false, true, false, true, false, false].map(|is_refused| choice.on_failure(is_refused));
        assert_eq!(causes, [NoWifi, NoWifi, NoWifi, WrongPassword, WrongPassword, NoWifi]);
        assert_eq!(choice.refusals(), 0, "those of the second network do not cost the first one its power");
    }

    #[test]
    fn an_access_point_may_refuse_once_at_each_start() {
        let mut choice = Choice::new(false);
        for _ in 0..3 {
            assert_eq!(choice.on_failure(true), Cause::NoWifi);
            assert!(choice.stays(0, Link));
        }
    }
}
