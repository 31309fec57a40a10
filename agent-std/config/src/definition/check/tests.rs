//! Tests of check definitions, and of checks that cannot run.

use proptest::prelude::*;

use super::*;
use crate::definition::RawCheck;

fn resolve(text: &str) -> Result<Check, String> {
    serde_json::from_str::<RawCheck>(text).unwrap().resolve(None, None).map_err(String::from)
}

#[test]
fn kinds_and_their_limits() {
    let check = resolve(r#"{"name":"a","tcp":"x:1","interval":"1s"}"#).unwrap();
    let second = Duration::from_secs(1);
    assert_eq!(check.kind, CheckKind::Tcp { target: "x:1".into(), interval: second, timeout: second * 10 });
    assert_eq!((check.id.as_str(), check.status, check.output_max_size), ("a", Health::Critical, 4096));
    let check = resolve(r#"{"name":"a","args":["true"],"interval":1000000000}"#).unwrap();
    assert_eq!(check.kind, CheckKind::Script { args: vec!["true".into()], interval: second, timeout: second * 30 });
    let check = resolve(r#"{"name":"a","docker_container_id":"x","args":["true"],"interval":"1s"}"#).unwrap();
    let (container, args) = ("x".into(), vec!["true".into()]);
    assert_eq!(check.kind, CheckKind::Docker { container, args, interval: second, timeout: second * 600 });
    assert_eq!(resolve(r#"{"name":"a","ttl":"5s","status":"passing"}"#).unwrap().kind, CheckKind::Ttl(second * 5));
    let alias = CheckKind::Alias { node: String::new(), service: "db".into() };
    assert_eq!(resolve(r#"{"name":"a","alias_service":"db"}"#).unwrap().kind, alias);
}

/// Templates often give all checks the same fields. Consul 1.8.7 registers these alias checks and follows their
/// service.
#[test]
fn fields_for_runs_have_no_effect_on_an_alias_check() {
    let plain = resolve(r#"{"name":"a","alias_service":"db"}"#).unwrap();
    for fields in [
        r#""interval":"10s""#,
        r#""interval":"10s","timeout":"2s""#,
        r#""interval":"10s","ttl":"","http":"","args":[]"#,
        r#""interval":"10s","docker_container_id":"x","shell":"/bin/sh""#,
        r#""method":"GET","header":{"a":["b"]},"body":"x","tls_skip_verify":true,"grpc_use_tls":true"#,
        r#""success_before_passing":3,"failures_before_critical":3"#,
    ] {
        assert_eq!(resolve(&format!(r#"{{"name":"a","alias_service":"db",{fields}}}"#)), Ok(plain.clone()), "{fields}");
    }
}

#[test]
fn a_second_target_gets_a_warning() {
    let raw: RawCheck =
        serde_json::from_str(r#"{"name":"a","udp":"x:1","tcp":"x:1","http":"","interval":"1s"}"#).unwrap();
    assert_eq!(raw.warnings(), ["udp has no effect beside tcp: make it a check of its own"]);
    assert!(matches!(raw.resolve(None, None).unwrap().kind, CheckKind::Tcp { .. }));
}

#[test]
fn checks_run_once_a_second_at_most() {
    for (interval, used, warnings) in [("10", 1, 1), ("\"999ms\"", 1, 1), ("\"1s\"", 1, 0), ("\"2s\"", 2, 0)] {
        let text = format!(r#"{{"name":"a","tcp":"x:1","interval":{interval}}}"#);
        let raw: RawCheck = serde_json::from_str(&text).unwrap();
        assert_eq!(raw.warnings().len(), warnings, "{interval}");
        let CheckKind::Tcp { interval, .. } = raw.resolve(None, None).unwrap().kind else { panic!("{text}") };
        assert_eq!(interval, Duration::from_secs(used));
    }
}

#[test]
fn refusals() {
    for (text, why) in [
        ("{}", "Missing check name"),
        (r#"{"name":"a","tcp":"x:1"}"#, "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks"),
        (r#"{"name":"a","tcp":"x:1","interval":"1s","ttl":"1s"}"#, {
            "Invalid check: Interval and TTL cannot both be specified"
        }),
        (r#"{"name":"a","interval":"1s"}"#, "Invalid check: TTL must be > 0 for TTL checks"),
        (r#"{"name":"a","http":""}"#, "Invalid check: TTL must be > 0 for TTL checks"),
        (r#"{"name":"a","interval":"1s","ttl":"1s"}"#, "Invalid check: Interval and TTL cannot both be specified"),
        (r#"{"name":"a","status":"bad"}"#, "Status for checks must 'passing', 'warning', 'critical'"),
        (r#"{"name":"a","ttl":"5"}"#, r#"ttl: invalid duration: "5": time: missing unit in duration "5""#),
        (r#"{"name":"a","alias_node":"n","ttl":"5s"}"#, {
            "Invalid check: an alias check has nothing to run: leave ttl and targets out"
        }),
        (r#"{"name":"a","alias_service":"x","tcp":"x:1","interval":"1s"}"#, {
            "Invalid check: an alias check has nothing to run: leave ttl and targets out"
        }),
        (r#"{"name":"a","grpc":"x:1"}"#, "Invalid check: Interval must be > 0 for Script, HTTP, or TCP checks"),
    ] {
        assert_eq!(resolve(text), Err(why.to_owned()));
    }
}

#[test]
fn checks_that_cannot_run_say_why() {
    for (target, kind, why) in [
        (r#""http":"HTTPS://x:y""#, "http", "invalid port"),
        (r#""http":"ftp://x""#, "http", "unsupported protocol scheme \"ftp\""),
        (r#""http":"u:word@x:80/a""#, "http", "its URL \"x:80/a\" has no scheme"),
        (r#""http":"x:80/a?pass=word&next=http://y""#, "http", "its URL \"x:80/a\" has no scheme"),
        (r#""tcp":"redis://:word@x:1""#, "tcp", "its address has a user or password"),
        (r#""grpc":"u:word@x:1/a""#, "grpc", "its address has a user or password"),
        (r#""http":"http://""#, "http", "no host"),
        (r#""tcp":"localhost""#, "tcp", "host:port"),
        (r#""tcp":"x:http""#, "tcp", "host:port"),
        (r#""grpc":"x/a:1""#, "grpc", "host:port"),
        (r#""grpc":"x","grpc_use_tls":true"#, "grpc", "host:port"),
        (r#""h2ping":"x""#, "h2ping", "host:port"),
        (r#""udp":"x""#, "udp", "host:port"),
        (r#""os_service":"x""#, "os_service", "Windows"),
        (r#""http":"docker://x""#, "http", "unsupported protocol scheme \"docker\""),
    ] {
        let check = resolve(&format!(r#"{{"name":"a","interval":"1s","status":"passing",{target}}}"#)).unwrap();
        let obstacle = check.obstacle().unwrap();
        assert_eq!((obstacle.kind, check.status), (kind, Health::Critical));
        assert!(obstacle.why.starts_with("This check cannot run: ") && obstacle.why.contains(why), "{obstacle:?}");
    }
    for target in [
        r#""http":"http://x""#,
        r#""grpc":"x:1/a""#,
        r#""grpc":"x:1/a","grpc_use_tls":true"#,
        r#""docker_container_id":"x","args":["true"]"#,
        r#""http":"HTTPS://x","tls_server_name":"a""#,
        r#""tcp":"[::1]:80 ""#,
        r#""tcp":":80""#,
        r#""grpc":":80""#,
        r#""args":["true"]"#,
    ] {
        assert_eq!(resolve(&format!(r#"{{"name":"a","interval":"1s",{target}}}"#)).unwrap().obstacle(), None);
    }
}

#[test]
fn one_of_several_targets_is_asked_as_in_consul() {
    let check = resolve(r#"{"name":"a","interval":"1s","args":["true"],"tcp":"x:1","http":"http://x"}"#).unwrap();
    assert!(matches!(check.kind, CheckKind::Http { url, .. } if url == "http://x"));
}

#[test]
fn a_password_of_a_url_becomes_a_header_unless_there_is_one() {
    let headers = |header: &str| {
        let text = format!(r#"{{"name":"a","interval":"1s","http":"http://u:word@x/"{header}}}"#);
        match resolve(&text).unwrap().kind {
            CheckKind::Http { url, headers, .. } => (url, headers),
            kind => panic!("{kind:?}"),
        }
    };
    let of = |value: &str| ("http://x/".to_owned(), vec![("Authorization".to_owned(), value.to_owned())]);
    assert_eq!(headers(""), of("Basic dTp3b3Jk"));
    assert_eq!(headers(r#","header":{"Authorization":["Bearer t"]}"#), of("Bearer t"));
}

/// Whether the core accepts this URL.
fn registers(url: &str) -> bool {
    use agent_core::{
        local::{CheckDef, CheckSlot, Local, LocalRegions, ServiceSlot},
        rand::Rng,
        time::{Duration, Instant},
    };
    let (mut services, mut checks, mut text) = ([ServiceSlot::EMPTY; 1], [CheckSlot::EMPTY; 1], [0; 4096]);
    let regions = LocalRegions { services: &mut services, checks: &mut checks, text: &mut text };
    let second = Duration::from_secs(1);
    let mut local = Local::new(regions, 1000, second);
    let check = CheckDef::http("a", url, second);
    local.register_check(Instant::from_micros(0), &mut Rng::from_seed(&[0; 32]), &check).is_ok()
}

proptest! {
    /// The core accepts every URL that has no obstacle.
    #[test]
    fn what_has_no_obstacle_can_be_registered(text in r"http://[a-z:@/?#\[\]0-9. %ä-]{0,16}") {
        let check = resolve(&serde_json::json!({"name": "a", "interval": "1s", "http": text}).to_string()).unwrap();
        if let (CheckKind::Http { url, .. }, None) = (&check.kind, check.obstacle()) {
            prop_assert!(registers(url), "{url}");
        }
    }
}

/// The file of an earlier release does not say who has registered a check. Then it uses the token of its service, as
/// before.
#[test]
fn a_stored_check_says_that_it_did_not_come_with_its_service() {
    let check = resolve(r#"{"name":"a","ttl":"1s","service_id":"web"}"#).unwrap();
    let mut stored = serde_json::to_value(&check).unwrap();
    assert!(check.is_separate && serde_json::from_value::<Check>(stored.clone()).unwrap().is_separate);
    stored.as_object_mut().unwrap().remove("is_separate").unwrap();
    assert!(!serde_json::from_value::<Check>(stored).unwrap().is_separate);
}
