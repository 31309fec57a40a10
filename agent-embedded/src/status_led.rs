//! What a board's LED says about its place in the cluster.

use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use agent_core::{
    agent::Agent,
    time::{Duration, Instant},
};
use embassy_time::{Timer, with_timeout};

use crate::{clock::now, link::Link};

/// How long the LED is on, and then off, without a network.
const SLOW: Duration = Duration::from_secs(1);
/// The same with a network, but without another member.
const FAST: Duration = Duration::from_millis(100);

const NO_NETWORK: u8 = 0;
const NO_MEMBER: u8 = 1;
const MEMBER: u8 = 2;
const UNREGISTERED: u8 = 3;

/// A sign of life on an LED, for boards without a log. It blinks slowly without a network, blinks fast if the network is
/// there and no other member answers, and is steady while the board is a member. It flashes twice every two seconds
/// while the board is a member that [cannot register](agent_core::agent::Agent::sync_problem). With
/// [`StatusLed::identify`], it flashes three times a second after `lictor device identify`.
///
/// ```no_run
/// static STATUS_LED: agent_embedded::StatusLed = agent_embedded::StatusLed::new();
///
/// // One task tells how the board is …
/// # async fn one(lictor: agent_embedded::Handle, stack: embassy_net::Stack<'static>) {
/// loop {
///     STATUS_LED.update(lictor, stack.is_config_up());
///     embassy_time::Timer::after_secs(1).await;
/// }
/// # }
/// // … and another one switches the LED.
/// # async fn other(mut switch: impl FnMut(bool)) {
/// STATUS_LED.show(|is_lit| switch(is_lit)).await
/// # }
/// ```
#[derive(Debug, Default)]
pub struct StatusLed {
    place: AtomicU8,
    is_identifying: AtomicBool,
}

impl StatusLed {
    /// A board without a network.
    pub const fn new() -> Self {
        StatusLed { place: AtomicU8::new(NO_NETWORK), is_identifying: AtomicBool::new(false) }
    }

    /// Notes how the board is: whether its network stack has an address, whether it is [connected](Agent::is_connected),
    /// and whether it can register. Returns whether it is connected.
    pub fn update(&self, lictor: &Link<'_>, has_address: bool) -> bool {
        let is_member = has_address && lictor.with_agent(Agent::is_connected);
        self.set(has_address, is_member, lictor.with_agent(|agent| agent.sync_problem().is_some()));
        is_member
    }

    fn set(&self, has_address: bool, is_member: bool, has_problem: bool) {
        let place = match is_member {
            true if has_problem => UNREGISTERED,
            true => MEMBER,
            false => u8::from(has_address) * NO_MEMBER,
        };
        self.place.store(place, Ordering::Relaxed);
    }

    /// Whether the LED is lit now. This is for an LED that cannot be switched at once: ask ten times a second.
    pub fn is_lit(&self) -> bool {
        self.is_lit_at(now())
    }

    fn is_lit_at(&self, now: Instant) -> bool {
        let span = match self.place.load(Ordering::Relaxed) {
            _ if self.is_identifying.load(Ordering::Relaxed) => {
                return matches!(now.as_micros() / FAST.as_micros() % 10, 0 | 2 | 4);
            }
            MEMBER => return true,
            // Of ten steps of 200 ms, the first and the third are lit.
            UNREGISTERED => return matches!(now.as_micros() / (2 * FAST.as_micros()) % 10, 0 | 2),
            NO_MEMBER => FAST,
            _ => SLOW,
        };
        (now.as_micros() / span.as_micros()).is_multiple_of(2)
    }

    /// Carries out `lictor device identify`, forever. A later request replaces an earlier one.
    pub async fn identify(&self, lictor: &Link<'_>) -> ! {
        let mut left = None;
        loop {
            self.is_identifying.store(left.is_some(), Ordering::Relaxed);
            let timeout = left.unwrap_or(Duration::from_secs(3600)).as_micros();
            left = with_timeout(embassy_time::Duration::from_micros(timeout), lictor.identify_requested()).await.ok();
        }
    }

    /// Switches the LED with `set`, forever.
    pub async fn show(&self, mut set: impl FnMut(bool)) -> ! {
        loop {
            set(self.is_lit());
            Timer::after_millis(FAST.as_millis()).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::link::tests::idle;

    /// How often the LED changes in ten seconds.
    fn changes(sign: &StatusLed) -> usize {
        let lit: Vec<bool> =
            (0..=1000).map(|at| sign.is_lit_at(Instant::ZERO + Duration::from_millis(10 * at))).collect();
        lit.windows(2).filter(|two| two[0] != two[1]).count()
    }

    #[test]
    fn blinks_until_the_board_is_a_member() {
        let sign = StatusLed::new();
        assert_eq!(changes(&sign), 10);
        assert!(!sign.update(&idle(None), true), "it is alone");
        assert_eq!(changes(&sign), 100);
        sign.set(true, true, true);
        assert_eq!(changes(&sign), 20, "it cannot register");
        sign.set(true, true, false);
        sign.is_identifying.store(true, Ordering::Relaxed);
        assert_eq!(changes(&sign), 60, "an operator looks for it");
        sign.is_identifying.store(false, Ordering::Relaxed);
        assert!(changes(&sign) == 0 && sign.is_lit_at(Instant::ZERO));
        assert!(!sign.update(&idle(None), false));
        assert_eq!(changes(&sign), 10);
    }
}
