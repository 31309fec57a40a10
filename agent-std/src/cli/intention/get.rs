//! `intention get`: shows one intention.

use std::time::UNIX_EPOCH;

use clap::ArgMatches;

use super::{Intention, chosen, path_of};
use crate::cli::{
    CommandKind, Spec,
    client::ClientError,
    context::{Context, Outcome},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "intention get",
    synopsis: "Show information about an intention.",
    usage: "[options] SRC DST | ID",
    about: "Shows the intention with exactly these names, or with this ID.\n\n$ {cmd} intention get web db",
    kind: CommandKind::Leaf { flags: flags::http_and_server, run },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let (client, id) = chosen(context, matches)?;
    let intention = client.get(&path_of(&id), &[]).map_err(|error| match error {
        ClientError::Status { status: 404, .. } => format!("Error: Intention with ID {id:?} not found."),
        ClientError::Status { status, body } => {
            format!("Error reading the intention: Unexpected response {status}: {body}")
        }
        error => format!("Error reading the intention: {error}"),
    })?;
    context.say(&sheet(&intention));
    Ok(())
}

fn sheet(intention: &Intention) -> String {
    let line = |name: &str, value: String| (format!("{name}:"), value);
    let mut lines = vec![
        line("Source", intention.source()),
        line("Destination", intention.destination()),
        line("Action", intention.action.clone()),
        line("ID", intention.id.clone()),
    ];
    if !intention.description.is_empty() {
        lines.push(line("Description", intention.description.clone()));
    }
    lines.extend(intention.meta.iter().flatten().map(|(key, value)| line(&format!("Meta[{key}]"), value.clone())));
    lines.push(line("Created At", rfc_850(&intention.created_at).unwrap_or_else(|| intention.created_at.clone())));
    let width = lines.iter().map(|(name, _)| name.chars().count()).max().unwrap_or(0);
    lines.iter().map(|(name, value)| format!("{name:width$}  {value}")).collect::<Vec<_>>().join("\n")
}

/// Converts a time in UTC from the format of RFC 3339 to that of RFC 850.
fn rfc_850(time: &str) -> Option<String> {
    // 1 January 1970 was a Thursday.
    const DAYS: [&str; 7] = ["Thursday", "Friday", "Saturday", "Sunday", "Monday", "Tuesday", "Wednesday"];
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let days = humantime::parse_rfc3339(time).ok()?.duration_since(UNIX_EPOCH).ok()?.as_secs() / 86_400;
    let day = DAYS.get(usize::try_from(days % 7).ok()?)?;
    let month = MONTHS.get(time.get(5..7)?.parse::<usize>().ok()?.checked_sub(1)?)?;
    Some(format!("{day}, {}-{month}-{} {} UTC", time.get(8..10)?, time.get(2..4)?, time.get(11..19)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sheet_is_consuls() {
        let intention = serde_json::json!({
            "ID": "i", "SourceNS": "default", "SourceName": "web", "DestinationNS": "ns", "DestinationName": "db",
            "Action": "deny", "Meta": { "ticket-number": "", "a": "b" }, "CreatedAt": "2026-12-25T21:37:49.526970495Z",
        });
        assert_eq!(
            sheet(&serde_json::from_value(intention).unwrap()),
            "Source:               web\nDestination:          ns/db\nAction:               deny\nID:                   i\n\
             Meta[a]:              b\nMeta[ticket-number]:  \nCreated At:           Friday, 25-Dec-26 21:37:49 UTC"
        );
    }
}
