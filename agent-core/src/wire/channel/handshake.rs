//! The handshake: keys from a token, the board's side and the server's side (channel.md §1, §2).

use noise_protocol::{
    HandshakeState, Hash as _,
    patterns::{HandshakePattern, Token},
};

use super::{
    FIRST_BYTE, HELLO, KEY_ID, MAX_DATACENTER, MESSAGE, Opener, Sealer, VERSION,
    noise::{AesGcm, Sha256, X25519},
};

/// Bytes of a hello before its handshake message. They begin the prologue.
const HEAD: usize = HELLO - MESSAGE;

type Handshake = HandshakeState<X25519, AesGcm, Sha256>;

/// The keys that are derived from an ACL token. There is no `Debug`, because one of them is secret.
#[derive(Clone)]
pub struct Keys {
    id: [u8; KEY_ID],
    psk: [u8; 32],
}

impl Keys {
    /// Derives the keys from the `SecretID` of a token, in any letter case.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn of(secret: &str) -> Self {
        let lower = secret.bytes().map(|byte| byte.to_ascii_lowercase());
        // HMAC pads a short key with zeros, and hashes a long one (RFC 2104 §2).
        let mut key = [0; 64];
        if secret.len() <= key.len() {
            key.iter_mut().zip(lower).for_each(|(place, byte)| *place = byte);
        } else {
            let mut hash = Sha256::default();
            lower.for_each(|byte| hash.input(&[byte]));
            key[..32].copy_from_slice(&hash.result());
        }
        let mut id = [0; KEY_ID];
        id.copy_from_slice(&Sha256::hmac(&key, b"lictor board key id")[..KEY_ID]);
        Keys { id, psk: Sha256::hmac(&key, b"lictor board psk") }
    }

    /// The key ID, by which a server finds the token. It is not secret.
    pub fn id(&self) -> [u8; KEY_ID] {
        self.id
    }

    /// The key that encrypts new settings for a remote board, which has no gossip key.
    pub fn settings_key(&self) -> [u8; 32] {
        Sha256::hmac(&self.psk, b"lictor board settings")
    }

    /// The key ID in a board's first bytes.
    pub fn id_in(hello: &[u8; HELLO]) -> [u8; KEY_ID] {
        core::array::from_fn(|at| hello[2 + at])
    }

    /// The ephemeral key for the connection with this number. It only repeats if all arguments do.
    pub(crate) fn ephemeral(&self, entropy: &[u8; 32], node_id: &str, connection: u64) -> [u8; 32] {
        Sha256::hmac_many(&self.psk, &[entropy, node_id.as_bytes(), &connection.to_be_bytes()])
    }
}

/// The board's side of a handshake.
pub struct Initiator(Handshake);

impl Initiator {
    /// Begins a handshake. `ephemeral` must be secret and never be used again. `None`: the name of the datacenter has
    /// more than [`MAX_DATACENTER`] bytes.
    pub fn new(keys: &Keys, datacenter: &str, ephemeral: [u8; 32]) -> Option<Self> {
        handshake(keys, datacenter, ephemeral, true).map(Initiator)
    }

    /// Writes the first bytes to send. This takes one curve multiplication.
    ///
    /// # Panics
    /// When called twice.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn write_hello(&mut self, keys: &Keys, out: &mut [u8; HELLO]) {
        out[..HEAD].copy_from_slice(&head(keys));
        // This message has no key exchange, and the pre-shared key is there, so it cannot fail.
        let _ = self.0.write_message(&[], &mut out[HEAD..]);
    }

    /// Reads the server's handshake message, which takes one curve multiplication. `None`: the server does not have the
    /// token, or the message is not an answer to this hello.
    ///
    /// # Panics
    /// When called twice, or before [`Initiator::write_hello`].
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn finish(&mut self, answer: &[u8; MESSAGE]) -> Option<(Sealer, Opener)> {
        self.0.read_message(answer, &mut []).ok()?;
        let (send, receive) = self.0.get_ciphers();
        Some((Sealer::new(send), Opener::new(receive)))
    }
}

/// The server's side of a handshake: reads `hello`, and returns the handshake message to answer with. `ephemeral` must
/// be fresh entropy. `None`: the hello was not made with these keys for this datacenter.
///
/// A hello can be replayed. The peer has only proved that it has the token when its first record opens.
pub fn respond(
    keys: &Keys,
    datacenter: &str,
    hello: &[u8; HELLO],
    ephemeral: [u8; 32],
) -> Option<([u8; MESSAGE], Sealer, Opener)> {
    let message = hello.strip_prefix(&head(keys))?;
    let mut state = handshake(keys, datacenter, ephemeral, false)?;
    state.read_message(message, &mut []).ok()?;
    let mut answer = [0; MESSAGE];
    state.write_message(&[], &mut answer).ok()?;
    let (receive, send) = state.get_ciphers();
    Some((answer, Sealer::new(send), Opener::new(receive)))
}

fn head(keys: &Keys) -> [u8; HEAD] {
    let mut head = [0; HEAD];
    head[..2].copy_from_slice(&[FIRST_BYTE, VERSION]);
    head[2..].copy_from_slice(&keys.id);
    head
}

fn handshake(keys: &Keys, datacenter: &str, ephemeral: [u8; 32], is_initiator: bool) -> Option<Handshake> {
    let mut prologue = [0; HEAD + MAX_DATACENTER];
    let prologue = prologue.get_mut(..HEAD + datacenter.len())?;
    prologue[..HEAD].copy_from_slice(&head(keys));
    prologue[HEAD..].copy_from_slice(datacenter.as_bytes());
    // The library's `noise_nn_psk0` builds the same pattern with more code (Noise §9.4).
    let pattern = HandshakePattern::new(&[], &[], &[&[Token::PSK, Token::E], &[Token::E, Token::EE]], "NNpsk0");
    let mut state = Handshake::new(pattern, is_initiator, prologue, None, Some(ephemeral), None, None);
    state.push_psk(&keys.psk);
    Some(state)
}
