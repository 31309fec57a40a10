//! Machines that were started from the same disk image, in a cluster of real agents. The first one keeps its name.
//! Lictor's agents report which one came second, and what the operator should do.

use serde_json::{Value, json};

use crate::{
    Result,
    cluster::{Agent, Role, SETTLE_TIMEOUT, Status},
    http::{list, text},
    ports::Network,
    subject::Program,
    wait,
};

const ID: &str = "11111111-2222-3333-4444-555555555555";

/// Two agents have the same name and the same node id. A third one has another name and the same id.
///
/// # Errors
///
/// When something is not as expected. The message says what.
pub fn are_told_apart() -> Result<()> {
    let network = Network::free()?;
    let mut server = Agent::start(network, 1, Program::Consul, Role::Server(1), &json!({}))?;
    let witnesses = [
        Agent::start(network, 2, Program::Consul, Role::Client(1), &json!({}))?,
        Agent::start(network, 3, Program::Lictor, Role::Client(1), &json!({}))?,
    ];
    server.ready()?;
    let image = |host, name: &str| {
        let settings = json!({ "node_name": name, "node_id": ID });
        Agent::start(network, host, Program::Lictor, Role::Client(1), &settings)
    };
    let first = image(4, "image")?;
    let all = [&server, &witnesses[0], &witnesses[1]];
    wait::until("the first", SETTLE_TIMEOUT, || all.iter().try_for_each(|agent| agent.sees("image", Status::Alive)))?;
    let second = image(5, "image")?;

    let (one, two) = (network.address(4).to_string(), network.address(5).to_string());
    // Check what an operator sees: the output of `members`, and the log.
    let tells = |agent: &Agent, parts: &[&str]| {
        let (shown, log) = (agent.cli().run("members")?, agent.log());
        let told = |text: &str| text.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        wait::check(told(&shown) && told(&log), || format!("{} does not tell {parts:?}, but {shown}", agent.name))
    };
    let ours = &witnesses[1];
    wait::until("a witness to name the second", SETTLE_TIMEOUT, || tells(ours, &["image", &two, "rename the agent"]))?;
    wait::until("the second to be told", SETTLE_TIMEOUT, || tells(&second, &["give this agent another node name"]))?;
    // Start the third one only now. An agent cannot join a cluster in which an agent with another name has its node
    // id, so the second one could not join after the third.
    let third = image(6, "image-b")?;
    wait::until("a witness to name the copied id", SETTLE_TIMEOUT, || {
        tells(ours, &["image-b", "has the node id of", "delete its node-id file"])
    })?;
    for agent in all {
        let members: Value = agent.http.get("/v1/agent/members")?;
        let holder = list(&members).iter().find(|row| text(row, "Name") == "image");
        let kept = holder.is_some_and(|row| text(row, "Addr") == one && row["Status"] == Status::Alive as u64);
        wait::check(kept, || format!("{} does not see the first any more: {members}", agent.name))?;
    }
    wait::check(!first.log().contains("give this agent another"), || "the first was told that it is second".into())?;
    drop(third);
    Ok(())
}
