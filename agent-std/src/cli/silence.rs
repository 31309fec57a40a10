//! `silence`: creates, ends and lists silences.

use std::time::Duration;

use agent_base::{
    model::Silence,
    site,
    text::one_line,
    time::{precise_span, unix_millis},
};
use agent_health::silences::describe;
use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    context::{Context, Outcome, too_many},
    flags,
    history::{connect, explain},
    local_time::{self, Direction},
    table::{columns, row},
};

pub(super) const SPEC: Spec = Spec {
    path: "silence",
    synopsis: "Silences the alerts of a node, site, service or problem",
    usage: "[options] [NODE]",
    about: "Stops the alerts of a node, a site, a service or one problem until a time. It also works for boards and devices, and \
            while they are down. DNS does not change. `{cmd} status` lists the silence, and `status -check` ignores \
            what it covers. A problem that outlasts it causes an alert. It needs on_call:write or operator:write, and \
            the permission to read what it names.\n\n\
            $ {cmd} silence oven -until=\"monday 8:00\" -reason=\"waits for a fuse\"\n\
            $ {cmd} silence oven -problem=temperature -until=2h -reason=baking\n\
            $ {cmd} silence -service=web -until=18:00 -reason=migration\n\
            $ {cmd} silence -site=acme -until=3d -reason=move\n\
            $ {cmd} silence oven -end\n\n\
            `{cmd} silence` or `{cmd} silence list` lists the silences.",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_cluster(command).args([
                flags::format(),
                flags::text("site", "name", "Silence all nodes of this site instead of NODE, also those that join later."),
                flags::text("service", "name", "Silence the checks of this service and of its sidecar: on NODE, or on all nodes."),
                flags::text("problem", "name", {
                    "Silence only this problem: its name as `status` prints it, the ID of a check, or a kind such as failed."
                }),
                flags::text("until", "time", {
                    "A duration such as 2h or 3d, or a local time such as 18:00, monday or \"2027-01-04 8:00\"."
                }),
                flags::text("reason", "text", "Why it is silenced, for those who see it later. It is optional."),
                flags::switch("end", "End the silence with this node, service and problem now."),
            ])
        },
        run,
    },
    ours: true,
};

const PATH: &str = "/v1/operator/silences";

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let (mut names, wants_json) = (flags::values(matches, "args"), flags::wants_json(matches)?);
    if names.len() > 1 {
        return Err(too_many(1, names.len()));
    }
    // With these flags, it is the name of a node.
    if names == ["list"]
        && !["site", "service", "problem", "until", "reason", "end"].iter().any(|it| flags::is_given(matches, it))
    {
        names.clear();
    }
    let given = |flag| flags::value(matches, flag).unwrap_or_default().trim().to_owned();
    // A variable of a script that is not set must not widen the silence.
    if let Some(flag) =
        ["service", "problem"].into_iter().find(|flag| flags::value(matches, flag).is_some() && given(flag).is_empty())
    {
        return Err(format!("-{flag} is empty. Leave it out to silence all").into());
    }
    if names.iter().any(|name| name.trim().is_empty()) {
        return Err("NODE is empty. Leave it out to silence all nodes".to_owned().into());
    }
    let node = match (names.pop(), flags::site(matches)?) {
        (Some(_), Some(_)) => return Err("Pass either NODE or -site".to_owned().into()),
        (node, site) => node.or(site.as_deref().map(site::selector)).unwrap_or_default(),
    };
    let (service, problem) = (given("service"), given("problem"));
    let mut silence = Silence { node, service, problem, reason: given("reason"), ..Silence::default() };
    let target = one_line(&silence.target());
    let client = connect(context, matches)?;
    if target.is_empty() {
        flags::refuse(matches, &["until", "reason", "end"], "needs a NODE, -site, -service or -problem")?;
        let all: Vec<Silence> = client.get(PATH, &[]).map_err(|error| explain("Error listing silences", error))?;
        match all.is_empty() {
            _ if wants_json => flags::print_json(context, &all)?,
            true => context.complain("This token sees no silence."),
            false => context.say(&table(&all)),
        }
        return Ok(());
    }
    let done = if flags::is_on(matches, "end") {
        flags::excludes(matches, "end", &["until", "reason"])?;
        let query = [("node", &*silence.node), ("service", &silence.service), ("problem", &silence.problem)];
        client.delete(PATH, &query).map_err(|error| explain("Error ending the silence", error))?;
        format!("Ended the silence of {target}")
    } else {
        let until = flags::value(matches, "until").ok_or_else(|| "Pass -until, such as -until=2h".to_owned())?;
        let now = unix_millis();
        silence.until = local_time::parse("until", until, Direction::Future)?;
        let body = serde_json::to_vec(&silence).map_err(|error| error.to_string())?;
        client.put(PATH, &[], body).map_err(|error| explain("Error creating the silence", error))?;
        let length = precise_span(Duration::from_millis(silence.until.saturating_sub(now)));
        format!("Silenced {target} until {}, for {length}", local_time::show(silence.until))
    };
    if wants_json {
        return flags::print_json(context, &silence);
    }
    context.say(&done);
    Ok(())
}

/// Lists silences, also for `status`.
pub(super) fn table(silences: &[Silence]) -> String {
    let mut rows = vec![row(["Silence", "Until", "Reason"])];
    rows.extend(silences.iter().map(|it| row([&describe(it), &local_time::show(it.until), &it.reason])));
    columns(&rows)
}
