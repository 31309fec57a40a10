//! How members find each other, and which ones are refused.

use super::*;
use crate::{
    api::JoinError,
    net::{Ipv4Addr, Network},
};

#[test]
fn ten_join_plain_encrypted_and_labelled() {
    let world = joined(10, |_, _| {});
    assert_eq!(world.log.iter().filter(|(_, what)| what == "finished Joined(1)").count(), 9);
    assert!(world.pools.iter().all(|pool| pool.stats().malformed == 0), "{:?}", world.pools[0].stats());
    let world = joined(10, encrypted);
    assert!(world.pools.iter().all(|pool| pool.stats().undecryptable == 0 && pool.stats().malformed == 0));
    joined(4, |at, config| {
        encrypted(at, config);
        config.label = "dc1.prod";
    });
}

#[test]
fn seeds_are_tried_until_one_answers() {
    let mut world = World::new(2, |at, config| {
        if at == 1 {
            config.seeds = &["nowhere", "10.9.9.9", "node-0"];
        }
    });
    world.up[0] = false;
    world.run(Duration::from_secs(100));
    assert_eq!(world.statuses(1).len(), 1);
    world.up[0] = true;
    world.run(Duration::from_secs(35));
    assert!(world.all_see(2, MemberStatus::Alive));
}

/// A client can join a server before the server has tried its own seeds. The server must try them all the same, or the
/// other servers would never hear of it.
#[test]
fn a_server_that_was_joined_first_still_tries_its_seeds() {
    for others_listen in [true, false] {
        let mut world = World::new(4, |at, config| match at {
            0 => config.seeds = &["node-0", "node-1", "node-2"],
            1 | 2 => config.tags = Box::leak(Box::new([("role", "consul"), ("dc", "dc1"), ("id", ["", "b", "c"][at])])),
            _ => {}
        });
        (world.up[1], world.up[2]) = (others_listen, others_listen);
        world.pools[3].join(world.now, "node-0", true).unwrap();
        world.settle();
        assert!(world.statuses(0).contains_key("node-3"));
        world.run(Duration::from_secs(1));
        (world.up[1], world.up[2]) = (true, true);
        world.run(Duration::from_secs(60));
        assert!(world.all_see(4, MemberStatus::Alive), "others listened: {others_listen}; {:?}", world.log);
    }
}

#[test]
fn rounds_over_seeds_are_counted_while_nobody_answers() {
    let mut world = World::new(2, |at, config| {
        if at == 0 {
            (config.seeds, config.retry_join) = (&["10.9.9.1", "10.9.9.2"], Duration::from_secs(3));
        }
    });
    world.run(Duration::from_secs(40));
    let rounds = world.pools[0].stats().seed_rounds;
    assert!((1..=14).contains(&rounds), "{rounds} rounds");
    assert_eq!(world.pools[1].stats().seed_rounds, 0);
}

#[test]
fn joining_only_ourselves_is_no_join() {
    let mut world = World::new(1, |_, _| {});
    world.pools[0].join(world.now, "node-0", true).unwrap();
    world.run(Duration::from_secs(15));
    assert!(world.log[0].1.contains("finished Joined(0)"), "{:?}", world.log);
}

/// A server's own address is often among its seeds. When all others have failed, it must go on to the next seed at
/// once.
#[test]
fn joining_only_ourselves_is_no_join_even_if_we_know_others() {
    let mut world = joined(2, |_, _| {});
    world.up[1] = false;
    world.run(Duration::from_secs(60));
    assert_eq!(world.statuses(0)["node-1"], MemberStatus::Failed);
    world.log.clear();
    world.pools[0].join(world.now, "node-0", true).unwrap();
    world.run(Duration::from_secs(15));
    assert_eq!(world.log, [(0, "finished Joined(0)".to_owned())]);
}

#[test]
fn members_of_other_networks_are_not_admitted() {
    const fn only(host: u8) -> Network {
        Network { address: IpAddr::V4(Ipv4Addr::new(10, 0, 0, host)), prefix: 32 }
    }
    const OURS: &[Network] = &[only(1), only(2)];
    let mut world = World::new(3, |at, config| {
        if at > 0 {
            config.seeds = &["node-0"];
        }
    });
    world.pools[0].admit_only(OURS);
    world.pools[1].admit_only(OURS);
    world.run(Duration::from_secs(60));
    assert_eq!(world.statuses(0).len(), 2);
    assert_eq!(world.statuses(1).len(), 2);
    assert!(world.pools[0].stats().not_admitted > 0);
}

#[test]
fn members_of_other_datacenters_and_copied_ids_are_not_admitted() {
    let mut world = World::new(3, |at, config| match at {
        1 => config.tags = &[("role", "node"), ("dc", "dc2"), ("id", "x")],
        2 => config.tags = &[("role", "node"), ("dc", "dc1"), ("id", "id-0")],
        _ => {}
    });
    for at in 1..3 {
        world.pools[at].join(world.now, "node-0", true).unwrap();
    }
    world.run(Duration::from_secs(10));
    assert_eq!(world.statuses(0).len(), 1);
    assert!(world.pools[0].stats().merges_refused >= 2);
}

#[test]
fn a_pool_of_servers_refuses_clients_and_stores_coordinates() {
    let wan = |at: usize, config: &mut PoolConfig<'static>| {
        (config.servers_only, config.timing) = (true, Timing::wan());
        config.tags = match at {
            0 => &[("role", "consul"), ("dc", "dc1")],
            1 => &[("role", "consul"), ("dc", "dc2")],
            _ => &[("role", "node"), ("dc", "dc1")],
        };
    };
    let mut world = World::new(3, wan);
    world.pools[0].keep_places(Box::leak(vec![None; 2].into_boxed_slice()));
    let seed = address(0).to_string();
    for at in 1..3 {
        world.pools[at].join(world.now, &seed, true).unwrap();
    }
    world.run(Duration::from_secs(30));
    let names: Vec<String> = world.pools[0].members().map(|member| member.name.to_owned()).collect();
    assert_eq!(names, ["node-0", "node-1"], "the client is not admitted");
    assert!(world.pools[0].place("node-1").is_some_and(|place| place.is_valid()));
    assert_eq!((world.pools[0].place("node-9"), world.pools[1].place("node-0")), (None, None));
}

/// Others already know the members that a small table has no room for. But they must hear of a member that joins
/// through the owner of that table.
#[test]
fn members_that_a_small_table_has_no_room_for_are_not_gossiped() {
    let mut world = joined(12, |_, _| {});
    let join = |world: &mut World, at: usize, members: usize, through: usize| {
        let config = Box::leak(Box::new(config(at)));
        world.pools.push(Pool::new(config, Memory::new(members).regions(), &[at as u8; 32], world.now).unwrap());
        world.up.push(true);
        world.pools[at].join(world.now, &address(through).to_string(), true).unwrap();
        world.settle();
    };
    join(&mut world, 12, 8, 0);
    assert_eq!((world.statuses(12).len(), world.pools[12].queued()), (8, 2), "its own record and intent alone");
    world.run(Duration::from_secs(20));
    join(&mut world, 13, 32, 12);
    assert!(world.pools[12].queued() > 0);
    world.run(Duration::from_secs(10));
    assert!((0..12).all(|at| world.statuses(at).len() == 14));
}

/// Starts a board with room for `members`, and lets it join through the server. Returns its number.
fn add_board(world: &mut World, members: usize) -> usize {
    let at = world.pools.len();
    let config = Box::leak(Box::new(config(at)));
    world.pools.push(Pool::new(config, Memory::of_a_board(members), &[at as u8; 32], world.now).unwrap());
    world.up.push(true);
    world.pools[at].join(world.now, &address(0).to_string(), true).unwrap();
    world.settle();
    at
}

/// The gossip about earlier boards has ended, and the tables that they send are partial. Only the server can tell.
#[test]
fn a_board_learns_more_members_than_its_stage_holds_within_seconds() {
    let mut world = joined(1, |_, _| {});
    for count in 2..=32 {
        add_board(&mut world, 32);
        world.run(Duration::from_secs(5));
        let known: Vec<usize> = (0..count).map(|at| world.statuses(at).len()).collect();
        assert_eq!(known, vec![count; count]);
    }
}

#[test]
fn a_board_learns_more_servers_than_its_stage_holds_within_seconds() {
    let mut world = joined(5, |_, config| {
        let padding: &str = Box::leak("x".repeat(300).into_boxed_str());
        config.tags = Box::leak(Box::new([("role", "consul"), ("dc", "dc1"), ("padding", padding)]));
    });
    let board = add_board(&mut world, 32);
    assert!(world.statuses(board).len() < 6, "the stage must be too small");
    world.run(Duration::from_secs(5));
    assert_eq!(world.statuses(board).len(), 6);
}

#[test]
fn a_board_that_catches_up_does_not_gossip_old_members() {
    let mut world = joined(20, |_, _| {});
    let board = add_board(&mut world, 32);
    assert!(world.statuses(board).len() < 21, "the stage must be too small");
    assert_eq!(world.pools[board].queued(), 2, "its own record and intent alone");
}

#[test]
fn a_board_stops_catching_up_when_it_knows_all_members() {
    let mut world = joined(20, |_, _| {});
    let board = add_board(&mut world, 32);
    world.run(Duration::from_secs(5));
    assert_eq!(world.statuses(board).len(), 21);
    assert!(world.pools[board].periodic.push_pull > world.now + Duration::from_secs(20));
}

#[test]
fn a_board_does_not_catch_up_with_a_cluster_that_exceeds_its_table() {
    let mut world = joined(20, |_, _| {});
    let board = add_board(&mut world, 16);
    assert!(world.statuses(board).len() < 16, "the stage must be too small");
    assert!(world.pools[board].periodic.push_pull > world.now + Duration::from_secs(20));
}

#[test]
fn every_server_gets_new_events_within_three_rounds() {
    let mut world = joined(12, |at, config| {
        if at < 4 {
            let id: &str = Box::leak(format!("server-{at}").into_boxed_str());
            config.tags = Box::leak(Box::new([("role", "consul"), ("dc", "dc1"), ("id", id)]));
        }
    });
    for event in 0..20 {
        world.pools[0].user_event(world.now, &format!("event-{event}"), b"", false).unwrap();
        let mut told = std::collections::BTreeSet::new();
        for _ in 0..3 {
            world.step(Duration::from_millis(200));
            while world.poll(0) {}
            told.extend(world.datagrams.iter().filter(|sent| sent.0 == address(0)).map(|sent| sent.1));
            world.settle();
        }
        assert!((1..4).all(|server| told.contains(&address(server))), "event {event}: {told:?}");
        world.run(Duration::from_secs(5));
    }
}

/// A push/pull can contain more members than there is room for events. The result of the join must be reported all the
/// same.
#[test]
fn a_join_of_a_large_cluster_is_reported() {
    let mut world = joined(31, |_, _| {});
    world.log.clear();
    let newcomer = Box::leak(Box::new(config(31)));
    world.pools.push(Pool::new(newcomer, Memory::new(32).regions(), &[77; 32], world.now).unwrap());
    world.up.push(true);
    world.pools[31].join(world.now, "node-0", true).unwrap();
    world.run(Duration::from_secs(5));
    assert!(world.all_see(32, MemberStatus::Alive));
    let finished = |(at, what): &&(usize, String)| *at == 31 && what == "finished Joined(1)";
    assert_eq!(world.log.iter().filter(finished).count(), 1, "{:?}", world.log);
}

/// If only one side encrypts, a join fails at once and says why. But it is tried again, because the settings of the
/// other side may change.
#[test]
fn a_join_across_encryption_ends_with_the_reason() {
    for keyless in [0, 1] {
        let mut world = World::new(3, |at, config| {
            if at != keyless {
                encrypted(at, config);
            }
            if at == 1 {
                (config.seeds, config.retry_join) = (&["node-0"], Duration::from_secs(3));
            }
        });
        world.pools[1].join(world.now, "node-0", true).unwrap();
        world.settle();
        let why = if keyless == 1 { JoinError::OnlyTheyEncrypt } else { JoinError::OnlyWeEncrypt };
        assert_eq!(world.log, [(1, failed(why))]);
        world.run(Duration::from_secs(10));
        assert!(world.pools[1].stats().seed_rounds >= 3, "{:?}", world.pools[1].stats());
        // The other side restarts with our setting.
        world.pools[0] = World::start(
            {
                let mut config = config(0);
                if keyless == 0 {
                    encrypted(0, &mut config);
                }
                config
            },
            9,
            world.now,
        );
        world.run(Duration::from_secs(10));
        assert_eq!(world.statuses(1).len(), 2);
    }
}

fn failed(why: JoinError) -> String {
    format!("finished {:?}", Outcome::Failed(why.text()))
}

#[test]
fn a_join_that_fails_says_why() {
    let mut world = World::new(3, |at, config| match at {
        1 => config.tags = &[("role", "node"), ("dc", "dc2"), ("id", "x")],
        2 => config.keys = Box::leak(Box::new([Key::new(&[9; 32]).unwrap()])),
        _ => {}
    });
    let mut why = |at: usize, seed: &str| {
        world.log.clear();
        world.pools[at].join(world.now, seed, true).unwrap();
        world.run(Duration::from_secs(15));
        let said = world.log.iter().find(|(who, what)| *who == at && what.starts_with("finished"));
        said.map(|(_, what)| what.clone()).unwrap_or_default()
    };
    assert_eq!(why(0, "nowhere"), failed(JoinError::UnknownName));
    assert_eq!(why(0, "10.9.9.9"), failed(JoinError::NoAnswer));
    assert_eq!(why(1, "node-0"), failed(JoinError::OtherPool));
    assert_eq!(why(0, "node-2"), failed(JoinError::OnlyTheyEncrypt));
}

/// The first seed answers, but knows no server either.
#[test]
fn a_client_that_knows_no_server_tries_the_next_seed() {
    let mut world = World::new(3, |at, config| {
        if at == 2 {
            config.seeds = &["node-1", "node-0"];
        }
    });
    world.run(Duration::from_secs(5));
    assert_eq!((world.statuses(0).len(), world.statuses(2).len()), (1, 2));
    world.run(Duration::from_secs(40));
    assert!(world.all_see(3, MemberStatus::Alive), "{:?}", world.statuses(2));
}

/// The Lamport time of our status is a part of our state, so the next push/pull needs a new image.
#[test]
fn announcing_a_join_changes_our_state() {
    let mut world = World::new(1, |_, _| {});
    let before = world.pools[0].members.revision();
    world.pools[0].announce_join();
    assert_ne!(world.pools[0].members.revision(), before);
}

#[cfg(feature = "names")]
#[test]
fn a_silent_address_does_not_hide_why_a_join_has_failed() {
    use api::JoinError::{ConnectionRefused, NoAnswer, Unreachable};
    let World { mut pools, now, .. } = World::new(1, |_, _| ());
    let (pool, mut causes) = (&mut pools[0], [Unreachable, ConnectionRefused, Unreachable, NoAnswer].into_iter());
    pool.join(now, "servers.test", false).unwrap();
    loop {
        match pool.poll_output(&mut [0; MAX_DATAGRAM]) {
            Output::Resolve { ticket, .. } => {
                pool.handle_resolved(now, ticket, &[1, 2, 3, 4].map(|at| address(at).ip()))
            }
            Output::Connect { id, .. } => {
                pool.explain(id, causes.next().unwrap());
                pool.handle_stream(now, id, StreamInput::Failed);
            }
            Output::Event(api::Event::Finished { outcome, .. }) => {
                return assert_eq!(outcome, api::Outcome::Failed(ConnectionRefused.text()));
            }
            Output::Wait { .. } => panic!("the join has not ended"),
            _ => {}
        }
    }
}
