//! Tests of a server over real sockets. The system chooses the port of its listener.

mod acls;
mod blocking;
mod catalog;
mod certificates;
mod channel;
mod datacenters;
mod leader;
mod limits;
mod locks;
mod mesh;
mod outputs;
mod plots;
mod replaced;
mod rights;
mod snapshots;
mod subscriptions;
mod transitions;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use agent_base::{model::*, msgpack, rpc_header};
use agent_config::RpcLimits;
use agent_rpc::{authorizer::AllowAll, exchange::Exchange, *};
use agent_store::raft;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinHandle,
    time::timeout,
};

use super::fake_consensus::FakeConsensus;
use crate::{
    fake_consensus, listener,
    server::{Server, ServerConfig},
};

struct Bench {
    address: SocketAddr,
    server: Server,
    consensus: Arc<FakeConsensus>,
    task: JoinHandle<()>,
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Bench {
    async fn start() -> Self {
        Bench::start_in("dc1").await
    }

    async fn start_in(datacenter: &str) -> Self {
        Bench::start_with(datacenter, RpcLimits::default()).await
    }

    async fn start_with(datacenter: &str, limits: RpcLimits) -> Self {
        let (server, consensus) = fake_consensus::server_of(datacenter);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let task = tokio::spawn(listener::serve(listener, server.clone(), limits, <_>::default()));
        Bench { address, server, consensus, task }
    }

    async fn connect(&self, first: u8) -> TcpStream {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_u8(first).await.unwrap();
        stream
    }

    /// A client agent that knows only this server.
    fn client(&self) -> Rpc {
        let (_, known) = watch::channel(vec![ServerInfo { name: "s1".into(), address: self.address }]);
        Rpc::new(std::sync::Arc::new(Client::new(Pool::default(), known)))
    }

    fn local(&self) -> Rpc {
        Rpc::new(self.server.clone())
    }
}

fn key(key: &str) -> KeyRequest {
    KeyRequest { datacenter: "dc1".into(), key: key.into(), ..<_>::default() }
}

fn set(key: &str, value: &str) -> KvsRequest {
    let dir_ent = DirEntry { key: key.into(), value: Some(value.into()), ..<_>::default() };
    KvsRequest { datacenter: "dc1".into(), op: "set".into(), dir_ent, ..<_>::default() }
}

fn web(node: &str, tag: &str) -> RegisterRequest {
    RegisterRequest {
        datacenter: "dc1".into(),
        node: node.into(),
        address: "10.0.0.1".into(),
        service: Some(NodeService {
            service: "web".into(),
            tags: Some(vec![tag.into()]),
            port: 80,
            tagged_addresses: Some(Map::new()),
            ..<_>::default()
        }),
        ..<_>::default()
    }
}

fn service(name: &str) -> ServiceRequest {
    ServiceRequest { datacenter: "dc1".into(), service_name: name.into(), ..<_>::default() }
}

#[tokio::test]
async fn a_plain_connection_follows_the_framing_rules() {
    let bench = Bench::start().await;
    let mut stream = bench.connect(0).await;
    stream.write_all(b"\x82\xa3Seq\x01\xadServiceMethod\xabStatus.Ping\x80").await.unwrap();
    let mut reply = [0; 40];
    stream.read_exact(&mut reply).await.unwrap();
    assert_eq!(&reply, b"\x83\xa5Error\xa0\xa3Seq\x01\xadServiceMethod\xabStatus.Ping\x80");

    let mut exchange = Exchange::new(stream);
    let refused = msgpack::to_vec(&RegisterRequest::default()).unwrap();
    let error = exchange.call(2, "Catalog.Register", &refused).await.unwrap_err();
    assert_eq!(error.to_string(), "Must provide node");
    assert!(exchange.call(3, "Status.Ping", &[0x80]).await.is_ok(), "an endpoint's error leaves the connection open");
    let error = exchange.call(4, "Status.Nope", &[0x80]).await.unwrap_err();
    assert_eq!(error.to_string(), "rpc: can't find method Status.Nope");
    assert!(
        matches!(exchange.call(5, "Status.Ping", &[0x80]).await, Err(RpcError::Broken(_))),
        "an unknown method ends it"
    );

    for (method, args, text) in [
        ("Bogus.Ping", &b"\x80"[..], "rpc: can't find service Bogus.Ping"),
        ("Ping", b"\x80", "rpc: service/method request ill-formed: Ping"),
        ("KVS.Get", b"\x81\xa3Key\x80", "KVS.Get: msgpack: a value of another kind was expected at byte 5"),
    ] {
        let mut exchange = Exchange::new(bench.connect(0).await);
        assert_eq!(exchange.call(1, method, args).await.unwrap_err().to_string(), text);
        assert!(exchange.value(99).await.unwrap().is_none());
    }
    // The server closes the connection without an answer after an invalid header (a negative `Seq`) or an unknown first
    // byte.
    for (first, bytes) in [(0, &b"\x81\xa3Seq\xff\x80"[..]), (2, b"")] {
        let mut stream = bench.connect(first).await;
        stream.write_all(bytes).await.unwrap();
        let mut rest = Vec::new();
        let _ = stream.read_to_end(&mut rest).await;
        assert_eq!(rest, b"");
    }
}

#[tokio::test]
async fn pipelined_and_piecewise_calls_are_answered_in_order() {
    let bench = Bench::start().await;
    let mut stream = bench.connect(0).await;
    let mut calls = Vec::new();
    for seq in 1..=3u64 {
        let header = rpc_header::Request { seq, service_method: "Status.Leader".into() };
        msgpack::append(&mut calls, &header).unwrap();
        msgpack::append(&mut calls, &DcRequest::default()).unwrap();
    }
    for piece in calls.chunks(7) {
        stream.write_all(piece).await.unwrap();
    }
    let mut exchange = Exchange::new(stream);
    for seq in 1..=3 {
        let head: rpc_header::Response = msgpack::from_slice(&exchange.value(999).await.unwrap().unwrap()).unwrap();
        assert_eq!(head.seq, seq);
        let leader: String = msgpack::from_slice(&exchange.value(999).await.unwrap().unwrap()).unwrap();
        assert_eq!(leader, "127.0.0.1:8300");
    }
}

#[tokio::test]
async fn a_client_agent_works_through_the_pool() {
    let bench = Bench::start().await;
    let client = bench.client();
    let _: Empty = client.call("Catalog.Register", &web("n1", "v1")).await.unwrap();
    let _: Empty = client.call("Catalog.Register", &web("n2", "v2")).await.unwrap();
    let reply: CheckServiceNodesReply = client.call("Health.ServiceNodes", &service("WEB")).await.unwrap();
    assert_eq!((reply.nodes.unwrap().len(), reply.meta.index, reply.meta.known_leader), (2, 2, true));
    let tagged = ServiceRequest { service_tags: Some(vec!["V2".into()]), tag_filter: true, ..service("web") };
    let reply: ServiceNodesReply = client.call("Catalog.ServiceNodes", &tagged).await.unwrap();
    assert_eq!(reply.service_nodes.unwrap()[0].node, "n2");
    let mut filtered = service("web");
    filtered.options.filter = r#"Node.Node == n1 and "v1" in Service.Tags"#.into();
    let reply: CheckServiceNodesReply = client.call("Health.ServiceNodes", &filtered).await.unwrap();
    assert_eq!(reply.nodes.unwrap().len(), 1);
    filtered.options.filter = "Bogus == 1".into();
    let error = client.call::<_, CheckServiceNodesReply>("Health.ServiceNodes", &filtered).await.unwrap_err();
    let text = "Failed to create boolean expression evaluator: Selector \"Bogus\" is not valid";
    assert_eq!(error.to_string(), format!("rpc error making call: {text}"));
    let of_node = NodeRequest { datacenter: "dc1".into(), node: "n1".into(), ..<_>::default() };
    let reply: NodeServiceListReply = client.call("Catalog.NodeServiceList", &of_node).await.unwrap();
    let services = reply.node_services.services.unwrap();
    assert_eq!((services[0].tagged_addresses.as_ref(), services[0].meta.as_ref()), (Some(&Map::new()), None));
    let query = QueryExecuteRemoteRequest {
        datacenter: "dc1".into(),
        limit: 1,
        query: PreparedQuery { service: ServiceQuery { service: "web".into(), ..<_>::default() }, ..<_>::default() },
        ..<_>::default()
    };
    let reply: QueryExecuteReply = client.call("PreparedQuery.ExecuteRemote", &query).await.unwrap();
    assert_eq!(reply.nodes.unwrap().len(), 1);
    let query = QueryExecuteRequest { datacenter: "dc1".into(), query: "x".into(), ..<_>::default() };
    let error = client.call::<_, QueryExecuteReply>("PreparedQuery.Execute", &query).await.unwrap_err();
    assert_eq!(error.to_string(), "rpc error making call: Query not found");
    let other = KeyRequest { datacenter: "dc9".into(), ..key("a") };
    let error = bench.local().call::<_, DirEntriesReply>("KVS.Get", &other).await.unwrap_err();
    assert_eq!(error.to_string(), "No path to datacenter");
}

#[tokio::test]
async fn a_blocking_read_wakes_for_its_own_key_only() {
    let bench = Bench::start().await;
    let client = bench.client();
    let _: bool = client.call("KVS.Apply", &set("a", "1")).await.unwrap();
    let mut waiting = key("a");
    waiting.options.min_query_index = 1;
    let reader = tokio::spawn({
        let client = client.clone();
        async move { client.call::<_, DirEntriesReply>("KVS.Get", &waiting).await.unwrap() }
    });
    let _: bool = client.call("KVS.Apply", &set("b", "1")).await.unwrap();
    assert!(!reader.is_finished());
    let _: bool = client.call("KVS.Apply", &set("a", "2")).await.unwrap();
    let reply = timeout(Duration::from_secs(5), reader).await.unwrap().unwrap();
    assert_eq!((reply.meta.index, reply.entries.unwrap()[0].value.clone()), (3, Some("2".into())));
}

#[tokio::test(start_paused = true)]
async fn a_blocking_read_ends_with_its_time_and_jitter() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server);
    let mut request = key("none");
    request.options = QueryOptions { min_query_index: 7, max_query_time: Nanos(1_000_000_000), ..<_>::default() };
    let began = tokio::time::Instant::now();
    let reply: DirEntriesReply = rpc.call("KVS.Get", &request).await.unwrap();
    assert!((1000..=1064).contains(&began.elapsed().as_millis()), "{:?}", began.elapsed());
    assert_eq!((reply.meta.index, reply.entries), (1, None));
}

#[tokio::test]
async fn the_hundred_and_first_connection_is_closed() {
    let bench = Bench::start().await;
    let mut open = Vec::new();
    for _ in 0..100 {
        let mut exchange = Exchange::new(bench.connect(0).await);
        exchange.call(1, "Status.Ping", &[0x80]).await.unwrap();
        open.push(exchange);
    }
    let mut surplus = TcpStream::connect(bench.address).await.unwrap();
    assert!(matches!(surplus.read(&mut [0]).await, Ok(0) | Err(_)));
    drop(open.pop());
    let again = async {
        loop {
            let stream = TcpStream::connect(bench.address).await.unwrap();
            let mut exchange = Exchange::new(stream);
            // Send the first byte together with the call.
            let header = rpc_header::Request { seq: 1, service_method: "Status.Ping".into() };
            let call = [&[0][..], &msgpack::to_vec(&header).unwrap(), &[0x80]].concat();
            let sent = exchange.send_raw(&call).await;
            if sent.is_ok() && matches!(exchange.value(999).await, Ok(Some(_))) {
                return;
            }
        }
    };
    timeout(Duration::from_secs(5), again).await.unwrap();
}

#[tokio::test]
async fn a_client_tries_another_server() {
    let bench = Bench::start().await;
    let dead = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let servers = [dead, bench.address].map(|address| ServerInfo { name: address.to_string(), address });
    for _ in 0..8 {
        let (_, known) = watch::channel(servers.to_vec());
        let rpc = Rpc::new(std::sync::Arc::new(Client::new(Pool::default(), known)));
        let _: Empty = rpc.call("Status.Ping", &Empty {}).await.unwrap();
    }
    let (_, nobody) = watch::channel(vec![]);
    let error = Rpc::new(std::sync::Arc::new(Client::new(Pool::default(), nobody)))
        .call::<_, Empty>("Status.Ping", &Empty {})
        .await;
    assert_eq!(error, Err(RpcError::NoServers));
}

#[tokio::test]
async fn a_client_refuses_calls_above_its_rate_limit() {
    let bench = Bench::start().await;
    let (_, known) = watch::channel(vec![ServerInfo { name: "s1".into(), address: bench.address }]);
    let client = Client::new(Pool::default(), known).limited(Some(Rate { per_second: 0.0, burst: 2 }));
    let rpc = Rpc::new(std::sync::Arc::new(client));
    for _ in 0..2 {
        let _: Empty = rpc.call("Status.Ping", &Empty {}).await.unwrap();
    }
    let error = rpc.call::<_, Empty>("Status.Ping", &Empty {}).await.unwrap_err();
    assert_eq!(error.to_string(), "RPC rate limit exceeded");
    // Setting the same limit again does not allow a new burst.
    for (burst, answers) in [(2, false), (3, true)] {
        rpc.set_limit(Some(Rate { per_second: 0.0, burst }));
        assert_eq!(rpc.call::<_, Empty>("Status.Ping", &Empty {}).await.is_ok(), answers);
    }
}

#[tokio::test]
async fn calls_are_limited_for_clients_but_not_for_servers() {
    let limits = RpcLimits { calls: std::num::NonZeroU32::new(2), ..<_>::default() };
    let bench = Bench::start_with("dc1", limits).await;
    let ping = async |times: usize| {
        let begin = std::time::Instant::now();
        let rpc = bench.client();
        for _ in 0..times {
            let _: Empty = rpc.call("Status.Ping", &Empty {}).await.unwrap();
        }
        begin.elapsed()
    };
    // The client connects from the IP address of a server, and servers are not limited.
    tokio::time::timeout(Duration::from_secs(20), ping(100)).await.expect("a server waits for no turn");
    bench.consensus.has_begun.store(false, std::sync::atomic::Ordering::Relaxed);
    // Three calls are answered at once, and then one every 500 ms.
    let taken = ping(5).await;
    assert!(taken >= Duration::from_millis(900), "{taken:?}");
}

#[tokio::test]
async fn sessions_lock_keys_and_can_be_renewed() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server);
    let _: Empty = rpc.call("Catalog.Register", &web("n1", "v1")).await.unwrap();
    let mut request = SessionRequest { op: "create".into(), ..<_>::default() };
    request.session = Session { node: "n1".into(), ttl: "1s".into(), ..<_>::default() };
    let error = rpc.call::<_, String>("Session.Apply", &request).await.unwrap_err();
    assert_eq!(error.to_string(), "Invalid Session TTL '1000000000', must be between [10s=24h0m0s]");
    request.session.ttl = "10s".into();
    let id: String = rpc.call("Session.Apply", &request).await.unwrap();
    let mut lock = set("k", "v");
    (lock.op, lock.dir_ent.session) = ("lock".into(), id.clone());
    assert!(rpc.call::<_, bool>("KVS.Apply", &lock).await.unwrap());
    let renew = SessionSpecificRequest { session_id: id.clone(), ..<_>::default() };
    let reply: SessionsReply = rpc.call("Session.Renew", &renew).await.unwrap();
    assert_eq!(reply.sessions.unwrap()[0].id, id);
    let unknown = SessionSpecificRequest { session: "nope".into(), ..<_>::default() };
    let reply: SessionsReply = rpc.call("Session.Renew", &unknown).await.unwrap();
    assert_eq!(reply.sessions, None);
}

/// Tests the listener, Raft with its log on disk, and the store together.
#[tokio::test]
async fn a_single_server_keeps_its_data_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let start = async || {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let own = raft::Server { id: "s1".into(), name: "s1".into(), address, suffrage: raft::Suffrage::Voter };
        let store = Arc::new(agent_store::state::Store::default());
        let raft = raft::Raft::open(
            raft::Config { multiplier: 1, ..raft::Config::new(own.clone(), 1, 1) },
            Arc::new(raft::Directory::open(directory.path()).unwrap()),
            agent_store::state::Machine::new(Arc::clone(&store)),
            agent_base::connect::tcp_connector(std::net::Ipv4Addr::LOCALHOST.into()),
            Arc::new(|_| true),
        )
        .unwrap();
        raft.bootstrap(vec![own]).await.unwrap();
        let server = Server::new(ServerConfig {
            own_member: Arc::new(|| None),
            wake_board: Arc::new(|_| Box::pin(std::future::ready(()))),
            probes: Arc::new(|_| Arc::new(|| Box::pin(std::future::pending()))),
            datacenter: "dc1".into(),
            store,
            consensus: Arc::new(raft.clone()),
            pool: Pool::default(),
            tokens: Arc::new(AllowAll),
            members: Arc::new(Vec::new),
            findings: Arc::new(Vec::new),
            fire_event: Arc::new(|_, _| Box::pin(std::future::ready(Ok(())))),
            router: Router::new("dc1"),
            keyring: fake_consensus::keyring("dc1"),
            autopilot: AutopilotConfig::default(),
            config_entries: Vec::new(),
            query_times: (Duration::from_secs(300), Duration::from_secs(600)),
            session_ttl_min: Duration::from_secs(10),
            reconnect_timeout: Duration::from_secs(3600),
            keep_dead_boards: false,
            acls: None,
            certificates: None,
            mesh: Default::default(),
            domain: "consul".into(),
        });
        let task = tokio::spawn(listener::serve(listener, server.clone(), RpcLimits::default(), <_>::default()));
        (Rpc::new(server), raft, task)
    };
    for round in 0..2 {
        let (rpc, raft, task) = start().await;
        if round == 0 {
            let _: bool = rpc.call("KVS.Apply", &set("a", "1")).await.unwrap();
            let _: Empty = rpc.call("Catalog.Register", &web("n1", "v1")).await.unwrap();
        }
        let mut consistent = key("a");
        consistent.options.require_consistent = true;
        let reply: DirEntriesReply = rpc.call("KVS.Get", &consistent).await.unwrap();
        assert_eq!(reply.entries.unwrap()[0].value, Some("1".into()));
        let reply: ServiceNodesReply = rpc.call("Catalog.ServiceNodes", &service("web")).await.unwrap();
        assert_eq!(reply.service_nodes.unwrap().len(), 1, "round {round}");
        raft.stop().await;
        task.abort();
        // The data directory can be opened again after the last handle is gone.
        let _ = task.await;
    }
}

#[tokio::test]
async fn queries_are_stored_and_executed_by_name() {
    let (server, _) = fake_consensus::server();
    let rpc = Rpc::new(server);
    let service = |id: &str, status: &str| RegisterRequest {
        datacenter: "dc1".into(),
        node: "n".into(),
        address: "1.2.3.4".into(),
        service: Some(NodeService { id: id.into(), service: "web".into(), ..NodeService::default() }),
        check: Some(HealthCheck {
            check_id: id.into(),
            service_id: id.into(),
            status: status.into(),
            ..HealthCheck::default()
        }),
        ..RegisterRequest::default()
    };
    for (id, status) in [("up", PASSING), ("down", CRITICAL)] {
        let _: Empty = rpc.call("Catalog.Register", &service(id, status)).await.unwrap();
    }
    let request = |op: &str, query: PreparedQuery| QueryRequest {
        datacenter: "dc1".into(),
        op: op.into(),
        query,
        ..QueryRequest::default()
    };
    let query = |name: &str, kind: &str, service: &str| PreparedQuery {
        name: name.into(),
        template: QueryTemplate { kind: kind.into(), ..QueryTemplate::default() },
        service: ServiceQuery { service: service.into(), ..ServiceQuery::default() },
        ..PreparedQuery::default()
    };
    let plain = query("q", "", "web");
    let id: String = rpc.call("PreparedQuery.Apply", &request("create", plain.clone())).await.unwrap();
    let template = query("geo-", "name_prefix_match", "${name.suffix}");
    let _: String = rpc.call("PreparedQuery.Apply", &request("create", template)).await.unwrap();
    for (query, why) in [
        (plain.clone(), "name 'q' aliases an existing query name"),
        (query("Q", "name_prefix_match", "web"), "name 'Q' aliases an existing query name"),
        (query("", "", "web"), "Invalid prepared query: Must be bound to a session"),
        (query("x", "", ""), "Invalid prepared query: Must provide a Service name to query"),
        (query("x", "y", "web"), "failed compiling template: Bad Template.Type 'y'"),
    ] {
        let error = rpc.call::<_, String>("PreparedQuery.Apply", &request("create", query)).await.unwrap_err();
        assert_eq!(error.to_string(), why);
    }
    let execute = |query: &str| QueryExecuteRequest {
        datacenter: "dc1".into(),
        query: query.into(),
        ..QueryExecuteRequest::default()
    };
    for name in [id.as_str(), "q", "Q", "GEO-web"] {
        let reply: QueryExecuteReply = rpc.call("PreparedQuery.Execute", &execute(name)).await.unwrap();
        let found: Vec<_> = reply.nodes.unwrap().into_iter().map(|instance| instance.service.id).collect();
        assert_eq!((reply.service.as_str(), found), ("web", vec!["up".to_owned()]));
    }
    let _: String = rpc.call("PreparedQuery.Apply", &request("delete", PreparedQuery { id, ..plain })).await.unwrap();
    let error = rpc.call::<_, QueryExecuteReply>("PreparedQuery.Execute", &execute("q")).await.unwrap_err();
    assert_eq!(error.to_string(), "Query not found");
}
