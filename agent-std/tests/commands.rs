//! Tests of the program with our API.
//!
//! They also make cargo build the program together with all tests. A build of its own would compile most crates again.

use agent_api::testing::Bench;
use agent_std::cli::{CommandKind, commands};
use serde_json::json;
use tokio::process::Command;

/// Runs a command that uses this server. Returns its exit code, its output and its errors.
#[expect(clippy::unwrap_used, reason = "a test may panic")]
async fn command(bench: &Bench, args: &[&str]) -> (i32, String, String) {
    let mut program = Command::new(env!("CARGO_BIN_EXE_lictor"));
    // As Consul's users know it.
    program.arg0("consul").args(args).env_clear().env("CONSUL_HTTP_ADDR", bench.address.to_string());
    let ran = program.output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (ran.status.code().unwrap(), text(ran.stdout), text(ran.stderr))
}

#[tokio::test]
async fn commands_use_the_api() {
    let bench = Bench::start().await;
    let entry =
        |key: &str, value: &str| json!({"Key": key, "Value": value, "Flags": 42, "CreateIndex": 8, "ModifyIndex": 8});
    bench.cluster.answer("KVS.Get", Ok(json!({"Entries": [entry("cf/a", "x")]})));
    bench.cluster.answer("KVS.List", Ok(json!({"Entries": [entry("cf/a", "x"), entry("cf/b", "y")]})));
    bench.cluster.answer("KVS.Apply", Ok(json!(true)));
    let out = |text: &str| (0, text.to_owned(), String::new());
    assert_eq!(command(&bench, &["kv", "get", "cf/a"]).await, out("x\n"));
    assert_eq!(command(&bench, &["kv", "get", "-base64", "cf/a"]).await, out("eA==\n"));
    assert_eq!(command(&bench, &["kv", "get", "-recurse", "cf"]).await, out("cf/a:x\ncf/b:y\n"));
    assert_eq!(
        command(&bench, &["kv", "get", "-detailed", "cf/a"]).await,
        out("CreateIndex      8\nFlags            42\nKey              cf/a\nLockIndex        0\nModifyIndex      8\n\
             Session          -\nValue            x\n")
    );
    assert_eq!(
        command(&bench, &["kv", "put", "-flags=42", "/cf/a", "x"]).await,
        out("Success! Data written to: cf/a\n")
    );
    assert_eq!(bench.cluster.last().1["DirEnt"]["Flags"], 42);
    assert_eq!(command(&bench, &["kv", "delete", "cf/a"]).await, out("Success! Deleted key: cf/a\n"));
    let tree = r#"[{"key":"cf/z","flags":5,"value":"aGk="}]"#;
    assert_eq!(command(&bench, &["kv", "import", tree]).await, out("Imported: cf/z\n"));
    assert_eq!(bench.cluster.last().1["DirEnt"]["Value"], "hi");
    bench.cluster.answer("Health.NodeChecks", Ok(json!({})));
    bench.cluster.answer("Operator.RaftGetConfiguration", Ok(json!({})));
    let (code, _, err) = command(&bench, &["force-leave", "zz"]).await;
    let why = "Error force leaving: Unexpected response code: 500 (agent: No node found with name 'zz')\n";
    assert_eq!((code, err.as_str()), (1, why));
    for method in ["ConnectCA.Roots", "DiscoveryChain.Get"] {
        bench.cluster.answer(method, Ok(json!({})));
    }
    assert_eq!(command(&bench, &["members", "-status=failed"]).await, (2, String::new(), String::new()));
    assert!(command(&bench, &["members"]).await.1.starts_with("Node  Address         Status  Type"));
    assert_eq!(command(&bench, &["join", "a"]).await, out("Successfully joined cluster by contacting 1 nodes.\n"));
    assert_eq!(command(&bench, &["maint", "-enable"]).await, out("Node maintenance is now enabled\n"));
    assert_eq!(command(&bench, &["maint"]).await.0, 0);
    let register = ["services", "register", "-name=web", "-id=w1", "-port=80", "-meta=k=v"];
    assert_eq!(command(&bench, &register).await, out("Registered service: web\n"));
    assert_eq!(bench.local.services.lock().unwrap()["w1"].port, 80);
    assert_eq!(command(&bench, &["services", "deregister", "-id=w1"]).await, out("Deregistered service: w1\n"));
    assert!(bench.local.services.lock().unwrap().is_empty());
    let coord = json!({"Vec": [0.0, 0.0], "Error": 1.5, "Adjustment": 0.0, "Height": 1e-5});
    bench.cluster.answer("Coordinate.ListNodes", Ok(json!({"Coordinates": [{"Node": "n1", "Coord": coord}]})));
    assert_eq!(
        command(&bench, &["rtt", "n1"]).await,
        out("Estimated n1 <-> n1 rtt: 0.020 ms (using LAN coordinates)\n")
    );
    assert!(command(&bench, &["event", "-name=x", "p"]).await.1.starts_with("Event ID: "));
    bench.cluster.answer("Catalog.ListServices", Ok(json!({"Services": {"web": ["b", "a"]}})));
    assert_eq!(command(&bench, &["catalog", "services", "-tags"]).await, out("web  a,b\n"));
}

/// Runs the program under this name, without an agent. Returns its exit code, its output and its errors.
#[expect(clippy::unwrap_used, reason = "a test may panic")]
async fn run_as(name: &str, args: &[&str]) -> (i32, String, String) {
    let ran = Command::new(env!("CARGO_BIN_EXE_lictor")).arg0(name).args(args).env_clear().output().await.unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    (ran.status.code().unwrap(), text(ran.stdout), text(ran.stderr))
}

#[tokio::test]
async fn under_the_name_consul_the_list_of_commands_is_unchanged() {
    let list = include_str!("consul-help.txt").to_owned();
    assert_eq!(run_as("consul", &["-h"]).await, (0, list.clone(), String::new()));
    assert_eq!(run_as("consul", &[]).await, (127, String::new(), list));
}

#[tokio::test]
async fn help_starts_with_the_common_commands_and_ends_with_first_steps() {
    let (code, help, errors) = run_as("lictor", &["-h"]).await;
    assert_eq!((code, errors.as_str()), (0, ""));
    let first: Vec<&str> = help.lines().skip(2).take(5).filter_map(|line| line.split_whitespace().next()).collect();
    assert_eq!(first, ["Common", "setup", "status", "agent", "cluster"]);
    assert!(help.contains("\nFirst steps:\n    sudo lictor setup "), "{help}");
    assert_eq!(run_as("lictor", &[]).await, (127, String::new(), help));
}

#[tokio::test]
async fn every_command_is_in_exactly_one_group() {
    let help = run_as("lictor", &["-h"]).await.1;
    let (groups, _) = help.split_once("First steps:").unwrap();
    let mut listed: Vec<&str> =
        groups.lines().filter_map(|line| line.strip_prefix("    ")?.split(' ').next()).collect();
    let mut all: Vec<&str> = commands().iter().map(|spec| spec.path).filter(|path| !path.contains(' ')).collect();
    listed.sort_unstable();
    all.sort_unstable();
    assert_eq!(listed, all);
    assert!(help.lines().all(|line| line.chars().count() <= 80), "{help}");
}

#[tokio::test]
async fn summaries_only_mention_consul_under_that_name() {
    let help = run_as("lictor", &["-h"]).await.1;
    assert!(!help.contains("Consul"), "{help}");
    for group in commands().iter().filter(|spec| matches!(spec.kind, CommandKind::Group)) {
        let args: Vec<&str> = group.path.split(' ').chain(["-h"]).collect();
        let help = run_as("lictor", &args).await.1;
        let heading = if group.path == "device" { "\nBoards:\n" } else { "\nSubcommands:\n" };
        let (_, list) = help.split_once(heading).unwrap();
        assert!(!list.contains("Consul"), "{help}");
    }
    let help = run_as("consul", &["snapshot", "-h"]).await.1;
    assert!(help.contains("Saves snapshot of Consul server state"), "{help}");
}

#[tokio::test]
async fn removing_an_mqtt_device_explains_how_to_delete_its_announcement() {
    for (meta, is_mqtt) in [(json!({"device": "mqtt", "broker": "mq:1883"}), true), (json!({"device": "udp"}), false)] {
        let bench = Bench::start().await;
        let node = json!({"Node": "lamp", "Address": "10.0.0.5", "Meta": meta, "ModifyIndex": 8});
        bench.cluster.answer("KVS.Get", Ok(json!({})));
        bench.cluster.answer("Catalog.NodeServices", Ok(json!({"NodeServices": {"Node": node}})));
        bench.cluster.answer("Txn.Apply", Ok(json!({})));
        let (code, out, err) = command(&bench, &["device", "remove", "lamp"]).await;
        assert_eq!((code, out.as_str()), (0, "Removed device: lamp\n"), "{err}");
        assert_eq!(err.contains("retained announcement is on the MQTT broker mq:1883"), is_mqtt, "{err}");
        assert_eq!(err.contains("mosquitto_pub -h HOST -r -n -t TOPIC"), is_mqtt, "{err}");
    }
}

#[tokio::test]
async fn debug_archives_contain_the_agents_data() {
    let bench = Bench::start().await;
    let folder = tempfile::tempdir().unwrap();
    let output = folder.path().join("found").display().to_string();
    let args = ["debug", "-capture=agent", "-capture=host", "-capture=cluster", "-output", &output];
    let (code, out, err) = command(&bench, &args).await;
    assert_eq!((code, err.as_str()), (0, ""));
    assert!(out.ends_with(&format!("    Saved debug archive: {output}.tar.gz\n")), "{out}");
    let archive = std::fs::File::open(format!("{output}.tar.gz")).unwrap();
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(archive));
    let paths = archive.entries().unwrap().map(|entry| entry.unwrap().path().unwrap().display().to_string());
    let mut paths: Vec<String> = paths.collect();
    paths.sort();
    let wanted = ["", "agent.json", "cluster.json", "host.json", "index.json", "members.json"];
    assert_eq!(paths, wanted.map(|name| format!("found/{name}")));
    assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 1, "only the archive is left");
    assert_eq!(command(&bench, &args).await.0, 1, "it is not written over");
}
