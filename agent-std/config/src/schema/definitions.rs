//! Keys of services and checks, in files and in bodies of HTTP requests.

use super::{
    Key,
    Shape::{self, Block, Bool, Int, List, Text, Texts, Value as Anything},
    key, not_yet,
};

/// The keys of a check definition.
pub const CHECK: &[Key] = &[
    key("id", Text),
    key("name", Text),
    key("notes", Text),
    key("service_id", Text).renamed(&["serviceid"]),
    key("token", Text),
    key("status", Text),
    key("interval", Shape::Span),
    key("timeout", Shape::Span),
    key("ttl", Shape::Span),
    key("http", Text),
    key("method", Text),
    key("header", Shape::TextLists),
    key("body", Text),
    key("tls_skip_verify", Bool).renamed(&["tlsskipverify"]),
    key("tcp", Text),
    key("args", List(&Text)).renamed(&["scriptargs", "script_args"]),
    key("shell", Text),
    key("docker_container_id", Text).renamed(&["dockercontainerid"]),
    key("grpc", Text),
    key("grpc_use_tls", Bool),
    key("alias_node", Text),
    key("alias_service", Text),
    key("success_before_passing", Int),
    key("failures_before_critical", Int),
    key("deregister_critical_service_after", Shape::Span).renamed(&["deregistercriticalserviceafter"]),
    key("output_max_size", Int),
    // These keys are newer than Consul 1.8.
    key("disable_redirects", Bool),
    key("failures_before_warning", Int),
    key("h2ping", Text),
    key("h2ping_use_tls", Bool),
    key("os_service", Text),
    key("tcp_use_tls", Bool),
    key("tls_server_name", Text),
    key("udp", Text),
    // These keys separate tenants, so they cannot just be ignored.
    not_yet("namespace", "\"default\""),
    not_yet("partition", "\"default\""),
];

const ADDRESS: &[Key] = &[key("address", Text), key("port", Int)];
const WEIGHTS: &[Key] = &[key("passing", Int), key("warning", Int)];

const MESH_GATEWAY: &[Key] = &[key("mode", Text)];

const EXPOSED: &[Key] = &[
    key("listener_port", Int),
    key("path", Text),
    key("local_path_port", Int),
    key("protocol", Text),
    // Consul's client library always sends this field.
    key("parsed_from_check", Bool),
];

const UPSTREAM: &[Key] = &[
    key("config", Anything),
    key("datacenter", Text),
    key("destination_name", Text),
    key("destination_namespace", Text),
    key("destination_partition", Text),
    key("destination_peer", Text),
    key("destination_port", Text),
    key("destination_type", Text),
    key("local_bind_address", Text),
    key("local_bind_port", Int),
    key("local_bind_socket_mode", Text),
    key("local_bind_socket_path", Text),
    key("mesh_gateway", Block(MESH_GATEWAY)),
    not_yet("centrally_configured", "false"),
];

const PROXY: &[Key] = &[
    not_yet("access_logs", "{}"),
    key("config", Anything),
    key("destination_service_id", Text),
    key("destination_service_name", Text),
    key("envoy_extensions", Anything),
    key("expose", Block(&[key("checks", Bool), key("paths", List(&Block(EXPOSED)))])),
    key("local_service_address", Text),
    key("local_service_port", Int),
    key("local_service_ports", Anything),
    key("local_service_socket_path", Text),
    key("mesh_gateway", Block(MESH_GATEWAY)),
    key("mode", Text),
    key("transparent_proxy", Block(&[key("outbound_listener_port", Int), key("dialed_directly", Bool)])),
    key("upstreams", List(&Block(UPSTREAM))),
];

/// The keys that services and their sidecar proxies have in common.
const COMMON: &[Key] = &[
    key("id", Text),
    key("name", Text),
    key("tags", List(&Text)),
    key("address", Text),
    key("port", Int),
    key("meta", Texts),
    key("tagged_addresses", Shape::Blocks(ADDRESS)),
    key("weights", Block(WEIGHTS)),
    key("enable_tag_override", Bool),
    key("token", Text),
    key("kind", Text),
    key("check", Block(CHECK)),
    key("checks", List(&Block(CHECK))),
    key("proxy", Block(PROXY)),
    // These keys are newer than Consul 1.8.
    key("ai", Anything),
    key("locality", Block(&[key("region", Text), key("zone", Text)])),
    key("ports", List(&Block(&[key("name", Text), key("port", Int), key("default", Bool)]))),
    key("socket_path", Text),
    // These keys separate tenants, so they cannot just be ignored.
    not_yet("namespace", "\"default\""),
    not_yet("partition", "\"default\""),
];

const CONNECT: &[Key] = &[key("connect", Block(&[key("native", Bool), key("sidecar_service", Block(SIDECAR))]))];

/// A sidecar cannot have a sidecar. The key is known, so that the error can say this.
const NESTED: &[Key] = &[key("connect", Block(&[key("native", Bool), key("sidecar_service", Block(COMMON))]))];
const SIDECAR: &[Key] = &join::<{ COMMON.len() + NESTED.len() }>(COMMON, NESTED);

/// The keys of a service definition.
pub const SERVICE: &[Key] = &join::<{ COMMON.len() + CONNECT.len() }>(COMMON, CONNECT);

/// Joins two tables into one.
const fn join<const N: usize>(first: &[Key], second: &[Key]) -> [Key; N] {
    let mut all = [first[0]; N];
    let mut at = 0;
    while at < N {
        all[at] = if at < first.len() { first[at] } else { second[at - first.len()] };
        at += 1;
    }
    all
}
