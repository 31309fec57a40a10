//! A board's encrypted channel, with calls of any content.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    time::Duration,
};

use agent_core::wire::{
    channel::{ACCEPTED, HELLO, Initiator, Keys, MESSAGE, Opener, RecordBuffer, Sealer},
    msgpack::{Reader, Writer},
};
use serde_json::{Value, json};

use crate::{Result, hostile::message, wait};

/// A call waits up to 7 s for a leader, and the machine may be busy.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An open channel to a server of `dc1`.
pub(super) struct Channel {
    stream: TcpStream,
    sealer: Sealer,
    opener: Opener,
}

impl Channel {
    /// Opens a channel with a board's token, and completes the handshake with a first call.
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
        let mut channel = Channel { stream, sealer, opener };
        channel.call("Status.Ping", &json!({}))??;
        Ok(channel)
    }

    /// Calls a method. The inner error is the server's.
    ///
    /// # Errors
    /// The connection has ended.
    pub fn call(&mut self, method: &str, args: &Value) -> Result<std::result::Result<(), String>> {
        let request =
            message(|w| [&json!({"ServiceMethod": method, "Seq": 1}), args].iter().for_each(|it| pack(w, it)));
        let (mut rest, mut record) = (&request[..], RecordBuffer::EMPTY);
        while !rest.is_empty() {
            rest = &rest[self.sealer.seal(rest, &mut record)..];
            self.stream.write_all(record.as_bytes())?;
        }
        let mut reply = Vec::new();
        // The reply is a header and a body.
        while !is_complete(&reply) {
            let mut bytes = vec![0; 2];
            self.stream.read_exact(&mut bytes)?;
            bytes.resize(2 + usize::from(u16::from_be_bytes([bytes[0], bytes[1]])), 0);
            self.stream.read_exact(&mut bytes[2..])?;
            record.clear();
            reply.extend(self.opener.open(&mut record, &mut &bytes[..])?.ok_or("half a record")?);
        }
        let mut header = Reader::new(&reply);
        for _ in 0..header.map()? {
            match header.text()? {
                "Error" => {
                    return Ok(header.text().map(|error| if error.is_empty() { Ok(()) } else { Err(error.into()) })?);
                }
                _ => drop(header.skip()?),
            }
        }
        Err("the reply has no field Error".into())
    }
}

fn is_complete(reply: &[u8]) -> bool {
    let mut reader = Reader::new(reply);
    reader.skip().is_ok() && reader.skip().is_ok()
}

/// Writes JSON as msgpack.
pub(super) fn pack(w: &mut Writer<'_>, value: &Value) {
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
