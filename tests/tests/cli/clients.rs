//! Published clients of Consul's HTTP API work with our agent as their documentation says.

use std::{
    collections::BTreeSet,
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result,
    browser::{Browser, register, with_ui},
    clients,
    cluster::{Agent, Cluster},
    http::{Client, list, text},
    peers::root,
    ports::Network,
    process::Process,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// The scripts take a few seconds, the tests of tooz 50 s, and Prometheus adds new targets every 5 s. The limit is
/// higher, because the machine may also be compiling.
const LIMIT: Duration = Duration::from_secs(240);

/// A cluster of one server with ACLs, in which requests without a token are allowed.
fn server() -> Result<Agent> {
    let settings = json!({
        "acl": { "enabled": true, "default_policy": "allow" },
        "telemetry": { "prometheus_retention_time": "1m" },
    });
    Cluster::plain().settings(settings).start_server()
}

/// Runs a script, which fails at the first answer that is not as documented.
fn run(mut script: Command) -> Result<()> {
    let (agent, folder) = (server()?, tempfile::tempdir()?);
    let address = agent.http.address();
    script.env("CONSUL_HTTP_ADDR", address.to_string()).env("TOOZ_TEST_URL", format!("consul://{address}"));
    // Requests to loopback addresses must not go to the user's proxy.
    script.env("no_proxy", "*").env_remove("CONSUL_HTTP_TOKEN").env_remove("CONSUL_HTTP_SSL");
    // What Ansible stores for its user must not change the next test.
    script.env("ANSIBLE_HOME", folder.path()).env("ANSIBLE_REMOTE_TEMP", folder.path());
    let mut process = Process::start("the client's script", script, &folder.path().join("log"))?;
    let status = process.wait(LIMIT)?;
    wait::check(status.success(), || format!("{status}:\n{}", process.log()))
}

#[test]
fn py_consul_works_as_documented() {
    let library = clients::get("py-consul").unwrap();
    let mut python = Command::new("python3");
    python.args(["-c", include_str!("../../clients/py_consul.py")]).env("PYTHONPATH", library);
    run(python).unwrap();
}

#[test]
fn npm_consul_works_as_documented() {
    let folder = clients::get("consul").unwrap();
    let mut node = Command::new("node");
    // Without a file for the script, node searches for libraries in the working directory.
    node.args(["--input-type=module", "--eval", include_str!("../../clients/consul.mjs")]).current_dir(folder);
    run(node).unwrap();
}

/// Its own tests need members, groups, elections and locks, in a few dozen combinations.
#[test]
fn tooz_passes_its_own_tests() {
    let (tooz, library) = (clients::get("tooz").unwrap(), clients::get("py-consul").unwrap());
    let mut python = Command::new("python3");
    python.args(["-m", "unittest", "tooz.tests.test_coordination"]).env("PYTHONPATH", search_path(&[tooz, library]));
    run(python).unwrap();
}

#[test]
fn ansible_describes_services_keys_and_rights() {
    let (ansible, library) = (clients::get("ansible").unwrap(), clients::get("py-consul").unwrap());
    let mut playbook = Command::new("python3");
    playbook.args(["-m", "ansible", "playbook", "--connection=local", "-e", "ansible_python_interpreter=python3"]);
    playbook.arg(root().join("tests/clients/ansible.yml")).env("ANSIBLE_COLLECTIONS_PATH", &ansible);
    playbook.env("PYTHONPATH", search_path(&[ansible, library])).env("LC_ALL", "C.UTF-8");
    run(playbook).unwrap();
}

fn search_path(folders: &[PathBuf]) -> std::ffi::OsString {
    std::env::join_paths(folders).expect("these folders have no colon")
}

/// Traefik routes requests by the tags of healthy services, and by keys. Here all of them go to the agent itself.
#[test]
fn traefik_follows_services_and_keys() -> Result<()> {
    let programs = clients::get("traefik")?;
    let (agent, folder) = (server()?, tempfile::tempdir()?);
    let (api, network) = (agent.http.address(), Network::free()?);
    let address = SocketAddr::new(network.address(1), network.ports.http);
    let mut command = Command::new(programs.join("bin/traefik"));
    command.args(["--global.checknewversion=false", "--global.sendanonymoususage=false", "--providers.consul=true"]);
    command.args(["--providers.consulcatalog.watch=true", "--providers.consulcatalog.exposedbydefault=false"]);
    command.arg(format!("--providers.consulcatalog.endpoint.address={api}"));
    command.arg(format!("--providers.consul.endpoints={api}")).arg(format!("--entrypoints.web.address={address}"));
    let mut running = Process::start("traefik", command, &folder.path().join("log"))?;
    let traefik = Client::new(address);
    let mut answers = |path: &str, status: u16| {
        wait::until(&format!("the status {status} of {path}"), LIMIT, || {
            running.check_running()?;
            let answer = traefik.ask(path)?;
            wait::check(answer.status == status, || format!("{answer:?}"))
        })
    };

    let service = json!({
        "Name": "api", "Address": api.ip(), "Port": api.port(),
        "Tags": ["traefik.enable=true", "traefik.http.routers.leader.rule=Path(`/v1/status/leader`)"],
        "Check": { "CheckID": "up", "TTL": "600s", "Status": "passing" },
    });
    agent.http.put("/v1/agent/service/register", &service.to_string())?;
    answers("/v1/status/leader", 200)?;
    agent.http.put("/v1/agent/check/fail/up", "")?;
    answers("/v1/status/leader", 404)?;
    agent.http.put("/v1/agent/check/pass/up", "")?;
    answers("/v1/status/leader", 200)?;

    let set = |key: &str, value: &str| agent.http.put(&format!("/v1/kv/traefik/http/{key}"), value);
    set("services/agent/loadBalancer/servers/0/url", &format!("http://{api}/"))?;
    set("routers/peers/service", "agent")?;
    set("routers/peers/rule", "Path(`/v1/status/peers`)")?;
    answers("/v1/status/peers", 200)?;
    set("routers/peers/rule", "Path(`/v1/agent/members`)")?;
    answers("/v1/agent/members", 200)?;
    answers("/v1/status/peers", 404)
}

/// Copies the web UI that is part of Consul's program, as a user would who wants to keep it.
fn copy_ui(target: &Path) -> Result<()> {
    let consul = with_ui().program(Program::Consul).start_server()?;
    let page = String::from_utf8(consul.http.get_bytes("/ui/")?)?;
    let files: BTreeSet<&str> = page.split(['"', '\'']).filter(|text| text.starts_with("/ui/assets/")).collect();
    wait::check(files.len() > 5, || page.clone())?;
    for file in files {
        let path = target.join(file.trim_start_matches("/ui/"));
        fs::create_dir_all(path.parent().ok_or("a file without a folder")?)?;
        fs::write(path, consul.http.get_bytes(file)?)?;
    }
    Ok(fs::write(target.join("index.html"), page)?)
}

#[test]
fn consuls_web_ui_works_in_ui_dir() -> Result<()> {
    let folder = tempfile::tempdir()?;
    copy_ui(folder.path())?;
    let agent = Cluster::plain().settings(json!({ "ui": false, "ui_dir": folder.path() })).start_server()?;
    register(&agent.http, "n1", "passing", "all is well")?;
    agent.http.put("/v1/kv/app/config", "x")?;
    let browser = Browser::start()?;
    for (path, texts) in [
        ("services", ["consul", "web"]),
        ("services/web", ["web-1", "n1"]),
        ("nodes", ["n1", "10.0.0.1"]),
        ("nodes/n1", ["HTTP check", "all is well"]),
        ("kv/app/", ["app", "config"]),
        ("intentions", ["Intentions", "Create"]),
    ] {
        browser.sees_at(&agent.http, &format!("/ui/dc1/{path}"), &texts)?;
    }
    // The page follows changes with blocking reads.
    browser.sees_at(&agent.http, "/ui/dc1/nodes", &["n1"])?;
    register(&agent.http, "n2", "critical", "it is broken")?;
    browser.sees(&["n1", "n2"])
}

/// The discovered labels of the targets that Prometheus scrapes without an error, by service id.
fn scraped(prometheus: &Client) -> Result<Vec<Value>> {
    let targets = prometheus.get("/api/v1/targets?state=active")?;
    let targets = list(&targets["data"]["activeTargets"]);
    wait::check(targets.iter().all(|target| text(target, "health") == "up"), || format!("{targets:?}"))?;
    let mut labels: Vec<Value> = targets.iter().map(|target| target["discoveredLabels"].clone()).collect();
    labels.sort_by_key(|labels| text(labels, "__meta_consul_service_id").to_owned());
    Ok(labels)
}

fn scrapes(prometheus: &Client, ids: &[&str]) -> Result<Vec<Value>> {
    wait::until(&format!("targets {ids:?}"), LIMIT, || {
        let labels = scraped(prometheus)?;
        let found: Vec<&str> = labels.iter().map(|labels| text(labels, "__meta_consul_service_id")).collect();
        wait::check(found == ids, || format!("{found:?}")).map(|()| labels.clone())
    })
}

/// All services of this cluster have the address of the agent's own metrics, so that every target answers.
#[test]
fn prometheus_scrapes_what_the_catalog_lists() {
    let programs = clients::get("prometheus").unwrap();
    let agent = server().unwrap();
    let (api, network) = (agent.http.address(), Network::free().unwrap());
    let register = |id: &str, tags: &[&str]| {
        let service = json!({ "Name": "lictor", "ID": id, "Address": api.ip(), "Port": api.port(), "Tags": tags,
            "Meta": { "version": "2", "team-name": "core" } });
        agent.http.put("/v1/agent/service/register", &service.to_string()).unwrap();
    };
    register("one", &["eu", "metrics"]);
    register("three", &["eu"]);

    let folder = tempfile::tempdir().unwrap();
    let settings = folder.path().join("prometheus.yml");
    // Every JSON document is also valid YAML.
    let scrape = json!({
        "job_name": "consul",
        "scrape_interval": "1s",
        "metrics_path": "/v1/agent/metrics",
        "params": { "format": ["prometheus"] },
        "consul_sd_configs": [{ "server": api, "refresh_interval": "1s" }],
        "relabel_configs": [
            { "source_labels": ["__meta_consul_tags"], "regex": ".*,metrics,.*", "action": "keep" },
            { "source_labels": ["__meta_consul_service_id"], "target_label": "instance" },
        ],
    });
    fs::write(&settings, json!({ "scrape_configs": [scrape] }).to_string()).unwrap();
    let address = SocketAddr::new(network.address(1), network.ports.http);
    let mut command = Command::new(programs.join("prometheus"));
    command.arg(format!("--config.file={}", settings.display())).arg(format!("--web.listen-address={address}"));
    command.arg(format!("--storage.tsdb.path={}", folder.path().join("data").display()));
    let _running = Process::start("prometheus", command, &folder.path().join("log")).unwrap();
    let prometheus = Client::new(address);

    let labels = &scrapes(&prometheus, &["one"]).unwrap()[0];
    let (ip, port) = (api.ip().to_string(), api.port().to_string());
    for (label, value) in [
        ("__address__", api.to_string().as_str()),
        ("__meta_consul_address", &ip),
        ("__meta_consul_dc", "dc1"),
        ("__meta_consul_node", &agent.name),
        ("__meta_consul_service", "lictor"),
        ("__meta_consul_service_address", &ip),
        ("__meta_consul_service_metadata_team_name", "core"),
        ("__meta_consul_service_metadata_version", "2"),
        ("__meta_consul_service_port", &port),
        ("__meta_consul_tagged_address_lan", &ip),
        ("__meta_consul_tags", ",eu,metrics,"),
    ] {
        assert_eq!(text(labels, label), value, "{label} in {labels}");
    }
    register("two", &["metrics"]);
    scrapes(&prometheus, &["one", "two"]).unwrap();
    agent.http.put("/v1/agent/service/deregister/one", "").unwrap();
    scrapes(&prometheus, &["two"]).unwrap();
}
