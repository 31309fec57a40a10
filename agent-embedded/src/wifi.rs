//! Keeps a radio on a Wi-Fi network.
//!
//! Drivers report a lost connection and a try that failed. [`stay_connected`] decides what follows: when to try again and with
//! which power, and what to do if the radio does not answer at all. [`stay_connected_to`] also chooses between two networks.

#![allow(async_fn_in_trait, reason = "the tasks of a board stay on one executor")]

use embassy_futures::select::{Either3, select3};
use embassy_time::{Duration, Timer, with_timeout};

use crate::{
    fmt::log,
    network,
    outage::Cause,
    provision::Wifi,
    report::Reset,
    vitals,
    wifi_choice::{Choice, REFUSALS, Reach},
};

/// A radio's driver, as [`stay_connected`] uses it. The futures may be dropped before they end.
pub trait Radio {
    /// The transmit powers to try, in dBm, the preferred one first. Empty if the power is fixed.
    const POWERS: &'static [i8];

    /// Tries once to join the network.
    ///
    /// # Errors
    /// Why the network was not joined.
    async fn join(&mut self) -> Result<(), JoinError>;

    /// Returns when the connection is lost.
    async fn wait_for_loss(&mut self);

    /// Leaves the network, or gives up the try to join it. Called after every loss and every failure.
    async fn leave(&mut self);

    /// Strength of the network's signal in dBm, or 0 if it is unknown.
    async fn signal(&mut self) -> i32;

    /// Sets the transmit power to one of [`Radio::POWERS`].
    fn set_power(&mut self, dbm: i8) {
        let _ = dbm;
    }
}

/// A radio that can change its network, as [`stay_connected_to`] needs it.
pub trait SetNetwork: Radio {
    /// Sets the network for [`Radio::join`]. It is called before every try, while the radio is in no network.
    fn set_network(&mut self, network: Wifi<'static>);
}

/// Why a radio did not join its network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JoinError {
    /// No access point has this network.
    NotFound,
    /// The access point did not accept the radio: the password is wrong, or the access point does not hear the radio
    /// well enough.
    Refused,
    /// Anything else.
    Failed,
    /// The network is in reach, but its kind of security does not fit the radio or the settings.
    Security,
}

impl JoinError {
    /// The error as text, for logs without formatting.
    pub const fn as_str(self) -> &'static str {
        match self {
            JoinError::NotFound => "it is not in reach",
            JoinError::Refused => "the password is wrong, or the signal is bad",
            JoinError::Failed => "the radio failed",
            JoinError::Security => "its security does not fit: it must offer WPA2, or be open if there is no password",
        }
    }
}

/// The uptime after which a board should restart if it has no address yet: 15 minutes, or an hour if it has restarted by
/// itself. Some radios hang until a restart, above all when boards and access point start together after a power failure.
pub const fn address_timeout(reset: Reset) -> Duration {
    match reset {
        Reset::PowerOn | Reset::Pin | Reset::BrownOut => Duration::from_secs(15 * 60),
        Reset::Watchdog | Reset::Software | Reset::Unknown => Duration::from_secs(60 * 60),
    }
}

struct Times {
    /// The longest try to join. A radio can take some seconds, and one that hangs never answers.
    join: Duration,
    /// Between two tries.
    pause: Duration,
    /// Between two readings of the signal's strength.
    look: Duration,
}

const TIMES: Times =
    Times { join: Duration::from_secs(30), pause: Duration::from_secs(5), look: Duration::from_secs(10) };

/// Joins the network, and joins it again whenever the connection is lost, or when `rejoin` returns. Run it in a task of
/// its own. It ignores a second network in the settings, so prefer [`stay_connected_to`].
///
/// - `rejoin` returns when nothing arrives although the connection seems to exist: see
///   [`Liveness::needs_network_reset`](crate::Liveness::needs_network_reset). It may be dropped before it returns.
/// - `on_signal` gets the strength of the signal in dBm every ten seconds, and 0 when there is none. The board reports it
///   among its [`vitals`] anyway.
///
/// Some radios need the whole board to restart: see [`Liveness::for_wifi`](crate::Liveness::for_wifi).
pub async fn stay_connected<R: Radio>(radio: &mut R, rejoin: impl AsyncFnMut(), on_signal: impl FnMut(i32)) -> ! {
    stay_with(TIMES, radio, Choice::new(false), |_, _| None, rejoin, on_signal).await
}

/// The old name.
pub use stay_connected as stay;

/// Does what [`stay_connected`] does, with both networks of the settings: [`Settings::wifi`](crate::provision::Settings::wifi) and
/// [`MoreSettings::second_wifi`](crate::provision::MoreSettings::second_wifi), which may be empty. It [chooses](crate::wifi_choice)
/// the one that leads to a server.
///
/// The board reports that one in the node metadata [`WIFI_KEY`](agent_core::agent::WIFI_KEY). Commands only send a second network
/// to a board that does so.
pub async fn stay_connected_to<R: SetNetwork>(
    radio: &mut R,
    networks: [Wifi<'static>; 2],
    rejoin: impl AsyncFnMut(),
    on_signal: impl FnMut(i32),
) -> ! {
    let select = |radio: &mut R, index: usize| {
        log!(info, "joining the Wi-Fi network {}", networks[index].name);
        radio.set_network(networks[index]);
        Some(networks[index].name)
    };
    stay_with(TIMES, radio, Choice::new(!networks[1].name.is_empty()), select, rejoin, on_signal).await
}

/// `select` prepares the radio for a [`Choice::index`], and returns the name that the board is to report.
async fn stay_with<R: Radio>(
    times: Times,
    radio: &mut R,
    mut choice: Choice,
    mut select: impl FnMut(&mut R, usize) -> Option<&'static str>,
    mut rejoin: impl AsyncFnMut(),
    mut on_signal: impl FnMut(i32),
) -> ! {
    let mut on_signal = |dbm| {
        vitals::set_signal(dbm);
        on_signal(dbm);
    };
    network::with(|network| network.on_wifi_failure(Cause::NoWifi));
    loop {
        let name = select(radio, choice.index());
        // Some boards have a poor antenna, and access points refuse them at high power. All others must keep the
        // preferred one, so only refusals in a row change it.
        if let Some(power) = R::POWERS.get(usize::from(choice.refusals() / REFUSALS) % R::POWERS.len().max(1)) {
            radio.set_power(*power);
        }
        match with_timeout(times.join, radio.join()).await {
            Ok(Ok(())) => {
                log!(info, "on the Wi-Fi network");
                network::with(|network| network.on_wifi_joined(name));
                remain(&times, radio, &mut choice, &mut rejoin, &mut on_signal).await;
                on_signal(0);
            }
            Ok(Err(why)) => {
                log!(warn, "cannot join the Wi-Fi network: {}", why.as_str());
                let cause = choice.on_failure(why == JoinError::Refused);
                network::with(|network| network.on_wifi_failure(cause));
            }
            Err(_) => {
                log!(warn, "cannot join the Wi-Fi network: the radio does not answer");
                choice.on_failure(false);
            }
        }
        // If it does not answer here either, the next try may still help.
        let _ = with_timeout(times.join, radio.leave()).await;
        Timer::after(times.pause).await;
    }
}

/// Returns when the radio has lost the network that it has joined, or is to leave it.
async fn remain(
    times: &Times,
    radio: &mut impl Radio,
    choice: &mut Choice,
    rejoin: &mut impl AsyncFnMut(),
    on_signal: &mut impl FnMut(i32),
) {
    while choice.stays(network::millis(), reach()) {
        on_signal(with_timeout(times.join, radio.signal()).await.unwrap_or(0));
        match select3(radio.wait_for_loss(), rejoin(), Timer::after(times.look)).await {
            Either3::First(()) => log!(warn, "the Wi-Fi network is gone"),
            Either3::Second(()) => log!(warn, "nothing arrives: joining the Wi-Fi network again"),
            Either3::Third(()) => continue,
        }
        return;
    }
    log!(warn, "the Wi-Fi network leads to no server: trying the other one");
}

fn reach() -> Reach {
    network::with(|network| Reach::new(!network.lacks_lease, network.reaches_server))
}

#[cfg(test)]
mod tests {
    use core::{cell::RefCell, future::pending};

    use embassy_futures::{block_on, select::select, yield_now};

    use super::*;

    /// What a radio's next try to join does.
    #[derive(Clone, Copy)]
    enum Try {
        Hangs,
        Fails(JoinError),
        /// The connection is lost at once.
        Joins,
        /// The connection stays.
        Stays,
    }
    use Try::{Fails, Hangs, Joins, Stays};

    /// A radio that notes the power of each try.
    struct Fake<'a> {
        tries: &'a [Try],
        stays: bool,
        power: i8,
        noted: &'a RefCell<Vec<i8>>,
    }

    impl Radio for Fake<'_> {
        const POWERS: &'static [i8] = &[15, 8, 20];

        async fn join(&mut self) -> Result<(), JoinError> {
            let Some((now, rest)) = self.tries.split_first() else { return pending().await };
            self.tries = rest;
            self.noted.borrow_mut().push(self.power);
            match *now {
                Hangs => pending().await,
                Fails(why) => Err(why),
                Joins | Stays => {
                    self.stays = matches!(now, Stays);
                    Ok(())
                }
            }
        }

        async fn wait_for_loss(&mut self) {
            if self.stays {
                pending().await
            }
        }

        async fn leave(&mut self) {
            // This radio never confirms it.
            pending().await
        }

        async fn signal(&mut self) -> i32 {
            -60
        }

        fn set_power(&mut self, dbm: i8) {
            self.power = dbm;
        }
    }

    /// The powers of all tries, which must come to an end.
    fn powers(tries: &[Try], rejoin: impl AsyncFnMut()) -> Vec<i8> {
        run(Choice::new(false), tries, rejoin).0
    }

    /// The powers and the networks of all tries.
    fn run(choice: Choice, tries: &[Try], rejoin: impl AsyncFnMut()) -> (Vec<i8>, Vec<usize>) {
        let mut networks = Vec::new();
        let note_network = |_: &mut Fake<'_>, index| {
            networks.push(index);
            None
        };
        let noted = RefCell::default();
        let moment = Duration::from_millis(2);
        let times = Times { join: moment, pause: moment, look: moment };
        let mut radio = Fake { tries, stays: false, power: 0, noted: &noted };
        let all = async {
            while noted.borrow().len() < tries.len() {
                yield_now().await;
            }
        };
        let run = with_timeout(Duration::from_secs(10), all);
        block_on(select(stay_with(times, &mut radio, choice, note_network, rejoin, |_| ()), run));
        assert_eq!(noted.borrow().len(), tries.len(), "it does not try again");
        networks.truncate(tries.len());
        (noted.into_inner(), networks)
    }

    #[test]
    fn a_lost_network_is_tried_once_more_before_the_other_one() {
        let tries = [Joins, Fails(JoinError::NotFound), Joins, Hangs, Stays];
        assert_eq!(run(Choice::new(true), &tries, pending).1, [0, 0, 1, 1, 0]);
    }

    #[test]
    fn each_network_has_its_own_power() {
        const OFF: Try = Fails(JoinError::NotFound);
        const NO: Try = Fails(JoinError::Refused);
        assert_eq!(run(Choice::new(true), &[NO, OFF, NO, OFF, NO, Stays], pending).0, [15, 15, 15, 15, 8, 15]);
    }

    #[test]
    fn a_radio_that_hangs_is_tried_again() {
        assert_eq!(powers(&[Hangs, Joins, Hangs, Joins], pending), [15; 4]);
    }

    #[test]
    fn a_router_that_restarts_does_not_cost_power() {
        const OFF: Try = Fails(JoinError::NotFound);
        const BUSY: Try = Fails(JoinError::Refused);
        assert_eq!(powers(&[Joins, OFF, OFF, OFF, BUSY, Joins, OFF, BUSY, Joins], pending), [15; 9]);
    }

    #[test]
    fn a_board_that_is_refused_finds_the_power_that_suits_it() {
        const NO: Try = Fails(JoinError::Refused);
        assert_eq!(powers(&[NO, NO, NO, NO, NO, NO, NO, Joins, NO], pending), [15, 15, 8, 8, 20, 20, 15, 15, 15]);
    }

    #[test]
    fn a_radio_that_hears_nothing_joins_again() {
        assert_eq!(powers(&[Stays, Stays], yield_now), [15; 2]);
    }
}
