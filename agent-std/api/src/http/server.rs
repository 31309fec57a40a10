//! Processes requests: checks their method and size, finds their token, and adds the headers that every answer has.

use std::{
    borrow::Borrow,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use agent_base::{
    long_work::{self, GivingWay},
    url,
};
use agent_config::Settings;
use bytes::Bytes;
use hyper::{
    Method, Request, Response, StatusCode,
    body::Incoming,
    header::{self, HeaderMap, HeaderName, HeaderValue},
};

use log::Level;

use super::{
    Api, Options, audit, body_limits, compression, metrics,
    params::Params,
    reply::{Body, Reply, render},
    router::{Endpoint, Route, route},
    ui::{Location, PageInfo},
    v1, would_refuse,
};

/// Number of headers in the answer to a read, without those that hyper adds.
const HEADERS: usize = 6;
/// The names of these headers. If they were given as text, each answer would copy them.
const INDEX: HeaderName = HeaderName::from_static("x-consul-index");
const KNOWN_LEADER: HeaderName = HeaderName::from_static("x-consul-knownleader");
const LAST_CONTACT: HeaderName = HeaderName::from_static("x-consul-lastcontact");
const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");

/// Says that nodes of other datacenters are shown with their WAN addresses.
const TRANSLATES: HeaderName = HeaderName::from_static("x-consul-translate-addresses");

/// Header with the secret of a token that the request asks about, see [`ApiRequest::subject`].
const SUBJECT: HeaderName = HeaderName::from_static("x-lictor-subject-token");
/// Headers of requests. If they were given as text, each request would parse them.
const TOKEN: HeaderName = HeaderName::from_static("x-consul-token");
const NAMESPACE: HeaderName = HeaderName::from_static("x-consul-namespace");
const PARTITION: HeaderName = HeaderName::from_static("x-consul-partition");

/// Header of a refusal with the right that the token lacks, such as `key:write on a/b`. It is percent-encoded. The text
/// of the answer is Consul's, and mostly does not say it.
const MISSING: &str = "x-lictor-missing-right";

/// The name under which requests are logged.
pub(super) const LOG_TARGET: &str = "agent.http";

/// A request as handlers see it.
#[derive(Clone, Debug, Default)]
pub struct ApiRequest {
    /// The method as it was sent.
    pub method: Method,
    /// The decoded part of the path after the endpoint's prefix.
    pub rest: String,
    /// The parameters in the query string.
    pub params: Params,
    /// ACL token. Empty if there is none.
    pub token: String,
    /// Secret of the token that the request asks about. Empty if there is none.
    pub subject: String,
    /// The client's address, if the answer may depend on it.
    pub from: Option<IpAddr>,
    /// The program that has sent the request. Empty unless [`would_refuse`] needs it.
    pub program: String,
    /// Value of `Cache-Control`. Empty if there is none.
    pub cache_control: String,
    /// Whether a request for metrics asks for the format of Prometheus with `Accept`.
    pub accepts_prometheus: bool,
    /// Maximum age of the answer if the request does not set one.
    pub max_stale: Option<Duration>,
    /// Body.
    pub body: Bytes,
}

/// Answers a request. The request is not part of the future: its headers are freed before the handler begins, because
/// the handler may wait for minutes, and there may be thousands of them.
pub(super) fn answer(api: impl Borrow<Api>, request: Request<Incoming>) -> impl Future<Output = Response<Bytes>> {
    let gzip = compression::accepts_gzip(request.headers());
    let began = Instant::now();
    let received = {
        let api = api.borrow();
        Box::pin(receive(Arc::clone(&api.settings), Arc::clone(&api.options), api.peer, request))
    };
    let answered = async move {
        let api = api.borrow();
        let mut response = match received.await {
            Received::ForHandler(endpoint, mut ask, style) => {
                if ask.token.is_empty() {
                    ask.token = api.local.tokens().map(|own| own.default()).unwrap_or_default();
                }
                if api.options.allows_by_default() {
                    Box::pin(would_refuse::look(api, endpoint, &ask)).await;
                }
                long_work::begins_with(ask.body.len()).await;
                let reply = v1::call(api, endpoint, &ask).await.unwrap_or_else(Reply::from);
                let mut response = finish(&api.settings, reply, style);
                if response.status() == StatusCode::FORBIDDEN
                    && let Some(right) = v1::missing(endpoint, &ask, &api.settings.node_name)
                {
                    put(response.headers_mut(), MISSING, &url::escape_path(&right));
                }
                let took = began.elapsed();
                metrics::record(endpoint, ask.method.as_str(), response.status().as_u16(), took);
                log_request(api, endpoint, &ask, &response, took);
                if api.options.audit().is_some() {
                    Box::pin(audit::record(api, endpoint, &ask, &response)).await;
                }
                response
            }
            Received::Answered(response) => response,
        };
        // Consul adds this header only to the answers of endpoints. These have `Vary`, while redirects and answers
        // about unknown paths do not.
        if api.options.current().translate_wan_addrs && response.headers().contains_key(header::VARY) {
            response.headers_mut().insert(TRANSLATES, HeaderValue::from_static("true"));
        }
        long_work::begins_with(response.body().len()).await;
        if gzip { compression::compressed(response) } else { compression::plain(response) }
    };
    GivingWay::new(Box::pin(answered))
}

/// Logs a request in Consul's words: as an error if it was denied or has failed, and otherwise at the level `debug`.
fn log_request(api: &Api, endpoint: Endpoint, ask: &ApiRequest, response: &Response<Bytes>, time: Duration) {
    const LONGEST: usize = 300;
    let status = response.status().as_u16();
    // 503 is the ordinary answer about a critical service.
    let level = if matches!(status, 403 | 500) { Level::Error } else { Level::Debug };
    if !log::log_enabled!(target: LOG_TARGET, level) {
        return;
    }
    let (method, url) = (&ask.method, url::escape_path(&audit::shown_path(endpoint, &ask.rest)));
    let from = audit::shown_peer(api.peer);
    if level == Level::Error {
        let error = String::from_utf8_lossy(&response.body()[..response.body().len().min(LONGEST)]);
        log::error!(target: LOG_TARGET, "Request error: method={method} url={url} from={from} error={error:?}");
    } else {
        log::debug!(target: LOG_TARGET, "Request finished: method={method} url={url} from={from} latency={time:?}");
    }
}

/// What becomes of a request.
#[allow(clippy::large_enum_variant, reason = "it lives for a moment, and a box would cost time for each request")]
enum Received {
    /// No handler is needed for this answer.
    Answered(Response<Bytes>),
    /// The handler of this endpoint answers.
    ForHandler(Endpoint, ApiRequest, Style),
}

/// How an answer is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    /// It is no answer of an endpoint, and has no header `Vary`.
    Outside,
    /// The JSON of an endpoint is in one line.
    Compact,
    /// The JSON of an endpoint is indented.
    Indented,
}

/// Finds out who answers a request.
async fn receive(
    settings: Arc<Settings>,
    options: Arc<Options>,
    peer: Option<IpAddr>,
    request: Request<Incoming>,
) -> Received {
    let settings = &*settings;
    let outside = |reply: Reply| Received::Answered(finish(settings, reply, Style::Outside));
    let json = |indent: bool| if indent { Style::Indented } else { Style::Compact };
    let answered = |reply: Reply| Received::Answered(finish(settings, reply, Style::Compact));
    let (parts, body) = request.into_parts();
    let refuse = |why: &str| {
        audit::record_blocked(&options, peer, &parts.method, parts.uri.path(), why);
        answered(Reply::text(403, why.to_owned()))
    };
    if let Some(why) = options.refuses(&parts, peer) {
        return refuse(&why);
    }
    let raw_query = parts.uri.query().unwrap_or_default();
    let find = |path: &str| route(path, settings.disable_http_unprintable_char_filter);
    let route = find(parts.uri.path());
    let is_page = match &route {
        Route::Unknown | Route::Found { endpoint: Endpoint::Root, .. } => true,
        // The address of a page can contain an ID that is a URL. A redirect would remove one of its slashes.
        Route::Redirect(to) => find(to) == Route::Unknown && is_below_ui(&options, to),
        _ => false,
    };
    if is_page && let Some(reply) = page(settings, &options, peer, &parts.method, parts.uri.path()).await {
        return answered(reply);
    }
    let is_endpoint = matches!(route, Route::Found { .. } | Route::Missing | Route::Off(..)) && !is_page;
    if is_endpoint && options.blocks(parts.uri.path()) {
        return refuse("Endpoint is blocked by agent configuration");
    }
    let (endpoint, methods, rest) = match route {
        Route::Found { endpoint, methods, rest } => (endpoint, methods, rest),
        Route::Redirect(path) => return outside(redirect(&parts.method, &path, raw_query)),
        Route::Missing => {
            let text = format!("{} is not implemented yet by lictor", parts.uri.path());
            return answered(Reply::text(501, text));
        }
        Route::Off(status, why) => return answered(Reply::text(status, why)),
        Route::Unknown => return outside(Reply::empty().with_status(404)),
        Route::Bad => return outside(Reply::empty().with_status(400)),
    };
    if endpoint == Endpoint::Root {
        return outside(Reply::text(200, "Consul Agent"));
    }
    // Consul checks the methods of `/v1/query/…` in a different way.
    let is_query = endpoint == Endpoint::Query;
    let executes = is_query && (rest.ends_with("/execute") || rest.ends_with("/explain"));
    let methods = if executes { &["GET"] } else { methods };
    let asks_methods = parts.method == "OPTIONS";
    let with_options = if is_query && !asks_methods { "" } else { "OPTIONS," };
    let allow = || format!("{with_options}{}", methods.join(","));
    if asks_methods {
        let reply = if is_query { Reply::json(&serde_json::Map::new()) } else { Reply::empty() };
        let reply = reply.with_header("Allow", allow());
        return Received::Answered(finish(settings, reply, json(settings.dev)));
    }
    if !methods.contains(&parts.method.as_str()) {
        let reply = Reply::text(405, format!("method {} not allowed", parts.method)).with_header("Allow", allow());
        return answered(reply);
    }
    if endpoint.is_acl() && !options.has_acls() {
        return answered(Reply::text(401, "ACL support disabled"));
    }
    if !options.allows(&parts.method, peer) {
        return refuse("Access is restricted");
    }
    let Ok(params) = Params::parse(raw_query) else {
        return answered(Reply::empty().with_status(500));
    };
    let style = json(settings.dev || params.has("pretty"));
    // If namespaces were ignored, the data of several tenants would end up in one place.
    let header = parts.headers.get(NAMESPACE).map(|name| name.as_bytes());
    for (given, what) in [
        (header.unwrap_or_default(), "header: \"X-Consul-Namespace\""),
        (params.first("ns").as_bytes(), "query parameter: \"ns\""),
    ] {
        if !matches!(given, b"" | b"default") && endpoint.has_namespace() {
            let text = format!("Bad request: Invalid {what} - Namespaces are a Consul Enterprise feature");
            return answered(Reply::text(400, text));
        }
    }
    if parts.headers.get(PARTITION).is_some_and(|name| !matches!(name.as_bytes(), b"" | b"default")) {
        let text = "Bad request: Invalid header: \"X-Consul-Partition\" - Partitions are a Consul Enterprise feature";
        return answered(Reply::text(400, text));
    }
    let asks_about = endpoint == Endpoint::AclCheck;
    // For this endpoint, the parameter `token` selects the token that the request asks about.
    let token = token(if asks_about { "" } else { params.first("token") }, &parts.headers);
    if options.is_visitor(&parts, peer)
        && let Some(why) = options.refuses_visitor(&token).await
    {
        return refuse(&why);
    }
    let body = body_limits::read(endpoint, &parts.headers, body, settings, &options).await;
    let body = match body {
        Ok(body) => body,
        Err(error) => return Received::Answered(finish(settings, error.into(), style)),
    };
    let subject = asks_about.then(|| parts.headers.get(SUBJECT)?.to_str().ok()).flatten();
    let subject = subject.unwrap_or_default().to_owned();
    let cache_control = parts.headers.get(header::CACHE_CONTROL).and_then(|value| value.to_str().ok());
    let cache_control = cache_control.unwrap_or_default().to_owned();
    let from = if executes { forwarded_for(&parts.headers).or(peer) } else { None };
    let max_stale = if endpoint.is_discovery() { options.discovery_max_stale() } else { None };
    let program = match options.allows_by_default() {
        true => would_refuse::program(&parts.headers),
        false => String::new(),
    };
    let accepts_prometheus = endpoint == Endpoint::AgentMetrics && v1::accepts_prometheus(&parts.headers);
    let method = parts.method;
    let ask = ApiRequest {
        method,
        rest,
        params,
        token,
        subject,
        from,
        program,
        cache_control,
        accepts_prometheus,
        max_stale,
        body,
    };
    Received::ForHandler(endpoint, ask, style)
}

/// Whether this encoded path leads to a page of the web UI.
fn is_below_ui(options: &Options, path: &str) -> bool {
    let found = options.pages().and_then(|pages| pages.find(&url::unescape(path, false).ok()?));
    matches!(found, Some(Location::Page(_)))
}

/// Returns the page of the web UI at this path, if there is one. `raw` is the path as it was received.
async fn page(
    settings: &Settings,
    options: &Options,
    peer: Option<IpAddr>,
    method: &Method,
    raw: &str,
) -> Option<Reply> {
    let Some(pages) = options.pages() else {
        let is_ui = raw == "/ui" || raw.starts_with("/ui/");
        return is_ui
            .then(|| Reply::text(404, "The web UI is off: set ui = true, and reload the settings of the agent"));
    };
    match pages.find(&url::unescape(raw, false).ok()?)? {
        Location::At(path) => Some(redirect(method, &url::escape_path(&path), "")),
        Location::Page(rest) => {
            let told = PageInfo::new(&options.current(), options.read_only(peer), options.has_acls());
            Some(pages.serve(rest, &told, settings).await)
        }
    }
}

/// Returns the first token that is set in `?token=`, `X-Consul-Token` and `Authorization: Bearer`, in this order.
fn token(param: &str, headers: &HeaderMap) -> String {
    let header = |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let bearer = || {
        let mut words = header(header::AUTHORIZATION).split_whitespace();
        let scheme = words.next().filter(|scheme| scheme.eq_ignore_ascii_case("bearer"));
        scheme.and_then(|_| words.next()).unwrap_or_default()
    };
    [param, header(TOKEN), bearer()].into_iter().find(|token| !token.is_empty()).unwrap_or_default().to_owned()
}

/// Returns the client for which a proxy sends the request: the first address in `X-Forwarded-For`.
fn forwarded_for(headers: &HeaderMap) -> Option<IpAddr> {
    headers.get("x-forwarded-for")?.to_str().ok()?.split(',').next()?.trim().parse().ok()
}

fn redirect(method: &Method, path: &str, query: &str) -> Reply {
    let target = if query.is_empty() { path.to_owned() } else { format!("{path}?{query}") };
    let body = match *method {
        Method::GET | Method::HEAD => {
            let shown = target.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&#34;");
            Body::Raw("text/html; charset=utf-8", format!("<a href=\"{shown}\">Moved Permanently</a>.\n\n").into())
        }
        _ => Body::Empty,
    };
    Reply { status: 301, body, ..Reply::default() }.with_header("Location", target)
}

/// Creates the response, with the headers of every answer and then those of the reply.
fn finish(settings: &Settings, reply: Reply, style: Style) -> Response<Bytes> {
    let mut response = Response::new(Bytes::new());
    if let Body::Log(wanted) = &reply.body {
        response.extensions_mut().insert(wanted.clone());
    }
    *response.status_mut() = match reply.status {
        0 => StatusCode::OK,
        status => StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR),
    };
    let headers = response.headers_mut();
    // Make room for the headers of a read, so that the map need not grow.
    headers.reserve(HEADERS);
    for (name, value) in &settings.response_headers {
        put(headers, name, value);
    }
    if style != Style::Outside {
        headers.insert(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    }
    if let Some(meta) = &reply.meta {
        let age = match u64::try_from(meta.last_contact.duration().as_millis()) {
            Ok(0) => HeaderValue::from_static("0"),
            age => age.unwrap_or(u64::MAX).into(),
        };
        let known = HeaderValue::from_static(if meta.known_leader { "true" } else { "false" });
        headers.insert(INDEX, meta.index.max(1).into());
        headers.insert(KNOWN_LEADER, known);
        headers.insert(LAST_CONTACT, age);
        if meta.is_partial {
            put(headers, super::reply::PARTIAL, "true");
        }
    }
    if let Some(word) = reply.consistency {
        headers.insert(CONSISTENCY, HeaderValue::from_static(word));
    }
    for (name, value) in &reply.headers {
        put(headers, name, value);
    }
    let (kind, body) = match reply.body {
        Body::Empty | Body::Log(_) => (None, Bytes::new()),
        Body::Text(text) => (Some("text/plain; charset=utf-8"), text.into()),
        Body::Json(compact) => (Some("application/json"), render(compact, style == Style::Indented).into()),
        Body::Raw(kind, bytes) => (Some(kind), bytes),
    };
    if let Some(kind) = kind {
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(kind));
    }
    *response.body_mut() = body;
    response
}

/// Adds a header. A name or value that is not valid in HTTP is left out, so that the answer can still be sent.
fn put(headers: &mut HeaderMap, name: &str, value: &str) {
    if let (Ok(name), Ok(value)) = (HeaderName::try_from(name), HeaderValue::try_from(value)) {
        headers.insert(name, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_order_of_tokens() {
        let mut headers = HeaderMap::new();
        headers.insert("authorization", HeaderValue::from_static("bearer b c"));
        assert_eq!(token("", &headers), "b");
        headers.insert("x-consul-token", HeaderValue::from_static("x"));
        assert_eq!(token("", &headers), "x");
        assert_eq!(token("q", &headers), "q");
        headers.clear();
        headers.insert("authorization", HeaderValue::from_static("Basic b"));
        assert_eq!(token("", &headers), "");
    }
}
