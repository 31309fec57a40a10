//! `lictor { notify { … } }`: where servers send alerts.

use std::{fmt, time::Duration};

use hyper::Uri;

use super::{definition::url, lictor::Lictor, secret::Secret};

/// The path at which Alertmanager takes alerts.
const ALERTMANAGER_PATH: &str = "/api/v2/alerts";
/// The shortest and the longest value of `after`.
const AFTER: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(24 * 3600));

/// The settings for alerts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notify {
    /// `None` if there is only a heartbeat.
    pub receiver: Option<Receiver>,
    /// The format of messages.
    pub format: AlertFormat,
    /// How long a problem must last before it is reported.
    pub after: Duration,
    /// What the leader calls every minute.
    pub heartbeat: Option<Webhook>,
}

/// What gets the messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Receiver {
    /// A URL, by POST.
    Url(Webhook),
    /// A program with its arguments, on its standard input.
    Program(Vec<Secret>),
}

/// The format of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlertFormat {
    /// Lictor's own JSON.
    Json,
    /// Plain text, with the headers of ntfy.
    Text,
    /// Slack's incoming webhook.
    Slack,
    /// Alertmanager's API, version 2.
    Alertmanager,
}

/// A secret URL. Its `Debug` output shows nothing of it.
#[derive(Clone, PartialEq, Eq)]
pub struct Webhook {
    /// The URL without user name and password. Its scheme is `http` or `https`, and it has a host.
    pub uri: Uri,
    /// The value of the header `Authorization`. Empty if the URL has no user name or password.
    pub authorization: Secret,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("hidden")
    }
}

impl Webhook {
    /// Reads the setting `key`. An error does not quote it.
    fn parse(key: &str, text: &str) -> Result<Self, String> {
        let url::Address { url, authorization } = url::read(text);
        let is_usable = (url.starts_with("http://") || url.starts_with("https://")) && url::fault(&url).is_none();
        let uri = url.parse().ok().filter(|_| is_usable).ok_or_else(|| {
            format!(
                "lictor.notify.{key}: write a URL such as https://HOST/PATH or http://USER:PASSWORD@HOST:PORT/PATH. In a \
                 password, write / as %2F, ? as %3F and # as %23"
            )
        })?;
        Ok(Webhook { uri, authorization: Secret::new(authorization.unwrap_or_default()) })
    }

    /// The format that the receiver at this URL most likely expects.
    fn usual_format(&self) -> AlertFormat {
        match self.uri.host().unwrap_or_default().to_ascii_lowercase().as_str() {
            _ if self.uri.path().ends_with(ALERTMANAGER_PATH) => AlertFormat::Alertmanager,
            "hooks.slack.com" => AlertFormat::Slack,
            host if host.starts_with("ntfy.") => AlertFormat::Text,
            _ => AlertFormat::Json,
        }
    }
}

/// Reads the block. Returns `None` if it is missing or has no effect.
///
/// # Errors
/// Names the setting that is wrong.
pub(super) fn resolve(lictor: &Lictor, server: bool, warnings: &mut Vec<String>) -> Result<Option<Notify>, String> {
    let Some(given) = &lictor.notify else { return Ok(None) };
    let webhook = |key, text: &Secret| (!text.is_empty()).then(|| Webhook::parse(key, text.expose())).transpose();
    let (mut url, heartbeat) = (webhook("url", &given.url)?, webhook("heartbeat_url", &given.heartbeat_url)?);
    let format = match given.format.to_ascii_lowercase().as_str() {
        "" => url.as_ref().map_or(AlertFormat::Json, Webhook::usual_format),
        "json" => AlertFormat::Json,
        "text" | "ntfy" => AlertFormat::Text,
        "slack" => AlertFormat::Slack,
        "alertmanager" => AlertFormat::Alertmanager,
        _ => return Err("lictor.notify.format: write json, text, slack or alertmanager".to_owned()),
    };
    if let Some(Webhook { uri, .. }) = &mut url
        && (format, uri.path(), uri.query()) == (AlertFormat::Alertmanager, "/", None)
    {
        let whole = format!("{}{ALERTMANAGER_PATH}", uri.to_string().trim_end_matches('/'));
        *uri = whole.parse().map_err(|_| "lictor.notify.url: it is too long".to_owned())?;
    }
    let receiver = match (url, given.args.first()) {
        (Some(_), Some(_)) => return Err("lictor.notify: write either url or args, not both".to_owned()),
        (None, Some(program)) if program.is_empty() => {
            return Err("lictor.notify.args: the first entry is the program, and must not be empty".to_owned());
        }
        (None, Some(_)) => Some(Receiver::Program(given.args.clone())),
        (url, None) => url.map(Receiver::Url),
    };
    if receiver.is_none() && heartbeat.is_none() {
        return Err("lictor.notify needs url, args or heartbeat_url".to_owned());
    }
    if !(AFTER.0..=AFTER.1).contains(&given.after) {
        return Err("lictor.notify.after: write a time from 1s to 24h".to_owned());
    }
    if !server {
        warnings.push("lictor.notify has no effect: only servers send alerts".to_owned());
        return Ok(None);
    }
    if receiver.is_none() {
        warnings.push("lictor.notify has no url or args, so no alerts are sent, only the heartbeat".to_owned());
    }
    Ok(Some(Notify { receiver, format, after: given.after, heartbeat }))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::{Settings, load::Loaded};

    fn resolved(server: bool, notify: Value) -> Result<Settings, String> {
        let all =
            json!({"data_dir": "/tmp", "advertise_addr": "127.0.0.1", "server": server, "lictor": {"notify": notify}});
        Settings::resolve(Loaded::from_json(all).unwrap(), false)
    }

    #[test]
    fn the_format_follows_the_url_unless_it_is_given() {
        for (url, format, expected, target) in [
            (" https://ntfy.sh/a b\n", "", AlertFormat::Text, "/a%20b"),
            ("HTTPS://hooks.slack.com/services/x", "", AlertFormat::Slack, "/services/x"),
            ("http://am:9093/api/v2/alerts", "", AlertFormat::Alertmanager, "/api/v2/alerts"),
            ("http://am:9093", "Alertmanager", AlertFormat::Alertmanager, "/api/v2/alerts"),
            ("http://:tk_1@push/t?a=b", "ntfy", AlertFormat::Text, "/t?a=b"),
            ("http://[::1]:1/", "", AlertFormat::Json, "/"),
        ] {
            let notify = resolved(true, json!({"url": url, "format": format})).unwrap().notify.unwrap();
            let Some(Receiver::Url(webhook)) = notify.receiver else { panic!("{url}") };
            assert_eq!((notify.format, webhook.uri.path_and_query().unwrap().as_str()), (expected, target), "{url}");
            assert_eq!((notify.after.as_secs(), webhook.authorization.is_empty()), (30, !url.contains('@')));
        }
    }

    #[test]
    fn mistakes_are_named_without_the_url() {
        for (notify, why) in [
            (json!({}), "needs url, args or heartbeat_url"),
            (json!({"url": "ntfy.sh/xyzzy"}), "notify.url: write a URL"),
            (json!({"url": "ftp://h/xyzzy"}), "notify.url: write a URL"),
            (json!({"url": "http://u:xy/zzy@h/xyzzy"}), "write / as %2F"),
            (json!({"heartbeat_url": "http://h:99999/xyzzy"}), "heartbeat_url: write a URL"),
            (json!({"url": "http://h/xyzzy", "args": ["a"]}), "not both"),
            (json!({"args": [""]}), "must not be empty"),
            (json!({"url": "http://h/xyzzy", "format": "mail"}), "write json, text"),
            (json!({"url": "http://h/xyzzy", "after": "0s"}), "from 1s to 24h"),
        ] {
            let error = resolved(true, notify).unwrap_err();
            assert!(error.contains(why) && !error.contains("xyzzy"), "{error}");
        }
        let all = json!({"url": "http://u:xyzzy@xyzzy/xyzzy", "heartbeat_url": "http://h/xyzzy"});
        assert!(!format!("{:?}", resolved(true, all.clone()).unwrap()).contains("xyzzy"));
        let client = resolved(false, all).unwrap();
        assert!(client.notify.is_none() && client.warnings.iter().any(|warning| warning.contains("only servers")));
    }
}
