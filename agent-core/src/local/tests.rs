//! The local state and its anti-entropy, against a fake server. This file has what the tests share.

mod errors;
mod random;
mod registering;
mod rounds;
mod syncing;
mod tokens;

use super::{
    state::Output,
    sync::{Call, Identity, Sync},
    *,
};
use crate::{
    api::CommandError,
    health::Health,
    rand::Rng,
    rpc::fake::Server,
    wire::{
        msgpack::Writer,
        rpc::{Reply, request},
    },
};

/// Time between two full syncs.
const FULL: Duration = Duration::from_secs(60);

struct Memory {
    services: Vec<ServiceSlot>,
    checks: Vec<CheckSlot>,
    text: Vec<u8>,
}

impl Memory {
    fn new(services: usize, checks: usize, text: usize) -> Self {
        Memory {
            services: vec![ServiceSlot::EMPTY; services],
            checks: vec![CheckSlot::EMPTY; checks],
            text: vec![0; text],
        }
    }

    fn local(&mut self) -> Local<'_> {
        let Memory { services, checks, text } = self;
        Local::new(LocalRegions { services, checks, text }, 1000, Duration::from_secs(300))
    }
}

const META: &[(&str, &str)] = &[("rack", "7"), ("empty", "")];

fn us() -> Identity<'static> {
    Identity {
        more_meta: &[],
        node: request::Node {
            id: "6f1e2d3c-0000-4000-8000-000000000001",
            name: "n1",
            address: "127.0.0.7".parse().unwrap(),
            tagged_addresses: &[("lan", "127.0.0.7")],
            meta: META,
        },
        datacenter: "dc1",
        token: "",
        default_token: "",
    }
}

fn web() -> ServiceDef<'static> {
    ServiceDef {
        id: "web-1",
        name: "web",
        tags: &["v1", "edge"],
        address: "10.0.0.1",
        port: 8080,
        meta: &[("k", "v")],
        tagged_addresses: &[("wan", "203.0.113.1", 80)],
        checks: &[TTL],
        ..ServiceDef::default()
    }
}

const TTL: CheckDef<'static> = CheckDef::ttl("", Duration::from_secs(30));

fn at(secs: u64) -> Instant {
    Instant::ZERO + Duration::from_secs(secs)
}

/// Makes calls until there are none left to make.
fn run(now: Instant, sync: &mut Sync, local: &mut Local<'_>, rng: &mut Rng, server: &mut Server) {
    for _ in 0..100 {
        if !call(now, sync, local, rng, server) && sync.due(local, now) > now {
            return;
        }
    }
    panic!("the sync does not come to rest");
}

/// Makes the next call. Returns false if there is none, or if a round ends.
fn call(now: Instant, sync: &mut Sync, local: &mut Local<'_>, rng: &mut Rng, server: &mut Server) -> bool {
    let Some(call) = sync.next(now, rng, 3, local) else { return false };
    let mut out = [0; 2048];
    let mut w = Writer::new(&mut out);
    request::header(&mut w, 1, sync.method(call));
    sync.emit(&mut w, call, &us(), local);
    let len = w.finish().unwrap();
    let (taken, bytes) = server.answer(&out[..len]).unwrap();
    assert_eq!(taken, len);
    let mut reply = Reply::new();
    reply.feed(&bytes, &mut |item| sync.on_item(item, &us(), local)).unwrap();
    assert!(reply.is_done());
    sync.on_reply(now, rng, 3, call, reply.error(), local);
    true
}
