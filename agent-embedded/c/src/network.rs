//! `lictor_settings_network`: what firmware needs from its settings to bring up the network.

use core::{
    ffi::{c_int, c_void},
    mem::MaybeUninit,
    sync::atomic::{AtomicBool, Ordering},
};

use agent_embedded::provision::Network as Addressing;

use crate::{
    config,
    error::{Error, Result, code},
};

static WAS_READ: AtomicBool = AtomicBool::new(false);

/// `lictor_network`.
#[repr(C)]
struct Network {
    wifi: [u8; 33],
    password: [u8; 65],
    country: [u8; 3],
    is_static: u8,
    address: [u8; 4],
    netmask: [u8; 4],
    gateway: [u8; 4],
    dns: [u8; 4],
}

impl Network {
    const EMPTY: Self = Network {
        wifi: [0; _],
        password: [0; _],
        country: [0; _],
        is_static: 0,
        address: [0; _],
        netmask: [0; _],
        gateway: [0; _],
        dns: [0; _],
    };

    fn fill(&mut self, page: &[u8]) -> Result<()> {
        let (settings, more) = config::decode(page)?;
        copy(settings.wifi.name.as_bytes(), &mut self.wifi)?;
        copy(settings.wifi.password.as_bytes(), &mut self.password)?;
        copy(&more.country.unwrap_or_default(), &mut self.country)?;
        if let Addressing::Static { address, prefix, gateway, dns } = settings.network {
            self.is_static = 1;
            self.address = address;
            self.netmask = (!u32::MAX.unbounded_shr(prefix.into())).to_be_bytes();
            self.gateway = gateway.unwrap_or_default();
            self.dns = dns.unwrap_or_default();
        }
        Ok(())
    }
}

/// Whether the firmware has asked for the network of its settings, and so probably uses it.
pub fn was_read() -> bool {
    WAS_READ.load(Ordering::Relaxed)
}

/// Copies a text, and leaves a zero behind it.
fn copy(text: &[u8], place: &mut [u8]) -> Result<()> {
    if text.len() >= place.len() {
        return Err(Error::Invalid.log(&["the name or the password of the Wi-Fi network is too long"]));
    }
    place[..text.len()].copy_from_slice(text);
    Ok(())
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_settings_network(
    settings: *const c_void,
    size: usize,
    network: Option<&mut MaybeUninit<Network>>,
) -> c_int {
    let Some(network) = network else {
        return Error::Invalid.log(&["lictor_settings_network: network is NULL"]) as c_int;
    };
    let network = network.write(Network::EMPTY);
    // SAFETY: the header's contract.
    let filled = unsafe { config::region(settings.cast(), size, "settings") }.and_then(|page| network.fill(page));
    match filled {
        Ok(()) => WAS_READ.store(true, Ordering::Relaxed),
        Err(_) => *network = Network::EMPTY,
    }
    code(filled)
}
