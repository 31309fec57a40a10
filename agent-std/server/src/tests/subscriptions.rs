//! Tests of subscriptions over gRPC, with another implementation of HTTP/2's other side. `tests/tests/servers/subscribe.rs` has
//! those with a client of gRPC.

use std::collections::BTreeMap;

use agent_rpc::tls::testing::Authority;
use agent_store::acl_builtin::ANONYMOUS;
use bytes::Bytes;
use serde_json::json;

use super::*;
use crate::subscribe::{
    message::{Wire, field, put_bytes, put_number},
    view::View,
};

const METHOD: &str = "subscribe.StateChangeSubscription/Subscribe";
const ABORTED: Option<u16> = Some(10);

/// A subscription to the service `web`, and what it has seen.
struct Subscriber {
    body: Option<h2::RecvStream>,
    /// Received bytes that are no whole message yet.
    buffer: Vec<u8>,
    /// Status and reason of the end.
    ended: Option<(u16, String)>,
    index: u64,
    /// Outputs of the checks, by node.
    seen: BTreeMap<String, Vec<String>>,
    /// Numbers of the events' payloads.
    events: Vec<u64>,
}

impl Subscriber {
    /// Subscribes with a token, after the client has seen `index`.
    async fn of(bench: &Bench, token: &str, index: u64) -> Self {
        Subscriber::ask(bench, METHOD, &for_web(token, index)).await
    }

    async fn ask(bench: &Bench, path: &str, request: &[u8]) -> Self {
        let (client, connection) = h2::client::handshake(bench.connect(8).await).await.unwrap();
        tokio::spawn(connection);
        Subscriber::ask_over(client, path, request).await
    }

    async fn ask_over(client: h2::client::SendRequest<Bytes>, path: &str, request: &[u8]) -> Self {
        let mut client = client.ready().await.unwrap();
        let uri = format!("http://server/{path}");
        let (response, mut sent) = client.send_request(http::Request::post(uri).body(()).unwrap(), false).unwrap();
        sent.send_data(Bytes::copy_from_slice(request), true).unwrap();
        let response = response.await.unwrap();
        assert_eq!(
            (response.status().as_u16(), &response.headers()["content-type"]),
            (200, &"application/grpc".parse().unwrap())
        );
        let ended = status(response.headers());
        let body = Some(response.into_body()).filter(|_| ended.is_none());
        Subscriber { body, buffer: Vec::new(), ended, index: 0, seen: BTreeMap::new(), events: Vec::new() }
    }

    /// Receives the next event. Returns the status if the subscription has ended.
    async fn next(&mut self) -> Option<u16> {
        loop {
            if let Some((head, rest)) = self.buffer.split_first_chunk::<5>()
                && let Some(message) = rest.get(..u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize)
            {
                let (message, length) = (message.to_vec(), message.len());
                self.buffer.drain(..5 + length);
                self.apply(&message);
                return None;
            }
            let Some(body) = &mut self.body else { return self.ended.as_ref().map(|ended| ended.0) };
            match timeout(Duration::from_secs(20), body.data()).await.expect("an event") {
                Some(data) => {
                    let data = data.unwrap();
                    body.flow_control().release_capacity(data.len()).unwrap();
                    self.buffer.extend_from_slice(&data);
                }
                None => {
                    self.ended = status(&body.trailers().await.unwrap().unwrap());
                    self.body = None;
                }
            }
        }
    }

    /// Receives events until the end of the snapshot.
    async fn snapshot(mut self) -> Self {
        while self.events.last() != Some(&2) {
            assert_eq!(self.next().await, None);
        }
        self
    }

    fn apply(&mut self, mut event: &[u8]) {
        let mut payload = 0;
        while let Some((number, value)) = field(&mut event).unwrap() {
            match (number, value) {
                (1, Wire::Number(index)) => {
                    assert!(index >= self.index, "{index} after {}", self.index);
                    self.index = index;
                    continue;
                }
                (4, Wire::Bytes(mut batch)) => {
                    while let Some((1, Wire::Bytes(event))) = field(&mut batch).unwrap() {
                        self.apply(event);
                        self.events.pop();
                    }
                }
                (10, Wire::Bytes(update)) => self.update(update),
                (2 | 3, Wire::Number(1)) => {}
                _ => panic!("field {number}"),
            }
            payload = number;
        }
        self.events.push(payload);
    }

    fn update(&mut self, update: &[u8]) {
        let instance = part(update, &[2]).unwrap();
        let node = String::from_utf8(part(instance, &[1, 2]).unwrap().to_vec()).unwrap();
        if matches!(field(&mut &*update), Ok(Some((1, Wire::Number(1))))) {
            assert_eq!(part(instance, &[2, 2]), Some(&b"web"[..]), "the id of what is gone");
            assert!(self.seen.remove(&node).is_some(), "{node} was not known");
            return;
        }
        let (mut rest, mut outputs) = (instance, Vec::new());
        while let Some((number, value)) = field(&mut rest).unwrap() {
            if let (3, Wire::Bytes(check)) = (number, value) {
                outputs.push(String::from_utf8(part(check, &[6]).unwrap().to_vec()).unwrap());
            }
        }
        self.seen.insert(node, outputs);
    }
}

/// Returns a request for the service `web`.
fn for_web(token: &str, index: u64) -> Vec<u8> {
    let mut request = Vec::new();
    put_number(&mut request, 1, 1);
    put_bytes(&mut request, 2, b"web");
    put_bytes(&mut request, 3, token.as_bytes());
    put_number(&mut request, 4, index);
    framed(&request)
}

/// Returns the message or text at this path of field numbers.
fn part<'a>(mut message: &'a [u8], path: &[u64]) -> Option<&'a [u8]> {
    let (first, rest) = path.split_first()?;
    while let Some((number, value)) = field(&mut message).unwrap() {
        if let Wire::Bytes(bytes) = value
            && number == *first
        {
            return if rest.is_empty() { Some(bytes) } else { part(bytes, rest) };
        }
    }
    None
}

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0], &(message.len() as u32).to_be_bytes()[..], message].concat()
}

fn status(headers: &http::HeaderMap) -> Option<(u16, String)> {
    let code = headers.get("grpc-status")?.to_str().unwrap().parse().unwrap();
    Some((code, headers["grpc-message"].to_str().unwrap().to_owned()))
}

/// Registers `web` on a node with a check.
async fn register(rpc: &Rpc, node: &str, output: &str) {
    register_in("dc1", rpc, node, output).await;
}

async fn register_in(datacenter: &str, rpc: &Rpc, node: &str, output: &str) {
    let check = HealthCheck {
        check_id: "c".into(),
        service_id: "web".into(),
        status: "passing".into(),
        output: output.into(),
        ..<_>::default()
    };
    let request = RegisterRequest { datacenter: datacenter.into(), check: Some(check), ..web(node, "v1") };
    let _: Empty = rpc.call("Catalog.Register", &request).await.unwrap();
}

#[tokio::test]
async fn a_subscriber_sees_what_a_blocking_read_returns() {
    let bench = Bench::start().await;
    let rpc = bench.local();
    register(&rpc, "n1", "one").await;
    let mut events = Subscriber::of(&bench, "", 0).await.snapshot().await;
    assert_eq!(events.events, [10, 2]);
    register(&rpc, "n2", "two").await;
    assert_eq!(events.next().await, None);
    register(&rpc, "n1", "three").await;
    assert_eq!(events.next().await, None);
    // A change of another service is no event.
    let _: Empty = rpc
        .call("Catalog.Register", &json!({"Node": "n9", "Address": "10.0.0.9", "Service": {"Service": "db"}}))
        .await
        .unwrap();
    let gone = DeregisterRequest { datacenter: "dc1".into(), node: "n2".into(), ..<_>::default() };
    let _: Empty = rpc.call("Catalog.Deregister", &gone).await.unwrap();
    assert_eq!(events.next().await, None);
    assert_eq!(events.events, [10, 2, 4, 4, 4]);

    let read: CheckServiceNodesReply = rpc.call("Health.ServiceNodes", &service("web")).await.unwrap();
    let outputs = |instance: CheckServiceNode| {
        let checks = instance.checks.into_iter().flatten();
        (instance.node.node, checks.map(|check| check.output).collect::<Vec<_>>())
    };
    assert_eq!(events.seen, read.nodes.unwrap().into_iter().map(outputs).collect());
    assert_eq!(events.index, read.meta.index);

    let again = Subscriber::of(&bench, "", events.index).await.snapshot().await;
    assert_eq!((again.events, again.seen, again.index), (vec![3, 10, 2], events.seen, events.index));
}

/// After a change, only what has changed is encoded again, and only once for all subscribers.
#[tokio::test]
async fn subscribers_of_a_service_share_its_instances() {
    let bench = Bench::start().await;
    let (rpc, store) = (bench.local(), bench.server.store());
    for node in ["n1", "n2", "n3"] {
        register(&rpc, node, "one").await;
    }
    let [one, other] = ["web", "WEB"].map(|name| bench.server.shared.followed.get(name, false));
    let shared = |one: &View, other: &View| -> Vec<String> {
        let both = one.instances.iter().filter(|(key, instance)| Arc::ptr_eq(instance, &other.instances[*key]));
        both.map(|(key, _)| key.0.to_string()).collect()
    };
    let before = one.view(store);
    assert_eq!(shared(&before, &other.view(store)), ["n1", "n2", "n3"]);
    register(&rpc, "n2", "two").await;
    let after = other.view(store);
    assert_eq!(shared(&after, &before), ["n1", "n3"]);
    assert_eq!(shared(&after, &one.view(store)), ["n1", "n2", "n3"]);
    assert!(after.index > before.index);

    let gone = DeregisterRequest { datacenter: "dc1".into(), node: "n1".into(), ..<_>::default() };
    let _: Empty = rpc.call("Catalog.Deregister", &gone).await.unwrap();
    assert_eq!(shared(&one.view(store), &after), ["n2", "n3"]);
}

/// The servers of the other datacenter answer, and decide what the token may read.
#[tokio::test]
async fn agents_subscribe_to_other_datacenters() {
    let (here, _there) = datacenters::federation().await;
    let rpc = here.bench.local();
    // An empty state has the same index as the first entry of this test's raft.
    let other = json!({"Datacenter": "dc2", "Node": "n9", "Address": "10.0.0.9"});
    let _: Empty = rpc.call("Catalog.Register", &other).await.unwrap();
    let mut request = Vec::new();
    put_number(&mut request, 1, 1);
    put_bytes(&mut request, 2, b"web");
    put_bytes(&mut request, 5, b"dc2");
    let mut events = Subscriber::ask(&here.bench, METHOD, &framed(&request)).await.snapshot().await;
    assert_eq!(events.events, [2]);
    register_in("dc2", &rpc, "n1", "one").await;
    assert_eq!((events.next().await, events.seen.len()), (None, 1));
    // The service of the same name in this datacenter is another one.
    register(&rpc, "n2", "two").await;
    let gone = DeregisterRequest { datacenter: "dc2".into(), node: "n1".into(), ..<_>::default() };
    let _: Empty = rpc.call("Catalog.Deregister", &gone).await.unwrap();
    assert_eq!((events.next().await, events.seen.len()), (None, 0));
}

#[tokio::test]
async fn a_slow_reader_gets_the_last_state() {
    let bench = Bench::start().await;
    let rpc = bench.local();
    let mut events = Subscriber::of(&bench, "", 0).await.snapshot().await;
    // The window has room for some 60 of these events.
    for round in 0..500 {
        register(&rpc, "n1", &format!("{round}{}", "x".repeat(1000))).await;
        tokio::task::yield_now().await;
    }
    while !events.seen.values().flatten().any(|output| output.starts_with("499x")) {
        assert_eq!(events.next().await, None);
    }
    assert!(events.events.len() < 400, "{} events", events.events.len());
}

#[tokio::test]
async fn other_requests_are_refused_by_name() {
    let bench = Bench::start().await;
    let message = |fields: &[(u64, &str)], topic| {
        let mut message = Vec::new();
        put_number(&mut message, 1, topic);
        fields.iter().for_each(|(number, value)| put_bytes(&mut message, *number, value.as_bytes()));
        framed(&message)
    };
    let unsupported = "lictor does not support";
    for (path, request, code, reason) in [
        (METHOD, message(&[], 7), 12, format!("{unsupported} subscriptions to the topic ServiceList")),
        (METHOD, message(&[], 99), 12, format!("{unsupported} subscriptions to the topic 99")),
        (METHOD, message(&[(2, "web"), (8, "east")], 1), 12, format!("{unsupported} cluster peering")),
        (METHOD, message(&[(2, "web"), (6, "x")], 1), 12, format!("{unsupported} namespaces and partitions")),
        (METHOD, message(&[], 1), 3, "Must provide service name".into()),
        (METHOD, message(&[(2, "web"), (5, "d\u{e9}")], 1), 3, "No path to datacenter".into()),
        (METHOD, message(&[(2, &"w".repeat(5000))], 1), 3, "a request has at most 4096 bytes".into()),
        (METHOD, b"\0\0\0\0\x09\x08\x01".to_vec(), 3, "the request is not one whole message".into()),
        (METHOD, b"\x01\0\0\0\x02\x08\x01".to_vec(), 12, "compressed requests are not supported".into()),
        (
            "partition.PartitionService/List",
            message(&[], 1),
            12,
            "unknown method /partition.PartitionService/List".into(),
        ),
    ] {
        assert_eq!(Subscriber::ask(&bench, path, &request).await.ended, Some((code, reason)));
    }
}

/// Starts a server with ACLs that denies access by default.
async fn guarded() -> (Bench, Rpc) {
    let (rpc, server) = acls::closed().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let task = tokio::spawn(listener::serve(listener, server.clone(), <_>::default(), <_>::default()));
    let (_, consensus) = fake_consensus::server();
    (Bench { address, server, consensus, task }, rpc)
}

#[tokio::test]
async fn a_change_of_the_tokens_rights_ends_the_subscription() {
    let (bench, rpc) = guarded().await;
    let web = json!({"Node": "n1", "Address": "10.0.0.1", "Service": {"Service": "web"}});
    acls::ask(&rpc, "Catalog.Register", acls::MASTER, web).await;
    let reads = r#"service "web" { policy = "read" } node_prefix "" { policy = "read" }"#;
    let token = acls::token(&rpc, "reader", reads).await;
    let mut reader = Subscriber::of(&bench, &token, 0).await.snapshot().await;
    let mut anybody = Subscriber::of(&bench, "", 0).await.snapshot().await;
    assert_eq!((reader.seen.len(), anybody.seen.len()), (1, 0));

    // The change of another token is none of its business.
    acls::token(&rpc, "other", "").await;
    let policy = json!({"Policy": {"Name": "anybody", "Rules": reads}});
    acls::ask(&rpc, "ACL.PolicySet", acls::MASTER, policy).await;
    let links = json!({"ACLToken": {"AccessorID": ANONYMOUS, "Policies": [{"Name": "anybody"}]}});
    acls::ask(&rpc, "ACL.TokenSet", acls::MASTER, links).await;
    assert_eq!(anybody.next().await, ABORTED, "{:?}", anybody.ended);
    assert_eq!(Subscriber::of(&bench, "", 0).await.snapshot().await.seen.len(), 1);
    let changed = json!({"Node": "n2", "Address": "10.0.0.2", "Service": {"Service": "web"}});
    acls::ask(&rpc, "Catalog.Register", acls::MASTER, changed).await;
    assert_eq!((reader.next().await, reader.seen.len()), (None, 2));

    let own = acls::ask(&rpc, "ACL.TokenRead", acls::MASTER, json!({"TokenID": token, "TokenIDType": "secret"})).await;
    let accessor = &own["Token"]["AccessorID"];
    assert_eq!(acls::ask(&rpc, "ACL.TokenDelete", acls::MASTER, json!({"TokenID": accessor})).await, *accessor);
    assert_eq!(reader.next().await, ABORTED, "{:?}", reader.ended);
    let gone = Subscriber::of(&bench, &token, reader.index).await;
    assert_eq!(gone.ended, Some((7, "ACL not found".into())));
}

#[tokio::test]
async fn a_restored_snapshot_ends_subscriptions() {
    let bench = Bench::start().await;
    let rpc = bench.local();
    register(&rpc, "n1", "one").await;
    let save = SnapshotRequest { datacenter: "dc1".into(), ..<_>::default() };
    let (_, archive) = rpc.snapshot(save.clone(), Bytes::new()).await.unwrap();
    let mut events = Subscriber::of(&bench, "", 0).await.snapshot().await;
    rpc.snapshot(SnapshotRequest { op: SnapshotRequest::RESTORE, ..save }, archive).await.unwrap();
    assert_eq!(events.next().await, ABORTED);
    let again = Subscriber::of(&bench, "", 0).await.snapshot().await;
    assert!(again.index > events.index && again.seen == events.seen);
}

#[tokio::test]
async fn agents_subscribe_through_tls_and_their_pings_are_answered() {
    let (authority, strict) = (Authority::usual(), json!({"verify_incoming": true, "verify_outgoing": true}));
    let (server, _) = fake_consensus::server();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let task = tokio::spawn(listener::serve(
        listener,
        server.clone(),
        <_>::default(),
        authority.security("server", strict.clone()),
    ));
    let rpc = Rpc::new(server);
    register(&rpc, "n1", "one").await;
    let stream = authority.security("client", strict).open(None, stream, 8).await.unwrap();
    let (client, mut connection) = h2::client::handshake(stream).await.unwrap();
    let mut pings = connection.ping_pong().unwrap();
    tokio::spawn(connection);
    let mut events = Subscriber::ask_over(client, METHOD, &for_web("", 0)).await.snapshot().await;
    timeout(Duration::from_secs(20), pings.ping(h2::Ping::opaque())).await.unwrap().unwrap();
    register(&rpc, "n2", "two").await;
    assert_eq!((events.next().await, events.seen.len()), (None, 2));
    task.abort();
}

#[tokio::test]
async fn a_connection_ends_if_pings_are_not_answered() {
    let bench = Bench::start().await;
    let mut silent = bench.connect(8).await;
    // The beginning of a connection, with empty settings.
    silent.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.unwrap();
    silent.read_u8().await.unwrap();
    // From now on, time passes whenever everybody waits.
    tokio::time::pause();
    let mut received = Vec::new();
    let ended = timeout(Duration::from_secs(600), silent.read_to_end(&mut received)).await;
    assert!(ended.is_ok(), "{received:?}");
}

/// An empty batch says that nothing has changed.
#[tokio::test]
async fn a_subscription_is_never_silent_for_long() {
    let bench = Bench::start().await;
    register(&bench.local(), "n1", "one").await;
    let mut events = Subscriber::of(&bench, "", 0).await.snapshot().await;
    let (index, seen) = (events.index, events.seen.clone());
    // From now on, time passes whenever everybody waits.
    tokio::time::pause();
    for _ in 0..2 {
        let data = timeout(Duration::from_secs(61), events.body.as_mut().unwrap().data()).await;
        events.buffer.extend_from_slice(&data.expect("an event").unwrap().unwrap());
        assert_eq!(events.next().await, None);
    }
    assert_eq!((&events.events[..], events.index, events.seen), (&[10, 2, 4, 4][..], index, seen));
}

/// Agents since Consul 1.10 send these fields, and show them to their users.
#[tokio::test]
async fn intervals_of_checks_reach_subscribers() {
    let bench = Bench::start().await;
    let rpc = bench.local();
    let check = json!({"CheckID": "c", "Name": "c", "ServiceID": "web", "Interval": "10s", "Timeout": "2s"});
    let service = json!({"ID": "web", "Service": "web"});
    let instance = json!({"Node": "n1", "Address": "10.0.0.1", "Service": service, "Check": check});
    let _: Empty = rpc.call("Catalog.Register", &instance).await.unwrap();
    let read: CheckServiceNodesReply = rpc.call("Health.ServiceNodes", &super::service("web")).await.unwrap();
    let instance = &read.nodes.unwrap()[0];
    let encoded = crate::subscribe::message::registered(instance);
    for (number, text) in [(15, &b"10s"[..]), (16, b"2s")] {
        assert_eq!(part(&encoded, &[10, 2, 3, number]), Some(text), "{encoded:?}");
    }
}

#[tokio::test]
async fn an_agent_learns_that_it_has_too_many_subscriptions() {
    let bench = Bench::start().await;
    let (mut client, connection) = h2::client::handshake(bench.connect(8).await).await.unwrap();
    tokio::spawn(connection);
    let mut open = Vec::new();
    for _ in 0..4096 {
        client = client.ready().await.unwrap();
        let request = http::Request::post(format!("http://server/{METHOD}")).body(()).unwrap();
        let (response, mut sent) = client.send_request(request, false).unwrap();
        sent.send_data(for_web("", 0).into(), true).unwrap();
        let mut events = response.await.unwrap().into_body();
        events.data().await.unwrap().unwrap();
        open.push(events);
    }
    let refused = Subscriber::ask_over(client.clone(), METHOD, &for_web("", 0)).await.ended;
    assert_eq!(refused, Some((8, "an agent has at most 4096 subscriptions".into())));
    // There is room again as soon as one has ended.
    drop(open.pop());
    let again = async { while Subscriber::ask_over(client.clone(), METHOD, &for_web("", 0)).await.ended.is_some() {} };
    timeout(Duration::from_secs(20), again).await.unwrap();
}
