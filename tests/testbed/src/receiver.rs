//! An HTTP server that takes alerts, and remembers all requests.

use std::{
    collections::BTreeSet,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use serde_json::Value;

use crate::{
    Result,
    cluster::SETTLE_TIMEOUT,
    http::{list, text},
    wait,
};

/// A receiver on loopback. It listens until it is dropped.
#[derive(Debug)]
pub struct Receiver {
    address: SocketAddr,
    state: Arc<Mutex<State>>,
}

/// A request.
#[derive(Clone, Debug)]
pub struct Request {
    /// The first line and the headers.
    pub head: String,
    /// Null if it is no JSON.
    pub body: Value,
    /// Whether the answer was 200.
    pub is_accepted: bool,
    /// When it arrived.
    pub time: Instant,
}

/// Returns for the body of a request the status with which it is refused, and any further header lines.
pub type Refusal = fn(&str) -> Option<&'static str>;

#[derive(Debug, Default)]
struct State {
    requests: Vec<Request>,
    refusal: Option<Refusal>,
    is_over: bool,
}

impl Receiver {
    /// Listens on a free port.
    ///
    /// # Errors
    /// The system's error.
    pub fn start() -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let receiver = Receiver { address: listener.local_addr()?, state: Arc::default() };
        let state = receiver.state.clone();
        thread::spawn(move || {
            for stream in listener.incoming().take_while(|_| !lock(&state).is_over).flatten() {
                // A server that is killed leaves half a request.
                let _ = answer(&stream, &state);
            }
        });
        Ok(receiver)
    }

    /// Returns its URL with this path.
    pub fn url(&self, path: &str) -> String {
        format!("http://{}{path}", self.address)
    }

    /// While it is down, it answers 503 and quotes the request's path.
    pub fn set_down(&self, is_down: bool) {
        self.refuse(if is_down { |_| Some("503 X") } else { |_| None });
    }

    /// Refuses these requests from now on.
    pub fn refuse(&self, refusal: Refusal) {
        lock(&self.state).refusal = Some(refusal);
    }

    /// Returns all requests, the oldest first.
    pub fn requests(&self) -> Vec<Request> {
        lock(&self.state).requests.clone()
    }

    /// Returns the messages in Lictor's JSON that it has accepted, each ID once.
    pub fn messages(&self) -> Vec<Value> {
        let mut ids = BTreeSet::new();
        let accepted = self.requests().into_iter().filter(|request| request.is_accepted && request.body.is_object());
        accepted.map(|request| request.body).filter(|body| ids.insert(text(body, "id").to_owned())).collect()
    }

    /// Waits until the messages about `node` have had exactly these statuses, such as `firing`. Returns the last one.
    pub fn wait_for_alerts(&self, node: &str, statuses: &[&str]) -> Result<Value> {
        wait::until(&format!("the alerts of {node}"), SETTLE_TIMEOUT, || {
            let mut own = self.messages();
            let is_silent = own.is_empty() && !statuses.is_empty();
            wait::check(!is_silent, || "no message has arrived at all: does the builder have `alerts`?".to_owned())?;
            own.retain(|message| list(&message["alerts"]).iter().any(|alert| alert["node"] == node));
            wait::check(own.iter().map(|it| text(it, "status")).eq(statuses.iter().copied()), || format!("{own:?}"))?;
            Ok(own.pop().unwrap_or_default())
        })
    }
}

impl Drop for Receiver {
    fn drop(&mut self) {
        lock(&self.state).is_over = true;
        // This wakes its thread.
        let _ = TcpStream::connect(self.address);
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

fn answer(mut stream: &TcpStream, state: &Mutex<State>) -> Result<()> {
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let (mut reader, mut head) = (BufReader::new(stream), String::new());
    while reader.read_line(&mut head)? > 2 {}
    let length = head.lines().find_map(|line| line.to_ascii_lowercase().strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body)?;
    let path = head.split(' ').nth(1).ok_or("no request")?.to_owned();
    let mut state = lock(state);
    let refused = state.refusal.and_then(|refusal| refusal(&String::from_utf8_lossy(&body)));
    let body = serde_json::from_slice(&body).unwrap_or_default();
    state.requests.push(Request { head, body, is_accepted: refused.is_none(), time: Instant::now() });
    let (status, said) = refused.map_or(("200 X", String::new()), |status| (status, format!("nobody serves {path}")));
    Ok(write!(stream, "HTTP/1.1 {status}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{said}", said.len())?)
}
