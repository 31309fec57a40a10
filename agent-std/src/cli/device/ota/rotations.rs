//! The releases that replace a key. Their manifests stay in the key-value store, because a board only reports how its new key begins.
//!
//! The keys are `lictor/updates/.rotations/KIND/NUMBER/all` for a rollout to all boards of a kind, and `…/some` for a selection. Each
//! value has the bytes of the manifest. This is a stored format.

use agent_embedded::update::{Manifest, StoreKey};
use agent_rollout::Wanted;
use ring::signature::{ED25519, UnparsedPublicKey};

use super::{key::PublicKey, orders::Pair};
use crate::cli::{
    client::{Client, ClientError},
    device::error::Error,
};

const ALL: &str = "all";
const SOME: &str = "some";

/// The manifests with a next key.
#[derive(Default)]
pub struct Rotations(Vec<Rotation>);

struct Rotation {
    manifest: Vec<u8>,
    next: PublicKey,
    is_for_all: bool,
}

impl Rotations {
    /// Reads them, also from the wanted releases, which are all that version 0.4.0 has left.
    pub fn read(client: &Client) -> Result<Self, Error> {
        let tree = |prefix: String| match client.list::<Pair>(&format!("/v1/kv/{prefix}"), &[("recurse", "")]) {
            // A token that only manages ACLs may not list keys.
            Err(ClientError::Status { status: 403 | 404, .. }) => Ok(Vec::new()),
            pairs => pairs.map_err(Error::request("reading", &prefix)),
        };
        let mut rotations = Rotations::default();
        for pair in tree(prefix())? {
            rotations.add(pair.bytes(), pair.key.ends_with(ALL));
        }
        for manifest in tree(Wanted::prefix())?.iter().filter_map(|pair| Wanted::read(&pair.bytes())?.manifest()) {
            rotations.add(manifest.to_vec(), true);
        }
        Ok(rotations)
    }

    fn add(&mut self, manifest: Vec<u8>, is_for_all: bool) {
        if let Some(next) = next_key(&manifest) {
            self.0.push(Rotation { manifest, next, is_for_all });
        }
    }

    /// Returns the keys that releases have brought.
    pub fn next_keys(&self) -> impl Iterator<Item = PublicKey> {
        self.0.iter().map(|rotation| rotation.next)
    }

    /// Returns the other keys that releases for all boards of a kind have brought, and that one of `keys` has signed.
    pub fn successors_of(&self, keys: &[PublicKey]) -> Vec<PublicKey> {
        let is_successor = |rotation: &&Rotation| {
            rotation.is_for_all && !keys.contains(&rotation.next) && keys.iter().any(|key| rotation.is_signed_by(key))
        };
        self.0.iter().filter(is_successor).map(|rotation| rotation.next).collect()
    }
}

impl Rotation {
    fn is_signed_by(&self, key: &PublicKey) -> bool {
        let (signed, signature) = self.manifest[..Manifest::LEN].split_at(Manifest::SIGNED);
        UnparsedPublicKey::new(&ED25519, key.0).verify(signed, signature).is_ok()
    }
}

/// Returns the prefix of the keys for one release.
pub fn prefix_of(board: &str, release: u32) -> String {
    format!("{}{board}/{release}/", prefix())
}

/// Returns the key for the manifest of a rollout.
pub fn store_key(manifest: Manifest<'_>, is_selection: bool) -> String {
    prefix_of(manifest.board(), manifest.release()) + if is_selection { SOME } else { ALL }
}

/// Returns the key that the manifest in these bytes brings.
pub fn next_key(manifest: &[u8]) -> Option<PublicKey> {
    Manifest::read(manifest)?.next_key().copied().map(PublicKey)
}

fn prefix() -> String {
    format!("{}.rotations/", StoreKey::Orders)
}

#[cfg(test)]
mod tests {
    use agent_embedded::update::Image;
    use ring::signature::Ed25519KeyPair;

    use super::*;

    #[test]
    fn only_a_signed_rotation_for_all_boards_retires_a_key() {
        let [old, other] = [1, 2].map(|seed| Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap());
        let signed = Manifest::encode("pico-w", 17, &[7; 32], &[Image { len: 1, hash: [0; 32] }]).unwrap();
        let manifest = [&signed[..], old.sign(&signed).as_ref()].concat();
        // The first format. Never change this text.
        assert_eq!(store_key(Manifest::read(&manifest).unwrap(), false), "lictor/updates/.rotations/pico-w/17/all");
        for (is_for_all, key, count) in [(true, &old, 1), (true, &other, 0), (false, &old, 0)] {
            let mut rotations = Rotations::default();
            rotations.add(manifest.clone(), is_for_all);
            rotations.add(manifest[..Manifest::SIGNED].to_vec(), true);
            assert_eq!(rotations.successors_of(&[PublicKey::of(key)]).len(), count);
            assert_eq!(Vec::from_iter(rotations.next_keys()), [PublicKey([7; 32])]);
        }
    }
}
