//! Turns ACLs on in a running cluster, by the steps of `docs/reference/without-setup.md`. Its users notice nothing.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    http::{Client, list, text},
    ports::Network,
    subject::Program,
    wait,
};

/// The secret of the token with all rights. Any UUID is valid.
pub(super) const ROOT: &str = "5f1d7b0e-8c3a-4a7e-9d52-1c6f0a9b3e11";
/// An agent restarts within two seconds, and an election takes no longer. The limit is higher, because the machine may
/// also be compiling.
const RESTART_TIMEOUT: Duration = Duration::from_secs(20);

/// Reads a key again and again until this `Reader` is dropped. Each time it tries several agents, and one answer is
/// enough.
struct Reader {
    token: Arc<Mutex<String>>,
    ends: Arc<AtomicBool>,
    thread: Option<thread::JoinHandle<Duration>>,
}

impl Reader {
    fn start(agents: Vec<Client>) -> Self {
        let (token, ends) = (Arc::<Mutex<String>>::default(), Arc::<AtomicBool>::default());
        let (secret, end) = (token.clone(), ends.clone());
        let thread = thread::spawn(move || {
            let (mut longest, mut last) = (Duration::ZERO, Instant::now());
            while !end.load(Ordering::Relaxed) {
                let path = format!("/v1/kv/app/state?token={}", secret.lock().unwrap_or_else(PoisonError::into_inner));
                if agents.iter().any(|agent| agent.ask(&path).is_ok_and(|answer| answer.status == 200)) {
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                }
                thread::sleep(Duration::from_millis(20));
            }
            longest.max(last.elapsed())
        });
        Reader { token, ends, thread: Some(thread) }
    }

    /// Stops reading, and returns the longest time without an answer.
    fn end(mut self) -> Result<Duration> {
        self.ends.store(true, Ordering::Relaxed);
        self.thread.take().ok_or("it has ended")?.join().map_err(|_| "the reader failed".into())
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Relaxed);
    }
}

/// Restarts an agent with ACLs and this default policy.
fn again(agent: &mut Agent, default_policy: &str) -> Result<()> {
    let file = agent.path("zz-test.json");
    let mut config: Value = serde_json::from_slice(&std::fs::read(&file)?)?;
    config["acl"] = json!({
        "enabled": true, "default_policy": default_policy, "enable_token_persistence": true, "tokens": { "master": ROOT },
    });
    std::fs::write(&file, config.to_string())?;
    agent.terminate()?;
    agent.restart()?;
    agent.ready()
}

/// Creates a token with these rules, and returns its secret.
pub(super) fn token(agent: &Agent, name: &str, rules: &str) -> Result<String> {
    let policy = json!({"Name": name, "Rules": rules});
    agent.http.put(&format!("/v1/acl/policy?token={ROOT}"), &policy.to_string())?;
    let token = json!({"Description": name, "Policies": [{"Name": name}]});
    let made = agent.http.put(&format!("/v1/acl/token?token={ROOT}"), &token.to_string())?;
    Ok(text(&serde_json::from_str(&made.body)?, "SecretID").to_owned())
}

/// Turns ACLs on for three servers and a client, one after the other.
///
/// # Errors
/// When something is not as expected. The message says what.
pub fn come_without_downtime(kind: Program) -> Result<()> {
    let network = Network::free()?;
    // The test limits the time without a leader.
    let stays = json!({"leave_on_terminate": false, "performance": {"raft_multiplier": 1}});
    let mut agents =
        (1..=3).map(|host| Agent::start(network, host, kind, Role::Server(3), &stays)).collect::<Result<Vec<_>>>()?;
    let service = json!({"leave_on_terminate": false, "services": [{"name": "web", "port": 80}]});
    agents.push(Agent::start(network, 4, kind, Role::Client(3), &service)?);
    agents.iter_mut().try_for_each(Agent::ready)?;
    agents[0].http.put("/v1/kv/app/state", "works")?;
    let reader = Reader::start(agents.iter().map(|agent| agent.http.clone()).collect());

    // From now on tokens are checked, but requests without a token are still allowed.
    agents.iter_mut().try_for_each(|agent| again(agent, "allow"))?;
    let first = &agents[0];
    wait::until("the first token", SETTLE_TIMEOUT, || first.http.get(&format!("/v1/acl/token/self?token={ROOT}")))?;
    let of_agents =
        token(first, "agents", r#"node_prefix "" { policy = "write" } service_prefix "" { policy = "read" }"#)?;
    let of_services =
        token(first, "services", r#"service_prefix "" { policy = "write" } node_prefix "" { policy = "read" }"#)?;
    let of_app = token(first, "app", r#"key_prefix "app/" { policy = "read" }"#)?;
    for agent in &agents {
        for (purpose, secret) in [("agent", &of_agents), ("default", &of_services)] {
            let body = json!({ "Token": secret }).to_string();
            agent.http.put(&format!("/v1/agent/token/{purpose}?token={ROOT}"), &body)?;
        }
    }
    reader.token.lock().unwrap_or_else(PoisonError::into_inner).clone_from(&of_app);

    // From now on requests without a token are refused.
    agents.iter_mut().try_for_each(|agent| again(agent, "deny"))?;
    let client = &agents[3];
    let refused = client.http.ask("/v1/kv/app/state")?;
    wait::check(refused.status == 403, || format!("{refused:?}"))?;
    let wrong = client.http.try_put(&format!("/v1/kv/app/state?token={of_app}"), "changed")?;
    wait::check(wrong.status == 403, || format!("{wrong:?}"))?;
    // The agents have their own tokens, so a new service still reaches the catalog.
    client.http.put("/v1/agent/service/register", r#"{"Name": "late"}"#)?;
    for service in ["web", "late"] {
        wait::until(&format!("{service} in the catalog"), SETTLE_TIMEOUT, || {
            let rows = client.http.get(&format!("/v1/health/service/{service}?passing&token={ROOT}"))?;
            wait::check(list(&rows).len() == 1, || rows.to_string())
        })?;
    }
    let gap = reader.end()?;
    wait::check(gap < RESTART_TIMEOUT, || format!("for {gap:?} nobody answered"))
}

/// `acl enable` gives a machine that is off the rights for its services, and a gateway those for its devices.
///
/// # Errors
/// When something is not as expected. The message says what.
pub fn know_all_machines() -> Result<()> {
    let network = Network::free()?;
    let folder = tempfile::tempdir()?;
    // Any free port will do, because no device reports here. That of HTTP is free for UDP.
    let port = network.ports.http;
    let gateway = json!({"lictor": {"devices": {"address": network.address(1).to_string(), "port": port}}});
    let mut server = Agent::start(network, 1, Program::Lictor, Role::Server(1), &gateway)?;
    server.ready()?;
    let settings = json!({"leave_on_terminate": false});
    let mut shop = Agent::start(network, 2, Program::Lictor, Role::Client(1), &settings)?;
    shop.ready()?;
    shop.http.put("/v1/agent/service/register", r#"{"Name": "till", "Port": 80}"#)?;
    wait::until("the service", SETTLE_TIMEOUT, || server.shows_service(&shop.name, "till"))?;
    shop.kill()?;
    let enable = |server: &Agent| -> Result<String> {
        let mut command = std::process::Command::new(Program::Lictor.program()?);
        command.args(["acl", "enable", &format!("-http-addr={}", server.http.address())]).current_dir(folder.path());
        let output = command.output()?;
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        wait::check(output.status.success(), || said.clone())?;
        Ok(said)
    };
    enable(&server)?;
    // As the first step says, but with the settings of this test.
    let acl = json!({"enabled": true, "default_policy": "allow", "enable_token_persistence": true});
    server.set(&json!({ "acl": acl }))?;
    // A restarted server forgets members that had failed before.
    server.terminate()?;
    server.restart()?;
    server.ready()?;
    let said = enable(&server)?;
    wait::check(said.contains("Step 2 of 3") && said.contains(&shop.name), || said.clone())?;
    let secret = std::fs::read_to_string(folder.path().join("cluster/management-token"))?;
    let rules = |policy: String| -> Result<String> {
        let path = format!("/v1/acl/policy/name/{policy}?token={}", secret.trim());
        Ok(text(&server.http.get(&path)?, "Rules").to_owned())
    };
    for (policy, rule) in [
        (format!("programs-{}", shop.name), r#"service "till" { policy = "write" }"#),
        (format!("agent-{}", server.name), r#"node_prefix "" { policy = "write" }"#),
    ] {
        let rules = rules(policy)?;
        wait::check(rules.lines().any(|line| line == rule), || rules.clone())?;
    }
    Ok(())
}

/// Starts three new servers whose ACLs deny everything by default, as Consul's guides do. They must become a cluster
/// although nobody has a token yet.
///
/// # Errors
/// When something is not as expected. The message says what.
pub fn guard_a_new_cluster(kind: Program) -> Result<()> {
    let network = Network::free()?;
    let acls = json!({"acl": {"enabled": true, "default_policy": "deny", "enable_token_persistence": true}});
    let agents =
        (1..=3).map(|host| Agent::start(network, host, kind, Role::Server(3), &acls)).collect::<Result<Vec<_>>>()?;
    let first = &agents[0].http;
    let token = wait::until("the first token", SETTLE_TIMEOUT, || {
        let made = first.put("/v1/acl/bootstrap", "")?;
        Ok(text(&serde_json::from_str(&made.body)?, "SecretID").to_owned())
    })?;
    wait::until("three servers with a vote", SETTLE_TIMEOUT, || {
        let raft = first.get(&format!("/v1/operator/raft/configuration?token={token}"))?;
        let voters = list(&raft["Servers"]).iter().filter(|server| server["Voter"] == true).count();
        wait::check(voters == 3, || raft.to_string())
    })?;
    let refused = first.ask("/v1/kv/app/state")?;
    wait::check(refused.status == 403, || format!("{refused:?}"))
}
