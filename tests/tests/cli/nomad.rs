//! Nomad's jobs get their tokens from our server. They log in with an identity that Nomad has signed, and Nomad
//! publishes its keys at a URL. The jobs appear in the catalog, also after a change of the keys. Tasks that speak
//! the mesh's TLS themselves get their certificates.
//!
//! Needs root, and Nomad, which `tests/clients.sh` downloads.

use std::{fs, path::Path, process::Command, time::Duration};

use agent_tests::{
    Result,
    cli::{Cli, has},
    clients,
    cluster::Cluster,
    http::{Client, list, text},
    process::Process,
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The rules that Nomad's manual prints for an agent that is a server and a client.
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
    // Dropped before `folder`, which has its files.
    _process: Process,
    cli: Cli,
    folder: TempDir,
}

impl Nomad {
    /// Starts a Nomad whose jobs log in at the cluster's server.
    fn start(programs: &Path, cluster: &Cluster) -> Result<Self> {
        let (address, ports) = (cluster.network.address(cluster.next_host()), cluster.network.ports);
        let consul = cluster.server().http.address();
        let token = cluster.create_token("nomad-agents", AGENT_RULES)?;
        let folder = tempfile::tempdir()?;
        let identity = json!({ "aud": ["consul.io"], "ttl": "1h" });
        let settings = json!({
            "name": "nomad",
            "data_dir": folder.path().join("data"),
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
            "consul": [{ "address": consul, "token": token, "service_identity": identity, "task_identity": identity }],
        });
        let file = folder.path().join("nomad.json");
        fs::write(&file, settings.to_string())?;
        // The jobs are no children of Nomad, and it mounts folders for them. Both end with these namespaces.
        let mut agent = Command::new("unshare");
        agent.args(["--pid", "--fork", "--kill-child", "--mount-proc"]).arg(programs.join("nomad")).arg("agent");
        agent.arg(format!("-config={}", file.display())).current_dir(&folder);
        let mut process = Process::start("nomad", agent, &folder.path().join("nomad.log"))?;
        let http = Client::new((address, ports.http).into());
        wait::until("a node of Nomad", START, || {
            process.check_running()?;
            let nodes = http.get("/v1/nodes")?;
            wait::check(text(&nodes[0], "Status") == "ready", || nodes.to_string())
        })?;
        let url = format!("http://{}", http.address());
        let cli = Cli::new(&programs.join("nomad"), folder.path()).with_variable("NOMAD_ADDR", &url);
        let cli = cli.at(consul).with_token(&cluster.token);
        cli.run(&format!("setup consul -y -jwks-url={url}/.well-known/jwks.json"))?;
        Ok(Nomad { _process: process, cli, folder })
    }

    /// What a task has written to the file `NAME.out`.
    fn written(&self, name: &str) -> Result<String> {
        Ok(fs::read_to_string(self.folder.path().join(format!("{name}.out")))?)
    }

    /// Starts a job with a service. Its task writes a key of Consul to the file `NAME.out`.
    fn start_job(&self, name: &str) -> Result<()> {
        let out = self.folder.path().join(format!("{name}.out"));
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
        let folder = self.folder.path().display();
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
        fs::write(self.folder.path().join(name), job)?;
        self.cli.run(&["job", "run", "-detach", name]).map(drop)
    }
}

/// Starts a server with ACLs and the mesh, and a Nomad whose jobs log in there.
fn start() -> Result<(Cluster, Nomad)> {
    let programs = clients::get("nomad")?;
    let settings = json!({ "acl": { "tokens": { "agent": null } }, "connect": { "enabled": true } });
    let cluster = Cluster::plain().acls().settings(settings).start()?;
    let nomad = Nomad::start(&programs, &cluster)?;
    Ok((cluster, nomad))
}

#[test]
fn a_native_task_gets_its_own_certificate_and_no_other() -> Result<()> {
    let (cluster, nomad) = start()?;
    nomad.start_native_job("bank", "shop")?;
    wait::until("the refusal", START, || has(&nomad.written("shop")?, "Permission denied"))?;
    let leaf: Value = serde_json::from_str(&nomad.written("bank")?)?;
    assert!(text(&leaf, "ServiceURI").ends_with("/svc/bank"), "{}", leaf["ServiceURI"]);
    wait::until("the bank in the mesh", START, || {
        let found = cluster.get("/v1/health/connect/bank")?;
        wait::check(found[0]["Service"]["Connect"]["Native"] == true, || found.to_string())
    })
}

#[test]
fn jobs_get_their_tokens_by_workload_identity() -> Result<()> {
    let (cluster, nomad) = start()?;
    cluster.request("PUT", "/v1/kv/app/greeting", "hello")?;
    // The services for which Nomad's jobs have tokens.
    let logged_in = || -> Result<Vec<String>> {
        let tokens = cluster.get("/v1/acl/tokens")?;
        let is_nomads = |token: &&Value| text(token, "AuthMethod") == "nomad-workloads";
        let tokens = list(&tokens).iter().filter(is_nomads);
        let services = tokens.flat_map(|token| list(&token["ServiceIdentities"]));
        let mut names: Vec<_> = services.map(|service| text(service, "ServiceName").to_owned()).collect();
        names.sort();
        Ok(names)
    };
    for job in ["shop", "web"] {
        nomad.start_job(job)?;
        wait::until(&format!("{job} in the catalog"), START, || {
            let found = cluster.get(&format!("/v1/health/service/{job}"))?;
            wait::check(list(&found).len() == 1, || found.to_string())
        })?;
        wait::until("the key", START, || {
            let greeting = nomad.written(job)?;
            wait::check(greeting == "hello", || greeting)
        })?;
        // The identity of the next job has another signature.
        nomad.cli.run("operator root keyring rotate -now")?;
    }
    assert_eq!(logged_in()?, ["shop", "web"]);
    nomad.cli.run("job stop -detach shop")?;
    wait::until("the logout", START, || {
        let services = logged_in()?;
        wait::check(services == ["web"], || format!("{services:?}"))
    })
}
