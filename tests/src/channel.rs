//! A board's encrypted channel, with calls of any content.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    time::Duration,
};

use agent_core::wire::{
    channel::{ACCEPTED, HELLO, Initiator, Keys, MESSAGE, Opener, RecordBuffer, Sealer},
    msgpack::{Reader, Writer},
};
use serde_json::{Value, json};

use crate::{Result, hostile::message, wait};

/// The first call of a remote board.
pub const HEARTBEAT: &str = "Board.Heartbeat";
/// A board waits this long for the reply to a heartbeat of 30 s.
const TIMEOUT: Duration = Duration::from_secs(45);
/// The IPv4 and TCP headers of a segment without options, and those of its acknowledgement.
const HEADERS: usize = 2 * 40;

/// Returns the arguments of a heartbeat that is answered at once.
pub fn heartbeat(node: &str, id: &str, address: IpAddr, interval_secs: usize) -> Value {
    json!({
        "Address": address, "Boot": 0x8765_4321_u32, "ID": id, "Interval": interval_secs, "Keys": [], "Leaving": false,
        "Node": node, "Problem": "", "Version": env!("CARGO_PKG_VERSION"), "Wait": false,
    })
}

/// An open channel to a server of `dc1`.
pub struct Channel {
    /// The traffic of all calls, if each record is a segment that is acknowledged by itself.
    pub ip_bytes: usize,
    /// The last reply, as msgpack.
    pub last_reply: Vec<u8>,
    stream: TcpStream,
    sealer: Sealer,
    opener: Opener,
}

impl Channel {
    /// Opens a channel with a board's token. The first call completes the handshake.
    ///
    /// # Errors
    /// The server refuses it.
    pub fn open(server: SocketAddr, token: &str) -> Result<Self> {
        let (keys, mut hello, mut answer) = (Keys::of(token), [0; HELLO], [0; MESSAGE]);
        let mut initiator = Initiator::new(&keys, "dc1", [7; 32]).ok_or("the datacenter's name is too long")?;
        initiator.write_hello(&keys, &mut hello);
        let mut stream = TcpStream::connect(server)?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_nodelay(true)?;
        stream.write_all(&hello)?;
        let mut status = [0];
        stream.read_exact(&mut status)?;
        wait::check(status == [ACCEPTED], || format!("the channel is refused with {status:?}"))?;
        stream.read_exact(&mut answer)?;
        let (sealer, opener) = initiator.finish(&answer).ok_or("the server's answer is invalid")?;
        Ok(Channel { ip_bytes: 0, last_reply: Vec::new(), stream, sealer, opener })
    }

    /// Calls a method. Returns the reply's field `Changed` or 0, or else the server's error.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn call(&mut self, method: &str, args: &Value) -> Result<std::result::Result<u64, String>> {
        self.send(method, args)?;
        self.receive()
    }

    pub(crate) fn send(&mut self, method: &str, args: &Value) -> Result<()> {
        // After a few hours, a board's sequence numbers have three bytes, too.
        let header = json!({"ServiceMethod": method, "Seq": 1000});
        self.write(&message(|w| [&header, args].iter().for_each(|it| pack(w, it))))
    }

    /// Ends a held heartbeat.
    pub(crate) fn interrupt(&mut self) -> Result<()> {
        self.write(&message(|w| w.nil()))
    }

    fn write(&mut self, mut rest: &[u8]) -> Result<()> {
        let mut record = RecordBuffer::EMPTY;
        while !rest.is_empty() {
            rest = &rest[self.sealer.seal(rest, &mut record)..];
            self.stream.write_all(record.as_bytes())?;
            self.ip_bytes += record.as_bytes().len() + HEADERS;
        }
        Ok(())
    }

    pub(crate) fn receive(&mut self) -> Result<std::result::Result<u64, String>> {
        let (mut reply, mut record) = (Vec::new(), RecordBuffer::EMPTY);
        // The reply is a header and a body.
        while !is_complete(&reply) {
            let mut bytes = vec![0; 2];
            self.stream.read_exact(&mut bytes)?;
            bytes.resize(2 + usize::from(u16::from_be_bytes([bytes[0], bytes[1]])), 0);
            self.stream.read_exact(&mut bytes[2..])?;
            self.ip_bytes += bytes.len() + HEADERS;
            reply.extend(self.opener.open(&mut record, &mut &bytes[..])?.ok_or("half a record")?);
        }
        self.last_reply = reply;
        let (mut reader, mut error, mut changed) = (Reader::new(&self.last_reply), None, 0);
        for _part in ["header", "body"] {
            for _ in 0..reader.map()? {
                match reader.text()? {
                    "Error" => error = Some(reader.text()?),
                    "Changed" => changed = reader.uint()?,
                    _ => drop(reader.skip()?),
                }
            }
        }
        let error = error.ok_or("the reply has no field Error")?;
        Ok(if error.is_empty() { Ok(changed) } else { Err(error.into()) })
    }
}

pub(crate) fn is_complete(reply: &[u8]) -> bool {
    let mut reader = Reader::new(reply);
    reader.skip().is_ok() && reader.skip().is_ok()
}

/// Writes JSON as msgpack.
pub(crate) fn pack(w: &mut Writer<'_>, value: &Value) {
    match value {
        Value::Null => w.nil(),
        Value::Bool(value) => w.bool(*value),
        Value::Number(number) => match number.as_u64() {
            Some(number) => w.uint(number),
            None => w.float(number.as_f64().unwrap_or_default()),
        },
        Value::String(text) => w.text(text),
        Value::Array(items) => {
            w.array(items.len());
            items.iter().for_each(|item| pack(w, item));
        }
        Value::Object(entries) => {
            w.map(entries.len());
            for (key, value) in entries {
                w.text(key);
                pack(w, value);
            }
        }
    }
}
