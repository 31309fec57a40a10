//! `acl`: manages tokens and everything that gives them rights, through the agent's `/v1/acl` endpoints.
//!
//! Answers are stored as JSON values. So an update sends back everything that the agent has sent, including fields that
//! only later versions know.

pub(super) mod auth_method;
pub(super) mod binding_rule;
pub(super) mod bootstrap;
pub(super) mod check;
pub(super) mod enable;
pub(super) mod login;
pub(super) mod on_call;
pub(super) mod policy;
pub(super) mod role;
pub(super) mod template;
pub(super) mod token;
pub(super) mod translate;

mod links;
mod object_type;
mod show;
#[cfg(test)]
mod tests;

use agent_base::url;
use clap::{Arg, ArgMatches, Command};
use serde::Serialize as _;
use serde_json::Value;

use super::{
    CommandKind, Spec,
    context::{Context, Outcome},
    flags,
};

pub(super) const GROUP: Spec = group(
    "acl",
    "Interact with Consul's ACLs",
    "Manages tokens, the policies and roles that give them permissions, and the auth methods by which others get \
     tokens.\n\n\
     $ {cmd} acl bootstrap\n\n\
     $ {cmd} acl policy create -name web -rules @web.hcl\n\n\
     $ {cmd} acl token create -policy-name web",
);

const fn group(path: &'static str, synopsis: &'static str, about: &'static str) -> Spec {
    Spec { path, synopsis, usage: "<subcommand> [options] [args]", about, kind: CommandKind::Group, ours: false }
}

const fn leaf(
    [path, synopsis, usage, about]: [&'static str; 4],
    flags: fn(Command) -> Command,
    run: fn(&mut Context<'_>, &ArgMatches) -> Outcome,
) -> Spec {
    Spec { path, synopsis, usage, about, kind: CommandKind::Leaf { flags, run }, ours: false }
}

fn namespace() -> Arg {
    flags::text("namespace", "default", "Namespaces exist in Consul Enterprise only.")
}

fn format() -> Arg {
    flags::text("format", "string", "Output format: pretty (default) or json.")
}

/// Returns the flags `-format` and `-meta`.
fn shown() -> [Arg; 2] {
    [format(), flags::switch("meta", "Show hash and Raft indices, too.")]
}

/// Returns `base/name`. The name may contain any characters.
fn path(base: &str, name: &str) -> String {
    format!("{base}/{}", url::escape_path(name).replace('/', "%2F"))
}

/// Returns the value of a flag, unless it is missing or empty.
fn given<'a>(matches: &'a ArgMatches, flag: &str) -> Option<&'a str> {
    flags::value(matches, flag).filter(|value| !value.is_empty())
}

/// Prints an answer as JSON, or as the text that `text` returns. The argument of `text` says whether `-meta` was given.
fn print(
    context: &mut Context<'_>,
    matches: &ArgMatches,
    answer: &Value,
    text: impl FnOnce(bool) -> String,
) -> Outcome {
    if !flags::wants_json(matches)? {
        // Some commands do not have this flag.
        let with_meta = matches!(matches.try_get_one::<bool>("meta"), Ok(Some(true)));
        context.say(&text(with_meta));
        return Ok(());
    }
    let mut json = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"    ");
    answer
        .serialize(&mut serde_json::Serializer::with_formatter(&mut json, formatter))
        .map_err(|error| format!("Error showing the answer: {error}"))?;
    context.say(&String::from_utf8_lossy(&json));
    Ok(())
}
