//! `services list`: the services of a datacenter with their statuses.

use agent_health::{Health, ListingKind, Severity};
use clap::ArgMatches;
use serde::Serialize;

use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome, none},
    flags,
    health::Snapshot,
    table::{columns, row},
};

pub(crate) const SPEC: Spec = Spec {
    path: "services list",
    synopsis: "Lists the services of a datacenter, and how many of their instances are healthy",
    usage: "[options]",
    about: "Lists all services that the token may see. A service is critical if no instance is healthy, and a warning if only \
            some are. An instance is unknown if it was last healthy, but its state cannot be updated. `{cmd} status` shows the \
            causes.\n\n$ {cmd} services list",
    kind: CommandKind::Leaf { flags: |command| flags::http_and_server(command).arg(flags::format()), run },
    ours: true,
};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    name: String,
    status: Severity,
    instance_count: usize,
    healthy: usize,
    unknown: usize,
    /// The checks of a service include those of its nodes. A maintenance counts as critical, as in Consul.
    checks_passing: usize,
    checks_warning: usize,
    checks_critical: usize,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    none(&flags::values(matches, "args"))?;
    let wants_json = flags::wants_json(matches)?;
    let client = Client::connect(context, matches)?;
    let snapshot = Snapshot::read(context, &client, flags::value(matches, "datacenter"));
    let services = snapshot.map_err(|error| format!("Error listing services: {error}"))?.with(services);
    if wants_json {
        return flags::print_json(context, &services);
    }
    let mut rows = vec![row(["Service", "Status", "Instances"])];
    for Listed { name, status, instance_count, healthy, unknown, .. } in &services {
        let unknown = if *unknown > 0 { format!(", {unknown} unknown") } else { String::new() };
        rows.push(row([name, status.as_str(), &format!("{healthy} of {instance_count} healthy{unknown}")]));
    }
    context.say(&columns(&rows));
    Ok(())
}

fn services(health: &Health<'_>) -> Vec<Listed> {
    let services = health.items(ListingKind::Services).into_iter().map(|item| {
        let [checks_warning, checks_passing, maintenance, critical] = item.counts.each().map(|(_, count)| count);
        Listed {
            name: item.name.to_owned(),
            status: item.status(),
            instance_count: item.instances.len(),
            healthy: item.healthy,
            unknown: item.unknown,
            checks_passing,
            checks_warning,
            checks_critical: critical + maintenance,
        }
    });
    services.collect()
}
