//! The radio as a station of a Wi-Fi network.

use core::ffi::c_char;

use agent_embedded::{
    provision::Wifi,
    update,
    wifi::{JoinError, Radio, SetNetwork},
};
use esp_radio::wifi::{
    AuthenticationMethod, Config, DisconnectReason, WifiController, WifiError,
    sta::{ScanMethod, StationConfig},
};

use crate::Esp32;

unsafe extern "C" {
    /// Sets the country, and whether an access point may name another one. Espressif's library has this function, and
    /// `esp-radio` does not offer it: it allows the same channels in all countries.
    fn esp_wifi_set_country_code(country: *const c_char, is_changed_by_access_point: bool) -> i32;
}

/// The radio, with the network that it joins. Pass it to [`stay_connected_to`](agent_embedded::wifi::stay_connected_to).
pub struct Station {
    controller: WifiController<'static>,
    network: StationConfig,
    /// Whether a try to join has not ended.
    is_joining: bool,
}

impl Station {
    /// Prepares the radio to join `network` by the rules of `country`.
    ///
    /// # Errors
    /// When its name or password is invalid.
    pub fn new(
        mut controller: WifiController<'static>,
        network: Wifi<'_>,
        country: Option<[u8; 2]>,
    ) -> Result<Self, WifiError> {
        if let Some([a, b]) = country {
            let letters = [a, b, 0];
            // SAFETY: the radio has started, because there is a controller. The function copies the letters.
            if unsafe { esp_wifi_set_country_code(letters.as_ptr().cast(), true) } != 0 {
                defmt::warn!("the radio does not know the country in the settings");
            }
        }
        let station = station_config(network);
        controller.set_config(&Config::Station(station.clone()))?;
        Ok(Station { controller, network: station, is_joining: false })
    }

    /// Stops the radio and starts it again. Its library has no call for this, but does it after an invalid configuration.
    fn restart(&mut self) {
        let invalid = StationConfig::default().with_beacon_timeout(0);
        let _ = self.controller.set_config(&Config::Station(invalid));
        self.start();
    }

    /// Starts the radio, which a refused configuration has stopped.
    ///
    /// If it does not start, the board restarts. esp-radio 0.18 panics at any further call then, which would count as a crash.
    fn start(&mut self) {
        if self.controller.set_config(&Config::Station(self.network.clone())).is_err() {
            defmt::error!("the radio does not start again: restarting the board");
            update::restart::<Esp32>();
        }
    }
}

impl Radio for Station {
    // With more than about 16 dBm, some boards are refused. Those with a poor antenna need even less.
    const POWERS: &'static [i8] = &[15, 8, 20];

    async fn join(&mut self) -> Result<(), JoinError> {
        use DisconnectReason::*;
        self.is_joining = true;
        let joined = self.controller.connect_async().await;
        self.is_joining = false;
        match joined {
            Ok(_) => Ok(()),
            Err(WifiError::Disconnected(station)) => Err(match station.reason {
                NoAccessPointFound | NoAccessPointFoundInRssiThreshold => JoinError::NotFound,
                NoAccessPointFoundWithCompatibleSecurity | NoAccessPointFoundInAuthmodeThreshold => JoinError::Security,
                AuthenticationExpired
                | AuthenticationFailed
                | FourWayHandshakeTimeout
                | HandshakeTimeout
                | AssociationFailed
                | ConnectionFailed => JoinError::Refused,
                _ => JoinError::Failed,
            }),
            Err(_) => Err(JoinError::Failed),
        }
    }

    async fn wait_for_loss(&mut self) {
        // If it fails, there is no connection either.
        let _ = self.controller.wait_for_disconnect_async().await;
    }

    async fn leave(&mut self) {
        // Without a connection, there is nothing to leave. But a try that was given up goes on in the radio, and the next one
        // would fail.
        if core::mem::take(&mut self.is_joining) {
            self.restart();
        }
        let _ = self.controller.disconnect_async().await;
    }

    async fn signal(&mut self) -> i32 {
        self.controller.rssi().unwrap_or(0)
    }

    fn set_power(&mut self, dbm: i8) {
        // The radio counts quarters of a dBm.
        if self.controller.set_max_tx_power(dbm * 4).is_err() {
            defmt::warn!("the radio keeps its power");
        }
    }
}

impl SetNetwork for Station {
    fn set_network(&mut self, network: Wifi<'static>) {
        let station = station_config(network);
        if station == self.network {
            return;
        }
        self.network = station;
        if self.controller.set_config(&Config::Station(self.network.clone())).is_err() {
            self.start();
        }
    }
}

fn station_config(Wifi { name, password }: Wifi<'_>) -> StationConfig {
    // The weakest protection that is accepted. Data goes through the air unencrypted only if the settings have no password.
    let protection = if password.is_empty() { AuthenticationMethod::None } else { AuthenticationMethod::Wpa2Personal };
    let station = StationConfig::default().with_ssid(name).with_password(password.into());
    // Of several access points with this name, the strongest one is joined.
    station.with_auth_method(protection).with_scan_method(ScanMethod::AllChannels)
}
