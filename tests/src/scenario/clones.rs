//! Machines that were started from the same disk image, in a cluster of real agents. The first one keeps its name.
//! Lictor's agents report which one came second, and what the operator should do.

use serde_json::json;

use super::steps::answers;
use crate::{
    Result,
    cluster::{Agent, Cluster, Role, SETTLE_TIMEOUT, Status},
    http::{list, text},
    subject::Program,
    wait,
};

const ID: &str = "11111111-2222-3333-4444-555555555555";

/// Two agents have the same name and the same node id. A third one has another name and the same id.
pub fn are_told_apart() -> Result<()> {
    let cluster = Cluster::plain().program(Program::Consul).clients(1).client(Program::Lictor).start()?;
    let image = |name: &str| {
        cluster.start_agent(Program::Lictor, Role::Client(1), &json!({ "node_name": name, "node_id": ID }))
    };
    let first = image("image")?;
    cluster.agents().try_for_each(|agent| agent.node("image").wait_for_status(Status::Alive))?;
    let second = image("image")?;

    let (one, two) = (first.address().to_string(), second.address().to_string());
    // Check what an operator sees: the output of `members`, and the log.
    let tells = |agent: &Agent, parts: &[&str]| {
        let (shown, log) = (agent.cli().run("members")?, agent.log());
        let told = |text: &str| text.lines().any(|line| parts.iter().all(|part| line.contains(part)));
        wait::check(told(&shown) && told(&log), || format!("{} does not tell {parts:?}, but {shown}", agent.name))
    };
    let ours = &cluster.clients[1];
    wait::until("a witness to name the second", SETTLE_TIMEOUT, || tells(ours, &["image", &two, "rename the agent"]))?;
    wait::until("the second to be told", SETTLE_TIMEOUT, || tells(&second, &["give this agent another node name"]))?;
    // Start the third one only now. An agent cannot join a cluster in which an agent with another name has its node
    // id, so the second one could not join after the third.
    let _third = image("image-b")?;
    wait::until("a witness to name the copied id", SETTLE_TIMEOUT, || {
        tells(ours, &["image-b", "has the node id of", "delete its node-id file"])
    })?;
    for agent in cluster.agents() {
        answers(agent, "/v1/agent/members", |members| {
            let holder = list(members).iter().find(|row| text(row, "Name") == "image");
            holder.is_some_and(|row| text(row, "Addr") == one && row["Status"] == Status::Alive as u64)
        })?;
    }
    wait::check(!first.log().contains("give this agent another"), || "the first was told that it is second".into())
}
