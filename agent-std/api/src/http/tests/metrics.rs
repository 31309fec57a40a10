//! Tests of `/v1/agent/metrics`, and of metrics that are sent over the network.

use std::{sync::Arc, time::Duration};

use agent_base::metrics::Count;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    net::{TcpListener, UdpSocket},
    sync::watch,
    time::timeout,
};

use crate::{
    telemetry,
    testing::{Bench, configured, server_api},
};

#[tokio::test]
async fn metrics_in_both_forms() {
    let bench = Bench::start().await;
    bench.get("/v1/agent/members").await;
    let metrics = bench.get("/v1/agent/metrics").await.json();
    let names = ["Timestamp", "Gauges", "Points", "Counters", "Samples"];
    assert_eq!(metrics.as_object().unwrap().len(), names.len());
    assert!(names.iter().all(|name| metrics[name].is_string() || metrics[name].is_array()), "{metrics}");
    let sample = |name: &str| {
        let all = metrics["Samples"].as_array().unwrap();
        all.iter().find(|sample| sample["Name"] == name).cloned().unwrap_or_else(|| panic!("no {name}"))
    };
    assert!(sample("consul.http.GET.v1.agent.members")["Count"].as_u64() >= Some(1));
    let refused = bench.get("/v1/agent/metrics?format=prometheus").await;
    let why = "Prometheus is not enabled since its retention time is not positive";
    assert_eq!((refused.status, refused.body.as_str()), (415, why));

    let bench =
        Bench::start_with(json!({"telemetry": {"prometheus_retention_time": "1m", "metrics_prefix": "x"}})).await;
    let page = bench.get("/v1/agent/metrics?format=prometheus").await;
    assert_eq!(page.header("content-type"), "text/plain; version=0.0.4; charset=utf-8");
    assert!(page.body.contains("\nx_http_GET_v1_agent_metrics_count "), "{}", page.body);
    assert!(!page.body.contains("\nx_raft_"), "a client has no raft");
    let page = bench.get("/v1/agent/metrics?format=prometheus&names=strict").await;
    assert!(page.body.contains("\nx_client_rpc_total "), "{}", page.body);
    assert_eq!(bench.get("/v1/agent/metrics?format=prometheus&names=x").await.status, 400);
}

#[tokio::test]
async fn scrapers_get_text_without_a_parameter() {
    let bench = Bench::start_with(json!({"telemetry": {"prometheus_retention_time": "1m"}})).await;
    for (accept, wanted) in [
        ("application/openmetrics-text; version=0.0.1,text/plain;version=0.0.4;q=0.5,*/*;q=0.1", "text/plain"),
        ("application/json, Application/OpenMetrics-Text;q=0.1", "text/plain"),
        ("application/vnd.google.protobuf;encoding=delimited;q=0.7,text/plain;version=0.0.4;q=0.3", "text/plain"),
        ("text/plain; version=0.4.0", "text/plain"),
        ("application/json, text/plain, */*", "application/json"),
        ("*/*", "application/json"),
    ] {
        let head = "GET /v1/agent/metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close";
        let page = bench.raw(format!("{head}\r\nAccept: {accept}\r\n\r\n").as_bytes()).await;
        assert!(page.header("content-type").starts_with(wanted), "{accept}");
    }
}

#[tokio::test]
async fn without_the_text_format_a_scraper_gets_json() {
    let bench = Bench::start_with(json!({})).await;
    let head = "GET /v1/agent/metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close";
    let page = bench.raw(format!("{head}\r\nAccept: text/plain;version=0.0.4,*/*\r\n\r\n").as_bytes()).await;
    assert!(page.header("content-type").starts_with("application/json"));
}

#[tokio::test]
async fn metrics_are_sent_to_all_receivers() {
    let [statsd, datadog] =
        [UdpSocket::bind("127.0.0.1:0").await.unwrap(), UdpSocket::bind("127.0.0.1:0").await.unwrap()];
    let statsite = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let settings = configured(json!({"telemetry": {
        "statsd_address": statsd.local_addr().unwrap().to_string(),
        "dogstatsd_addr": datadog.local_addr().unwrap().to_string(),
        "dogstatsd_tags": ["team:a"],
        "statsite_address": statsite.local_addr().unwrap().to_string(),
        "prefix_filter": ["-consul.serf"],
    }}));
    let (_keep, settings) = watch::channel(Arc::new(settings));
    Count::ClientRpcExceeded.one();
    Count::SerfEvents.one();
    let run = tokio::spawn(telemetry::run(settings, server_api().0));
    // Events that were counted before the start are sent at once.
    let text = |socket: UdpSocket| async move {
        let (mut text, mut bytes) = (String::new(), [0; 2048]);
        while !text.contains("consul.client.rpc.exceeded:") {
            let count = socket.recv(&mut bytes).await.unwrap();
            text += str::from_utf8(&bytes[..count]).unwrap();
        }
        text
    };
    let stream = async {
        let mut lines = BufReader::new(statsite.accept().await.unwrap().0).lines();
        while !lines.next_line().await.unwrap().unwrap().starts_with("consul.client.rpc.exceeded:") {}
    };
    let all = async { tokio::join!(text(statsd), text(datadog), stream) };
    let (statsd, datadog, ()) = timeout(Duration::from_secs(30), all).await.unwrap();
    assert!(!statsd.contains("|#") && !statsd.contains("consul.serf"), "{statsd}");
    assert!(datadog.lines().all(|line| line.contains("|#team:a")), "{datadog}");
    run.abort();
}
