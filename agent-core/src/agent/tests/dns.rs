//! DNS queries, with and without a server to ask.

use super::*;

/// A DNS query for `name`.
fn query(id: u16, name: &str, kind: u16) -> Vec<u8> {
    let mut out = [&id.to_be_bytes()[..], &[1, 0, 0, 1, 0, 0, 0, 0, 0, 0]].concat();
    for label in name.split('.') {
        out.push(label.len() as u8);
        out.extend_from_slice(label.as_bytes());
    }
    out.extend_from_slice(&[0, (kind >> 8) as u8, kind as u8, 0, 1]);
    out
}

#[test]
fn names_are_answered_from_members_services_and_servers() {
    let asker: SocketAddr = "10.0.0.77:5353".parse().unwrap();
    let mut world = World::new(true);
    let ask = |world: &mut World, name: &str, kind: u16| {
        world.agent.handle_datagram(world.now, Port::Dns, asker, &mut query(7, name, kind));
        world.pump();
        let (to, answer) = world.answers.pop().unwrap_or_else(|| panic!("no answer for {name}"));
        assert_eq!((to, &answer[..2]), (asker, &[0, 7][..]));
        // Response code, number of answers, and the last four bytes.
        (answer[3] & 15, answer[7], answer[answer.len() - 4..].to_vec())
    };
    let web = ServiceDef { name: "web", port: 80, ..ServiceDef::default() };
    world.agent.command(world.now, Command::Register(&web)).unwrap();
    assert_eq!(ask(&mut world, "n1.node.consul", 1), (0, 1, vec![10, 0, 0, 1]));
    assert_eq!(ask(&mut world, "web.service.consul", 1), (0, 1, vec![10, 0, 0, 1]), "nobody to ask: our own");
    world.meet_server();
    world.run(secs(5));
    assert_eq!(ask(&mut world, "s1.node.consul", 1), (0, 1, vec![10, 0, 0, 9]));
    world.server.take_methods();
    let instance = |ip: &str, status: &str| {
        json!({"Node": {"Node": "x", "Address": ip}, "Service": {"Address": "", "Port": 9},
            "Checks": [{"Status": status}]})
    };
    world.server.canned.insert("ExecuteRemote", json!({"Nodes": [instance("10.0.0.5", "passing")], "Index": 1}));
    assert_eq!(ask(&mut world, "db.service.consul", 1), (0, 1, vec![10, 0, 0, 5]));
    assert_eq!(ask(&mut world, "db.service.consul", 1), (0, 1, vec![10, 0, 0, 5]));
    assert_eq!(world.server.take_methods(), ["ExecuteRemote"], "asked once in two seconds");
    world.server.canned.insert("ExecuteRemote", json!({"Nodes": null}));
    assert_eq!(ask(&mut world, "no.service.consul", 1).0, 3);
    world
        .server
        .canned
        .insert("NodeServices", json!({"NodeServices": {"Node": {"Node": "ext", "Address": "10.9.9.9"}}}));
    assert_eq!(ask(&mut world, "ext.node.consul", 1), (0, 1, vec![10, 9, 9, 9]));
    world.server.errors.insert("ExecuteRemote", "No cluster leader".into());
    assert_eq!(ask(&mut world, "bad.service.consul", 1).0, 2);
    world.server.errors.insert("ExecuteRemote", "No path to datacenter".into());
    assert_eq!(ask(&mut world, "x.service.dc9.consul", 1).0, 3);
    // If there are more queries than slots, some are dropped, but none are mixed up. Invalid data does no harm.
    for id in 0..5u16 {
        world.agent.handle_datagram(world.now, Port::Dns, asker, &mut query(id, "n1.node.consul", 1));
    }
    world.agent.handle_datagram(world.now, Port::Dns, asker, &mut [1, 2, 3]);
    world.pump();
    assert_eq!(world.answers.len(), 2);
    assert_eq!(world.agent.stats().queries_dropped, 4);
}

#[test]
fn answers_contain_new_metadata() {
    let mut world = World::new(false);
    world.agent.set_meta(world.now, &[("rack", "9")]);
    let asker: SocketAddr = "10.0.0.77:5353".parse().unwrap();
    world.agent.handle_datagram(world.now, Port::Dns, asker, &mut query(7, "n1.node.consul", 16));
    world.pump();
    let (_, answer) = world.answers.pop().unwrap();
    assert!(answer.ends_with(b"\x06rack=9"), "{answer:?}");
}

/// Like [`query`], from a client that supports EDNS with 1,232 bytes.
fn edns_query(name: &str) -> Vec<u8> {
    let mut out = query(7, name, 1);
    out[11] = 1;
    out.extend_from_slice(&[0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0]);
    out
}

/// The last bytes of an answer that is marked as stale: an EDNS record with one option, which is extended error 3.
const STALE: [u8; 17] = [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 6, 0, 15, 0, 2, 0, 3];

#[test]
fn without_a_server_stored_answers_are_used() {
    let asker: SocketAddr = "10.0.0.77:5353".parse().unwrap();
    let mut world = World::new(true);
    // Response code, sorted addresses, and whether the answer is marked as stale.
    let look = |world: &mut World| {
        let (_, answer) = world.answers.pop().unwrap_or_else(|| panic!("no answer"));
        let mut addresses: Vec<u8> = (0..answer[7])
            .map(|nth| {
                // Each record: a pointer to the question, type, class, TTL, length, address.
                let question = 12 + answer[12..].iter().position(|&byte| byte == 0).unwrap() + 5;
                answer[question + 16 * usize::from(nth) + 15]
            })
            .collect();
        addresses.sort_unstable();
        (answer[3] & 15, addresses, answer.ends_with(&STALE))
    };
    let ask = |world: &mut World, name: &str| {
        world.agent.handle_datagram(world.now, Port::Dns, asker, &mut edns_query(name));
        world.pump();
    };
    let web = ServiceDef { name: "web", port: 80, ..ServiceDef::default() };
    world.agent.command(world.now, Command::Register(&web)).unwrap();
    world.meet_server();
    world.meet("n5", 5, &[("role", "node"), ("dc", "dc1"), ("id", "n5")]);
    world.run(secs(5));
    let instance = |node: &str, ip: &str| {
        json!({"Node": {"Node": node, "Address": ip}, "Service": {"Address": "", "Port": 9},
            "Checks": [{"Status": "passing"}]})
    };
    let nodes = json!({"Nodes": [instance("n5", "10.0.0.5"), instance("n1", "10.0.0.1"), instance("n6", "10.0.0.6")]});
    world.server.canned.insert("ExecuteRemote", nodes);
    ask(&mut world, "web.service.consul");
    assert_eq!(look(&mut world), (0, vec![1, 5, 6], false), "from the server");
    world.run(secs(10));

    // The server stops answering on its open connection. A waiting query must be answered before a client gives up.
    world.open.clear();
    ask(&mut world, "web.service.consul");
    world.run(Duration::from_millis(1700));
    assert!(world.answers.is_empty(), "the server gets its time");
    world.run(Duration::from_millis(200));
    assert_eq!(look(&mut world), (0, vec![1, 5, 6], true), "the server is too slow");

    // The server refuses connections, but is still a member.
    world.server_up = false;
    world.run(secs(60));
    ask(&mut world, "web.service.consul");
    assert_eq!(look(&mut world), (0, vec![1, 5, 6], true), "the server refuses");
    ask(&mut world, "other.service.consul");
    assert_eq!(look(&mut world), (2, vec![], false), "never learnt");

    // Gossip declares the server dead, and one of the instances, too.
    world.lose("s1");
    world.lose("n5");
    world.run(secs(60));
    ask(&mut world, "web.service.consul");
    assert_eq!(look(&mut world), (0, vec![1, 6], true), "without the dead");
    ask(&mut world, "n5.node.consul");
    assert_eq!(look(&mut world), (0, vec![5], false), "gossip's own knowledge is never stale");
    // For our own services, our own tables count, and not the stored answer.
    world.agent.command(world.now, Command::Deregister { id: "web" }).unwrap();
    ask(&mut world, "web.service.consul");
    assert_eq!(look(&mut world), (0, vec![6], true), "our own is gone");
    world.run(secs(23 * 3600));
    ask(&mut world, "web.service.consul");
    assert_eq!(look(&mut world), (0, vec![6], true), "a day is not over");
    world.run(secs(3600));
    ask(&mut world, "web.service.consul");
    assert_eq!(look(&mut world), (3, vec![], false), "too old to be of use");

    // The server is back, and its answers are used again.
    world.server_up = true;
    world.server.canned.insert("ExecuteRemote", json!({"Nodes": [instance("n7", "10.0.0.7")]}));
    world.meet("s1", 9, &[("role", "consul"), ("dc", "dc1"), ("port", "8300"), ("id", "s")]);
    world.run(secs(60));
    ask(&mut world, "web.service.consul");
    world.run(secs(1));
    assert_eq!(look(&mut world), (0, vec![7], false), "reconciled");
}

/// Stored answers are for the time without servers, and for the token that has read them.
#[test]
fn a_refusal_deletes_the_stored_answer() {
    let asker: SocketAddr = "10.0.0.77:5353".parse().unwrap();
    // Response code and number of answers.
    let ask = |world: &mut World, name: &str| {
        world.agent.handle_datagram(world.now, Port::Dns, asker, &mut query(7, name, 1));
        world.pump();
        let (_, answer) = world.answers.pop().unwrap_or_else(|| panic!("no answer for {name}"));
        (answer[3] & 15, answer[7])
    };
    let web = ServiceDef { name: "web", port: 80, ..ServiceDef::default() };
    for refusal in ["rpc error making call: ACL not found", "Permission denied", ""] {
        let mut world = World::new(true);
        world.agent.command(world.now, Command::Register(&web)).unwrap();
        world.meet_server();
        world.run(secs(5));
        let instance = json!({"Node": {"Node": "n5", "Address": "10.0.0.5"}, "Service": {"Address": "", "Port": 9},
            "Checks": [{"Status": "passing"}]});
        world.server.canned.insert("ExecuteRemote", json!({"Nodes": [instance]}));
        assert_eq!([ask(&mut world, "db.service.consul"), ask(&mut world, "web.service.consul")], [(0, 1); 2]);
        world.run(secs(10));
        if refusal.is_empty() {
            world.agent.set_tokens(world.now, "", "other");
        } else {
            world.server.errors.insert("ExecuteRemote", refusal.into());
            assert_eq!([ask(&mut world, "db.service.consul"), ask(&mut world, "web.service.consul")], [(2, 0); 2]);
        }
        // The connection is lost, which is only noticed at the next call.
        world.server_up = false;
        world.open.clear();
        world.agent.handle_datagram(world.now, Port::Dns, asker, &mut query(7, "other.service.consul", 1));
        world.run(secs(60));
        world.answers.clear();
        world.lose("s1");
        assert_eq!(ask(&mut world, "db.service.consul"), (3, 0), "{refusal:?}: the old answer is back");
        assert_eq!(
            ask(&mut world, "web.service.consul"),
            (0, 1),
            "{refusal:?}: our own service is known without servers"
        );
    }
}

#[test]
fn a_query_waits_five_seconds_for_a_silent_server() {
    let mut world = World::new(true);
    world.meet_server();
    world.run(secs(40));
    world.server.calls.clear();
    // The server accepts data, but does not answer.
    world.server.canned.clear();
    let id = *world.open.keys().next().unwrap();
    world.open.remove(&id);
    let asker: SocketAddr = "10.0.0.77:5353".parse().unwrap();
    world.agent.handle_datagram(world.now, Port::Dns, asker, &mut query(7, "db.service.consul", 1));
    world.run(secs(4));
    assert!(world.answers.is_empty());
    world.run(secs(2));
    assert_eq!(world.answers.pop().unwrap().1[3] & 15, 2);
}

#[test]
fn while_a_server_is_silent_queries_about_the_board_itself_are_answered() {
    let asker: SocketAddr = "10.0.0.77:5353".parse().unwrap();
    let mut world = World::new(true);
    let web = ServiceDef { name: "web", port: 80, ..ServiceDef::default() };
    world.agent.command(world.now, Command::Register(&web)).unwrap();
    world.meet_server();
    world.run(secs(5));
    world.open.clear();
    let ask = |world: &mut World, id: u16, name: &str| {
        world.agent.handle_datagram(world.now, Port::Dns, asker, &mut query(id, name, 1));
        world.pump();
    };
    // These are more queries than there are slots.
    for id in 0..5 {
        ask(&mut world, id, "other.service.consul");
    }
    assert!(world.answers.is_empty(), "they wait");
    ask(&mut world, 5, "n1.node.consul");
    let answer = world.answers.pop().expect("an answer at once").1;
    assert_eq!((answer[1], answer[3] & 15, answer[7]), (5, 0, 1));
    ask(&mut world, 6, "web.service.consul");
    world.run(secs(2));
    let answer = world.answers.pop().expect("an answer without the server").1;
    assert_eq!((answer[1], answer[3] & 15, answer[7]), (6, 0, 1));
    // One query still waits for the server. The next ones share the other slot, and the one about our own service is
    // answered.
    ask(&mut world, 7, "other.service.consul");
    ask(&mut world, 8, "web.service.consul");
    ask(&mut world, 9, "third.service.consul");
    world.run(secs(2));
    assert_eq!(world.answers.pop().expect("an answer without the server").1[1], 8);
    // Our instance is critical. Other nodes may have a healthy one, but only the server knows.
    let critical = [check(TTL)];
    let web = ServiceDef { checks: &critical, ..web };
    world.agent.command(world.now, Command::Register(&web)).unwrap();
    ask(&mut world, 10, "web.service.consul");
    world.run(secs(6));
    assert_eq!(world.answers.pop().unwrap().1[3] & 15, 2);
}

/// Finds a service as a driver does. Returns the last byte of its address, and whether that is stale.
fn find(world: &mut World, finder: &mut Finder, service: &str) -> Result<(u8, bool), FindError> {
    let since = world.now;
    loop {
        if let core::task::Poll::Ready(found) = finder.poll(&mut world.agent, world.now, service, since) {
            return found.map(|found| (found.address.ip().octets()[3], found.is_stale));
        }
        assert!(world.now.saturating_since(since) <= secs(5));
        world.run(Duration::from_millis(100));
    }
}

#[test]
fn the_application_finds_healthy_instances_in_turn() {
    let (mut world, mut finder) = (World::new(true), Finder::new());
    assert_eq!(find(&mut world, &mut finder, "mqtt"), Err(FindError::NoServer));
    assert_eq!(["", "a.b", "a b"].map(|name| find(&mut world, &mut finder, name)), [Err(FindError::InvalidName); 3]);
    world.meet_server();
    let mut serve = |world: &mut World, name: &str, instances: &[(&str, &str)]| {
        let instance = |(address, status): &(&str, &str)| {
            json!({"Node": {"Node": "x", "Address": "10.0.0.4"}, "Service": {"Address": address, "Port": 1883},
                "Checks": [{"Status": status}]})
        };
        world
            .server
            .canned
            .insert("ExecuteRemote", json!({"Nodes": instances.iter().map(instance).collect::<Vec<_>>()}));
        world.run(secs(5));
        find(world, &mut finder, name)
    };
    let both = [("10.0.0.6", "passing"), ("", "warning"), ("10.0.0.7", "critical")];
    assert_eq!([(); 3].map(|()| serve(&mut world, "MQTT", &both)), [Ok((6, false)), Ok((4, false)), Ok((6, false))]);
    assert_eq!(serve(&mut world, "db", &[("db.example.com", "passing")]), Err(FindError::NoAddress));
    assert_eq!(serve(&mut world, "ntp", &both[..1]), Ok((6, false)));
    assert_eq!(serve(&mut world, "ntp", &both[2..]), Err(FindError::NotFound));

    // The agent has forgotten the first service, and the server stops answering.
    world.run(secs(5));
    world.open.clear();
    world.server_up = false;
    assert_eq!([(); 2].map(|()| find(&mut world, &mut finder, "mqtt")), [Ok((4, true)), Ok((6, true))]);
    assert_eq!(find(&mut world, &mut finder, "ntp"), Err(FindError::NoServer));
    world.server_up = true;
    world.run(secs(90));
    world.server.errors.insert("ExecuteRemote", "ACL not found".into());
    assert_eq!(find(&mut world, &mut finder, "mqtt"), Err(FindError::Refused));
    world.run(secs(5));
    world.open.clear();
    world.server_up = false;
    assert_eq!(find(&mut world, &mut finder, "mqtt"), Err(FindError::NoServer), "a refused token keeps no answer");
}
