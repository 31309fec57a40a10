//! The block `lictor`: settings that Consul does not have. `docs/settings.md` is written from these declarations.

use std::{num::NonZeroU32, time::Duration};

use super::secret::Secret;
use crate::schema::settings;

settings! {
    /// Lictor's own settings.
    pub struct Lictor {
        /// Announces this agent by multicast DNS, so that others [find it without an
        /// address](servers.md#without-addresses).
        announce: bool;
        /// A file for [refused and privileged requests](security.md#who-did-what). It is rotated like `log_file`.
        audit_log: String;
        /// Makes a server accept [the encrypted channel of boards](security.md#boards), whose key is a board's token. It
        /// needs ACLs.
        board_channel: bool;
        /// Makes the agent a [gateway for devices that sleep](sleeping-devices.md), even if the block is empty.
        devices: Option<Devices>;
        /// More names by which browsers may reach the agent, such as that of a proxy, if it
        /// [serves the web UI only to its own machine](ui.md#who-may-do-what).
        http_hosts: Vec<String> => reload;
        /// Makes a server keep [dead boards](../boards/README.md#dead-boards) in the catalog, as critical, until they are
        /// removed. Set it on all servers.
        keep_dead_boards: bool;
        /// The [gossip label](consul-users.md#members-and-gossip), at most 64 bytes. Members with another label, or
        /// without one, are ignored.
        label: String;
        /// Makes a server send [alerts](alerts.md). Set it on all servers.
        notify: Option<Notify> => reload;
        /// Makes the agent [the proxy of all its sidecars](mesh.md#the-agent-as-proxy), so that no process is needed for
        /// each.
        proxies: bool;
        /// Number of calls per second that a server accepts from one address, except from other servers of the
        /// datacenter. Further calls wait.
        rpc_calls_per_client: Option<NonZeroU32>
            => range(1, u32::MAX as i64, "Must be between 1 and 4294967295, or left out");
        /// Makes the agent a member of [a plain Serf pool](consul-users.md#plain-serf-pools), without a catalog.
        serf_only: bool;
        /// Hides everything in the web UI that changes something. This does not protect the API: anyone who can reach
        /// it can still change everything.
        ui_read_only: bool => reload;
    }
}

settings! {
    /// `lictor { devices { … } }`
    pub struct Devices {
        /// The address to listen on. Only `0.0.0.0` or `::` also receives broadcasts.
        address: String = "0.0.0.0".to_owned();
        /// The URL of an [MQTT broker](sleeping-devices.md#devices-behind-an-mqtt-broker) whose devices are added to
        /// the catalog, such as `mqtts://USER:PASSWORD@HOST`.
        mqtt: Secret;
        /// Beginning of the topics on which these devices announce themselves.
        mqtt_prefix: String = "homeassistant".to_owned();
        /// The UDP port to which devices report. 0 switches it off.
        // A firewall can open it for them, while the port of gossip stays closed.
        port: i64 = 8304;
    }
}

settings! {
    /// `lictor { notify { … } }`
    pub struct Notify {
        /// How long a problem must last before it is reported, from `1s` to `24h`.
        after: Duration = Duration::from_secs(30) => reload;
        /// A program with its arguments that gets each message on its standard input, instead of `url`.
        args: Vec<Secret> => reload;
        /// `json`, `text`, `slack` or `alertmanager`. By default, it [follows the URL](alerts.md#receivers).
        format: String => reload;
        /// A URL that the leader calls [every minute](alerts.md#heartbeat). It is a secret.
        heartbeat_url: Secret => reload;
        /// The URL that gets each message by POST. It is a secret.
        url: Secret => reload;
    }
}

#[cfg(test)]
mod tests {
    use std::{fmt::Write as _, fs, path::Path};

    use crate::schema::{Block as _, Key, Shape};

    const HEAD: &str = "# Lictor's own settings

All settings that Consul does not have are in one block, such as `lictor { http_hosts = [\"lictor.example\"] }`. Consul refuses this
block.

`lictor reload` applies a change where the table says so. All others need a restart. For Consul's own settings, its documentation
applies, with [these differences](consul-users.md#settings-without-effect).

| setting | value | default | applied by | what it does |
| --- | --- | --- | --- | --- |
";

    /// Adds a row for each setting.
    fn rows(page: &mut String, keys: &[Key], path: &str) {
        for key in keys {
            let default = key.default.trim_end_matches(".to_owned()");
            let seconds =
                default.strip_prefix("Duration::from_secs(").map(|rest| format!("\"{}\"", rest.replace(')', "s")));
            let default = seconds.as_deref().unwrap_or(default);
            let (value, standard) = match key.shape {
                Shape::Bool => ("`true` or `false`", "`false`"),
                Shape::Int => ("number", "–"),
                Shape::List(_) => ("list of texts", "–"),
                Shape::Block(_) => ("block", "–"),
                _ => ("text", "–"),
            };
            let range = key.range.map(|range| format!(", {} to {}", range.least, range.most)).unwrap_or_default();
            let default = if default.is_empty() { standard.to_owned() } else { format!("`{default}`") };
            let applied = if key.reload == Some(true) { "reload" } else { "restart" };
            let about = key.about.trim();
            writeln!(page, "| `{path}{}` | {value}{range} | {default} | {applied} | {about} |", key.name).unwrap();
            if let Shape::Block(keys) = key.shape {
                rows(page, keys, &format!("{path}{}.", key.name));
            }
        }
    }

    #[test]
    fn the_page_about_settings_is_up_to_date() {
        let mut page = HEAD.to_owned();
        rows(&mut page, super::Lictor::KEYS, "");
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/settings.md");
        if std::env::var_os("LICTOR_WRITE").is_some() {
            fs::write(&file, &page).unwrap();
        }
        let is_new = fs::read_to_string(&file).is_ok_and(|written| written == page);
        assert!(is_new, "docs/settings.md is out of date: run this test with LICTOR_WRITE=1, which writes it again");
    }
}
