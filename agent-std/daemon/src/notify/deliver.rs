//! Delivers a message to a URL or a program. The URL is a secret, so no error contains a part of it.

use std::{
    io::ErrorKind,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use agent_base::{clock::UnixTime, dial, text::one_line};
use agent_config::{AlertFormat, Receiver, Settings, Webhook, secret::Secret};
use agent_health::{Delivery, DeliveryError};
use agent_monitor::alerts::{
    Alert, Body, Delivered, Failure, Message, Style, Topic,
    alertmanager::{self, Clocks},
};
use agent_rpc::tls::Security;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{HeaderMap, Method, Request, Response, body::Incoming, header};
use tokio::time::{Instant, timeout, timeout_at};

use super::other_servers::TestReport;
use crate::{
    child,
    http_client::{address_of, talk},
    watches,
};

/// Timeout of one delivery, to a URL or a program.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for connecting, including TLS, and for a whole heartbeat.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
/// An error quotes an answer or an output of at most this many bytes.
const QUOTED: usize = 300;
/// Maximum size of ntfy's answer in bytes. It repeats the message, which has at most 4 KiB.
const MAX_ECHO: usize = 16 * 1024;
/// Maximum size of Alertmanager's list of alerts in bytes: about 30,000 alerts.
const MAX_LIST: usize = 32 * 1024 * 1024;

/// # Errors
/// Why the receiver has not taken the message.
pub(super) async fn send(receiver: &Receiver, style: &Style, message: &Message, security: &Security) -> Delivered {
    let (clocks, deadline) = (Clocks::same(UnixTime::now()), Instant::now() + TIMEOUT);
    let is_alertmanager = style.format == AlertFormat::Alertmanager;
    match receiver {
        // Its format has no such message, and a program cannot be queried.
        Receiver::Program(_) if is_alertmanager && message.topic == Topic::Reset => {}
        Receiver::Program(args) => run(args, style.body(message, clocks).text).await?,
        Receiver::Url(webhook) if is_alertmanager && message.topic == Topic::Reset => {
            let list = read(request(webhook, None, security, deadline).await?, MAX_LIST, deadline).await;
            let listed = list.and_then(|list| alertmanager::listed(&list, &style.datacenter).ok());
            return listed.ok_or_else(|| sent(DeliveryError::Unknown, "Alertmanager's list of alerts cannot be read"));
        }
        Receiver::Url(webhook) => {
            let post = |clocks| request(webhook, Some(style.body(message, clocks)), security, deadline);
            let date = date(post(clocks).await?.headers()).and_then(|date| date.duration_since(UNIX_EPOCH).ok());
            let date = date.filter(|_| is_alertmanager).and_then(|date| u64::try_from(date.as_millis()).ok());
            if let Some(clocks) = date.and_then(|date| clocks.corrected(UnixTime(date))) {
                post(clocks).await?;
            }
        }
    }
    Ok(Vec::new())
}

/// Sends a GET request to `heartbeat_url`.
///
/// # Errors
/// There is no answer, or its status is not 2xx.
pub(super) async fn beat(webhook: &Webhook, security: &Security) -> Result<(), Failure> {
    request(webhook, None, security, Instant::now() + SHORT_TIMEOUT).await.map(drop)
}

/// A failure after the receiver may have seen the message.
fn sent(cause: DeliveryError, text: impl Into<String>) -> Failure {
    Failure { cause, text: text.into(), is_sent: true, retry_after: None }
}

fn unsent(cause: DeliveryError, text: impl Into<String>) -> Failure {
    Failure { is_sent: false, ..sent(cause, text) }
}

async fn run(args: &[Secret], input: String) -> Result<(), Failure> {
    let args: Vec<String> = args.iter().map(|arg| arg.expose().to_owned()).collect();
    let mut command = child::program(&args);
    command.kill_on_drop(true);
    let Ok((ended, output)) = timeout(TIMEOUT, watches::run_program(command, input + "\n")).await else {
        return Err(sent(DeliveryError::Timeout, format!("timeout: the program has not exited within {TIMEOUT:?}")));
    };
    let Err(mut why) = ended else { return Ok(()) };
    // A whole command line in the first entry may contain the URL.
    if let Some((line, _)) = args.split_first().filter(|(line, _)| line.contains([' ', ':'])) {
        why = why.replace(line, "the first entry of args, which must be the program alone");
    }
    let Some(output) = output else {
        return Err(unsent(DeliveryError::ProgramNotStarted, format!("the program has failed: {why}")));
    };
    let output = output.trim();
    let end = &output[output.ceil_char_boundary(output.len().saturating_sub(QUOTED))..];
    let urls = args.iter().filter_map(|arg| Some(arg.split_once("://")?.1));
    Err(sent(DeliveryError::ProgramFailed, format!("the program has failed: {why}{}", quote(end, urls))))
}

/// Sends a POST request with `body`, or a GET request without one. Returns a response with the status 2xx.
async fn request(
    webhook: &Webhook,
    body: Option<Body>,
    security: &Security,
    deadline: Instant,
) -> Result<Response<Incoming>, Failure> {
    let Webhook { uri, authorization } = webhook;
    let host = uri.host().unwrap_or_default();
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
    let request = request.body(Full::new(Bytes::from(text)));
    let request = request.map_err(|error| unsent(DeliveryError::Unknown, error.to_string()))?;
    // Some services have the secret in their host name.
    let is_name = host.contains(|c: char| c.is_ascii_alphabetic()) && host.contains('.');
    let answer = exchange(webhook, request, security, deadline).await.map_err(|failure| Failure {
        text: if is_name { failure.text.replace(host, "the URL's host") } else { failure.text },
        ..failure
    })?;
    let status = answer.status();
    if status.is_success() {
        return Ok(answer);
    }
    let retry_after = retry_after(answer.headers());
    let detail = if status.is_redirection() {
        ": redirects are not followed, so the URL must be the final one".to_owned()
    } else {
        // An answer may repeat the request.
        let secrets = [host, &target, authorization.expose().trim_start_matches("Basic ")];
        quote(&String::from_utf8_lossy(&read(answer, QUOTED, deadline).await.unwrap_or_default()), secrets.into_iter())
    };
    Err(Failure {
        retry_after,
        ..sent(DeliveryError::Status(status.as_u16()), format!("the answer is {status}{detail}"))
    })
}

/// Connects, and waits for the head of the response.
async fn exchange(
    Webhook { uri, .. }: &Webhook,
    request: Request<Full<Bytes>>,
    security: &Security,
    deadline: Instant,
) -> Result<Response<Incoming>, Failure> {
    let (host, is_tls) = (uri.host().unwrap_or_default(), uri.scheme_str() == Some("https"));
    let address = address_of(uri, if is_tls { 443 } else { 80 });
    let (limit, connected_by) = (deadline - Instant::now(), deadline.min(Instant::now() + SHORT_TIMEOUT));
    let late = || unsent(DeliveryError::Timeout, format!("timeout: no connection within {SHORT_TIMEOUT:?}"));
    let stream = dial::tcp(&address, connected_by).await.map_err(|error| match error.kind() {
        ErrorKind::NotFound => unsent(DeliveryError::UnknownHost, error.to_string()),
        ErrorKind::ConnectionRefused => unsent(DeliveryError::ConnectionRefused, error.to_string()),
        ErrorKind::TimedOut => late(),
        _ => unsent(DeliveryError::Connection, error.to_string()),
    })?;
    let answer = if is_tls {
        let refused = |why: String| unsent(DeliveryError::Tls, why);
        let tls = security.other_server().map_err(refused)?;
        let stream = timeout_at(connected_by, tls.connect(host, stream)).await.map_err(|_| late())?.map_err(refused)?;
        timeout_at(deadline, talk(stream, &address, request, Some(&tls))).await
    } else {
        timeout_at(deadline, talk(stream, &address, request, None)).await
    };
    let answer = answer.map_err(|_| sent(DeliveryError::Timeout, format!("timeout: no answer within {limit:.0?}")))?;
    answer.map_err(|why| sent(DeliveryError::Connection, why))
}

/// Returns the body of a response, unless it is late or longer than `limit` bytes.
async fn read(response: Response<Incoming>, limit: usize, deadline: Instant) -> Option<Bytes> {
    Some(timeout_at(deadline, Limited::new(response.into_body(), limit).collect()).await.ok()?.ok()?.to_bytes())
}

fn date(headers: &HeaderMap) -> Option<SystemTime> {
    httpdate::parse_http_date(headers.get(header::DATE)?.to_str().ok()?).ok()
}

/// Reads the header `Retry-After`: seconds, or a date on the receiver's clock (RFC 9110 §10.2.3).
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(header::RETRY_AFTER)?.to_str().ok()?.trim();
    let seconds = value.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    let until =
        || httpdate::parse_http_date(value).ok()?.duration_since(date(headers).unwrap_or_else(SystemTime::now)).ok();
    seconds.or_else(until)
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

/// Like [`send`]. Also returns advice if the answer shows that the receiver needs another format.
async fn send_test(
    receiver: &Receiver,
    style: &Style,
    message: &Message,
    security: &Security,
) -> Result<Option<&'static str>, Failure> {
    let (Receiver::Url(webhook), AlertFormat::Json) = (receiver, style.format) else {
        return send(receiver, style, message, security).await.map(|_| None);
    };
    let (body, deadline) = (style.body(message, Clocks::same(UnixTime::now())), Instant::now() + TIMEOUT);
    let answer = read(request(webhook, Some(body), security, deadline).await?, MAX_ECHO, deadline).await;
    let answer: serde_json::Value = answer.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default();
    let is_ntfy = answer["event"] == "message" && answer["topic"].is_string();
    Ok(is_ntfy.then_some(Delivery::NTFY_NEEDS_TEXT))
}

/// Sends a test message, and calls `heartbeat_url`. Returns a line for each.
///
/// # Errors
/// The same lines, if one of them is a failure, or why this agent sends nothing.
pub(crate) async fn test(settings: &Settings, security: &Security) -> Result<Vec<String>, String> {
    report(settings, security).await.into_result()
}

/// Like [`test`], in the form for another server.
pub(super) async fn report(settings: &Settings, security: &Security) -> TestReport {
    let node = &settings.node_name;
    let Some(notify) = &settings.notify else {
        let why = if settings.is_of_setup {
            format!("{node} has no receiver for alerts. Set one with `sudo lictor notify setup`")
        } else {
            format!("{node} has no block lictor {{ notify {{ … }} }}. Add it, and run `lictor reload`")
        };
        return TestReport { lines: vec![why], has_failed: true };
    };
    let mut results = Vec::new();
    if let Some(receiver) = &notify.receiver {
        let (name, output) = ("notify test".to_owned(), "alerts of this server arrive here".to_owned());
        let since = UnixTime::now();
        let alert = Alert { node: node.clone(), name, output, since, changed: since, ..Alert::default() };
        let message = Message::new(Topic::Test, vec![alert], 0);
        let style = Style::new(notify.format, settings);
        let sent = send_test(receiver, &style, &message, security).await;
        results.push(match &sent {
            Ok(_) => Ok(format!("{node} has delivered a test message, with the ID {}", message.id())),
            Err(failure) => Err(format!("{node} cannot deliver a message: {}", failure.text)),
        });
        results.extend(sent.ok().flatten().map(|advice| Ok(advice.to_owned())));
    } else {
        results.push(Err(format!("{node} sends no alerts: lictor.notify has no url or args")));
    }
    if let Some(webhook) = &notify.heartbeat {
        results.push(match beat(webhook, security).await {
            Ok(()) => Ok(format!("{node} has called heartbeat_url")),
            Err(failure) => Err(format!("{node} cannot call heartbeat_url: {}", failure.text)),
        });
    }
    let has_failed = results.iter().any(Result::is_err);
    let lines: Vec<String> = results.into_iter().map(|result| result.unwrap_or_else(|why| why)).collect();
    TestReport { lines, has_failed }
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

    #[test]
    fn retry_after_is_seconds_or_a_date_of_the_receiver() {
        let of = |value: &'static str| {
            let headers = [(header::RETRY_AFTER, value), (header::DATE, "Sun, 06 Nov 1994 08:49:37 GMT")];
            let headers = headers.map(|(name, value)| (name, header::HeaderValue::from_static(value)));
            retry_after(&HeaderMap::from_iter(headers)).map(|wait| wait.as_millis())
        };
        assert_eq!(["120", "0.5", "Sun, 06 Nov 1994 08:50:00 GMT"].map(of), [120_000, 500, 23_000].map(Some));
        assert_eq!(["-1", "soon", "1e99", "Sun, 06 Nov 1994 08:00:00 GMT"].map(of), [None; 4]);
    }
}
