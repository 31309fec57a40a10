//! The primitives that `noise-protocol` needs. AES-GCM is that of gossip, so a board links it once.

use ed25519_compact::x25519::{PublicKey, SecretKey};
use noise_protocol::{Cipher, DH, Hash};

use crate::wire::crypt::{self, NONCE, TAG};

/// The SHA-256 hash of all `parts`, one after the other.
pub(crate) fn hash(parts: &[&[u8]]) -> [u8; 32] {
    let mut hash = Sha256::default();
    parts.iter().for_each(|part| hash.input(part));
    hash.result()
}

pub(super) enum X25519 {}

impl DH for X25519 {
    type Key = [u8; 32];
    type Pubkey = [u8; 32];
    type Output = [u8; 32];

    fn name() -> &'static str {
        "25519"
    }

    fn genkey() -> [u8; 32] {
        unreachable!("every handshake is created with its ephemeral key")
    }

    fn pubkey(key: &[u8; 32]) -> [u8; 32] {
        // Only points of low order fail, and the base point is none.
        Self::dh(key, &PublicKey::base_point()).unwrap_or_default()
    }

    #[inline(never)] // has a large frame and two callers
    fn dh(key: &[u8; 32], other: &[u8; 32]) -> Result<[u8; 32], ()> {
        PublicKey::new(*other).dh(&SecretKey::new(*key)).map(|shared| *shared).map_err(drop)
    }
}

pub(super) enum AesGcm {}

/// Four zeros and the big-endian counter (Noise §12.4).
fn nonce(counter: u64) -> [u8; NONCE] {
    let mut nonce = [0; NONCE];
    nonce[4..].copy_from_slice(&counter.to_be_bytes());
    nonce
}

impl Cipher for AesGcm {
    type Key = [u8; 32];

    fn name() -> &'static str {
        "AESGCM"
    }

    fn encrypt(key: &[u8; 32], counter: u64, additional: &[u8], plaintext: &[u8], out: &mut [u8]) {
        out[..plaintext.len()].copy_from_slice(plaintext);
        Self::encrypt_in_place(key, counter, additional, out, plaintext.len());
    }

    fn encrypt_in_place(key: &[u8; 32], counter: u64, additional: &[u8], bytes: &mut [u8], len: usize) -> usize {
        let (text, rest) = bytes.split_at_mut(len);
        rest[..TAG].copy_from_slice(&crypt::encrypt(&crypt::Key::of_256_bits(key), &nonce(counter), additional, text));
        len + TAG
    }

    fn decrypt(key: &[u8; 32], counter: u64, additional: &[u8], sealed: &[u8], out: &mut [u8]) -> Result<(), ()> {
        let (text, tag) = sealed.split_at_checked(out.len()).ok_or(())?;
        out.copy_from_slice(text);
        crypt::decrypt(&crypt::Key::of_256_bits(key), &nonce(counter), &[additional], out, tag).then_some(()).ok_or(())
    }

    fn decrypt_in_place(
        key: &[u8; 32],
        counter: u64,
        additional: &[u8],
        bytes: &mut [u8],
        len: usize,
    ) -> Result<usize, ()> {
        let (text, tag) = bytes.get_mut(..len).and_then(|sealed| sealed.split_last_chunk_mut::<TAG>()).ok_or(())?;
        let is_valid = crypt::decrypt(&crypt::Key::of_256_bits(key), &nonce(counter), &[additional], text, tag);
        is_valid.then_some(text.len()).ok_or(())
    }
}

#[derive(Default)]
pub(super) struct Sha256(hmac_sha256::Hash);

impl Hash for Sha256 {
    type Block = [u8; 64];
    type Output = [u8; 32];

    fn name() -> &'static str {
        "SHA256"
    }

    #[inline(never)] // has many callers
    fn input(&mut self, data: &[u8]) {
        self.0.update(data);
    }

    #[inline(never)]
    fn result(&mut self) -> [u8; 32] {
        core::mem::take(&mut self.0).finalize()
    }
}
