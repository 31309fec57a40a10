//! Reads and checks `lictor_config`, and the page of settings in it.

use core::{
    ffi::{c_char, c_void},
    net::Ipv4Addr,
};

use agent_core::{net, wire::ip};
use agent_embedded::{
    provision::{MoreSettings, Network, Ports, Settings},
    report::{Reset, StartReason},
};
use base64ct::{Base64, Encoding as _};

use crate::{
    arguments,
    error::{Error, Result},
    logging,
    names::HOST,
    network::{self, Which},
    shared::Callback,
    store::SaveFn,
};

/// `lictor_config`. A new field comes at the end, and changes the number in `lictor_start_v2`.
#[repr(C)]
pub struct Config {
    name: *const c_char,
    join: *const c_char,
    key: *const c_char,
    token: *const c_char,
    datacenter: *const c_char,
    address: *const c_char,
    board: *const c_char,
    firmware: *const c_char,
    mac: *const [u8; 6],
    settings: *const u8,
    settings_size: usize,
    saved: *const u8,
    saved_size: usize,
    save: Option<SaveFn>,
    save_arg: *mut c_void,
    gossip_port: u16,
    dns_port: u16,
    services: u8,
    checks: u8,
    require_channel: u8,
    low_bandwidth: u8,
    pub reset: u8,
    heartbeat: u16,
}

/// Bytes of the longest `board`, `firmware` and `datacenter`. Each call to a server has to carry them.
const LABEL: usize = 64;

/// What the firmware asks for. It borrows from the firmware, until `lictor_start` returns.
pub struct Plan<'a> {
    pub settings: Settings<'a>,
    pub require_channel: bool,
    /// The only address to listen on.
    pub bind: Option<Ipv4Addr>,
    pub mac: [u8; 6],
    pub board: &'a str,
    pub firmware: &'a str,
    pub reason: StartReason<'static>,
    pub saved: &'a [u8],
    pub save: Option<Callback<SaveFn>>,
    pub services: usize,
    /// It counts the library's own check too.
    pub checks: usize,
    has_update_keys: bool,
    /// The firmware has named another board than its product.
    #[cfg(feature = "ota")]
    has_other_board: bool,
    has_second_wifi: bool,
}

impl Config {
    /// The page of settings, or nothing.
    ///
    /// # Safety
    /// The pointers are as `lictor.h` says.
    #[cfg(feature = "ota")]
    pub unsafe fn page(&self) -> Result<&[u8]> {
        // SAFETY: the caller's promise.
        unsafe { region(self.settings, self.settings_size, "settings") }
    }

    /// `key` gets the bytes of the gossip key.
    ///
    /// # Safety
    /// The pointers are as `lictor.h` says.
    #[inline(never)] // keeps this frame off the caller's stack
    pub unsafe fn read<'a>(&'a self, key: &'a mut [u8; 32]) -> Result<Plan<'a>> {
        // Texts from files and terminals often end with a newline.
        // SAFETY: the caller's promise.
        let text = |given, what| unsafe { arguments::text(given, what) }.map(str::trim_ascii);
        // SAFETY: the caller's promise.
        let (page, saved, mac) = unsafe {
            let page = region(self.settings, self.settings_size, "settings")?;
            (page, region(self.saved, self.saved_size, "saved")?, self.mac.as_ref())
        };
        let (mut settings, more) = if self.settings.is_null() { Default::default() } else { decode(page)? };
        for (given, what, place) in [
            (self.name, "name", &mut settings.node_name),
            (self.token, "token", &mut settings.token),
            (self.datacenter, "datacenter", &mut settings.datacenter),
        ] {
            *place = or(text(given, what)?, place);
        }
        if self.heartbeat != 0 {
            settings.ports = Ports::remote(self.heartbeat).ok_or_else(|| invalid("heartbeat must be 10 to 900 s"))?;
        }
        if settings.is_remote() && self.gossip_port | self.dns_port != 0 {
            return Err(invalid("a remote board has no gossip_port or dns_port"));
        }
        settings.ports.gossip = or(self.gossip_port, settings.ports.gossip);
        settings.ports.dns = or(self.dns_port, settings.ports.dns);
        settings.low_bandwidth |= self.low_bandwidth != 0;
        let seeds = arguments::list(text(self.join, "join")?, b", \t\r\n");
        let seeds = seeds.ok_or_else(|| invalid("join has more than 4 addresses"))?;
        if let Some(seed) = seeds.iter().find(|seed| !is_seed(seed)) {
            return Err(Error::Invalid.log(&["join needs IPv4 addresses or host names, with or without :port: ", seed]));
        }
        if !seeds.is_empty() {
            settings.seeds = seeds;
        }
        // An empty key is refused: firmware that has failed to read its key must not run without encryption.
        if !self.key.is_null() {
            let key = Base64::decode(text(self.key, "key")?, key).ok().filter(|key| [16, 24, 32].contains(&key.len()));
            settings.keys = [key.ok_or_else(|| invalid("key is not base64 of 16, 24 or 32 bytes"))?].into();
        }
        let require_channel = more.require_channel || self.require_channel != 0 || settings.is_remote();
        if require_channel && settings.token.is_empty() {
            return Err(invalid("heartbeat or require_channel needs a token, which is the key of the channel"));
        }
        if settings.node_name.is_empty() && mac.is_none() {
            return Err(invalid("the device needs a name or a mac"));
        }
        let (board, firmware) = (or(text(self.board, "board")?, "c"), text(self.firmware, "firmware")?);
        #[cfg(feature = "ota")]
        let board = crate::ota::product().unwrap_or(board);
        if [board, firmware, settings.datacenter].iter().any(|label| label.len() > LABEL) {
            return Err(invalid("board, firmware and datacenter have at most 64 bytes each"));
        }
        Ok(Plan {
            has_update_keys: !more.update_keys.is_empty(),
            #[cfg(feature = "ota")]
            has_other_board: ![board, ""].contains(&text(self.board, "board")?),
            has_second_wifi: !more.second_wifi.name.is_empty(),
            settings,
            require_channel,
            bind: address(text(self.address, "address")?)?,
            mac: mac.copied().unwrap_or_default(),
            board,
            firmware,
            reason: reason(self.reset)?,
            saved,
            save: self.save.map(|function| Callback { function, arg: self.save_arg }),
            services: or(self.services, 2).into(),
            checks: usize::from(or(self.checks, 4)) + 1,
        })
    }
}

impl Plan<'_> {
    /// Warns about what is valid, but probably not what the user wants.
    pub fn warn(&self) {
        arguments::warn_unless_dns_label(self.settings.node_name);
        let has_network = self.settings.network != Network::Dhcp || !self.settings.wifi.name.is_empty();
        if has_network && !network::was_read(Which::First) {
            logging::warn(&["the static address and Wi-Fi network in the settings have no effect in this firmware"]);
        }
        if self.has_second_wifi && !network::was_read(Which::Second) {
            logging::warn(&["the second Wi-Fi network has no effect in this firmware"]);
        }
        // An update key is no mistake, because new boards get that of their cluster by default.
        #[cfg(feature = "ota")]
        let takes_updates = crate::ota::product().is_some();
        #[cfg(not(feature = "ota"))]
        let takes_updates = false;
        if self.has_update_keys && !takes_updates {
            logging::info(&["the update keys in the settings are unused: the firmware has no OTA updates"]);
        }
        #[cfg(feature = "ota")]
        if self.has_other_board {
            logging::warn(&["board in lictor_config has no effect: with OTA updates, it is the product ", self.board]);
        }
        if self.settings.seeds.is_empty() {
            logging::warn(&["join is empty: the device waits until another member joins it"]);
        }
    }
}

fn invalid(why: &str) -> Error {
    Error::Invalid.log(&[why])
}

/// `given`, unless it is zero or empty.
fn or<T: Default + PartialEq>(given: T, default: T) -> T {
    if given == T::default() { default } else { given }
}

/// # Safety
/// `start` is NULL, or has `size` bytes that do not change during `'a`.
pub unsafe fn region<'a>(start: *const u8, size: usize, what: &str) -> Result<&'a [u8]> {
    match (start.is_null(), size) {
        (_, 0) => Ok(&[]),
        // SAFETY: the caller's promise.
        (false, _) if isize::try_from(size).is_ok() => Ok(unsafe { core::slice::from_raw_parts(start, size) }),
        _ => Err(Error::Invalid.log(&[what, " is NULL, or its size is wrong"])),
    }
}

#[inline(never)] // keeps this frame off the caller's stack
pub fn decode(page: &[u8]) -> Result<(Settings<'_>, MoreSettings<'_>)> {
    if page.is_empty() {
        return Err(invalid("settings_size is 0"));
    }
    let both = Settings::decode(page).and_then(|settings| Ok((settings, MoreSettings::decode(page)?)));
    both.map_err(|why| invalid(why.as_str()))
}

fn is_seed(seed: &str) -> bool {
    let mut parts = seed.as_bytes().splitn(2, |byte| *byte == b':');
    let is_host = |host: &[u8]| {
        (1..=HOST).contains(&host.len())
            && host.iter().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-' | b'_'))
    };
    let is_port = |port| str::from_utf8(port).is_ok_and(|port| port.parse().is_ok_and(|port: u16| port != 0));
    parts.next().is_some_and(is_host) && parts.next().is_none_or(is_port)
}

fn address(text: &str) -> Result<Option<Ipv4Addr>> {
    if text.is_empty() {
        return Ok(None);
    }
    let address = ip::parse(text).and_then(net::v4).filter(|ip| !ip.is_multicast() && !ip.is_broadcast());
    let address = address.ok_or_else(|| invalid("address is not an IPv4 address of a device, without a port"))?;
    Ok(Some(address).filter(|ip| !ip.is_unspecified()))
}

pub fn reason(code: u8) -> Result<StartReason<'static>> {
    const ALL: [Reset; 6] =
        [Reset::Unknown, Reset::PowerOn, Reset::Pin, Reset::BrownOut, Reset::Watchdog, Reset::Software];
    match (code, ALL.get(usize::from(code))) {
        (_, Some(reset)) => Ok(StartReason::Reset(*reset)),
        (6, _) => Ok(StartReason::Requested),
        (7, _) => Ok(StartReason::Update),
        _ => Err(invalid("reset is none of LICTOR_RESET_*")),
    }
}
