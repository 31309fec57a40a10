//! The encrypted channel on one connection to a server: its handshake, and then its records.
//!
//! ```text
//! Starting ──step──► Greeting: send the hello, receive the answer ──step──► Open
//! ```
//!
//! Each step is a curve multiplication, which takes a small processor some 100 ms. So bytes never cause one: the agent
//! calls [`Tunnel::step`] from its timer. A call is sent completely before its reply arrives, so both directions share
//! one record buffer.

use super::session::Failure;
use crate::wire::channel::{HELLO, Initiator, Keys, MESSAGE, Opener, RecordBuffer, Refusal, Sealer};

/// The state of the channel on one connection.
#[allow(clippy::large_enum_variant, reason = "there is no heap to box it on")]
pub(crate) enum Tunnel {
    /// There is no connection, or it does not use the channel.
    Unused,
    /// The hello has not been computed yet.
    Starting,
    /// `bytes` has the hello until `sent` says that it is gone. Then it gets the answer, of which `received` bytes are there.
    Greeting { initiator: Initiator, bytes: [u8; HELLO], sent: usize, received: usize },
    /// `unsent` is the number of bytes at the end of `record` that the driver has not taken yet.
    Open { sealer: Sealer, opener: Opener, record: RecordBuffer, unsent: usize },
}

/// What the first step of a handshake needs.
pub(crate) struct Secrets<'a> {
    pub(crate) token: &'a str,
    pub(crate) datacenter: &'a str,
    pub(crate) node_id: &'a str,
    pub(crate) entropy: &'a [u8; 32],
    /// A number that no other handshake with this entropy has.
    pub(crate) number: u64,
}

/// Bytes of the answer to a hello: the status and a handshake message.
const ANSWER: usize = 1 + MESSAGE;

impl Tunnel {
    /// Forgets the last connection. `is_used`: a new one begins, which uses the channel.
    pub(crate) fn reset(&mut self, is_used: bool) {
        if is_used { *self = Tunnel::Starting } else { *self = Tunnel::Unused }
    }

    /// Whether the handshake is complete.
    pub(crate) fn is_open(&self) -> bool {
        matches!(self, Tunnel::Open { .. })
    }

    /// Whether the handshake waits for [`Tunnel::step`].
    pub(crate) fn needs_step(&self) -> bool {
        matches!(self, Tunnel::Starting | Tunnel::Greeting { received: ANSWER, .. })
    }

    /// Does the next step of the handshake. Returns `false` if it has failed.
    pub(crate) fn step(&mut self, secrets: &Secrets<'_>) -> bool {
        match self {
            Tunnel::Starting => {
                let keys = Keys::of(secrets.token);
                self.begin(&keys, secrets);
                let Tunnel::Greeting { initiator, bytes, .. } = self else { return false };
                initiator.write_hello(&keys, bytes);
            }
            Tunnel::Greeting { initiator, bytes, received: ANSWER, .. } => {
                let answer = bytes[1..].first_chunk();
                let Some((sealer, opener)) = answer.and_then(|answer| initiator.finish(answer)) else { return false };
                self.open(sealer, opener);
            }
            Tunnel::Unused | Tunnel::Greeting { .. } | Tunnel::Open { .. } => {}
        }
        true
    }

    #[inline(never)] // its frame must be gone before the multiplication needs the stack
    fn begin(&mut self, keys: &Keys, secrets: &Secrets<'_>) {
        let ephemeral = keys.ephemeral(secrets.entropy, secrets.node_id, secrets.number);
        if let Some(initiator) = Initiator::new(keys, secrets.datacenter, ephemeral) {
            *self = Tunnel::Greeting { initiator, bytes: [0; HELLO], sent: 0, received: 0 };
        }
    }

    #[inline(never)] // as above
    fn open(&mut self, sealer: Sealer, opener: Opener) {
        *self = Tunnel::Open { sealer, opener, record: RecordBuffer::EMPTY, unsent: 0 };
    }

    /// Writes the next bytes to send into `out`, and returns their number. Removes from `call` what it has encrypted.
    pub(crate) fn fill(&mut self, call: &mut &[u8], out: &mut [u8]) -> usize {
        match self {
            Tunnel::Unused | Tunnel::Starting => 0,
            Tunnel::Greeting { bytes, sent, .. } => {
                let len = copy(&bytes[*sent..], out);
                *sent += len;
                len
            }
            Tunnel::Open { sealer, record, unsent, .. } => {
                if *unsent == 0 {
                    if call.is_empty() {
                        return 0;
                    }
                    *call = &call[sealer.seal(call, record)..];
                    *unsent = record.as_bytes().len();
                }
                let bytes = record.as_bytes();
                let len = copy(&bytes[bytes.len() - *unsent..], out);
                *unsent -= len;
                if *unsent == 0 {
                    record.clear();
                }
                len
            }
        }
    }

    /// Takes bytes from `data`, and returns the plaintext of the next record. `None`: `data` is empty. `is_call_sent`:
    /// [`Tunnel::fill`] has encrypted the whole call.
    pub(crate) fn read(&mut self, data: &mut &[u8], is_call_sent: bool) -> Result<Option<&[u8]>, Failure> {
        match self {
            Tunnel::Greeting { bytes, sent, received, .. } => {
                // A server that refuses need not read the whole hello.
                if let Some(refusal) =
                    data.first().filter(|_| *received == 0).and_then(|&status| Refusal::parse(status))
                {
                    return Err(Failure::Refused(refusal));
                }
                if *sent < HELLO || *received + data.len() > ANSWER {
                    return Err(Failure::NoAnswer);
                }
                *received += copy(core::mem::take(data), &mut bytes[*received..]);
                Ok(None)
            }
            Tunnel::Open { opener, record, unsent: 0, .. } if is_call_sent => {
                opener.open(record, data).map_err(|_| Failure::NoAnswer)
            }
            // A server only answers what it has received.
            Tunnel::Unused | Tunnel::Starting | Tunnel::Open { .. } => Err(Failure::NoAnswer),
        }
    }
}

/// Copies as many bytes as fit, and returns their number.
fn copy(bytes: &[u8], out: &mut [u8]) -> usize {
    let len = bytes.len().min(out.len());
    out[..len].copy_from_slice(&bytes[..len]);
    len
}
