//! Any server may send the alerts, so a test goes through the leader, and all servers need the same receiver.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::TcpStream,
};

use agent_tests::cluster::Agent;

use super::*;

fn set_lictor(server: &Agent, token: &str, block: &Value) -> Result<()> {
    fs::write(server.path("notify.json"), json!({"lictor": block}).to_string())?;
    server.cli().with_token(token).run("reload").map(drop)
}

/// Returns the paths at which test messages have arrived, each with its sender.
fn tests(receiver: &Receiver) -> Vec<String> {
    let tests = receiver.requests().into_iter().filter(|request| request.body["status"] == "test");
    let path = |head: &str| head.split(' ').nth(1).unwrap_or_default().to_owned();
    tests.map(|request| format!("{} {}", path(&request.head), text(&request.body["alerts"][0], "node"))).collect()
}

#[test]
fn a_test_goes_through_the_leader_and_another_receiver_is_a_warning() -> Result<()> {
    let mut cluster = Cluster::secure().servers(3).start()?;
    let leader = cluster.leader()?;
    cluster.servers.swap(2, leader);
    let notify = |path| json!({"url": cluster.receiver.url(path), "after": "1s"});
    let (old, new) = (notify("/old"), notify("/new"));
    for server in &cluster.servers {
        set_lictor(server, &cluster.token, &json!({"notify": {"url": old["url"]}}))?;
    }
    wait_until_settled(&cluster)?;
    for server in &cluster.servers {
        set_lictor(server, &cluster.token, &json!({"notify": old}))?;
    }
    let [own, leader] = [0, 2].map(|at| cluster.servers[at].name.clone());
    let differs = format!("{own}: its receiver or ui_url differs");

    // The token needs no right to the leader's agent.
    let token = cluster.create_token("own", &format!("agent \"{own}\" {{ policy = \"write\" }}"))?;
    let cli = cluster.servers[0].cli().with_token(&token);
    set_lictor(&cluster.servers[0], &cluster.token, &json!({"notify": new}))?;
    let said = cli.run("notify test")?;
    has(&said, &format!("{leader} is the leader"))?;
    has(&said, &differs)?;
    assert_ne!(cluster.servers[2].cli().with_token(&token).outcome("notify test")?.code, 0);
    assert_eq!(tests(&cluster.receiver), [format!("/old {leader}")]);
    cluster.manager().wait_for("status", &[&differs, "Install the same alerts.hcl"])?;
    assert_eq!(wait_for_alerts(&cluster.receiver, &["firing alerts"])?["node"], own);

    set_lictor(&cluster.servers[0], &cluster.token, &json!({"notify": old, "ui_url": "https://lictor.example"}))?;
    has(&cli.run("notify test")?, &differs)?;
    set_lictor(&cluster.servers[0], &cluster.token, &json!({"notify": old}))?;
    wait_for_alerts(&cluster.receiver, &["firing alerts", "resolved alerts"])?;

    cluster.servers[1..].iter_mut().try_for_each(Agent::kill)?;
    cli.wait_for("notify test", &["There is no leader", &format!("{own} has delivered")]).map(drop)
}

#[test]
fn only_servers_can_compare_receivers_or_make_one_send() -> Result<()> {
    let cluster = Cluster::plain().alerts("1s").start()?;
    for method in ["Notify.Test", "Notify.Compare"] {
        // The byte for plain calls, the header and empty arguments, in MessagePack.
        let header = [b"\x00\x82\xa3Seq\x01\xadServiceMethod", &[0xa0 + method.len() as u8][..], method.as_bytes()];
        let mut stream = TcpStream::connect(cluster.server().rpc())?;
        stream.set_read_timeout(Some(SETTLE_TIMEOUT))?;
        stream.write_all(&[&header.concat()[..], b"\x80"].concat())?;
        let mut reply = Vec::new();
        stream.read_to_end(&mut reply)?;
        has(&String::from_utf8_lossy(&reply), "can't find service")?;
    }
    assert_eq!(tests(&cluster.receiver), [""; 0]);
    Ok(())
}
