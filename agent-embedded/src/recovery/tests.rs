use agent_core::agent::{Output, StreamId};

use super::*;
use crate::{
    identity::Identity,
    provision::{Ports, Settings},
    resolver::choose,
};

agent_core::lictor_memory! {
    struct Memory { members: 4, services: 1, checks: 1, connections: 2, queries: 1 }
}

fn leak<T>(value: T) -> &'static mut T {
    Box::leak(Box::new(value))
}

/// A remote agent that no server answers, and the stream of its first connection.
fn lonely() -> (&'static mut Agent<'static>, StreamId) {
    let settings = Settings {
        seeds: ["boards.example:8304"].into(),
        token: "secret",
        ports: Ports::remote(30).unwrap(),
        ..Settings::default()
    };
    let identity: &Identity<'_> = leak(Identity::new(leak(settings), [2; 6], [10, 0, 2, 15].into()).unwrap());
    let config = leak(identity.config(leak(identity.tags()), leak(identity.seeds())));
    let (place, memory) = (leak(core::mem::MaybeUninit::uninit()), leak(Memory::new()).regions());
    let agent = Agent::new_remote_in(place, config, memory, [7; 32], Instant::ZERO, 30).unwrap();
    agent.add_entropy(Instant::ZERO, &[8; 32]);
    agent.use_channel(Instant::ZERO, leak([agent_core::agent::ChannelSlot::EMPTY]));
    agent.handle_timeout(Instant::from_micros(2_000_000));
    let Output::Connect { id, .. } = agent.poll_output(&mut []) else { panic!("it does not connect") };
    (agent, id)
}

/// Looks `name` up in a DNS that has these last bytes of addresses, and returns that of the host to connect to.
fn dial(recovery: &mut Recovery, name: &str, need: Need, hosts: &[u8]) -> Option<u8> {
    let lowest = recovery.begin_look_up(Instant::ZERO, name, need).lowest();
    let addresses = hosts.iter().map(|host| Ipv4Addr::new(10, 0, 0, *host));
    let found = addresses.reduce(|chosen, other| choose(lowest, chosen, other));
    recovery.end_look_up(name, need, found).map(|server| server.ip().octets()[3])
}

#[test]
fn the_addresses_of_each_name_take_turns_in_any_order_of_the_answers() {
    let (mut recovery, need) = (Recovery::NEW, Need::Server { id: lonely().1, port: 8304 });
    let (mut a, mut b) = ([2, 3, 1], [7, 6]);
    let mut dialed = Vec::new();
    for _ in 0..4 {
        dialed.push([dial(&mut recovery, "a", need, &a), dial(&mut recovery, "b", need, &b)].map(Option::unwrap));
        a.rotate_right(1);
        b.rotate_right(1);
    }
    assert_eq!(dialed, [[2, 7], [3, 6], [1, 7], [2, 6]]);
}

#[test]
fn the_saved_address_stands_in_for_that_of_a_server_and_never_for_that_of_a_check() {
    let (mut recovery, (agent, id)) = (Recovery::NEW, lonely());
    let (server, check) = (Need::Server { id, port: 8304 }, Need::Check { id, port: 80 });
    assert_eq!(dial(&mut recovery, "a", server, &[]), None);
    let servers = [SocketAddrV4::new(Ipv4Addr::new(10, 0, 0, 9), 8304)].into();
    let saved = SavedState { servers, ..SavedState::default() };
    recovery.resume(agent, &saved);
    assert_eq!(dial(&mut recovery, "a", server, &[]), Some(9));
    assert_eq!(dial(&mut recovery, "a", server, &[4]), Some(4));
    assert_eq!(dial(&mut recovery, "a", server, &[]), Some(9), "the other one has not worked");
    assert_eq!([(); 2].map(|()| dial(&mut recovery, "a", server, &[5, 9])), [Some(9), Some(5)]);
    assert_eq!(
        [&[][..], &[5, 6], &[5, 6]].map(|hosts| dial(&mut recovery, "b", check, hosts)),
        [None, Some(5), Some(5)]
    );

    let mut live = crate::saving::live(agent);
    recovery.complete(agent, &mut live);
    assert_eq!(live.servers, saved.servers);
}

#[test]
fn dns_is_only_a_cause_for_a_new_board_or_a_server_that_has_moved() {
    let (mut recovery, need) = (Recovery::NEW, Need::Server { id: lonely().1, port: 8304 });
    let mut returns_to = |name, host| {
        dial(&mut recovery, name, need, &[host]);
        let former = core::mem::replace(&mut recovery.server, recovery.dialed);
        recovery.has_needed_dns(former)
    };
    assert!(returns_to("a", 1));
    assert!(!returns_to("a", 1));
    assert!(returns_to("a", 2));
    assert!(!returns_to("b", 3));
}

#[test]
fn requests_for_a_lease_back_off_and_wait_for_a_link() {
    let (mut recovery, mut outage, (agent, _)) = (Recovery::NEW, Outage::NONE, lonely());
    let renews = |second: &u32| {
        let missing = (*second < 100).then_some(Cause::NoLink);
        recovery.step(agent, &mut outage, missing, second * 1000) == Some(Action::RenewLease)
    };
    assert_eq!((0..500).filter(renews).collect::<Vec<_>>(), [115, 130, 160, 220, 340, 460]);
}
