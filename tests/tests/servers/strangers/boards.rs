//! The gateway's port for sleeping devices, and the handshake of the boards' channel on both of its ports.

use std::net::UdpSocket;

use agent_core::wire::channel::{ACCEPTED, HELLO, Initiator, Keys};
use agent_embedded::sleeping::{Device, Exchange, MAX_DATAGRAM, Memory, Report, Status};
use agent_tests::http::text;

use super::*;

#[test]
fn reports_of_sleeping_devices() -> Result<()> {
    isolated(|| {
        let agent = server(json!({"lictor": {"devices": {"address": "127.0.0.1", "port": 8304}}}))?;
        agent.cli().run("device add door")?;
        survived(&agent, send_reports(&agent))
    })
}

fn send_reports(agent: &Agent) -> Result<()> {
    let counted = |name: &str| -> Result<usize> {
        Ok(text(&agent.http.get("/v1/agent/self")?["Stats"]["devices"], name).parse()?)
    };
    wait::until("the device", TIMEOUT, || wait::check(counted("devices")? == 1, || "it is unknown".to_owned()))?;
    let (report, mut buffer) = (Report { status: Status::Passing, within: 60, text: "battery=83" }, [0; MAX_DATAGRAM]);
    let mut exchange = Exchange::new(Device { name: "door", key: &[7; _] }, Memory::default(), report);
    let reports =
        Vec::from_iter(std::iter::from_fn(|| exchange.send(&mut buffer).map(|(end, _)| buffer[..end].to_vec())));
    let (mut damage, socket) = (Damage::new(), UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?);
    let reasons = ["dropped_malformed", "dropped_unknown_device", "dropped_wrong_key"];
    let dropped = || reasons.into_iter().map(counted).sum::<Result<usize>>();
    // Reports for other gateways are not counted, and neither are those above the limit of 1,000 in a second.
    wait::until("enough reports", 4 * TIMEOUT, || {
        for _ in 0..40 {
            socket.send_to(&damage.of(&reports), (Ipv4Addr::LOCALHOST, 8304))?;
        }
        let dropped = dropped()?;
        wait::check(dropped >= count(1000), || format!("{dropped} were read"))
    })?;
    reasons.into_iter().try_for_each(|reason| wait::check(counted(reason)? > 0, || format!("nothing is {reason}")))
}

/// A stranger who has seen a board's hello can repeat it, and then send records.
#[test]
fn handshakes_of_the_channel() -> Result<()> {
    isolated(|| {
        let cluster = Cluster::secure().settings(json!({"lictor": {"board_port": 8304}})).start()?;
        // This creates the role.
        cluster.provision("pump", &[])?;
        let token = cluster.request("PUT", "/v1/acl/token", r#"{"Roles": [{"Name": "lictor-board"}]}"#)?;
        let (keys, mut hello) = (Keys::of(text(&token, "SecretID")), [0; HELLO]);
        Initiator::new(&keys, "dc1", [7; 32]).ok_or("no handshake")?.write_hello(&keys, &mut hello);
        let ports = [8304, cluster.network.ports.server].map(|port| SocketAddr::new(cluster.network.address(1), port));
        survived(cluster.server(), ports.into_iter().try_for_each(|port| send_hellos(port, &hello)))
    })
}

fn send_hellos(port: SocketAddr, hello: &[u8]) -> Result<()> {
    let record = [&[0, 40][..], &[7; 40]].concat();
    let (mut damage, mut statuses) = (Damage::new(), BTreeSet::new());
    for _ in 0..count(200) {
        let mut parts = [hello.to_vec(), record.clone()];
        let at = damage.below(2);
        parts[at] = damage.of(&parts[at..=at]);
        statuses.extend(exchange(port, &parts.concat())?.first().copied());
    }
    shown(&statuses, &[ACCEPTED])?;
    wait::check(statuses.len() > 1, || format!("{port} has refused no hello"))
}
