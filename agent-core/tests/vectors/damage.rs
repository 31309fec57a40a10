//! Cuts and changes the bytes of all vectors. Nothing may panic.

use agent_core::wire::{
    coordinate::Coordinate,
    crypt::Key,
    gossip,
    push_pull::{Parser, Part, RECORD},
    serf, tags,
};
use serde_json::Value;

use super::{
    keys,
    layers::{datagram, stream},
    text, unhex, vectors,
};

/// Parses `bytes` as a receiver would. It does not matter whether they are valid, but this must not panic.
fn survive(bytes: &[u8], keys: &[Key], udp: bool) {
    let look = |message: &[u8]| {
        if let Ok(gossip::Message::User(inner)) = gossip::parse(message) {
            match serf::parse(inner) {
                Ok(serf::SerfMessage::Query(query)) => query.filters.iter().for_each(|filter| {
                    if let serf::Filter::Nodes(list) = filter {
                        serf::filter_names(list).for_each(drop);
                    }
                }),
                Ok(serf::SerfMessage::QueryResponse(response)) => drop(serf::parse_key_request(response.payload)),
                Ok(serf::SerfMessage::Relay(relay)) => drop(serf::parse(relay.message)),
                _ => {}
            }
        }
        if let Ok(gossip::Message::Ack(ack)) = gossip::parse(message) {
            let _ = Coordinate::parse(ack.payload);
        }
        if let Ok(gossip::Message::Alive(alive)) = gossip::parse(message) {
            tags::parse(alive.meta).for_each(drop);
        }
    };
    if udp {
        if let Some((_, messages)) = datagram(bytes, keys) {
            messages.iter().for_each(|message| look(message));
        }
    } else if let Some((_, plain)) = stream(bytes, keys, 64) {
        look(&plain);
        if plain.first() == Some(&gossip::PUSH_PULL) {
            let (mut parser, mut record) = (Parser::new(), vec![0; RECORD]);
            for part in plain.chunks(64) {
                let result = parser.push(&mut record, part, &mut |part| {
                    if let Part::Events(slot) = part
                        && let Ok(events) = serf::Events::parse(slot)
                    {
                        events.iter().for_each(drop);
                    }
                });
                if result.is_err() {
                    break;
                }
            }
        }
    }
}

#[test]
fn vectors_survive_every_truncation_and_every_flipped_byte() {
    let work = vectors();
    std::thread::scope(|scope| {
        for shard in 0..2 {
            let work = &work;
            scope.spawn(move || {
                for (_, vector) in work.iter().skip(shard).step_by(2) {
                    damage(vector);
                }
            });
        }
    });
}

fn damage(vector: &Value) {
    let (bytes, udp) = (unhex(text(&vector["hex"])), vector["transport"] == "udp");
    let mut all_keys = vec![keys(vector)];
    if !all_keys[0].is_empty() {
        // Also damage the plaintext, because a peer with the key could send such data with a valid tag.
        let plain = if udp {
            datagram(&bytes, &all_keys[0]).map(|found| found.0)
        } else {
            stream(&bytes, &all_keys[0], 64).map(|found| found.0)
        };
        if let Some(plain) = plain {
            damage_bytes(&plain, &[], udp);
        }
    } else {
        all_keys.push(vec![Key::new(&[0; 16]).unwrap()]);
    }
    for keys in all_keys {
        damage_bytes(&bytes, &keys, udp);
    }
}

fn damage_bytes(bytes: &[u8], keys: &[Key], udp: bool) {
    // Decoding a large stream once per byte takes minutes. So at most 256 places of a vector are damaged, unless this is
    // a long run (`cargo xtask test --long`). An odd step reaches both even and odd places.
    let long = std::env::var_os("LICTOR_LONG").is_some();
    let step = if long { 1 } else { (1 + bytes.len() / 256) | 1 };
    for at in (0..bytes.len()).step_by(step) {
        survive(&bytes[..at], keys, udp);
        let mut bad = bytes.to_vec();
        for flip in [0x01, 0x80, 0xff] {
            bad[at] = bytes[at] ^ flip;
            survive(&bad, keys, udp);
        }
    }
}
