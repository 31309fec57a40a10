//! Who may make a board run code: the owners of its keys.

use ed25519_compact::{PublicKey, Signature};

use super::Ticket;

impl Ticket<'_> {
    /// Whether the owner of `key`, an Ed25519 public key, has signed the ticket. A key of zeros stands for none.
    pub fn is_signed_by(self, key: &[u8; 32]) -> bool {
        let (signed, signature) = self.bytes().split_at(Self::SIGNED);
        signature.first_chunk().is_some_and(|signature| is_signed(signed, signature, key))
    }
}

/// Whether the owner of `key` has made the signature of `bytes`.
pub(super) fn is_signed(bytes: &[u8], signature: &[u8; 64], key: &[u8; 32]) -> bool {
    // Anybody can sign for a key of zeros, because it is a point of small order.
    *key != [0; 32] && PublicKey::new(*key).verify(bytes, &Signature::new(*signature)).is_ok()
}

#[cfg(test)]
pub(super) mod tests {
    use ed25519_compact::{KeyPair, Seed};

    use super::*;
    use crate::update::Image;

    pub fn image(bytes: &[u8]) -> Image {
        let mut hash = [0; 32];
        hash.copy_from_slice(&ed25519_compact::sha512::Hash::hash(bytes)[..32]);
        Image { len: bytes.len() as u32, hash }
    }

    /// Signs a ticket with the key pair that `seed` makes.
    pub fn sign(seed: [u8; 32], board: &str, release: u32, next_key: [u8; 32], images: &[Image]) -> [u8; Ticket::LEN] {
        let signed = Ticket::encode(board, release, &next_key, images).unwrap();
        let mut bytes = [0; Ticket::LEN];
        bytes[..Ticket::SIGNED].copy_from_slice(&signed);
        bytes[Ticket::SIGNED..].copy_from_slice(&*key_pair(seed).sk.sign(signed, None));
        bytes
    }

    pub fn public(seed: [u8; 32]) -> [u8; 32] {
        *key_pair(seed).pk
    }

    fn key_pair(seed: [u8; 32]) -> KeyPair {
        KeyPair::from_seed(Seed::new(seed))
    }

    /// `lictor device sign` has the same vector in its tests.
    #[test]
    fn a_signature_has_its_bytes() {
        let seed = core::array::from_fn(|i| i as u8);
        assert_eq!(public(seed)[..4], [0x03, 0xa1, 0x07, 0xbf]);
        let images = [&b"first"[..], b"second"].map(image);
        assert_eq!([images[0].hash[0], images[1].hash[0]], [0x7f, 0x93]);
        let bytes = sign(seed, "pico-w", 17, [0; 32], &images);
        assert_eq!(bytes[Ticket::SIGNED..][..8], [0x49, 0xd4, 0x67, 0x54, 0xbd, 0x74, 0xe5, 0x42]);
        assert_eq!(bytes[Ticket::LEN - 4..], [0xd9, 0x0b, 0x32, 0x03][..]);
        assert!(Ticket::read(&bytes).unwrap().is_signed_by(&public(seed)));
    }

    #[test]
    fn every_changed_byte_is_noticed() {
        let bytes = sign([7; 32], "pico-w", 17, [0; 32], &[image(b"a")]);
        let is_right = |bytes: &[u8; Ticket::LEN], key| Ticket::read(bytes).is_some_and(|it| it.is_signed_by(&key));
        assert!(is_right(&bytes, public([7; 32])));
        assert!(!is_right(&bytes, public([8; 32])) && !is_right(&bytes, [0; 32]));
        for at in 0..Ticket::LEN {
            let mut changed = bytes;
            changed[at] ^= 1;
            assert!(!is_right(&changed, public([7; 32])), "byte {at}");
        }
        assert!(!is_right(&[0; Ticket::LEN], [0; 32]));
    }
}
