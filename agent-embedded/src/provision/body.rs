//! Reads the body of a page of settings. This is done by hand, because a generic decoder takes three times as much
//! flash.

use super::{
    MoreSettings, Network, Ports, Settings, UPDATE_KEYS, VERSION_CHANNEL, VERSION_LOW_BANDWIDTH, VERSION_MORE,
    VERSION_PORTS, VERSION_SECOND_WIFI, VERSION_SERF_ONLY, VERSION_WIFI, Wifi,
};

/// The bytes that have not been read yet. After an error, it yields zeros and empty texts, so one check at the end is enough.
struct Rest<'a> {
    bytes: &'a [u8],
    is_damaged: bool,
}

/// Reads the settings from `body`, which must contain nothing else.
pub(super) fn read(version: u8, body: &[u8]) -> Option<(Settings<'_>, MoreSettings<'_>)> {
    let (mut rest, mut more) = (Rest { bytes: body, is_damaged: false }, MoreSettings::default());
    let mut settings = Settings {
        node_name: rest.text(),
        node_id: rest.text(),
        datacenter: rest.text(),
        network: rest.network(),
        advertise: if rest.switch() { Some((rest.array(), rest.number())) } else { None },
        ..Settings::default()
    };
    for _ in 0..rest.number() {
        settings.seeds.push(rest.text()).ok()?;
    }
    for _ in 0..rest.number() {
        settings.keys.push(rest.bytes()).ok()?;
    }
    settings.token = rest.text();
    if version >= VERSION_SERF_ONLY {
        settings.serf_only = rest.switch();
    }
    if version >= VERSION_PORTS {
        let [gossip, dns] = [rest.array(), rest.array()].map(u16::from_le_bytes);
        settings.ports = Ports { gossip, dns };
        settings.low_bandwidth = version >= VERSION_LOW_BANDWIDTH && rest.switch();
        if version >= VERSION_WIFI {
            settings.wifi = Wifi { name: rest.text(), password: rest.text() };
        }
        if version >= VERSION_MORE {
            more.country = Some(rest.array()).filter(|letters| *letters != [0; 2]);
            more.update_keys = rest.update_keys();
            more.require_channel = version >= VERSION_CHANNEL && rest.switch();
        }
        if version >= VERSION_SECOND_WIFI {
            more.second_wifi = Wifi { name: rest.text(), password: rest.text() };
        }
        settings.registrations = core::mem::take(&mut rest.bytes);
    }
    (rest.bytes.is_empty() && !rest.is_damaged).then_some((settings, more))
}

impl<'a> Rest<'a> {
    fn or_damaged<T: Default>(&mut self, value: Option<T>) -> T {
        self.is_damaged |= value.is_none();
        value.unwrap_or_default()
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        let taken = self.bytes.split_off(..len);
        self.or_damaged(taken)
    }

    fn array<const N: usize>(&mut self) -> [u8; N] {
        self.take(N).try_into().unwrap_or([0; N])
    }

    /// Reads a number with seven bits in each byte, the lowest first. The eighth bit says that more bytes follow.
    fn number(&mut self) -> u16 {
        let mut number = 0;
        for place in 0..3 {
            let [byte] = self.array();
            number |= u32::from(byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                return self.or_damaged(number.try_into().ok());
            }
        }
        self.or_damaged(None)
    }

    fn bytes(&mut self) -> &'a [u8] {
        let len = self.number();
        self.take(len.into())
    }

    fn update_keys(&mut self) -> &'a [[u8; 32]] {
        let [count] = self.array();
        self.is_damaged |= usize::from(count) > UPDATE_KEYS;
        self.take(32 * usize::from(count)).as_chunks().0
    }

    fn text(&mut self) -> &'a str {
        let text = core::str::from_utf8(self.bytes());
        self.or_damaged(text.ok())
    }

    fn switch(&mut self) -> bool {
        let [byte] = self.array();
        self.is_damaged |= byte > 1;
        byte == 1
    }

    fn network(&mut self) -> Network {
        if !self.switch() {
            return Network::Dhcp;
        }
        let (address, [prefix]) = (self.array(), self.array());
        let mut optional = || self.switch().then(|| self.array());
        Network::Static { address, prefix, gateway: optional(), dns: optional() }
    }
}
