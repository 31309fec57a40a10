//! What the web UI shows of alerts. It has no secret: no path, query, password or argument of a receiver.

use std::{net::IpAddr, path::Path};

use agent_api::http::local::{Alerts, OpenAlert};
use agent_config::{AlertFormat, Receiver, Settings, Webhook};
use agent_health::Severity;
use agent_monitor::alerts::{Alert, Record, Status};
use agent_rpc::authorizer::ALERTS_KEY;
use agent_store::state::State;

/// Returns this server's settings, and the alerts that the leader has stored.
pub(crate) fn alerts(settings: &Settings, state: &State) -> Alerts {
    let stored = state.kv(ALERTS_KEY).1.and_then(|entry| entry.value.as_ref());
    let record = stored.map_or_else(|| Ok(Record::default()), |value| Record::decode(&value.0));
    let record = record.ok().filter(|record| !record.is_placeholder());
    let mut alerts = Alerts { open: record.map(open), ..Alerts::default() };
    let Some(notify) = &settings.notify else { return alerts };
    alerts.receiver = notify.receiver.as_ref().map(receiver);
    alerts.heartbeat = notify.heartbeat.as_ref().map(host);
    alerts.after_millis = u64::try_from(notify.after.as_millis()).unwrap_or(u64::MAX);
    alerts.format = format_name(notify.format);
    alerts
}

/// Returns the value of the setting `format`.
pub(super) fn format_name(format: AlertFormat) -> &'static str {
    match format {
        AlertFormat::Json => "json",
        AlertFormat::Text => "text",
        AlertFormat::Slack => "slack",
        AlertFormat::Alertmanager => "alertmanager",
    }
}

fn open(record: Record) -> Vec<OpenAlert> {
    let beginnings = record.queue.iter().filter(|batch| batch.status == Status::Firing).flat_map(|batch| &batch.alerts);
    let undelivered: std::collections::BTreeSet<_> = beginnings.map(Alert::key).collect();
    let shown = |alert: Alert| OpenAlert {
        undelivered: undelivered.contains(&alert.key()),
        status: if alert.is_critical() { Severity::Critical } else { Severity::Warning },
        silenced: alert.is_silenced,
        since: alert.since.0,
        node: alert.node,
        site: alert.site,
        service: alert.service,
        name: alert.name,
    };
    record.open.into_iter().map(shown).collect()
}

fn receiver(receiver: &Receiver) -> String {
    match receiver {
        Receiver::Url(webhook) => host(webhook),
        Receiver::Program(args) => {
            // A whole command line in the first entry may contain the URL.
            let program = args.first().map(|first| first.expose()).filter(|first| !first.contains([' ', ':']));
            let name = program.and_then(|program| Path::new(program).file_name());
            name.map_or_else(|| "a program".to_owned(), |name| format!("the program {}", name.display()))
        }
    }
}

/// Some services have the secret in their host name, so this only has the last two labels.
fn host(webhook: &Webhook) -> String {
    let host = webhook.uri.host().unwrap_or_default().trim_end_matches('.');
    let is_address = host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok();
    match host.rmatch_indices('.').nth(1) {
        Some((at, _)) if !is_address => format!("…{}", &host[at..]),
        _ => host.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use agent_config::secret::Secret;

    use super::*;

    #[test]
    fn a_receiver_is_shown_without_its_secrets() {
        for (url, shown) in [
            ("https://ntfy.sh/secret", "ntfy.sh"),
            ("https://secret.m.example.net./secret?secret", "….example.net"),
            ("http://10.0.0.7:9093/secret", "10.0.0.7"),
        ] {
            let webhook = Webhook { uri: url.parse().unwrap(), authorization: Secret::new("secret") };
            assert_eq!(receiver(&Receiver::Url(webhook)), shown);
        }
        let program = |first: &str| receiver(&Receiver::Program(vec![Secret::new(first), Secret::new("secret")]));
        assert_eq!(program("/usr/bin/apprise"), "the program apprise");
        assert_eq!(program("curl https://h/secret"), "a program");
    }

    #[test]
    fn an_undelivered_end_is_no_open_alert() {
        let alert = |node: &str| Alert { node: node.to_owned(), ..Alert::default() };
        let open = open(Record::new(vec![alert("oven")], &[alert("lamp")], &[]));
        assert_eq!(Vec::from_iter(open.iter().map(|alert| (&*alert.node, alert.undelivered))), [("oven", false)]);
    }
}
