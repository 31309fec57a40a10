//! Delivers a message to a URL or a program. The URL is a secret, so no error contains a part of it.

use std::time::Duration;

use agent_base::text::{one_line, uuid};
use agent_config::{Receiver, Settings, Webhook};
use agent_rpc::tls::Security;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Method, Request, header};
use tokio::time::timeout;

use super::{
    format::{self, Body},
    record::{Alert, Message, Status},
};
use crate::{
    child,
    http_client::{Endpoint, begin},
    watches,
};

/// Timeout of a request, and of a program.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const PROGRAM_TIMEOUT: Duration = Duration::from_secs(30);
/// An error quotes an answer or an output of at most this many bytes.
const QUOTED: usize = 300;

/// # Errors
/// Why the receiver has not taken the message.
pub(super) async fn send(receiver: &Receiver, body: Body, security: &Security) -> Result<(), String> {
    let args: Vec<String> = match receiver {
        Receiver::Url(webhook) => return call(webhook, Some(body), security).await,
        Receiver::Program(args) => args.iter().map(|arg| arg.expose().to_owned()).collect(),
    };
    let mut command = child::program(&args);
    command.kill_on_drop(true);
    match timeout(PROGRAM_TIMEOUT, watches::run_program(command, body.text + "\n")).await {
        Ok((Ok(()), _)) => Ok(()),
        Ok((Err(mut why), output)) => {
            let output = output.trim();
            let end = &output[output.ceil_char_boundary(output.len().saturating_sub(QUOTED))..];
            let urls = args.iter().filter_map(|arg| Some(arg.split_once("://")?.1));
            // A whole command line in the first entry may contain the URL.
            if let Some((line, _)) = args.split_first().filter(|(line, _)| line.contains([' ', ':'])) {
                why = why.replace(line, "the first entry of args, which must be the program alone");
            }
            Err(format!("the program has failed: {why}{}", quote(end, urls)))
        }
        Err(_) => Err(format!("timeout: the program has not exited within {PROGRAM_TIMEOUT:?}")),
    }
}

/// Sends a POST request with `body`, or a GET request without one.
///
/// # Errors
/// There is no answer, or its status is not 2xx.
pub(super) async fn call(webhook: &Webhook, body: Option<Body>, security: &Security) -> Result<(), String> {
    let called = timeout(REQUEST_TIMEOUT, request(webhook, body, security)).await;
    called.unwrap_or_else(|_| Err(format!("timeout: no answer within {REQUEST_TIMEOUT:?}")))
}

async fn request(webhook: &Webhook, body: Option<Body>, security: &Security) -> Result<(), String> {
    let Webhook { uri, authorization } = webhook;
    let host = uri.host().unwrap_or_default();
    let address = |port| format!("{host}:{}", uri.port_u16().unwrap_or(port));
    let endpoint = match uri.scheme_str() {
        Some("https") => Endpoint::Tls(address(443), security.other_server()?),
        _ => Endpoint::Tcp(address(80)),
    };
    let target = uri.path().to_owned() + &uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut request = Request::builder()
        .method(if body.is_some() { Method::POST } else { Method::GET })
        .uri(&target)
        .header(header::HOST, uri.authority().map_or(host, |authority| authority.as_str()))
        .header(header::USER_AGENT, concat!("Lictor/", env!("CARGO_PKG_VERSION")))
        .header(header::CONNECTION, "close");
    if !authorization.is_empty() {
        request = request.header(header::AUTHORIZATION, authorization.expose());
    }
    let Body { text, headers } = body.unwrap_or(Body { text: String::new(), headers: Vec::new() });
    let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
    let request = request.body(Full::new(Bytes::from(text))).map_err(|error| error.to_string())?;
    // Some services have the secret in their host name.
    let is_name = host.contains(|c: char| c.is_ascii_alphabetic()) && host.contains('.');
    let hidden = |why: String| if is_name { why.replace(host, "the URL's host") } else { why };
    let answer = begin(&endpoint, request).await.map_err(hidden)?;
    let status = answer.status();
    if status.is_success() {
        return Ok(());
    }
    if status.is_redirection() {
        return Err(format!("the answer is {status}: redirects are not followed, so the URL must be the final one"));
    }
    let said = Limited::new(answer.into_body(), QUOTED).collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    // An answer may repeat the request.
    let secrets = [host, &target, authorization.expose().trim_start_matches("Basic ")];
    Err(format!("the answer is {status}{}", quote(&String::from_utf8_lossy(&said), secrets.into_iter())))
}

/// Returns `text` for the end of an error, without the words that `secrets` have.
fn quote<'a>(text: &str, secrets: impl Iterator<Item = &'a str>) -> String {
    let is_separator = |c: char| !c.is_alphanumeric();
    let words: Vec<&str> = secrets.flat_map(|secret| secret.split(is_separator)).filter(|it| !it.is_empty()).collect();
    let shown = text.trim().split_inclusive(is_separator).map(|part| {
        let word = part.trim_end_matches(is_separator);
        let is_secret = words.iter().any(|secret| secret.eq_ignore_ascii_case(word));
        if is_secret { format!("*{}", &part[word.len()..]) } else { part.to_owned() }
    });
    let shown = one_line(&shown.collect::<String>());
    if shown.is_empty() { shown } else { format!(": {shown}") }
}

/// Sends a test message, and calls `heartbeat_url`. Returns a line for each.
///
/// # Errors
/// The same lines, if one of them is a failure, or why this agent sends nothing.
pub(crate) async fn test(settings: &Settings, security: &Security) -> Result<Vec<String>, String> {
    let node = &settings.node_name;
    let Some(notify) = &settings.notify else {
        return Err(format!("{node} has no block lictor {{ notify {{ … }} }}. Add it, and run `lictor reload`"));
    };
    let mut results = Vec::new();
    if let Some(receiver) = &notify.receiver {
        let (name, output) = ("notify test".to_owned(), "alerts of this server arrive here".to_owned());
        let alert = Alert { node: node.clone(), name, output, since: super::unix_millis(), ..Alert::default() };
        let message = Message::new(uuid(), Status::Test, vec![alert]);
        results.push(
            match send(receiver, format::body(notify.format, &settings.datacenter, &message), security).await {
                Ok(()) => Ok(format!("{node} has delivered a test message, with the ID {}", message.id)),
                Err(why) => Err(format!("{node} cannot deliver a message: {why}")),
            },
        );
    } else {
        results.push(Err(format!("{node} sends no alerts: lictor.notify has no url or args")));
    }
    if let Some(webhook) = &notify.heartbeat {
        results.push(match call(webhook, None, security).await {
            Ok(()) => Ok(format!("{node} has called heartbeat_url")),
            Err(why) => Err(format!("{node} cannot call heartbeat_url: {why}")),
        });
    }
    let has_failed = results.iter().any(Result::is_err);
    let lines: Vec<String> = results.into_iter().map(|result| result.unwrap_or_else(|why| why)).collect();
    if has_failed { Err(lines.join("\n")) } else { Ok(lines) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_quoted_without_the_url() {
        let secrets = || ["hooks.example", "/services/T0/xYzzy?auth=k1"].into_iter();
        assert_eq!(quote("Cannot POST /services/T0/XYZZY?auth=k1\n", secrets()), ": Cannot POST /*/*/*?*=*");
        assert_eq!([quote("invalid_payload", secrets()), quote(" ", secrets())], [": invalid_payload", ""]);
    }
}
