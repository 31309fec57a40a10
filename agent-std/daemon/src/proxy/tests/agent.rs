//! An agent in memory, whose answers a test sets.

use std::sync::{Arc, Mutex};

use agent_base::BoxFuture;
use agent_rpc::tls::testing::{MeshAuthority, TRUST_DOMAIN};
use bytes::Bytes;
use hyper::Response;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::proxy::api::{Agent, Request};

pub struct MockAgent {
    pub state: watch::Sender<State>,
    /// The targets of all requests.
    asked: Mutex<Vec<String>>,
}

pub struct State {
    pub index: u64,
    pub authority: MeshAuthority,
    /// Other roots that are trusted, in PEM.
    pub retired: String,
    /// The year in which new leaves end.
    pub leaves_end: i32,
    /// Whether it answers as an agent of Consul does: only the list of intentions blocks.
    pub is_consul: bool,
    /// The caller that is denied.
    pub denied: &'static str,
    /// Whether `authorize` fails.
    pub is_broken: bool,
    /// Whether `authorize` and the leaves do not know the proxy's token.
    pub is_token_deleted: bool,
    /// The ports of the instances of each service.
    pub instances: Vec<u16>,
}

impl MockAgent {
    pub fn new() -> Arc<Self> {
        let state = State {
            index: 1,
            authority: MeshAuthority::new("first"),
            retired: String::new(),
            leaves_end: 2090,
            is_consul: false,
            denied: "nobody",
            is_broken: false,
            is_token_deleted: false,
            instances: Vec::new(),
        };
        Arc::new(MockAgent { state: watch::Sender::new(state), asked: Mutex::default() })
    }

    /// Changes the state, and ends all blocking reads.
    pub fn change(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(|state| {
            change(state);
            state.index += 1;
        });
    }

    /// Changes the state while blocking reads go on.
    pub fn change_silently(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(change);
    }

    /// The number of requests whose target ends like this.
    pub fn count(&self, end: &str) -> usize {
        self.asked.lock().unwrap().iter().filter(|target| target.ends_with(end)).count()
    }

    fn answer(&self, request: &Request) -> Response<Bytes> {
        let state = self.state.borrow();
        let (mut head, path) = (Response::builder(), request.target.split('?').next().unwrap());
        if !(state.is_consul && path.ends_with("/match")) {
            head = head.header("x-consul-index", state.index);
        }
        let instance = |port| json!({"Node": {"Address": "127.0.0.1", "Datacenter": "dc1"}, "Service": {"Port": port}});
        let instances: Value = state.instances.iter().map(instance).collect();
        let body = match path.split('/').skip(2).collect::<Vec<_>>()[..] {
            ["agent", "connect", "ca", "roots"] => {
                let roots = [&state.authority.root, &state.retired].map(|root| json!({"RootCert": root}));
                json!({"TrustDomain": TRUST_DOMAIN, "Roots": roots})
            }
            ["agent", "connect", "authorize"] | ["agent", "connect", "ca", "leaf", _] if state.is_token_deleted => {
                return head.status(403).body("ACL not found".into()).unwrap();
            }
            ["agent", "connect", "ca", "leaf", service] => {
                let (chain, key) = state.authority.leaf(service, state.leaves_end);
                json!({"CertPEM": chain, "PrivateKeyPEM": key})
            }
            ["agent", "connect", "authorize"] if state.is_broken => return head.status(500).body("no".into()).unwrap(),
            ["agent", "connect", "authorize"] => {
                let question: Value = serde_json::from_slice(&request.body).unwrap();
                let is_denied = question["ClientCertURI"].as_str().unwrap().ends_with(state.denied);
                json!({"Authorized": !is_denied, "Reason": "the test says so"})
            }
            ["connect", "intentions", ..] => json!([]),
            ["health", "connect", _] => instances,
            ["query", _, "execute"] => json!({"Service": "db", "Datacenter": "dc1", "Nodes": instances}),
            _ => panic!("{request:?}"),
        };
        head.body(body.to_string().into()).unwrap()
    }
}

impl Agent for MockAgent {
    fn ask<'a>(&'a self, request: &'a Request) -> BoxFuture<'a, Result<Response<Bytes>, String>> {
        Box::pin(async move {
            self.asked.lock().unwrap().push(request.target.clone());
            if let Some((_, rest)) = request.target.split_once("index=") {
                let index: u64 = rest.split('&').next().unwrap().parse().unwrap();
                drop(self.state.subscribe().wait_for(|state| state.index > index).await);
            }
            // Other connections arrive while a real agent answers.
            tokio::task::yield_now().await;
            Ok(self.answer(request))
        })
    }
}
