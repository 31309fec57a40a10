//! `lictor_settings_network`, `lictor_settings_second_wifi` and `lictor_host_name`: what firmware needs from its settings to bring up the network.

use core::{
    ffi::{c_int, c_void},
    mem::MaybeUninit,
    sync::atomic::{AtomicBool, Ordering},
};

use agent_embedded::{identity::host_name, provision::Network as Addressing};

use crate::{
    config::{self, Config},
    error::{Error, Result, code},
};

static WAS_READ: [AtomicBool; 2] = [const { AtomicBool::new(false) }; 2];

/// One of the Wi-Fi networks of the settings.
#[derive(Clone, Copy)]
pub enum Which {
    First,
    Second,
}

/// `lictor_network`.
#[repr(C)]
pub struct Network {
    pub wifi: [u8; 33],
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

    fn fill(&mut self, page: &[u8], which: Which) -> Result<()> {
        let (settings, more) = config::decode(page)?;
        let wifi = match which {
            Which::First => &settings.wifi,
            Which::Second => &more.second_wifi,
        };
        copy(wifi.name.as_bytes(), &mut self.wifi)?;
        copy(wifi.password.as_bytes(), &mut self.password)?;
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

/// Whether the firmware has asked for this network of its settings, and so probably uses it.
pub fn was_read(which: Which) -> bool {
    WAS_READ[which as usize].load(Ordering::Relaxed)
}

/// Copies a text, and leaves a zero behind it.
fn copy(text: &[u8], place: &mut [u8]) -> Result<()> {
    if text.len() >= place.len() {
        return Err(Error::Invalid.log(&["the name or the password of the Wi-Fi network is too long"]));
    }
    place[..text.len()].copy_from_slice(text);
    Ok(())
}

/// # Safety
/// The pointers are as `lictor.h` says.
#[inline(never)] // it has two callers
unsafe fn read(
    which: Which,
    settings: *const c_void,
    size: usize,
    network: Option<&mut MaybeUninit<Network>>,
) -> c_int {
    let Some(network) = network else {
        return Error::Invalid.log(&["the pointer to the lictor_network is NULL"]) as c_int;
    };
    let network = network.write(Network::EMPTY);
    // SAFETY: the caller's promise.
    let page = unsafe { config::region(settings.cast(), size, "settings") };
    let filled = page.and_then(|page| network.fill(page, which));
    match filled {
        Ok(()) => WAS_READ[which as usize].store(true, Ordering::Relaxed),
        Err(_) => *network = Network::EMPTY,
    }
    code(filled)
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_settings_network(
    settings: *const c_void,
    size: usize,
    network: Option<&mut MaybeUninit<Network>>,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe { read(Which::First, settings, size, network) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_settings_second_wifi(
    settings: *const c_void,
    size: usize,
    network: Option<&mut MaybeUninit<Network>>,
) -> c_int {
    // SAFETY: the header's contract.
    unsafe { read(Which::Second, settings, size, network) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn lictor_host_name(config: Option<&Config>, name: Option<&mut MaybeUninit<[u8; 33]>>) -> c_int {
    let (Some(config), Some(name)) = (config, name) else {
        return Error::Invalid.log(&["lictor_host_name: config or name is NULL"]) as c_int;
    };
    let (name, mut key) = (name.write([0; _]), [0; 32]);
    // SAFETY: the header's contract.
    code(match &unsafe { config.read(&mut key) } {
        Ok(plan) => copy(host_name(plan.settings.node_name, plan.mac).as_bytes(), name),
        Err(error) => Err(*error),
    })
}
