//! Tests of watches from the configuration to their handlers, with the store of a single server.

use std::{path::Path, time::Duration};

use agent_api::http::local::{Answers, Itself, LocalAgent, LocalError, Member, Question, REMOTE_EXEC_EVENT, UserEvent};
use agent_base::{
    BoxFuture,
    model::{ByteString, DirEntriesReply, Empty, HealthCheck, KeyringRequest, KeyringResponse, Map, NodeService},
};
use agent_config::{
    RawWatch, Settings,
    definition::{Check, Service},
    load::Loaded,
};
use agent_core::checks::Health;
use agent_rpc::Rpc;
use agent_server::fake_consensus;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

type Done<'a> = BoxFuture<'a, Result<(), LocalError>>;

/// An agent that has received two events, one of them for `exec`, and does nothing.
struct Idle(watch::Sender<u64>);

fn ready<'a, T: Send + 'a>(value: T) -> BoxFuture<'a, T> {
    Box::pin(std::future::ready(value))
}

impl LocalAgent for Idle {
    fn itself(&self) -> BoxFuture<'_, Itself> {
        ready(<_>::default())
    }
    fn members(&self, _: bool) -> BoxFuture<'_, Vec<Member>> {
        ready(<_>::default())
    }
    fn services(&self) -> BoxFuture<'_, Map<NodeService>> {
        ready(<_>::default())
    }
    fn checks(&self) -> BoxFuture<'_, Map<HealthCheck>> {
        ready(<_>::default())
    }
    fn service(&self, _: String) -> BoxFuture<'_, Option<NodeService>> {
        ready(None)
    }
    fn instances(&self, _: String) -> BoxFuture<'_, Vec<NodeService>> {
        ready(<_>::default())
    }
    fn check(&self, _: String) -> BoxFuture<'_, Option<HealthCheck>> {
        ready(None)
    }
    fn checks_for(&self, _: String) -> BoxFuture<'_, Vec<HealthCheck>> {
        ready(<_>::default())
    }
    fn events(&self) -> BoxFuture<'_, Vec<UserEvent>> {
        let event = |id: &str, name: &str| UserEvent { id: id.into(), name: name.into(), ..<_>::default() };
        ready(vec![event("ca5c73a3-b745-b212-ab23-4428ac6aa8cc", "deploy"), event("1", REMOTE_EXEC_EVENT)])
    }
    fn changes(&self) -> watch::Receiver<u64> {
        self.0.subscribe()
    }
    fn register_service(&self, _: Service, _: bool) -> Done<'_> {
        ready(Ok(()))
    }
    fn deregister_service(&self, _: String) -> Done<'_> {
        ready(Ok(()))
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

    fn register_check(&self, _: Check) -> Done<'_> {
        ready(Ok(()))
    }
    fn deregister_check(&self, _: String) -> Done<'_> {
        ready(Ok(()))
    }
    fn update_ttl(&self, _: String, _: Health, _: String) -> Done<'_> {
        ready(Ok(()))
    }
    fn join(&self, _: String, _: bool) -> Done<'_> {
        ready(Ok(()))
    }
    fn leave(&self) -> Done<'_> {
        ready(Ok(()))
    }
    fn force_leave(&self, _: String, _: bool) -> Done<'_> {
        ready(Ok(()))
    }
    fn reload(&self) -> Done<'_> {
        ready(Ok(()))
    }
    fn keyring(&self, _: KeyringRequest) -> BoxFuture<'_, KeyringResponse> {
        ready(<_>::default())
    }
    fn ask(&self, _: Question) -> BoxFuture<'_, Result<Answers, LocalError>> {
        ready(Ok(<_>::default()))
    }
    fn fire(&self, _: UserEvent, _: String, _: String) -> Done<'_> {
        ready(Ok(()))
    }
}

fn settings(watches: Vec<RawWatch>) -> Arc<Settings> {
    let written = json!({"node_name": "n1", "data_dir": "/nonexistent", "bind_addr": "127.0.0.1"});
    let mut settings = Settings::resolve(Loaded::from_json(written).unwrap(), false).unwrap();
    settings.watches = watches;
    Arc::new(settings)
}

fn api() -> Api {
    agent_api::testing::api(Rpc::new(fake_consensus::server().0), Arc::new(Idle(watch::Sender::new(0))), json!({}))
}

async fn call<T: DeserializeOwned + 'static>(api: &Api, method: &'static str, args: Value) -> T {
    api.rpc.call(method, &args).await.unwrap()
}

async fn put(api: &Api, key: &str, value: &str) {
    let args = json!({"Datacenter": "dc1", "Op": "set", "DirEnt": {"Key": key, "Value": value}});
    let _: bool = call(api, "KVS.Apply", args).await;
}

fn watch_of(written: Value) -> RawWatch {
    serde_json::from_value(written).unwrap()
}

/// Waits until a file has a line with `wanted` in it, and returns that line.
async fn line(file: &Path, wanted: &str) -> String {
    let seen = async {
        loop {
            let text = std::fs::read_to_string(file).unwrap_or_default();
            if let Some(line) = text.lines().find(|line| line.contains(wanted)) {
                return line.to_owned();
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), seen).await.unwrap_or_else(|_| panic!("no {wanted} in {file:?}"))
}

#[tokio::test]
async fn handlers_run_from_the_start_and_after_a_reload() {
    let folder = tempfile::tempdir().unwrap();
    let api = api();
    let node = json!({
        "Datacenter": "dc1", "Node": "n1", "Address": "127.0.0.1",
        "Service": {"ID": "web", "Service": "web", "Tags": ["x"], "Port": 80},
        "Check": {"Node": "n1", "CheckID": "c", "Name": "c", "Status": "passing", "ServiceID": "web"}
    });
    let _: Empty = call(&api, "Catalog.Register", node).await;
    let file = |name: &str| folder.path().join(name);
    // Each run writes one line.
    let telling = |name: &str, mut written: Value| {
        written["handler"] = format!("echo \"$CONSUL_INDEX $(cat)\" >> {}", file(name).display()).into();
        watch_of(written)
    };
    let key = telling("key", json!({"type": "key", "key": "a"}));
    let hangs = watch_of(json!({"type": "key", "key": "a", "args": ["sleep", "5"]}));
    let first = vec![
        hangs,
        key.clone(),
        telling("prefix", json!({"type": "keyprefix", "prefix": "a"})),
        telling("services", json!({"type": "services"})),
        telling("nodes", json!({"type": "nodes"})),
        telling("service", json!({"type": "service", "service": "web", "tag": "x", "passingonly": true})),
        telling("checks", json!({"type": "checks", "service": "web"})),
        telling("state", json!({"type": "checks", "state": "critical"})),
        telling("event", json!({"type": "event"})),
    ];
    let current = watch::Sender::new(settings(first));
    let running = tokio::spawn(run(current.subscribe(), api.clone()));
    assert!(line(&file("key"), "null").await.ends_with(" null"));
    assert!(line(&file("services"), "web").await.ends_with(r#" {"web":["x"]}"#));
    for (name, wanted) in [
        ("prefix", "null"),
        ("nodes", r#""Node":"n1""#),
        ("service", r#""Port":80"#),
        ("checks", r#""CheckID":"c""#),
        ("state", "[]"),
        ("event", r#"[{"ID":"ca5c73a3-b745-b212-ab23-4428ac6aa8cc","Name":"deploy","#),
    ] {
        line(&file(name), wanted).await;
    }
    assert!(!std::fs::read_to_string(file("event")).unwrap().contains(REMOTE_EXEC_EVENT));
    put(&api, "a", "one").await;
    line(&file("key"), r#""Key":"a""#).await;
    line(&file("prefix"), r#"[{"Key":"a""#).await;
    current.send_replace(settings(vec![telling("new", json!({"type": "key", "key": "a"})), key]));
    line(&file("new"), r#""Key":"a""#).await;
    put(&api, "a", "two").await;
    line(&file("new"), r#""Value":"dHdv""#).await;
    line(&file("key"), r#""Value":"dHdv""#).await;
    let runs = std::fs::read_to_string(file("key")).unwrap().lines().count();
    assert_eq!(runs, 3, "an unchanged watch goes on where it was");
    running.abort();
}

#[tokio::test]
async fn a_reload_touches_only_what_has_changed() {
    let watch = |key: &str| {
        let written = json!({"type": "key", "key": key, "args": ["true"]});
        Watch::read(&watch_of(written))
    };
    let start = |_: &Watch| tokio::spawn(std::future::pending());
    let ids = |running: &[Running]| running.iter().map(|running| running.task.id()).collect::<Vec<_>>();
    let before = renewed(Vec::new(), vec![watch("a"), watch("b"), watch("b")], start);
    let (a, b) = (ids(&before)[0], ids(&before)[1]);
    let gone = before[2].task.abort_handle();
    let after = renewed(before, vec![watch("b"), watch("c"), watch("a")], start);
    assert_eq!((ids(&after)[0], ids(&after)[2]), (b, a));
    while !gone.is_finished() {
        tokio::task::yield_now().await;
    }
    assert!(after.iter().all(|running| !running.task.is_finished()));
}

/// Runs a job of `exec` on the agent, and checks the keys that the command reads.
#[tokio::test]
async fn a_remote_job_leaves_its_output_and_its_exit_code() {
    let api = api();
    let node = json!({"Datacenter": "dc1", "Node": "n1", "Address": "127.0.0.1"});
    let _: Empty = call(&api, "Catalog.Register", node).await;
    let session = json!({"Datacenter": "dc1", "Op": "create", "Session": {"Node": "n1", "Behavior": "delete"}});
    let session: String = call(&api, "Session.Apply", session).await;
    let job = json!({"Command": "echo hello; exit 3", "Script": null, "Wait": 2_000_000_000_u64});
    put(&api, &format!("_rexec/{session}/job"), &job.to_string()).await;
    let keys = json!({"Prefix": "_rexec", "Session": session});
    remote_exec::carry_out(api.clone(), keys.to_string().as_bytes()).await;
    let args = json!({"Datacenter": "dc1", "Key": format!("_rexec/{session}/n1/")});
    let reply: DirEntriesReply = call(&api, "KVS.List", args).await;
    let written: Vec<(String, Option<ByteString>)> = reply
        .entries
        .unwrap()
        .into_iter()
        .map(|pair| (pair.key.rsplit_once("/n1/").unwrap().1.to_owned(), pair.value.clone()))
        .collect();
    let value = |text: &str| Some(ByteString::from(text));
    let wanted = [("ack", None), ("exit", value("3")), ("out/00000", value("hello\n"))];
    assert_eq!(written, wanted.map(|(name, value)| (name.to_owned(), value)));
}
