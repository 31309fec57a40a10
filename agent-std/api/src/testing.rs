//! An HTTP server for tests, with a mock cluster that answers from a table and a mock agent that stores everything in
//! maps. The system chooses the port.
#![allow(clippy::unwrap_used, reason = "only tests use this module")]

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use agent_base::{
    BoxFuture,
    logging::Audit,
    model::{ByteString, HealthCheck, KeyringRequest, KeyringResponse, Map, NodeService, Weights},
    msgpack,
};
use agent_config::{
    self,
    definition::{Check, CheckKind, Service},
};
use agent_core::checks::Health;
use agent_rpc::{Caller, Reply, Rpc, RpcError, acl::own_tokens::OwnTokens, authorizer::Resolver};
use agent_server::{fake_consensus, server::Server};
use agent_store::state::Store;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    sync::watch,
};

use crate::http::{
    Api, Options,
    local::{Answers, Itself, LocalAgent, LocalError, Member, Question, UserEvent},
    serve,
};

/// The answers to the next calls. The last one is repeated.
type Replies = Vec<Result<Value, RpcError>>;

/// A mock cluster. It answers every method from the table and records the arguments.
#[derive(Clone, Default)]
pub struct Cluster {
    pub replies: Arc<Mutex<HashMap<&'static str, Replies>>>,
    pub calls: Arc<Mutex<Vec<(&'static str, Value)>>>,
}

impl Cluster {
    /// Adds an answer to `method`. The last one is repeated.
    pub fn answer(&self, method: &'static str, reply: Result<Value, RpcError>) {
        self.replies.lock().unwrap().entry(method).or_default().push(reply);
    }

    /// Returns the last call and its arguments.
    pub fn last(&self) -> (&'static str, Value) {
        self.calls.lock().unwrap().last().cloned().expect("somebody called")
    }
}

impl Caller for Cluster {
    fn call(&self, method: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
        let args: Value = msgpack::from_slice(&args).unwrap();
        self.calls.lock().unwrap().push((method, args));
        let mut replies = self.replies.lock().unwrap();
        let reply = match replies.get_mut(method) {
            Some(list) if list.len() > 1 => list.remove(0),
            Some(list) => list[0].clone(),
            None => panic!("the test did not expect {method}"),
        };
        Box::pin(async move { reply.map(Reply::new) })
    }
}

/// A mock agent that stores what it receives.
#[derive(Clone, Default)]
pub struct Local {
    pub services: Arc<Mutex<Map<NodeService>>>,
    pub checks: Arc<Mutex<Map<HealthCheck>>>,
    pub events: Arc<Mutex<Vec<UserEvent>>>,
    pub log: Arc<Mutex<Vec<String>>>,
    pub changes: Arc<watch::Sender<u64>>,
    /// Tokens with which services and checks were registered.
    pub secrets: Arc<Mutex<Vec<String>>>,
    /// How often all services or all checks were copied.
    pub listings: Arc<AtomicUsize>,
    own: Option<Arc<OwnTokens>>,
}

impl Local {
    fn note(&self, text: String) -> BoxFuture<'_, Result<(), LocalError>> {
        self.log.lock().unwrap().push(text);
        Box::pin(async { Ok(()) })
    }

    pub fn log(&self) -> Vec<String> {
        std::mem::take(&mut self.log.lock().unwrap())
    }

    fn keep(&self, check: &Check) {
        self.secrets.lock().unwrap().push(check.token.expose().to_owned());
        let known = HealthCheck {
            node: "n1".into(),
            check_id: check.id.clone(),
            name: check.name.clone(),
            status: check.status.as_str().into(),
            notes: check.notes.clone(),
            service_id: check.service_id.clone(),
            kind: check.kind.as_str().into(),
            ..HealthCheck::default()
        };
        self.checks.lock().unwrap().insert(check.id.clone(), known);
        self.changes.send_modify(|count| *count += 1);
    }
}

impl LocalAgent for Local {
    fn itself(&self) -> BoxFuture<'_, Itself> {
        Box::pin(async { Itself { member: Member { name: "n1".into(), ..Member::default() }, ..Itself::default() } })
    }

    fn members(&self, wan: bool) -> BoxFuture<'_, Vec<Member>> {
        let member = Member { name: "n1".into(), addr: "127.0.0.1".into(), port: 8301, status: 1, ..Member::default() };
        Box::pin(async move { if wan { Vec::new() } else { vec![member] } })
    }

    fn services(&self) -> BoxFuture<'_, Map<NodeService>> {
        self.listings.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { self.services.lock().unwrap().clone() })
    }

    fn checks(&self) -> BoxFuture<'_, Map<HealthCheck>> {
        self.listings.fetch_add(1, Ordering::Relaxed);
        Box::pin(async { self.checks.lock().unwrap().clone() })
    }

    fn service(&self, id: String) -> BoxFuture<'_, Option<NodeService>> {
        Box::pin(async move { self.services.lock().unwrap().get(&id).cloned() })
    }

    fn instances(&self, name: String) -> BoxFuture<'_, Vec<NodeService>> {
        Box::pin(async move {
            self.services.lock().unwrap().clone().into_values().filter(|it| it.service == name).collect()
        })
    }

    fn check(&self, id: String) -> BoxFuture<'_, Option<HealthCheck>> {
        Box::pin(async move { self.checks.lock().unwrap().get(&id).cloned() })
    }

    fn checks_for(&self, id: String) -> BoxFuture<'_, Vec<HealthCheck>> {
        let counts = move |check: &HealthCheck| check.service_id.is_empty() || check.service_id == id;
        Box::pin(async move { self.checks.lock().unwrap().clone().into_values().filter(counts).collect() })
    }

    fn events(&self) -> BoxFuture<'_, Vec<UserEvent>> {
        Box::pin(async { self.events.lock().unwrap().clone() })
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    fn register_service(&self, service: Service, replace: bool) -> BoxFuture<'_, Result<(), LocalError>> {
        self.secrets.lock().unwrap().push(service.token.expose().to_owned());
        service.checks.iter().for_each(|check| self.keep(check));
        let known = NodeService {
            id: service.id.clone(),
            service: service.name.clone(),
            port: service.port.into(),
            meta: Some(service.meta.clone().into_iter().collect()),
            weights: Some(Weights { passing: service.weights.0.into(), warning: service.weights.1.into() }),
            ..service.mesh.clone().into_service()
        };
        self.services.lock().unwrap().insert(service.id.clone(), known);
        self.changes.send_modify(|count| *count += 1);
        self.note(format!("service {} replace={replace}", service.id))
    }

    fn deregister_service(&self, id: String) -> BoxFuture<'_, Result<(), LocalError>> {
        self.services.lock().unwrap().remove(&id);
        self.note(format!("no service {id}"))
    }

    fn is_configured<'a>(&'a self, _: &'a str) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }

    fn stored_service<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Option<Service>, LocalError>> {
        Box::pin(async { Ok(None) })
    }

    fn try_check(&self, _: &Check) -> BoxFuture<'static, agent_base::watched::Trial> {
        Box::pin(async { <_>::default() })
    }

    fn register_check(&self, check: Check) -> BoxFuture<'_, Result<(), LocalError>> {
        self.keep(&check);
        self.note(format!("check {} {} {}", check.id, matches!(check.kind, CheckKind::Ttl(_)), check.notes))
    }

    fn deregister_check(&self, id: String) -> BoxFuture<'_, Result<(), LocalError>> {
        self.checks.lock().unwrap().remove(&id);
        self.note(format!("no check {id}"))
    }

    fn update_ttl(&self, id: String, health: Health, output: String) -> BoxFuture<'_, Result<(), LocalError>> {
        match self.checks.lock().unwrap().get_mut(&id).filter(|check| check.kind == "ttl") {
            Some(check) => check.status = health.as_str().into(),
            None => {
                let text = format!("CheckID {id:?} does not have associated TTL");
                return Box::pin(async move { Err(LocalError::Unknown(text)) });
            }
        }
        self.note(format!("{id} is {} {output}", health.as_str()))
    }

    fn join(&self, address: String, wan: bool) -> BoxFuture<'_, Result<(), LocalError>> {
        self.note(format!("join {address} wan={wan}"))
    }

    fn leave(&self) -> BoxFuture<'_, Result<(), LocalError>> {
        self.note("leave".into())
    }

    fn force_leave(&self, node: String, prune: bool) -> BoxFuture<'_, Result<(), LocalError>> {
        if node != "n2" {
            let text = format!("agent: No node found with name '{node}'");
            return Box::pin(async move { Err(LocalError::Unknown(text)) });
        }
        self.note(format!("force-leave {node} prune={prune}"))
    }

    fn reload(&self) -> BoxFuture<'_, Result<(), LocalError>> {
        self.note("reload".into())
    }

    fn test_alerts(&self) -> BoxFuture<'_, Result<Vec<String>, LocalError>> {
        let noted = self.note("test alerts".into());
        Box::pin(async move { noted.await.map(|()| Vec::new()) })
    }

    fn keyring(&self, request: KeyringRequest) -> BoxFuture<'_, KeyringResponse> {
        let noted = self.note(format!("{request:?}"));
        Box::pin(async move {
            noted.await.map_or_else(|_| <_>::default(), |()| KeyringResponse { num_nodes: 1, ..<_>::default() })
        })
    }

    fn ask(&self, question: Question) -> BoxFuture<'_, Result<Answers, LocalError>> {
        let answers = Answers {
            acks: vec!["n1".into(), "n2".into()],
            responses: [("n2".into(), ByteString(b"21.5".into()))].into(),
        };
        let noted = self.note(format!("{question:?}"));
        Box::pin(async move { noted.await.map(|()| answers) })
    }

    fn fire(&self, event: UserEvent, dc: String, _token: String) -> BoxFuture<'_, Result<(), LocalError>> {
        self.events.lock().unwrap().push(UserEvent { ltime: 7, ..event.clone() });
        self.changes.send_modify(|count| *count += 1);
        self.note(format!("fire {} {dc}", event.name))
    }

    fn tokens(&self) -> Option<&OwnTokens> {
        self.own.as_deref()
    }
}

/// A running API.
pub struct Bench {
    pub address: SocketAddr,
    pub cluster: Cluster,
    pub local: Local,
    /// The settings, which a reload changes.
    settings: watch::Sender<Arc<agent_config::Settings>>,
    server: tokio::task::JoinHandle<()>,
}

impl Drop for Bench {
    fn drop(&mut self) {
        self.server.abort();
    }
}

/// A response of the API.
#[derive(Debug)]
pub struct HttpResponse {
    pub status: u16,
    pub headers: HashMap<String, String>,
    pub body: String,
}

impl HttpResponse {
    /// A header by its lower-case name; empty when absent.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|_| panic!("no JSON: {self:?}"))
    }
}

/// Returns the settings of a configuration file with these keys.
pub fn configured(mut settings: Value) -> agent_config::Settings {
    let base = settings.as_object_mut().unwrap();
    for (key, value) in [("node_name", "n1"), ("data_dir", "/nonexistent/lictor"), ("bind_addr", "127.0.0.1")] {
        base.insert(key.to_owned(), value.into());
    }
    agent_config::Settings::resolve(agent_config::load::Loaded::from_json(settings).unwrap(), false).unwrap()
}

/// Returns an API with the usual settings and a real server that leads its own cluster, and the store of that server.
pub fn server_api() -> (Api, Arc<Store>) {
    let (server, _) = fake_consensus::server();
    let store = Arc::clone(server.store());
    (api_of(server), store)
}

/// Returns an API with the usual settings and this server.
pub fn api_of(server: Server) -> Api {
    api(Rpc::new(server), Arc::new(Local::default()), json!({}))
}

/// Returns an API with these settings besides the usual ones.
pub fn api(rpc: Rpc, local: Arc<dyn LocalAgent>, settings: Value) -> Api {
    let settings = Arc::new(configured(settings));
    Api {
        rpc,
        local,
        settings: settings.clone(),
        node_id: "node-id".into(),
        cache: Default::default(),
        peer: None,
        options: Arc::new(Options::new(watch::channel(settings).1)),
    }
}

fn acls() -> Value {
    json!({"acl": {"enabled": true, "default_policy": "deny"}})
}

impl Bench {
    pub async fn start() -> Self {
        Bench::start_with(json!({})).await
    }

    /// Starts an API with these settings besides the usual ones.
    pub async fn start_with(settings: Value) -> Self {
        Bench::run(settings, |options| options).await
    }

    /// Starts an agent with ACLs. `resolver` decides what each token may do.
    pub async fn guarded_by(resolver: Arc<dyn Resolver>) -> Self {
        Bench::run(acls(), |options| options.with_acls(resolver)).await
    }

    /// Starts an agent with ACLs and an audit log.
    pub async fn with_acls(resolver: Arc<dyn Resolver>, audit: Arc<Audit>) -> Self {
        Bench::run(acls(), |options| options.with_acls(resolver).with_audit(audit)).await
    }

    async fn run(settings: Value, more: impl FnOnce(Options) -> Options) -> Self {
        let config = configured(settings);
        let own = Some(Arc::new(OwnTokens::new(&config)));
        let (cluster, local) = (Cluster::default(), Local { own, ..Local::default() });
        let (settings, current) = watch::channel(Arc::new(config));
        let api = Api {
            rpc: Rpc::new(cluster.clone()),
            local: Arc::new(local.clone()),
            settings: settings.borrow().clone(),
            node_id: "node-id".into(),
            cache: Default::default(),
            peer: None,
            options: Arc::new(more(Options::new(current))),
        };
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move { serve(listener, api).await.unwrap() });
        Bench { address, cluster, local, settings, server }
    }

    /// Changes the settings of the running API.
    pub fn reload(&self, settings: Value) {
        self.settings.send_replace(Arc::new(configured(settings)));
    }

    /// Sends a GET request to the API at `address`.
    pub async fn get_at(address: SocketAddr, target: &str) -> HttpResponse {
        let request = format!("GET {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        Self::raw_at(address, request.as_bytes()).await
    }

    /// Sends the bytes as they are, and reads until the server closes the connection.
    pub async fn raw(&self, request: &[u8]) -> HttpResponse {
        Self::raw_at(self.address, request).await
    }

    async fn raw_at(address: SocketAddr, request: &[u8]) -> HttpResponse {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(request).await.unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        let text = String::from_utf8(bytes).unwrap();
        let (head, body) = text.split_once("\r\n\r\n").expect("a head");
        let mut lines = head.split("\r\n");
        let status = lines.next().unwrap().split(' ').nth(1).unwrap().parse().unwrap();
        let headers = lines.map(|line| {
            let (name, value) = line.split_once(": ").unwrap();
            (name.to_ascii_lowercase(), value.to_owned())
        });
        HttpResponse { status, headers: headers.collect(), body: body.to_owned() }
    }

    pub async fn send(&self, method: &str, target: &str, body: impl AsRef<[u8]>) -> HttpResponse {
        let body = body.as_ref();
        let length = body.len();
        let head = format!(
            "{method} {target} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
        );
        self.raw(&[head.as_bytes(), body].concat()).await
    }

    pub async fn get(&self, target: &str) -> HttpResponse {
        self.send("GET", target, "").await
    }

    pub async fn put(&self, target: &str, body: impl ToString) -> HttpResponse {
        self.send("PUT", target, &body.to_string()).await
    }
}
