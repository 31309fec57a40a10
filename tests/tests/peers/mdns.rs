//! Agents find each other by multicast DNS, without any address in their settings. They are Lictor's and Consul's, and
//! a board.

use std::{
    net::{Ipv4Addr, UdpSocket},
    time::Duration,
};

use agent_embedded::mdns::{Announcement, QUESTION};
use agent_tests::{
    Result,
    cli::output,
    hosts::{Host, Switch},
    http::{list, text},
    process::Process,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// An agent that finds nobody asks again after two seconds. The limit is higher, because the machine may also be
/// compiling.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const GROUP: (Ipv4Addr, u16) = (Ipv4Addr::new(224, 0, 0, 251), 5353);

/// A machine with an agent.
struct Machine {
    // Dropped before `host`, on which it runs.
    agent: Process,
    host: Host,
}

impl Machine {
    fn start(switch: &Switch, number: u8, name: &str, program: Program, mut settings: Value) -> Result<Self> {
        let host = switch.host(Ipv4Addr::new(10, 9, 0, number))?;
        // Consul does not say by which interface it asks, so the system must know one for the group.
        output(host.command("ip").args(["route", "add", "224.0.0.0/4", "dev", "eth0"]))?;
        settings["disable_update_check"] = true.into();
        settings["retry_interval"] = "2s".into();
        settings["retry_interval_wan"] = "2s".into();
        let agent = Process::start(name, host.agent(&program.program()?, name, &settings)?, &host.opt.join("log"))?;
        Ok(Machine { agent, host })
    }

    /// Waits until the pool has exactly these live members.
    fn knows(&mut self, pool: &str, members: &[&str]) -> Result<()> {
        self.agent.check_running()?;
        self.host.until(&format!("the members {members:?}"), JOIN_TIMEOUT, |http| {
            let all = http.get(&format!("/v1/agent/members{pool}"))?;
            let alive = list(&all).iter().filter(|member| member["Status"] == 1);
            let mut alive: Vec<&str> = alive.map(|member| text(member, "Name")).collect();
            alive.sort_unstable();
            wait::check(alive == members, || format!("{alive:?}"))
        })
    }

    /// Asks as a board does, and waits until `wanted` answers.
    fn hears(&self, wanted: Announcement<'_>) -> Result<()> {
        self.host.inside(|| {
            let socket = UdpSocket::bind((self.host.address, 0))?;
            socket.set_read_timeout(Some(Duration::from_secs(1)))?;
            let mut message = [0; 512];
            wait::until("the answer to a board", JOIN_TIMEOUT, || {
                socket.send_to(QUESTION, GROUP)?;
                loop {
                    let len = socket.recv(&mut message)?;
                    if Announcement::read(&message[..len]) == Some(wanted) {
                        return Ok(());
                    }
                }
            })
        })
    }
}

#[test]
fn agents_find_each_other_without_addresses() -> Result<()> {
    let switch = Switch::new()?;
    let start = |number, name, program, settings| Machine::start(&switch, number, name, program, settings);
    let announced = |datacenter: &str, number: u8| {
        json!({
            "datacenter": datacenter, "server": true, "bootstrap": true, "lictor": { "announce": true },
            "retry_join": ["mdns"], "retry_join_wan": ["mdns"], "node_id": format!("{number:08}-0000-0000-0000-000000000000"),
        })
    };
    // Both datacenters are in the same network.
    let mut north = start(1, "north", Program::Lictor, announced("dc1", 1))?;
    let mut abroad = start(2, "abroad", Program::Lictor, announced("dc2", 2))?;
    let mut south = start(3, "south", Program::Lictor, json!({ "retry_join": ["mdns"] }))?;
    let seeds = json!({ "retry_join": ["provider=mdns service=_consul._tcp domain=local"] });
    let mut west = start(4, "west", Program::Consul, seeds)?;

    for machine in [&mut north, &mut south, &mut west] {
        machine.knows("", &["north", "south", "west"])?;
    }
    for server in [&mut north, &mut abroad] {
        server.knows("?wan=1", &["abroad.dc2", "north.dc1"])?;
    }
    abroad.knows("", &["abroad"])?;
    for (machine, datacenter) in [(&north, "dc1"), (&abroad, "dc2")] {
        let address = Some(machine.host.address);
        south.hears(Announcement { address, port: 8301, datacenter: Some(datacenter.as_bytes()) })?;
    }
    Ok(())
}
