//! The server's rules for the encrypted channel of boards. The boards of these tests use the crate `snow`, and derive their
//! keys with `ring`, so they share no code with the server.

mod control;
mod limits;
mod liveness;
mod remote;

use agent_core::wire::{channel as wire, channel::Refusal, rpc::Method};
use agent_rpc::tls::testing::Authority;
use agent_store::{acl_builtin::ANONYMOUS_SECRET, consensus::ConsensusView, state::AclChange};
use ring::hmac;
use serde_json::{Value, json};
use snow::resolvers::{DefaultResolver, FallbackResolver, RingResolver};

use super::{
    acls::{MASTER, ask},
    *,
};

const PATIENCE: Duration = Duration::from_secs(20);

fn mac(secret: &str, text: &str) -> [u8; 32] {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.to_lowercase().as_bytes());
    hmac::sign(&key, text.as_bytes()).as_ref().try_into().unwrap()
}

/// One side of a handshake, and the bytes before the first message. `id_of` gives the key ID, and `secret` the key.
fn noise(id_of: &str, secret: &str, datacenter: &str, is_board: bool) -> (snow::HandshakeState, Vec<u8>) {
    let head = [&[0x6c, 1], &mac(id_of, "lictor board key id")[..16]].concat();
    let (prologue, psk) = ([&head, datacenter.as_bytes()].concat(), mac(secret, "lictor board psk"));
    let resolver = Box::new(FallbackResolver::new(Box::new(RingResolver), Box::new(DefaultResolver)));
    let builder = snow::Builder::with_resolver("Noise_NNpsk0_25519_AESGCM_SHA256".parse().unwrap(), resolver);
    let builder = builder.prologue(&prologue).unwrap().psk(0, &psk).unwrap();
    (if is_board { builder.build_initiator() } else { builder.build_responder() }.unwrap(), head)
}

fn hello(id_of: &str, secret: &str, datacenter: &str) -> (snow::HandshakeState, Vec<u8>) {
    let ((mut state, head), mut message) = (noise(id_of, secret, datacenter, true), [0; 96]);
    let len = state.write_message(&[], &mut message).unwrap();
    (state, [&head, &message[..len]].concat())
}

fn request(method: &str, args: &Value) -> Vec<u8> {
    let mut bytes = msgpack::to_vec(&rpc_header::Request { seq: 1, service_method: method.into() }).unwrap();
    msgpack::append(&mut bytes, args).unwrap();
    bytes
}

/// Whether the server closes `stream` without sending anything.
async fn is_closed(stream: &mut TcpStream) -> bool {
    !matches!(timeout(PATIENCE, stream.read(&mut [0])).await.expect("the server closes or answers"), Ok(1))
}

struct Board {
    stream: TcpStream,
    noise: snow::TransportState,
}

impl Board {
    fn seal(&mut self, plaintext: &[u8]) -> Vec<u8> {
        let mut message = [0; 1024];
        let len = self.noise.write_message(plaintext, &mut message).unwrap();
        [&(len as u16).to_be_bytes(), &message[..len]].concat()
    }

    /// Returns the reply, or the text of the error.
    async fn call(&mut self, method: &str, args: Value) -> Value {
        self.send(&request(method, &args)).await;
        self.reply().await
    }

    async fn send(&mut self, plaintext: &[u8]) {
        for piece in plaintext.chunks(512) {
            let record = self.seal(piece);
            self.stream.write_all(&record).await.unwrap();
        }
    }

    async fn reply(&mut self) -> Value {
        let mut reply = Vec::new();
        loop {
            let mut message = vec![0; timeout(PATIENCE, self.stream.read_u16()).await.unwrap().unwrap().into()];
            assert!((17..=528).contains(&message.len()));
            self.stream.read_exact(&mut message).await.unwrap();
            let mut plaintext = [0; 528];
            let len = self.noise.read_message(&message, &mut plaintext).unwrap();
            reply.extend(&plaintext[..len]);
            let end_of = |bytes| msgpack::Boundary::default().find(bytes).unwrap();
            if let Some(head) = end_of(&reply).filter(|head| end_of(&reply[*head..]).is_some()) {
                let rpc_header::Response { error, .. } = msgpack::from_slice(&reply[..head]).unwrap();
                return if error.is_empty() { msgpack::from_slice(&reply[head..]).unwrap() } else { error.into() };
            }
        }
    }
}

/// A server with ACLs that demands certificates.
struct Site {
    address: SocketAddr,
    server: Server,
    consensus: Arc<FakeConsensus>,
    rpc: Rpc,
    _tasks: tokio::task::JoinSet<()>,
    _authority: Authority,
}

impl Site {
    async fn start() -> Self {
        Site::with(json!({}), RpcLimits::default()).await
    }

    async fn with(more: Value, limits: RpcLimits) -> Self {
        let mut settings = json!({
            "server": true, "lictor": {"board_channel": true}, "node_name": "s1", "data_dir": "/nonexistent/lictor",
            "bind_addr": "127.0.0.1", "acl": {"enabled": true, "default_policy": "deny", "enable_token_replication": true},
        });
        settings.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let settings = agent_rpc::tls::testing::settings(&settings);
        let (plain, consensus) = fake_consensus::server_of(&settings.datacenter);
        let fetch =
            Arc::new(|_: &str, _: &str| -> agent_base::BoxFuture<'static, _> { unreachable!("nobody logs in") });
        let acls = Arc::new(crate::acl::tokens::ServerTokens::new(&settings, Arc::clone(plain.store()), fetch));
        let server = Server::new(ServerConfig { acls: Some(acls.clone()), ..fake_consensus::beside(&plain, acls) });
        let manager = AclToken { secret_id: MASTER.into(), kind: "management".into(), ..<_>::default() };
        let role = AclRole { id: "r".into(), name: wire::ROLE.into(), ..<_>::default() };
        server.propose_acls(AclChange { tokens: vec![manager], roles: vec![role], ..<_>::default() }).await.unwrap();

        let authority = Authority::usual();
        let security = authority.security("server", json!({"verify_incoming": true}));
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, mut tasks) = (port.local_addr().unwrap(), tokio::task::JoinSet::new());
        tasks.spawn(listener::serve(port, server.clone(), limits, security));
        Site { address, rpc: Rpc::new(server.clone()), server, consensus, _tasks: tasks, _authority: authority }
    }

    /// Stores a token that may write the node `oven`.
    async fn set(&self, secret: &str, has_role: bool, expiration_time: Option<GoTime>) {
        let token = AclToken {
            accessor_id: format!("of-{secret}"),
            secret_id: secret.into(),
            roles: has_role.then(|| vec![AclLink { id: "r".into(), ..<_>::default() }]),
            node_identities: Some(vec![AclNodeIdentity { node_name: "oven".into(), datacenter: "dc1".into() }]),
            expiration_time,
            ..<_>::default()
        };
        self.server.propose_acls(AclChange { tokens: vec![token], ..<_>::default() }).await.unwrap();
    }

    /// Sends a hello, and returns the status.
    async fn greet(&self, hello: &[u8]) -> (u8, TcpStream) {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(hello).await.unwrap();
        (timeout(PATIENCE, stream.read_u8()).await.unwrap().unwrap(), stream)
    }

    async fn open(&self, secret: &str) -> Result<Board, Refusal> {
        let (mut state, hello) = hello(secret, secret, self.server.datacenter());
        let (status, mut stream) = self.greet(&hello).await;
        if let Some(refusal) = Refusal::parse(status) {
            assert!(is_closed(&mut stream).await);
            return Err(refusal);
        }
        let mut answer = [0; 48];
        stream.read_exact(&mut answer).await.unwrap();
        state.read_message(&answer, &mut []).unwrap();
        Ok(Board { stream, noise: state.into_transport_mode().unwrap() })
    }

    /// A board that has made a call.
    async fn admitted(&self, secret: &str) -> Board {
        let mut board = self.open(secret).await.unwrap();
        assert_eq!(board.call("Status.Ping", json!({})).await, json!({}));
        board
    }
}

#[test]
fn snow_as_a_server_understands_our_board() {
    let (keys, mut hello, mut bytes) = (wire::Keys::of("Secret"), [0; wire::HELLO], [0; 96]);
    let mut board = wire::Initiator::new(&keys, "dc1", [3; 32]).unwrap();
    board.write_hello(&keys, &mut hello);
    let (mut server, head) = noise("Secret", "Secret", "dc1", false);
    server.read_message(hello.strip_prefix(&head[..]).unwrap(), &mut []).unwrap();
    assert_eq!(server.write_message(&[], &mut bytes).unwrap(), wire::MESSAGE);
    let (mut sealer, _) = board.finish(bytes.first_chunk().unwrap()).unwrap();
    let mut record = wire::RecordBuffer::EMPTY;
    sealer.seal(b"call", &mut record);
    let len = server.into_transport_mode().unwrap().read_message(&record.as_bytes()[2..], &mut bytes).unwrap();
    assert_eq!(&bytes[..len], b"call");
}

#[tokio::test]
async fn the_channel_admits_a_connection_and_grants_no_rights() {
    let site = Site::start().await;
    site.set("Board", true, None).await;
    let mut plain = TcpStream::connect(site.address).await.unwrap();
    plain.write_all(&[&[0], &request("Status.Ping", &json!({}))[..]].concat()).await.unwrap();
    assert!(is_closed(&mut plain).await, "verify_incoming still holds");

    let mut board = site.admitted("Board").await;
    let meta: serde_json::Map<_, _> = (0..20).map(|at| (format!("k{at}"), "v".repeat(400).into())).collect();
    let node = |name, token| json!({"Node": name, "Address": "10.0.0.1", "NodeMeta": meta, "Token": token});
    assert_eq!(board.call("Catalog.Register", node("oven", "")).await, "Permission denied");
    assert_eq!(board.call("Catalog.Register", node("fridge", "Board")).await, "Permission denied");
    assert_eq!(board.call("Catalog.Register", node("oven", "Board")).await, json!({}));
    let read = board.call("Catalog.NodeServices", json!({"Node": "oven", "Token": "Board"})).await;
    assert_eq!(read["NodeServices"]["Node"]["Meta"], json!(meta), "calls and replies of many records");
}

#[tokio::test]
async fn a_board_changes_only_its_own_node_whatever_token_a_call_has() {
    let site = Site::start().await;
    site.set("Board", true, None).await;
    let mut board = site.admitted("Board").await;
    let id = "11111111-1111-1111-1111-111111111111";
    let hall = json!({"Node": "hall", "ID": id, "Address": "10.0.0.2", "Service": {"Service": "thermo"}});
    assert_eq!(ask(&site.rpc, "Catalog.Register", MASTER, hall).await, json!({}));
    let before = site.server.store().state().catalog_index();
    let service = json!({"Service": "thermo", "Address": "10.0.0.66"});
    for (method, mut args) in [
        ("Catalog.Register", json!({"Node": "hall", "SkipNodeUpdate": true, "Service": service})),
        ("Catalog.Register", json!({"Node": "oven", "ID": id, "Address": "10.0.0.1"})),
        ("Catalog.Register", json!({"Node": "oven", "Address": "10.0.0.1", "Datacenter": "dc2"})),
        ("Catalog.Deregister", json!({"Node": "hall", "ServiceID": "thermo"})),
        ("Coordinate.Update", json!({"Node": "hall"})),
    ] {
        args["Token"] = MASTER.into();
        assert_eq!(board.call(method, args.clone()).await, "Permission denied", "{args}");
    }
    let meta = json!({"device": "mqtt", "identifier": "0x02"});
    let device = json!({"Node": "oven", "Address": "10.0.0.1", "NodeMeta": meta, "Token": "Board"});
    assert_eq!(board.call("Catalog.Register", device).await, "a board cannot have this node metadata: device");
    assert_eq!(site.server.store().state().catalog_index(), before);
    // A service may have a token of its own.
    let own = json!({"Node": "oven", "Address": "10.0.0.1", "Service": service, "Token": MASTER});
    assert_eq!(board.call("Catalog.Register", own).await, json!({}));
}

#[tokio::test]
async fn only_the_calls_of_boards_are_served() {
    let site = Site::start().await;
    site.set("board", true, None).await;
    for method in Method::ALL.into_iter().filter(|method| *method != Method::ServiceNodes) {
        let reply = site.admitted("board").await.call(method.name(), json!({"Token": MASTER})).await;
        assert!(!reply.to_string().contains("can't find"), "{method:?}: {reply}");
    }
    let of_others = ["ACL.TokenList", "KVS.Apply", "Operator.RaftGetConfiguration", "AutoEncrypt.Sign", "Status.Peers"];
    for method in of_others.into_iter().chain([Method::ServiceNodes.name()]) {
        let mut board = site.admitted("board").await;
        assert_eq!(board.call(method, json!({"Token": MASTER})).await, format!("rpc: can't find method {method}"));
        assert!(is_closed(&mut board.stream).await);
    }
    // The first bytes of raft, yamux, snapshots and subscriptions mean nothing inside the channel.
    for first in [1, 4, 5, 8] {
        let mut board = site.open("board").await.unwrap();
        let record = board.seal(&[&[first], &request("Status.Ping", &json!({}))[..]].concat());
        board.stream.write_all(&record).await.unwrap();
        assert!(is_closed(&mut board.stream).await, "{first}");
    }
}

#[tokio::test]
async fn only_valid_tokens_with_the_role_are_keys() {
    let site = Site::start().await;
    site.set("board", true, None).await;
    site.set("without role", false, None).await;
    site.set("expired", true, Some(GoTime::now())).await;
    site.set(ANONYMOUS_SECRET, true, None).await;
    for secret in ["unknown", "without role", "expired", ANONYMOUS_SECRET, "", MASTER] {
        assert_eq!(site.open(secret).await.err(), Some(Refusal::UnknownToken), "{secret:?}");
    }
    let unknown = Refusal::UnknownToken as u8;
    assert_eq!(site.greet(&hello("board", "guessed", "dc1").1).await.0, unknown, "the key ID is not secret");
    assert_eq!(site.greet(&hello("board", "board", "dc2").1).await.0, unknown);
    assert_eq!(site.greet(&[0x6c, 2]).await.0, Refusal::UnknownVersion as u8);
    site.set("without role", true, None).await;
    site.admitted("without role").await;
}

#[tokio::test]
async fn a_token_that_lacks_the_role_is_not_counted_as_lost() {
    let site = Site::start().await;
    site.set("without role", false, None).await;
    let count = |secret| site.server.count_refused(&site.server.store().state(), &[wire::Keys::of(secret).id()]);
    assert_eq!(count("without role"), 0);
    assert_eq!(count("unknown"), 1);
}

#[tokio::test]
async fn a_token_without_the_role_hides_no_key_with_the_same_id() {
    let site = Site::start().await;
    for (key, twin) in [("FIRST", "first"), ("second", "SECOND")] {
        site.set(key, true, None).await;
        let twin = AclToken { accessor_id: format!("twin-of-{key}"), secret_id: twin.into(), ..<_>::default() };
        site.server.propose_acls(AclChange { tokens: vec![twin], ..<_>::default() }).await.unwrap();
        site.admitted(key).await;
    }
}

#[tokio::test]
async fn the_channel_is_off_unless_it_can_work() {
    let acl = json!({"enabled": true});
    for settings in [json!({"lictor": {}}), json!({"acl": {}}), json!({"primary_datacenter": "dc0", "acl": acl})] {
        let site = Site::with(settings.clone(), RpcLimits::default()).await;
        site.set("board", true, None).await;
        assert_eq!(site.open("board").await.err(), Some(Refusal::NotEnabled), "{settings}");
    }
    let secondary = Site::with(json!({"primary_datacenter": "dc0"}), RpcLimits::default()).await;
    assert_eq!(secondary.open("board").await.err(), Some(Refusal::NotReady), "nothing is replicated yet");
    secondary.server.acls().unwrap().replication.lock().unwrap().replicated_token_index = 5;
    assert_eq!(secondary.open("board").await.err(), Some(Refusal::UnknownToken));
}

#[tokio::test]
async fn a_follower_calls_a_token_unknown_only_when_it_has_caught_up() {
    let (leader, follower) = (Site::start().await, Site::start().await);
    // Servers call each other with certificates. This second port spares the test that.
    let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let view = ConsensusView { leader: Some(port.local_addr().unwrap()), ..<_>::default() };
    let serving = tokio::spawn(listener::serve(port, leader.server.clone(), <_>::default(), <_>::default()));
    let leads = follower.consensus.view.send_replace(view.clone());
    assert_eq!(follower.open("board").await.err(), Some(Refusal::UnknownToken));

    leader.set("board", true, None).await;
    assert_eq!(follower.open("board").await.err(), Some(Refusal::NotReady));
    let asked = leader.consensus.leases.load(std::sync::atomic::Ordering::Relaxed);
    let arrives = async {
        while leader.consensus.leases.load(std::sync::atomic::Ordering::Relaxed) == asked {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        follower.consensus.view.send_replace(leads);
        follower.set("board", true, None).await;
    };
    timeout(PATIENCE, async { tokio::join!(follower.admitted("board"), arrives) }).await.unwrap();
    serving.abort();
}

#[tokio::test]
async fn a_channel_closes_with_its_token() {
    let site = Site::start().await;
    site.set("stays", true, None).await;
    let save = SnapshotRequest { datacenter: "dc1".into(), token: MASTER.into(), ..<_>::default() };
    let (_, archive) = site.server.snapshot(save.clone(), <_>::default()).await.unwrap();
    let mut stays = site.admitted("stays").await;
    for way in ["deleted", "loses the role", "expires", "restore"] {
        site.set(way, true, None).await;
        let mut board = site.admitted(way).await;
        match way {
            "deleted" => {
                let gone = agent_store::state::AclGone { secrets: vec![way.into()], ..<_>::default() };
                site.server.propose_acls(AclChange { gone, ..<_>::default() }).await.unwrap();
            }
            "loses the role" => site.set(way, false, None).await,
            "expires" => site.set(way, true, Some(GoTime::now().plus(Duration::from_millis(300).into()))).await,
            _ => {
                let restore = SnapshotRequest { op: SnapshotRequest::RESTORE, ..save.clone() };
                site.server.snapshot(restore, archive.clone()).await.unwrap();
            }
        }
        assert!(is_closed(&mut board.stream).await, "{way}");
        assert_eq!(site.open(way).await.err(), Some(Refusal::UnknownToken), "{way}");
        assert_eq!(stays.call("Status.Ping", json!({})).await, json!({}), "{way}");
    }
    let renamed = AclRole { id: "r".into(), name: "former-boards".into(), ..<_>::default() };
    site.server.propose_acls(AclChange { roles: vec![renamed], ..<_>::default() }).await.unwrap();
    assert!(is_closed(&mut stays.stream).await);
}

#[tokio::test]
async fn replayed_and_damaged_messages_have_no_effect() {
    let site = Site::start().await;
    site.set("board", true, None).await;
    let register = request("Catalog.Register", &json!({"Node": "oven", "Address": "10.0.0.1", "Token": "board"}));
    // What a listener has recorded of a connection whose call never arrived.
    let (mut state, recorded) = hello("board", "board", "dc1");
    let (mut answer, (_, mut stream)) = ([0; 48], site.greet(&recorded).await);
    stream.read_exact(&mut answer).await.unwrap();
    state.read_message(&answer, &mut []).unwrap();
    let call = Board { stream, noise: state.into_transport_mode().unwrap() }.seal(&register);

    let (status, mut replay) = site.greet(&recorded).await;
    let mut second = [0; 48];
    replay.read_exact(&mut second).await.unwrap();
    assert!(status == 0 && second != answer);
    replay.write_all(&call).await.unwrap();
    assert!(is_closed(&mut replay).await);

    type Damage = fn(&mut Board, &[u8]) -> Vec<u8>;
    let damages: [Damage; 5] = [
        |board, call| board.seal(call).iter().enumerate().map(|(at, byte)| byte ^ u8::from(at == 30)).collect(),
        |board, call| [board.seal(b""), board.seal(call)].concat(),
        |board, call| board.seal(&[call, &[0xc0; 512][call.len() - 1..]].concat()),
        |board, call| [board.seal(&call[..1]).repeat(2), board.seal(&call[1..])].concat(),
        |board, call| [board.seal(call), board.seal(call)][1].clone(),
    ];
    for (case, damage) in damages.into_iter().enumerate() {
        let mut board = site.admitted("board").await;
        let bytes = damage(&mut board, &register);
        board.stream.write_all(&bytes).await.unwrap();
        assert!(is_closed(&mut board.stream).await, "case {case}");
    }
    assert_eq!(ask(&site.rpc, "Catalog.ListNodes", MASTER, json!({})).await["Nodes"].as_array().map_or(0, Vec::len), 0);
}

#[tokio::test]
async fn limits_count_only_handshakes_that_fail_or_do_not_finish() {
    let site =
        Site::with(json!({}), RpcLimits { connections: 2, handshake: Duration::from_secs(2), calls: None }).await;
    let mut boards = Vec::new();
    for secret in ["a", "b", "c", "d", "d"] {
        site.set(secret, true, None).await;
        boards.push(site.admitted(secret).await);
    }
    let mut third = site.open("d").await.unwrap();
    let ping = third.seal(&request("Status.Ping", &json!({})));
    third.stream.write_all(&ping).await.unwrap();
    assert!(is_closed(&mut third.stream).await, "one token has a limit, too");

    let mut silent = site.open("a").await.unwrap();
    let mut slow = TcpStream::connect(site.address).await.unwrap();
    slow.write_all(&[0x6c, 1, 0]).await.unwrap();
    let mut late = TcpStream::connect(site.address).await.unwrap();
    let _ = late.write_all(&hello("a", "a", "dc1").1).await;
    assert!(is_closed(&mut late).await, "two handshakes are unfinished");
    assert!(is_closed(&mut silent.stream).await && is_closed(&mut slow).await, "they have a time limit");
    for board in &mut boards {
        assert_eq!(board.call("Status.Ping", json!({})).await, json!({}));
    }
}
