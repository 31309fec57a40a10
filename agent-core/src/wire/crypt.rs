//! AES-GCM of datagrams and streams (gossip.md §5).
//!
//! Payload: version (1 byte) | nonce (12) | ciphertext | tag (16). A datagram is decrypted in place after its tag was
//! verified. A stream may be megabytes long, and its tag comes last. So [`StreamOpener`] decrypts each piece as it
//! arrives, and the caller must not apply anything before [`StreamOpener::finish`] has verified the tag.
//!
//! GCM is counter mode plus GHASH (NIST SP 800-38D). Both are built here from the `aes` and `ghash` crates, because
//! AEAD interfaces release no plaintext before the tag is verified. The same loop encrypts the counter blocks for all
//! key sizes.

use crate::net::{self, SocketAddr};

#[cfg(feature = "aes192")]
use aes::Aes192;
use aes::{
    Aes128, Aes256, Block,
    cipher::{BlockEncrypt, KeyInit, generic_array::GenericArray},
};
use ghash::{GHash, universal_hash::UniversalHash};

/// Bytes around the ciphertext of version 1: version, nonce, tag.
pub const OVERHEAD: usize = 1 + NONCE + TAG;
/// Bytes of a nonce.
pub const NONCE: usize = 12;
/// Bytes of a tag.
pub const TAG: usize = 16;
/// The version that we send. It has no padding.
const VERSION: u8 = 1;
/// Number of key stream blocks that are computed at once. AES-NI works on that many in parallel, and they take only 128
/// bytes of stack.
const BATCH: usize = 8;

/// A gossip key of 16 or 32 bytes, or of 24 with the feature `aes192`. Its `Debug` shows nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Key {
    bytes: [u8; 32],
    len: u8,
}

impl Key {
    /// A key from its bytes; `None` if a key cannot have that length.
    pub fn new(bytes: &[u8]) -> Option<Self> {
        if !matches!(bytes.len(), 16 | 32) && (bytes.len() != 24 || cfg!(not(feature = "aes192"))) {
            return None;
        }
        let mut key = Key { bytes: [0; 32], len: bytes.len() as u8 };
        key.bytes[..bytes.len()].copy_from_slice(bytes);
        Some(key)
    }

    /// A key of AES-256.
    #[cfg(feature = "channel")]
    pub(crate) fn of_256_bits(bytes: &[u8; 32]) -> Self {
        Key { bytes: *bytes, len: 32 }
    }

    /// The key's bytes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }

    /// The old name of [`Key::as_bytes`].
    #[doc(hidden)]
    pub fn as_octets(&self) -> &[u8] {
        self.as_bytes()
    }
}

impl core::fmt::Debug for Key {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Key(..)")
    }
}

/// An expanded key.
#[allow(clippy::large_enum_variant, reason = "there is no heap to box it on")]
enum Cipher {
    Aes128(Aes128),
    #[cfg(feature = "aes192")]
    Aes192(Aes192),
    Aes256(Aes256),
}

impl Cipher {
    fn new(key: &Key) -> Self {
        let bytes = key.as_bytes();
        match bytes.len() {
            16 => Cipher::Aes128(Aes128::new(GenericArray::from_slice(bytes))),
            #[cfg(feature = "aes192")]
            24 => Cipher::Aes192(Aes192::new(GenericArray::from_slice(bytes))),
            // `Key::new` admits nothing else.
            _ => Cipher::Aes256(Aes256::new(GenericArray::from_slice(&key.bytes))),
        }
    }

    fn encrypt(&self, blocks: &mut [Block]) {
        match self {
            Cipher::Aes128(cipher) => cipher.encrypt_blocks(blocks),
            #[cfg(feature = "aes192")]
            Cipher::Aes192(cipher) => cipher.encrypt_blocks(blocks),
            Cipher::Aes256(cipher) => cipher.encrypt_blocks(blocks),
        }
    }

    /// GHASH keyed with the encryption of the zero block.
    fn ghash(&self) -> GHash {
        let mut zero = [Block::default()];
        self.encrypt(&mut zero);
        GHash::new(&zero[0])
    }

    /// XORs `data` with the key stream of `nonce`, beginning `at` bytes into the message.
    fn apply(&self, nonce: &[u8; NONCE], mut at: usize, mut data: &mut [u8]) {
        while !data.is_empty() {
            let wanted = (data.len() + at % 16).div_ceil(16).min(BATCH);
            let mut blocks = [Block::default(); BATCH];
            let blocks = &mut blocks[..wanted];
            for (i, block) in blocks.iter_mut().enumerate() {
                // Counter 1 is for the tag; the message starts at 2.
                *block = counter_block(nonce, ((at / 16 + i) as u32).wrapping_add(2));
            }
            self.encrypt(blocks);
            for block in blocks {
                let key = &block[at % 16..];
                let len = key.len().min(data.len());
                let (piece, rest) = data.split_at_mut(len);
                piece.iter_mut().zip(key).for_each(|(byte, key)| *byte ^= key);
                (at, data) = (at + len, rest);
            }
        }
    }

    /// The block with which the tag is XORed.
    fn tag_mask(&self, nonce: &[u8; NONCE]) -> Block {
        let mut mask = [counter_block(nonce, 1)];
        self.encrypt(&mut mask);
        mask[0]
    }
}

fn counter_block(nonce: &[u8; NONCE], counter: u32) -> Block {
    let mut block = Block::default();
    block[..NONCE].copy_from_slice(nonce);
    block[NONCE..].copy_from_slice(&counter.to_be_bytes());
    block
}

/// GHASH over additional data and then ciphertext that comes in pieces.
#[derive(Clone)]
struct Authenticator {
    ghash: GHash,
    partial: Block,
    filled: usize,
    additional: usize,
    length: usize,
}

impl Authenticator {
    fn new(cipher: &Cipher, additional: &[&[u8]]) -> Self {
        let mut auth =
            Authenticator { ghash: cipher.ghash(), partial: Block::default(), filled: 0, additional: 0, length: 0 };
        for piece in additional {
            auth.absorb(piece);
            auth.additional += piece.len();
        }
        auth.pad();
        auth
    }

    fn update(&mut self, ciphertext: &[u8]) {
        self.absorb(ciphertext);
        self.length += ciphertext.len();
    }

    fn absorb(&mut self, mut data: &[u8]) {
        if self.filled > 0 {
            let taken = data.len().min(16 - self.filled);
            self.partial[self.filled..self.filled + taken].copy_from_slice(&data[..taken]);
            self.filled += taken;
            data = &data[taken..];
            if self.filled < 16 {
                return;
            }
            self.pad();
        }
        let whole = data.len() / 16 * 16;
        self.ghash.update_padded(&data[..whole]);
        let rest = &data[whole..];
        self.partial[..rest.len()].copy_from_slice(rest);
        self.filled = rest.len();
    }

    fn pad(&mut self) {
        if self.filled > 0 {
            self.partial[self.filled..].fill(0);
            self.ghash.update(&[self.partial]);
            self.filled = 0;
        }
    }

    fn tag(&self, cipher: &Cipher, nonce: &[u8; NONCE]) -> [u8; TAG] {
        let mut end = self.clone();
        end.pad();
        let mut lengths = Block::default();
        lengths[..8].copy_from_slice(&(self.additional as u64 * 8).to_be_bytes());
        lengths[8..].copy_from_slice(&(self.length as u64 * 8).to_be_bytes());
        end.ghash.update(&[lengths]);
        let (hash, mask) = (end.ghash.finalize(), cipher.tag_mask(nonce));
        core::array::from_fn(|i| hash[i] ^ mask[i])
    }
}

/// Compares two tags in constant time.
fn same_tag(a: &[u8; TAG], b: &[u8]) -> bool {
    b.len() == TAG && a.iter().zip(b).fold(0, |acc, (x, y)| acc | (x ^ y)) == 0
}

/// Nonces that never repeat under a key: a prefix of 8 bytes that is specific to this start, then a counter of 4 bytes.
/// When the counter overflows, the prefix is incremented.
///
/// The prefix is the CBC-MAC of the start's number, the agent's name and its address, with AES and the seed as key. The
/// message begins with its length, which makes the MAC a pseudo-random function. So the prefix differs as soon as one
/// of these values does:
///
/// * After a reboot with the same random numbers, the start's number differs, if the owner stores one
///   ([`PoolConfig::epoch`]).
/// * A cloned image has the same random numbers and the same start number, but another address: otherwise it could not
///   run beside the original.
/// * If no number is stored, the seed must be fresh at every start.
///
/// Among n such starts under one key, the probability that two prefixes are equal is about n²/2⁶⁵: 10⁻⁷ for two million
/// starts. Within one start, nonces never repeat.
///
/// [`PoolConfig::epoch`]: crate::config::PoolConfig::epoch
#[derive(Clone, Debug)]
pub struct Nonces {
    prefix: u64,
    counter: u32,
}

impl Nonces {
    /// Nonces for the start number `epoch` of the agent `name` at `address`. `epoch` is 0 if starts are not counted.
    pub fn new(seed: &[u8; 32], epoch: u64, name: &str, address: SocketAddr) -> Self {
        // The seed also drives random choices that anyone may observe, so the prefix must come from a cipher.
        let cipher = Cipher::new(&Key { bytes: *seed, len: 32 });
        let mut mac = [Block::default()];
        let mut absorb = |piece: &[u8]| {
            mac[0].iter_mut().zip(piece).for_each(|(mac, byte)| *mac ^= byte);
            cipher.encrypt(&mut mac);
        };
        absorb(&(u128::from(name.len() as u64) << 64 | u128::from(epoch)).to_be_bytes());
        absorb(&net::mapped(address.ip()));
        absorb(&address.port().to_be_bytes());
        name.as_bytes().chunks(16).for_each(absorb);
        let mut prefix = [0; 8];
        prefix.copy_from_slice(&mac[0][..8]);
        Nonces { prefix: u64::from_be_bytes(prefix), counter: 0 }
    }

    /// A nonce not used before.
    pub fn fresh(&mut self) -> [u8; NONCE] {
        let mut nonce = [0; NONCE];
        nonce[..8].copy_from_slice(&self.prefix.to_be_bytes());
        nonce[8..].copy_from_slice(&self.counter.to_be_bytes());
        self.counter = self.counter.wrapping_add(1);
        if self.counter == 0 {
            self.prefix = self.prefix.wrapping_add(1);
        }
        nonce
    }
}

/// Encrypts the message at `buf[1 + NONCE..1 + NONCE + len]` in place and writes version, nonce and tag around it.
/// Returns the payload's length, or `None` when `buf` is too short.
pub fn seal(key: &Key, nonce: [u8; NONCE], additional: &[u8], buf: &mut [u8], len: usize) -> Option<usize> {
    let total = len + OVERHEAD;
    let (head, rest) = buf.get_mut(..total)?.split_at_mut(1 + NONCE);
    let (text, tag) = rest.split_at_mut(len);
    head[0] = VERSION;
    head[1..].copy_from_slice(&nonce);
    tag.copy_from_slice(&encrypt(key, &nonce, additional, text));
    Some(total)
}

/// Encrypts `text` in place, and returns its tag.
pub(crate) fn encrypt(key: &Key, nonce: &[u8; NONCE], additional: &[u8], text: &mut [u8]) -> [u8; TAG] {
    let cipher = Cipher::new(key);
    cipher.apply(nonce, 0, text);
    let mut auth = Authenticator::new(&cipher, &[additional]);
    auth.update(text);
    auth.tag(&cipher, nonce)
}

/// Decrypts `text` in place if `tag` is its tag. Otherwise returns `false`, and `text` is unchanged.
pub(crate) fn decrypt(key: &Key, nonce: &[u8; NONCE], additional: &[&[u8]], text: &mut [u8], tag: &[u8]) -> bool {
    let cipher = Cipher::new(key);
    let mut auth = Authenticator::new(&cipher, additional);
    auth.update(text);
    let is_valid = same_tag(&auth.tag(&cipher, nonce), tag);
    if is_valid {
        cipher.apply(nonce, 0, text);
    }
    is_valid
}

/// Decrypts a payload in place with the first key that fits. Returns the index of the key and the message. If no key
/// fits, the payload is unchanged.
pub fn open<'a>(keys: &[Key], additional: &[&[u8]], payload: &'a mut [u8]) -> Option<(usize, &'a mut [u8])> {
    if payload.len() < OVERHEAD || payload[0] > VERSION {
        return None;
    }
    let padded = payload[0] == 0;
    let (head, rest) = payload.split_at_mut(1 + NONCE);
    let (text, tag) = rest.split_at_mut(rest.len() - TAG);
    let mut nonce = [0; NONCE];
    nonce.copy_from_slice(&head[1..]);
    for (i, key) in keys.iter().enumerate() {
        if decrypt(key, &nonce, additional, text, tag) {
            let len = if padded { unpadded(text)? } else { text.len() };
            return Some((i, &mut text[..len]));
        }
    }
    None
}

/// Length without PKCS#7 padding. Like memberlist, this looks only at the last byte.
fn unpadded(text: &[u8]) -> Option<usize> {
    let pad = usize::from(*text.last()?);
    text.len().checked_sub(pad).filter(|_| (1..=16).contains(&pad))
}

/// Decrypts a stream frame as it arrives.
#[derive(Clone)]
pub struct StreamOpener(StreamSealer);

impl StreamOpener {
    /// Chooses, among `keys`, the one whose decryption of `first` (the first ciphertext, at least 8 bytes) looks like
    /// the beginning of a gossip message. `additional` is the frame's head and the label.
    pub fn new(keys: &[Key], nonce: [u8; NONCE], additional: &[&[u8]], first: &[u8]) -> Option<Self> {
        let first = first.first_chunk::<8>()?;
        let key = keys.iter().find(|key| {
            let mut probe = *first;
            Cipher::new(key).apply(&nonce, 0, &mut probe);
            looks_like_message(&probe)
        })?;
        Some(StreamOpener(StreamSealer::new(key, nonce, additional)))
    }

    /// Decrypts the next piece in place.
    pub fn update(&mut self, piece: &mut [u8]) {
        let StreamSealer { key, nonce, auth } = &mut self.0;
        let offset = auth.length;
        auth.update(piece);
        Cipher::new(key).apply(nonce, offset, piece);
    }

    /// Whether `tag` is the right one for everything that was read.
    pub fn finish(&self, tag: &[u8]) -> bool {
        same_tag(&self.0.finish(), tag)
    }
}

/// The plaintext of a stream begins with a type byte and a msgpack map with short keys (gossip.md §11.2, "Key choice").
fn looks_like_message(start: &[u8; 8]) -> bool {
    matches!(start[0], 0 | 2 | 6 | 8 | 9 | 13) && start[1] & 0xf0 == 0x80 && start[2] & 0xe0 == 0xa0
}

/// Encrypts a stream frame piece by piece. The caller writes the frame's head with the length. The key schedule is
/// computed again for each piece, so that a waiting stream needs a hundred bytes instead of a key schedule.
#[derive(Clone)]
pub struct StreamSealer {
    key: Key,
    nonce: [u8; NONCE],
    auth: Authenticator,
}

impl core::fmt::Debug for StreamSealer {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("StreamSealer(..)")
    }
}

impl StreamSealer {
    /// A sealer for one frame. Write version byte 1 and the nonce before the first piece.
    pub fn new(key: &Key, nonce: [u8; NONCE], additional: &[&[u8]]) -> Self {
        StreamSealer { key: *key, nonce, auth: Authenticator::new(&Cipher::new(key), additional) }
    }

    /// Version byte and nonce.
    pub fn head(&self) -> [u8; 1 + NONCE] {
        let mut head = [VERSION; 1 + NONCE];
        head[1..].copy_from_slice(&self.nonce);
        head
    }

    /// Encrypts the next piece in place.
    pub fn update(&mut self, piece: &mut [u8]) {
        let offset = self.auth.length;
        Cipher::new(&self.key).apply(&self.nonce, offset, piece);
        self.auth.update(piece);
    }

    /// The tag to write after the last piece.
    pub fn finish(&self) -> [u8; TAG] {
        self.auth.tag(&Cipher::new(&self.key), &self.nonce)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Test case 4 of the GCM specification by McGrew and Viega, which uses AES-128.
    #[test]
    fn gcm_example_of_the_standard() {
        let hex = |text: &str| -> Vec<u8> {
            (0..text.len()).step_by(2).map(|i| u8::from_str_radix(&text[i..i + 2], 16).unwrap()).collect()
        };
        let key = Key::new(&hex("feffe9928665731c6d6a8f9467308308")).unwrap();
        let nonce: [u8; 12] = hex("cafebabefacedbaddecaf888").try_into().unwrap();
        let plain = hex(
            "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a721c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39",
        );
        let additional = hex("feedfacedeadbeeffeedfacedeadbeefabaddad2");
        let mut buf = vec![0; 13];
        buf.extend_from_slice(&plain);
        buf.resize(plain.len() + OVERHEAD, 0);
        let len = seal(&key, nonce, &additional, &mut buf, plain.len()).unwrap();
        assert_eq!(buf[len - 16..], hex("5bc94fbc3221a5db94fae95ae7121a47")[..]);
        let other = Key::new(&[1; 32]).unwrap();
        let (used, text) = open(&[other, key], &[&additional], &mut buf).unwrap();
        assert_eq!((used, &text[..]), (1, &plain[..]));
    }

    #[test]
    fn a_stream_in_any_pieces_is_the_same_frame() {
        for len in [16, 24, 32].into_iter().filter(|&len| len != 24 || cfg!(feature = "aes192")) {
            let key = Key::new(&vec![len as u8; len]).unwrap();
            let plain: Vec<u8> = b"\x06\x83\xa4Join".iter().copied().chain((0..500u32).map(|i| i as u8)).collect();
            let mut whole = vec![0; 13];
            whole.extend_from_slice(&plain);
            whole.resize(plain.len() + OVERHEAD, 0);
            seal(&key, [9; 12], b"headlabel", &mut whole, plain.len()).unwrap();
            for piece in [1, 7, 16, 61, 600] {
                let mut sealer = StreamSealer::new(&key, [9; 12], &[b"head", b"label"]);
                let mut frame = sealer.head().to_vec();
                for part in plain.chunks(piece) {
                    let mut part = part.to_vec();
                    sealer.update(&mut part);
                    frame.extend(part);
                }
                frame.extend(sealer.finish());
                assert_eq!(frame, whole);
                let text = &frame[13..frame.len() - 16];
                let mut opener = StreamOpener::new(&[key], [9; 12], &[b"head", b"label"], text).unwrap();
                let mut read = Vec::new();
                for part in text.chunks(piece) {
                    let mut part = part.to_vec();
                    opener.update(&mut part);
                    read.extend(part);
                }
                assert_eq!(read, plain);
                assert!(opener.clone().finish(&frame[frame.len() - 16..]));
                assert!(!opener.finish(&[0; 16]));
            }
        }
    }

    #[test]
    fn a_changed_byte_opens_nothing_and_changes_nothing() {
        let key = Key::new(&[5; 16]).unwrap();
        let mut sealed = [0u8; OVERHEAD + 4];
        sealed[13..17].copy_from_slice(b"ping");
        seal(&key, [1; 12], b"", &mut sealed, 4).unwrap();
        for i in 0..sealed.len() {
            let mut bad = sealed;
            bad[i] ^= 0x10;
            let before = bad;
            assert!(open(&[key], &[b""], &mut bad).is_none(), "byte {i}");
            assert_eq!(bad, before);
        }
        for len in 0..sealed.len() {
            assert!(open(&[key], &[b""], &mut sealed[..len].to_vec()).is_none());
        }
    }

    /// The worst cases on devices: a random generator that repeats itself at every start, and images that are copied
    /// together with all saved state.
    #[test]
    fn nonces_of_reboots_and_clones_never_repeat() {
        let mut seen = std::collections::HashSet::new();
        let mut all_new = |nonces: &mut Nonces, what: &str| {
            (0..3).for_each(|_| assert!(seen.insert(nonces.fresh()), "a nonce came twice: {what}"));
        };
        let seed = [7; 32];
        let at = |host: u8, port: u16| SocketAddr::from(([10, 0, 0, host], port));
        for boot in 0..20_000 {
            all_new(&mut Nonces::new(&seed, boot, "sensor", at(1, 8301)), "a reboot with the same random numbers");
        }
        for host in 2..=255 {
            all_new(&mut Nonces::new(&seed, 5, "sensor", at(host, 8301)), "a clone at another address");
            all_new(&mut Nonces::new(&seed, 5, "sensor", at(1, u16::from(host))), "a clone at another port");
            all_new(&mut Nonces::new(&[host; 32], 9, "sensor", at(0, 8301)), "a fresh seed");
            all_new(&mut Nonces::new(&seed, 5, &format!("sensor-{host}"), at(1, 8301)), "a clone of another name");
        }
        // Some of these names would be equal if they were only padded with zeros.
        for name in ["s", "s\0", "sensor-with-16oct", "sensor-with-16octsensor-with-16oct", "sensor-with-16oct\0"] {
            all_new(&mut Nonces::new(&seed, 5, name, at(1, 8301)), name);
        }
        let v6 = "[2001:db8::1]:8301".parse().unwrap();
        all_new(&mut Nonces::new(&seed, 5, "sensor", v6), "an IPv6 address");
    }

    #[test]
    fn the_prefix_moves_on_when_the_counter_is_used_up() {
        let mut nonces = Nonces::new(&[1; 32], 0, "a", SocketAddr::from(([10, 0, 0, 1], 8301)));
        nonces.counter = u32::MAX;
        let (last, next) = (nonces.fresh(), nonces.fresh());
        assert_ne!(last[..8], next[..8]);
    }
}
