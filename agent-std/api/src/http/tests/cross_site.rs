//! Tests of requests that a browser sends because of another website, and of pages that are read-only.

use serde_json::json;

use crate::testing::{Bench, HttpResponse};

async fn send(bench: &Bench, line: &str, headers: &[&str]) -> HttpResponse {
    let mut text = format!("{line} HTTP/1.1\r\nConnection: close\r\nContent-Length: 2\r\n");
    headers.iter().for_each(|header| text += &format!("{header}\r\n"));
    bench.raw(format!("{text}\r\n{{}}").as_bytes()).await
}

#[tokio::test]
async fn posts_from_other_sites_are_refused() {
    let bench = Bench::start().await;
    bench.cluster.answer("PreparedQuery.Apply", Ok(json!("id")));
    let post = async |headers: &[&str]| send(&bench, "POST /v1/query", headers).await;
    for kind in ["text/plain", "text/plain;application/json", "application/x-www-form-urlencoded", "application/jsonp"]
    {
        let answer = post(&["Host: x", "Origin: https://other.example", &format!("Content-Type: {kind}")]).await;
        assert!(answer.status == 403 && answer.body.contains("Content-Type"), "{kind}: {answer:?}");
    }
    assert_eq!(post(&["Host: x", "Origin: null"]).await.status, 403);
    for headers in [
        &["Host: x"][..],
        &["Host: x", "Content-Type: text/plain"],
        &["Host: x", "Origin: http://x", "Content-Type: application/JSON; charset=utf-8"],
    ] {
        assert_eq!(post(headers).await.status, 200, "{headers:?}");
    }
}

#[tokio::test]
async fn foreign_host_names_are_refused_on_private_agents() {
    let settings = json!({"ui": true, "domain": "lab.example", "lictor": {"http_hosts": ["Lictor.example"]}});
    let bench = Bench::start_with(settings).await;
    let get = async |target: &str, host: &str| send(&bench, &format!("GET {target}"), &[host]).await;
    for host in
        ["other.example", "other.example:8500", "localhost.other.example", "n1.example", "lab.example", "", "a b"]
    {
        for target in ["/ui/", "/v1/agent/members", "/nope"] {
            let answer = get(target, &format!("Host: {host}")).await;
            assert!(answer.status == 403 && answer.body.contains("http_hosts"), "{host} {target}: {answer:?}");
        }
    }
    for host in [
        "localhost:8500",
        "LocalHost.",
        "127.0.0.1:1",
        "[::1]:8500",
        "192.0.2.1",
        "n1",
        "n1.node.lab.example.",
        "lictor.example:80",
    ] {
        let answer = get("/v1/agent/members", &format!("Host: {host}")).await;
        assert_eq!(answer.status, 200, "{host}: {}", answer.body);
    }
    // If the request line contains an absolute URL, the host in that URL counts, not the `Host` header.
    assert_eq!(get("http://other.example/v1/agent/members", "Host: localhost").await.status, 403);

    for (settings, why) in [
        (json!({}), "no pages"),
        (json!({"ui": true, "client_addr": "127.0.0.1 192.0.2.1"}), "others are served too, by any name"),
    ] {
        let bench = Bench::start_with(settings).await;
        assert_eq!(send(&bench, "GET /v1/agent/members", &["Host: other.example"]).await.status, 200, "{why}");
    }
}

#[tokio::test]
async fn pages_know_whether_they_are_read_only() {
    for (settings, read_only) in [
        (json!({"ui": true}), false),
        (json!({"ui": true, "lictor": {"ui_read_only": true}}), true),
        (json!({"ui": true, "http_config": {"allow_write_http_from": ["10.0.0.0/8"]}}), true),
        (json!({"ui": true, "http_config": {"allow_write_http_from": ["127.0.0.0/8"]}}), false),
    ] {
        let bench = Bench::start_with(settings.clone()).await;
        bench.cluster.answer("Internal.Listing", Ok(json!({"Index": 1, "Model": 1, "Page": "{\"Failing\":[]}"})));
        assert_eq!(bench.get("/ui/").await.body.contains(" data-read-only>"), read_only, "{settings}");
        assert_eq!(bench.get("/v1/internal/ui/overview").await.json()["ReadOnly"], json!(read_only), "{settings}");
    }
}
