//! Boards in networks that their owner does not control. Wherever a Linux PC reaches the server within two minutes, each
//! board does too.
//!
//! ```text
//! boards, PC ── switch ── router ── uplink ── server
//!                 └── dnsmasq, and DNS servers that are broken
//! ```
//!
//! Each scenario has its own network namespaces and server, and starts all kinds of boards together. Their settings have only a
//! host name of the server. [`Scenario::without`] leaves out firmware that lacks a feature.

mod fleet;
mod lan;
mod machine;
mod name_servers;
mod site;

use std::time::Duration;

use agent_embedded::outage::Cause;
use agent_tests::{Result, ether::Conditions, http::list, nat::public, wait};

use self::{
    fleet::{Board, Firmware},
    lan::{DOMAIN, Plan, ROUTER, SECOND_ROUTER, SERVER},
    name_servers::NameServer::{self, Closed, Failing, Good, NoHost, Refusing, Silent, Slow},
    site::{LIMIT, Scenario, Site, in_parallel},
};

/// A host number that no machine has.
const DEAD_ROUTER: u8 = 250;
/// A board reports an outage of 30 s, and asks for a new lease after 15 s. It needs some more to notice that the server is gone.
const OUTAGE: Duration = Duration::from_secs(60);
/// The same for a board that has just started, which knows at once that it has no server.
const OUTAGE_AT_THE_START: Duration = Duration::from_secs(40);

fn with_name_servers(servers: &[NameServer]) -> Scenario {
    let names: Vec<_> = servers.iter().map(|server| format!("{server:?}").replace(['(', ')'], "")).collect();
    Scenario::new(&format!("DNS {}", names.join(" ")), Plan { name_servers: servers.to_vec(), ..Plan::friendly() })
}

/// The second domain of the list has the server.
fn search_list() -> Option<String> {
    Some(format!("option:domain-search,office.example,{DOMAIN}"))
}

/// Makes the uplink drop larger packets, without ICMP.
fn set_mtu(site: &Site<'_>, mtu: u16) {
    site.lan.nat.set_uplink(Conditions { mtu, ..Conditions::default() });
}

/// Checks that the boards in C receive the longest value that they take, and get past one that is longer than any packet.
fn large_values_arrive(site: &Site<'_>) -> Result<()> {
    for (len, words) in [(512, "(512 bytes)"), (4000, "has more than 512 bytes")] {
        site.order(&"7".repeat(len))?;
        site.boards
            .iter()
            .filter_map(Board::device)
            .try_for_each(|device| device.process.wait_for_log(words, LIMIT))?;
    }
    Ok(())
}

/// Checks that no board joins for `span`.
fn none_joins(site: &Site<'_>, span: Duration) -> Result<()> {
    wait::holds("the outage", span, || {
        let nodes = site.cluster.get("/v1/catalog/service/thermo")?;
        wait::check(list(&nodes).is_empty(), || nodes.to_string())
    })
}

#[test]
fn boards_get_along_with_several_faults_at_once() -> Result<()> {
    let plan = Plan {
        name_servers: vec![Refusing, Failing, Good],
        routers: vec![ROUTER, SECOND_ROUTER],
        option: search_list(),
        seed: "pi",
        ..Plan::friendly()
    };
    let scenario = Scenario::new("several faults", plan.clone());
    scenario.run(|site| {
        set_mtu(site, 576);
        site.start_and_join()?;
        site.all_answer_ping()?;
        site.leases_have_names()?;
        large_values_arrive(site)?;

        // Linux gets its own leases, and a watch there needs over a minute to give up its old connection. A long test covers that.
        site.remove(Firmware::Posix);
        site.lan.replace_router(Plan { subnet: 2, name_servers: vec![NoHost, Good], ..plan })?;
        site.pc.start_dhcp_client()?;
        site.all_reach_the_server("after a new router")
    })
}

#[test]
#[ignore = "it starts five sites"]
fn broken_name_servers_come_before_a_good_one() -> Result<()> {
    let pairs = [[NoHost, Silent], [Silent, Closed], [Closed, Refusing], [Refusing, Failing], [Failing, NoHost]];
    in_parallel(pairs, |[first, second]| with_name_servers(&[first, second, Good]).boards_join())
}

/// The working server is slow, so that boards also query those after it. glibc gives the second of three only 3 s.
#[test]
#[ignore = "it starts five sites"]
fn broken_name_servers_come_after_a_slow_one() -> Result<()> {
    let lists = [
        [Slow(4), Refusing, NoHost],
        [Slow(4), Failing, Silent],
        [Slow(4), NoHost, Closed],
        [Silent, Slow(2), Refusing],
        [Closed, Slow(2), Failing],
    ];
    in_parallel(lists, |servers| with_name_servers(&servers).boards_join())
}

#[test]
#[ignore = "it starts four sites"]
fn name_servers_are_slow() -> Result<()> {
    let lists: [&[NameServer]; 4] =
        [&[Slow(8)], &[Slow(8), Good], &[Failing, Slow(8), Good], &[NoHost, Silent, Slow(4)]];
    in_parallel(lists, |servers| with_name_servers(servers).boards_join())
}

#[test]
#[ignore = "it waits for several connection timeouts"]
fn some_addresses_of_the_name_are_dead() -> Result<()> {
    let [low, unreachable, high] = [public(50), public(60), public(150)];
    let plan = Plan { addresses: vec![high, low, SERVER, unreachable], ..Plan::friendly() };
    Scenario::new("dead addresses", plan).run(|site| {
        site.lan.block(&format!("ip daddr {{ {low}, {high} }}"))?;
        site.start_and_join()
    })
}

#[test]
#[ignore = "it starts three sites"]
fn the_server_has_a_local_name() -> Result<()> {
    let short = |option| Plan { option, seed: "pi", ..Plan::friendly() };
    let scenarios = [
        Scenario::new("option 15", short(Some(format!("option:domain-name,{DOMAIN}")))),
        Scenario::new("option 119", short(search_list())),
        Scenario::new("multicast DNS", Plan { seed: "pi.local", ..Plan::friendly() }),
    ];
    in_parallel(scenarios, |scenario| {
        scenario.run(|site| {
            site.lan.services.start_multicast_dns(&format!("{SERVER} pi.local"))?;
            site.pc.start_multicast_dns("")?;
            site.start_and_join()
        })
    })
}

#[test]
#[ignore = "it starts two sites"]
fn the_lease_has_a_list_of_routers() -> Result<()> {
    let plan = |routers: [u8; 2]| Plan { routers: routers.to_vec(), ..Plan::friendly() };
    let scenarios =
        [("two routers", plan([ROUTER, SECOND_ROUTER])), ("dead first router", plan([DEAD_ROUTER, ROUTER]))];
    in_parallel(scenarios, |(name, plan)| Scenario::new(name, plan).boards_join())
}

#[test]
#[ignore = "it starts a site"]
fn the_router_is_outside_the_subnet_of_the_lease() -> Result<()> {
    let plan = Plan { option: Some("option:netmask,255.255.255.255".to_owned()), ..Plan::friendly() };
    Scenario::new("mask of 32 bits", plan).boards_join()
}

/// dnsmasq refuses the next renewal, which is due after a minute.
#[test]
#[ignore = "it waits for the renewal of a lease"]
fn the_renewal_of_the_lease_is_refused() -> Result<()> {
    Scenario::new("refused lease", Plan { lease_time: "2m", ..Plan::friendly() }).run(|site| {
        site.start_and_join()?;
        site.lan.plan.pool = 100..=149;
        site.lan.start_dhcp()?;
        site.all_reach_the_server("after the change")
    })
}

/// The leases last for hours. The PC would wait for that, so its user plugs it in again.
#[test]
#[ignore = "it waits until the boards ask for a new lease"]
fn the_lease_has_moved_and_the_old_address_is_blocked() -> Result<()> {
    Scenario::new("moved lease", Plan::friendly()).run(|site| {
        site.start_and_join()?;
        let plan = &site.lan.plan;
        site.lan.block(&format!("ip saddr {}-{}", plan.address(*plan.pool.start()), plan.address(*plan.pool.end())))?;
        site.lan.plan.pool = 100..=149;
        site.lan.start_dhcp()?;
        site.pc.start_dhcp_client()?;
        site.all_reach_the_server("after the change")
    })
}

/// The PC is plugged in again, as above.
#[test]
#[ignore = "it waits until the boards ask for a new lease"]
fn the_router_is_replaced_behind_a_switch() -> Result<()> {
    let routers = [
        ("new subnet", Plan { subnet: 2, ..Plan::friendly() }),
        ("new subnet without NAK", Plan { subnet: 2, is_authoritative: false, ..Plan::friendly() }),
        ("new router in the same subnet", Plan::friendly()),
    ];
    in_parallel(routers, |(name, plan)| {
        Scenario::new(name, Plan::friendly()).run(|site| {
            site.start_and_join()?;
            site.lan.replace_router(plan)?;
            site.pc.start_dhcp_client()?;
            site.all_reach_the_server("after the change")
        })
    })
}

#[test]
#[ignore = "it waits until the boards ask for a new lease"]
fn boards_keep_their_lease_while_dhcp_is_off_and_the_server_restarts() -> Result<()> {
    Scenario::new("DHCP off", Plan::friendly()).run(|site| {
        site.start_and_join()?;
        let addresses = site.addresses()?;
        site.lan.stop_dhcp();
        site.cluster.servers[0].kill()?;
        wait::holds("the answers to ping", OUTAGE, || {
            addresses.iter().try_for_each(|address| site.lan.ping(*address))
        })?;
        site.cluster.servers[0].restart()?;
        site.cluster.ready()?;
        site.all_reach_the_server("after the restart")
    })
}

#[test]
#[ignore = "it starts two sites"]
fn the_path_has_a_small_mtu_and_no_icmp() -> Result<()> {
    in_parallel([576, 1280], |mtu| {
        Scenario::new(&format!("MTU {mtu}"), Plan::friendly()).run(|site| {
            set_mtu(site, mtu);
            site.start_and_join()?;
            large_values_arrive(site)?;
            // The server now has more to say about each board, and about the members.
            site.restart_boards(|_| Ok(()))?;
            site.all_reach_the_server("after a restart")
        })
    })
}

#[test]
#[ignore = "it waits until connections are forgotten"]
fn the_router_forgets_idle_connections() -> Result<()> {
    Scenario::new("forgetful NAT", Plan::friendly()).run(|site| {
        site.lan.nat.forget_after(Duration::from_secs(4))?;
        site.start_and_join()?;
        wait::holds("the boards' health", Duration::from_secs(30), || {
            site.boards.iter().try_for_each(|board| site.cluster.shows_check(board.kind.name, "serfHealth", "passing"))
        })?;
        site.all_reach_the_server("after an idle time")
    })
}

/// This asks more of boards than of the PC, which saves no address. The firmware without gossip saves no state.
#[test]
#[ignore = "it waits for a DNS timeout"]
fn boards_restart_while_no_name_server_answers() -> Result<()> {
    Scenario::new("saved address", Plan::friendly()).without(&[Firmware::WithoutGossip]).run(|site| {
        site.start_and_join()?;
        wait::until("the saved states", LIMIT, || site.boards.iter().try_for_each(Board::has_saved_the_server))?;
        site.restart_boards(|site| {
            site.lan.stop_dns();
            Ok(())
        })?;
        site.boards_reach_the_server("after a restart")
    })
}

#[test]
#[ignore = "it waits for an outage"]
fn boards_report_that_they_had_no_lease() -> Result<()> {
    Scenario::new("no lease", Plan::friendly()).run(|site| {
        site.lan.stop_dhcp();
        site.start()?;
        none_joins(site, OUTAGE_AT_THE_START)?;
        site.lan.start_dhcp()?;
        site.all_reach_the_server("after the outage")?;
        site.all_report(Cause::NoLease)
    })
}

#[test]
#[ignore = "it waits for an outage"]
fn boards_report_that_they_had_no_dns() -> Result<()> {
    Scenario::new("no DNS", Plan::friendly()).run(|site| {
        site.lan.stop_dns();
        site.start()?;
        none_joins(site, OUTAGE)?;
        site.lan.start_dns()?;
        site.all_reach_the_server("after the outage")?;
        site.all_report(Cause::NoDns)
    })
}

#[test]
#[ignore = "it waits for an outage"]
fn boards_report_that_they_had_no_route() -> Result<()> {
    Scenario::new("no route", Plan::friendly()).run(|site| {
        site.start_and_join()?;
        // A router that has lost its uplink resolves no names either.
        site.lan.block("")?;
        site.lan.stop_dns();
        wait::until("the loss of all boards", LIMIT, || {
            site.boards.iter().try_for_each(|board| site.cluster.shows_check(board.kind.name, "serfHealth", "critical"))
        })?;
        site.lan.unblock()?;
        site.lan.start_dns()?;
        site.all_reach_the_server("after the outage")?;
        site.all_report(Cause::NoRoute)
    })
}
