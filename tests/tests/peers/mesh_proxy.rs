//! Tests the proxies of the service mesh: ours as a command and inside the agent, with those of the real Consul.

use std::{
    io::{ErrorKind, Read as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    process::Command,
    thread,
    time::Duration,
};

use agent_tests::{
    Result, clients,
    clock::Clock,
    cluster::{Agent, Builder, Cluster, ROOT, SETTLE_TIMEOUT},
    http::{Client, list, text},
    mesh::{self, Echo, Plan, Proxy, ProxyCommand, Service},
    process::Process,
    scenario::{
        mesh_denials::{self, Denial, Fault, Round},
        mesh_trust,
    },
    subject::Program::{Consul, Lictor},
    wait,
};
use rustix::process::Signal;
use serde_json::{Value, json};

const OURS: Proxy = Proxy::Command(Lictor);
const CONSULS: Proxy = Proxy::Command(Consul);

/// A cluster whose agents all have the mesh.
fn meshed<'a>() -> Builder<'a> {
    Cluster::plain().settings(json!({"connect": {"enabled": true}, "log_level": "info"}))
}

/// The settings of an agent that is the proxy of its services.
fn own_proxies() -> Value {
    json!({"lictor": {"proxies": true}})
}

fn start(agent: &Agent, proxy: Proxy, name: &str, upstreams: &[&str]) -> Service {
    Service::start(agent, proxy, Plan { name, upstreams, ..Plan::default() }).unwrap()
}

fn until(what: &str, look: impl FnMut() -> Result<()>) {
    wait::until(what, SETTLE_TIMEOUT, look).unwrap();
}

/// Waits until the proxy of `service` has logged `words`, and returns its log.
fn logs(service: &Service, agent: &Agent, words: &str) -> String {
    let log = || service.command.as_ref().map_or_else(|| agent.log(), |command| command.process.log());
    until(words, || wait::check(log().contains(words), log));
    log()
}

fn is_closed(address: SocketAddr) {
    until("a closed port", || wait::check(TcpStream::connect(address).is_err(), || format!("{address} is open")));
}

#[test]
fn all_proxies_call_each_other_obey_new_denials_and_need_no_server() {
    let mut cluster = meshed().client(Lictor).client(Consul).start().unwrap();
    cluster.add_client(Lictor, &own_proxies()).unwrap();
    let server = &mut cluster.servers[0];
    let [lictor, consul, proxying] = &cluster.clients[..] else { unreachable!("there are three clients") };
    let all = [
        ("ours-at-lictor", lictor, OURS),
        ("ours-at-consul", consul, OURS),
        ("agent", proxying, Proxy::Agent),
        ("consuls-at-lictor", lictor, CONSULS),
        ("consuls-at-consul", consul, CONSULS),
    ];
    let names = all.map(|(name, ..)| name);
    let query = json!({"Name": "near", "Service": {"Service": "agent"}});
    mesh::ask(server, "POST", "/v1/query", "", &query).unwrap();
    let upstreams = [&names[..], &["near.query", "unused"]].concat();
    let services = all.map(|(name, agent, proxy)| start(agent, proxy, name, &upstreams));
    let _unused = start(lictor, OURS, "unused", &[]);
    let ours = &services[..3];
    for caller in &services {
        for name in &upstreams[..=names.len()] {
            caller.reaches(name).unwrap();
        }
    }

    // Only our proxies pass on the end of one direction, and the service closes the other one when it sees that.
    for (caller, name) in ours.iter().zip(["ours-at-consul", "agent", "ours-at-lictor"]) {
        let (mut stream, mut heard) = (caller.call(name).unwrap(), String::new());
        std::io::Write::write_all(&mut stream, b"last words").unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        stream.read_to_string(&mut heard).unwrap();
        assert_eq!(heard, "last words");
    }

    let (denied, other) = (&services[3], &services[0]);
    for (called, (_, agent, _)) in ours.iter().zip(all) {
        let (open, unconcerned) = (denied.call(&called.name).unwrap(), other.call(&called.name).unwrap());
        mesh::intend(server, "", &denied.name, "deny", &called.name).unwrap();
        mesh::ends(&open).unwrap();
        denied.call(&called.name).unwrap_err();
        mesh::echoes(&unconcerned).unwrap();
        let log = logs(called, agent, "no longer allowed: caller=\"consuls-at-lictor\"");
        assert!(!log.contains("a handshake has failed"), "the sidecar's check is in the log: {log}");
    }

    // Nobody has called `unused` yet.
    all[..3].iter().try_for_each(|(_, agent, _)| mesh::has_instances(agent, "unused", 1)).unwrap();
    server.kill().unwrap();
    thread::scope(|scope| {
        for (caller, name) in ours.iter().flat_map(|caller| upstreams.iter().map(move |name| (caller, name))) {
            scope.spawn(move || caller.call(name).unwrap());
        }
    });
}

#[test]
fn the_agent_follows_its_registrations() {
    let agent = meshed().settings(own_proxies()).start_server().unwrap();
    let (web, db) = (start(&agent, Proxy::Agent, "web", &["db"]), start(&agent, Proxy::Agent, "db", &[]));
    let open = web.reaches("db").unwrap();
    let elsewhere = SocketAddr::new(agent.network.address(2), db.public.port());
    assert!(TcpStream::connect(elsewhere).is_err(), "it listens on all addresses");

    let taken = TcpListener::bind((agent.gossip().ip(), 0)).unwrap();
    let (address, mut changed) = (taken.local_addr().unwrap(), web.registration.clone());
    let more = json!({"DestinationName": "web", "LocalBindAddress": address.ip(), "LocalBindPort": address.port()});
    changed["Connect"]["SidecarService"]["Proxy"]["Upstreams"].as_array_mut().unwrap().push(more);
    mesh::ask(&agent, "PUT", "/v1/agent/service/register", "", &changed).unwrap();
    let complaint = format!("cannot listen on {address}");
    logs(&web, &agent, &complaint);
    drop(taken);
    until("the new upstream", || mesh::call(address).map(drop));
    assert_eq!(agent.log().matches(&complaint).count(), 1);
    mesh::echoes(&open).unwrap();

    agent.http.put("/v1/agent/service/deregister/db", "").unwrap();
    mesh::ends(&open).unwrap();
    is_closed(db.public);
}

#[test]
fn a_proxy_is_closed_while_its_registration_cannot_be_used() {
    for (proxy, settings) in [(Proxy::Agent, own_proxies()), (OURS, json!({}))] {
        let agent = meshed().settings(settings).start_server().unwrap();
        let web = start(&agent, proxy, "web", &["web"]);
        let (open, mut wrong) = (web.reaches("web").unwrap(), web.registration.clone());
        let clash =
            json!({"DestinationName": "db", "LocalBindAddress": web.public.ip(), "LocalBindPort": web.public.port()});
        wrong["Connect"]["SidecarService"]["Proxy"]["Upstreams"] = json!([clash]);
        mesh::ask(&agent, "PUT", "/v1/agent/service/register", "", &wrong).unwrap();
        logs(&web, &agent, "two listeners have the address");
        mesh::ends(&open).unwrap();
        is_closed(web.upstream("web").unwrap());
        is_closed(web.public);

        mesh::ask(&agent, "PUT", "/v1/agent/service/register", "", &web.registration).unwrap();
        web.reaches("web").unwrap();
    }
}

#[test]
fn flags_make_a_proxy_that_is_registered_while_it_runs() {
    // Only this thread can skip the test if Consul cannot be had.
    Consul.program().unwrap();
    thread::scope(|scope| {
        for (program, signal) in [(Lictor, Signal::TERM), (Consul, Signal::INT)] {
            scope.spawn(move || {
                let settings = if program == Lictor { own_proxies() } else { json!({}) };
                let agent = meshed().program(program).settings(settings).start_server().unwrap();
                let echo = Echo::start(agent.gossip().ip()).unwrap();
                let [public, upstream] = mesh::free_addresses(echo.address.ip(), 2).unwrap()[..] else {
                    unreachable!()
                };
                let run = |flags: String| {
                    let flags: Vec<String> = flags.split(' ').map(str::to_owned).collect();
                    ProxyCommand::start(Lictor, &agent, &flags, None).unwrap()
                };
                let listen = format!("-listen=:{} -service-addr={}", public.port(), echo.address);
                let mut db = run(format!("-service=db {listen} -register -register-id=1 -pprof-addr=:1 -log-json"));
                let _web = run(format!("-service=web -upstream=db:{upstream}"));
                until("a call", || mesh::call(upstream).map(drop));
                assert_eq!(agent.http.get("/v1/agent/service/db-proxy-1").unwrap()["Port"], public.port());

                db.process.signal(signal).unwrap();
                assert!(db.process.wait(SETTLE_TIMEOUT).unwrap().success());
                assert_eq!(agent.http.get("/v1/agent/services").unwrap(), json!({}));
                let lines: Vec<Value> =
                    db.process.log().lines().map(|line| serde_json::from_str(line).unwrap()).collect();
                assert!(lines.iter().any(|line| text(line, "@message").starts_with("-pprof-addr has no effect")));

                let mut lost = run("-sidecar-for=db".to_owned());
                assert_eq!(lost.process.wait(SETTLE_TIMEOUT).unwrap().code(), Some(1));
                assert!(lost.process.log().contains("No sidecar proxy registered for db"));
            });
        }
    });
}

#[test]
fn proxies_have_the_rights_of_their_tokens() {
    let cluster = meshed().client(Lictor).client(Consul).acls().server_settings(own_proxies()).start().unwrap();
    let (server, lictor, consul) = (cluster.server(), &cluster.clients[0], &cluster.clients[1]);
    let token = |service: &str| {
        cluster.put("/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": service}]})).unwrap()
    };
    let all = [("a", server, Proxy::Agent), ("b", lictor, OURS), ("c", consul, OURS)];
    let (names, tokens) = (all.map(|(name, ..)| name), all.map(|(name, ..)| token(name)));
    let start = |((name, agent, proxy), token): ((&str, &Agent, Proxy), &Value)| {
        let plan = Plan { name, upstreams: &names, token: text(token, "SecretID"), ..Plan::default() };
        wait::until("a registration", SETTLE_TIMEOUT, || Service::start(agent, proxy, plan)).unwrap()
    };
    let services: Vec<Service> = all.into_iter().zip(&tokens).map(start).collect();
    for (at, caller) in services.iter().enumerate() {
        let (called, (_, agent, _)) = (&services[(at + 1) % 3], all[(at + 1) % 3]);
        until("a refusal", || {
            assert!(caller.call(&called.name).is_err(), "it is allowed by default");
            let log = called.command.as_ref().map_or_else(|| agent.log(), |command| command.process.log());
            wait::check(log.contains("a caller is refused") && log.contains("Default behavior"), || log)
        });
        let intention = mesh::intend(server, ROOT, &caller.name, "allow", &called.name).unwrap();
        let open = caller.reaches(&called.name).unwrap();
        cluster.request("DELETE", &intention, "").unwrap();
        mesh::ends(&open).unwrap();
    }

    // The agent does not lend its own rights to a proxy, and takes a new token without a restart.
    mesh::intend(server, ROOT, "b", "allow", "a").unwrap();
    services[1].reaches("a").unwrap();
    cluster.request("DELETE", &format!("/v1/acl/token/{}", text(&tokens[0], "AccessorID")), "").unwrap();
    until("the end of its rights", || wait::check(services[1].call("a").is_err(), || "it is called".to_owned()));
    let again = token("a");
    mesh::ask(server, "PUT", "/v1/agent/service/register", text(&again, "SecretID"), &services[0].registration)
        .unwrap();
    services[1].reaches("a").unwrap();
    assert!(!server.log().contains(text(&tokens[0], "SecretID")));

    // A proxy that may only read any more stops calling, although its certificate is still valid.
    mesh::intend(server, ROOT, "a", "allow", "b").unwrap();
    services[0].reaches("b").unwrap();
    let other = json!({"ServiceIdentities": [{"ServiceName": "other"}]});
    cluster.put(&format!("/v1/acl/token/{}", text(&again, "AccessorID")), &other).unwrap();
    until("the end of its calls", || wait::check(services[0].call("b").is_err(), || "it calls".to_owned()));
}

/// With `LICTOR_LONG`, 1,000 connections are open meanwhile.
#[test]
fn no_call_fails_while_the_root_is_replaced() {
    let calls = agent_tests::repetitions(30, 1000) as usize;
    mesh::allow_many_connections().unwrap();
    let settings = json!({"connect": {"test_ca_leaf_root_change_spread": "1s"}});
    let builder = meshed().client(Lictor).client(Consul).settings(settings).server_settings(own_proxies());
    let cluster = builder.start().unwrap();
    let (server, lictor, consul) = (cluster.server(), &cluster.clients[0], &cluster.clients[1]);
    let all = [("a", server, Proxy::Agent), ("b", lictor, OURS), ("c", consul, CONSULS)];
    let names = all.map(|(name, ..)| name);
    let services = all.map(|(name, agent, proxy)| start(agent, proxy, name, &names));
    let call = |number: usize| (&services[number % 3], names[(number + 1) % 3]);
    let mut open: Vec<TcpStream> = (0..3).map(call).map(|(caller, name)| caller.reaches(name).unwrap()).collect();
    let serials = || {
        let leaf = |(name, agent, _): (&str, &Agent, _)| agent.http.get(&format!("/v1/agent/connect/ca/leaf/{name}"));
        all.map(|one| leaf(one).unwrap()["SerialNumber"].clone())
    };
    let active = || server.http.get("/v1/connect/ca/roots").unwrap()["ActiveRootID"].clone();
    let (old_serials, old_root) = (serials(), active());

    let mut more = |count: usize| {
        for _ in 0..count {
            let (caller, name) = call(open.len());
            open.push(caller.call(name).unwrap());
        }
    };
    more(calls);

    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let config = json!({"Provider": "consul", "Config": {"PrivateKey": key, "ActivationDelay": "2s"}});
    mesh::ask(server, "PUT", "/v1/connect/ca/configuration", "", &config).unwrap();
    // The pauses between looks spread the calls over the rotation.
    until("new leaves", || {
        more(3 + calls / 100);
        let is_done = active() != old_root && serials().iter().zip(&old_serials).all(|(new, old)| new != old);
        wait::check(is_done, || format!("{:?}", serials()))
    });
    more(calls / 3);
    open.iter().try_for_each(mesh::echoes).unwrap();
    assert_eq!(list(&server.http.get("/v1/connect/ca/roots").unwrap()["Roots"]).len(), 2);
}

#[test]
fn the_first_call_after_the_clock_has_jumped_succeeds() {
    let mut cluster = meshed().clients(1).clocks().start().unwrap();
    cluster.add_client(Lictor, &own_proxies()).unwrap();
    let (lictor, proxying) = (&cluster.clients[0], &cluster.clients[1]);
    let clock = Clock::new().unwrap();
    let plan = Plan { name: "web", upstreams: &["db"], clock: Some(&clock), ..Plan::default() };
    let (web, db) = (Service::start(lictor, OURS, plan).unwrap(), start(proxying, Proxy::Agent, "db", &["web"]));
    let open = [web.reaches("db").unwrap(), db.reaches("web").unwrap()];
    // A leaf lives for three days. After the second jump, it is not valid yet.
    for days in [4, 1] {
        let ahead = Duration::from_secs(days * 24 * 3600).as_millis() as i64;
        cluster.agents().try_for_each(|agent| agent.set_clock(ahead)).unwrap();
        clock.set(ahead).unwrap();
        web.call("db").unwrap();
        db.call("web").unwrap();
    }
    open.iter().try_for_each(mesh::echoes).unwrap();
}

/// `LICTOR_SEEDS` replays the plan of an earlier run.
#[test]
fn no_random_fault_of_the_servers_lets_a_denied_caller_through() {
    let seed = agent_tests::seeds::one(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs());
    let rounds = mesh_denials::plan(seed, agent_tests::repetitions(2, 30));
    mesh_denials::run(&rounds).unwrap();
}

fn denied_during(fault: Fault) {
    mesh_denials::run(&[Round { fault, denial: Denial::Intention, rotates: false }]).unwrap();
}

#[test]
fn a_server_that_lags_takes_no_denial_back() {
    denied_during(Fault::Lag(2));
}

#[test]
fn a_denial_after_an_outage_closes_open_connections() {
    denied_during(Fault::Outage);
}

#[test]
fn a_denial_after_a_restore_on_new_servers_closes_open_connections() {
    denied_during(Fault::NewServers);
}

#[test]
fn a_transfer_looks_broken_if_a_proxy_is_killed() {
    let agent = meshed().start_server().unwrap();
    let listener = TcpListener::bind((agent.gossip().ip(), 0)).unwrap();
    let plan = Plan { name: "db", address: listener.local_addr().ok(), ..Plan::default() };
    let (web, mut db) = (start(&agent, OURS, "web", &["db"]), Service::start(&agent, OURS, plan).unwrap());
    mesh::has_instances(&agent, "db", 1).unwrap();
    listener.set_nonblocking(true).unwrap();
    let mut caller =
        wait::until("the upstream", SETTLE_TIMEOUT, || Ok(TcpStream::connect(web.upstream("db")?)?)).unwrap();
    std::io::Write::write_all(&mut caller, b"half").unwrap();
    let mut service = wait::until("the call", SETTLE_TIMEOUT, || Ok(listener.accept()?.0)).unwrap();
    [&caller, &service].iter().for_each(|end| end.set_read_timeout(Some(SETTLE_TIMEOUT)).unwrap());
    service.read_exact(&mut [0; 4]).unwrap();
    db.command.as_mut().unwrap().process.kill().unwrap();
    for mut end in [caller, service] {
        assert_eq!(end.read(&mut [0]).map_err(|error| error.kind()), Err(ErrorKind::ConnectionReset));
    }
}

#[test]
fn no_spelling_of_a_name_gets_past_a_token() {
    mesh_trust::names_in_another_case().unwrap();
}

#[test]
fn commands_find_intentions_in_any_case_and_drop_no_field() {
    mesh_trust::commands_for_intentions().unwrap();
}

#[test]
fn acl_enable_names_the_calls() {
    mesh_trust::acl_enable_names_the_calls().unwrap();
}

#[test]
fn another_provider_turns_the_mesh_off() {
    mesh_trust::another_provider_turns_the_mesh_off().unwrap();
}

#[test]
fn a_restore_names_the_root_that_returns() {
    mesh_trust::a_restore_names_the_root_that_returns().unwrap();
}

#[test]
fn a_leaf_from_the_future_is_replaced() {
    mesh_trust::a_leaf_from_the_future_is_replaced().unwrap();
}

#[test]
fn a_root_outlives_a_wrong_clock() {
    mesh_trust::a_root_outlives_a_wrong_clock().unwrap();
}

/// Behind Consul's proxy this fails, because that promises HTTP/2 for every service.
#[test]
fn traefik_reaches_a_service_with_http_1() {
    let programs = clients::get("traefik").unwrap();
    let agent = meshed().start_server().unwrap();
    let folder = tempfile::tempdir().unwrap();
    let api = agent.http.address();
    let rule = "traefik.http.routers.leader.rule=Path(`/v1/status/leader`)";
    let tags = ["traefik.enable=true", "traefik.consulcatalog.connect=true", rule];
    let plan = Plan { name: "api", tags: &tags, address: Some(api), ..Plan::default() };
    let _service = Service::start(&agent, OURS, plan).unwrap();

    let address = mesh::free_addresses(api.ip(), 1).unwrap()[0];
    let mut command = Command::new(programs.join("bin/traefik"));
    command.args(["--global.checknewversion=false", "--global.sendanonymoususage=false"]);
    command.arg(format!("--entrypoints.web.address={address}"));
    let catalog = ["connectaware=true", "servicename=traefik", "exposedbydefault=false", "refreshinterval=1s"];
    command.args(catalog.map(|setting| format!("--providers.consulcatalog.{setting}")));
    command.arg(format!("--providers.consulcatalog.endpoint.address={api}"));
    let mut running = Process::start("traefik", command, &folder.path().join("log")).unwrap();
    let (traefik, leader) = (Client::new(address), agent.http.get("/v1/status/leader").unwrap());
    until("an answer through Traefik", || {
        running.check_running()?;
        let answer = traefik.get("/v1/status/leader")?;
        wait::check(answer == leader, || answer.to_string())
    });

    // Traefik keeps its connection open, and loses it.
    mesh::intend(&agent, "", "traefik", "deny", "api").unwrap();
    until("a refusal", || {
        let answer = traefik.ask("/v1/status/leader")?;
        wait::check(answer.status >= 500, || format!("{answer:?}"))
    });
}
