//! `info`: prints the agent's counters.

use std::collections::BTreeMap;

use agent_base::product::Product;
use clap::ArgMatches;
use serde::{Deserialize, Serialize};

use super::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    flags,
};

pub(super) const SPEC: Spec = Spec {
    path: "info",
    synopsis: "Provides debugging information for operators.",
    usage: "[options]",
    about: "Shows the agent's counters and states, section by section.",
    kind: CommandKind::Leaf { flags: |command| flags::http(command).arg(flags::format()), run },
    ours: false,
};

/// Sections that only our agents have. If we were started as `consul`, they are hidden, except in the JSON format.
const OURS: [&str; 4] = ["cache", "devices", "gossip_lan", "gossip_wan"];

/// The part of `/v1/agent/self` that is printed.
#[derive(Deserialize, Serialize)]
struct Itself {
    #[serde(rename = "Stats")]
    stats: BTreeMap<String, BTreeMap<String, String>>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let client = Client::connect(context, matches)?;
    let itself: Itself = client.get("/v1/agent/self", &[]).map_err(|error| format!("Error querying agent: {error}"))?;
    if flags::wants_json(matches)? {
        context.say(&serde_json::to_string_pretty(&itself.stats).map_err(|error| error.to_string())?);
        return Ok(());
    }
    let is_shown = |section: &str| context.product == Product::Lictor || !OURS.contains(&section);
    let sections: Vec<_> = itself.stats.iter().filter(|(section, _)| is_shown(section)).collect();
    for (section, values) in sections {
        context.say(&format!("{section}:"));
        for (name, value) in values {
            context.say(&format!("\t{name} = {value}"));
        }
    }
    Ok(())
}
