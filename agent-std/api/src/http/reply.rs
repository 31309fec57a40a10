//! Answers: status, body, and the values of the headers that Consul's clients use (http.md §1, §1.1). `server.rs`
//! writes these headers.

use std::io;

use agent_base::{error_kind::ErrorKind, model::QueryMeta};
use agent_rpc::RpcError;
use bytes::Bytes;
use memchr::{memchr, memchr3};
use serde::Serialize;

use super::{log_stream::Wanted, server::ApiRequest};
use crate::http::local::LocalError;

/// The answer about a key with a short value fits into so many bytes.
const SHORT: usize = 512;

/// The header of an answer from which ACLs have removed something.
pub(super) const PARTIAL: &str = "X-Consul-Results-Filtered-By-ACLs";

/// The answer of a handler.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reply {
    /// HTTP status; 0 means 200.
    pub status: u16,
    /// The body before indenting.
    pub body: Body,
    /// The values of the index headers, if the answer has them.
    pub meta: Option<QueryMeta>,
    /// `X-Consul-Effective-Consistency`.
    pub consistency: Option<&'static str>,
    /// Further headers.
    pub headers: Vec<(&'static str, String)>,
}

/// A body and its type.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Body {
    /// No body.
    #[default]
    Empty,
    /// Plain text.
    Text(String),
    /// Compact JSON.
    Json(Vec<u8>),
    /// Bytes with this content type.
    Raw(&'static str, Bytes),
    /// The agent's log, which has no end.
    Log(Wanted),
}

impl Reply {
    /// Status 200 without a body.
    pub fn empty() -> Self {
        Reply::default()
    }

    /// Status 200 with JSON.
    pub fn json<T: Serialize + ?Sized>(value: &T) -> Self {
        let mut out = Json(Vec::with_capacity(SHORT));
        match serde_json::to_writer(&mut out, value) {
            Ok(()) => Reply { body: Body::Json(out.0), ..Reply::default() },
            // This only fails for a map whose keys are not text, and we have none.
            Err(error) => HttpError::new(500, error.to_string()).into(),
        }
    }

    /// Like [`Reply::json`], with the index headers of a read.
    pub fn read<T: Serialize + ?Sized>(value: &T, meta: &QueryMeta) -> Self {
        Reply { meta: Some(meta.clone()), ..Reply::json(value) }
    }

    /// Plain text.
    pub fn text(status: u16, text: impl Into<String>) -> Self {
        Reply { status, body: Body::Text(text.into()), ..Reply::default() }
    }

    /// Sets the status.
    pub fn with_status(mut self, status: u16) -> Self {
        self.status = status;
        self
    }

    /// Says so if the token of the request may not see all results. Requests without a token must not learn that.
    pub fn partial(self, ask: &ApiRequest, is_partial: bool) -> Self {
        let has_token = !matches!(ask.token.as_str(), "" | "anonymous");
        if is_partial && has_token { self.with_header(PARTIAL, "true") } else { self }
    }

    /// Adds a header.
    pub fn with_header(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.headers.push((name, value.into()));
        self
    }
}

/// Collects JSON. Most of its pieces are a quote, a colon or a comma, and these are added without a call.
struct Json(Vec<u8>);

impl io::Write for Json {
    #[inline(always)]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        match bytes {
            [byte] => self.0.push(*byte),
            _ => self.0.extend_from_slice(bytes),
        }
        Ok(())
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// An answer with an error: a status and a text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{status} {text}")]
pub struct HttpError {
    /// HTTP status.
    pub status: u16,
    /// The body.
    pub text: String,
    /// Whether the error is sent with index headers. They have default values.
    pub indexed: bool,
    /// The kind of the error of a call to the servers. [`ErrorKind::Other`] if this agent itself refuses the request.
    pub kind: ErrorKind,
}

impl HttpError {
    /// An error with any status.
    pub fn new(status: u16, text: impl Into<String>) -> Self {
        HttpError { status, text: text.into(), indexed: false, kind: ErrorKind::Other }
    }

    /// An error with status 400.
    pub fn bad(text: impl Into<String>) -> Self {
        HttpError::new(400, text)
    }
}

impl From<HttpError> for Reply {
    fn from(error: HttpError) -> Self {
        let meta = error.indexed.then(QueryMeta::default);
        Reply { meta, ..Reply::text(error.status, error.text) }
    }
}

impl From<RpcError> for HttpError {
    fn from(error: RpcError) -> Self {
        let kind = error.kind();
        let status = match kind {
            ErrorKind::UnknownToken | ErrorKind::Denied => 403,
            ErrorKind::RateLimited | ErrorKind::ServerBusy => 429,
            _ => 500,
        };
        HttpError { kind, ..HttpError::new(status, error.to_string()) }
    }
}

impl From<LocalError> for HttpError {
    fn from(error: LocalError) -> Self {
        match error {
            LocalError::Call(error) => error.into(),
            LocalError::Unknown(text) | LocalError::Failed(text) => HttpError::new(500, text),
        }
    }
}

/// A handler's result.
pub type Result = std::result::Result<Reply, HttpError>;

/// Formats JSON like Go: `<`, `>`, `&` and the two line separators are escaped. With `indent`, it is indented by four
/// spaces and ends with a newline.
pub fn render(compact: Vec<u8>, indent: bool) -> Vec<u8> {
    let needs_escapes = memchr3(b'<', b'>', b'&', &compact).or_else(|| memchr(0xe2, &compact)).is_some();
    let escaped = if needs_escapes { escaped(&compact) } else { compact };
    if indent { indented(&escaped) } else { escaped }
}

fn escaped(compact: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(compact.len());
    let mut rest = compact;
    while let Some((&byte, tail)) = rest.split_first() {
        // These characters only occur in strings, where an escape means the same.
        let (text, width): (&[u8], usize) = match byte {
            b'<' => (br"\u003c", 1),
            b'>' => (br"\u003e", 1),
            b'&' => (br"\u0026", 1),
            0xe2 if rest.starts_with("\u{2028}".as_bytes()) => (br"\u2028", 3),
            0xe2 if rest.starts_with("\u{2029}".as_bytes()) => (br"\u2029", 3),
            _ => {
                escaped.push(byte);
                rest = tail;
                continue;
            }
        };
        escaped.extend_from_slice(text);
        rest = &rest[width..];
    }
    escaped
}

/// Indents without decoding, so that numbers and escapes stay as they are.
fn indented(compact: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(compact.len() * 2);
    let (mut depth, mut in_string, mut escaped) = (0_usize, false, false);
    let line = |out: &mut Vec<u8>, depth: usize| {
        out.push(b'\n');
        out.extend(std::iter::repeat_n(b' ', depth * 4));
    };
    for (at, &byte) in compact.iter().enumerate() {
        if in_string {
            out.push(byte);
            in_string = escaped || byte != b'"';
            escaped = !escaped && byte == b'\\';
            continue;
        }
        match byte {
            b'"' => {
                in_string = true;
                out.push(byte);
            }
            b'{' | b'[' => {
                out.push(byte);
                if !matches!(compact.get(at + 1), Some(b'}' | b']')) {
                    depth += 1;
                    line(&mut out, depth);
                }
            }
            b'}' | b']' => {
                if !matches!(at.checked_sub(1).and_then(|at| compact.get(at)), Some(b'{' | b'[')) {
                    depth = depth.saturating_sub(1);
                    line(&mut out, depth);
                }
                out.push(byte);
            }
            b',' => {
                out.push(byte);
                line(&mut out, depth);
            }
            b':' => out.extend_from_slice(b": "),
            _ => out.push(byte),
        }
    }
    out.push(b'\n');
    out
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn gos_json() {
        let text = |value: &Value, indent| String::from_utf8(render(value.to_string().into_bytes(), indent)).unwrap();
        assert_eq!(text(&json!({"a": "<&>\u{2028}"}), false), r#"{"a":"\u003c\u0026\u003e\u2028"}"#);
        let value = json!({"a": [1, {"b": {}}], "c": [], "d": "x:{\"],"});
        let pretty = "{\n    \"a\": [\n        1,\n        {\n            \"b\": {}\n        }\n    ],\n    \"c\": [],\n    \"d\": \"x:{\\\"],\"\n}\n";
        assert_eq!(text(&value, true), pretty);
    }

    #[test]
    fn rpc_errors_choose_the_status() {
        let status = |text: &str| HttpError::from(RpcError::endpoint(text)).status;
        assert_eq!(status("rpc error making call: Permission denied"), 403);
        assert_eq!(status("ACL not found"), 403);
        assert_eq!(status("Must provide node"), 500);
        assert_eq!(HttpError::from(RpcError::NoLeader).to_string(), "500 No cluster leader");
        assert_eq!(HttpError::from(RpcError::Connect("Permission denied (os error 13)".into())).status, 500);
    }

    proptest! {
        #[test]
        fn formatting_does_not_change_the_value(text in ".{0,20}", indent: bool) {
            let value = json!({"k": [text, {}, [], null]});
            let rendered = render(value.to_string().into_bytes(), indent);
            prop_assert_eq!(serde_json::from_slice::<Value>(&rendered).unwrap(), value);
        }
    }
}
