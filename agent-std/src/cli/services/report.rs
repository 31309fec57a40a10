//! Requests with `checked-by`, and what the agent reports about them.

use agent_base::{
    text::one_line,
    watched::{CheckedBy, Report, Trial},
};
use clap::ArgMatches;

use crate::cli::{
    client::{Client, ClientError},
    context::Context,
    flags,
};

/// Returns the value of `-checked-by`.
pub(super) fn checked_by(matches: &ArgMatches) -> Result<Option<CheckedBy>, String> {
    flags::value(matches, CheckedBy::NAME).map(CheckedBy::parse).transpose().map_err(|why| format!("-{why}"))
}

/// Sends a request. Consul's agents and older ones ignore `wish`, and report nothing.
pub(super) fn put(client: &Client, path: &str, wish: CheckedBy, body: &str) -> Result<Report, ClientError> {
    let answer = client.put(path, &[(CheckedBy::NAME, wish.as_str())], body.to_owned())?;
    Ok(if answer.is_empty() { Report::default() } else { serde_json::from_slice(&answer)? })
}

/// Refuses [`CheckedBy::Servers`] for an agent that would ignore it. Such an agent also lacks the route of `services move`.
pub(super) fn require_support(client: &Client, wish: CheckedBy) -> Result<(), String> {
    if wish != CheckedBy::Servers {
        return Ok(());
    }
    match client.put("/v1/agent/service/move/", &[], "") {
        Err(ClientError::Status { status: 404 | 405, .. }) => {
            Err("Watched hosts need an agent of Lictor 0.4 or later".to_owned())
        }
        _ => Ok(()),
    }
}

/// Prints the results to standard output, and the notes to standard error.
pub(super) fn print(context: &mut Context<'_>, report: &Report) {
    let who = if report.watched { "The servers check" } else { "This agent checks" };
    for Trial { target, status, output } in &report.trials {
        context.say(&one_line(&format!("{who} {target}: {status}")));
        context.say(&format!("  {}", one_line(output)));
    }
    for note in report.replaced.iter().chain(&report.notes) {
        context.complain(&format!("Note: {}", one_line(note)));
    }
}
