//! The block `lictor`: settings that Consul does not have. `docs/settings.md` is written from these declarations.

use std::{num::NonZeroU32, time::Duration};

use super::secret::Secret;
use crate::schema::settings;

settings! {
    /// Lictor's own settings.
    pub struct Lictor {
        /// Announces the agent by multicast DNS, so that others [can join without an
        /// address](reference/servers.md#discovery-by-mdns).
        announce: bool;
        /// Makes a server answer [`oven.local`](reference/lan.md#local-names) for the boards and their services in its network.
        announce_boards: bool;
        /// File for the [audit log](reference/security.md#audit-log), rotated like `log_file`.
        audit_log: String;
        /// Up to four `HOST:PORT` at which [remote boards](reference/servers.md#the-board-port) reach the servers, for
        /// `device provision -remote`.
        board_addresses: Vec<String>;
        /// Makes a server accept [encrypted connections from boards](reference/security.md#the-channel-of-boards).
        /// Requires ACLs.
        board_channel: bool;
        /// TCP port [only for remote boards](reference/servers.md#the-board-port), which may face the internet.
        /// Requires `board_channel`.
        board_port: Option<NonZeroU32> => range(1, u16::MAX as i64, "Must be between 1 and 65535, or left out");
        /// Makes the agent a gateway for [sleeping devices](sleeping-devices.md), even if empty.
        devices: Option<Devices>;
        /// Additional [host names for the web UI](reference/ui.md#who-may-do-what). A reverse proxy needs `ui_url` instead.
        http_hosts: Vec<String> => reload;
        /// Keeps [dead boards](reference/board-settings.md#dead-boards) in the catalog as critical until removed.
        /// Set it on all servers.
        keep_dead_boards: bool;
        /// [Gossip label](consul-users.md#members-and-gossip), at most 64 bytes. Members without the same label are
        /// ignored.
        label: String;
        /// Port at which the agent answers [DNS for its network](reference/lan.md#dns-for-the-network), without recursors. 0 or -1
        /// disables it.
        lan_dns_port: i64 => range(-1, u16::MAX as i64, "Must be between 1 and 65535, or 0 to disable it");
        /// Port at which the agent serves the [web UI to its network](reference/lan.md#the-web-ui), with HTTPS and a login. 0 or -1
        /// disables it.
        lan_ui_port: i64 => range(-1, u16::MAX as i64, "Must be between 1 and 65535, or 0 to disable it");
        /// Sends [alerts](alerts.md). Set it on all servers; it has no effect on clients.
        notify: Option<Notify> => reload;
        /// Runs [sidecar proxies inside the agent](mesh.md#the-agent-as-proxy).
        proxies: bool;
        /// RPC calls per second that a server accepts from one address; further calls wait. The datacenter's servers
        /// are exempt.
        rpc_calls_per_client: Option<NonZeroU32>
            => range(1, u32::MAX as i64, "Must be between 1 and 4294967295, or left out");
        /// Joins a [plain Serf pool](consul-users.md#plain-serf-pools), without a catalog.
        serf_only: bool;
        /// Hides the web UI's editing controls. This does not protect the API.
        ui_read_only: bool => reload;
        /// The address at which you [open the web UI on a phone](on-call.md), such as `https://lictor.example`. Alerts link to
        /// it, and all HTTP requests from other machines then need a token.
        ui_url: String => reload;
    }
}

settings! {
    /// `lictor { devices { … } }`
    pub struct Devices {
        /// Listen address. Only `0.0.0.0` or `::` receives broadcasts.
        address: String = "0.0.0.0".to_owned();
        /// Broker URL for [MQTT devices](mqtt-devices.md), such as `mqtts://USER:PASSWORD@HOST`.
        mqtt: Secret;
        /// MQTT discovery topic prefix.
        mqtt_prefix: String = "homeassistant".to_owned();
        /// UDP port for device reports. 0 or -1 disables it.
        // A firewall can open it for them, while the port of gossip stays closed.
        port: i64 = 8304;
        /// The [site](sites.md) of the broker's devices, and of sleeping devices that were added without one.
        site: String;
    }
}

settings! {
    /// `lictor { notify { … } }`
    pub struct Notify {
        /// How long a problem must last before an alert, from `1s` to `24h`.
        after: Duration = Duration::from_secs(30) => reload;
        /// Program and arguments to run instead of calling `url`.
        args: Vec<Secret> => reload;
        /// `json`, `text`, `slack` or `alertmanager`. The default [depends on the URL](alerts.md#receivers).
        format: String => reload;
        /// URL for the [heartbeat](alerts.md#heartbeat).
        heartbeat_url: Secret => reload;
        /// URL that receives each alert by POST.
        url: Secret => reload;
    }
}

#[cfg(test)]
mod tests {
    use std::{fmt::Write as _, fs, path::Path};

    use crate::schema::{Block as _, Key, Shape};

    const HEAD: &str = "# Config files and settings

The agent reads the config files given by `-config-file` and `-config-dir`: HCL (`.hcl`) or JSON (`.json`), alphabetically within a
directory. Later values override earlier ones, and lists are appended. The packaged service reads `/etc/consul.d`, then `/etc/lictor`.
After `lictor setup`, [edit the files in the cluster directory](change-a-setting.md), not there.

`lictor validate /etc/lictor` checks the files; pass all that the agent reads. `lictor reload` applies changes and lists those that need
a restart. It skips and reports invalid services and checks, and then exits with 1.

[Consul's settings](https://developer.hashicorp.com/consul/docs) apply, with [exceptions](consul-users.md#settings-without-effect).
Lictor's own are in one block, which Consul rejects: `lictor { http_hosts = [\"lictor.example\"] }`.

| setting | type | default | applied by | description |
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
                Shape::Bool => ("boolean", "`false`"),
                Shape::Int => ("number", "–"),
                Shape::List(_) => ("string list", "–"),
                Shape::Block(_) => ("block", "–"),
                _ => ("string", "–"),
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
