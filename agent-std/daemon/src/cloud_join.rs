//! Finds agents through a cloud provider or multicast DNS, for `provider=…` in `retry_join` and `retry_join_wan`.
//!
//! The program `discover` of hashicorp/go-discover looks up their addresses, if it is installed. The setting may
//! contain a key for the cloud, and the program may repeat it in its error messages. So we log neither of them.
//!
//! For `provider=k8s`, which the program does not have, this agent asks the API of Kubernetes itself. `provider=mdns`
//! needs no program either.

mod kubeconfig;
mod kubernetes;
pub(crate) mod mdns;
mod options;

use std::{io, net::IpAddr, path::Path, process::Stdio, sync::Arc, time::Duration};

use agent_config::{Settings, secret::Secret};
use agent_core::pool::MemberStatus;
use tokio::{
    io::AsyncReadExt as _,
    process::Command,
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{join, wan::Wan};
use crate::driver::{AgentKind, Handle, Machine as _, MachineKind, Stopped};

/// Name of the program. It must be on the PATH.
const PROGRAM: &str = "discover";
/// Timeout for an answer. If there is none, the next round asks the cloud again.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum length of an answer in bytes. This is enough for some ten thousand addresses.
const MOST: u64 = 1 << 18;

/// The clouds to ask, and the pool to join.
struct Clouds {
    /// `LAN` or `WAN`.
    pool: &'static str,
    /// The settings with `provider=`.
    questions: Vec<Secret>,
    settings: Arc<Settings>,
    /// Our own datacenter, set for the WAN pool only. Its members do not count when we check whether the pool has
    /// others.
    own: Option<Arc<str>>,
    /// Time between rounds.
    interval: Duration,
    /// Maximum number of failed rounds in a row. After one more, the agent stops. 0 means that there is no limit.
    most: u32,
}

/// Why there are no addresses.
#[derive(Debug, thiserror::Error)]
enum NoAnswer {
    #[error("the program discover (of hashicorp/go-discover) is not on the PATH")]
    Missing,
    #[error("starting discover: {0}")]
    Start(io::Error),
    #[error("discover exited with {0}: run it by hand to see why")]
    Failed(std::process::ExitStatus),
    #[error("discover has not answered in a minute")]
    Late,
    #[error("it knows no server")]
    Empty,
    #[error("no other agent is announced in the network of {0}")]
    Alone(IpAddr),
    /// A provider that needs no program.
    #[error("{0}")]
    BuiltIn(String),
}

/// Starts to look for agents in the clouds that `config` names.
pub(super) fn start(
    config: &Arc<Settings>,
    lan: &Handle<AgentKind>,
    wan: Option<&Wan>,
    give_up: &mpsc::Sender<&'static str>,
    tasks: &mut JoinSet<()>,
) {
    let questions = &config.cloud_joins;
    if !questions.lan.is_empty() {
        let clouds = Clouds {
            pool: "LAN",
            questions: questions.lan.clone(),
            settings: config.clone(),
            own: None,
            interval: config.retry_interval,
            most: config.retry_max,
        };
        tasks.spawn(follow(lan.clone(), clouds, give_up.clone()));
    }
    if let Some(wan) = wan.filter(|_| !questions.wan.is_empty()) {
        let clouds = Clouds {
            pool: "WAN",
            questions: questions.wan.clone(),
            settings: config.clone(),
            own: Some(config.datacenter.as_str().into()),
            interval: config.retry_interval_wan,
            most: config.retry_max_wan,
        };
        tasks.spawn(follow(wan.handle().clone(), clouds, give_up.clone()));
    }
}

/// Joins the servers that the clouds know whenever the pool has no other live member, until the pool ends.
async fn follow<K: MachineKind>(handle: Handle<K>, clouds: Clouds, give_up: mpsc::Sender<&'static str>) {
    let (mut failed, mut warned) = (0, false);
    loop {
        match has_company(&handle, clouds.own.clone()).await {
            Err(Stopped) => return,
            Ok(true) => (failed, warned) = (0, false),
            Ok(false) => {
                failed += 1;
                if round(&handle, &clouds, &mut warned).await {
                    failed = 0;
                } else if clouds.most > 0 && failed > clouds.most {
                    let why = match clouds.pool {
                        "WAN" => "max join WAN retry exhausted, exiting",
                        _ => "max join LAN retry exhausted, exiting",
                    };
                    // The receiver is gone if the agent is stopping already.
                    let _ = give_up.send(why).await;
                    return;
                }
            }
        }
        sleep(join::pause(clouds.interval)).await;
    }
}

/// Asks each cloud once. Returns whether we could join any server.
async fn round<K: MachineKind>(handle: &Handle<K>, clouds: &Clouds, warned: &mut bool) -> bool {
    let mut joined = false;
    for question in &clouds.questions {
        let (pool, provider) = (clouds.pool, provider(question.expose()));
        let answer = match provider {
            "k8s" => ask_kubernetes(question).await,
            "mdns" => mdns::addresses(question.expose(), clouds.own.is_some(), &clouds.settings).await,
            _ => ask(Path::new(PROGRAM), question).await,
        };
        match answer {
            Ok(addresses) => {
                log::info!("({pool}) discovered servers: provider={provider} addresses=[{}]", addresses.join(", "));
                for address in &addresses {
                    joined |= join::tried(handle, pool, address).await.is_ok();
                }
            }
            // The program may be installed while the agent runs, and others may be started. But we need not log every
            // 30 seconds that they are missing.
            Err(NoAnswer::Missing | NoAnswer::Alone(_)) if *warned => {}
            Err(why) => {
                *warned |= matches!(why, NoAnswer::Missing | NoAnswer::Alone(_));
                log::warn!(
                    "({pool}) cannot discover servers, will retry: provider={provider} retry_interval={:?} error=\"{why}\"",
                    clouds.interval
                );
            }
        }
    }
    joined
}

/// Whether the pool has another live member.
async fn has_company<K: MachineKind>(handle: &Handle<K>, own: Option<Arc<str>>) -> Result<bool, Stopped> {
    let look = handle.with(move |machine, _| {
        // The first member is this agent.
        let mut others = machine.pool().members().skip(1).filter(|member| member.status == MemberStatus::Alive);
        others.any(|member| own.as_deref().is_none_or(|own| member.tag("dc").is_some_and(|dc| dc != own)))
    });
    look.await
}

/// Returns the name of the cloud. It ends at the first character that is not alphanumeric, because the rest of the
/// setting must not be logged.
fn provider(question: &str) -> &str {
    let name = question.split_once("provider=").map_or("", |(_, rest)| rest.trim_start_matches('"'));
    name.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default()
}

/// Returns the addresses of the servers that run in Kubernetes.
async fn ask_kubernetes(question: &Secret) -> Result<Vec<String>, NoAnswer> {
    let answer = timeout(LOOKUP_TIMEOUT, kubernetes::addresses(question.expose())).await;
    let answer = answer.unwrap_or_else(|_| Err("the API of Kubernetes has not answered in a minute".to_owned()));
    let addresses = answer.map_err(NoAnswer::BuiltIn)?;
    if addresses.is_empty() { Err(NoAnswer::Empty) } else { Ok(addresses) }
}

/// Runs `program` and returns the addresses that it prints.
async fn ask(program: &Path, question: &Secret) -> Result<Vec<String>, NoAnswer> {
    let mut command = Command::new(program);
    command.args(["addrs", question.expose()]).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.kill_on_drop(true).spawn().map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => NoAnswer::Missing,
        _ => NoAnswer::Start(error),
    })?;
    let stdout = child.stdout.take();
    let answer = async {
        let mut text = String::new();
        if let Some(stdout) = stdout {
            // Output that is not valid text contains no addresses.
            let _ = stdout.take(MOST).read_to_string(&mut text).await;
        }
        (text, child.wait().await)
    };
    let (text, ended) = timeout(LOOKUP_TIMEOUT, answer).await.map_err(|_| NoAnswer::Late)?;
    let ended = ended.map_err(NoAnswer::Start)?;
    if !ended.success() {
        return Err(NoAnswer::Failed(ended));
    }
    let addresses: Vec<_> = text.split_whitespace().map(str::to_owned).collect();
    if addresses.is_empty() { Err(NoAnswer::Empty) } else { Ok(addresses) }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::PermissionsExt as _};

    use super::*;

    /// Creates a program `discover` that runs `script`.
    fn program(folder: &Path, script: &str) -> std::path::PathBuf {
        let (text, program) = (folder.join("text"), folder.join("discover"));
        fs::write(&text, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&text, fs::Permissions::from_mode(0o755)).unwrap();
        // Another test may start a process at this moment, which inherits our open files. The system does not run a
        // program that is open for writing, so `cp` has to write it.
        assert!(std::process::Command::new("cp").args([&text, &program]).status().unwrap().success());
        program
    }

    #[tokio::test]
    async fn the_program_gets_the_text_and_gives_addresses() {
        let folder = tempfile::tempdir().unwrap();
        let question = Secret::new(r#"provider=aws tag_value="a b" secret_access_key=xyzzy"#);
        let args = folder.path().join("args");
        let fake =
            program(folder.path(), &format!("printf '%s|' \"$@\" >{}; echo '10.0.0.1 10.0.0.2:8301'", args.display()));
        assert_eq!(ask(&fake, &question).await.unwrap(), ["10.0.0.1", "10.0.0.2:8301"]);
        assert_eq!(fs::read_to_string(&args).unwrap(), format!("addrs|{}|", question.expose()));
    }

    #[tokio::test]
    async fn errors_contain_no_secrets() {
        let folder = tempfile::tempdir().unwrap();
        let question = Secret::new("provider=aws secret_access_key=xyzzy");
        let fake = program(folder.path(), "echo \"denied: $2\" >&2; exit 1");
        let why = ask(&fake, &question).await.unwrap_err().to_string();
        assert!(why.contains("exit status: 1") && !why.contains("xyzzy"), "{why}");
        let none = ask(&folder.path().join("missing"), &question).await;
        assert!(matches!(none, Err(NoAnswer::Missing)));
        let silent = program(folder.path(), "true");
        assert!(matches!(ask(&silent, &question).await, Err(NoAnswer::Empty)));
    }

    #[test]
    fn only_the_name_of_the_cloud_is_shown() {
        for (question, wanted) in [
            ("provider=aws tag_key=x", "aws"),
            ("secret=x provider=\"gce\"", "gce"),
            ("provider=os,password=x", "os"),
            ("provider=", ""),
        ] {
            assert_eq!(provider(question), wanted);
        }
    }
}
