//! Sends queries for clients of this agent, as `serf query` does.

use agent_api::http::local::{Answers, Question};
use agent_base::model::ByteString;
use agent_core::{
    agent::{Agent, Command, CommandError},
    wire::serf::{Filters, MAX_QUERY},
};

use crate::driver::{AgentKind, CommandFailed, Handle};

/// Queries the members that match the question's filters. Collects answers until Serf's timeout for a pool of this
/// size.
///
/// # Errors
/// The question is longer than a query may be, or the agent is leaving.
pub async fn ask(handle: &Handle<AgentKind>, question: Question) -> Result<Answers, CommandFailed> {
    let query = move |agent: &mut Agent<'_>, now| {
        let nodes: Vec<&str> = question.nodes.iter().map(String::as_str).collect();
        let tags: Vec<(&str, &str)> = question.tags.iter().map(|(tag, expr)| (tag.as_str(), expr.as_str())).collect();
        let mut room = [0; MAX_QUERY];
        let filters = Filters::new(&nodes, &tags, &mut room)
            .ok_or(CommandError::Invalid("the filters alone are longer than a query, which has at most 1024 bytes"))?;
        let Question { name, payload, ack, relay_factor, .. } = &question;
        agent.command(now, Command::Query { name, payload, filters, ack: *ack, relay_factor: *relay_factor })
    };
    let mut answers = Answers::default();
    // We cannot know how many members will answer.
    for answer in handle.ask(None, query).await? {
        match answer.payload {
            None => answers.acks.push(answer.from),
            Some(payload) => drop(answers.responses.insert(answer.from, ByteString(payload))),
        }
    }
    Ok(answers)
}
