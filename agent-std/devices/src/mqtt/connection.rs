//! A connection to an MQTT broker that only reads (MQTT 3.1.1). The crate `rumqttc` encodes and decodes the packets.
//! The connection is our own, so TLS has the same settings and errors as elsewhere in the agent.

use std::{io::ErrorKind, net::IpAddr, time::Duration};

use agent_base::{connect::Stream, dial};
use agent_config::Broker;
use agent_rpc::tls::Security;
use bytes::{Buf as _, BytesMut};
use rumqttc::{
    ConnAck, Connect, ConnectReturnCode, Error, Packet, Publish, QoS, Subscribe, SubscribeFilter, SubscribeReasonCode,
    Unsubscribe,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{Instant, timeout, timeout_at},
};

/// Time between two attempts to connect.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(2);
/// The same while the broker restarts. A gateway should be back before the devices: if it only finds the retained
/// "available" of one that was off, it cannot tell whether that is new.
pub(super) const RESTART_PAUSE: Duration = Duration::from_millis(200);
/// How long the broker has for an answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Time between two messages that only show that we are here.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// A question is repeated if the broker is silent for this long, and counts as answered after the longer time.
const REPEAT_AFTER: Duration = Duration::from_millis(500);
const QUESTION_TIMEOUT: Duration = Duration::from_secs(5);
/// The broker ends a connection that was silent for 1.5 times this long.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// The largest packet that is read, in bytes. An announcement with all components of a device has up to some 50,000.
const MAX_PACKET: usize = 512 << 10;
/// How many bytes are read at once.
const READ_SIZE: usize = 16 << 10;
/// How many topics one packet asks for. Many brokers limit its size.
const MAX_FILTERS: usize = 50;

/// An open connection.
pub(super) struct Connection {
    stream: Box<dyn Stream>,
    /// The broker's address.
    pub address: IpAddr,
    received: BytesMut,
    /// The rest of a packet that is too large, in bytes.
    skipped: usize,
    /// See [`Received::oversized`].
    oversized: Vec<(String, usize)>,
    /// When we have last sent something, and when the broker has.
    sent: Instant,
    heard: Instant,
    /// Number of the last packet that needs an answer.
    number: u16,
    /// Number of the packet whose refusal is no problem, until it is answered.
    optional: Option<u16>,
    /// When the last question was asked, until the broker has sent all answers.
    asked: Option<Instant>,
    /// How many answers to pings are missing, and how many of them belong to earlier questions.
    pings: u32,
    former_pings: u32,
}

/// A failed attempt to connect.
pub(super) struct Failure {
    /// Without the password.
    pub why: String,
    /// Time until the next attempt.
    pub pause: Duration,
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Failure { why, pause: RETRY_PAUSE }
    }
}

/// What has arrived.
pub(super) struct Received {
    pub messages: Vec<Publish>,
    /// The topics of messages that were too large, and their sizes in bytes.
    pub oversized: Vec<(String, usize)>,
    /// The broker has sent all answers to the last question.
    pub is_answered: bool,
}

impl Connection {
    /// Connects and logs in. `client` names this gateway.
    ///
    /// # Errors
    /// The broker cannot be reached, or refuses this gateway.
    pub async fn open(broker: &Broker, client: String, security: &Security) -> Result<Self, Failure> {
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        let opened = timeout_at(deadline, Connection::try_to_open(broker, client, security, deadline)).await;
        opened.unwrap_or_else(|_| Err("it does not answer".to_owned().into()))
    }

    fn new(stream: Box<dyn Stream>, address: IpAddr, now: Instant) -> Self {
        Connection {
            stream,
            address,
            received: BytesMut::new(),
            skipped: 0,
            oversized: Vec::new(),
            sent: now,
            heard: now,
            number: 0,
            optional: None,
            asked: None,
            pings: 0,
            former_pings: 0,
        }
    }

    async fn try_to_open(
        broker: &Broker,
        client: String,
        security: &Security,
        deadline: Instant,
    ) -> Result<Self, Failure> {
        let tcp = dial::tcp(&format!("{}:{}", broker.host, broker.port), deadline).await.map_err(|error| {
            let pause = if error.kind() == ErrorKind::ConnectionRefused { RESTART_PAUSE } else { RETRY_PAUSE };
            Failure { why: error.to_string(), pause }
        })?;
        let address = tcp.peer_addr().map_err(|error| error.to_string())?.ip().to_canonical();
        let stream: Box<dyn Stream> = match broker.is_secure {
            true => Box::new(security.other_server()?.connect(&broker.host, tcp).await?),
            false => Box::new(tcp),
        };
        let now = Instant::now();
        let mut connection = Connection::new(stream, address, now);
        let mut connect = Connect::new(client);
        connect.keep_alive = KEEP_ALIVE.as_secs() as u16;
        if let Some((user, password)) = &broker.login {
            connect.set_login(user, password.expose());
        }
        connection.send(&Packet::Connect(connect)).await?;
        loop {
            match connection.decode()? {
                Some(Packet::ConnAck(ConnAck { code: ConnectReturnCode::Success, .. })) => return Ok(connection),
                Some(Packet::ConnAck(ConnAck { code, .. })) => return Err(refusal(code).to_owned().into()),
                Some(_) => return Err("it does not speak MQTT 3.1.1".to_owned().into()),
                None => connection.fill().await?,
            }
        }
    }

    /// Asks for messages on these topics. [`Received::is_answered`] tells when those have arrived that the broker has
    /// kept.
    ///
    /// # Errors
    /// The connection has ended, for this reason.
    pub async fn ask(&mut self, topics: Vec<String>) -> Result<(), String> {
        for some in topics.chunks(MAX_FILTERS) {
            self.number = self.number.checked_add(1).unwrap_or(1);
            let filters = some.iter().map(|topic| SubscribeFilter::new(topic.clone(), QoS::AtMostOnce));
            let mut packet = Subscribe::new_many(filters);
            packet.pkid = self.number;
            self.send(&Packet::Subscribe(packet)).await?;
        }
        // The broker answers this after all messages that it has kept.
        (self.asked, self.former_pings) = (Some(Instant::now()), self.pings);
        self.ping().await
    }

    /// Subscribes to a topic that many brokers refuse, which is then not logged.
    ///
    /// # Errors
    /// The connection has ended, for this reason.
    pub async fn try_to_subscribe(&mut self, topic: &str) -> Result<(), String> {
        self.number = self.number.checked_add(1).unwrap_or(1);
        self.optional = Some(self.number);
        let mut packet = Subscribe::new(topic, QoS::AtMostOnce);
        packet.pkid = self.number;
        self.send(&Packet::Subscribe(packet)).await
    }

    /// Wants no more messages on these topics.
    ///
    /// # Errors
    /// The connection has ended, for this reason.
    pub async fn end(&mut self, topics: &[String]) -> Result<(), String> {
        for some in topics.chunks(MAX_FILTERS) {
            self.number = self.number.checked_add(1).unwrap_or(1);
            self.send(&Packet::Unsubscribe(Unsubscribe { pkid: self.number, topics: some.to_vec() })).await?;
        }
        Ok(())
    }

    /// Writes a message that the broker does not keep.
    ///
    /// # Errors
    /// The connection has ended, for this reason.
    pub async fn publish(&mut self, topic: &str, payload: &str) -> Result<(), String> {
        self.send(&Packet::Publish(Publish::new(topic, QoS::AtMostOnce, payload))).await
    }

    async fn ping(&mut self) -> Result<(), String> {
        self.pings += 1;
        self.send(&Packet::PingReq).await
    }

    /// Waits for messages, and returns all that have arrived. May be cancelled at any time.
    ///
    /// # Errors
    /// The connection has ended, for this reason.
    pub async fn receive(&mut self) -> Result<Received, String> {
        self.fill().await?;
        let (mut messages, mut is_answered) = (Vec::new(), false);
        while let Some(packet) = self.decode()? {
            match packet {
                Packet::Publish(message) => messages.push(message),
                Packet::SubAck(answer) if self.optional == Some(answer.pkid) => self.optional = None,
                Packet::SubAck(answer) if answer.return_codes.contains(&SubscribeReasonCode::Failure) => {
                    log::warn!("the MQTT broker refuses some subscriptions: its user may need more permissions");
                }
                Packet::PingResp => {
                    self.pings = self.pings.saturating_sub(1);
                    match self.former_pings.checked_sub(1) {
                        Some(former) => self.former_pings = former,
                        None => is_answered |= self.asked.take().is_some(),
                    }
                }
                _ => {}
            }
        }
        Ok(Received { messages, oversized: std::mem::take(&mut self.oversized), is_answered })
    }

    /// Keeps the connection open. Call it every second. Returns whether a broker that answers no pings has surely
    /// answered the last question.
    ///
    /// # Errors
    /// The connection has ended, for this reason.
    pub async fn keep(&mut self) -> Result<bool, String> {
        let silent = self.heard.elapsed();
        if silent > PING_INTERVAL + ANSWER_TIMEOUT {
            return Err("it does not answer".to_owned());
        }
        match self.asked {
            Some(asked) if silent.min(asked.elapsed()) > QUESTION_TIMEOUT => {
                self.asked = None;
                return Ok(true);
            }
            // A broker that has too much to send drops this answer, too.
            Some(asked) if silent.min(asked.elapsed()) > REPEAT_AFTER => {
                self.former_pings = 0;
                self.ping().await?;
            }
            None if self.sent.elapsed() > PING_INTERVAL => self.ping().await?,
            _ => {}
        }
        Ok(false)
    }

    async fn send(&mut self, packet: &Packet) -> Result<(), String> {
        let mut bytes = BytesMut::new();
        packet.write(&mut bytes, usize::MAX).map_err(|error| error.to_string())?;
        let sent = timeout(ANSWER_TIMEOUT, async {
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        });
        self.sent = Instant::now();
        sent.await.map_err(|_| "it does not answer".to_owned())?.map_err(|error| error.to_string())
    }

    /// Waits for bytes.
    async fn fill(&mut self) -> Result<(), String> {
        self.received.reserve(READ_SIZE);
        match self.stream.read_buf(&mut self.received).await {
            Ok(0) => Err("it has closed the connection".to_owned()),
            Ok(_) => {
                self.heard = Instant::now();
                Ok(())
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Returns the next packet that has arrived as a whole.
    fn decode(&mut self) -> Result<Option<Packet>, String> {
        loop {
            let skipped = self.skipped.min(self.received.len());
            self.received.advance(skipped);
            self.skipped -= skipped;
            if self.skipped > 0 {
                return Ok(None);
            }
            match Packet::read(&mut self.received, MAX_PACKET) {
                Ok(packet) => return Ok(Some(packet)),
                Err(Error::InsufficientBytes(_)) => return Ok(None),
                // Some brokers pass on topics that are none. The packet was taken from the buffer.
                Err(Error::TopicNotUtf8) => {
                    log::debug!("a message of the MQTT broker is ignored: its topic is not UTF-8")
                }
                // One byte with the packet's type, and the length with 7 bits in each byte.
                Err(Error::PayloadSizeLimitExceeded(length)) => {
                    let header = 1 + (length.ilog2() as usize / 7 + 1);
                    // Only messages are this large. They begin with the length of their topic, and the topic.
                    let body = self.received.get(header..).and_then(<[u8]>::split_first_chunk);
                    let topic = body.and_then(|(size, rest)| rest.get(..u16::from_be_bytes(*size).into()));
                    let Some(topic) = topic.map(String::from_utf8_lossy) else { return Ok(None) };
                    log::warn!("a message on {topic:?} is ignored, because it has {length} bytes");
                    self.oversized.push((topic.into_owned(), length));
                    self.skipped = header + length;
                }
                Err(error) => return Err(format!("it sends what is not MQTT 3.1.1: {error}")),
            }
        }
    }
}

fn refusal(code: ConnectReturnCode) -> &'static str {
    match code {
        ConnectReturnCode::BadUserNamePassword => "it refuses the user name or the password",
        ConnectReturnCode::NotAuthorized => "it refuses this agent: check the user and password in lictor.devices.mqtt",
        ConnectReturnCode::BadClientId => "it refuses the client's name",
        ConnectReturnCode::RefusedProtocolVersion => "it does not accept MQTT 3.1.1",
        ConnectReturnCode::ServiceUnavailable | ConnectReturnCode::Success => "it is not available",
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Returns the topics of all messages in `bytes`, which arrive in pieces of this size.
    fn topics(bytes: &[u8], piece: usize) -> Result<Vec<String>, String> {
        let mut connection = Connection::new(Box::new(tokio::io::empty()), [127, 0, 0, 1].into(), Instant::now());
        let mut topics = Vec::new();
        for piece in bytes.chunks(piece) {
            connection.received.extend_from_slice(piece);
            while let Some(packet) = connection.decode()? {
                if let Packet::Publish(message) = packet {
                    topics.push(message.topic);
                }
            }
        }
        Ok(topics)
    }

    #[test]
    fn messages_that_are_too_large_are_skipped() {
        let mut bytes = BytesMut::new();
        for (topic, length) in [("a", 5), ("b", MAX_PACKET), ("c", 3 << 20), ("d", 0)] {
            let message = Publish::new(topic, QoS::AtMostOnce, vec![0; length]);
            Packet::Publish(message).write(&mut bytes, usize::MAX).unwrap();
        }
        for piece in [1000, 70_000, usize::MAX] {
            assert_eq!(topics(&bytes, piece).unwrap(), ["a", "d"]);
        }
    }

    #[test]
    fn topics_that_are_no_text_are_skipped() {
        let bytes = b"\x30\x04\0\x01\xffx\x30\x04\0\x01ax";
        assert_eq!(topics(bytes, 3).unwrap(), ["a"]);
    }

    proptest! {
        #[test]
        fn any_bytes_are_survived(bytes in proptest::collection::vec(any::<u8>(), 1..200), piece in 1..50_usize) {
            let _ = topics(&bytes, piece);
        }
    }
}
