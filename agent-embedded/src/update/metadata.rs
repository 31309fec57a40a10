//! The node metadata in which a board describes its firmware and its updates.

use core::{
    fmt::{self, Write as _},
    ops::Deref,
};

use heapless::{String, Vec};

use super::{
    Panic, RELEASE, SECURED_BY, SECURED_BY_CHANNEL, SECURED_BY_TOKEN, SETTINGS_FORMAT, Status, Ticket, UPDATE,
};
use crate::report::Reset;

const SECURED_BY_REMOTE: &str = "remote";
const ATTEMPT: &str = "attempt";
const SETTINGS_ATTEMPT: &str = "settings_attempt";
const IMAGE: &str = "image";
const UPDATE_KEYS: &str = "update_keys";
const RESET: &str = "reset";
const CRASHES: &str = "crashes";
const CRASH_LOOP: &str = "crash_loop";
const LOST_SERVERS: &str = "lost_servers";
const PANIC: &str = "panic";
const DENIED: (&str, &str) = ("reads", "denied");
const SEEDS: (&str, &str) = ("seeds", "no answer");

/// What a board with OTA updates says about itself. `None` also stands for what older firmware does not say.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Metadata {
    /// The release that runs. It is 0 if the firmware was written by cable.
    pub release: u32,
    /// What an update is doing.
    pub status: Status,
    /// The newest format of settings that the firmware in both slots reads. With 0, it only takes settings by cable.
    pub settings_format: Option<u8>,
    /// What protects its calls to servers.
    pub protection: Option<Protection>,
    /// The attempt of the order that [`status`](Self::status) is about.
    pub attempt: Option<u32>,
    /// The attempt of the last settings that it has tried. The next one must be higher.
    pub settings_attempt: Option<u32>,
    /// Identifies the firmware that runs.
    pub image: Option<ImageId>,
    /// The everyday key.
    pub everyday_key: Option<KeyId>,
    /// The emergency key.
    pub emergency_key: Option<KeyId>,
    /// Why it started last.
    pub reset: Option<Reset>,
    /// Where it has panicked just before this start. Without [`crashes`](Self::crashes), that was the release that it has
    /// rolled back from.
    pub panic: Option<Panic>,
    /// Crashes of the confirmed release. It is 0 again after a day without one, or with older firmware after ten minutes.
    pub crashes: u8,
    /// The release that it has rolled back from because of a crash loop, until it loads the next one.
    pub crash_loop: Option<u32>,
    /// The same for a release that had lost all servers soon after its confirmation.
    pub lost_servers: Option<u32>,
    /// A server has refused its token for the last read of its order, or of a chunk.
    pub is_denied: bool,
    /// It is trying settings, and none of their seeds has answered.
    pub lacks_seed: bool,
}

/// What protects the calls of a board to servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Protection {
    /// The settings have a token, and do not require the encrypted channel.
    Token,
    /// The settings have a token, and require the encrypted channel.
    Channel,
    /// The same for a remote board, which has no gossip key.
    Remote,
}

/// The first four bytes of the hash of a release's first image. [`Display`](fmt::Display) writes eight hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageId(pub(super) u32);

impl ImageId {
    /// That of a release.
    pub fn of(ticket: Ticket<'_>) -> Self {
        let [a, b, c, d, ..] = ticket.image(0).hash;
        ImageId(u32::from_be_bytes([a, b, c, d]))
    }
}

impl fmt::Display for ImageId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

/// The first eight characters of a public key in base64, as `lictor device key` prints it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId([u8; 8]);

impl KeyId {
    /// That of a public key. `None`: the key consists of zeros, which stand for no key.
    pub fn of(key: &[u8; 32]) -> Option<Self> {
        const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
        let [a, b, c, d, e, f, ..] = *key;
        let bits = u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
        (*key != [0; 32]).then(|| KeyId(core::array::from_fn(|at| DIGITS[(bits >> (42 - 6 * at)) as usize % 64])))
    }

    fn parse(text: &str) -> Option<Self> {
        text.as_bytes().try_into().ok().map(KeyId)
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(core::str::from_utf8(&self.0).unwrap_or_default())
    }
}

/// Keys and values of [`Metadata`].
pub type Pairs = Vec<(&'static str, String<48>), 12>;

impl Metadata {
    /// Reads the metadata of a node. `get` returns the value of a key. `None`: the node takes no updates.
    pub fn parse<'a>(get: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let number = |key| get(key)?.parse::<u32>().ok();
        let mut keys = get(UPDATE_KEYS).unwrap_or_default().split(' ').map(KeyId::parse);
        let resets = [Reset::PowerOn, Reset::Pin, Reset::BrownOut, Reset::Watchdog, Reset::Software];
        Some(Metadata {
            release: number(RELEASE)?,
            status: Status::parse(get(UPDATE).unwrap_or_default()),
            settings_format: number(SETTINGS_FORMAT).and_then(|format| format.try_into().ok()),
            protection: get(SECURED_BY).map(|by| match by {
                SECURED_BY_CHANNEL => Protection::Channel,
                SECURED_BY_REMOTE => Protection::Remote,
                _ => Protection::Token,
            }),
            attempt: number(ATTEMPT),
            settings_attempt: number(SETTINGS_ATTEMPT),
            image: get(IMAGE).and_then(|id| u32::from_str_radix(id, 16).ok()).map(ImageId),
            everyday_key: keys.next().flatten(),
            emergency_key: keys.next().flatten(),
            reset: get(RESET).map(|text| resets.into_iter().find(|it| it.as_str() == text).unwrap_or(Reset::Unknown)),
            crashes: number(CRASHES).map_or(0, |count| count.try_into().unwrap_or(u8::MAX)),
            crash_loop: number(CRASH_LOOP),
            panic: get(PANIC).and_then(Panic::parse),
            lost_servers: number(LOST_SERVERS),
            is_denied: get(DENIED.0).is_some(),
            lacks_seed: get(SEEDS.0).is_some(),
        })
    }

    /// The release that it had confirmed, and has then rolled back from.
    pub fn abandoned(&self) -> Option<u32> {
        self.crash_loop.or(self.lost_servers)
    }

    /// Like [`Metadata::all_pairs`], without the keys that are new in 0.2, for which [`Pairs`] has no room.
    pub fn pairs(&self) -> Pairs {
        self.all_pairs().iter().filter(|(key, _)| ![LOST_SERVERS, PANIC, DENIED.0].contains(key)).cloned().collect()
    }

    /// Returns the keys and values, the most important ones first.
    pub fn all_pairs(&self) -> impl Deref<Target = [(&'static str, String<48>)]> + use<> {
        fn shown<T: fmt::Display>(value: &Option<T>) -> Option<&dyn fmt::Display> {
            value.as_ref().map(|value| value as _)
        }
        let protection = self.protection.map(|protection| match protection {
            Protection::Token => SECURED_BY_TOKEN,
            Protection::Channel => SECURED_BY_CHANNEL,
            Protection::Remote => SECURED_BY_REMOTE,
        });
        let keys = self.everyday_key.map(|everyday| {
            fmt::from_fn(move |f| {
                write!(f, "{everyday}")?;
                self.emergency_key.map_or(Ok(()), |emergency| write!(f, " {emergency}"))
            })
        });
        let (crashes, reset) = ((self.crashes > 0).then_some(self.crashes), self.reset.map(Reset::as_str));
        let seeds = self.lacks_seed.then_some(SEEDS.1);
        let denied = self.is_denied.then_some(DENIED.1);
        let all = [
            (RELEASE, Some(&self.release as _)),
            (UPDATE, Some(&self.status as _)),
            (SETTINGS_FORMAT, shown(&self.settings_format)),
            (SECURED_BY, shown(&protection)),
            (CRASHES, shown(&crashes)),
            (CRASH_LOOP, shown(&self.crash_loop)),
            (LOST_SERVERS, shown(&self.lost_servers)),
            (SEEDS.0, shown(&seeds)),
            (ATTEMPT, shown(&self.attempt)),
            (RESET, shown(&reset)),
            (PANIC, shown(&self.panic)),
            (DENIED.0, shown(&denied)),
            (UPDATE_KEYS, shown(&keys)),
            (IMAGE, shown(&self.image)),
            (SETTINGS_ATTEMPT, shown(&self.settings_attempt)),
        ];
        let written = all.into_iter().filter_map(|(key, value)| {
            let mut text = String::new();
            write!(text, "{}", value?).ok()?;
            (!text.is_empty()).then_some((key, text))
        });
        written.collect::<Vec<_, 15>>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::update::Refusal;

    fn parse(pairs: &[(&str, &str)]) -> Option<Metadata> {
        Metadata::parse(|key| pairs.iter().find(|pair| pair.0 == key).map(|pair| pair.1))
    }

    /// Boards in the field write these pairs, so they never change.
    #[test]
    fn metadata_has_its_keys() {
        let metadata = Metadata {
            release: 16,
            status: Status::Refused(u32::MAX, Refusal::NotSigned),
            settings_format: Some(7),
            protection: Some(Protection::Channel),
            attempt: Some(5),
            settings_attempt: Some(4),
            image: Some(ImageId(0xbad)),
            everyday_key: KeyId::of(&core::array::from_fn(|at| at as u8)),
            emergency_key: KeyId::of(&[0xff; 32]),
            reset: Some(Reset::PowerOn),
            crashes: 2,
            crash_loop: Some(17),
            lacks_seed: true,
            ..Metadata::default()
        };
        let pairs = [
            ("release", "16"),
            ("update", "4294967295 refused: not signed by our keys"),
            ("settings_format", "7"),
            ("secured_by", "channel"),
            ("crashes", "2"),
            ("crash_loop", "17"),
            ("seeds", "no answer"),
            ("attempt", "5"),
            ("reset", "power-on"),
            ("update_keys", "AAECAwQF ////////"),
            ("image", "00000bad"),
            ("settings_attempt", "4"),
        ];
        assert!(metadata.all_pairs().iter().map(|(key, value)| (*key, value.as_str())).eq(pairs));
        assert_eq!(parse(&pairs), Some(metadata));
    }

    /// The same for the reasons of failures.
    #[test]
    fn reasons_have_their_keys() {
        let panic = Some(Panic::new("src/main.rs", 83));
        let metadata = Metadata { panic, lost_servers: Some(17), is_denied: true, ..Metadata::default() };
        let pairs = [("release", "0"), ("lost_servers", "17"), ("panic", "main.rs:83"), ("reads", "denied")];
        assert!(metadata.all_pairs().iter().map(|(key, value)| (*key, value.as_str())).eq(pairs));
        assert_eq!(parse(&pairs), Some(metadata));
    }

    #[test]
    fn older_firmware_says_less() {
        assert_eq!(parse(&[("board", "pico-w")]), None);
        assert_eq!(parse(&[("release", "3")]), Some(Metadata { release: 3, ..Metadata::default() }));
        assert_eq!(Metadata::default().all_pairs().len(), 1);
    }
}
