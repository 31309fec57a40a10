//! Tests with whole files as people write them, and the settings that they lead to.

use std::time::Duration;

use serde_json::{Value, json};

use super::*;
use crate::{
    AclDefault, AclTokens,
    load::{self, Format},
    raft::Performance,
    secret::Secret,
};

fn read(text: &str, format: Format) -> Result<Settings, String> {
    let mut value = load::parse(text.as_bytes(), format)?;
    for (key, given) in [("data_dir", "/nonexistent/lictor"), ("bind_addr", "10.0.0.1"), ("node_name", "n")] {
        value.as_object_mut().unwrap().entry(key).or_insert_with(|| given.into());
    }
    Settings::resolve(Loaded::from_json(value).unwrap(), false)
}

fn resolve(value: Value) -> Result<Settings, String> {
    read(&value.to_string(), Format::Json)
}

/// The agent starts with common kinds of files, and warns about settings that have no effect.
#[test]
fn files_as_people_write_them() {
    for (text, warned) in [
        // A server with the settings that most tutorials use.
        (
            r#"
            datacenter = "dc1"
            primary_datacenter = "DC1"
            server = true
            ui_config { enabled = true }
            connect { enabled = true }
            ports { grpc = 8502 grpc_tls = -1 }
            performance { raft_multiplier = 1 }
            "#,
            &["ports.grpc"][..],
        ),
        // A file that sets everything to off, as it is by default.
        (
            r#"
            acl = { enabled = false default_policy = "allow" enable_token_persistence = true }
            auto_encrypt { tls = false allow_tls = false }
            verify_incoming = false
            tls { defaults { verify_outgoing = false } grpc { use_auto_cert = false } }
            connect { enabled = false }
            enable_debug = false
            session_ttl_min = "10s"
            check_output_max_size = 4096
            segment = ""
            partition = "default"
            http_config { use_cache = true block_endpoints = [] read_header_timeout = "30s" }
            limits { https_handshake_timeout = "5s" request_limits { mode = "disabled" read_rate = -1 write_rate = -1 } }
            disable_kv_key_validation = true
            ports { https = -1 sidecar_min_port = 21000 sidecar_max_port = 21255 }
            "#,
            &[],
        ),
        // A file for an old version.
        (
            r#"
            ports { rpc = 8400 }
            addresses { rpc = "10.0.0.1" }
            acl_enforce_version_8 = false
            acl_master_token = "secret"
            disable_remote_exec = false
            "#,
            &["addresses.rpc", "ports.rpc"],
        ),
        // A file for the newest versions.
        (
            r#"
            peering { enabled = true }
            raft_logstore { backend = "wal" verification { enabled = false interval = "60s" } }
            rpc { enable_streaming = true }
            use_streaming_backend = true
            auto_reload_config = true
            limits { request_limits { mode = "permissive" read_rate = 500 write_rate = 200 } }
            license_path = "/etc/consul.d/consul.hclic"
            ui_config { enabled = true metrics_provider = "prometheus" metrics_proxy { base_url = "http://p:9090" } }
            "#,
            &[
                "limits.request_limits.mode",
                "ui_config.metrics_provider",
                "ui_config.metrics_proxy",
                "auto_reload_config",
                "peering.enabled",
            ],
        ),
    ] {
        let warnings = read(text, Format::Hcl).unwrap_or_else(|why| panic!("{text}: {why}")).warnings;
        let keys: Vec<&str> =
            warnings.iter().filter_map(|text| text.strip_prefix("config key ")?.split(' ').next()).collect();
        assert_eq!(keys, warned, "{warnings:?}");
        assert!(!warnings.concat().contains("secret"));
    }
}

/// Each of these settings promises protection that Lictor does not have.
#[test]
fn protection_is_refused_by_name() {
    for (settings, key) in [
        (json!({"acl": {"enabled": true, "msp_disable_bootstrap": true}}), "acl.msp_disable_bootstrap"),
        (json!({"auto_config": {"enabled": true}}), "auto_config.enabled"),
        (json!({"tls": {"https": {"tls_ecdh_curves": "X25519"}}}), "tls.https.tls_ecdh_curves"),
        (json!({"partition": "team-a"}), "partition"),
        (json!({"disable_kv_key_validation": false}), "disable_kv_key_validation"),
        (json!({"http_config": {"read_header_timeout": "5s"}}), "http_config.read_header_timeout"),
        (json!({"http_config": {"max_header_bytes": 8192}}), "http_config.max_header_bytes"),
        (
            json!({"limits": {"request_limits": {"mode": "enforcing", "read_rate": 100, "write_rate": -1}}}),
            "limits.request_limits",
        ),
    ] {
        let why = resolve(settings).unwrap_err();
        assert!(why.contains(&format!("config key {key} is not implemented yet by lictor")), "{why}");
    }
    let why = resolve(json!({"bogus": 1, "ports": {"nope": 1}, "acl": {"what": 1}})).unwrap_err();
    assert_eq!(why.matches("invalid config key").count(), 3, "{why}");
}

#[test]
fn defaults() {
    let settings = resolve(json!({})).unwrap();
    assert_eq!(settings.primary_datacenter, "dc1");
    let seconds = Duration::from_secs;
    let Performance { leave_drain_time, rpc_hold_timeout, .. } = settings.performance;
    assert_eq!([settings.session_ttl_min, leave_drain_time, rpc_hold_timeout], [10, 5, 7].map(seconds));
    let Web { ui, txn_max_size, .. } = &settings.web;
    assert_eq!((ui.enabled, ui.path.as_str(), *txn_max_size), (false, "/ui/", 512 << 10));
    assert_eq!((settings.check_output_max_size, settings.discard_check_output), (4096, false));
    assert!(settings.warnings.is_empty());
}

/// The expected addresses come from Consul 1.8.7.
#[test]
fn addresses_by_name() {
    let settings = resolve(json!({
        "tagged_addresses": {"lan": "10.9.9.9", "rack": "r1"}, "advertise_addr_wan": "192.0.2.7",
        "advertise_addr_ipv6": "fd00::1", "translate_wan_addrs": true,
    }));
    let settings = settings.unwrap();
    let tagged = settings.tagged_addresses.iter();
    let tagged: Vec<(&str, &str)> = tagged.map(|(name, address)| (name.as_str(), address.as_str())).collect();
    assert!(settings.translate_wan_addrs);
    assert_eq!(
        tagged,
        [
            ("lan", "10.0.0.1"),
            ("lan_ipv4", "10.0.0.1"),
            ("lan_ipv6", "fd00::1"),
            ("rack", "r1"),
            ("wan", "192.0.2.7"),
            ("wan_ipv4", "192.0.2.7"),
        ]
    );
}

#[test]
fn networks() {
    let settings = resolve(json!({"http_config": {"allow_write_http_from": ["10.1.2.3/8", "fd00::/8"]}})).unwrap();
    let networks = &settings.web.allow_write_from;
    let allows =
        |address: &str| networks.iter().any(|network| network.contains(&address.parse::<std::net::IpAddr>().unwrap()));
    assert!(allows("10.200.0.1") && allows("fd00::9") && !allows("192.168.0.1"));
}

#[test]
fn the_web_pages() {
    let ui = |value: Value| resolve(value).map(|settings| (settings.web.ui, settings.warnings.len()));
    let (pages, warnings) = ui(json!({"ui": true, "ui_dir": "/srv/web"})).unwrap();
    assert!(pages.enabled && pages.folder.is_some() && warnings == 1);
    // The newer block wins over the older keys.
    let (pages, _) = ui(json!({"ui": true, "ui_config": {"enabled": false}, "ui_content_path": "a/b"})).unwrap();
    assert_eq!((pages.enabled, pages.path.as_str()), (false, "/a/b/"));
    let settings = resolve(json!({"lictor": {"ui_read_only": true, "http_hosts": ["lictor.example"]}})).unwrap();
    assert!(settings.lictor.ui_read_only && settings.lictor.http_hosts == ["lictor.example"]);
    for (path, why) in [("a b", "can only contain alphanumeric"), ("/v1", "cannot have 'v[0-9]'")] {
        let said = ui(json!({ "ui_content_path": path })).unwrap_err();
        assert!(said.starts_with("ui-content-path ") && said.contains(why), "{said}");
    }
}

/// The messages are the same as Consul's.
#[test]
fn invalid_settings_are_reported() {
    for (settings, why) in [
        (json!({"check_output_max_size": 0}), {
            "check_output_max_size must be positive, to discard check output use the discard_check_output flag"
        }),
        (json!({"http_config": {"allow_write_http_from": ["1.2.3.4"]}}), {
            "1 error occurred:\n\t* allow_write_http_from: invalid cidr: 1.2.3.4\n\n"
        }),
        (json!({"session_ttl_min": "x"}), {
            "1 error occurred:\n\t* session_ttl_min: invalid duration: \"x\": time: invalid duration \"x\"\n\n"
        }),
        (json!({"advertise_addr_ipv4": "::1"}), "advertise_addr_ipv4 must be an ipv4 address"),
        (json!({"primary_datacenter": "a b"}), { "primary_datacenter cannot be \"a b\". Please use only [a-z0-9-_]" }),
        (json!({"unix_sockets": {"mode": "rw"}}), { "unix_sockets.mode: invalid mode \"rw\": write it like 0660" }),
    ] {
        assert_eq!(resolve(settings).unwrap_err(), why);
    }
}

#[test]
fn clouds_are_asked_and_their_keys_hidden() {
    let settings =
        resolve(json!({"retry_join": ["10.0.0.2", "provider=aws tag_key=a secret_access_key=xyzzy"]})).unwrap();
    assert_eq!(settings.retry_join, ["10.0.0.2"]);
    assert!(settings.cloud_joins.lan[0].expose().starts_with("provider=aws"));
    assert!(!format!("{settings:?}").contains("xyzzy"));
}

#[test]
fn agents_are_announced_and_found_without_addresses() {
    let settings = resolve(json!({"retry_join": ["mdns", "mdns.example"], "retry_join_wan": ["mdns"]})).unwrap();
    assert_eq!((&settings.retry_join[..], settings.lictor.announce), (&["mdns.example".to_owned()][..], false));
    let found = [&settings.cloud_joins.lan[..], &settings.cloud_joins.wan].map(|all| all[0].expose().to_owned());
    assert_eq!(found, ["provider=mdns"; 2]);
    assert!(resolve(json!({"lictor": {"announce": true}})).unwrap().lictor.announce);
    assert!(resolve(json!({"start_join": ["mdns"]})).unwrap_err().contains("write mdns there"));
}

#[test]
fn output_of_checks_is_limited() {
    let settings = resolve(json!({
        "check_output_max_size": 100,
        "checks": [
            {"id": "a", "name": "a", "ttl": "1s"},
            {"id": "b", "name": "b", "ttl": "1s", "output_max_size": 50},
            {"id": "c", "name": "c", "ttl": "1s", "output_max_size": 500},
        ],
    }));
    let sizes: Vec<usize> = settings.unwrap().checks.iter().map(|check| check.output_max_size).collect();
    assert_eq!(sizes, [100, 50, 100]);
}

/// Tests which of several keys wins. Consul 1.8.7 and later versions do the same.
#[test]
fn old_and_new_keys_about_acls() {
    let acl = |value: Value| resolve(value).unwrap().acl;
    let old = resolve(json!({
        "acl_datacenter": "DC2", "acl_default_policy": "deny", "acl_ttl": "7s", "acl_master_token": "m", "acl_token": "d",
        "acl_agent_token": "a", "acl_agent_master_token": "r", "acl_replication_token": "c",
    }));
    let old = old.unwrap();
    assert_eq!((old.acl.enabled, old.primary_datacenter.as_str()), (true, "dc2"));
    assert_eq!((old.acl.default_policy, old.acl.token_ttl.as_secs()), (AclDefault::Deny, 7));
    assert!(old.acl.token_replication, "whoever has the token for it wants copies");
    let AclTokens { initial_management, agent_recovery, agent, default, replication, .. } = &old.acl.tokens;
    let tokens = [initial_management, agent_recovery, agent, default, replication].map(Secret::expose);
    assert_eq!(tokens, ["m", "r", "a", "d", "c"]);
    assert!(old.warnings[0].contains("'acl_datacenter' field is deprecated"), "{:?}", old.warnings);

    let both = acl(json!({
        "acl_datacenter": "dc1", "acl_default_policy": "deny", "acl_token": "old",
        "acl": {"enabled": false, "default_policy": "allow", "tokens": {"default": "new", "master": "x", "initial_management": "y"}},
    }));
    assert_eq!((both.enabled, both.default_policy), (false, AclDefault::Allow));
    assert_eq!([&both.tokens.default, &both.tokens.initial_management].map(Secret::expose), ["new", "y"]);
    assert_eq!(acl(json!({})), Acl::default());
    assert!(acl(json!({"acl_datacenter": ""})).enabled, "as in Consul");
}

#[test]
fn invalid_acl_settings() {
    for (settings, why) in [
        (json!({"acl": {"default_policy": "DENY"}}), "Unsupported default ACL policy: DENY"),
        (json!({"acl_down_policy": "none"}), "Unsupported down ACL policy: none"),
        (json!({"acl_datacenter": "a b"}), "acl_datacenter cannot be \"a b\". Please use only [a-z0-9-_]"),
        (json!({"acl": {"role_ttl": "x"}}), {
            "1 error occurred:\n\t* acl.role_ttl: invalid duration: \"x\": time: invalid duration \"x\"\n\n"
        }),
    ] {
        assert_eq!(resolve(settings).unwrap_err(), why);
    }
    // This setting protects nothing while ACLs are off, so there must be a warning.
    let warnings = resolve(json!({"acl": {"default_policy": "deny"}})).unwrap().warnings;
    assert!(warnings[0].starts_with("config key acl.default_policy has no effect"), "{warnings:?}");
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"agent": "a"}});
    assert!(resolve(json!({ "acl": acl })).unwrap().warnings.is_empty());
}

#[test]
fn services_of_files_may_share_a_token() {
    let settings = resolve(json!({
        "acl": {"tokens": {"config_file_service_registration": "shared"}},
        "services": [{"name": "a"}, {"name": "b", "token": "own"}],
        "checks": [
            {"name": "c", "ttl": "1s"},
            {"name": "d", "ttl": "1s", "service_id": "b"},
            {"name": "e", "ttl": "1s", "service_id": "from-http"},
        ],
    }));
    let Settings { services, checks, .. } = settings.unwrap();
    let tokens = services.iter().map(|service| &service.token).chain(checks.iter().map(|check| &check.token));
    assert_eq!(tokens.map(Secret::expose).collect::<Vec<_>>(), ["shared", "own", "shared", "", "shared"]);
    // The one without a token uses that of its service. A service that is no file's lends its token to no file.
    assert_eq!(checks.iter().map(|check| check.is_separate).collect::<Vec<_>>(), [false, false, true]);
}
