//! The agent's settings in `/v1/agent/self`, under the names that Consul 1.8.7 uses there. Settings that Lictor does
//! not have are left out, except for those that say whether a feature is on. Secrets are never shown.

use std::{fmt::Display, time::Duration};

use agent_base::{go_duration::format_duration, model::Nanos, product};
use agent_config::{
    AclDefault, AclDown, Lan, Listen, Settings, TlsRules, TlsVersion,
    definition::{Check, Service},
    secret::Secret,
};
use agent_core::config::Timing;
use serde_json::{Map, Value, json};

/// Stands for every secret, whether there is one or not, as in Consul.
const HIDDEN: &str = "hidden";

/// Returns all settings. `own` are those of the agent's start.
pub(super) fn shown(settings: &Settings, own: &Settings, node_id: &str) -> Value {
    let parts = [
        agent(settings, own, node_id),
        addresses(settings),
        offered_to_lan(own.lan),
        members(settings),
        gossip("LAN", &settings.gossip),
        gossip("WAN", &settings.gossip_wan),
        acls(settings),
        dns(settings),
        requests(settings),
        tls(settings),
        servers(settings),
        registrations(settings),
        telemetry(settings),
    ];
    let mut all = Map::new();
    for part in parts {
        if let Value::Object(part) = part {
            all.extend(part);
        }
    }
    Value::Object(all)
}

/// The addresses that the agent has opened to its network at its start. A part that is off is `null`.
fn offered_to_lan(lan: Lan) -> Value {
    json!({"AnnounceBoardsAddr": lan.announce_boards, "LANDNSAddr": lan.dns, "LANUIAddr": lan.ui})
}

fn span(span: Duration) -> String {
    format_duration(Nanos::from(span))
}

/// Off is -1, as in files.
fn port(port: Option<u16>) -> i32 {
    port.map_or(-1, i32::from)
}

/// An address with its port, or an empty text if that is off.
fn tcp(ip: std::net::IpAddr, port: Option<u16>) -> String {
    port.map(|port| format!("tcp://{}", std::net::SocketAddr::new(ip, port))).unwrap_or_default()
}

fn listeners(all: &[Listen]) -> Vec<String> {
    let shown = |listen: &Listen| match listen {
        Listen::Tcp(address) => format!("tcp://{address}"),
        Listen::Unix(_) => listen.to_string(),
    };
    all.iter().map(shown).collect()
}

fn texts(all: &[impl Display]) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}

fn path(path: Option<&std::path::PathBuf>) -> String {
    path.map(|path| path.display().to_string()).unwrap_or_default()
}

fn agent(settings: &Settings, own: &Settings, node_id: &str) -> Value {
    let logging = &settings.logging;
    let file = logging.file.as_ref();
    json!({
        "Datacenter": own.datacenter, "NodeName": own.node_name, "NodeID": node_id,
        "NodeMeta": settings.node_meta, "ServerMode": own.server, "DevMode": settings.dev,
        "Version": product::CONSUL_VERSION, "VersionPrerelease": "", "Revision": "", "LictorVersion": product::VERSION,
        "DataDir": path(settings.data_dir.as_ref()), "PidFile": path(settings.pid_file.as_ref()),
        "PrimaryDatacenter": settings.primary_datacenter,
        "LeaveOnTerm": settings.leave_on_terminate, "SkipLeaveOnInt": settings.skip_leave_on_interrupt,
        "RejoinAfterLeave": settings.rejoin_after_leave,
        "EnableDebug": false, "DisableUpdateCheck": true, "DisableAnonymousSignature": true, "DisableHostNodeID": true,
        "DisableCoordinates": false, "DisableRemoteExec": settings.disable_remote_exec,
        "ConnectEnabled": settings.connect.enabled.unwrap_or(settings.dev), "EnableCentralServiceConfig": false,
        "PrimaryGateways": [], "SegmentName": "", "Segments": [],
        "Logging": {
            "LogLevel": settings.log_level.as_str(), "LogJSON": settings.log_json,
            "EnableSyslog": logging.syslog.is_some(),
            "LogFilePath": file.map(|file| file.path.as_str()).unwrap_or_default(),
            "LogRotateBytes": file.and_then(|file| file.max_bytes).unwrap_or_default(),
            "LogRotateDuration": span(file.map(|file| file.after).unwrap_or_default()),
            "LogRotateMaxFiles": file.and_then(|file| file.keep).unwrap_or_default(),
        },
    })
}

fn addresses(settings: &Settings) -> Value {
    let (ports, files) = (&settings.ports, &settings.web.socket_files);
    let (lan, wan) = (settings.advertise_addr, settings.advertise_addr_wan);
    let https = settings.tls.listen.iter().find_map(|listen| match listen {
        Listen::Tcp(address) => Some(address.port()),
        Listen::Unix(_) => None,
    });
    let dns: Vec<String> =
        ["tcp", "udp"].iter().flat_map(|kind| settings.dns.iter().map(move |at| format!("{kind}://{at}"))).collect();
    json!({
        "BoardAddresses": settings.lictor.board_addresses, "BoardPort": settings.board_port.map_or(-1, i32::from),
        "BindAddr": settings.bind_addr, "ClientAddrs": settings.client_addrs,
        "AdvertiseAddrLAN": lan, "AdvertiseAddrWAN": wan,
        "TaggedAddresses": settings.tagged_addresses, "TranslateWANAddrs": settings.translate_wan_addrs,
        "SerfBindAddrLAN": tcp(settings.serf_lan, ports.serf_lan), "SerfAdvertiseAddrLAN": tcp(lan, ports.serf_lan),
        "SerfBindAddrWAN": tcp(settings.serf_wan, ports.serf_wan), "SerfAdvertiseAddrWAN": tcp(wan, ports.serf_wan),
        "SerfPortLAN": port(ports.serf_lan), "SerfPortWAN": port(ports.serf_wan),
        "RPCBindAddr": tcp(settings.bind_addr, ports.server), "RPCAdvertiseAddr": tcp(lan, ports.server),
        "ServerPort": port(ports.server),
        "HTTPAddrs": listeners(&settings.http), "HTTPPort": port(ports.http),
        "HTTPSAddrs": listeners(&settings.tls.listen), "HTTPSPort": port(https),
        "DNSAddrs": dns, "DNSPort": port(ports.dns), "GRPCAddrs": [], "GRPCPort": -1,
        "UnixSocketUser": files.user.as_deref().unwrap_or_default(),
        "UnixSocketGroup": files.group.as_deref().unwrap_or_default(),
        "UnixSocketMode": files.mode.map(|mode| format!("{mode:04o}")).unwrap_or_default(),
    })
}

fn members(settings: &Settings) -> Value {
    // Besides the name of the provider, these texts may contain keys for its cloud.
    let cloud = |secret: &Secret| {
        let provider = secret.expose().split_whitespace().find(|word| word.starts_with("provider="));
        format!("{} {HIDDEN}", provider.unwrap_or_default())
    };
    let hosts = |plain: &[String], clouds: &[Secret]| -> Vec<String> {
        plain.iter().cloned().chain(clouds.iter().map(cloud)).collect()
    };
    json!({
        "StartJoinAddrsLAN": settings.start_join, "StartJoinAddrsWAN": settings.start_join_wan,
        "RetryJoinLAN": hosts(&settings.retry_join, &settings.cloud_joins.lan),
        "RetryJoinWAN": hosts(&settings.retry_join_wan, &settings.cloud_joins.wan),
        "RetryJoinIntervalLAN": span(settings.retry_interval), "RetryJoinIntervalWAN": span(settings.retry_interval_wan),
        "RetryJoinMaxAttemptsLAN": settings.retry_max, "RetryJoinMaxAttemptsWAN": settings.retry_max_wan,
        "SerfAllowedCIDRsLAN": texts(&settings.allowed_members.lan),
        "SerfAllowedCIDRsWAN": texts(&settings.allowed_members.wan),
        "EncryptKey": HIDDEN, "EncryptVerifyIncoming": settings.encrypt_verify_incoming,
        "EncryptVerifyOutgoing": settings.encrypt_verify_outgoing, "DisableKeyringFile": settings.disable_keyring_file,
    })
}

fn gossip(pool: &str, timing: &Timing) -> Value {
    let span = |time: agent_core::time::Duration| span(Duration::from_micros(time.as_micros()));
    let named = [
        ("GossipInterval", json!(span(timing.gossip_interval))),
        ("GossipNodes", json!(timing.gossip_nodes)),
        ("ProbeInterval", json!(span(timing.probe_interval))),
        ("ProbeTimeout", json!(span(timing.probe_timeout))),
        ("RetransmitMult", json!(timing.retransmit_mult)),
        ("SuspicionMult", json!(timing.suspicion_mult)),
    ];
    let mut all: Map<String, Value> =
        named.into_iter().map(|(name, value)| (format!("Gossip{pool}{name}"), value)).collect();
    all.insert(format!("ReconnectTimeout{pool}"), span(timing.reconnect_timeout).into());
    Value::Object(all)
}

fn acls(settings: &Settings) -> Value {
    let acl = &settings.acl;
    json!({
        "ACLsEnabled": acl.enabled, "ACLDatacenter": settings.primary_datacenter,
        "ACLDefaultPolicy": match acl.default_policy {
            AclDefault::Allow => "allow",
            AclDefault::Deny => "deny",
        },
        "ACLDownPolicy": match acl.down_policy {
            AclDown::Allow => "allow",
            AclDown::Deny => "deny",
            AclDown::ExtendCache => "extend-cache",
            AclDown::AsyncCache => "async-cache",
        },
        "ACLTokenTTL": span(acl.token_ttl), "ACLPolicyTTL": span(acl.policy_ttl), "ACLRoleTTL": span(acl.role_ttl),
        "ACLEnableKeyListPolicy": acl.key_list_policy, "ACLEnableTokenPersistence": acl.token_persistence,
        "ACLTokenReplication": acl.token_replication,
        "ACLToken": HIDDEN, "ACLAgentToken": HIDDEN, "ACLMasterToken": HIDDEN, "ACLAgentMasterToken": HIDDEN,
        "ACLReplicationToken": HIDDEN,
    })
}

fn dns(settings: &Settings) -> Value {
    let rules = &settings.dns_config;
    let zone = |name: &str| if name.is_empty() { String::new() } else { format!("{name}.") };
    let ttls: Map<String, Value> =
        rules.service_ttl.iter().map(|(name, ttl)| (name.clone(), span(*ttl).into())).collect();
    let recursors = settings.recursors.iter().map(|recursor| {
        let text = recursor.to_string();
        text.strip_suffix(":53").map(str::to_owned).unwrap_or(text)
    });
    json!({
        "DNSDomain": zone(&settings.domain), "DNSAltDomain": zone(&settings.alt_domain),
        "DNSRecursors": recursors.collect::<Vec<_>>(), "DNSRecursorTimeout": span(rules.recursor_timeout),
        "DNSAllowStale": rules.allow_stale, "DNSMaxStale": span(rules.max_stale),
        "DNSNodeTTL": span(rules.node_ttl), "DNSServiceTTL": ttls, "DNSOnlyPassing": rules.only_passing,
        "DNSARecordLimit": rules.a_record_limit, "DNSUDPAnswerLimit": rules.udp_answer_limit,
        "DNSEnableTruncate": rules.enable_truncate, "DNSDisableCompression": rules.disable_compression,
        "DNSNodeMetaTXT": rules.enable_additional_node_meta_txt, "DNSUseCache": false,
        "DNSSOA": {
            "Refresh": rules.soa.refresh, "Retry": rules.soa.retry, "Expire": rules.soa.expire,
            "Minttl": rules.soa.min_ttl,
        },
    })
}

fn requests(settings: &Settings) -> Value {
    let (web, rpc) = (&settings.web, &settings.rpc_limits);
    // In files, 0 means no limit.
    let connections = |most: usize| if most == usize::MAX { 0 } else { most };
    // As in Go, a whole number has no decimal point.
    let rate = settings.rpc_rate.map_or(-1.0, |rate| rate.per_second);
    let rate = if rate.fract() == 0.0 { json!(rate as i64) } else { json!(rate) };
    json!({
        "EnableUI": web.ui.enabled, "UIDir": path(web.ui.folder.as_ref()), "UIContentPath": web.ui.path,
        "UIConfig": {
            "Enabled": web.ui.enabled, "Dir": path(web.ui.folder.as_ref()), "ContentPath": web.ui.path,
        },
        "AllowWriteHTTPFrom": texts(&web.allow_write_from), "HTTPBlockEndpoints": settings.http_config.block_endpoints,
        "HTTPResponseHeaders": settings.response_headers,
        "HTTPMaxConnsPerClient": connections(settings.http_max_conns_per_client),
        "HTTPSHandshakeTimeout": span(settings.limits.https_handshake_timeout),
        "DisableHTTPUnprintableCharFilter": settings.disable_http_unprintable_char_filter,
        "KVMaxValueSize": settings.limits.kv_max_value_size, "TxnMaxReqLen": web.txn_max_size,
        "DefaultQueryTime": span(settings.default_query_time), "MaxQueryTime": span(settings.max_query_time),
        "DiscoveryMaxStale": span(settings.discovery_max_stale),
        "RPCMaxConnsPerClient": connections(rpc.connections), "RPCHandshakeTimeout": span(rpc.handshake),
        "RPCRateLimit": rate,
        "RPCMaxBurst": settings.limits.rpc_max_burst,
        "RPCHoldTimeout": span(settings.performance.rpc_hold_timeout), "RPCProtocol": settings.protocol,
    })
}

fn tls(settings: &Settings) -> Value {
    let tls = &settings.tls;
    let TlsRules { ca_file, ca_path, cert_file, min_version, cipher_suites, verify_incoming, .. } = &tls.internal_rpc;
    let suites: Vec<u16> = cipher_suites.iter().map(|suite| (*suite).into()).collect();
    json!({
        "CAFile": path(ca_file.as_ref()), "CAPath": path(ca_path.as_ref()), "CertFile": path(cert_file.as_ref()),
        "KeyFile": HIDDEN, "ServerName": settings.server_name,
        "TLSMinVersion": match min_version {
            TlsVersion::V1_2 => "tls12",
            TlsVersion::V1_3 => "tls13",
        },
        "TLSCipherSuites": suites,
        "VerifyIncoming": *verify_incoming && tls.https.verify_incoming, "VerifyIncomingRPC": verify_incoming,
        "VerifyIncomingHTTPS": tls.https.verify_incoming, "VerifyOutgoing": tls.internal_rpc.verify_outgoing,
        "VerifyServerHostname": tls.verify_server_hostname, "EnableAgentTLSForChecks": settings.enable_agent_tls_for_checks,
        "AutoEncryptTLS": tls.auto_encrypt.tls, "AutoEncryptAllowTLS": tls.auto_encrypt.allow_tls,
        "AutoEncryptDNSSAN": tls.auto_encrypt.dns_san, "AutoEncryptIPSAN": tls.auto_encrypt.ip_san,
    })
}

fn servers(settings: &Settings) -> Value {
    let autopilot = &settings.autopilot;
    json!({
        "Bootstrap": settings.bootstrap, "BootstrapExpect": settings.bootstrap_expect, "NonVotingServer": false,
        "RaftProtocol": 3, "RaftSnapshotThreshold": settings.raft_snapshot_threshold.unwrap_or_default(),
        "RaftSnapshotInterval": span(settings.raft_snapshot_interval),
        "RaftTrailingLogs": settings.raft_trailing_logs.unwrap_or_default(),
        "SessionTTLMin": span(settings.session_ttl_min), "LeaveDrainTime": span(settings.performance.leave_drain_time),
        "AutopilotCleanupDeadServers": autopilot.cleanup_dead_servers,
        "AutopilotLastContactThreshold": format_duration(autopilot.last_contact_threshold),
        "AutopilotMaxTrailingLogs": autopilot.max_trailing_logs, "AutopilotMinQuorum": autopilot.min_quorum,
        "AutopilotServerStabilizationTime": format_duration(autopilot.server_stabilization_time),
        "AutopilotRedundancyZoneTag": autopilot.redundancy_zone_tag,
        "AutopilotUpgradeVersionTag": autopilot.upgrade_version_tag,
        "AutopilotDisableUpgradeMigration": autopilot.disable_upgrade_migration,
    })
}

fn registrations(settings: &Settings) -> Value {
    let check = |check: &Check| {
        json!({
            "ID": check.id, "Name": check.name, "Notes": check.notes, "ServiceID": check.service_id, "Token": HIDDEN,
        })
    };
    let service = |service: &Service| {
        let (passing, warning) = service.weights;
        json!({
            "ID": service.id, "Name": service.name, "Tags": service.tags, "Address": service.address,
            "Port": service.port, "Meta": service.meta, "EnableTagOverride": service.enable_tag_override,
            "Weights": {"Passing": passing, "Warning": warning}, "Token": HIDDEN,
            "Checks": service.checks.iter().map(check).collect::<Vec<_>>(),
        })
    };
    let watch = |watch: &agent_config::RawWatch| json!({"type": watch.keys().get("type")});
    json!({
        "Services": settings.services.iter().map(service).collect::<Vec<_>>(),
        "Checks": settings.checks.iter().map(check).collect::<Vec<_>>(),
        "Watches": settings.watches.iter().map(watch).collect::<Vec<_>>(),
        "EnableRemoteScriptChecks": settings.enable_script_checks,
        "EnableLocalScriptChecks": settings.enable_local_script_checks,
        "CheckUpdateInterval": span(settings.check_update_interval),
        "CheckOutputMaxSize": settings.check_output_max_size, "DiscardCheckOutput": settings.discard_check_output,
    })
}

fn telemetry(settings: &Settings) -> Value {
    let telemetry = &settings.telemetry;
    let address = |address: &Option<String>| address.clone().unwrap_or_default();
    let prefixes = |is_kept| telemetry.filter.prefixes(is_kept).collect::<Vec<_>>();
    let retention = span(telemetry.retention);
    json!({
        "Telemetry": {
            "MetricsPrefix": telemetry.prefix, "DisableHostname": !telemetry.hostname,
            "StatsdAddr": address(&telemetry.statsd), "StatsiteAddr": address(&telemetry.statsite),
            "DogstatsdAddr": address(&telemetry.dogstatsd), "DogstatsdTags": telemetry.dogstatsd_tags,
            "AllowedPrefixes": prefixes(true), "BlockedPrefixes": prefixes(false),
            "FilterDefault": telemetry.filter.keeps(""), "Disable": false,
            // Newer versions of Consul have the second form.
            "PrometheusRetentionTime": retention, "PrometheusOpts": {"Expiration": retention},
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::configured;

    /// The values are those of Consul 1.8.7 with the same settings.
    #[test]
    fn names_and_forms_are_consuls() {
        let settings = configured(json!({
            "retry_join": ["10.0.0.9", "provider=aws tag_key=x secret_access_key=private"],
            "encrypt": "cHJpdmF0ZSBwcml2YXRlIA==", "recursors": ["10.0.0.1", "10.0.0.2:5353"],
            "telemetry": {"prometheus_retention_time": "24h", "prefix_filter": ["-consul.a", "+consul.b"]},
            "limits": {"rpc_rate": 100, "rpc_max_burst": 50}, "ports": {"serf_lan": 7301, "http": -1},
            "dns_config": {"service_ttl": {"web": "5s"}}, "acl": {"tokens": {"agent": "private"}},
            "services": [{"name": "web", "token": "private", "check": {"ttl": "1m"}}],
            "watches": [{"type": "key", "key": "a", "token": "private", "args": ["true"]}],
        }));
        let shown = shown(&settings, &settings, "id");
        for (name, value) in [
            ("SerfAdvertiseAddrLAN", json!("tcp://127.0.0.1:7301")),
            ("RetryJoinLAN", json!(["10.0.0.9", "provider=aws hidden"])),
            ("RetryJoinIntervalLAN", json!("30s")),
            ("DNSRecursors", json!(["10.0.0.1", "10.0.0.2:5353"])),
            ("DNSDomain", json!("consul.")),
            ("DNSServiceTTL", json!({"web": "5s"})),
            ("DNSMaxStale", json!("87600h0m0s")),
            ("HTTPPort", json!(-1)),
            ("RPCRateLimit", json!(100)),
            ("EncryptKey", json!("hidden")),
            ("ACLDefaultPolicy", json!("allow")),
            ("BootstrapExpect", json!(0)),
            ("GossipWANProbeInterval", json!("5s")),
            ("TLSMinVersion", json!("tls12")),
            ("PrimaryDatacenter", json!("dc1")),
        ] {
            assert_eq!(shown[name], value, "{name}");
        }
        let telemetry = &shown["Telemetry"];
        assert_eq!((&telemetry["MetricsPrefix"], &telemetry["DisableHostname"]), (&json!("consul"), &json!(false)));
        assert_eq!(telemetry["PrometheusRetentionTime"], "24h0m0s");
        assert_eq!(telemetry["AllowedPrefixes"], json!(["consul.b"]));
        assert_eq!(telemetry["BlockedPrefixes"], json!(["consul.a"]));
        let text = shown.to_string();
        assert!(!text.contains("private") && !text.contains("cHJpdmF0ZSB"), "{text}");
    }
}
