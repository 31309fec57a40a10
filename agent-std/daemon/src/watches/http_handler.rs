//! HTTP handlers. The body of the request is the change.

use std::{fmt, time::Duration};

use agent_base::go_duration::parse_duration;
use agent_config::secret::Secret;
use agent_rpc::tls::{WebOptions, WebTls};
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request, Uri, header};
use serde_json::{Map, Value};

use super::{
    follow::Change,
    handler::{HIDDEN_OUTPUT, OutputTail},
    plan::{single, switch, text, texts},
};
use crate::http_client::{Endpoint, basic, exchange};

/// Default timeout of a request, as in Consul.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The address and content of the request. The headers, and the user name and password in the URL, may be secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Hook {
    /// The URL without user name and password.
    url: String,
    uri: Uri,
    user: Secret,
    method: Method,
    headers: Vec<(String, Secret)>,
    timeout: Duration,
    /// Whether any certificate is accepted.
    skip_verify: bool,
}

impl fmt::Display for Hook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url)
    }
}

impl Hook {
    /// Reads `http_handler_config`.
    ///
    /// # Errors
    /// The message says what is wrong.
    pub fn read(written: Value) -> Result<Hook, String> {
        let Value::Object(mut config) = written else { return Err("expected a map".to_owned()) };
        let path = text(&mut config, "path")?;
        if path.is_empty() {
            return Err("Requires 'path' to be set".to_owned());
        }
        let method = match text(&mut config, "method")? {
            none if none.is_empty() => Method::POST,
            given => Method::from_bytes(given.as_bytes()).map_err(|_| format!("net/http: invalid method {given:?}"))?,
        };
        let timeout = match text(&mut config, "timeout")? {
            none if none.is_empty() => TIMEOUT,
            given => {
                match parse_duration(&given).map_err(|error| format!("Failed to parse timeout: {error}"))?.duration() {
                    Duration::ZERO => TIMEOUT,
                    given => given,
                }
            }
        };
        let skip_verify = switch(&mut config, "tls_skip_verify")?;
        let mut headers = Vec::new();
        if let Some(given) = config.remove("header").map(single) {
            let Value::Object(mut given) = given else { return Err("Expecting header to be a map".to_owned()) };
            let names: Vec<String> = given.keys().cloned().collect();
            for name in names {
                headers.extend(texts(&mut given, &name)?.into_iter().map(|value| (name.clone(), Secret::new(value))));
            }
        }
        if let Some(name) = Map::keys(&config).next() {
            return Err(format!("has invalid keys: {name}"));
        }
        let (uri, user) = address(&path)?;
        Ok(Hook { url: uri.to_string(), uri, user, method, headers, timeout, skip_verify })
    }

    /// Sends a change and waits for the answer. Errors are logged.
    pub async fn call(&self, change: Change) {
        let failed = |why: &str| {
            log::error!(target: "agent", "Failed to invoke http watch handler: watch={self} error={why:?}");
        };
        match tokio::time::timeout(self.timeout, self.send(change)).await {
            Err(_) => failed("context deadline exceeded"),
            Ok(Err(why)) => failed(&why),
            Ok(Ok((status, output))) if (200..300).contains(&status) => {
                log::trace!(target: "agent", "http watch handler output: watch={self} output={output:?}");
            }
            Ok(Ok((status, output))) => log::error!(
                target: "agent",
                "http watch handler failed with output: watch={self} status={status} output={output:?}"
            ),
        }
    }

    /// Returns the status, and the end of the answer's body.
    async fn send(&self, change: Change) -> Result<(u16, String), String> {
        let authority = self.uri.authority().map_or("", |authority| authority.as_str());
        let query = self.uri.query().map(|query| format!("?{query}")).unwrap_or_default();
        let mut request = Request::builder()
            .method(self.method.clone())
            .uri(self.uri.path().to_owned() + &query)
            .header(header::HOST, authority)
            .header(header::CONTENT_TYPE, "application/json")
            .header("X-Consul-Index", change.index.to_string());
        for (name, value) in &self.headers {
            request = request.header(name, value.expose());
        }
        if !self.user.is_empty() {
            request = request.header(header::AUTHORIZATION, basic(self.user.expose()));
        }
        let request = request.body(Full::new(Bytes::from(change.json + "\n"))).map_err(|error| error.to_string())?;
        let at = |port| format!("{}:{}", self.uri.host().unwrap_or(authority), self.uri.port_u16().unwrap_or(port));
        let endpoint = if self.uri.scheme_str() == Some("https") {
            let tls = WebTls::new(&WebOptions { skip_verify: self.skip_verify, ..WebOptions::default() })?;
            Endpoint::Tls(at(443), tls)
        } else {
            Endpoint::Tcp(at(80))
        };
        let answer = exchange(&endpoint, request).await?;
        let mut kept = OutputTail::default();
        kept.push(answer.body());
        Ok((answer.status().as_u16(), if change.is_secret { HIDDEN_OUTPUT.to_owned() } else { kept.text() }))
    }
}

/// Parses a URL that may contain unescaped characters. Returns the URL without user name and password, and these two
/// separately.
fn address(written: &str) -> Result<(Uri, Secret), String> {
    let refused = |why: &str| format!("'path' must be a URL like http://127.0.0.1:8080/changed: {why}");
    // Escape the characters that a browser would escape, too.
    let mut escaped = String::with_capacity(written.len());
    for character in written.trim().chars() {
        if character.is_ascii_graphic() && !matches!(character, '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}') {
            escaped.push(character);
        } else {
            let mut bytes = [0; 4];
            character.encode_utf8(&mut bytes).bytes().for_each(|byte| escaped.push_str(&format!("%{byte:02X}")));
        }
    }
    let (scheme, rest) = escaped.split_once("://").ok_or_else(|| refused("it has no scheme"))?;
    let end = rest.find(['/', '?', '#']).unwrap_or(rest.len());
    let (user, rest) = match rest[..end].rsplit_once('@') {
        Some((user, _)) => (agent_base::url::unescape(user, false).unwrap_or_default(), &rest[user.len() + 1..]),
        None => (String::new(), rest),
    };
    let scheme = scheme.to_ascii_lowercase();
    if scheme != "http" && scheme != "https" {
        return Err(refused(&format!("unsupported protocol scheme {scheme:?}")));
    }
    // A fragment is not sent.
    let rest = rest.split('#').next().unwrap_or_default();
    let uri: Uri = format!("{scheme}://{rest}").parse().map_err(|error| refused(&format!("{error}")))?;
    if uri.host().unwrap_or_default().is_empty() {
        return Err(refused("it has no host"));
    }
    Ok((uri, Secret::new(user)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    #[test]
    fn addresses_as_people_write_them() {
        for (written, wanted, user) in [
            ("http://127.0.0.1:8080/x?y=1", "http://127.0.0.1:8080/x?y=1", ""),
            ("HTTP://host", "http://host/", ""),
            (" http://host/a b#c ", "http://host/a%20b", ""),
            ("http://me:p%40ss@host/ä", "http://host/%C3%A4", "me:p@ss"),
            ("http://[::1]:80/", "http://[::1]:80/", ""),
            ("http://host?a=b", "http://host/?a=b", ""),
        ] {
            let (uri, found) = address(written).unwrap();
            assert_eq!((uri.to_string().as_str(), found.expose()), (wanted, user), "{written}");
        }
        for wrong in ["host/x", "ftp://host/", "http://", "http:///x", "/x"] {
            assert!(address(wrong).unwrap_err().starts_with("'path' must be a URL"), "{wrong}");
        }
    }

    #[test]
    fn settings_are_checked() {
        for (more, why) in [
            (json!({"timeout": "abc"}), "Failed to parse timeout: time: invalid duration \"abc\""),
            (json!({"foo": 1}), "has invalid keys: foo"),
            (json!({"header": {"a": 1}}), "Watch a must be a list of strings"),
            (json!({"tls_skip_verify": "x"}), "Expecting tls_skip_verify to be a boolean"),
        ] {
            let mut config = json!({"path": "http://127.0.0.1:1/"});
            config.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
            assert_eq!(Hook::read(config).unwrap_err(), why);
        }
    }

    #[tokio::test]
    async fn the_request_is_consuls() {
        assert_eq!(refused(false).await, "fail");
    }

    #[tokio::test]
    async fn the_answer_to_a_private_key_is_not_kept() {
        assert_eq!(refused(true).await, HIDDEN_OUTPUT);
    }

    /// Sends a change to a server that refuses it, and checks the request. Returns the output for the log.
    async fn refused(is_secret: bool) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let config = json!({
            "path": format!("http://{}/x?y=1", listener.local_addr().unwrap()), "method": "PUT",
            "header": {"X-Foo": ["bar", "baz"], "X-One": "1"}
        });
        let hook = Hook::read(config).unwrap();
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            while !request.ends_with(b"{}\n") {
                assert_ne!(stream.read_buf(&mut request).await.unwrap(), 0);
            }
            stream.write_all(b"HTTP/1.1 500 no\r\nContent-Length: 4\r\n\r\nfail").await.unwrap();
            String::from_utf8(request).unwrap().to_lowercase()
        };
        let (request, answer) = tokio::join!(server, hook.send(Change { index: 13, json: "{}".into(), is_secret }));
        let (status, output) = answer.unwrap();
        assert_eq!(status, 500);
        assert!(request.starts_with("put /x?y=1 http/1.1\r\n"), "{request}");
        for line in ["content-type: application/json", "x-consul-index: 13", "x-foo: bar", "x-foo: baz", "x-one: 1"] {
            assert!(request.contains(&format!("\r\n{line}\r\n")), "{line} in {request}");
        }
        output
    }
}
