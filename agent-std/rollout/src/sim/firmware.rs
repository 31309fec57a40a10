//! Simulated releases and settings, and what is wrong with them.

use agent_embedded::{
    provision::{MAX_IMAGE, MoreSettings, Settings},
    update::{CHUNK, Image, Manifest},
};
use ed25519_compact::{KeyPair, Seed, sha512};

use super::flash::LAYOUT;

/// Where the processor sees its flash and its RAM.
pub const FLASH: u32 = 0x1000_0000;
pub const RAM: u32 = 0x2000_0000;
pub const KIND: &str = "sim";
pub const IMAGE_LEN: usize = CHUNK + 50;

/// What is wrong with a release or with settings. Times are seconds after each start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    None,
    Hangs,
    NeverJoins,
    /// The servers refuse its service, so its check stays as it was.
    CannotRegister,
    LosesService,
    LosesCheck,
    CheckFails(u32),
    Panics(u32),
    /// It only panics once it is confirmed.
    PanicsAfterTrial,
    DeadSeed,
    /// It reaches no server from then on, and does not crash.
    LosesServers(u32),
}

pub const OF_RELEASES: [Fault; 11] = [
    Fault::Hangs,
    Fault::NeverJoins,
    Fault::CannotRegister,
    Fault::LosesService,
    Fault::LosesCheck,
    Fault::CheckFails(0),
    Fault::CheckFails(40),
    Fault::CheckFails(120),
    Fault::Panics(30),
    Fault::Panics(120),
    Fault::PanicsAfterTrial,
];
pub const OF_SETTINGS: [Fault; 4] = [Fault::None, Fault::NeverJoins, Fault::CannotRegister, Fault::DeadSeed];

impl Fault {
    /// Whether it shows within a minute on trial.
    pub fn shows_on_trial(self) -> bool {
        !matches!(
            self,
            Fault::None
                | Fault::PanicsAfterTrial
                | Fault::CheckFails(60..)
                | Fault::Panics(60..)
                | Fault::LosesServers(60..)
        )
    }
}

/// The private update key with this number.
pub fn key(number: u8) -> KeyPair {
    KeyPair::from_seed(Seed::new([number; 32]))
}

pub const FIRST_KEY: u8 = 1;
pub const EMERGENCY_KEY: u8 = 99;

/// A vector table, and then the number of the release again and again.
pub fn image(release: u32, slot: usize) -> Vec<u8> {
    let mut image = vec![release as u8; IMAGE_LEN];
    image[..8].copy_from_slice([RAM + 0x8000, FLASH + LAYOUT.slots[slot] + 9].map(u32::to_le_bytes).as_flattened());
    image
}

pub fn manifest(release: u32, signer: u8, next_key: Option<u8>) -> [u8; Manifest::LEN] {
    let describe = |slot| {
        let hash = *sha512::Hash::hash(image(release, slot)).first_chunk().unwrap();
        Image { len: IMAGE_LEN as u32, hash }
    };
    let next_key = next_key.map_or([0; 32], |number| *key(number).pk);
    let signed = Manifest::encode_with_format(KIND, release, &next_key, &[0, 1].map(describe), 7).unwrap();
    [&signed[..], &*key(signer).sk.sign(signed, None)].concat().try_into().unwrap()
}

/// Settings whose token names their fault, and their version.
pub fn settings(name: &str, version: usize, fault: Fault, update_keys: &[[u8; 32]], gossip: &[u8]) -> Vec<u8> {
    let (token, gossip) = (format!("{fault:?} {version}"), gossip.iter().map(|key| [*key; 16]).collect::<Vec<_>>());
    let mut settings = Settings { node_name: name, token: &token, ..Settings::default() };
    settings.keys.extend(gossip.iter().map(|key| &key[..]));
    let mut more = MoreSettings::default();
    more.update_keys = update_keys;
    let mut page = [0; MAX_IMAGE];
    let len = settings.encode_with(&more, &mut page).unwrap();
    page[..len].to_vec()
}

/// Returns the fault of such settings, their version and their gossip keys.
pub fn read_settings(page: &[u8]) -> (Fault, usize, Vec<u8>) {
    let settings = Settings::decode(page).expect("a board always has whole settings");
    let (fault, version) = settings.token.split_once(' ').unwrap();
    let fault = OF_SETTINGS.into_iter().find(|known| format!("{known:?}") == fault).unwrap();
    (fault, version.parse().unwrap(), settings.keys.iter().map(|key| key[0]).collect())
}
