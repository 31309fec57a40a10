//! Tests of HTTPS: the API, checks, and which clients may connect.

use std::{net::SocketAddr, time::Duration};

use agent_api::{http::serve_secured, testing::server_api};
use agent_config::definition::RawCheck;
use agent_core::checks::Health;
use agent_rpc::tls::{Security, WebOptions, WebTls, testing::Authority};
use http_body_util::Full;
use hyper::{Method, Request, body::Bytes};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    task::JoinHandle,
};

use crate::{
    checks::http::job as https_job,
    http_client::{Endpoint, exchange},
};

const TIMEOUT: Duration = Duration::from_secs(30);

struct Web {
    address: SocketAddr,
    task: JoinHandle<()>,
}

impl Drop for Web {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Web {
    async fn start(security: Security) -> Self {
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = port.local_addr().unwrap();
        let (api, _) = server_api();
        let task = tokio::spawn(async move {
            serve_secured(port, security, api).await.unwrap();
        });
        Web { address, task }
    }

    async fn get(&self, path: &str, options: &WebOptions<'_>) -> Result<String, String> {
        let endpoint = Endpoint::Tls(self.address.to_string(), WebTls::new(options)?);
        let request = Request::builder().method(Method::GET).uri(path).body(Full::new(Bytes::new())).unwrap();
        let answer = exchange(&endpoint, request).await?;
        Ok(String::from_utf8(answer.into_body().to_vec()).unwrap())
    }
}

#[tokio::test]
async fn the_api_is_served_over_https() {
    let authority = Authority::usual();
    let (ca, certificate, key) = (authority.file("ca.pem"), authority.file("client.pem"), authority.file("client.key"));
    let web = Web::start(authority.security("server", json!({"verify_incoming_https": true}))).await;
    let right = || WebOptions {
        ca_file: Some(&ca),
        own: Some((&certificate, &key)),
        name: Some("localhost"),
        ..<_>::default()
    };
    assert!(web.get("/v1/status/leader", &right()).await.unwrap().contains("8300"));
    // This is a blocking read, whose connection waits without hyper.
    let waited = web.get("/v1/kv/nothing?index=1&wait=10ms", &right()).await.unwrap();
    assert_eq!(waited, "");
    for (options, why) in [
        (
            WebOptions { own: None, ..right() },
            "it requires a client certificate, and none is set here: see -client-cert",
        ),
        (
            WebOptions { name: None, ..right() },
            "its certificate is for server.dc1.consul, localhost, and not for 127.0.0.1",
        ),
        (WebOptions { ca_file: Some(&certificate), ..right() }, "by a CA that is not trusted here: see -ca-file"),
    ] {
        let said = web.get("/v1/status/leader", &options).await.unwrap_err();
        assert!(said.contains(why), "{said}");
    }
    // A client that does not use TLS gets an answer that says so.
    let mut stream = TcpStream::connect(web.address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    // The rest of the request was not read, so the connection may end with a reset.
    let _ = stream.read_to_end(&mut answer).await;
    assert!(String::from_utf8_lossy(&answer).contains("Client sent an HTTP request to an HTTPS server."));
}

#[tokio::test]
async fn checks_verify_certificates_by_default() {
    let authority = Authority::usual();
    let web = Web::start(authority.security("server", json!({}))).await;
    let url = format!("https://{}/v1/status/leader", web.address);
    let run = async |security: &Security, more: Value| {
        let mut written = json!({"name": "a", "interval": "1s", "http": url});
        written.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        let raw: RawCheck = serde_json::from_value(written).unwrap();
        let check = raw.resolve(None, None).unwrap();
        https_job(&check.kind, 4096, security).expect("an HTTPS check").run(TIMEOUT, ()).await
    };
    let (plain, own) =
        (Security::default(), authority.security("client", json!({"enable_agent_tls_for_checks": true})));
    let (health, output) = run(&plain, json!({"tls_skip_verify": true})).await;
    assert_eq!(health, Health::Passing, "{output}");
    assert!(output.starts_with(&format!("HTTP GET {url}: 200 OK Output: \"")), "{output}");
    let (health, output) = run(&own, json!({"tls_server_name": "localhost"})).await;
    assert_eq!(health, Health::Passing, "{output}");
    let (health, output) = run(&own, json!({"tls_server_name": "other"})).await;
    assert!(health == Health::Critical && output.contains("and not for other"), "{output}");
    let own = authority.security("client", json!({"enable_agent_tls_for_checks": true, "server_name": "localhost"}));
    assert_eq!(run(&own, json!({})).await.0, Health::Passing);
    // The agent's own certificate is only used for checks if the settings say so.
    let strict = Web::start(authority.security("server", json!({"verify_incoming": true}))).await;
    let url = format!("https://{}/v1/status/leader", strict.address);
    assert_eq!(run(&own, json!({ "http": url })).await.0, Health::Passing);
    assert_eq!(run(&plain, json!({ "http": url, "tls_skip_verify": true })).await.0, Health::Critical);
}

#[cfg(feature = "server")]
#[tokio::test]
async fn keys_for_logins_are_fetched_from_their_own_server_only() {
    let authority = Authority::usual();
    let web = Web::start(authority.security("server", json!({}))).await;
    let read = |name: &str| std::fs::read_to_string(authority.file(name)).unwrap();
    let (ca, other) = (read("ca.pem"), read("client.pem"));
    let fetch = async |path: &str, ca: &str| {
        let url = format!("https://localhost:{}{path}", web.address.port());
        crate::provider_document::fetch(&url, ca).await.map(|document| String::from_utf8(document).unwrap())
    };
    assert!(fetch("/v1/status/leader", &ca).await.unwrap().contains("8300"));
    let refused = fetch("/v1/status/leader", &other).await.unwrap_err();
    assert!(refused.contains("a CA that is not trusted here: see JWKSCACert"), "{refused}");
    let redirected = fetch("/v1//status/leader", &ca).await.unwrap_err();
    assert!(redirected.starts_with("301 Moved Permanently: redirects are not followed"), "{redirected}");
    assert_eq!(fetch("/nothing", &ca).await, Err("404 Not Found".to_owned()));
}
