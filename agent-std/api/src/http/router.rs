//! Finds the endpoint of a path and its methods, like Go's mux and Consul's method check (http.md §1, §11).

use std::{borrow::Cow, collections::HashMap, sync::LazyLock};

use agent_base::url;

/// All endpoints. Each is named after its path in `TABLE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Endpoint {
    Root,
    AclAuthMethod,
    AclAuthMethods,
    AclAuthorize,
    AclBindingRule,
    AclBindingRules,
    AclBootstrap,
    AclCheck,
    AclClone,
    AclCreate,
    AclDestroy,
    AclInfo,
    AclList,
    AclLogin,
    AclLogout,
    AclPolicies,
    AclPolicy,
    AclPolicyName,
    AclReplication,
    AclRole,
    AclRoleName,
    AclRoles,
    AclTemplate,
    AclTemplatePreview,
    AclTemplates,
    AclToken,
    AclTokenSelf,
    AclTokens,
    AclTranslate,
    AclTranslateToken,
    AclUpdate,
    AgentCheckDeregister,
    AgentCheckFail,
    AgentCheckPass,
    AgentCheckRegister,
    AgentCheckUpdate,
    AgentCheckWarn,
    AgentChecks,
    AgentConnectAuthorize,
    AgentConnectLeaf,
    AgentConnectRoots,
    AgentForceLeave,
    AgentHealthId,
    AgentHealthName,
    AgentHost,
    AgentJoin,
    AgentLeave,
    AgentMaintenance,
    AgentMembers,
    AgentMetrics,
    AgentMonitor,
    AgentNotifyTest,
    AgentQuery,
    AgentReload,
    AgentSelf,
    AgentService,
    AgentServiceDeregister,
    AgentServiceMaintenance,
    AgentServiceMove,
    AgentServiceRegister,
    AgentServices,
    AgentToken,
    AutopilotConfiguration,
    AutopilotHealth,
    BoardIdentify,
    BoardLogs,
    BoardRemove,
    BoardRestart,
    CatalogConnect,
    CatalogDatacenters,
    CatalogDeregister,
    CatalogGatewayServices,
    CatalogNode,
    CatalogNodeServices,
    CatalogNodes,
    CatalogRegister,
    CatalogService,
    CatalogServices,
    ConfigEntries,
    ConfigEntry,
    ConnectConfiguration,
    ConnectRoots,
    ConnectIntention,
    ConnectIntentionCheck,
    ConnectIntentionExact,
    ConnectIntentionMatch,
    ConnectIntentions,
    CoordinateDatacenters,
    CoordinateNode,
    CoordinateNodes,
    CoordinateUpdate,
    DiscoveryChain,
    EventFire,
    EventList,
    HealthChecks,
    HealthConnect,
    HealthIngress,
    HealthCrashes,
    HealthHistory,
    HealthMetrics,
    HealthNode,
    HealthService,
    HealthState,
    HealthTransitions,
    InternalGatewayServices,
    InternalList,
    InternalNode,
    InternalNodes,
    InternalOverview,
    InternalServices,
    Keyring,
    Kv,
    Queries,
    Query,
    RaftConfiguration,
    RaftPeer,
    RaftTransferLeader,
    SessionCreate,
    SessionDestroy,
    SessionInfo,
    SessionList,
    SessionNode,
    SessionRenew,
    Silences,
    Snapshot,
    StatusLeader,
    StatusPeers,
    Txn,
}

impl Endpoint {
    /// Returns the part of the path that all requests to this endpoint have.
    pub fn path(self) -> &'static str {
        static PATHS: LazyLock<HashMap<Endpoint, &str>> = LazyLock::new(|| {
            let mut paths: Vec<_> = TABLE.iter().map(|&(path, _, endpoint)| (endpoint, path)).collect();
            // If there are two paths, the longer one has the slash before the variable part.
            paths.sort_by_key(|(_, path)| path.len());
            paths.into_iter().collect()
        });
        PATHS.get(&self).copied().unwrap_or("/")
    }

    /// Whether this endpoint is about services and nodes, so that `discovery_max_stale` applies.
    pub fn is_discovery(self) -> bool {
        let path = self.path();
        path.starts_with("/v1/catalog/") || path.starts_with("/v1/health/")
    }

    /// Whether the path ends with the id or the name of a service or check. These can be any text, such as
    /// `http://10.0.0.5:80/api`. Consul redirects all paths with `//`, so it cannot handle such a service here.
    pub fn takes_id(self) -> bool {
        matches!(
            self,
            Endpoint::AgentCheckDeregister
                | Endpoint::AgentCheckFail
                | Endpoint::AgentCheckPass
                | Endpoint::AgentCheckUpdate
                | Endpoint::AgentCheckWarn
                | Endpoint::AgentHealthId
                | Endpoint::AgentHealthName
                | Endpoint::AgentService
                | Endpoint::AgentServiceDeregister
                | Endpoint::AgentServiceMaintenance
                | Endpoint::AgentServiceMove
                | Endpoint::CatalogConnect
                | Endpoint::CatalogGatewayServices
                | Endpoint::CatalogService
                | Endpoint::HealthChecks
                | Endpoint::HealthConnect
                | Endpoint::HealthIngress
                | Endpoint::HealthService
        )
    }

    /// Whether requests to this endpoint are about one namespace. As in Consul, any other than `default` is refused
    /// here, and ignored elsewhere.
    pub fn has_namespace(self) -> bool {
        const FAMILIES: [&str; 19] = [
            "/v1/acl/auth-method",
            "/v1/acl/binding-rule",
            "/v1/acl/login",
            "/v1/acl/policies",
            "/v1/acl/policy",
            "/v1/acl/role",
            "/v1/acl/token",
            "/v1/agent/check",
            "/v1/agent/connect/ca/leaf/",
            "/v1/agent/health/",
            "/v1/agent/service",
            "/v1/catalog/",
            "/v1/config",
            "/v1/connect/intentions",
            "/v1/discovery-chain/",
            "/v1/health/",
            "/v1/internal/ui/",
            "/v1/kv/",
            "/v1/session/",
        ];
        let path = self.path();
        let is_shared = matches!(self, Endpoint::AclTokenSelf | Endpoint::CatalogDatacenters | Endpoint::CatalogNodes);
        !is_shared && FAMILIES.iter().any(|family| path.starts_with(family))
    }

    /// Whether this endpoint is about ACLs. Such endpoints only exist if ACLs are on.
    pub fn is_acl(self) -> bool {
        let path = self.path();
        ["/v1/acl/", "/v1/agent/token/", "/v1/internal/acl/"].iter().any(|family| path.starts_with(family))
    }
}

/// Path, methods, endpoint. A path that ends with a slash also means everything below it.
type Entry = (&'static str, &'static [&'static str], Endpoint);

/// All endpoints, by path.
pub(super) const TABLE: &[Entry] = &[
    ("/v1/acl/auth-method", &["PUT"], Endpoint::AclAuthMethod),
    ("/v1/acl/auth-method/", &["GET", "PUT", "DELETE"], Endpoint::AclAuthMethod),
    ("/v1/acl/auth-methods", &["GET"], Endpoint::AclAuthMethods),
    ("/v1/acl/binding-rule", &["PUT"], Endpoint::AclBindingRule),
    ("/v1/acl/binding-rule/", &["GET", "PUT", "DELETE"], Endpoint::AclBindingRule),
    ("/v1/acl/binding-rules", &["GET"], Endpoint::AclBindingRules),
    ("/v1/acl/bootstrap", &["PUT"], Endpoint::AclBootstrap),
    ("/v1/acl/check", &["GET"], Endpoint::AclCheck),
    ("/v1/acl/clone/", &["PUT"], Endpoint::AclClone),
    ("/v1/acl/create", &["PUT"], Endpoint::AclCreate),
    ("/v1/acl/destroy/", &["PUT"], Endpoint::AclDestroy),
    ("/v1/acl/info/", &["GET"], Endpoint::AclInfo),
    ("/v1/acl/list", &["GET"], Endpoint::AclList),
    ("/v1/acl/login", &["POST"], Endpoint::AclLogin),
    ("/v1/acl/logout", &["POST"], Endpoint::AclLogout),
    ("/v1/acl/policies", &["GET"], Endpoint::AclPolicies),
    ("/v1/acl/policy", &["PUT"], Endpoint::AclPolicy),
    ("/v1/acl/policy/", &["GET", "PUT", "DELETE"], Endpoint::AclPolicy),
    ("/v1/acl/policy/name/", &["GET"], Endpoint::AclPolicyName),
    ("/v1/acl/replication", &["GET"], Endpoint::AclReplication),
    ("/v1/acl/role", &["PUT"], Endpoint::AclRole),
    ("/v1/acl/role/", &["GET", "PUT", "DELETE"], Endpoint::AclRole),
    ("/v1/acl/role/name/", &["GET"], Endpoint::AclRoleName),
    ("/v1/acl/roles", &["GET"], Endpoint::AclRoles),
    ("/v1/acl/rules/translate", &["POST"], Endpoint::AclTranslate),
    ("/v1/acl/rules/translate/", &["GET"], Endpoint::AclTranslateToken),
    ("/v1/acl/templated-policies", &["GET"], Endpoint::AclTemplates),
    ("/v1/acl/templated-policy/name/", &["GET"], Endpoint::AclTemplate),
    ("/v1/acl/templated-policy/preview/", &["POST"], Endpoint::AclTemplatePreview),
    ("/v1/acl/token", &["PUT"], Endpoint::AclToken),
    ("/v1/acl/token/", &["GET", "PUT", "DELETE"], Endpoint::AclToken),
    ("/v1/acl/token/self", &["GET"], Endpoint::AclTokenSelf),
    ("/v1/acl/tokens", &["GET"], Endpoint::AclTokens),
    ("/v1/acl/update", &["PUT"], Endpoint::AclUpdate),
    ("/v1/agent/check/deregister/", &["PUT"], Endpoint::AgentCheckDeregister),
    ("/v1/agent/check/fail/", &["PUT"], Endpoint::AgentCheckFail),
    ("/v1/agent/check/pass/", &["PUT"], Endpoint::AgentCheckPass),
    ("/v1/agent/check/register", &["PUT"], Endpoint::AgentCheckRegister),
    ("/v1/agent/check/update/", &["PUT"], Endpoint::AgentCheckUpdate),
    ("/v1/agent/check/warn/", &["PUT"], Endpoint::AgentCheckWarn),
    ("/v1/agent/checks", &["GET"], Endpoint::AgentChecks),
    ("/v1/agent/connect/authorize", &["POST"], Endpoint::AgentConnectAuthorize),
    ("/v1/agent/connect/ca/leaf/", &["GET"], Endpoint::AgentConnectLeaf),
    ("/v1/agent/connect/ca/roots", &["GET"], Endpoint::AgentConnectRoots),
    ("/v1/agent/force-leave/", &["PUT"], Endpoint::AgentForceLeave),
    ("/v1/agent/health/service/id/", &["GET"], Endpoint::AgentHealthId),
    ("/v1/agent/health/service/name/", &["GET"], Endpoint::AgentHealthName),
    ("/v1/agent/host", &["GET"], Endpoint::AgentHost),
    ("/v1/agent/join/", &["PUT"], Endpoint::AgentJoin),
    ("/v1/agent/leave", &["PUT"], Endpoint::AgentLeave),
    ("/v1/agent/maintenance", &["PUT"], Endpoint::AgentMaintenance),
    ("/v1/agent/members", &["GET"], Endpoint::AgentMembers),
    ("/v1/agent/metrics", &["GET"], Endpoint::AgentMetrics),
    ("/v1/agent/monitor", &["GET"], Endpoint::AgentMonitor),
    ("/v1/agent/notify/test", &["PUT"], Endpoint::AgentNotifyTest),
    ("/v1/agent/query/", &["PUT"], Endpoint::AgentQuery),
    ("/v1/agent/reload", &["PUT"], Endpoint::AgentReload),
    ("/v1/agent/self", &["GET"], Endpoint::AgentSelf),
    ("/v1/agent/service/", &["GET"], Endpoint::AgentService),
    ("/v1/agent/service/deregister/", &["PUT"], Endpoint::AgentServiceDeregister),
    ("/v1/agent/service/maintenance/", &["PUT"], Endpoint::AgentServiceMaintenance),
    ("/v1/agent/service/move/", &["PUT"], Endpoint::AgentServiceMove),
    ("/v1/agent/service/register", &["PUT"], Endpoint::AgentServiceRegister),
    ("/v1/agent/services", &["GET"], Endpoint::AgentServices),
    ("/v1/agent/token/", &["PUT"], Endpoint::AgentToken),
    ("/v1/catalog/connect/", &["GET"], Endpoint::CatalogConnect),
    ("/v1/catalog/datacenters", &["GET"], Endpoint::CatalogDatacenters),
    ("/v1/catalog/deregister", &["PUT"], Endpoint::CatalogDeregister),
    ("/v1/catalog/gateway-services/", &["GET"], Endpoint::CatalogGatewayServices),
    ("/v1/catalog/node-services/", &["GET"], Endpoint::CatalogNodeServices),
    ("/v1/catalog/node/", &["GET"], Endpoint::CatalogNode),
    ("/v1/catalog/nodes", &["GET"], Endpoint::CatalogNodes),
    ("/v1/catalog/register", &["PUT"], Endpoint::CatalogRegister),
    ("/v1/catalog/service/", &["GET"], Endpoint::CatalogService),
    ("/v1/catalog/services", &["GET"], Endpoint::CatalogServices),
    ("/v1/config", &["PUT"], Endpoint::ConfigEntry),
    ("/v1/config/", &["GET", "DELETE"], Endpoint::ConfigEntries),
    ("/v1/connect/ca/configuration", &["GET", "PUT"], Endpoint::ConnectConfiguration),
    ("/v1/connect/ca/roots", &["GET"], Endpoint::ConnectRoots),
    ("/v1/connect/intentions", &["GET", "POST"], Endpoint::ConnectIntentions),
    ("/v1/connect/intentions/", &["GET", "PUT", "DELETE"], Endpoint::ConnectIntention),
    ("/v1/connect/intentions/check", &["GET"], Endpoint::ConnectIntentionCheck),
    ("/v1/connect/intentions/exact", &["GET", "PUT", "DELETE"], Endpoint::ConnectIntentionExact),
    ("/v1/connect/intentions/match", &["GET"], Endpoint::ConnectIntentionMatch),
    ("/v1/coordinate/datacenters", &["GET"], Endpoint::CoordinateDatacenters),
    ("/v1/coordinate/node/", &["GET"], Endpoint::CoordinateNode),
    ("/v1/coordinate/nodes", &["GET"], Endpoint::CoordinateNodes),
    ("/v1/coordinate/update", &["PUT"], Endpoint::CoordinateUpdate),
    ("/v1/discovery-chain/", &["GET", "POST"], Endpoint::DiscoveryChain),
    ("/v1/event/fire/", &["PUT"], Endpoint::EventFire),
    ("/v1/event/list", &["GET"], Endpoint::EventList),
    ("/v1/health/checks/", &["GET"], Endpoint::HealthChecks),
    ("/v1/health/connect/", &["GET"], Endpoint::HealthConnect),
    ("/v1/health/crashes", &["GET"], Endpoint::HealthCrashes),
    ("/v1/health/history", &["GET"], Endpoint::HealthHistory),
    ("/v1/health/ingress/", &["GET"], Endpoint::HealthIngress),
    ("/v1/health/metrics", &["GET"], Endpoint::HealthMetrics),
    ("/v1/health/node/", &["GET"], Endpoint::HealthNode),
    ("/v1/health/service/", &["GET"], Endpoint::HealthService),
    ("/v1/health/state/", &["GET"], Endpoint::HealthState),
    ("/v1/health/transitions", &["GET"], Endpoint::HealthTransitions),
    ("/v1/internal/acl/authorize", &["POST"], Endpoint::AclAuthorize),
    ("/v1/internal/ui/gateway-services-nodes/", &["GET"], Endpoint::InternalGatewayServices),
    ("/v1/internal/ui/list/", &["GET"], Endpoint::InternalList),
    ("/v1/internal/ui/node/", &["GET"], Endpoint::InternalNode),
    ("/v1/internal/ui/nodes", &["GET"], Endpoint::InternalNodes),
    ("/v1/internal/ui/overview", &["GET"], Endpoint::InternalOverview),
    ("/v1/internal/ui/services", &["GET"], Endpoint::InternalServices),
    ("/v1/kv/", &["GET", "PUT", "DELETE"], Endpoint::Kv),
    ("/v1/operator/autopilot/configuration", &["GET", "PUT"], Endpoint::AutopilotConfiguration),
    ("/v1/operator/autopilot/health", &["GET"], Endpoint::AutopilotHealth),
    ("/v1/operator/board/identify/", &["PUT"], Endpoint::BoardIdentify),
    ("/v1/operator/board/logs/", &["GET"], Endpoint::BoardLogs),
    ("/v1/operator/board/remove/", &["PUT"], Endpoint::BoardRemove),
    ("/v1/operator/board/restart/", &["PUT"], Endpoint::BoardRestart),
    ("/v1/operator/keyring", &["GET", "POST", "PUT", "DELETE"], Endpoint::Keyring),
    ("/v1/operator/raft/configuration", &["GET"], Endpoint::RaftConfiguration),
    ("/v1/operator/raft/peer", &["DELETE"], Endpoint::RaftPeer),
    ("/v1/operator/raft/transfer-leader", &["POST"], Endpoint::RaftTransferLeader),
    ("/v1/operator/silences", &["GET", "PUT", "DELETE"], Endpoint::Silences),
    ("/v1/query", &["GET", "POST"], Endpoint::Queries),
    ("/v1/query/", &["GET", "PUT", "DELETE"], Endpoint::Query),
    ("/v1/session/create", &["PUT"], Endpoint::SessionCreate),
    ("/v1/session/destroy/", &["PUT"], Endpoint::SessionDestroy),
    ("/v1/session/info/", &["GET"], Endpoint::SessionInfo),
    ("/v1/session/list", &["GET"], Endpoint::SessionList),
    ("/v1/session/node/", &["GET"], Endpoint::SessionNode),
    ("/v1/session/renew/", &["PUT"], Endpoint::SessionRenew),
    ("/v1/snapshot", &["GET", "PUT"], Endpoint::Snapshot),
    ("/v1/status/leader", &["GET"], Endpoint::StatusLeader),
    ("/v1/status/peers", &["GET"], Endpoint::StatusPeers),
    ("/v1/txn", &["PUT"], Endpoint::Txn),
];

/// Consul's endpoints that we do not have yet. Requests to them are refused with an error that names the path.
const MISSING: &[&str] = &["/v1/internal/", "/v1/operator/"];

/// The endpoints of Go's profiler, which is always off here.
const PROFILER: &str = "/debug/pprof/";

/// Where a request goes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Route {
    /// The request is for an endpoint.
    Found {
        /// The endpoint.
        endpoint: Endpoint,
        /// The methods of the endpoint.
        methods: &'static [&'static str],
        /// The decoded part of the path after the prefix.
        rest: String,
    },
    /// The client is redirected to this encoded path.
    Redirect(String),
    /// Consul has this endpoint, but we do not.
    Missing,
    /// The endpoint needs a feature that is off. The answer has this status and text.
    Off(u16, &'static str),
    /// There is no such endpoint.
    Unknown,
    /// The path contains unprintable characters or an invalid escape.
    Bad,
}

/// Finds the endpoint of a path. `raw` is the path as it was received.
pub fn route(raw: &str, allow_unprintable: bool) -> Route {
    let Ok(path) = url::unescape(raw, false) else { return Route::Bad };
    if !allow_unprintable && path.chars().any(|c| c.is_control() || c == '\u{fffd}') {
        return Route::Bad;
    }
    let best = longest(&path);
    let cleaned = clean(&path);
    // An id may be a URL, in which slashes and dots have a meaning.
    if cleaned != path && !best.is_some_and(|(.., endpoint)| endpoint.takes_id()) {
        return Route::Redirect(url::escape_path(&cleaned));
    }
    if path == "/" {
        return Route::Found { endpoint: Endpoint::Root, methods: &["GET"], rest: String::new() };
    }
    match best {
        Some(&(known, methods, endpoint)) => Route::Found { endpoint, methods, rest: path[known.len()..].to_owned() },
        None if TABLE.iter().any(|(known, ..)| known.strip_suffix('/') == Some(&path)) => {
            Route::Redirect(url::escape_path(&format!("{path}/")))
        }
        // This is the answer of a Consul agent without `enable_debug`.
        None if path.starts_with(PROFILER) => Route::Off(401, "ACL support disabled"),
        None if MISSING.iter().any(|known| path.starts_with(known)) => Route::Missing,
        None => Route::Unknown,
    }
}

/// Returns the entry for the longest known prefix of a path: `service/register` before `service/`.
fn longest(path: &str) -> Option<&'static Entry> {
    /// No known path has more slashes.
    const SLASHES: usize = 8;
    static KNOWN: LazyLock<HashMap<&str, &Entry>> =
        LazyLock::new(|| TABLE.iter().map(|entry| (entry.0, entry)).collect());
    let end = path.match_indices('/').nth(SLASHES - 1).map_or(path.len(), |(at, _)| at + 1);
    let prefixes = path[..end].rmatch_indices('/').map(|(at, _)| &path[..=at]);
    std::iter::once(path).chain(prefixes).find_map(|prefix| KNOWN.get(prefix).copied())
}

/// Removes `//`, `.` and `..` like Go's `path.Clean`, but preserves a final slash.
fn clean(path: &str) -> Cow<'_, str> {
    let is_clean = |part: &str| !matches!(part, "" | "." | "..");
    if path.strip_prefix('/').is_some_and(|path| path.strip_suffix('/').unwrap_or(path).split('/').all(is_clean)) {
        return path.into();
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    let mut cleaned = format!("/{}", parts.join("/"));
    if cleaned != "/" && path.ends_with('/') {
        cleaned.push('/');
    }
    cleaned.into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn found(path: &str) -> (Endpoint, String) {
        match route(path, false) {
            Route::Found { endpoint, rest, .. } => (endpoint, rest),
            other => panic!("{path}: {other:?}"),
        }
    }

    #[test]
    fn the_longest_prefix_wins() {
        assert_eq!(found("/v1/agent/service/register"), (Endpoint::AgentServiceRegister, String::new()));
        assert_eq!(found("/v1/agent/service/web"), (Endpoint::AgentService, "web".into()));
        assert_eq!(found("/v1/agent/service/deregister/web"), (Endpoint::AgentServiceDeregister, "web".into()));
        assert_eq!(found("/v1/kv/"), (Endpoint::Kv, String::new()));
        assert_eq!(found("/v1/kv/a%2Fb%20c/d"), (Endpoint::Kv, "a/b c/d".into()));
        assert_eq!(found("/"), (Endpoint::Root, String::new()));
    }

    #[test]
    fn ids_may_contain_any_text() {
        let id = "http://10.0.0.5:80/a/../b/";
        for (path, endpoint) in [
            ("/v1/agent/service/deregister/", Endpoint::AgentServiceDeregister),
            ("/v1/agent/check/pass/", Endpoint::AgentCheckPass),
            ("/v1/agent/service/", Endpoint::AgentService),
            ("/v1/health/service/", Endpoint::HealthService),
        ] {
            assert_eq!(found(&format!("{path}{id}")), (endpoint, id.to_owned()));
        }
        assert_eq!(found("/v1/agent/check/warn/http:%2F%2Fx"), (Endpoint::AgentCheckWarn, "http://x".into()));
    }

    #[test]
    fn redirects() {
        for (path, to) in [
            ("/v1/kv", "/v1/kv/"),
            ("//v1/kv", "/v1/kv"),
            ("/v1/./kv/a", "/v1/kv/a"),
            ("/v1/x/../kv/a/", "/v1/kv/a/"),
            ("/v1/catalog/service", "/v1/catalog/service/"),
            ("/v1/kv/a//b", "/v1/kv/a/b"),
        ] {
            assert_eq!(route(path, false), Route::Redirect(to.to_owned()), "{path}");
        }
    }

    #[test]
    fn refusals() {
        assert_eq!(route("/nope", false), Route::Unknown);
        assert_eq!(route("/v1/kvx", false), Route::Unknown);
        assert_eq!(route("/v1/agent/selfish", false), Route::Unknown);
        assert_eq!(route("/v1/operator/area", false), Route::Missing);
        assert_eq!(route("/v1/acl/nope", false), Route::Unknown);
        assert!(found("/v1/acl/token/x/clone").0.is_acl() && !found("/v1/agent/self").0.is_acl());
        assert_eq!(route("/debug/pprof/heap", false), Route::Off(401, "ACL support disabled"));
        assert_eq!(route("/v1/kv/%01", false), Route::Bad);
        assert!(matches!(route("/v1/kv/%01", true), Route::Found { .. }));
        assert_eq!(route("/v1/kv/%zz", true), Route::Bad);
    }

    proptest! {
        /// There are at most two redirects: to the cleaned path, and to the path with its final slash.
        #[test]
        fn redirects_end(path in "(/|/v1/kv|/v1|[.]{1,2}|a|//|%2[fF]|%2e){0,8}") {
            let mut path = format!("/{path}");
            for _ in 0..3 {
                match route(&path, false) {
                    Route::Redirect(to) => path = to,
                    _ => return Ok(()),
                }
            }
            prop_assert!(false, "still redirecting: {}", path);
        }

        #[test]
        fn no_path_causes_a_panic(path in "[/%.a-f0-9]{0,30}|.{0,20}") {
            let _ = route(&path, false);
        }
    }
}
