//! The HTTP server and the web UI: `http_config`, `ui_config` and `unix_sockets`.

use std::{collections::BTreeMap, path::PathBuf};

use agent_base::os::SocketFiles;
use hyper::header::{HeaderName, HeaderValue};
use ipnet::IpNet;
use serde_json::Value;

use super::{
    Keys, duration,
    node::networks,
    problems::ErrorList,
    unsupported::{OFF, ON},
};
use crate::schema::{
    Shape::{Block, Bool, Int, List, Text, Texts},
    ignored, key, settings,
};

settings! {
    /// `http_config`
    pub struct HttpConfig {
        /// Networks that may make changes over HTTP. An empty list allows all.
        allow_write_http_from: Vec<String>;
        /// Requests for paths that begin with one of these get status 403.
        block_endpoints: Vec<String>;
        /// Headers to add to every HTTP response.
        response_headers: BTreeMap<String, String>;
    }
    unused {
        key("idle_timeout", Text).refuse(ON, "leave it out, as connections may be idle without end"),
        key("max_header_bytes", Int).refuse(ON, "leave it at 0, which is 1 MiB"),
        key("read_header_timeout", Text)
            .refuse(|value, _| seconds(value).is_some_and(|given| given > 0.0 && given < 30.0), "leave it out, or give at least 30s"),
        key("read_timeout", Text).refuse(|value, _| seconds(value) > Some(0.0), "leave it at 0, as there is none"),
        key("use_cache", Bool).warn(OFF, "requests with ?cached are answered from the cache nevertheless"),
        key("write_timeout", Text).refuse(|value, _| seconds(value) > Some(0.0), "leave it at 0, as there is none"),
    }
}

impl HttpConfig {
    /// Whether `block_endpoints` has this path. Leading slashes are ignored: in Consul, a prefix without one blocks nothing.
    pub fn blocks(&self, path: &str) -> bool {
        let path = path.trim_start_matches('/');
        self.block_endpoints.iter().any(|prefix| path.starts_with(prefix.trim_start_matches('/')))
    }
}

fn seconds(value: &Value) -> Option<f64> {
    duration::parse(value.as_str()?).ok().map(|span| span.as_secs_f64())
}

const NO_UI_GRAPHS: &str = "the web pages have neither graphs nor links to other dashboards";

settings! {
    /// `ui_config`, the block of Consul 1.9 and later for the web UI.
    pub struct UiConfig {
        /// Path of the web UI.
        content_path: Option<String>;
        /// Directory with the files of the web UI.
        dir: Option<String>;
        /// Serve the web UI.
        enabled: Option<bool>;
    }
    unused {
        key("dashboard_url_templates", Texts).warn(ON, NO_UI_GRAPHS),
        key("metrics_provider", Text).warn(ON, NO_UI_GRAPHS),
        ignored("metrics_provider_files", List(&Text)),
        ignored("metrics_provider_options_json", Text),
        key("metrics_proxy", Block(&[
            key("add_headers", List(&Block(&[key("name", Text), key("value", Text)]))),
            key("base_url", Text),
            key("path_allowlist", List(&Text)),
        ])).warn(ON, NO_UI_GRAPHS),
    }
}

settings! {
    /// `unix_sockets`: owner and mode of socket files.
    pub struct UnixSockets {
        /// Name or number of the group.
        group: String;
        /// Permissions, such as `0660`.
        mode: String;
        /// Name or number of the user.
        user: String;
    }
}

/// The HTTP server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Web {
    /// `http_config.allow_write_http_from`: networks that may make changes over HTTP. An empty list allows all.
    pub allow_write_from: Vec<IpNet>,
    /// `limits.txn_max_req_len`: maximum size of a transaction's body in bytes.
    pub txn_max_size: usize,
    /// `unix_sockets`: owner and mode of the socket files.
    pub socket_files: SocketFiles,
    /// The web UI.
    pub ui: Ui,
}

/// Settings of the web UI.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ui {
    /// Whether the web UI is served.
    pub enabled: bool,
    /// Directory with the files of the web UI. `None` means the files in the program.
    pub folder: Option<PathBuf>,
    /// Path of the web UI. It begins and ends with a slash.
    pub path: String,
    /// Whether a flag or file enables the web UI, and not only `-dev`.
    pub is_set: bool,
    /// `lictor.ui_url`: where people open it from other machines.
    pub url: Option<crate::UiUrl>,
}

impl Default for Ui {
    fn default() -> Self {
        Ui { enabled: false, folder: None, path: "/ui/".to_owned(), is_set: false, url: None }
    }
}

/// Reads all settings of the HTTP server, and adds warnings to `warnings`.
///
/// # Errors
/// Consul's message about the first value that is out of range.
pub(super) fn resolve(
    keys: &Keys,
    dev: bool,
    found: &mut ErrorList,
    warnings: &mut Vec<String>,
) -> Result<Web, String> {
    let allow_write_from = networks(&keys.http_config.allow_write_http_from).unwrap_or_else(|problems| {
        problems.into_iter().for_each(|problem| found.push(format!("allow_write_http_from: {problem}")));
        Vec::new()
    });
    Ok(Web {
        allow_write_from,
        // A transaction must have room for at least one value, as in Consul.
        txn_max_size: keys.limits.txn_max_req_len.max(keys.limits.kv_max_value_size),
        socket_files: socket_files(&keys.unix_sockets)?,
        ui: ui(keys, dev, warnings)?,
    })
}

/// Reads `http_config.response_headers`, and adds a warning for each header that cannot be sent.
pub(super) fn headers(written: BTreeMap<String, String>, warnings: &mut Vec<String>) -> BTreeMap<String, String> {
    let sent = |(name, value): (String, String)| {
        // In files, a long value often has several lines. Consul joins them, too.
        let value = value.replace(['\r', '\n'], " ").trim().to_owned();
        if HeaderName::try_from(name.as_str()).is_err() || HeaderValue::try_from(value.as_str()).is_err() {
            warnings.push(format!(
                "http_config.response_headers: {name:?} is not sent, because HTTP does not allow its name or value"
            ));
        }
        (name, value)
    };
    written.into_iter().map(sent).collect()
}

fn socket_files(given: &UnixSockets) -> Result<SocketFiles, String> {
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let mode = text(&given.mode).map(|mode| {
        let parsed = u32::from_str_radix(&mode, 8).ok().filter(|mode| *mode <= 0o777);
        parsed.ok_or_else(|| format!("unix_sockets.mode: invalid mode {mode:?}: write it like 0660"))
    });
    Ok(SocketFiles { user: text(&given.user), group: text(&given.group), mode: mode.transpose()? })
}

/// Reads the settings of the web UI. As in Consul, `-dev` enables it unless a setting disables it.
fn ui(keys: &Keys, dev: bool, warnings: &mut Vec<String>) -> Result<Ui, String> {
    // The block `ui_config` exists since Consul 1.9. It wins over the single keys, wherever each of them was written.
    let own = &keys.ui_config;
    let text =
        |newer: &Option<String>, old: &Option<String>| newer.clone().or(old.clone()).filter(|text| !text.is_empty());
    let folder = text(&own.dir, &keys.ui_dir).map(PathBuf::from);
    let wanted = own.enabled.or(keys.ui);
    let is_on = wanted.unwrap_or(dev);
    if wanted == Some(true) && own.dir.is_none() && folder.is_some() {
        warnings.push("ui and ui_dir are both set: the pages come from ui_dir".to_owned());
    }
    let path = match text(&own.content_path, &keys.ui_content_path) {
        None => Ui::default().path,
        Some(path) => format!("/{}/", path.trim_matches('/')),
    };
    if !path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_/".contains(&byte)) {
        return Err(format!("ui-content-path can only contain alphanumeric, -, _, or /. received: {path}"));
    }
    // A path like `/v1/` would hide the API.
    let version = path.trim_matches('/').strip_prefix('v');
    if version.is_some_and(|digits| !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit())) {
        return Err(format!("ui-content-path cannot have 'v[0-9]'. received: {path}"));
    }
    let path = if path == "//" { "/".to_owned() } else { path };
    let given = &keys.lictor.ui_url;
    let url = (!given.is_empty()).then(|| crate::UiUrl::parse(given, &path)).transpose()?;
    if url.as_ref().is_some_and(|url| url.start.starts_with("http://")) {
        warnings.push("lictor.ui_url begins with http://, so browsers send their tokens unencrypted".to_owned());
    }
    Ok(Ui { url, enabled: is_on || folder.is_some(), is_set: wanted == Some(true) || folder.is_some(), folder, path })
}
