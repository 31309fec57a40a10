//! Nomad's jobs get their tokens from our server. They log in with an identity that Nomad has signed, and Nomad
//! publishes its keys at a URL. The jobs appear in the catalog, also after a change of the keys. Tasks that speak
//! the mesh's TLS themselves get their certificates.
//!
//! Needs root, and Nomad, which `tests/clients.sh` downloads.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use agent_tests::{
    Result, clients,
    cluster::{Agent, Role, SETTLE_TIMEOUT},
    http::{Client, list, text},
    ports::Network,
    process::Process,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// The secret of the token with all rights. Any UUID is valid.
const ROOT: &str = "7c0e2f4a-53b1-4d0c-9a57-2f8b6e1d9c30";
/// The token of Nomad's agent, and the rules that Nomad's manual prints for an agent that is a server and a client.
const AGENT_TOKEN: &str = "8c0e2f4a-53b1-4d0c-9a57-2f8b6e1d9c31";
const AGENT_RULES: &str = r#"
    agent_prefix "" { policy = "read" }
    node_prefix "" { policy = "write" }
    service_prefix "" { policy = "write" }
    acl = "write"
    mesh = "write""#;
/// Nomad starts within 5 s, and a job runs after 2 s. The limit is higher, because the machine may also be compiling.
const START: Duration = Duration::from_secs(90);

/// A server of Nomad that also runs jobs. All its jobs end with it.
struct Nomad {
    process: Process,
    program: PathBuf,
    folder: PathBuf,
    http: Client,
    consul: String,
}

impl Nomad {
    fn start(program: &Path, network: Network, consul: &Client, folder: &Path) -> Result<Self> {
        let (address, ports) = (network.address(2), network.ports);
        let consul = consul.address().to_string();
        let identity = json!({ "aud": ["consul.io"], "ttl": "1h" });
        let settings = json!({
            "name": "nomad",
            "data_dir": folder.join("data"),
            "bind_addr": address,
            "advertise": { "http": address, "rpc": address, "serf": address },
            "ports": { "http": ports.http, "rpc": ports.server, "serf": ports.serf_lan },
            "disable_update_check": true,
            "server": { "enabled": true, "bootstrap_expect": 1 },
            "client": {
                "enabled": true,
                "network_interface": "lo",
                // Otherwise, it would ask these clouds whether it runs there.
                "options": {
                    "fingerprint.denylist": "env_aws,env_azure,env_digitalocean,env_gce",
                    "driver.allowlist": "raw_exec",
                },
            },
            "plugin": [{ "raw_exec": [{ "config": [{ "enabled": true }] }] }],
            "consul": [{ "address": consul, "token": AGENT_TOKEN, "service_identity": identity, "task_identity": identity }],
        });
        let file = folder.join("nomad.json");
        fs::write(&file, settings.to_string())?;
        // The jobs are no children of Nomad, and it mounts folders for them. Both end with these namespaces.
        let mut agent = Command::new("unshare");
        agent.args(["--pid", "--fork", "--kill-child", "--mount-proc"]).arg(program).arg("agent");
        agent.arg(format!("-config={}", file.display())).current_dir(folder);
        let process = Process::start("nomad", agent, &folder.join("nomad.log"))?;
        let http = Client::new((address, ports.http).into());
        let mut nomad = Nomad { process, program: program.into(), folder: folder.into(), http, consul };
        wait::until("a node of Nomad", START, || {
            nomad.process.check_running()?;
            let nodes = nomad.http.get("/v1/nodes")?;
            wait::check(text(&nodes[0], "Status") == "ready", || nodes.to_string())
        })?;
        Ok(nomad)
    }

    fn url(&self) -> String {
        format!("http://{}", self.http.address())
    }

    /// Runs a command of Nomad.
    fn run(&self, words: &[&str]) -> Result<()> {
        let mut command = Command::new(&self.program);
        command.args(words).current_dir(&self.folder).env("NOMAD_ADDR", self.url());
        command.env("CONSUL_HTTP_ADDR", &self.consul).env("CONSUL_HTTP_TOKEN", ROOT);
        let output = command.output()?;
        let said = || [&*output.stdout, &output.stderr].map(String::from_utf8_lossy).join("");
        wait::check(output.status.success(), || format!("{words:?}: {}", said()))
    }

    /// Starts a job with a service. Its task writes a key of Consul to the file `NAME.out`.
    fn start_job(&self, name: &str) -> Result<()> {
        let out = self.folder.join(format!("{name}.out"));
        let job = format!(
            r#"
            job "{name}" {{
              group "all" {{
                network {{
                  port "http" {{}}
                }}
                service {{
                  name = "{name}"
                  port = "http"
                }}
                task "main" {{
                  driver = "raw_exec"
                  config {{
                    command = "/bin/sh"
                    args    = ["-c", "cp $NOMAD_TASK_DIR/greeting {} && exec sleep 600"]
                  }}
                  consul {{}}
                  template {{
                    data        = "{{{{ key \"app/greeting\" }}}}"
                    destination = "local/greeting"
                  }}
                  resources {{
                    cpu    = 20
                    memory = 16
                  }}
                }}
              }}
            }}"#,
            out.display()
        );
        self.submit(name, &job)
    }

    /// Starts a job whose service is native to the mesh. With the address and the token that Nomad gives it, its task
    /// asks for its own certificate and for that of `other`, and writes the answers to `NAME.out` and `OTHER.out`.
    fn start_native_job(&self, name: &str, other: &str) -> Result<()> {
        let folder = self.folder.display();
        let ask = |service: &str| {
            let url = format!("$CONSUL_HTTP_ADDR/v1/agent/connect/ca/leaf/{service}");
            format!("curl -sS --noproxy '*' --oauth2-bearer $CONSUL_HTTP_TOKEN -o {folder}/{service}.out {url}")
        };
        let (own, foreign) = (ask(name), ask(other));
        // Nomad only tells a task the agent's address if the mode of its network is written out.
        let job = format!(
            r#"
            job "{name}" {{
              group "all" {{
                network {{
                  mode = "host"
                  port "tls" {{}}
                }}
                service {{
                  name = "{name}"
                  port = "tls"
                  task = "main"
                  connect {{
                    native = true
                  }}
                }}
                task "main" {{
                  driver = "raw_exec"
                  config {{
                    command = "/bin/sh"
                    args    = ["-c", "{own} && {foreign} && exec sleep 600"]
                  }}
                  resources {{
                    cpu    = 20
                    memory = 16
                  }}
                }}
              }}
            }}"#
        );
        self.submit(name, &job)
    }

    fn submit(&self, name: &str, job: &str) -> Result<()> {
        fs::write(self.folder.join(name), job)?;
        self.run(&["job", "run", "-detach", name])
    }
}

/// Starts a server with ACLs and the mesh, and a Nomad whose jobs log in there. Its files are in `own`.
fn start(programs: &Path, own: &Path) -> Result<(Agent, Nomad)> {
    let network = Network::free()?;
    let acl = json!({ "enabled": true, "default_policy": "deny", "tokens": { "master": ROOT } });
    let settings = json!({ "acl": acl, "connect": { "enabled": true } });
    let mut agent = Agent::start(network, 1, Program::Lictor, Role::Server(1), &settings)?;
    agent.ready()?;
    wait::until("the first token", SETTLE_TIMEOUT, || agent.http.get(&format!("/v1/acl/token/self?token={ROOT}")))?;
    let policy = json!({ "Name": "nomad-agents", "Rules": AGENT_RULES });
    agent.http.put(&format!("/v1/acl/policy?token={ROOT}"), &policy.to_string())?;
    let token = json!({ "SecretID": AGENT_TOKEN, "Policies": [{ "Name": "nomad-agents" }] });
    agent.http.put(&format!("/v1/acl/token?token={ROOT}"), &token.to_string())?;
    let nomad = Nomad::start(&programs.join("nomad"), network, &agent.http, own)?;
    nomad.run(&["setup", "consul", "-y", &format!("-jwks-url={}/.well-known/jwks.json", nomad.url())])?;
    Ok((agent, nomad))
}

#[test]
fn a_native_task_gets_its_own_certificate_and_no_other() {
    let folder = clients::get("nomad").unwrap();
    let own = tempfile::tempdir().unwrap();
    let (agent, nomad) = start(&folder, own.path()).unwrap();
    nomad.start_native_job("bank", "shop").unwrap();
    let answer = |name: &str| fs::read_to_string(own.path().join(format!("{name}.out")));
    wait::until("the refusal", START, || {
        let refusal = answer("shop")?;
        wait::check(refusal.contains("Permission denied"), || refusal)
    })
    .unwrap();
    let leaf: Value = serde_json::from_str(&answer("bank").unwrap()).unwrap();
    assert!(text(&leaf, "ServiceURI").ends_with("/svc/bank"), "{}", leaf["ServiceURI"]);
    wait::until("the bank in the mesh", START, || {
        let found = agent.http.get(&format!("/v1/health/connect/bank?token={ROOT}"))?;
        wait::check(found[0]["Service"]["Connect"]["Native"] == true, || found.to_string())
    })
    .unwrap();
}

#[test]
fn jobs_get_their_tokens_by_workload_identity() {
    let folder = clients::get("nomad").unwrap();
    let own = tempfile::tempdir().unwrap();
    let (agent, nomad) = start(&folder, own.path()).unwrap();
    let read = |path: &str| agent.http.get(&format!("{path}?token={ROOT}"));
    agent.http.put(&format!("/v1/kv/app/greeting?token={ROOT}"), "hello").unwrap();
    // The services for which Nomad's jobs have tokens.
    let logged_in = || -> Result<Vec<String>> {
        let tokens = read("/v1/acl/tokens")?;
        let is_nomads = |token: &&Value| text(token, "AuthMethod") == "nomad-workloads";
        let tokens = list(&tokens).iter().filter(is_nomads);
        let services = tokens.flat_map(|token| list(&token["ServiceIdentities"]));
        let mut names: Vec<_> = services.map(|service| text(service, "ServiceName").to_owned()).collect();
        names.sort();
        Ok(names)
    };
    for job in ["shop", "web"] {
        nomad.start_job(job).unwrap();
        wait::until(&format!("{job} in the catalog"), START, || {
            let found = read(&format!("/v1/health/service/{job}"))?;
            wait::check(list(&found).len() == 1, || found.to_string())
        })
        .unwrap();
        wait::until("the key", START, || {
            let greeting = fs::read_to_string(own.path().join(format!("{job}.out")))?;
            wait::check(greeting == "hello", || greeting)
        })
        .unwrap();
        // The identity of the next job has another signature.
        nomad.run(&["operator", "root", "keyring", "rotate", "-now"]).unwrap();
    }
    assert_eq!(logged_in().unwrap(), ["shop", "web"]);
    nomad.run(&["job", "stop", "-detach", "shop"]).unwrap();
    wait::until("the logout", START, || {
        let services = logged_in()?;
        wait::check(services == ["web"], || format!("{services:?}"))
    })
    .unwrap();
}
