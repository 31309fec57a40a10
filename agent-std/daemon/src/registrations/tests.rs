//! Tests with complete agents. Each of them has its own core, and is alone on loopback sockets.

use std::{net::SocketAddr, path::Path};

use agent_api::http::local::LocalAgent as _;
use agent_config::{
    Settings,
    definition::{RawCheck, RawService},
    load::{Format, Loaded, Sources, parse, read_all},
};
use agent_core::wire::push_pull::Clocks;
use agent_rpc::{Client, Pool, Rpc};
use serde_json::{Value, json};
use tokio::{sync::watch, time::timeout};

use super::*;
use crate::{
    SettingsReader,
    driver::{self, AgentKind, Host, PlainDial, Scripts},
    lan::{Core, drive},
    ports::gossip_sockets,
    recursors,
};

mod sidecars;

const TIMEOUT: Duration = Duration::from_secs(20);

fn config(folder: &Path, settings: Value) -> Settings {
    let mut all = json!({ "node_name": "n", "bind_addr": "127.0.0.1", "data_dir": folder });
    for (key, value) in settings.as_object().unwrap() {
        all[key] = value.clone();
    }
    let value = parse(all.to_string().as_bytes(), Format::Json).unwrap();
    Settings::resolve(Loaded::from_json(value).unwrap(), false).unwrap()
}

/// Starts an agent that has registered everything in `config`. When it reloads its configuration, it reads `next`.
async fn start(config: &Settings, next: &Settings) -> Local {
    start_with(config.clone(), next.clone()).await
}

async fn start_with(config: Settings, next: Settings) -> Local {
    let config = Arc::new(config);
    let (handle, inbox) = driver::channel::<AgentKind>();
    let scripts = Scripts::default();
    let host = Host { dial: Arc::new(PlainDial), scripts: scripts.clone() };
    let sockets = gossip_sockets(config.serf_lan, 0).await.unwrap();
    let core = Core::new(&config, "adf4238a-882b-9ddc-4a9d-5b6758e4159e", Clocks::default()).unwrap();
    tokio::spawn(drive(core, [7; 32], sockets, host, inbox));
    let (_, servers) = watch::channel(Vec::new());
    let rpc = Rpc::new(Arc::new(Client::new(Pool::secured(config.bind_addr, <_>::default()), servers)));
    let read: SettingsReader = Arc::new(move || Ok((next.clone(), Vec::new())));
    let local = Local::new(handle, None, scripts, rpc, config, read, Arc::new(|_| {}));
    local.register_all().await;
    local
}

fn service(value: Value) -> Service {
    serde_json::from_value::<RawService>(value).unwrap().resolve().unwrap()
}

fn check(value: Value) -> Check {
    serde_json::from_value::<RawCheck>(value).unwrap().resolve(None, None).unwrap()
}

async fn check_ids(local: &Local) -> Vec<String> {
    local.checks().await.into_keys().collect()
}

#[tokio::test]
async fn registrations_over_http_survive_a_restart() {
    let folder = tempfile::tempdir().unwrap();
    let own = config(folder.path(), json!({ "services": [{ "name": "own", "port": 1 }] }));
    let first = start(&own, &own).await;
    let web = json!({ "name": "web", "checks": [{ "id": "told", "ttl": "1h" }, { "id": "silent", "ttl": "1h" }] });
    first.register_service(service(web), false).await.unwrap();
    first.register_service(service(json!({ "name": "own", "port": 2 })), false).await.unwrap();
    first.register_service(service(json!({ "name": "gone", "check": { "ttl": "1h" } })), false).await.unwrap();
    let maintenance =
        Check { kind: CheckKind::Maintenance, ..check(json!({ "name": "m", "service_id": "own", "ttl": "1s" })) };
    first.register_check(maintenance).await.unwrap();
    first.update_ttl("told".into(), Health::Passing, "fine".into()).await.unwrap();
    first.deregister_service("gone".into()).await.unwrap();

    let second = start(&own, &own).await;
    let services = second.services().await;
    assert_eq!(services.keys().collect::<Vec<_>>(), ["own", "web"]);
    assert_eq!(services["own"].port, 1, "the configuration wins");
    let checks = second.checks().await;
    let seen = checks.values().map(|check| (check.check_id.as_str(), check.status.as_str(), check.output.as_str()));
    assert_eq!(
        seen.collect::<Vec<_>>(),
        [("m", "critical", ""), ("silent", "critical", ""), ("told", "passing", "fine")]
    );
    assert_eq!(checks["m"].kind, "maintenance");
}

#[tokio::test]
async fn a_restored_report_ends_at_its_deadline_unless_it_is_renewed() {
    let folder = tempfile::tempdir().unwrap();
    let reports = [("renewed", 0), ("valid", 600), ("overdue", 0), ("soon", 3)];
    let checks = reports.map(|(name, _)| json!({ "name": name, "ttl": "1h", "status": "passing" }));
    let own = config(folder.path(), json!({ "checks": checks }));
    let local = start(&own, &own).await;
    for (name, left) in reports {
        let report = persisted::Report::new(name.into(), Health::Passing, String::new(), Duration::from_secs(left));
        local.restore_report(report, Duration::ZERO).await;
    }
    local.update_ttl("renewed".into(), Health::Passing, String::new()).await.unwrap();
    let expiry = async {
        while local.checks().await["soon"].output != "TTL expired" {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, expiry).await.unwrap();
    let checks = local.checks().await;
    assert_eq!(reports.map(|(name, _)| &*checks[name].status), ["passing", "passing", "critical", "critical"]);
}

/// A service must not vanish until its check has run again.
#[tokio::test]
async fn checks_keep_their_result_over_a_short_restart() {
    let folder = tempfile::tempdir().unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let target = listener.local_addr().unwrap().to_string();
    let with = |interval: &str| {
        let check = json!({ "id": "door", "tcp": target, "interval": interval });
        config(folder.path(), json!({ "services": [{ "name": "web", "check": check }] }))
    };
    let status = async |local: &Local| local.checks().await["door"].status.clone();
    let (changed, seldom) = (with("2h"), with("1h"));
    let first = start(&seldom, &seldom).await;
    timeout(TIMEOUT, async {
        while status(&first).await != "passing" {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await
    .expect("a check without a result runs at once");
    // From now on, only a kept result passes.
    drop(listener);
    first.keep_results().await;
    assert_eq!(status(&start(&changed, &changed).await).await, "critical", "the definition has changed");
    first.keep_results().await;
    assert_eq!(status(&start(&seldom, &seldom).await).await, "passing");
    assert_eq!(status(&start(&seldom, &seldom).await).await, "critical", "the file counts only once");
}

#[tokio::test]
async fn a_check_from_a_file_may_belong_to_a_service_from_http() {
    let folder = tempfile::tempdir().unwrap();
    let none = config(folder.path(), json!({}));
    start(&none, &none).await.register_service(service(json!({ "name": "web" })), false).await.unwrap();
    let filed = config(folder.path(), json!({ "checks": [{ "name": "extra", "service_id": "web", "ttl": "1h" }] }));
    let second = start(&filed, &filed).await;
    second.update_ttl("extra".into(), Health::Passing, "fine".into()).await.unwrap();
    let third = start(&filed, &filed).await;
    assert_eq!(third.checks().await["extra"].output, "fine");
}

#[tokio::test]
async fn an_alias_of_nothing_is_critical() {
    let folder = tempfile::tempdir().unwrap();
    let alias = json!({ "id": "alias", "alias_service": "db" });
    let own = config(folder.path(), json!({ "services": [{ "name": "proxy", "check": alias }] }));
    let local = start(&own, &own).await;
    let says = async |status: &str, output: &str| {
        for _ in 0..500 {
            let check = local.checks().await.remove("alias").unwrap();
            if (check.status.as_str(), check.output.as_str()) == (status, output) {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        panic!("{:?}", local.checks().await);
    };
    says("critical", "Service db could not be found on node n").await;
    local.register_service(service(json!({ "name": "db" })), false).await.unwrap();
    says("passing", "No checks found.").await;
}

#[tokio::test]
async fn a_reload_removes_only_checks_that_are_gone_from_the_files() {
    let folder = tempfile::tempdir().unwrap();
    let settings = |port: u16, checks: &[&str], ttl: &str| {
        let checks: Vec<Value> = checks.iter().map(|id| json!({ "id": id, "ttl": "1h" })).collect();
        config(
            folder.path(),
            json!({
                "services": [{ "name": "web", "port": port, "checks": checks }],
                "checks": [{ "name": "apart", "service_id": "web", "ttl": "1h" }],
                "dns_config": { "node_ttl": ttl },
            }),
        )
    };
    let local = start(&settings(1, &["stays", "goes"], "0s"), &settings(2, &["stays"], "7s")).await;
    local.register_check(check(json!({ "name": "http", "service_id": "web", "ttl": "1h" }))).await.unwrap();
    let dns = local.dns_settings();
    assert_eq!((check_ids(&local).await.len(), dns.borrow().rules.node_ttl.as_secs()), (4, 0));
    local.reload().await.unwrap();
    assert_eq!(check_ids(&local).await, ["apart", "http", "stays"]);
    assert_eq!((local.services().await["web"].port, dns.borrow().rules.node_ttl.as_secs()), (2, 7));
}

#[tokio::test]
async fn a_reload_decides_which_recursors_are_asked() {
    let folder = tempfile::tempdir().unwrap();
    let settings = |recursor: &str| {
        let keys =
            json!({ "node_name": "n", "bind_addr": "127.0.0.1", "data_dir": folder.path(), "recursors": [recursor] });
        Settings::resolve(Loaded::from_json(keys).unwrap(), false).unwrap()
    };
    let found = vec![SocketAddr::from(([10, 0, 0, 1], 53))];
    let local = start_with(settings("dns.example.com"), settings("dns.example.com")).await;
    local.use_recursors(found.clone());
    local.reload().await.unwrap();
    assert_eq!(local.dns_settings().borrow().recursors, found, "the name was looked up before");

    let local = Arc::new(start_with(settings("10.0.0.2"), settings("10.0.0.2")).await);
    // A lookup for earlier settings has ended after the reload.
    local.use_recursors(found);
    let mut dns = local.dns_settings();
    let following = tokio::spawn(recursors::follow(local));
    let applied = dns.wait_for(|settings| settings.recursors == [SocketAddr::from(([10, 0, 0, 2], 53))]);
    assert!(timeout(TIMEOUT, applied).await.is_ok_and(|applied| applied.is_ok()));
    following.abort();
}

#[tokio::test]
async fn a_reload_preserves_what_http_has_replaced() {
    for dev in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let settings = json!({
            "services": [{ "name": "web", "port": 1, "checks": [{ "id": "old", "ttl": "1h" }] }],
            "checks": [{ "name": "disk", "ttl": "1h" }],
        });
        let filed = Settings { dev, ..config(folder.path(), settings) };
        let none = config(folder.path(), json!({}));
        let local = start(&filed, &none).await;
        local.register_service(service(json!({ "name": "web", "port": 2 })), false).await.unwrap();
        local.register_check(check(json!({ "name": "disk", "ttl": "2h" }))).await.unwrap();
        local.reload().await.unwrap();
        assert_eq!((local.services().await["web"].port, check_ids(&local).await), (2, vec!["disk".to_owned()]));
        assert_eq!(
            PersistedRegistrations::new(&filed).load().len(),
            if dev { 0 } else { 2 },
            "a restart brings them back"
        );
        local.apply_definitions(&filed).await.unwrap();
        assert_eq!((local.services().await["web"].port, check_ids(&local).await.len()), (1, 2), "files win");
        assert!(PersistedRegistrations::new(&filed).load().is_empty());
    }
}

#[tokio::test]
async fn a_reload_brings_back_what_was_deregistered() {
    let folder = tempfile::tempdir().unwrap();
    let settings = json!({
        "services": [{ "name": "web", "checks": [{ "id": "own", "ttl": "1h" }] }],
        "checks": [{ "name": "apart", "service_id": "web", "ttl": "1h" }, { "name": "node", "ttl": "1h" }],
    });
    let own = config(folder.path(), settings);
    let local = start(&own, &own).await;
    local.update_ttl("node".into(), Health::Passing, "fine".into()).await.unwrap();
    local.deregister_service("web".into()).await.unwrap();
    assert_eq!(check_ids(&local).await, ["node"]);
    local.reload().await.unwrap();
    assert_eq!(check_ids(&local).await, ["apart", "node", "own"]);
    assert_eq!(local.checks().await["node"].status, "passing", "what is as before keeps its state");
}

#[tokio::test]
async fn a_reload_applies_the_valid_definitions() {
    let folder = tempfile::tempdir().unwrap();
    let good = config(folder.path(), json!({ "services": [{ "name": "db" }, { "name": "web", "port": 1 }] }));
    let bad = json!({
        "services": [{ "name": "ghost" }, { "name": "web", "port": 2 }],
        "checks": [{ "name": "lost", "service_id": "nowhere", "ttl": "1h" }, { "name": "node", "ttl": "1h" }],
    });
    let local = start(&good, &config(folder.path(), bad)).await;
    assert!(local.reload().await.unwrap_err().to_string().contains("nowhere"));
    let services = local.services().await;
    assert_eq!(services.keys().collect::<Vec<_>>(), ["ghost", "web"]);
    assert_eq!((services["web"].port, check_ids(&local).await), (2, vec!["node".to_owned()]));
    local.apply_definitions(&good).await.unwrap();
    assert_eq!(local.services().await.keys().collect::<Vec<_>>(), ["db", "web"]);
}

/// Reads settings from a file, including its invalid definitions.
fn written(folder: &Path, definitions: Value) -> Settings {
    let file = folder.join("agent.json");
    let mut all = json!({ "node_name": "n", "bind_addr": "127.0.0.1", "data_dir": folder });
    all["services"] = definitions;
    std::fs::write(&file, all.to_string()).unwrap();
    let written = read_all(&Sources { paths: vec![file], ..Sources::default() }).unwrap();
    Settings::resolve(written, false).unwrap()
}

#[tokio::test]
async fn invalid_definitions_are_left_out_and_a_reload_preserves_the_old_ones() {
    let folder = tempfile::tempdir().unwrap();
    let web = |ttl: &str| json!({ "name": "web", "check": { "ttl": ttl } });
    let first = written(folder.path(), json!([web("1h"), { "name": "db" }, { "name": "bad", "port": "1" }]));
    let next = written(folder.path(), json!([web("one hour"), { "name": "new" }]));
    assert_eq!((first.definitions.refused.len(), next.definitions.refused.len()), (1, 1));
    let local = start_with(first, next).await;
    assert_eq!(local.services().await.into_keys().collect::<Vec<_>>(), ["db", "web"]);
    assert!(local.reload().await.unwrap_err().to_string().contains("one hour"));
    assert_eq!(local.services().await.into_keys().collect::<Vec<_>>(), ["new", "web"]);
    assert_eq!(check_ids(&local).await, ["service:web"]);
}

#[tokio::test]
async fn checks_from_http_wait_while_the_definition_of_their_service_is_invalid() {
    let folder = tempfile::tempdir().unwrap();
    let good = written(folder.path(), json!([{ "name": "web", "port": 1 }]));
    let bad = written(folder.path(), json!([{ "name": "web", "port": "1" }]));
    let extra = check(json!({ "name": "extra", "service_id": "web", "ttl": "1h" }));
    start_with(good.clone(), good.clone()).await.register_check(extra).await.unwrap();
    let second = start_with(bad, good).await;
    assert!(check_ids(&second).await.is_empty());
    second.reload().await.unwrap();
    assert_eq!(check_ids(&second).await, ["extra"]);
    assert_eq!(PersistedRegistrations::new(&second.config).load().len(), 1, "a restart brings it back");
}

#[tokio::test]
async fn a_change_that_a_restart_would_undo_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let own = config(folder.path(), json!({}));
    let local = start(&own, &own).await;
    local.register_check(check(json!({ "name": "job", "ttl": "1h" }))).await.unwrap();
    let report = |health| local.update_ttl("job".to_owned(), health, String::new());
    report(Health::Passing).await.unwrap();
    // Unlike missing rights, a folder in place of a file also stops root.
    for file in std::fs::read_dir(folder.path().join("registered")).unwrap().collect::<Vec<_>>() {
        let path = file.unwrap().path();
        std::fs::remove_file(&path).unwrap();
        std::fs::create_dir(&path).unwrap();
    }
    report(Health::Passing).await.unwrap();
    let error = report(Health::Critical).await.unwrap_err().to_string();
    assert!(error.contains("the report for \"job\" is only valid until the agent stops"), "{error}");
    for _repeated in [false, true] {
        let error = local.deregister_check("job".to_owned()).await.unwrap_err().to_string();
        assert!(error.contains("\"job\" is deregistered, but a restart brings it back"), "{error}");
    }
}

#[tokio::test]
async fn a_check_that_waits_for_its_service_can_be_deregistered() {
    let folder = tempfile::tempdir().unwrap();
    let good = written(folder.path(), json!([{ "name": "web", "port": 1 }]));
    let bad = written(folder.path(), json!([{ "name": "web", "port": "1" }]));
    for with_service in [false, true] {
        let extra = check(json!({ "name": "extra", "service_id": "web", "ttl": "1h" }));
        start_with(good.clone(), good.clone()).await.register_check(extra).await.unwrap();
        let second = start_with(bad.clone(), good.clone()).await;
        match with_service {
            true => second.deregister_service("web".into()).await.unwrap(),
            false => second.deregister_check("extra".into()).await.unwrap(),
        }
        second.reload().await.unwrap();
        assert!(check_ids(&second).await.is_empty(), "{with_service}");
    }
}

#[tokio::test]
async fn a_check_that_cannot_run_is_critical_and_says_why() {
    let folder = tempfile::tempdir().unwrap();
    let none = config(folder.path(), json!({}));
    let local = start(&none, &none).await;
    let udp = json!({ "id": "a", "name": "a", "udp": "nowhere", "interval": "1h", "status": "passing" });
    local.register_service(service(json!({ "name": "web", "check": udp })), false).await.unwrap();
    local.register_check(check(json!({ "name": "b", "http": "nowhere", "interval": "1h" }))).await.unwrap();
    let checks = local.checks().await;
    let seen = |id: &str| (checks[id].status.as_str(), checks[id].kind.as_str(), checks[id].output.as_str());
    assert_eq!(
        seen("a"),
        ("critical", "udp", "This check cannot run: its address \"nowhere\" is not of the form host:port")
    );
    assert_eq!(seen("b"), {
        ("critical", "http", "This check cannot run: its URL \"nowhere\" has no scheme: begin it with http://")
    });
    assert_eq!(checks["a"].service_id, "web");
    // After a restart, the check is the same as before, and can be replaced by one that runs.
    let second = start(&none, &none).await;
    assert_eq!(second.checks().await["a"].output, checks["a"].output);
    second.register_check(check(json!({ "name": "b", "ttl": "1h" }))).await.unwrap();
    second.update_ttl("b".into(), Health::Passing, "fine".into()).await.unwrap();
    assert_eq!(second.checks().await["b"].status, "passing");
}

#[tokio::test]
async fn a_refused_registration_leaves_the_job_of_the_check() {
    let folder = tempfile::tempdir().unwrap();
    let own = config(folder.path(), json!({}));
    let local = start(&own, &own).await;
    let alias = |service: &str| check(json!({ "name": "a", "alias_service": "db", "service_id": service }));
    let jobs = || (local.shared.keys.lock().unwrap()["a"], format!("{:?}", local.scripts));
    local.register_check(alias("")).await.unwrap();
    assert!(jobs().0 == 1 && jobs().1.contains("{1: (Look,"), "{:?}", jobs());
    local.register_check(alias("nowhere")).await.unwrap_err();
    // This ID is reserved for servers.
    let reserved = Service { checks: vec![alias("consul")], ..service(json!({ "name": "consul" })) };
    local.register_service(reserved, false).await.unwrap_err();
    assert!(jobs().0 == 1 && jobs().1.contains("{1: (Look,"), "{:?}", jobs());
    local.register_check(alias("")).await.unwrap();
    assert!(jobs().0 == 4 && jobs().1.contains("{4: (Look,"), "{:?}", jobs());
}

#[tokio::test]
async fn scripts_in_files_run_only_if_the_start_allowed_them() {
    let folder = tempfile::tempdir().unwrap();
    let disk = json!({ "name": "disk", "args": ["true"], "interval": "1s", "status": "passing" });
    let (off, on) = (json!({ "check": disk }), json!({ "check": disk, "enable_local_script_checks": true }));
    let local = start(&config(folder.path(), off), &config(folder.path(), on.clone())).await;
    let disk = async |local: &Local| local.checks().await.remove("disk").unwrap();
    local.reload().await.unwrap();
    let check = disk(&local).await;
    assert!(check.status == "critical" && check.output.starts_with("Scripts are disabled on this agent"), "{check:?}");
    let on = config(folder.path(), on);
    assert_ne!(disk(&start(&on, &on).await).await.output, check.output);
}

#[tokio::test]
async fn nothing_is_left_of_a_service_that_the_core_removes() {
    let folder = tempfile::tempdir().unwrap();
    let own = config(folder.path(), json!({}));
    let local = start(&own, &own).await;
    let web = json!({ "name": "web", "check": { "alias_service": "db" } });
    local.register_service(service(web), false).await.unwrap();
    assert_eq!(local.shared.keys.lock().unwrap().len(), 1);
    // Only the core accepts less than a minute.
    let add = |agent: &mut Agent<'_>, now| {
        let second = agent_core::time::Duration::from_secs(1);
        let ttl = agent_core::local::CheckDef::ttl("silent", second);
        let def = agent_core::local::CheckDef { service_id: "web", deregister_critical_after: second, ..ttl };
        agent.command(now, Command::RegisterCheck(&def)).map(drop)
    };
    local.command(add).await.unwrap().unwrap();
    let forgotten = async {
        while !local.shared.keys.lock().unwrap().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(TIMEOUT, forgotten).await.expect("its job is forgotten");
    // Once we get the lock, the files have been cleaned up, too.
    drop(local.shared.persisted.lock().await);
    assert!(PersistedRegistrations::new(&own).load().is_empty());
}

#[test]
fn deregistration_takes_at_least_a_minute() {
    let after = |text: &str| {
        let mut check = check(json!({ "name": "a", "ttl": "5s", "deregister_critical_service_after": text }));
        raise_deregister_time(&mut check);
        check.deregister_critical_after.as_secs()
    };
    assert_eq!(["", "0s", "10s", "90s"].map(after), [0, 0, 60, 90]);
}
