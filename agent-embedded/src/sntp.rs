//! The time of day from SNTP (RFC 4330), which is needed to check the dates of certificates.
//!
//! SNTP is not authenticated. An attacker who can forge its answers can make an expired certificate look valid, or a
//! valid one look expired, and nothing else.

use core::{cell::Cell, net::SocketAddr};

use embassy_net::{
    IpAddress, IpEndpoint, Stack,
    udp::{PacketMetadata, UdpSocket},
};
use embassy_sync::blocking_mutex::{Mutex, raw::CriticalSectionRawMutex};
use embassy_time::{Duration, Instant, Timer, with_timeout};

use crate::fmt::log;

/// Seconds from 1900, when SNTP's time begins, to 1970, when Unix time begins.
const EPOCHS: u64 = 2_208_988_800;
/// Seconds in an era of SNTP, after which its 32-bit number of seconds overflows. The second era begins in 2036. A time
/// before 2020 cannot be right, so it belongs to the second era.
const ERA: u64 = 1 << 32;
const YEAR_2020: u64 = 1_577_836_800;
/// Length of a message in bytes.
const MESSAGE: usize = 48;
/// Longest wait for an answer.
const ANSWER: Duration = Duration::from_secs(2);
/// Time between two tries while the time is unknown.
const HURRY: Duration = Duration::from_secs(3);
/// Time between two requests once the time is known. An inaccurate crystal drifts by half a second in this time.
const LEISURE: Duration = Duration::from_secs(3600);

/// Unix time at which the board started, in seconds.
static START: Mutex<CriticalSectionRawMutex, Cell<Option<u64>>> = Mutex::new(Cell::new(None));

/// Seconds since 1970; `None` until a server has answered.
pub fn unix_time() -> Option<u64> {
    START.lock(Cell::get).map(|start| start + Instant::now().as_secs())
}

/// The old name.
pub use sync_time as keep_time;

/// Asks `server` for the time, forever. Needs one socket of the stack. Nonces come from `salt` and the clock.
pub async fn sync_time(stack: Stack<'_>, server: SocketAddr, salt: u64) -> ! {
    loop {
        let known = match ask(stack, server, salt ^ Instant::now().as_ticks()).await {
            Some(seconds) => {
                if unix_time().is_none() {
                    log!(info, "the time is known: {} s since 1970", seconds);
                }
                START.lock(|start| start.set(Some(seconds.saturating_sub(Instant::now().as_secs()))));
                true
            }
            None => unix_time().is_some(),
        };
        if !known {
            log!(warn, "the time server does not answer: the dates of certificates cannot be checked");
        }
        Timer::after(if known { LEISURE } else { HURRY }).await;
    }
}

async fn ask(stack: Stack<'_>, server: SocketAddr, nonce: u64) -> Option<u64> {
    // These boards do not support IPv6.
    let SocketAddr::V4(server) = server else { return None };
    let server = IpEndpoint::new(IpAddress::Ipv4(*server.ip()), server.port());
    let (mut rx, mut tx) = ([0; MESSAGE + 24], [0; MESSAGE]);
    let (mut rx_meta, mut tx_meta) = ([PacketMetadata::EMPTY; 2], [PacketMetadata::EMPTY; 1]);
    let mut socket = UdpSocket::new(stack, &mut rx_meta, &mut rx, &mut tx_meta, &mut tx);
    socket.bind(0).ok()?;
    socket.send_to(&question(nonce), server).await.ok()?;
    let answer = async {
        let mut message = [0; MESSAGE + 24];
        loop {
            if let Ok((len, meta)) = socket.recv_from(&mut message).await
                && meta.endpoint == server
                && let Some(seconds) = answer(&message[..len], nonce)
            {
                return seconds;
            }
        }
    };
    with_timeout(ANSWER, answer).await.ok()
}

/// A request of version 4. Its transmit time is the nonce, which the answer repeats.
fn question(nonce: u64) -> [u8; MESSAGE] {
    let mut message = [0; MESSAGE];
    message[0] = 4 << 3 | 3;
    message[40..].copy_from_slice(&nonce.to_be_bytes());
    message
}

/// Seconds since 1970 in a server's answer to the question with `nonce`.
fn answer(message: &[u8], nonce: u64) -> Option<u64> {
    let message = message.first_chunk::<MESSAGE>()?;
    // The answer must come from a server that knows the time. Stratum 0 or 16 or leap indicator 3 mean that it does
    // not.
    let is_sound = message[0] & 7 == 4 && message[0] >> 6 != 3 && (1..16).contains(&message[1]);
    if !is_sound || message[24..32] != nonce.to_be_bytes() {
        return None;
    }
    let seconds = u64::from(u32::from_be_bytes([message[40], message[41], message[42], message[43]]));
    let eras = [seconds, seconds + ERA];
    eras.into_iter().filter_map(|seconds| seconds.checked_sub(EPOCHS)).find(|&seconds| seconds > YEAR_2020)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_only_valid_answers() {
        let asked = question(7);
        assert_eq!((asked[0], asked[47]), (0x23, 7));
        let mut message = [0; MESSAGE];
        message[..2].copy_from_slice(&[4 << 3 | 4, 2]);
        message[31] = 7;
        message[40..44].copy_from_slice(&(1_700_000_000u64 + EPOCHS).to_be_bytes()[4..]);
        assert_eq!(answer(&message, 7), Some(1_700_000_000));
        assert_eq!(answer(&message, 8), None, "somebody else's");
        assert_eq!(answer(&message[..47], 7), None);
        for (at, byte) in [(0, 4 << 3 | 3), (0, 3 << 6 | 4 << 3 | 4), (1, 0), (1, 16)] {
            let mut other = message;
            other[at] = byte;
            assert_eq!(answer(&other, 7), None, "byte {at} = {byte}");
        }
        // The era that begins in February 2036.
        message[40..44].copy_from_slice(&100u32.to_be_bytes());
        assert_eq!(answer(&message, 7), Some(ERA + 100 - EPOCHS));
    }
}
