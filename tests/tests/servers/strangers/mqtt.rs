//! What an MQTT broker sends to a gateway: packets, and the messages of whoever may publish there.

use std::{fs, net::TcpListener};

use agent_tests::{http::list, peers::root};
use bytes::BytesMut;
use rumqttc::{ConnAck, ConnectReturnCode, Packet, Publish, QoS, SubAck, SubscribeReasonCode};

use super::*;

const MAX_PACKET: usize = 1 << 20;

/// The broker's end of a connection.
struct Broker {
    stream: TcpStream,
    received: BytesMut,
}

fn bytes(packet: &Packet) -> Vec<u8> {
    let mut bytes = BytesMut::new();
    packet.write(&mut bytes, MAX_PACKET).unwrap();
    bytes.into()
}

fn publish(topic: &str, payload: impl Into<Vec<u8>>) -> Vec<u8> {
    bytes(&Packet::Publish(Publish::new(topic, QoS::AtMostOnce, payload)))
}

impl Broker {
    fn accept(listener: &TcpListener) -> Result<Self> {
        let (mut stream, _) = wait::until("the gateway", TIMEOUT, || Ok(listener.accept()?))?;
        stream.set_read_timeout(Some(Duration::from_millis(10)))?;
        stream.write_all(&bytes(&Packet::ConnAck(ConnAck::new(ConnectReturnCode::Success, false))))?;
        Ok(Broker { stream, received: BytesMut::new() })
    }

    /// Answers the pings and subscriptions that have arrived.
    fn answer(&mut self) -> Result<()> {
        let mut piece = [0; 4096];
        while let Ok(length @ 1..) = self.stream.read(&mut piece) {
            self.received.extend(&piece[..length]);
        }
        while let Ok(packet) = Packet::read(&mut self.received, MAX_PACKET) {
            let answer = match packet {
                Packet::PingReq => Packet::PingResp,
                Packet::Subscribe(asked) => {
                    let granted = vec![SubscribeReasonCode::Success(QoS::AtMostOnce); asked.filters.len()];
                    Packet::SubAck(SubAck::new(asked.pkid, granted))
                }
                _ => continue,
            };
            self.stream.write_all(&bytes(&answer))?;
        }
        Ok(())
    }

    /// Announces a device, and waits for its node. Then the gateway has read everything before it.
    fn announce(&mut self, agent: &Agent, name: &str) -> Result<()> {
        let config = json!({"avty_t": name, "dev": {"ids": name, "name": name}});
        self.stream.write_all(&publish(&format!("homeassistant/light/{name}/config"), config.to_string()))?;
        wait::until(name, TIMEOUT, || {
            self.answer()?;
            self.stream.write_all(&publish(name, "online"))?;
            agent.shows_check(name, "device", "passing")
        })
    }
}

/// The topics and payloads of the recorded comparison with Home Assistant, and those of Tasmota and ESPHome.
fn messages() -> Result<Vec<(String, String)>> {
    let recorded = fs::read_to_string(root().join("agent-std/devices/src/mqtt/tests/home-assistant.jsonl"))?;
    let mut messages = Vec::new();
    for round in recorded.lines() {
        for message in list(&serde_json::from_str::<Value>(round)?["messages"]) {
            let [topic, payload] = [0, 1].map(|at| message[at].as_str().unwrap_or_default().to_owned());
            messages.extend((!payload.is_empty()).then_some((topic, payload)));
        }
    }
    let door = json!({
        "ip": "192.168.7.40", "dn": "Door", "mac": "A0B1C2D3E4F6", "ofln": "Offline", "onln": "Online",
        "t": "door", "ft": "%prefix%/%topic%/", "tp": ["cmnd", "stat", "tele"], "dslp": 1, "ver": 1,
    });
    let others = [
        ("tasmota/discovery/A0B1C2D3E4F6/config", door.to_string()),
        ("tele/door/DEEPSLEEP", r#"{"DeepSleep":{"DeepSleep":1766370000,"Wakeup":1766370240}}"#.to_owned()),
        ("esphome/discover/lamp", r#"{"ip":"192.168.7.41","name":"lamp"}"#.to_owned()),
        ("$SYS/broker/uptime", "1234 seconds".to_owned()),
    ];
    for _ in 0..=messages.len() / 20 {
        messages.extend(others.clone().map(|(topic, payload)| (topic.to_owned(), payload)));
    }
    Ok(messages)
}

#[test]
fn packets_and_messages() -> Result<()> {
    isolated(|| {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let devices = json!({"port": -1, "mqtt": format!("mqtt://{}", listener.local_addr()?)});
        let agent = server(json!({"lictor": {"devices": devices}}))?;
        survived(&agent, serve(&agent, &listener))
    })
}

fn serve(agent: &Agent, listener: &TcpListener) -> Result<()> {
    let (messages, mut damage) = (messages()?, Damage::new());
    let mut packets = vec![publish("homeassistant/light/a/config", "{}"), publish("a/b", "online")];
    let answer = SubAck::new(1, vec![SubscribeReasonCode::Failure]);
    packets.extend([Packet::PingResp, Packet::SubAck(answer)].map(|packet| bytes(&packet)));
    for round in 0..repetitions(2, 20) {
        let mut broker = Broker::accept(listener)?;
        for number in 0..1000 {
            // Whole announcements make the gateway listen to the topics of their devices.
            let (topic, payload) = damage.pick(&messages);
            let packet = match damage.below(8) {
                0 | 1 => publish(topic, payload.as_str()),
                2 => publish(&String::from_utf8_lossy(&damage.of_text(topic)), payload.as_str()),
                _ => publish(topic, damage.of_text(payload)),
            };
            broker.stream.write_all(&packet)?;
            if number % 100 == 0 {
                broker.answer()?;
            }
        }
        // A packet that cannot be read ends the connection for two seconds. So the gateway's own parser sorts them here.
        let mut unreadable = Vec::new();
        for _ in 0..1000 {
            let packet = damage.of(&packets);
            let mut rest = BytesMut::from(&packet[..]);
            match Packet::read(&mut rest, MAX_PACKET) {
                Ok(_) => broker.stream.write_all(&packet[..packet.len() - rest.len()])?,
                Err(_) => unreadable.extend(packet),
            }
        }
        broker.announce(agent, &format!("last-{round}"))?;
        finish(&broker.stream, &unreadable);
    }
    Broker::accept(listener).map(drop)
}
