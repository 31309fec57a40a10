//! The kinds of entries in Consul 1.8.7 and that for intentions, and their fields in the order in which Consul's JSON shows them.
//!
//! Fields of later versions are only listed if Consul returns them while they are empty. Terraform's provider crashes
//! without some of them, and plans a change without others.

use Shape::{Block, Blocks, Bool, Count, Float, Free, Int, List, Pointer, Span, Text, Texts};

/// The type of a field.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// A text.
    Text,
    /// true or false.
    Bool,
    /// A whole number.
    Int,
    /// An unsigned whole number of 32 bits.
    Count,
    /// Any number.
    Float,
    /// A duration in nanoseconds. JSON shows it as text.
    Span,
    /// A map of texts.
    Texts,
    /// A list.
    List(&'static Shape),
    /// A block with named fields. It is always shown, even if none of them is set.
    Block(&'static [Field]),
    /// An optional block with named fields. A missing block and `{}` are different.
    Pointer(&'static [Field]),
    /// A map of blocks.
    Blocks(&'static [Field]),
    /// Any value that the user wrote, for the settings of a proxy.
    Free,
}

/// One field.
#[derive(Clone, Copy, Debug)]
pub struct Field {
    /// Name in Go's spelling. Users may write it in any case, and with underscores.
    pub name: &'static str,
    /// Type of the value.
    pub shape: Shape,
    /// Whether the field is shown even if it is zero.
    pub always: bool,
    /// Whether the field may have a value that is not empty.
    pub is_supported: bool,
}

const fn shown(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, always: true, is_supported: true }
}

const fn field(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, always: false, is_supported: true }
}

const fn only_empty(name: &'static str, shape: Shape) -> Field {
    Field { name, shape, always: false, is_supported: false }
}

/// An unsupported block that is returned as `{}` if it was written.
const fn empty_pointer(name: &'static str) -> Field {
    only_empty(name, Pointer(&[]))
}

const KIND: Field = shown("Kind", Text);
const NAME: Field = shown("Name", Text);
const META: Field = field("Meta", Texts);
const CREATE_INDEX: Field = shown("CreateIndex", Int);
const MODIFY_INDEX: Field = shown("ModifyIndex", Int);
const SERVICE: Field = field("Service", Text);
const SERVICE_SUBSET: Field = field("ServiceSubset", Text);
const NAMESPACE: Field = field("Namespace", Text);

const DEFAULT_PARTITION: Field = only_empty("Partition", Text);
const TRANSPARENT_PROXY: Field = only_empty("TransparentProxy", Block(&[]));
const REQUEST_HEADERS: Field = empty_pointer("RequestHeaders");
const RESPONSE_HEADERS: Field = empty_pointer("ResponseHeaders");
const PRIORITIZE_BY_LOCALITY: Field = empty_pointer("PrioritizeByLocality");

const MESH_GATEWAY: Field = field("MeshGateway", Block(&[field("Mode", Text)]));
const EXPOSE: Field = field("Expose", Block(&[field("Checks", Bool), field("Paths", List(&Block(PATH)))]));
const PATH: &[Field] = &[
    field("ListenerPort", Int),
    field("Path", Text),
    field("LocalPathPort", Int),
    field("Protocol", Text),
    shown("ParsedFromCheck", Bool),
];

const SERVICE_DEFAULTS: &[Field] = &[
    KIND,
    NAME,
    shown("Protocol", Text),
    TRANSPARENT_PROXY,
    MESH_GATEWAY,
    EXPOSE,
    field("ExternalSNI", Text),
    empty_pointer("UpstreamConfig"),
    empty_pointer("RateLimits"),
    META,
    CREATE_INDEX,
    MODIFY_INDEX,
];

const PROXY_DEFAULTS: &[Field] = &[
    KIND,
    NAME,
    shown("Config", Free),
    TRANSPARENT_PROXY,
    MESH_GATEWAY,
    EXPOSE,
    only_empty("AccessLogs", Block(&[])),
    empty_pointer("FailoverPolicy"),
    PRIORITIZE_BY_LOCALITY,
    META,
    CREATE_INDEX,
    MODIFY_INDEX,
];

const SERVICE_ROUTER: &[Field] = &[KIND, NAME, shown("Routes", List(&Block(ROUTE))), META, CREATE_INDEX, MODIFY_INDEX];
const ROUTE: &[Field] =
    &[field("Match", Pointer(&[field("HTTP", Pointer(HTTP_MATCH))])), field("Destination", Pointer(DESTINATION))];
const HTTP_MATCH: &[Field] = &[
    field("PathExact", Text),
    field("PathPrefix", Text),
    field("PathRegex", Text),
    field("Header", List(&Block(HEADER))),
    field("QueryParam", List(&Block(QUERY_PARAM))),
    field("Methods", List(&Text)),
];
const HEADER: &[Field] = &[
    NAME,
    field("Present", Bool),
    field("Exact", Text),
    field("Prefix", Text),
    field("Suffix", Text),
    field("Regex", Text),
    field("Invert", Bool),
];
const QUERY_PARAM: &[Field] = &[NAME, field("Present", Bool), field("Exact", Text), field("Regex", Text)];
const DESTINATION: &[Field] = &[
    field("RequestTimeout", Span),
    SERVICE,
    SERVICE_SUBSET,
    NAMESPACE,
    DEFAULT_PARTITION,
    field("PrefixRewrite", Text),
    field("NumRetries", Count),
    field("RetryOnConnectFailure", Bool),
    field("RetryOnStatusCodes", List(&Count)),
    REQUEST_HEADERS,
    RESPONSE_HEADERS,
];

const SERVICE_SPLITTER: &[Field] =
    &[KIND, NAME, shown("Splits", List(&Block(SPLIT))), META, CREATE_INDEX, MODIFY_INDEX];
const SPLIT: &[Field] =
    &[shown("Weight", Float), SERVICE, SERVICE_SUBSET, NAMESPACE, DEFAULT_PARTITION, REQUEST_HEADERS, RESPONSE_HEADERS];

const SERVICE_RESOLVER: &[Field] = &[
    field("ConnectTimeout", Span),
    KIND,
    NAME,
    field("DefaultSubset", Text),
    field("Subsets", Blocks(&[field("Filter", Text), field("OnlyPassing", Bool)])),
    field("Redirect", Pointer(&[SERVICE, SERVICE_SUBSET, NAMESPACE, DEFAULT_PARTITION, field("Datacenter", Text)])),
    field(
        "Failover",
        Blocks(&[SERVICE, SERVICE_SUBSET, NAMESPACE, field("Datacenters", List(&Text)), empty_pointer("Policy")]),
    ),
    PRIORITIZE_BY_LOCALITY,
    empty_pointer("LoadBalancer"),
    META,
    CREATE_INDEX,
    MODIFY_INDEX,
];

const INGRESS_GATEWAY: &[Field] = &[
    KIND,
    NAME,
    field("TLS", Block(&[shown("Enabled", Bool)])),
    shown("Listeners", List(&Block(LISTENER))),
    empty_pointer("Defaults"),
    META,
    CREATE_INDEX,
    MODIFY_INDEX,
];
const LISTENER: &[Field] = &[
    shown("Port", Int),
    shown("Protocol", Text),
    only_empty("TLS", Pointer(&[shown("Enabled", Bool)])),
    shown("Services", List(&Block(INGRESS_SERVICE))),
];
const INGRESS_SERVICE: &[Field] =
    &[NAME, shown("Hosts", List(&Text)), empty_pointer("TLS"), REQUEST_HEADERS, RESPONSE_HEADERS, META];

const TERMINATING_GATEWAY: &[Field] =
    &[KIND, NAME, shown("Services", List(&Block(LINKED_SERVICE))), META, CREATE_INDEX, MODIFY_INDEX];
const LINKED_SERVICE: &[Field] =
    &[field("Name", Text), field("CAFile", Text), field("CertFile", Text), field("KeyFile", Text), field("SNI", Text)];

const PARTITION: Field = field("Partition", Text);
const SERVICE_INTENTIONS: &[Field] = &[
    KIND,
    NAME,
    PARTITION,
    NAMESPACE,
    shown("Sources", List(&Block(SOURCE))),
    field("JWT", Free),
    META,
    CREATE_INDEX,
    MODIFY_INDEX,
];
const SOURCE: &[Field] = &[
    NAME,
    field("Peer", Text),
    PARTITION,
    NAMESPACE,
    field("SamenessGroup", Text),
    field("Action", Text),
    field("Permissions", List(&Free)),
    field("Precedence", Int),
    field("Type", Text),
    field("Description", Text),
    field("LegacyID", Text),
    field("LegacyMeta", Texts),
    field("LegacyCreateTime", Text),
    field("LegacyUpdateTime", Text),
];

/// Returns the fields of a kind, or `None` if that kind is unknown.
pub fn fields(kind: &str) -> Option<&'static [Field]> {
    Some(match kind {
        "service-defaults" => SERVICE_DEFAULTS,
        "proxy-defaults" => PROXY_DEFAULTS,
        "service-router" => SERVICE_ROUTER,
        "service-splitter" => SERVICE_SPLITTER,
        "service-resolver" => SERVICE_RESOLVER,
        "ingress-gateway" => INGRESS_GATEWAY,
        "terminating-gateway" => TERMINATING_GATEWAY,
        "service-intentions" => SERVICE_INTENTIONS,
        _ => return None,
    })
}
