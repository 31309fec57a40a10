//! The radio as a station of a Wi-Fi network.

use agent_embedded::{
    provision::Wifi,
    vitals,
    wifi::{self, Radio, SetNetwork},
};
use cyw43::{Control, JoinAuth, JoinError, JoinOptions};
use embassy_time::{Duration, Timer, with_timeout};
use shared::{
    radio,
    thermometer::{STATUS_LED, Stack},
};

/// The radio's pin with the board's LED.
const LED: u8 = 0;
/// Between two looks at what the LED should show.
const LOOK: Duration = Duration::from_millis(100);
/// How many of them come between two looks at the link.
const LOOKS: usize = 10;
/// How many of them a reading of the signal waits for a packet.
const PACKET_LOOKS: usize = 100;

/// The radio, with the network that it joins.
pub struct Station {
    control: Control<'static>,
    stack: Stack,
    network: Wifi<'static>,
    protection: JoinAuth,
    /// The protection to try next in the other network.
    other_protection: JoinAuth,
    is_lit: bool,
    /// The last reading of the signal.
    dbm: i32,
}

impl Station {
    /// Prepares the radio to join `network`. `stack` knows whether there is a link.
    pub fn new(control: Control<'static>, stack: Stack, network: Wifi<'static>) -> Self {
        Station {
            control,
            stack,
            network,
            protection: JoinAuth::Wpa2,
            other_protection: JoinAuth::Wpa2,
            is_lit: false,
            dbm: 0,
        }
    }

    /// Reads the signal if a packet arrives within [`LOOK`], and returns whether one has.
    ///
    /// Outside a network, the radio refuses that command, and its driver panics. The link alone proves nothing, because cyw43 0.7
    /// keeps it up when the access point dismisses the station.
    async fn read_signal(&mut self) -> bool {
        let is_joined = with_timeout(LOOK, radio::next_packet()).await.is_ok() && self.stack.is_link_up();
        if is_joined {
            self.dbm = self.control.get_rssi().await;
            vitals::set_signal(self.dbm);
        }
        is_joined
    }

    /// Switches the LED, which is at the radio.
    async fn light(&mut self, is_lit: bool) {
        if self.is_lit != is_lit {
            self.control.gpio_set(LED, is_lit).await;
            self.is_lit = is_lit;
        }
    }
}

impl SetNetwork for Station {
    fn set_network(&mut self, network: Wifi<'static>) {
        if network != self.network {
            self.network = network;
            core::mem::swap(&mut self.protection, &mut self.other_protection);
        }
    }
}

impl Radio for Station {
    const POWERS: &'static [i8] = &[];

    async fn join(&mut self) -> Result<(), wifi::JoinError> {
        // The radio takes no other command meanwhile. So without a network, the LED is on during each try, and off between them.
        self.light(true).await;
        // A try that was given up may have succeeded since. The radio refuses a password while it is in a network, and its
        // driver panics.
        if self.stack.is_link_up() {
            self.control.leave().await;
        }
        let Wifi { name, password } = self.network;
        // Data goes through the air unencrypted only if the settings have no password.
        let mut options = JoinOptions::new_open();
        if !password.is_empty() {
            options = JoinOptions::new(password.as_bytes());
            options.auth = self.protection;
        }
        let joined = self.control.join(name, options).await;
        if joined.is_ok() {
            // The stack needs a moment to notice its link. The agent's first report may come right after it.
            for _ in 0..LOOKS {
                if self.stack.is_link_up() || self.read_signal().await {
                    break;
                }
            }
        } else {
            // The radio stays longer in networks with WPA2, so it tries WPA3 only after that.
            self.protection = match self.protection {
                JoinAuth::Wpa2 => JoinAuth::Wpa2Wpa3,
                _ => JoinAuth::Wpa2,
            };
        }
        joined.map_err(|why| match why {
            JoinError::NetworkNotFound => wifi::JoinError::NotFound,
            JoinError::AuthenticationFailure => wifi::JoinError::Refused,
            JoinError::JoinFailure(_) => wifi::JoinError::Failed,
        })
    }

    async fn wait_for_loss(&mut self) {
        // The stack wakes only one task that waits for the link, and another one waits for the address. Both would wake
        // each other all the time.
        loop {
            for _ in 0..LOOKS {
                self.light(STATUS_LED.is_lit()).await;
                Timer::after(LOOK).await;
            }
            if !self.stack.is_link_up() {
                return;
            }
        }
    }

    async fn leave(&mut self) {
        self.control.leave().await;
        self.light(false).await;
    }

    async fn signal(&mut self) -> i32 {
        for _ in 0..PACKET_LOOKS {
            if !self.stack.is_link_up() {
                return 0;
            }
            if self.read_signal().await {
                break;
            }
            self.light(STATUS_LED.is_lit()).await;
        }
        self.dbm
    }
}
