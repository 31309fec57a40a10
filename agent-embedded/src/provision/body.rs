//! Reads the body of a page of settings. This is done by hand, because a generic decoder takes three times as much
//! flash.

use super::{
    MoreSettings, Network, Ports, Settings, UPDATE_KEYS, VERSION_CHANNEL, VERSION_LOW_BANDWIDTH, VERSION_MORE,
    VERSION_PORTS, VERSION_SERF_ONLY, VERSION_WIFI, Wifi,
};

/// The bytes that have not been read yet.
struct Rest<'a>(&'a [u8]);

/// Reads the settings from `body`, which must contain nothing else.
pub(super) fn read(version: u8, body: &[u8]) -> Option<(Settings<'_>, MoreSettings<'_>)> {
    let (mut rest, mut more) = (Rest(body), MoreSettings::default());
    let mut settings = Settings {
        node_name: rest.text()?,
        node_id: rest.text()?,
        datacenter: rest.text()?,
        network: rest.network()?,
        advertise: if rest.switch()? { Some((rest.array()?, rest.number()?)) } else { None },
        ..Settings::default()
    };
    for _ in 0..rest.number()? {
        settings.seeds.push(rest.text()?).ok()?;
    }
    for _ in 0..rest.number()? {
        settings.keys.push(rest.bytes()?).ok()?;
    }
    settings.token = rest.text()?;
    if version >= VERSION_SERF_ONLY {
        settings.serf_only = rest.switch()?;
    }
    if version >= VERSION_PORTS {
        let [gossip, dns] = [rest.array()?, rest.array()?].map(u16::from_le_bytes);
        settings.ports = Ports { gossip, dns };
        settings.low_bandwidth = version >= VERSION_LOW_BANDWIDTH && rest.switch()?;
        if version >= VERSION_WIFI {
            settings.wifi = Wifi { name: rest.text()?, password: rest.text()? };
        }
        if version >= VERSION_MORE {
            more = MoreSettings {
                country: Some(rest.array()?).filter(|letters| *letters != [0; 2]),
                update_keys: rest.update_keys()?,
                require_channel: version >= VERSION_CHANNEL && rest.switch()?,
            };
        }
        settings.registrations = core::mem::take(&mut rest.0);
    }
    rest.0.is_empty().then_some((settings, more))
}

impl<'a> Rest<'a> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(*first)
    }

    /// Reads a number with seven bits in each byte, the lowest first. The eighth bit says that more bytes follow.
    fn number(&mut self) -> Option<u16> {
        let mut number = 0;
        for place in [0, 7, 14] {
            let [byte] = self.array()?;
            number |= u32::from(byte & 0x7f) << place;
            if byte < 0x80 {
                return number.try_into().ok();
            }
        }
        None
    }

    fn bytes(&mut self) -> Option<&'a [u8]> {
        let len = self.number()?;
        let (bytes, rest) = self.0.split_at_checked(len.into())?;
        self.0 = rest;
        Some(bytes)
    }

    fn update_keys(&mut self) -> Option<&'a [[u8; 32]]> {
        let [count] = self.array()?;
        let count = usize::from(count);
        let (keys, _) = self.0.as_chunks();
        let keys = keys.get(..count).filter(|_| count <= UPDATE_KEYS)?;
        self.0 = &self.0[keys.as_flattened().len()..];
        Some(keys)
    }

    fn text(&mut self) -> Option<&'a str> {
        core::str::from_utf8(self.bytes()?).ok()
    }

    fn switch(&mut self) -> Option<bool> {
        match self.array()? {
            [on @ 0..=1] => Some(on == 1),
            _ => None,
        }
    }

    fn network(&mut self) -> Option<Network> {
        if !self.switch()? {
            return Some(Network::Dhcp);
        }
        let (address, [prefix]) = (self.array()?, self.array()?);
        let mut others = [None; 2];
        for other in &mut others {
            if self.switch()? {
                *other = Some(self.array()?);
            }
        }
        let [gateway, dns] = others;
        Some(Network::Static { address, prefix, gateway, dns })
    }
}
