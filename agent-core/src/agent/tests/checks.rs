//! Each kind of check, with its outputs.

use super::*;

fn http(url: &'static str) -> CheckKind<'static> {
    CheckKind::Http {
        url,
        method: "",
        headers: &[("X-One", "1")],
        body: "",
        tls_skip_verify: false,
        interval: secs(10),
        timeout: secs(2),
    }
}

#[test]
fn ttl_checks_expire() {
    let mut world = World::new(false);
    world.register(TTL);
    world.run(secs(20));
    assert_eq!(world.check(), (Health::Critical, String::new()));
    let update = Command::UpdateTtl { id: "c", health: Health::Passing, output: "ok" };
    world.agent.command(world.now, update).unwrap();
    world.run(secs(29));
    assert_eq!(world.check(), (Health::Passing, "ok".into()));
    world.run(secs(2));
    assert_eq!(world.check(), (Health::Critical, "TTL expired (last output before timeout follows): ok".into()));
    // Registering again keeps the state.
    world.register(CheckKind::Ttl { ttl: secs(60) });
    let expired = world.check();
    assert_eq!(expired.0, Health::Critical);
    assert!(expired.1.starts_with("TTL expired"));
    world.run(secs(61));
    assert_eq!(world.check(), expired, "it does not grow each time");
    assert_eq!(
        world.agent.command(world.now, Command::UpdateTtl { id: "x", health: Health::Passing, output: "" }),
        Err(CommandError::Unknown)
    );
}

#[test]
fn tcp_checks_connect() {
    let mut world = World::new(false);
    world.register(CheckKind::Tcp { target: "127.0.0.1:80", interval: secs(5), timeout: secs(1) });
    world.run(secs(6));
    assert_eq!(world.check(), (Health::Critical, "dial tcp 127.0.0.1:80: connection failed".into()));
    world.peer = Peer::Silent;
    world.run(secs(6));
    assert_eq!(world.check(), (Health::Passing, "TCP connect 127.0.0.1:80: Success".into()));
    assert!(world.open.is_empty(), "the connection is closed again");
}

#[test]
fn a_check_that_gets_no_socket_neither_fails_nor_times_out() {
    let mut world = World::new(false);
    world.peer = Peer::Silent;
    world.register(CheckKind::Tcp { target: "127.0.0.1:80", interval: secs(5), timeout: secs(1) });
    world.run(secs(6));
    for _ in 0..20 {
        world.now += secs(1);
        world.agent.handle_timeout(world.now);
        loop {
            match world.agent.poll_output(&mut [0; MAX_DATAGRAM]) {
                Output::Connect { id, .. } => world.agent.postpone_check(world.now, id),
                Output::Wait { .. } => break,
                _ => {}
            }
        }
        assert_eq!(world.check().0, Health::Passing);
    }
    assert!(world.agent.stats().checks_postponed > 1);
    world.peer = Peer::Refuses;
    world.run(secs(5));
    assert_eq!(world.check().0, Health::Critical, "it runs again");
}

#[test]
fn http_checks_judge_the_status() {
    for (response, health, output) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\nfine", Health::Passing, "200 OK Output: fine"),
        ("HTTP/1.1 429 Too Many\r\n\r\nslow", Health::Warning, "429 Too Many Output: slow"),
        ("HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n", Health::Critical, "404 Not Found Output: "),
        (
            "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\n2;x\r\nde\r\n0\r\n\r\n",
            Health::Passing,
            "200 OK Output: abcde",
        ),
        ("HTTP/1.0 200 OK\n\n\u{1f600}x", Health::Passing, "200 OK Output: \u{1f600}x"),
    ] {
        let mut world = World::new(false);
        world.peer = Peer::Says(response);
        world.register(http("http://127.0.0.1:80/h?x=1"));
        world.run(secs(11));
        assert_eq!(world.check(), (health, format!("HTTP GET http://127.0.0.1:80/h?x=1: {output}")), "{response}");
        assert!(world.requests[0].starts_with("GET /h?x=1 HTTP/1.1\r\nX-One: 1\r\nHost: 127.0.0.1:80\r\n"));
        assert!(world.requests[0].ends_with("Connection: close\r\n\r\n"));
    }
    for (peer, output) in [
        (Peer::Refuses, "dial tcp 127.0.0.1:80: connection failed"),
        (Peer::Silent, "context deadline exceeded (Client.Timeout exceeded while awaiting headers)"),
        (Peer::Says("HTTP/1.1 20"), "EOF"),
        (Peer::Says("SSH-2.0 hello\r\n"), "malformed HTTP status code"),
    ] {
        let mut world = World::new(false);
        world.peer = peer;
        world.register(http("http://127.0.0.1"));
        world.run(secs(13));
        let want = format!("Get \"http://127.0.0.1\": {output}");
        assert_eq!(world.check().0, Health::Critical);
        assert!(want.starts_with(&world.check().1) && world.check().1.len() > 25, "{:?} for {want}", world.check());
        assert!(world.open.is_empty());
    }
}

/// Some endpoints send events without end, and some servers do not close the connection.
#[test]
fn an_http_check_whose_body_does_not_end_is_judged_by_its_status() {
    let mut world = World::new(false);
    world.peer = Peer::Silent;
    world.register(http("http://127.0.0.1:80/"));
    while world.requests.is_empty() {
        world.run(Duration::from_millis(100));
    }
    let id = *world.open.keys().next().unwrap();
    world.feed(id, b"HTTP/1.1 200 OK\r\n\r\nfine");
    world.run(secs(3));
    assert_eq!(world.check(), (Health::Passing, "HTTP GET http://127.0.0.1:80/: 200 OK Output: fine".into()));
    assert!(world.open.is_empty());
}

#[test]
fn http_checks_follow_redirects() {
    let moved = |code: u16, to: &str| format!("HTTP/1.1 {code} Moved\r\nServer: x\r\nlocation: {to}\r\nAge: 1\r\n\r\n");
    let fine = || "HTTP/1.1 200 OK\r\n\r\nfine".to_owned();
    let mut world = World::new(false);
    world.peer = Peer::Tells(vec![moved(301, "/a/b?x=1"), moved(302, "c"), moved(308, "http://10.0.0.9:81/d"), fine()]);
    world.register(http("http://127.0.0.1:80/h"));
    world.run(secs(11));
    assert_eq!(world.check(), (Health::Passing, "HTTP GET http://127.0.0.1:80/h: 200 OK Output: fine".into()));
    let asked = |request: &String| request.split("\r\nUser-Agent").next().unwrap().to_owned();
    assert_eq!(
        world.requests.iter().map(asked).collect::<Vec<_>>(),
        [
            "GET /h HTTP/1.1\r\nX-One: 1\r\nHost: 127.0.0.1:80",
            "GET /a/b?x=1 HTTP/1.1\r\nX-One: 1\r\nHost: 127.0.0.1:80",
            "GET /a/c HTTP/1.1\r\nX-One: 1\r\nHost: 127.0.0.1:80",
            "GET /d HTTP/1.1\r\nX-One: 1\r\nHost: 10.0.0.9:81",
        ]
    );

    // The check is registered again while it runs. The new run starts from the beginning.
    let mut world = World::new(false);
    world.peer = Peer::Tells(vec![moved(301, "/a"), fine()]);
    world.register(http("http://127.0.0.1/h"));
    while world.requests.is_empty() {
        world.run(Duration::from_micros(100));
    }
    world.register(http("http://127.0.0.1/i"));
    world.run(secs(11));
    assert_eq!(world.check(), (Health::Passing, "HTTP GET http://127.0.0.1/i: 200 OK Output: fine".into()));

    let round = vec![moved(307, "/h"); 10];
    for (answers, why) in [
        (round, "stopped after 10 redirects"),
        (vec!["HTTP/1.1 301 Moved\r\n\r\n".into()], "response missing Location header"),
        (vec![moved(301, "https://h/")], "redirected to https, which these checks do not speak"),
        (vec![moved(301, "ftp://h/")], "failed to parse Location header"),
        (vec![moved(301, &"x".repeat(5000))], "the Location header is too long"),
    ] {
        let mut world = World::new(false);
        // A failed first run is repeated within ten seconds.
        world.peer = Peer::Tells([&answers[..]; 3].concat());
        world.register(http("http://127.0.0.1/h"));
        world.run(secs(11));
        let (health, output) = world.check();
        let want = format!("Get \"http://127.0.0.1/h\": {why}");
        assert!(health == Health::Critical && want.starts_with(&output) && output.len() > 25, "{output:?} for {want}");
        assert!(world.open.is_empty());
    }
}

#[test]
fn a_long_body_is_cut_and_thresholds_hold_the_state() {
    let mut world = World::new(false);
    world.peer = Peer::Says("HTTP/1.1 200 OK\r\n\r\nééééééééééééééééééééééééééééééééééééééééééééééééééééééééééé");
    let def = CheckDef { id: "c", success_before_passing: 3, failures_before_critical: 2, ..check(http("http://h/")) };
    world.agent.command(world.now, Command::RegisterCheck(&def)).unwrap();
    world.run(secs(19));
    assert_eq!(world.check(), (Health::Critical, String::new()), "two good runs are not enough");
    world.run(secs(12));
    assert_eq!(world.check().0, Health::Passing);
    assert!(world.check().1.starts_with("HTTP GET http://h/: 200 OK Output: éé"));
    world.peer = Peer::Refuses;
    world.run(secs(10));
    assert_eq!(world.check().0, Health::Passing, "one bad run is not enough");
    world.run(secs(10));
    assert_eq!(world.check().0, Health::Critical);
}

#[test]
fn the_host_runs_its_checks_and_a_missing_report_is_critical() {
    let mut world = World::new(false);
    world.register(CheckKind::Host { key: 42, label: "", interval: secs(5), timeout: secs(1) });
    world.run(secs(5));
    let (id, key) = world.asked.pop().unwrap();
    assert_eq!(key, 42);
    world.agent.handle_check(world.now, id, Health::Warning, "hmm");
    assert_eq!(world.check(), (Health::Warning, "hmm".into()));
    world.run(secs(9));
    assert_eq!(world.check(), (Health::Critical, "Timed out (1s) running check".into()));
    // A late result for an older registration is ignored.
    world.register(CheckKind::Host { key: 43, label: "", interval: secs(5), timeout: secs(1) });
    world.agent.handle_check(world.now, id, Health::Passing, "late");
    assert_eq!(world.check().0, Health::Critical);
}

#[test]
fn a_run_can_be_brought_forward() {
    let mut world = World::new(false);
    world.register(CheckKind::Host { key: 42, label: "", interval: secs(3600), timeout: secs(1) });
    let name = world.agent.local().checks().next().unwrap().id().to_owned();
    let latest = world.now + secs(2);
    world.agent.run_check_by(world.now, &name, latest);
    world.agent.run_check_by(world.now, "unknown", latest);
    world.run(secs(3));
    assert_eq!(world.asked.pop().map(|(_, key)| key), Some(42));
}

#[test]
fn checks_that_are_started_together_do_not_stay_in_step() {
    let mut world = World::new(false);
    for key in 0..8 {
        let id = key.to_string();
        world.agent.command(world.now, Command::RegisterCheck(&CheckDef::host(&id, key, secs(60)))).unwrap();
        world.agent.run_check_by(world.now, &id, world.now);
    }
    let mut runs_per_second = vec![];
    for _ in 0..180 {
        world.run(secs(1));
        runs_per_second.push(world.asked.len());
        for (id, _) in world.asked.drain(..) {
            world.agent.handle_check(world.now, id, Health::Passing, "");
        }
    }
    assert_eq!(runs_per_second[0], 8);
    assert!(runs_per_second[1..].iter().all(|runs| *runs <= 2), "{runs_per_second:?}");
    assert_eq!(runs_per_second[120..].iter().sum::<usize>(), 8);
}

#[test]
fn checks_that_delay_each_other_after_a_pause_move_apart() {
    let mut world = World::new(false);
    for key in 0..8 {
        let kind = CheckKind::Host { key, label: "", interval: secs(10), timeout: secs(8) };
        world.agent.command(world.now, Command::RegisterCheck(&CheckDef::new(&key.to_string(), kind))).unwrap();
    }
    // Only `limit` runs per second get a result. The others time out.
    let run = |world: &mut World, limit: usize| {
        for _ in 0..60 {
            let mut left = limit;
            for _ in 0..100 {
                world.run(Duration::from_millis(10));
                for (id, _) in world.asked.drain(..).take(left) {
                    left -= 1;
                    world.agent.handle_check(world.now, id, Health::Passing, "");
                }
            }
        }
    };
    run(&mut world, 8);
    world.now += secs(12);
    run(&mut world, 2);
    assert!(world.agent.local().checks().all(|check| check.health() == Health::Passing));
}

#[test]
fn host_checks_that_are_always_due_take_turns_and_let_the_driver_run() {
    let mut world = World::new(false);
    for key in 0..3 {
        world
            .agent
            .command(world.now, Command::RegisterCheck(&CheckDef::host(&key.to_string(), key, secs(1))))
            .unwrap();
    }
    for _ in 0..3 {
        world.now += secs(1);
        world.agent.handle_timeout(world.now);
        let mut keys = vec![];
        while keys.len() < 10 {
            match world.agent.poll_output(&mut [0; MAX_DATAGRAM]) {
                Output::RunCheck { id, check, .. } => {
                    keys.push(check.key);
                    world.now += secs(1);
                    world.agent.handle_check(world.now, id, Health::Passing, "");
                }
                Output::Wait { until, .. } => {
                    assert!(until > Some(world.now));
                    break;
                }
                _ => {}
            }
        }
        assert_eq!(keys, [0, 1, 2]);
    }
}

#[test]
fn checks_take_turns_on_the_only_socket_of_a_driver() {
    let mut world = World::new(false);
    for target in ["10.0.0.7:1", "10.0.0.7:2", "10.0.0.7:3", "10.0.0.7:4"] {
        world.agent.command(world.now, Command::RegisterCheck(&CheckDef::tcp(target, target, secs(1)))).unwrap();
    }
    let mut ports = vec![];
    for _ in 0..8 {
        world.now += secs(1);
        world.agent.handle_timeout(world.now);
        let mut socket = None;
        loop {
            match world.agent.poll_output(&mut [0; MAX_DATAGRAM]) {
                Output::Connect { id, to: Target::Address(to), .. } if socket.is_none() => socket = Some((id, to)),
                Output::Connect { id, .. } => world.agent.postpone_check(world.now, id),
                Output::Wait { .. } => break,
                _ => {}
            }
        }
        let (id, to) = socket.unwrap();
        ports.push(to.port());
        world.agent.handle_stream(world.now, id, StreamInput::Failed);
    }
    assert_eq!(ports, [1, 2, 3, 4, 1, 2, 3, 4]);
}

#[cfg(feature = "watch")]
#[test]
fn a_watch_does_not_keep_the_last_connection_slot_from_checks() {
    let mut world = World::new(true);
    world.agent.streams = Streams::new(Box::leak(Box::new([ConnectionSlot::EMPTY; 2])));
    world.peer = Peer::Silent;
    world.server.index = 5;
    world.meet_server();
    world.agent.command(world.now, Command::Watch { key: "c" }).unwrap();
    world.run(secs(10));
    world.register(CheckKind::Tcp { target: "127.0.0.1:80", interval: secs(5), timeout: secs(1) });
    world.run(secs(6));
    assert_eq!(world.check().0, Health::Passing);
    world.store(Some("new"), 7);
    world.run(secs(10));
    assert_eq!(world.watched.last(), Some(&(Some("new".into()), 3)));
}

#[test]
fn an_early_expiry_does_not_deregister_the_service_sooner() {
    for status in [Health::Passing, Health::Critical] {
        let mut world = World::board();
        let job = CheckDef::ttl("job", secs(600));
        let checks = [CheckDef { id: "job", status, deregister_critical_after: secs(60), ..job }];
        let service = ServiceDef { checks: &checks, ..ServiceDef::new("backup", 0) };
        world.agent.command(world.now, Command::Register(&service)).unwrap();
        for wait in [1, 658] {
            world.agent.expire_ttl(world.now, "job");
            world.run(secs(wait));
            assert_eq!(world.server.checks["job"]["Status"], "critical");
        }
        world.run(secs(2));
        assert!(world.server.services.is_empty());
    }
}
