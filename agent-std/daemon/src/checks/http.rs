//! HTTP checks.

use std::sync::Arc;

use agent_base::{url::unescape, watched::public_url};
use agent_config::definition::CheckKind;
use agent_core::checks::Health;
use agent_rpc::tls::Security;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use hyper::{Method, Request, Response, Uri, body::Incoming, ext::ReasonPhrase, header};
use tokio::time::{Instant, timeout_at};
use url::{Position, Url};

use super::shown_url::ShownUrl;
use crate::{
    driver::HostJob,
    http_client::{Endpoint, TitleCase, address_of, basic, begin_by, target_of},
};

/// Maximum number of requests in one run, including redirects, as in Consul.
const MOST: usize = 10;

/// The error of Go's HTTP client if the server has not answered in time.
const LATE: &str = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";

/// Headers that do not follow a redirect to another origin.
const CREDENTIALS: [&str; 4] = ["authorization", "cookie", "proxy-authorization", "x-consul-token"];

/// The request, and how much of the answer to keep.
struct Check {
    /// The URL as its owner wrote it, without secrets.
    name: String,
    /// It is requested as written, which a [`Url`] would normalize.
    url: Uri,
    method: Method,
    headers: Vec<(String, String)>,
    body: Bytes,
    skip_verify: bool,
    /// The name that the certificate must have. If it is `None`, the agent's settings decide.
    server_name: Option<String>,
    shows: Shows,
    /// Whether redirects are followed.
    follows: bool,
    security: Security,
}

/// What the output has besides the status.
#[derive(Clone, Copy)]
enum Shows {
    /// The URL without known secrets, and the body up to this many bytes.
    Body(usize),
    /// Only the [`public_url`]. A page may be behind a password, or repeat its request.
    PublicUrl,
}

/// Returns the job of an HTTP check, or `None` for all other checks. It keeps at most `most` bytes of the answer.
pub fn job(kind: &CheckKind, most: usize, security: &Security) -> Option<HostJob> {
    job_that(Shows::Body(most), kind, security)
}

/// Like [`job`], for a watched host.
pub fn public_job(kind: &CheckKind, security: &Security) -> Option<HostJob> {
    job_that(Shows::PublicUrl, kind, security)
}

fn job_that(shows: Shows, kind: &CheckKind, security: &Security) -> Option<HostJob> {
    let CheckKind::Http { url, method, headers, body, tls_skip_verify, tls_server_name, disable_redirects, .. } = kind
    else {
        return None;
    };
    let method = if method.is_empty() { "GET" } else { method };
    let has_credentials = headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("authorization"));
    let shown = match shows {
        Shows::Body(_) => ShownUrl::new(url, has_credentials),
        Shows::PublicUrl => ShownUrl::new(&public_url(url), has_credentials),
    };
    let check = parse(url, method).map(|(parsed_url, parsed_method)| Check {
        name: shown.as_str().to_owned(),
        url: parsed_url,
        method: parsed_method,
        headers: headers.clone(),
        body: body.clone().into(),
        skip_verify: *tls_skip_verify,
        server_name: Some(tls_server_name.clone()).filter(|name| !name.is_empty()),
        shows,
        follows: !disable_redirects,
        security: security.clone(),
    });
    let shared = Arc::new((check, shown, verb(method)));
    Some(HostJob::CheckFunction(Arc::new(move |limit| {
        let shared = shared.clone();
        let deadline = Instant::now() + limit;
        Box::pin(async move {
            let (check, shown, verb) = &*shared;
            let done = match check {
                Ok(check) => check.run(deadline).await,
                Err(why) => Err(why.clone()),
            };
            done.unwrap_or_else(|why| (Health::Critical, shown.failure(verb, &why)))
        })
    })))
}

fn parse(url: &str, method: &str) -> Result<(Uri, Method), String> {
    // Before 0.3, checks were stored with unescaped quotes in their query.
    let (start, query) = url.split_at(url.find('?').unwrap_or(url.len()));
    let url = format!("{start}{}", query.replace('"', "%22")).parse().map_err(|error| format!("{error}"))?;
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
            let answer = timeout_at(deadline, self.ask(&url, &method, &body, deadline)).await;
            let response = answer.unwrap_or_else(|_| Err(LATE.to_owned()))?;
            let status = response.status();
            let location = response.headers().get(header::LOCATION);
            if !self.follows || !matches!(status.as_u16(), 301 | 302 | 303 | 307 | 308) {
                return Ok(self.judge(response, deadline).await);
            }
            url = resolve(&url, location.ok_or("response missing Location header")?.as_bytes())?;
            if !matches!(status.as_u16(), 307 | 308) {
                method = if method == Method::HEAD { Method::HEAD } else { Method::GET };
                body = Bytes::new();
            }
        }
        Err("stopped after 10 redirects".to_owned())
    }

    async fn ask(
        &self,
        url: &Uri,
        method: &Method,
        body: &Bytes,
        deadline: Instant,
    ) -> Result<Response<Incoming>, String> {
        let authority = url.authority().ok_or("it has no host")?;
        let mut request = Request::builder().method(method).uri(target_of(url)).header(header::CONNECTION, "close");
        // Only the target of a redirect can have a user.
        let (user, host) = authority.as_str().rsplit_once('@').unwrap_or(("", authority.as_str()));
        let host = without_zone(host);
        let is_same_origin = is_same_origin(&self.url, url);
        let is_same_host = is_same_origin || self.url.authority() == Some(authority);
        let mut given = [false; 3];
        for (name, value) in &self.headers {
            let is = |other: &str| name.eq_ignore_ascii_case(other);
            if (!is_same_origin && CREDENTIALS.into_iter().any(is)) || (!is_same_host && is("host")) {
                continue;
            }
            if is("content-length") {
                continue; // hyper writes it, and some servers refuse a second one.
            }
            for (seen, own) in given.iter_mut().zip(["host", "user-agent", "accept"]) {
                *seen |= is(own);
            }
            request = request.header(name, value);
        }
        let usual = [
            (header::HOST, host.as_str()),
            (header::USER_AGENT, "Consul Health Check"),
            (header::ACCEPT, "text/plain, text/*, */*"),
        ];
        for ((name, value), _) in usual.into_iter().zip(given).filter(|(_, given)| !given) {
            request = request.header(name, value);
        }
        if !user.is_empty() && !request.headers_ref().is_some_and(|all| all.contains_key(header::AUTHORIZATION)) {
            request = request.header(header::AUTHORIZATION, basic(unescape(user, false).as_deref().unwrap_or(user)));
        }
        if body.is_empty() && matches!(*method, Method::POST | Method::PUT | Method::PATCH) {
            // Some servers refuse these methods without a length.
            request = request.header(header::CONTENT_LENGTH, 0);
        }
        let request = request.extension(TitleCase).body(Full::new(body.clone())).map_err(|error| error.to_string())?;
        let endpoint = match url.scheme_str() {
            Some("https") => {
                let tls = self.security.web(self.server_name.as_deref(), self.skip_verify)?;
                Endpoint::Tls(address_of(url, 443), tls.if_outdated(self.curl_advice()))
            }
            Some("http") => Endpoint::Tcp(address_of(url, 80)),
            _ => return Err("it sends us to something else than HTTP".to_owned()),
        };
        begin_by(&endpoint, request, deadline).await
    }

    /// Returns the script check for a server with outdated TLS. OpenSSL 3 has TLS 1.0, TLS 1.1 and short keys only at
    /// security level 0. Headers and body are left out, because they may be secret.
    fn curl_advice(&self) -> String {
        let mut args = vec!["curl", "-fsSLg", "--tlsv1.0", "--ciphers", "DEFAULT:@SECLEVEL=0"];
        args.extend(self.skip_verify.then_some("-k"));
        if !self.follows {
            args.extend(["--max-redirs", "0"]);
        }
        match self.method {
            Method::GET => {}
            Method::HEAD => args.push("-I"),
            _ => args.extend(["-X", self.method.as_str()]),
        }
        args.push(&self.name);
        let additions = [
            (!self.headers.is_empty(), ". Add headers with -H, or a password with -u"),
            (!self.body.is_empty(), ". Add the body with -d"),
            (!self.skip_verify, ". Add a private CA with --cacert"),
            (self.url.host().is_some_and(|host| host.ends_with(".local")), ". For .local, curl needs libnss-mdns"),
        ];
        let additions: String = additions.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect();
        format!("Set enable_local_script_checks = true, and use a script check: args = {args:?}{additions}")
    }

    /// Returns the result of the check. The status 2xx means passing, 429 warning, and any other critical.
    async fn judge(&self, response: Response<Incoming>, deadline: Instant) -> (Health, String) {
        let status = response.status();
        let health = match status.as_u16() {
            200..=299 => Health::Passing,
            429 => Health::Warning,
            _ => Health::Critical,
        };
        let Shows::Body(most) = self.shows else {
            return (health, format!("HTTP {} {}: {status}", self.method, self.name));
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
                if kept.len() >= most {
                    break;
                }
            }
        };
        let _ = timeout_at(deadline, read).await;
        kept.truncate(most);
        let text = String::from_utf8_lossy(&kept);
        (health, format!("HTTP {} {}: {} {reason} Output: {text}", self.method, self.name, status.as_u16()))
    }
}

/// Resolves `location`, which may be a relative URL, against `from`.
fn resolve(from: &Uri, location: &[u8]) -> Result<Uri, String> {
    // The server gets its own bytes back, even if they are not UTF-8.
    let escape = |&byte: &u8| if byte.is_ascii() { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    let location: String = location.iter().map(escape).collect();
    let failed = |error: &dyn std::error::Error| format!("failed to parse Location header: {error}");
    let base = as_url(from).map_err(|error| failed(&error))?;
    let url = base.join(&location).map_err(|error| failed(&error))?;
    // The same address keeps its zone.
    let host = if url.host() == base.host() { from.host().filter(|host| host.contains('%')) } else { None };
    let host = host.unwrap_or(&url[Position::BeforeHost..Position::AfterHost]);
    let text = [&url[..Position::BeforeHost], host, &url[Position::AfterHost..Position::AfterQuery]].concat();
    text.parse().map_err(|error| failed(&error))
}

/// A [`Url`] cannot have a zone.
fn as_url(url: &Uri) -> Result<Url, url::ParseError> {
    let host = url.host().unwrap_or_default();
    Url::parse(&url.to_string().replacen(host, &without_zone(host), 1))
}

/// Removes the zone from `[fe80::1%25eth0]:80`. It has a meaning only on this machine (RFC 6874 §4).
fn without_zone(authority: &str) -> String {
    match (authority.split_once('%'), authority.rsplit_once(']')) {
        (Some((address, _)), Some((_, port))) => format!("{address}]{port}"),
        _ => authority.to_owned(),
    }
}

/// Whether scheme, host and port are the same (RFC 6454).
fn is_same_origin(one: &Uri, other: &Uri) -> bool {
    let origin = |url: &Uri| as_url(url).map(|url| url.origin());
    one == other || origin(one).is_ok_and(|one| origin(other) == Ok(one))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use agent_config::definition::RawCheck;
    use serde_json::{Value, json};
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };

    use super::*;

    /// Starts a server that sends these responses in turn, and then echoes a request. Returns its address.
    async fn serve(responses: &[&[u8]]) -> String {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let responses: Vec<_> = responses.iter().map(|response| Some(response.to_vec())).chain([None]).collect();
        tokio::spawn(async move {
            for response in responses {
                let (mut stream, mut request) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
                while stream.read_line(&mut request).await.unwrap() > 2 {}
                let response = response.unwrap_or_else(|| format!("HTTP/1.1 200 OK\r\n\r\n{request}").into());
                stream.write_all(&response).await.unwrap();
            }
        });
        address
    }

    async fn run(response: &[u8], mut check: Value) -> (Health, String) {
        (check["name"], check["interval"]) = ("a".into(), "1s".into());
        check["http"] = format!("http://{}/a/b", serve(&[response]).await).into();
        let check = serde_json::from_value::<RawCheck>(check).unwrap().resolve(None, None).unwrap();
        job(&check.kind, 4096, &Security::default()).unwrap().run(Duration::from_secs(30), ()).await
    }

    fn redirect(location: impl AsRef<[u8]>) -> Vec<u8> {
        [b"HTTP/1.1 302 Found\r\nLocation: ", location.as_ref(), b"\r\n\r\n"].concat()
    }

    /// If redirects are not followed, a page that redirects to a login page is not healthy.
    #[tokio::test]
    async fn redirects_can_be_disabled() {
        let (health, output) = run(&redirect("/login"), json!({"disable_redirects": true})).await;
        assert!(health == Health::Critical && output.contains("302 Found"), "{output}");
    }

    #[tokio::test]
    async fn irregular_responses_are_accepted() {
        let many = format!("HTTP/1.1 200 OK\r\n{}\r\nhi", "Set-Cookie: a=b\r\n".repeat(300));
        for response in [
            many.as_bytes(),
            b"HTTP/1.1 200 OK\r\nA: b;\r\n  c\r\n\r\nhi",
            b"HTTP/1.1 200 OK\r\nContent-Length : 2\r\nA b: c\r\nno colon\r\n\r\nhi there",
            b"HTTP/1.1  200  OK\r\n\r\nhi",
            b"HTTP/1.1 200\n\nhi",
            b"HTTP/1.1 200OK\r\n\r\nhi",
            b"HTTP/1.1 200 Gr\xfcn\x01\r\n\r\nhi",
            b"HTTP/2.0 200 OK\r\n\r\nhi",
            b"HTTP/1.0 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n",
            b"HTTP/1.1 200 OK\r\nContent-Length: \r\nA: b\r\n\r\nhi",
            b"HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.1 200 OK\r\n\r\nhi",
        ] {
            let (health, output) = run(response, json!({})).await;
            assert!(health == Health::Passing && output.ends_with(": hi"), "{}: {output}", response.escape_ascii());
        }
        for response in ["", "hi", "SSH-2.0 200\r\n\r\n", "HTTP/1.1 2000\r\n\r\n", "HTTP/1.1  503 200\r\n\r\n"] {
            assert_eq!(run(response.as_bytes(), json!({})).await.0, Health::Critical, "{response}");
        }
    }

    #[tokio::test]
    async fn locations_are_escaped_and_normalized() {
        for (location, path) in [
            ("/übersicht".as_bytes(), "/%C3%BCbersicht"),
            (b"/\xfcbersicht", "/%FCbersicht"),
            (b"/my page?a=\"b c\"", "/my%20page?a=%22b%20c%22"),
            (b"./login", "/a/login"),
            (b"../x%2Fy?{z}|`", "/x%2Fy?{z}|`"),
        ] {
            let (health, output) = run(&redirect(location), json!({})).await;
            assert!(health == Health::Passing && output.contains(&format!("GET {path} HTTP/1.1")), "{output}");
        }
    }

    #[tokio::test]
    async fn credentials_stay_with_their_origin() {
        let check =
            json!({"header": {"Authorization": ["secret"], "Cookie": ["secret"], "X-Consul-Token": ["secret"]}});
        let (_, output) = run(&redirect("/next"), check.clone()).await;
        assert_eq!(output.matches("secret").count(), 3, "{output}");
        let other = serve(&[]).await;
        let (_, output) = run(&redirect(format!("//a:b@{other}")), check).await;
        assert!(output.contains(&format!("Host: {other}")) && output.contains("Authorization: Basic YTpi"), "{output}");
        assert!(!output.contains("secret"), "{output}");
        for (other, is_same) in [("https://A:443/x", true), ("http://a/", false), ("https://b.a/", false)] {
            assert_eq!(is_same_origin(&Uri::from_static("https://a/"), &Uri::from_static(other)), is_same, "{other}");
        }
    }

    #[test]
    fn a_stored_query_may_have_quotes() {
        assert_eq!(target_of(&parse(r#"http://h?a="b""#, "GET").unwrap().0), "/?a=%22b%22");
    }

    #[test]
    fn only_a_redirect_to_the_same_address_keeps_the_zone() {
        let from = "http://[fe80::1%25eth0]:1/a".parse().unwrap();
        for (location, wanted, is_same) in [
            ("b", "http://[fe80::1%25eth0]:1/b", true),
            ("https://[fe80::1]/", "https://[fe80::1%25eth0]/", false),
            ("//[fe80::2]:1/", "http://[fe80::2]:1/", false),
        ] {
            let to = resolve(&from, location.as_bytes()).unwrap();
            assert_eq!((to.to_string().as_str(), is_same_origin(&from, &to)), (wanted, is_same));
        }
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
            assert_eq!(resolve(&from, location.as_bytes()).unwrap().to_string(), wanted, "{location}");
        }
    }
}
