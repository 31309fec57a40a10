//! Opens every outgoing connection of the program.
//!
//! [`resolve()`] finds the addresses of a name, and [`tcp`] races them as in RFC 8305 ("Happy Eyeballs"). Both take a
//! deadline, because only they can say whether the lookup or the connection has timed out. Their errors are complete
//! messages in the form of Go's, such as `dial tcp 10.0.0.1:80: connect: no route to host`.

mod aliases;
mod builtin;
mod files;
mod hosts;
mod literal;
mod mdns;
mod order;
mod resolve;
mod system;

use std::{
    collections::VecDeque,
    future::poll_fn,
    io::{self, ErrorKind},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    pin::Pin,
    task::Poll,
    time::Duration,
};

use tokio::{
    net::{TcpSocket, TcpStream, UdpSocket},
    sync::mpsc,
    time::{Instant, sleep, sleep_until},
};

use crate::{BoxFuture, connect::keep_alive, text::io_error_text};
pub use order::has_route;
pub use resolve::{host_and_port, resolve};

/// Timeout for callers without one of their own. It is long enough for a slow network, and short enough that a user
/// still waits for the error.
pub const TIMEOUT: Duration = Duration::from_secs(30);
/// Head start of each address over the next one, and its minimum if the deadline is near (RFC 8305 §5).
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
const MIN_ATTEMPT_DELAY: Duration = Duration::from_millis(10);

/// The addresses of a name, at least one and with the port 0, or why there is none.
type Found = Result<Vec<SocketAddr>, String>;
/// Takes the addresses of one family, while the lookup goes on waiting for the other.
type Early = mpsc::Sender<Vec<SocketAddr>>;
/// The rest of such a lookup. It returns the further addresses, or none, by the deadline.
type Late<'a> = BoxFuture<'a, Vec<SocketAddr>>;

const NO_SUCH_HOST: &str = "no such host";
const TIMED_OUT: &str = "i/o timeout";

/// Connects to `host:port`, with `TCP_NODELAY` and keepalive.
///
/// # Errors
/// [`ErrorKind::NotFound`] if the lookup fails, [`ErrorKind::TimedOut`] if no address answers by `deadline`, or else
/// the kind of the system's error.
pub async fn tcp(address: &str, deadline: Instant) -> io::Result<TcpStream> {
    let failed = |error: io::Error| io::Error::new(error.kind(), format!("dial tcp: {error}"));
    let (host, port) = host_and_port(address).map_err(failed)?;
    let (addresses, late) = resolve::in_two_parts(host, port, deadline).await.map_err(failed)?;
    let stream = race(interleave(addresses), late, deadline, |address| tcp_to(address, None)).await?;
    // Blocking queries are silent for minutes. The connection also works without probes.
    let _ = keep_alive(&stream);
    Ok(stream)
}

/// Connects to one address, with `TCP_NODELAY`. The caller sets the timeout. The source address is `from`, unless this
/// machine does not have it, for example because of NAT.
///
/// # Errors
/// The system's error.
pub async fn tcp_to(address: SocketAddr, from: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(from) = from.filter(|from| from.is_ipv4() == address.is_ipv4())
        && let Err(error) = socket.bind(SocketAddr::new(from, 0))
        && error.kind() != ErrorKind::AddrNotAvailable
    {
        return Err(error);
    }
    socket.set_nodelay(true)?;
    socket.connect(address).await
}

/// Returns a socket on a random port that exchanges datagrams with `address` only.
///
/// # Errors
/// The system's error.
pub async fn udp_to(address: SocketAddr) -> io::Result<UdpSocket> {
    let any: IpAddr = if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind(SocketAddr::new(any, 0)).await?;
    socket.connect(address).await?;
    Ok(socket)
}

/// Divides the time until `deadline` into `parts`.
fn share_of(deadline: Instant, parts: usize) -> Duration {
    deadline.saturating_duration_since(Instant::now()) / parts.max(1) as u32
}

/// Alternates between IPv6 and IPv4, and otherwise keeps the resolver's order (RFC 8305 §4).
fn interleave(addresses: Vec<SocketAddr>) -> Vec<SocketAddr> {
    let first_is_ipv6 = addresses.first().is_some_and(SocketAddr::is_ipv6);
    let (first, second): (Vec<_>, Vec<_>) = addresses.into_iter().partition(|it| it.is_ipv6() == first_is_ipv6);
    (0..first.len().max(second.len())).flat_map(|at| [first.get(at), second.get(at)]).flatten().copied().collect()
}

/// Returns the first connection that opens. The next attempt starts after a delay, or as soon as one fails. The
/// `late` addresses join the race when they arrive (RFC 8305 §3).
async fn race<T, F: Future<Output = io::Result<T>>>(
    addresses: Vec<SocketAddr>,
    mut late: Option<Late<'_>>,
    deadline: Instant,
    connect: impl Fn(SocketAddr) -> F,
) -> io::Result<T> {
    let delay = share_of(deadline, addresses.len()).clamp(MIN_ATTEMPT_DELAY, ATTEMPT_DELAY);
    let mut waiting = VecDeque::from(addresses);
    let mut failures = Vec::new();
    let mut attempts: Vec<(SocketAddr, Pin<Box<F>>)> = Vec::new();
    loop {
        attempts.extend(waiting.pop_front().map(|address| (address, Box::pin(connect(address)))));
        if attempts.is_empty() && late.is_none() {
            break;
        }
        let ended = poll_fn(|cx| {
            let mut polls = attempts.iter_mut().enumerate().map(|(at, it)| it.1.as_mut().poll(cx).map(|end| (at, end)));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        });
        tokio::select! {
            biased;
            (at, result) = ended => match result {
                Ok(stream) => return Ok(stream),
                Err(error) => failures.push((attempts.remove(at).0, error)),
            },
            () = sleep_until(deadline) => break,
            Some(mut addresses) = async { Some(late.as_mut()?.await) } => {
                late = None;
                addresses.extend(waiting);
                waiting = interleave(addresses).into();
            }
            () = sleep(delay), if !waiting.is_empty() => {}
        }
    }
    failures.extend(attempts.into_iter().map(|(address, _)| (address, ErrorKind::TimedOut.into())));
    Err(main_cause(failures))
}

/// Returns the error of the attempt that got furthest, so that a machine without IPv6 does not report only that. The
/// order of the attempts does not matter, because each new output of a check is a write to the catalog.
fn main_cause(failures: Vec<(SocketAddr, io::Error)>) -> io::Error {
    let rank = |error: &io::Error| match error.kind() {
        ErrorKind::ConnectionRefused => 0,
        ErrorKind::TimedOut | ErrorKind::HostUnreachable => 1,
        _ => 2,
    };
    let Some((address, error)) = failures.into_iter().min_by_key(|(address, error)| (rank(error), *address)) else {
        return ErrorKind::NotFound.into();
    };
    let text = match error.kind() {
        ErrorKind::TimedOut => format!("dial tcp {address}: i/o timeout"),
        _ => format!("dial tcp {address}: connect: {}", io_error_text(&error)),
    };
    io::Error::new(error.kind(), text)
}

#[cfg(test)]
mod tests {
    use super::*;

    const OPEN: u16 = 1;
    const SLOW: u16 = 2;
    const SILENT: u16 = 3;
    const CLOSED: u16 = 4;
    const NO_ROUTE: u16 = 5;
    const NO_NETWORK: u16 = 6;

    /// Races simulated ports. Returns the winner and the virtual time in milliseconds.
    async fn raced(ports: &[u16], limit: Duration) -> Result<(u16, u128), String> {
        raced_with(ports, None, limit).await
    }

    async fn raced_with(ports: &[u16], late: Option<Late<'_>>, limit: Duration) -> Result<(u16, u128), String> {
        let connect = async |address: SocketAddr| match address.port() {
            OPEN => Ok(OPEN),
            SLOW => {
                sleep(Duration::from_secs(1)).await;
                Ok(SLOW)
            }
            CLOSED => Err(ErrorKind::ConnectionRefused.into()),
            NO_ROUTE => Err(ErrorKind::HostUnreachable.into()),
            NO_NETWORK => Err(ErrorKind::NetworkUnreachable.into()),
            _ => std::future::pending().await,
        };
        let (addresses, start) = (ports.iter().map(|&port| ([127, 0, 0, 1], port).into()).collect(), Instant::now());
        let port = race(addresses, late, start + limit, connect).await.map_err(|error| error.to_string())?;
        Ok((port, start.elapsed().as_millis()))
    }

    #[tokio::test(start_paused = true)]
    async fn the_next_address_starts_after_a_delay_or_a_failure() {
        assert_eq!(raced(&[SILENT, SILENT, OPEN], TIMEOUT).await, Ok((OPEN, 500)));
        assert_eq!(raced(&[CLOSED, NO_ROUTE, OPEN], TIMEOUT).await, Ok((OPEN, 0)));
        assert_eq!(raced(&[SLOW, CLOSED, SILENT], TIMEOUT).await, Ok((SLOW, 1000)));
        assert_eq!(raced(&[SILENT, OPEN], Duration::from_millis(200)).await, Ok((OPEN, 100)));
    }

    #[tokio::test(start_paused = true)]
    async fn the_error_is_that_of_the_attempt_that_got_furthest() {
        for (one, other, cause) in [
            (SILENT, CLOSED, "4: connect: connection refused"),
            (NO_NETWORK, SILENT, "3: i/o timeout"),
            (NO_NETWORK, NO_ROUTE, "5: connect: no route to host"),
            (NO_NETWORK, NO_NETWORK, "6: connect: network is unreachable"),
        ] {
            for ports in [[one, other], [other, one]] {
                assert_eq!(raced(&ports, TIMEOUT).await, Err(format!("dial tcp 127.0.0.1:{cause}")));
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn late_addresses_count_unless_an_early_one_is_reached() {
        let late = |port: Option<u16>| -> Option<Late<'_>> {
            Some(Box::pin(async move {
                sleep(Duration::from_millis(600)).await;
                Vec::from_iter(port.map(|port| (Ipv6Addr::LOCALHOST, port).into()))
            }))
        };
        for early in [NO_NETWORK, CLOSED, SILENT] {
            assert_eq!(raced_with(&[early; 40], late(Some(OPEN)), TIMEOUT).await, Ok((OPEN, 600)));
        }
        assert_eq!(raced_with(&[OPEN], late(Some(SLOW)), TIMEOUT).await, Ok((OPEN, 0)));
        assert_eq!(raced_with(&[SLOW], late(Some(CLOSED)), TIMEOUT).await, Ok((SLOW, 1000)));
        for limit in [TIMEOUT, Duration::from_millis(100)] {
            let error = raced_with(&[CLOSED], late(None), limit).await.unwrap_err();
            assert_eq!(error, "dial tcp 127.0.0.1:4: connect: connection refused");
        }
    }

    #[test]
    fn address_families_alternate() {
        let [a, b, c, x] = ["[::3]:1", "[::1]:1", "[::2]:1", "127.0.0.1:1"].map(|text| text.parse().unwrap());
        assert_eq!(interleave(vec![a, b, c, x]), [a, x, b, c]);
        assert_eq!(interleave(vec![x, a, b, c]), [x, a, b, c]);
    }

    #[tokio::test]
    async fn connections_have_keepalive_and_no_delay() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = tcp(&listener.local_addr().unwrap().to_string(), Instant::now() + TIMEOUT).await.unwrap();
        assert!(socket2::SockRef::from(&stream).keepalive().unwrap() && stream.nodelay().unwrap());
    }
}
