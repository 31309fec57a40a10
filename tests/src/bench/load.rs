//! Puts load on one agent, with connections that each send the next request when the last one is answered.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpStream},
    sync::atomic::{AtomicUsize, Ordering},
    time::{Duration, Instant},
};

use crate::{Result, faults::side_by_side};

/// Longest wait for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
/// Most bytes that are read at once.
const PIECE: usize = 64 << 10;

/// A persistent HTTP connection.
///
/// A full HTTP client takes several times the processor time that an agent needs for the answer. On the same machine,
/// the result would be the speed of the client.
#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    bytes: Vec<u8>,
    piece: Vec<u8>,
}

impl Connection {
    /// # Errors
    ///
    /// When the agent does not accept it.
    pub fn open(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_TIMEOUT))?;
        Ok(Connection { stream, bytes: Vec::new(), piece: vec![0; PIECE] })
    }

    /// Sends a request and waits for its whole answer.
    ///
    /// # Errors
    ///
    /// When there is none, its status is not 200, or it does not say where it ends.
    pub fn request(&mut self, method: &str, path: &str, body: impl AsRef<[u8]>) -> Result<()> {
        self.bytes.clear();
        let length = body.as_ref().len();
        write!(self.bytes, "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n")?;
        self.bytes.extend_from_slice(body.as_ref());
        self.stream.write_all(&self.bytes)?;
        self.bytes.clear();
        loop {
            let count = self.stream.read(&mut self.piece)?;
            self.bytes.extend_from_slice(&self.piece[..count]);
            let expected = bytes_of(&self.bytes).transpose()?;
            if expected.is_some_and(|expected| self.bytes.len() >= expected) {
                break;
            }
            if count == 0 {
                return Err(format!("{path}: the connection ended before the answer").into());
            }
        }
        if self.bytes.starts_with(b"HTTP/1.1 200 ") {
            return Ok(());
        }
        Err(format!("{path}: {}", String::from_utf8_lossy(&self.bytes)).into())
    }
}

/// Length of the whole answer in bytes. `None`: it is not complete yet. Consul sends longer answers in chunks.
fn bytes_of(answer: &[u8]) -> Option<Result<usize>> {
    let head = answer.windows(4).position(|end| end == b"\r\n\r\n")? + 4;
    let lines = String::from_utf8_lossy(&answer[..head]).to_ascii_lowercase();
    if lines.contains("\r\ntransfer-encoding: chunked\r\n") {
        return answer[head - 2..].ends_with(b"\r\n0\r\n\r\n").then_some(Ok(answer.len()));
    }
    let length = lines.lines().find_map(|line| line.strip_prefix("content-length:")?.trim().parse::<usize>().ok());
    Some(length.map(|length| head + length).ok_or_else(|| format!("an answer without a length: {lines}").into()))
}

/// Starts `connections` threads. Each one calls `step` with a connection, its own number and the number of the
/// request, until `step` returns false. Returns the time that each request took.
///
/// # Errors
///
/// Those of the connections and their steps.
pub fn run(
    address: SocketAddr,
    connections: usize,
    step: impl Fn(&mut Connection, usize, usize) -> Result<bool> + Sync,
) -> Result<Vec<Duration>> {
    let one = |thread: usize| -> Result<Vec<Duration>> {
        let mut connection = Connection::open(address)?;
        let mut times = Vec::new();
        loop {
            let begun = Instant::now();
            if !step(&mut connection, thread, times.len())? {
                return Ok(times);
            }
            times.push(begun.elapsed());
        }
    };
    Ok(side_by_side(&Vec::from_iter(0..connections), connections, |thread| one(*thread))?.concat())
}

/// Sends requests on this many connections for `span`. Returns how long each answer took.
///
/// # Errors
///
/// As [`run`].
pub fn during(
    span: Duration,
    address: SocketAddr,
    connections: usize,
    request: impl Fn(&mut Connection, usize, usize) -> Result<()> + Sync,
) -> Result<Vec<Duration>> {
    let deadline = Instant::now() + span;
    run(address, connections, |connection, thread, number| {
        let goes_on = Instant::now() < deadline;
        if goes_on {
            request(connection, thread, number)?;
        }
        Ok(goes_on)
    })
}

/// Sends one request for each number below `count`, several at once.
///
/// # Errors
///
/// As [`run`].
pub fn each(
    count: usize,
    address: SocketAddr,
    request: impl Fn(&mut Connection, usize) -> Result<()> + Sync,
) -> Result<()> {
    const CONNECTIONS: usize = 16;
    let next = AtomicUsize::new(0);
    let step = |connection: &mut Connection, _, _| match next.fetch_add(1, Ordering::Relaxed) {
        number if number < count => request(connection, number).map(|()| true),
        _ => Ok(false),
    };
    run(address, CONNECTIONS, step).map(drop)
}

#[cfg(test)]
mod tests {
    use super::bytes_of;

    #[test]
    fn an_answer_is_whole_when_its_body_is() {
        assert!(bytes_of(b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n").is_none());
        let whole = bytes_of(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\ntr").expect("the head is there");
        assert_eq!(whole.expect("it has a length"), 42);
        assert!(bytes_of(b"HTTP/1.1 200 OK\r\n\r\n").expect("the head is there").is_err());
        let chunked = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n";
        assert!(bytes_of(&chunked[..chunked.len() - 1]).is_none());
        assert_eq!(bytes_of(chunked).expect("it is whole").expect("it ends"), chunked.len());
    }
}
