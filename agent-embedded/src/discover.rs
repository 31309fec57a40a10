//! Finds agents in the board's own network, so that its settings need no seeds.
//!
//! Agents that announce themselves answer questions for `_consul._tcp.local` by multicast DNS (RFC 6762 and 6763). The port
//! in their answer is that of gossip. We ask from a port of our own. The answers then come to us alone, and the stack
//! need not join a multicast group.
//!
//! Anybody in the network can answer. Without a gossip key, a board therefore joins whoever wants it to.

use core::fmt::Write as _;

use agent_core::{
    agent::Command,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};
use embassy_net::{
    Stack,
    udp::{PacketMetadata, UdpSocket},
};
use embassy_time::{Duration, Timer, with_timeout};
use heapless::String;

use crate::{
    clock::{endpoint, socket_addr},
    fmt::log,
    link::Link,
    mdns::{Announcement, QUESTION},
};

/// The address and port of multicast DNS.
const GROUP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 251)), 5353);
/// Bytes of the longest answer that is read.
const ANSWER: usize = 512;
/// How long answers are awaited. Agents wait up to an eighth of a second, so that they do not all answer at once.
const PATIENCE: Duration = Duration::from_secs(1);
/// Time between two questions, which doubles until the longest one.
const PAUSE: [Duration; 2] = [Duration::from_secs(4), Duration::from_secs(60)];

/// Looks for other agents whenever the board is alone, and joins the first one that answers. Run it in a task of its own, beside
/// the agent. Needs one socket of the stack.
pub async fn auto_join(stack: Stack<'_>, lictor: &Link<'_>) -> ! {
    let mut pause = PAUSE[0];
    loop {
        let is_alone = lictor.with_agent(|agent| !agent.is_remote() && !agent.is_connected());
        if !is_alone {
            pause = PAUSE[0];
        } else if let Some(found) = find(stack, lictor).await {
            let mut seed = String::<24>::new();
            // An IPv4 address with its port has at most 21 bytes.
            let _ = write!(seed, "{found}");
            log!(info, "found {} by multicast DNS", seed.as_str());
            let _ = lictor.command(Command::Join { seed: &seed, ignore_old: true });
        }
        Timer::after(pause).await;
        pause = (pause * 2).min(PAUSE[1]);
    }
}

/// The old name.
pub use auto_join as keep_company;

/// Asks once. Returns the gossip address of the first agent of our datacenter that answers.
async fn find(stack: Stack<'_>, lictor: &Link<'_>) -> Option<SocketAddr> {
    let (mut rx, mut tx) = ([0; ANSWER], [0; QUESTION.len()]);
    let (mut rx_meta, mut tx_meta) = ([PacketMetadata::EMPTY; 2], [PacketMetadata::EMPTY; 1]);
    let mut socket = UdpSocket::new(stack, &mut rx_meta, &mut rx, &mut tx_meta, &mut tx);
    socket.bind(0).ok()?;
    socket.send_to(QUESTION, endpoint(GROUP)?).await.ok()?;
    let answer = async {
        let mut message = [0; ANSWER];
        loop {
            if let Ok((len, meta)) = socket.recv_from(&mut message).await
                && let Some(from) = socket_addr(meta.endpoint)
                && let Some(Announcement { address, port, datacenter }) = Announcement::read(&message[..len])
                && lictor.with_agent(|agent| {
                    // Neither of them is known in a plain Serf pool.
                    let own = agent.pool().local().tag("dc").map(str::as_bytes);
                    own.zip(datacenter).is_none_or(|(own, other)| own == other)
                })
            {
                return SocketAddr::new(address.map_or(from.ip(), Into::into), port);
            }
        }
    };
    with_timeout(PATIENCE, answer).await.ok()
}
