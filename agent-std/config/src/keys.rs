//! The settings at the top of a configuration file, and small blocks. Larger blocks are declared where they are
//! resolved.
//!
//! Settings that need nothing else have their final value here. All others are as written, and
//! [`Settings`](super::Settings) has what follows from them.

use std::{collections::BTreeMap, path::PathBuf, time::Duration};

use super::{
    RawWatch,
    acl::AclKeys,
    auto_encrypt::AutoEncryptKeys,
    connect::ConnectKeys,
    dns::DnsConfig,
    gossip::GossipKeys,
    lictor::Lictor,
    limits::Limits,
    raft::{Autopilot, Performance},
    secret::Secret,
    telemetry::Telemetry,
    tls::TlsBlock,
    unsupported::{Context, OFF, ON, is_on, is_other_span},
    web::{HttpConfig, UiConfig, UnixSockets},
};
use crate::{
    definition::{RawCheck, RawService},
    schema::{
        Shape::{self, Block, Bool, Int, List, Text, Texts, Value as Anything},
        ignored, key, not_yet, settings,
    },
};

pub(super) const NO_ACLS: &str = "ACLs are off, as in Consul without acl.enabled: everything is allowed";
const NO_GRPC: &str = "there is no gRPC, by which Envoy proxies get their configuration";
const NO_ENVOY: &str = "only Envoy and the proxies of old versions of Consul would use it";
const HAS_VOTE: &str = "this server votes like all others";
const GONE: &str = "port 8400 is gone since Consul 0.8: commands use ports.http and addresses.http";

/// Whether ACLs are off, but this policy would refuse everything. Consul does not read the key either then.
pub(super) fn denies_without_acls(value: &serde_json::Value, context: &Context<'_>) -> bool {
    !context.acls && value == "deny"
}

const SECOND: Duration = Duration::from_secs(1);

settings! {
    /// The settings at the top of a configuration.
    pub struct Keys {
        // The order of these settings is that of their errors.
        /// Time between two tries of `retry_join`.
        retry_interval: Duration = 30 * SECOND;
        /// The same in the WAN pool.
        retry_interval_wan: Duration = 30 * SECOND;
        /// If only a check's output changes, it is synced after this time at the latest.
        check_update_interval: Duration = 300 * SECOND;
        /// Maximum wait of a blocking query that does not say how long to wait.
        default_query_time: Duration = 300 * SECOND;
        /// Maximum wait of any blocking query.
        max_query_time: Duration = 600 * SECOND;
        /// Settings for the speed of servers.
        performance: Performance;
        /// Autopilot's configuration, which the first leader of a cluster stores.
        autopilot: Autopilot;
        /// Limits against abuse.
        limits: Limits;
        /// How DNS questions are answered.
        dns_config: DnsConfig => reload;
        /// Timing of LAN gossip.
        gossip_lan: GossipKeys;
        /// Timing of WAN gossip.
        gossip_wan: GossipKeys;
        /// Time after which an unreachable member is forgotten.
        reconnect_timeout: Duration;
        /// The same in the WAN pool.
        reconnect_timeout_wan: Duration;
        /// The minimum time to live of a session.
        session_ttl_min: Duration = 10 * SECOND => zero_is_default, reported_later;
        /// How often raft checks whether a snapshot is due. 0 means raft's default.
        raft_snapshot_interval: Duration
            => reported_later, warn(|value, _| is_other_span(value, 30), "a snapshot is made as soon as it is due");
        /// Any server that heard from the leader within this time may answer catalog and health requests without
        /// `consistent`. 0 means that only the leader may answer.
        discovery_max_stale: Duration => reload, reported_later;

        /// ACL settings.
        acl: AclKeys;
        /// The old name of `acl.tokens.agent_recovery`.
        acl_agent_master_token: Option<Secret> => reload;
        /// The old name of `acl.tokens.agent`.
        acl_agent_token: Option<Secret> => reload;
        /// The old name of `primary_datacenter`. It also switches ACLs on.
        acl_datacenter: Option<String>;
        /// The old name of `acl.default_policy`.
        acl_default_policy: Option<String> => warn(denies_without_acls, NO_ACLS);
        /// The old name of `acl.down_policy`.
        acl_down_policy: Option<String>;
        /// The old name of `acl.enable_key_list_policy`.
        acl_enable_key_list_policy: Option<bool>;
        /// The old name of `acl.tokens.initial_management`.
        acl_master_token: Option<Secret> => reload;
        /// The old name of `acl.tokens.replication`.
        acl_replication_token: Option<Secret> => reload;
        /// The old name of `acl.tokens.default`.
        acl_token: Option<Secret> => reload;
        /// The old name of `acl.token_ttl`.
        acl_ttl: Option<String>;
        /// Addresses to listen on, for each kind of listener.
        addresses: Addresses;
        /// Address at which others can reach this agent.
        advertise_addr: Option<String>;
        /// The same for IPv4.
        advertise_addr_ipv4: Option<String>;
        /// The same for IPv6.
        advertise_addr_ipv6: Option<String>;
        /// Address at which other datacenters can reach this agent.
        advertise_addr_wan: Option<String>;
        /// The same for IPv4.
        advertise_addr_wan_ipv4: Option<String>;
        /// The same for IPv6.
        advertise_addr_wan_ipv6: Option<String>;
        /// Second DNS domain.
        alt_domain: String;
        /// Certificates that servers sign for clients.
        auto_encrypt: AutoEncryptKeys;
        /// The service mesh.
        connect: ConnectKeys;
        /// Whether services may connect to each other if no intention decides: `allow` or `deny`.
        default_intention_policy: String;
        /// Address to listen on for RPC, and for gossip unless it has an address of its own.
        bind_addr: Option<String>;
        /// Let this server elect itself as the leader.
        bootstrap: bool;
        /// Number of servers to wait for before the first election.
        bootstrap_expect: i64;
        /// The certificates of trusted authorities.
        ca_file: Option<String> => reload;
        /// A directory with such files.
        ca_path: Option<String> => reload;
        /// This agent's certificate.
        cert_file: Option<String> => reload;
        /// A check to register at start.
        check: Option<RawCheck> => reload;
        /// Maximum size in bytes of a check's output that is stored.
        check_output_max_size: i64 = 4096 => reload;
        /// Checks to register at start.
        checks: Vec<RawCheck> => reload;
        /// Where to listen for HTTP, HTTPS and DNS, unless they have addresses of their own.
        client_addr: String = "127.0.0.1".to_owned();
        /// Configuration entries. The leader writes each of them, unless there already is one of the same name.
        config_entries: ConfigEntries => reload;
        /// Directory for the agent's state.
        data_dir: Option<PathBuf>;
        /// Name of the datacenter.
        datacenter: String = "dc1".to_owned();
        /// Accept control characters in HTTP paths.
        disable_http_unprintable_char_filter: bool;
        /// Keep gossip keys in memory only.
        disable_keyring_file: Option<bool>;
        /// Do not run the jobs of the command `exec`.
        disable_remote_exec: bool = true;
        /// Store no output of checks.
        discard_check_output: bool => reload;
        /// DNS domain.
        domain: String = "consul".to_owned();
        /// The old name of `acl.enable_token_replication`.
        enable_acl_replication: Option<bool>;
        /// HTTPS and gRPC checks use this agent's certificate, and trust its authorities.
        enable_agent_tls_for_checks: bool;
        /// Run scripts of checks that were defined in files.
        enable_local_script_checks: bool;
        /// Run the scripts of all checks, including those that were registered over HTTP.
        enable_script_checks: bool;
        /// Also log to syslog.
        enable_syslog: bool;
        /// Gossip key.
        encrypt: Secret;
        /// Drop gossip that is not encrypted.
        encrypt_verify_incoming: bool = true;
        /// Encrypt gossip that we send.
        encrypt_verify_outgoing: bool = true;
        /// The HTTP server.
        http_config: HttpConfig => reload;
        /// The private key for the certificate.
        key_file: Option<String> => reload;
        /// Leave on SIGTERM.
        leave_on_terminate: Option<bool> => reload;
        /// Lictor's own settings.
        lictor: Lictor;
        /// A file for the log.
        log_file: String;
        /// Write log messages in JSON.
        log_json: bool;
        /// Log level.
        log_level: Option<String> => reload;
        /// Size in bytes at which a new log file begins.
        log_rotate_bytes: i64;
        /// Time after which a new log file begins.
        log_rotate_duration: String;
        /// Number of old log files to keep. 0 means all, and a negative number none.
        log_rotate_max_files: i64;
        /// UUID of this node.
        node_id: String;
        /// Metadata of this node.
        node_meta: BTreeMap<String, String> => reload;
        /// Name of this node.
        node_name: String;
        /// File for the process id.
        pid_file: Option<PathBuf>;
        /// Ports. Zero and negative numbers switch them off.
        ports: PortKeys;
        /// Datacenter that decides about ACLs.
        primary_datacenter: Option<String> => warn(
            |value, context| {
                value.as_str().is_some_and(|name| is_on(value) && !name.eq_ignore_ascii_case(&context.keys.datacenter))
            },
            "configuration entries are not copied from there, each datacenter has its own"
        );
        /// Version of gossip. It is only shown by `members`, because the messages are the same.
        protocol: i64 = 2;
        /// Number of new log entries after which raft writes the next snapshot. `None` means raft's default.
        raft_snapshot_threshold: Option<u64> => range(0, i64::MAX, "Must not be negative");
        /// Number of log entries to keep although a snapshot already contains them. `None` means raft's default.
        raft_trailing_logs: Option<u64> => range(0, i64::MAX, "Must not be negative");
        /// DNS servers for names outside the cluster.
        recursors: Vec<String> => reload;
        /// Join the known members again, even after a leave.
        rejoin_after_leave: bool;
        /// Agents to join. The agent tries until it succeeds, or until it has tried `retry_max` times. They may contain
        /// a secret key for a cloud.
        retry_join: Vec<Secret>;
        /// The same in the WAN pool.
        retry_join_wan: Vec<Secret>;
        /// Number of rounds after which the agent gives up and stops. 0 means never.
        retry_max: u32 => range(0, u32::MAX as i64, "Use 0 to try without end, or a number of tries");
        /// The same in the WAN pool.
        retry_max_wan: u32 => range(0, u32::MAX as i64, "Use 0 to try without end, or a number of tries");
        /// Address to listen on for LAN gossip.
        serf_lan: Option<String>;
        /// Networks from which the LAN pool accepts members. An empty list allows all.
        serf_lan_allowed_cidrs: Vec<String>;
        /// Address to listen on for WAN gossip.
        serf_wan: Option<String>;
        /// Networks from which the WAN pool accepts members. An empty list allows all.
        serf_wan_allowed_cidrs: Vec<String>;
        /// Run as a server.
        server: Option<bool>;
        /// The name that HTTPS checks expect in certificates. The default is the node's name.
        server_name: String;
        /// A service to register at start.
        service: Option<RawService> => reload;
        /// Services to register at start.
        services: Vec<RawService> => reload;
        /// Do not leave on SIGINT.
        skip_leave_on_interrupt: Option<bool> => reload;
        /// Agents to join once at start. If this fails, the agent exits with status 1.
        start_join: Vec<Secret>;
        /// The same in the WAN pool.
        start_join_wan: Vec<Secret>;
        /// Facility of syslog.
        syslog_facility: String;
        /// Named addresses of this node.
        tagged_addresses: BTreeMap<String, String>;
        /// Where metrics go.
        telemetry: Telemetry => reload;
        /// TLS settings of later versions of Consul.
        tls: TlsBlock => reload;
        /// Cipher suites for TLS 1.2.
        tls_cipher_suites: Option<String> => reload;
        /// Lowest version of TLS.
        tls_min_version: Option<String> => reload;
        /// Callers that ask for a node of another datacenter get its `wan` address.
        translate_wan_addrs: bool => reload;
        /// Serve the web UI.
        ui: Option<bool> => reload;
        /// The web UI, for Consul 1.9 and later.
        ui_config: UiConfig => reload;
        /// Path of the web UI.
        ui_content_path: Option<String> => reload;
        /// Directory with the files of the web UI.
        ui_dir: Option<String> => reload;
        /// Owner and mode of socket files.
        unix_sockets: UnixSockets;
        /// Only accept clients with a certificate from our authorities.
        verify_incoming: Option<bool> => reload;
        /// The same for HTTPS only.
        verify_incoming_https: Option<bool> => reload;
        /// The same for RPC only.
        verify_incoming_rpc: Option<bool> => reload;
        /// Only connect through TLS, and only to servers with such a certificate.
        verify_outgoing: Option<bool> => reload;
        /// A server's certificate must be for `server.<datacenter>.<domain>`.
        verify_server_hostname: Option<bool> => reload;
        /// What is watched, and how changes are reported.
        watches: Vec<RawWatch> => reload;
    }
    unused {
        ignored("acl_disabled_ttl", Text),
        ignored("acl_enforce_version_8", Bool),
        key("advertise_reconnect_timeout", Text).warn(ON, "the others forget this agent after their own reconnect_timeout"),
        ignored("ae_interval", Text),
        key("audit", Block(&[
            key("enabled", Bool).warn(ON, "no audit log is written"),
            ignored("rpc_enabled", Bool),
            ignored("sink", Anything),
        ])),
        key("auto_config", Block(AUTO_CONFIG)),
        key("auto_reload_config", Bool).warn(ON, "a changed file counts after `reload`"),
        key("cache", Block(&[
            key("entry_fetch_max_burst", Int)
                .warn(|value, _| is_on(value) && *value != 2, "the agent's cache has no rate limit"),
            key("entry_fetch_rate", Shape::Float).warn(ON, "the agent's cache has no rate limit"),
        ])),
        ignored("check_deregister_interval_min", Text),
        ignored("check_reap_interval", Text),
        key("cloud", Block(CLOUD)).warn(ON, "there is no connection to HashiCorp's cloud"),
        ignored("disable_anonymous_signature", Bool),
        key("disable_coordinates", Bool).warn(ON, "distances to other members are measured nevertheless"),
        key("disable_host_node_id", Bool).warn(OFF, "the node id is random, and kept in the data directory"),
        key("disable_kv_key_validation", Bool)
            .refuse(OFF, "keys may have any form here: leave it out, or set it to true"),
        ignored("disable_update_check", Bool),
        key("enable_central_service_config", Bool).warn(ON, "there are no proxies that it could be merged for"),
        key("enable_debug", Bool).warn(ON, "the agent has no profiles under /debug/pprof"),
        key("experiments", List(&Text)).warn(ON, "there are no such experiments"),
        key("feature_gates", Block(&[key("bootstrap", Anything)])).warn(ON, "there are no such features"),
        key("global_registry", Anything).warn(ON, "Lictor has no registry of the service mesh's resources"),
        ignored("license_path", Text),
        key("locality", Block(&[key("region", Text), key("zone", Text)])).warn(ON, "nearness is measured, not configured"),
        key("non_voting_server", Bool).warn(ON, HAS_VOTE),
        not_yet("partition", "\"default\""),
        key("peering", Block(&[key("enabled", Bool).warn(ON, "there is no peering of clusters")])),
        key("primary_gateways", List(&Text))
            .warn(ON, "servers of other datacenters are reached directly, not through gateways"),
        ignored("primary_gateways_interval", Text),
        ignored("raft_boltdb", Block(&[key("NoFreelistSync", Bool)])),
        key("raft_logstore", Block(RAFT_LOG)),
        ignored("raft_prevote_disabled", Bool),
        key("raft_protocol", Int)
            .warn(|value, _| is_on(value) && *value != 3, "servers speak version 3 with each other"),
        key("read_replica", Bool).warn(ON, HAS_VOTE),
        ignored("reporting", Block(&[
            key("license", Block(&[key("enabled", Bool)])), key("snapshot_retention_time", Text),
        ])),
        ignored("revision", Text),
        key("rpc", Block(&[key("enable_streaming", Bool)
            .warn(|value, context| is_on(value) && context.server, "clients send queries and receive no streams")])),
        not_yet("segment", "\"\""),
        not_yet("segments", "[]"),
        key("server_rejoin_age_max", Text).warn(ON, "a server starts however long it was off"),
        ignored("snapshot_agent", Anything),
        ignored("sync_coordinate_interval_min", Text),
        ignored("sync_coordinate_rate_target", Shape::Float),
        // The TLS library makes a good choice by itself.
        ignored("tls_prefer_server_cipher_suites", Bool),
        ignored("use_streaming_backend", Bool),
        ignored("version", Text),
        ignored("version_prerelease", Text),
        ignored("xds", Block(&[key("update_max_per_second", Shape::Float)])),
    }
}

settings! {
    /// `addresses`: where to listen. Each text may have several addresses.
    pub struct Addresses {
        /// DNS.
        dns: String;
        /// HTTP.
        http: String;
        /// HTTPS.
        https: String;
    }
    unused { ignored("grpc", Text), ignored("grpc_tls", Text), key("rpc", Text).warn(ON, GONE) }
}

settings! {
    /// `ports`, as written.
    pub struct PortKeys {
        /// DNS.
        dns: i64 = 8600;
        /// HTTP.
        http: i64 = 8500;
        /// HTTPS.
        https: i64 = -1;
        /// LAN gossip.
        serf_lan: i64 = 8301;
        /// WAN gossip of servers.
        serf_wan: i64 = 8302;
        /// RPC of servers.
        server: i64 = 8300;
        /// The last port that a sidecar gets if it does not name one.
        sidecar_max_port: i64 = 21_255;
        /// The first of these ports.
        sidecar_min_port: i64 = 21_000;
    }
    unused {
        key("expose_max_port", Int).warn(|value, _| is_on(value) && *value != 21_755, NO_ENVOY),
        key("expose_min_port", Int).warn(|value, _| is_on(value) && *value != 21_500, NO_ENVOY),
        key("grpc", Int).warn(ON, NO_GRPC),
        key("grpc_tls", Int).warn(ON, NO_GRPC),
        key("proxy_max_port", Int).warn(|value, _| is_on(value) && *value != 20_255, NO_ENVOY),
        key("proxy_min_port", Int).warn(|value, _| is_on(value) && *value != 20_000, NO_ENVOY),
        key("rpc", Int).warn(ON, GONE),
    }
}

settings! {
    /// `config_entries`
    pub struct ConfigEntries {
        /// The entries.
        bootstrap: Vec<serde_json::Value>;
    }
}

/// `auto_config` is refused if it is on, so its other keys mean nothing.
const AUTO_CONFIG: &[crate::schema::Key] = &[
    key("authorization", Block(&[not_yet("enabled", "false"), ignored("static", Block(JWT))])),
    ignored("dns_sans", List(&Text)),
    not_yet("enabled", "false"),
    ignored("intro_token", Text),
    ignored("intro_token_file", Text),
    ignored("ip_sans", List(&Text)),
    ignored("server_addresses", List(&Text)),
];

const JWT: &[crate::schema::Key] = &[
    key("allow_reuse", Bool),
    key("bound_audiences", List(&Text)),
    key("bound_issuer", Text),
    key("claim_assertions", List(&Text)),
    key("claim_mappings", Texts),
    key("clock_skew_leeway", Text),
    key("expiration_leeway", Text),
    key("jwks_ca_cert", Text),
    key("jwks_url", Text),
    key("jwt_supported_algs", List(&Text)),
    key("jwt_validation_pub_keys", List(&Text)),
    key("list_claim_mappings", Texts),
    key("not_before_leeway", Text),
    key("oidc_discovery_ca_cert", Text),
    key("oidc_discovery_url", Text),
];

const CLOUD: &[crate::schema::Key] = &[
    key("auth_url", Text),
    key("client_id", Text),
    key("client_secret", Text),
    key("hostname", Text),
    key("resource_id", Text),
    key("scada_address", Text),
];

const RAFT_LOG: &[crate::schema::Key] = &[
    ignored("backend", Text),
    ignored("boltdb", Block(&[key("no_freelist_sync", Bool)])),
    ignored("disable_log_cache", Bool),
    key(
        "verification",
        Block(&[
            key("enabled", Bool).warn(ON, "servers do not compare checksums of their logs"),
            ignored("interval", Text),
        ]),
    ),
    ignored("wal", Block(&[key("segment_size_mb", Int)])),
];
