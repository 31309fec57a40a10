//! HTTP checks.

use std::sync::Arc;

use agent_config::definition::CheckKind;
use agent_core::checks::Health;
use agent_rpc::tls::Security;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Method, Request, Response, Uri, body::Incoming, ext::ReasonPhrase, header};
use tokio::time::{Instant, timeout_at};

use crate::{
    driver::HostJob,
    http_client::{Endpoint, begin},
};

/// Maximum number of requests in one run, including redirects, as in Consul.
const MOST: usize = 10;

/// The error of Go's HTTP client if the server has not answered in time.
const LATE: &str = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";

/// The request, and how much of the answer to keep.
struct Check {
    /// The URL as its owner wrote it.
    name: String,
    url: Uri,
    method: Method,
    headers: Vec<(String, String)>,
    body: Bytes,
    skip_verify: bool,
    /// The name that the certificate must have. If it is `None`, the agent's settings decide.
    server_name: Option<String>,
    most: usize,
    /// Whether redirects are followed.
    follows: bool,
    security: Security,
}

/// Returns the job of an HTTP check, or `None` for all other checks. It keeps at most `most` bytes of the answer.
pub fn job(kind: &CheckKind, most: usize, security: &Security) -> Option<HostJob> {
    let CheckKind::Http { url, method, headers, body, tls_skip_verify, tls_server_name, disable_redirects, .. } = kind
    else {
        return None;
    };
    let method = if method.is_empty() { "GET" } else { method };
    let check = parse(url, method).map(|(parsed_url, parsed_method)| Check {
        name: url.clone(),
        url: parsed_url,
        method: parsed_method,
        headers: headers.clone(),
        body: body.clone().into(),
        skip_verify: *tls_skip_verify,
        server_name: Some(tls_server_name.clone()).filter(|name| !name.is_empty()),
        most,
        follows: !disable_redirects,
        security: security.clone(),
    });
    let (check, failed) = (Arc::new(check), format!("{} \"{url}\"", verb(method)));
    Some(HostJob::CheckFunction(Arc::new(move |limit| {
        let (check, failed, deadline) = (check.clone(), failed.clone(), Instant::now() + limit);
        Box::pin(async move {
            let done = match &*check {
                Ok(check) => check.run(deadline).await,
                Err(why) => Err(why.clone()),
            };
            done.unwrap_or_else(|why| (Health::Critical, format!("{failed}: {why}")))
        })
    })))
}

fn parse(url: &str, method: &str) -> Result<(Uri, Method), String> {
    let url = url.parse().map_err(|error| format!("{error}"))?;
    Ok((url, method.parse().map_err(|_| format!("net/http: invalid method {method:?}"))?))
}

/// Returns the method as Go's HTTP client writes it in errors, such as `Get`.
fn verb(method: &str) -> String {
    let mut letters = method.chars();
    letters.next().into_iter().chain(letters.as_str().to_ascii_lowercase().chars()).collect()
}

impl Check {
    /// Makes the requests of one run. If only the end of the body is missing at `deadline`, the status counts all the
    /// same, as in Consul.
    async fn run(&self, deadline: Instant) -> Result<(Health, String), String> {
        let (mut url, mut method, mut body) = (self.url.clone(), self.method.clone(), self.body.clone());
        for _ in 0..MOST {
            let answer = timeout_at(deadline, self.ask(&url, &method, &body)).await;
            let response = answer.unwrap_or_else(|_| Err(LATE.to_owned()))?;
            let status = response.status();
            let location = response.headers().get(header::LOCATION).and_then(|location| location.to_str().ok());
            if !self.follows || !matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308) {
                return Ok(self.judge(response, deadline).await);
            }
            url = resolve(&url, location.ok_or("response missing Location header")?)?;
            if !matches!(status.as_u16(), 307 | 308) {
                method = if method == Method::HEAD { Method::HEAD } else { Method::GET };
                body = Bytes::new();
            }
        }
        Err("stopped after 10 redirects".to_owned())
    }

    async fn ask(&self, url: &Uri, method: &Method, body: &Bytes) -> Result<Response<Incoming>, String> {
        let authority = url.authority().ok_or("it has no host")?;
        let path = url.path_and_query().map_or("/", |path| path.as_str());
        let mut request = Request::builder().method(method).uri(path).header(header::CONNECTION, "close");
        // After a redirect to another host, leave out the `Host`, `Authorization` and `Cookie` headers. They are meant
        // for the first host only.
        let elsewhere = self.url.authority() != Some(authority);
        let secret = ["host", "authorization", "cookie"];
        let mut given = [false; 3];
        for (name, value) in &self.headers {
            if elsewhere && secret.iter().any(|own| name.eq_ignore_ascii_case(own)) {
                continue;
            }
            if name.eq_ignore_ascii_case("content-length") {
                continue; // hyper writes it, and some servers refuse a second one.
            }
            for (seen, own) in given.iter_mut().zip(["host", "user-agent", "accept"]) {
                *seen |= name.eq_ignore_ascii_case(own);
            }
            request = request.header(name, value);
        }
        let usual = [
            (header::HOST, authority.as_str()),
            (header::USER_AGENT, "Consul Health Check"),
            (header::ACCEPT, "text/plain, text/*, */*"),
        ];
        for ((name, value), _) in usual.into_iter().zip(given).filter(|(_, given)| !given) {
            request = request.header(name, value);
        }
        if body.is_empty() && matches!(*method, Method::POST | Method::PUT | Method::PATCH) {
            // Some servers refuse these methods without a length.
            request = request.header(header::CONTENT_LENGTH, 0);
        }
        let request = request.body(Full::new(body.clone())).map_err(|error| error.to_string())?;
        let at = |port: u16| format!("{}:{}", authority.host(), authority.port_u16().unwrap_or(port));
        let endpoint = match url.scheme_str() {
            Some("https") => Endpoint::Tls(at(443), self.security.web(self.server_name.as_deref(), self.skip_verify)?),
            Some("http") => Endpoint::Tcp(at(80)),
            _ => return Err("it sends us to something else than HTTP".to_owned()),
        };
        begin(&endpoint, request).await
    }

    /// Returns the result of the check. The status 2xx means passing, 429 warning, and any other critical.
    async fn judge(&self, response: Response<Incoming>, deadline: Instant) -> (Health, String) {
        let status = response.status();
        let health = match status.as_u16() {
            200..=299 => Health::Passing,
            429 => Health::Warning,
            _ => Health::Critical,
        };
        // hyper only keeps the server's own words if they are not the usual ones.
        let reason = response.extensions().get::<ReasonPhrase>().map(|reason| reason.as_bytes().to_vec());
        let reason = reason.map(|reason| String::from_utf8_lossy(&reason).into_owned());
        let reason = reason.unwrap_or_else(|| status.canonical_reason().unwrap_or_default().to_owned());
        let (mut body, mut kept) = (response.into_body(), Vec::new());
        // The status alone decides the health, so an answer that does not end is no error.
        let read = async {
            while let Some(Ok(frame)) = body.frame().await {
                kept.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
                if kept.len() >= self.most {
                    break;
                }
            }
        };
        let _ = timeout_at(deadline, read).await;
        kept.truncate(self.most);
        let text = String::from_utf8_lossy(&kept);
        (health, format!("HTTP {} {}: {} {reason} Output: {text}", self.method, self.name, status.as_u16()))
    }
}

/// Resolves `location`, which may be a relative URL, against `from`.
fn resolve(from: &Uri, location: &str) -> Result<Uri, String> {
    let scheme = from.scheme_str().unwrap_or("https");
    let authority = from.authority().map_or("", |authority| authority.as_str());
    let folder = from.path().rsplit_once('/').map_or("", |(folder, _)| folder);
    // A URL within the query does not make the whole an absolute URL.
    let is_scheme = |text: &str| text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c));
    let whole = match location {
        _ if location.split_once("://").is_some_and(|(scheme, _)| is_scheme(scheme)) => location.to_owned(),
        _ if location.starts_with("//") => format!("{scheme}:{location}"),
        _ if location.starts_with('/') => format!("{scheme}://{authority}{location}"),
        _ if location.starts_with('?') => format!("{scheme}://{authority}{}{location}", from.path()),
        _ => format!("{scheme}://{authority}{folder}/{location}"),
    };
    let whole = whole.split('#').next().unwrap_or_default();
    whole.parse().map_err(|_| "failed to parse Location header".to_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;

    /// If redirects are not followed, a page that redirects to a login page is not healthy.
    #[tokio::test]
    async fn redirects_can_be_disabled() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let task = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let _ = stream.read(&mut [0; 1024]).await;
            let _ = stream.write_all(b"HTTP/1.1 302 Found\r\nLocation: /login\r\nContent-Length: 2\r\n\r\nhi").await;
        });
        let kind = CheckKind::Http {
            url,
            method: String::new(),
            headers: Vec::new(),
            body: String::new(),
            tls_skip_verify: false,
            tls_server_name: String::new(),
            disable_redirects: true,
            interval: Duration::from_secs(1),
            timeout: Duration::from_secs(10),
        };
        let check = job(&kind, 4096, &Security::default()).unwrap();
        let (health, output) = check.run(Duration::from_secs(10), ()).await;
        assert!(health == Health::Critical && output.contains("302"), "{output}");
        task.await.unwrap();
    }

    #[test]
    fn redirects_may_be_relative_and_contain_other_urls() {
        let from = "https://a:1/b/c?d".parse().unwrap();
        for (location, wanted) in [
            ("http://x/y", "http://x/y"),
            ("//x/y", "https://x/y"),
            ("/y#z", "https://a:1/y"),
            ("y", "https://a:1/b/y"),
            ("?y", "https://a:1/b/c?y"),
            ("/login?next=https://a:1/b", "https://a:1/login?next=https://a:1/b"),
            ("login?next=https://a:1/b", "https://a:1/b/login?next=https://a:1/b"),
        ] {
            assert_eq!(resolve(&from, location).unwrap().to_string(), wanted, "{location}");
        }
    }
}
