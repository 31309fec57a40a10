//! Tests Consul's command line with our agent, and our command line with Consul's agent.

use std::{
    fs,
    time::{Duration, UNIX_EPOCH},
};

use agent_tests::{
    Result,
    cli::{Cli, Outcome},
    cluster::{Agent, Builder, Cluster, SETTLE_TIMEOUT},
    http::text,
    scenario::commands,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

#[test]
fn consuls_commands_work_with_our_agent() {
    commands::work(Program::Consul, Program::Lictor).unwrap();
}

#[test]
fn our_commands_work_with_consuls_agent() {
    commands::work(Program::Lictor, Program::Consul).unwrap();
}

#[test]
fn a_lost_lock_ends_all_programs_of_its_job() {
    commands::lost_lock_ends_all(Program::Lictor, Program::Lictor).unwrap();
}

#[test]
fn commands_work_in_the_default_namespace() {
    commands::work_in_the_default_namespace(Program::Consul).unwrap();
    commands::work_in_the_default_namespace(Program::Lictor).unwrap();
}

/// Runs `line` as a command of `program`, without a token.
fn run(program: Program, agent: &Agent, line: &str) -> Outcome {
    let cli = agent.cli().with_program(program).unwrap();
    cli.with_token("").with_variable("TZ", "UTC").outcome(line).unwrap()
}

/// Starts a server with the mesh, and waits until its authority has a root.
fn mesh_server(builder: Builder<'_>) -> Result<Agent> {
    let agent = builder.settings(json!({"connect": {"enabled": true}})).start_server()?;
    wait::until("a root", SETTLE_TIMEOUT, || {
        let roots = agent.http.get("/v1/connect/ca/roots")?;
        wait::check(!text(&roots, "ActiveRootID").is_empty(), || roots.to_string())
    })?;
    Ok(agent)
}

fn commands_of_the_mesh_print_what_consuls_do(kind: Program) {
    let agent = mesh_server(Cluster::plain().program(kind)).unwrap();
    let both = |line: &str| [Program::Consul, Program::Lictor].map(|program| run(program, &agent, line));
    let says = |program, line: &str, out: &str| {
        assert_eq!(run(program, &agent, line), Outcome { code: 0, out: out.into(), err: String::new() }, "{line}");
    };
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("one.json").display().to_string();
    fs::write(&file, r#"{"SourceName": "*", "DestinationName": "db", "Action": "deny", "Description": "d"}"#).unwrap();
    for program in [Program::Consul, Program::Lictor] {
        says(program, "intention create -replace -deny web db", "Created: web => db (deny)\n");
        says(program, "intention create -replace -meta b=2 -meta a=1 web db", "");
        says(program, &format!("intention create -file {file}"), "Created: * => db (deny)\n");
        says(program, "intention match db", "web => db (allow)\n* => db (deny)\n");
        for line in [
            "get web db",
            "get * db",
            "get api db",
            "get 123",
            "create web db",
            "create a* db",
            "match -source web",
            "match a/b/c",
            "delete api db",
        ] {
            let [theirs, ours] = both(&format!("intention {line}"));
            assert_eq!(ours, theirs, "{line}");
        }
        for (names, code, reason) in [
            ("web db", 0, "Matched intention: ALLOW default/web => default/db (ID: "),
            ("api db", 1, "Matched intention: DENY default/* => default/db (ID: "),
            ("db web", 0, "default"),
        ] {
            let [theirs, ours] = both(&format!("intention check {names}"));
            assert_eq!((ours.code, theirs.code, &ours.out), (code, code, &theirs.out), "{names}");
            assert!(ours.err.contains(reason), "{names}: {ours:?}");
        }
        let list = run(Program::Lictor, &agent, "intention list").out;
        let rows: Vec<Vec<&str>> = list.lines().map(|line| line.split_whitespace().collect()).collect();
        assert_eq!((&rows[1][1..], &rows[2][1..]), (&["web", "allow", "db", "9"][..], &["*", "deny", "db", "8"][..]));
        says(program, &format!("intention delete {}", rows[1][0]), "Intention deleted.\n");
        says(program, "intention delete * db", "Intention deleted.\n");
    }
    assert_eq!(run(Program::Lictor, &agent, "intention list").code, 2);
    for (program, life) in [(Program::Consul, "24h"), (Program::Lictor, "48h")] {
        let [theirs, ours] = both("connect ca get-config");
        assert_eq!(ours, theirs);
        let mut configuration: Value = serde_json::from_str(&ours.out).unwrap();
        configuration["Config"]["LeafCertTTL"] = life.into();
        fs::write(&file, configuration.to_string()).unwrap();
        says(program, &format!("connect ca set-config -config-file {file}"), "Configuration updated!\n");
        assert!(run(program, &agent, "connect ca get-config").out.contains(life));
    }
}

#[test]
fn commands_of_the_mesh_print_what_consuls_do_on_our_server() {
    commands_of_the_mesh_print_what_consuls_do(Program::Lictor);
}

#[test]
fn commands_of_the_mesh_print_what_consuls_do_on_its_server() {
    commands_of_the_mesh_print_what_consuls_do(Program::Consul);
}

#[test]
fn a_root_that_ends_soon_is_named_until_it_is_replaced() -> Result<()> {
    let key = rcgen::KeyPair::generate()?;
    let mut root = rcgen::CertificateParams::default();
    root.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let ten_days = Duration::from_secs(10 * 86_400);
    root.not_after = rcgen::date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed()? + ten_days;
    let config = json!({"private_key": key.serialize_pem(), "root_cert": root.self_signed(&key)?.pem()});
    let agent = mesh_server(Cluster::plain().settings(json!({"connect": {"ca_config": config}})))?;
    let ours = |line: &str| run(Program::Lictor, &agent, line);
    for command in ["members", "status"] {
        // A command does not wait for the answer of a busy machine.
        wait::until("the warning", SETTLE_TIMEOUT, || {
            let ran = ours(command);
            wait::check(ran.code == 0 && ran.err.contains("CA expires at 2"), || format!("{ran:?}"))
        })?;
    }
    let config = json!({"PrivateKey": rcgen::KeyPair::generate()?.serialize_pem(), "ActivationDelay": "3s"});
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, json!({"Provider": "consul", "Config": config}).to_string())?;
    let ran = ours(&format!("connect ca set-config -config-file {}", file.path().display()));
    assert!(ran.out == "Configuration updated!\n" && ran.err.contains("after the ActivationDelay (3s)"), "{ran:?}");
    wait::until("the end of the warning", SETTLE_TIMEOUT, || {
        let ran = ours("members");
        wait::check(ran.code == 0 && ran.err.is_empty(), || format!("{ran:?}"))
    })
}

#[test]
fn members_leaves_no_error_in_the_log_if_the_mesh_is_off() {
    let folder = tempfile::tempdir().unwrap();
    let consul = Cli::new(&Program::Consul.program().unwrap(), folder.path());
    consul.run("tls ca create").unwrap();
    consul.run("tls cert create -server").unwrap();
    let file = |name: &str| folder.path().join(name);
    // Such a server has a root, but no mesh.
    let signing = json!({
        "auto_encrypt": {"allow_tls": true}, "ca_file": file("consul-agent-ca.pem"),
        "cert_file": file("dc1-server-consul-0.pem"), "key_file": file("dc1-server-consul-0-key.pem"),
    });
    for settings in [json!({}), signing] {
        let agent = Cluster::plain().settings(settings).start_server().unwrap();
        let ran = run(Program::Lictor, &agent, "members");
        assert_eq!((ran.code, ran.err.as_str()), (0, ""));
        assert_eq!(agent.http.get("/v1/internal/ui/list/mesh").unwrap(), json!({"Enabled": false, "RootEnds": null}));
        assert!(!agent.log().contains("Connect must be enabled"), "{}", agent.log());
    }
}

#[test]
fn watches_get_the_certificates_that_their_tokens_may_have() {
    let connect = json!({"test_ca_leaf_root_change_spread": "1ms"});
    let agent = mesh_server(Cluster::plain().acls().settings(json!({"connect": connect}))).unwrap();
    let token = agent.cli().json("acl token create -service-identity=web -format=json").unwrap();
    let token = text(&token, "SecretID");
    let folder = tempfile::tempdir().unwrap();
    // `tee` repeats its input, and the agent logs the output of handlers.
    let watch = |file: &str, kind: &str, service: Option<&str>, token: &str| {
        let mut watch = json!({"type": kind, "token": token, "args": ["tee", "-a", folder.path().join(file)]});
        if let Some(service) = service {
            watch["service"] = service.into();
        }
        watch
    };
    let watches = [
        watch("roots", "connect_roots", None, ""),
        watch("web", "connect_leaf", Some("web"), token),
        watch("db", "connect_leaf", Some("db"), token),
        watch("anonymous", "connect_leaf", Some("web"), ""),
    ];
    agent.set(&json!({"watches": watches})).unwrap();
    agent.cli().run("reload").unwrap();
    let input = |file: &str, run: usize| -> Value {
        wait::until(file, SETTLE_TIMEOUT, || {
            let all = fs::read_to_string(folder.path().join(file))?;
            Ok(serde_json::from_str(all.lines().nth(run).ok_or("the handler has not run")?)?)
        })
        .unwrap()
    };
    assert!(text(&input("roots", 0)["Roots"][0], "RootCert").starts_with("-----BEGIN CERTIFICATE"));
    let first = input("web", 0);
    assert!(text(&first, "ServiceURI").ends_with("/svc/web") && text(&first, "PrivateKeyPEM").contains("PRIVATE KEY"));

    let ran = run(Program::Lictor, &agent, &format!("watch -token={token} -type=connect_leaf -service=web"));
    assert_eq!(serde_json::from_str::<Value>(&ran.out).unwrap(), first);
    let ran = run(Program::Lictor, &agent, "watch -type=connect_leaf -service=web");
    assert!(ran.code == 1 && ran.err.contains("Permission denied"), "{ran:?}");

    let config = json!({"PrivateKey": rcgen::KeyPair::generate().unwrap().serialize_pem(), "ActivationDelay": "1s"});
    let configuration = json!({"Provider": "consul", "Config": config}).to_string();
    agent.api().put("/v1/connect/ca/configuration", &configuration).unwrap();
    assert_eq!(input("roots", 1)["Roots"].as_array().unwrap().len(), 2);
    assert_ne!(input("web", 1)["CertPEM"], first["CertPEM"]);

    let log = agent.log();
    assert!(log.matches("Watch errored: type=connect_leaf").count() >= 2, "{log}");
    assert!(!folder.path().join("db").exists() && !folder.path().join("anonymous").exists());
    assert!(log.contains("hidden, because the input has a private key") && !log.contains("PRIVATE KEY"), "{log}");
}
