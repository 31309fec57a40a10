//! Look-ups by RPC, for names that this agent does not know itself (rpc.md §10, point 6).

use std::{hash::Hash, net::IpAddr, sync::Arc, time::Duration};

use agent_base::{
    error_kind::ErrorKind,
    go_duration, log_seldom,
    metrics::{
        Count,
        by_service::{HEALTH, SameRead},
    },
    model::{
        CRITICAL, CheckServiceNode, CheckServiceNodesReply, DcRequest, Node, NodeRequest, NodeServicesReply,
        NodesReply, PASSING, QueryExecuteReply, QueryExecuteRequest, QueryMeta, QueryOptions, QuerySource,
        ServiceNodesReply, ServiceRequest, Weights,
    },
    site,
};
use agent_core::{
    checks::Health,
    dns::{Kind, Lookup},
};
use agent_rpc::{CatalogPart, Rpc, RpcError};
use serde::{Serialize, de::DeserializeOwned};

use super::{Failed, HostAddress, LookUp, Row, Source};
use crate::recent::Recent;

/// Maximum age of an answer that is used again. A server compares the index of the catalog first, so that each change
/// is visible to the next question. Only settings can change without it, and tokens can expire.
const MAX_AGE: Duration = Duration::from_secs(1);
/// Maximum age of an answer whose index this agent does not know. Consul's clients may get answers from a server that
/// is much further behind.
const MAX_AGE_WITHOUT_INDEX: Duration = Duration::from_millis(500);
/// Limit of the rows and names that are kept, some 10 MB.
const MAX_ROWS: usize = 32_768;
/// Answers are only used again if `max_stale` is at least this long.
const MIN_STALE: Duration = Duration::from_secs(5);

/// Name of the service that the servers register for themselves.
pub(super) const SERVERS: &str = "consul";

/// Answers everything with an RPC to a server. On a server, the local dispatcher takes the call.
pub struct RpcSource {
    rpc: Rpc,
    options: LookupOptions,
    token: Option<CurrentToken>,
    recent: Recent<Asked, CountedRows>,
}

/// A look-up whose answer may be used again.
#[derive(Debug)]
struct Asked {
    lookup: Lookup,
    condition: Condition,
}

/// The answer of a look-up, and what counts it.
#[derive(Clone, Debug)]
struct CountedRows {
    rows: Option<Arc<[Row]>>,
    counters: Option<SameRead>,
}

/// What must be the same when an answer is used again.
#[derive(Debug, PartialEq, Eq)]
struct Condition {
    /// The token with which the names are read.
    token: String,
    /// Index of the part of the catalog that was read. `None` if this agent does not have the catalog.
    index: Option<u64>,
}

/// The part of a look-up by which its answer is found.
fn hashed(lookup: &Lookup) -> impl Hash + use<'_> {
    (lookup.name(), lookup.tag(), lookup.datacenter(), lookup.site())
}

/// Returns the current ACL token.
pub type CurrentToken = Arc<dyn Fn() -> String + Send + Sync>;

/// How look-ups are made (Consul `dns_config`).
#[derive(Clone, Debug)]
pub struct LookupOptions {
    /// Our datacenter, which is asked if the name contains none.
    pub datacenter: String,
    /// Our node name and segment, for prepared queries that sort by distance.
    pub agent: QuerySource,
    /// ACL token. If it is empty, the anonymous token is used.
    pub token: String,
    /// Let any server answer, not only the leader. The default is `true`, as in Consul.
    pub allow_stale: bool,
    /// Ask the leader if another server's answer is older than this. The default is 87,600 h, as in Consul.
    pub max_stale: Duration,
}

impl LookupOptions {
    /// Consul's defaults.
    pub fn new(datacenter: &str) -> Self {
        LookupOptions {
            datacenter: datacenter.into(),
            agent: QuerySource { datacenter: datacenter.into(), ..QuerySource::default() },
            token: String::new(),
            allow_stale: true,
            max_stale: Duration::from_secs(87_600 * 3600),
        }
    }
}

impl Source for RpcSource {
    fn recent(&self, lookup: &Lookup) -> Option<Option<Arc<[Row]>>> {
        let condition = self.condition(lookup)?;
        let is_same = |known: &Asked| known.lookup == *lookup && known.condition == condition;
        let CountedRows { rows, counters } = self.recent.get(hashed(lookup), is_same)?;
        if condition.index.is_some() {
            // Servers count what they read, and this agent is one.
            Count::RpcQuery.one();
            counters.iter().for_each(SameRead::count);
        }
        Some(rows)
    }

    fn look_up<'a>(&'a self, lookup: &'a Lookup, asker: IpAddr) -> LookUp<'a> {
        Box::pin(async move {
            let condition = self.condition(lookup);
            match self.rows(lookup, asker).await {
                Ok(rows) => {
                    let rows = rows.map(Arc::from);
                    if let Some(condition) = condition {
                        self.keep(lookup, condition, &rows);
                    }
                    Ok(rows)
                }
                Err(error) if is_unknown(&error) => Ok(None),
                Err(error) => {
                    // Any client can cause this with each question.
                    log_seldom!(warn, "dns: looking up {:?} {}: {error}", lookup.kind(), lookup.name());
                    Err(if error.is_denied() { Failed::Refused } else { Failed::Unanswered })
                }
            }
        })
    }
}

/// Whether the error means "no such name".
fn is_unknown(error: &RpcError) -> bool {
    matches!(error.kind(), ErrorKind::UnknownQuery | ErrorKind::NoDatacenter)
}

impl RpcSource {
    /// Creates a source that makes its look-ups through `rpc`.
    pub fn new(rpc: Rpc, options: LookupOptions) -> Self {
        RpcSource { rpc, options, token: None, recent: Recent::new(MAX_ROWS) }
    }

    /// Uses a token that may change, instead of the one in the options.
    #[must_use]
    pub fn with_token(self, current: CurrentToken) -> Self {
        RpcSource { token: Some(current), ..self }
    }

    fn keep(&self, lookup: &Lookup, condition: Condition, rows: &Option<Arc<[Row]>>) {
        let max_age = match condition.index {
            Some(_) => MAX_AGE,
            // A name that is missing may exist in a moment, and a client would not know.
            None if rows.is_none() => return,
            None => MAX_AGE_WITHOUT_INDEX,
        };
        let size = 1 + rows.as_ref().map_or(0, |rows| rows.len());
        let counters = (condition.index.is_some() && lookup.kind() == Kind::Service).then(|| {
            let tags: Vec<String> = Some(lookup.tag().to_owned()).filter(|tag| !tag.is_empty()).into_iter().collect();
            SameRead::new(&HEALTH, lookup.name(), &tags, rows.is_some())
        });
        let asked = Asked { lookup: lookup.clone(), condition };
        self.recent.put(hashed(lookup), asked, CountedRows { rows: rows.clone(), counters }, size, max_age);
    }

    /// Returns the token with which names are looked up now.
    pub fn token(&self) -> String {
        self.token.as_ref().map_or_else(|| self.options.token.clone(), |current| current())
    }

    /// Returns when the answer of this look-up can be used again, or `None` if it never can.
    fn condition(&self, lookup: &Lookup) -> Option<Condition> {
        let part = match lookup.kind() {
            Kind::Service => CatalogPart::Service(lookup.name()),
            Kind::Servers => CatalogPart::Service(SERVERS),
            Kind::Node => CatalogPart::Nodes,
            // The answer depends on who asks, or is rarely needed twice.
            Kind::Query | Kind::Reverse | Kind::Connect | Kind::Ingress | Kind::Host => return None,
        };
        let is_own = ["", &self.options.datacenter].contains(&lookup.datacenter());
        let index = if is_own { self.rpc.catalog_index(part) } else { None };
        (self.options.allow_stale && self.options.max_stale >= MIN_STALE)
            .then(|| Condition { token: self.token(), index })
    }

    async fn rows(&self, lookup: &Lookup, asker: IpAddr) -> Result<Option<Vec<Row>>, RpcError> {
        let datacenter = match lookup.datacenter() {
            "" => self.options.datacenter.clone(),
            named => named.into(),
        };
        match lookup.kind() {
            Kind::Node => self.node(datacenter, lookup.name()).await,
            // Recursors resolve these.
            Kind::Host => Ok(None),
            Kind::Query => self.query(datacenter, lookup.name(), asker).await,
            Kind::Servers => self.service(self.request(self.options.datacenter.clone(), SERVERS)).await,
            Kind::Reverse => match lookup.address() {
                Some(address) => self.reverse(address).await,
                None => Ok(None),
            },
            Kind::Service => {
                let tags = (!lookup.tag().is_empty()).then(|| vec![lookup.tag().to_string()]);
                let tag_filter = tags.is_some();
                let request = self.request(datacenter, lookup.name());
                let site = lookup.site().to_owned();
                self.service(ServiceRequest { service_tags: tags, tag_filter, site, ..request }).await
            }
            Kind::Connect => {
                let request = self.request(datacenter, lookup.name());
                self.service(ServiceRequest { connect: true, ..request }).await
            }
            Kind::Ingress => {
                let request = self.request(datacenter, lookup.name());
                self.service(ServiceRequest { ingress: true, ..request }).await
            }
        }
    }

    fn request(&self, datacenter: String, service: &str) -> ServiceRequest {
        ServiceRequest { datacenter, service_name: service.into(), ..ServiceRequest::default() }
    }

    async fn node(&self, datacenter: String, node: &str) -> Result<Option<Vec<Row>>, RpcError> {
        let request = |options| NodeRequest { datacenter: datacenter.clone(), node: node.into(), options };
        let reply: NodeServicesReply =
            self.read("Catalog.NodeServices", request, |reply: &NodeServicesReply| &reply.meta).await?;
        let node = reply.node_services.and_then(|known| known.node);
        let Some(node) = node else { return Ok(None) };
        let other = other_family(&node);
        Ok(Some(both_families(node_row(node), other).collect()))
    }

    async fn service(&self, request: ServiceRequest) -> Result<Option<Vec<Row>>, RpcError> {
        let wanted = &request.site;
        let request = |options| ServiceRequest { options, brief: true, ..request.clone() };
        let reply: CheckServiceNodesReply =
            self.read("Health.ServiceNodes", request, |reply: &CheckServiceNodesReply| &reply.meta).await?;
        let mut instances = reply.nodes.unwrap_or_default();
        // Older servers and Consul's send those of all sites.
        instances.retain(|instance| site::is_selected(instance.node.meta.as_ref(), wanted));
        let rows: Vec<_> = instances.into_iter().flat_map(instance_rows).collect();
        Ok((!rows.is_empty()).then_some(rows))
    }

    async fn query(&self, datacenter: String, query: &str, asker: IpAddr) -> Result<Option<Vec<Row>>, RpcError> {
        // Leave the node out of `source`. With it, servers would sort the result of every query by distance from us,
        // not only of those that ask for it.
        let source = QuerySource { ip: asker.to_canonical().to_string(), ..QuerySource::default() };
        let request = |options| QueryExecuteRequest {
            datacenter: datacenter.clone(),
            query: query.into(),
            source: source.clone(),
            agent: self.options.agent.clone(),
            brief: true,
            options,
            ..QueryExecuteRequest::default()
        };
        let reply: QueryExecuteReply =
            self.read("PreparedQuery.Execute", request, |reply: &QueryExecuteReply| &reply.meta).await?;
        // Servers validate the TTL when a query is stored. If it is invalid all the same, the settings apply.
        let ttl = go_duration::parse_duration(&reply.dns.ttl).ok().filter(|_| !reply.dns.ttl.is_empty());
        let ttl = ttl.map(|ttl| u32::try_from(ttl.duration().as_secs()).unwrap_or(u32::MAX));
        let rows = reply.nodes.unwrap_or_default().into_iter().flat_map(instance_rows);
        let rows: Vec<_> = rows.map(|row| Row { ttl, datacenter: reply.datacenter.clone(), ..row }).collect();
        Ok((!rows.is_empty()).then_some(rows))
    }

    /// Returns the node with this address, or else a service with it.
    async fn reverse(&self, address: IpAddr) -> Result<Option<Vec<Row>>, RpcError> {
        let datacenter = self.options.datacenter.clone();
        let request = |options| DcRequest { datacenter: datacenter.clone(), options, ..DcRequest::default() };
        let reply: NodesReply = self.read("Catalog.ListNodes", request, |reply: &NodesReply| &reply.meta).await?;
        let mut nodes = reply.nodes.unwrap_or_default().into_iter();
        let address = address.to_canonical();
        let has_it = |node: &Node| node.address.parse().is_ok_and(|ip: IpAddr| ip.to_canonical() == address);
        if let Some(node) = nodes.find(has_it) {
            return Ok(Some(vec![node_row(node)]));
        }
        let request = |options| ServiceRequest {
            service_address: address.to_string(),
            options,
            ..self.request(datacenter.clone(), "")
        };
        let reply: ServiceNodesReply =
            self.read("Catalog.ServiceNodes", request, |reply: &ServiceNodesReply| &reply.meta).await?;
        let found = reply.service_nodes.unwrap_or_default().into_iter().next();
        Ok(found.map(|found| vec![Row { service: found.service_name, node: found.node, ..Row::default() }]))
    }

    /// Reads from any server if stale reads are allowed. If the answer is too old, reads again from the leader.
    async fn read<A: Serialize + Sync, R: DeserializeOwned + 'static>(
        &self,
        method: &'static str,
        request: impl Fn(QueryOptions) -> A,
        meta: impl Fn(&R) -> &QueryMeta,
    ) -> Result<R, RpcError> {
        let LookupOptions { allow_stale, max_stale, .. } = &self.options;
        let options = QueryOptions { token: self.token(), allow_stale: *allow_stale, ..QueryOptions::default() };
        let max_stale_duration = if *allow_stale { (*max_stale).into() } else { <_>::default() };
        let reply: R = self.rpc.call(method, &request(QueryOptions { max_stale_duration, ..options.clone() })).await?;
        if !allow_stale || meta(&reply).last_contact.duration() <= *max_stale {
            return Ok(reply);
        }
        self.rpc.call(method, &request(QueryOptions { allow_stale: false, ..options })).await
    }
}

/// Returns the node's address in the IP family that its main address does not belong to: `advertise_addr_ipv4`,
/// `advertise_addr_ipv6` or their WAN counterparts.
fn other_family(node: &Node) -> Option<IpAddr> {
    let tagged = node.tagged_addresses.as_ref()?;
    tagged_family(&node.address, |name| Some(tagged.get(name)?.as_str()))
}

/// Returns, from the tagged addresses of a node or service, the one in the IP family that `main` does not belong to.
fn tagged_family<'a>(main: &str, tagged: impl Fn(&str) -> Option<&'a str>) -> Option<IpAddr> {
    let family = main.parse::<IpAddr>().ok()?.to_canonical();
    // With `translate_wan_addrs`, the main address of a node in another datacenter is its WAN address.
    let is = |name: &str| tagged(name) == Some(main);
    let name = match (is("wan") && !is("lan"), family.is_ipv4()) {
        (false, true) => "lan_ipv6",
        (false, false) => "lan_ipv4",
        (true, true) => "wan_ipv6",
        (true, false) => "wan_ipv4",
    };
    tagged(name)?.parse().ok().filter(|other: &IpAddr| other.is_ipv4() != family.is_ipv4())
}

/// Returns `row`, and then the same row with `other`, the address in the other IP family, if there is one. If the
/// service has its own address, `other` replaces that one, too.
fn both_families(row: Row, other: Option<IpAddr>) -> impl Iterator<Item = Row> {
    let other = other.map(HostAddress::Ip).map(|address| Row {
        is_other_family: true,
        service_address: if row.service_address == HostAddress::None { HostAddress::None } else { address.clone() },
        address,
        ..row.clone()
    });
    [Some(row), other].into_iter().flatten()
}

fn node_row(node: Node) -> Row {
    Row {
        node: node.node,
        datacenter: node.datacenter,
        address: node.address.into(),
        meta: node.meta.unwrap_or_default().into_iter().collect(),
        ..Row::default()
    }
}

fn instance_rows(instance: CheckServiceNode) -> impl Iterator<Item = Row> {
    let CheckServiceNode { node, service, .. } = &instance;
    let is_own = !service.address.is_empty();
    let tagged = |name: &str| Some(service.tagged_addresses.as_ref()?.get(name)?.address.as_str());
    let own = tagged_family(if is_own { &service.address } else { &node.address }, tagged);
    // The service's own address replaces all addresses of the node.
    let other = own.or_else(|| other_family(node).filter(|_| !is_own));
    both_families(instance_row(instance), other)
}

fn instance_row(instance: CheckServiceNode) -> Row {
    let CheckServiceNode { node, service, checks } = instance;
    let Weights { passing, warning } = service.weights.unwrap_or(Weights::ONE);
    Row {
        service: service.service,
        service_address: service.address.into(),
        port: short(service.port),
        weights: (short(passing), short(warning)),
        health: worst(checks.iter().flatten().map(|check| check.status.as_str())),
        ..node_row(node)
    }
}

/// Clamps a registered number to the 16 bits that DNS can carry.
pub(super) fn short(number: i64) -> u16 {
    number.clamp(0, i64::from(u16::MAX)) as u16
}

/// The worst status. An unknown one counts as a warning.
pub(super) fn worst<'a>(statuses: impl Iterator<Item = &'a str>) -> Health {
    let health = |status| match status {
        PASSING => Health::Passing,
        CRITICAL => Health::Critical,
        _ => Health::Warning,
    };
    statuses.map(health).max().unwrap_or(Health::Passing)
}

#[cfg(test)]
mod tests {
    use std::{
        net::Ipv4Addr,
        sync::{Arc, Mutex, atomic::Ordering::Relaxed},
    };

    use agent_base::{
        BoxFuture,
        model::{HealthCheck, Map, Nanos, NodeService, NodeServices, QueryDns, ServiceAddress, ServiceNode},
        msgpack,
        number::AtomicU64,
    };
    use agent_core::{
        dns::{Outcome, Rules, Transport, respond},
        rand::Rng,
    };
    use agent_rpc::{Caller, Reply};

    use super::*;
    use crate::dns::{
        Known, Stats, resolve,
        tests::{question, settings},
    };

    const ASKER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9));

    /// Records the calls, and answers them by method.
    #[derive(Clone, Default)]
    struct Fake {
        calls: Arc<Mutex<Vec<(&'static str, serde_json::Value)>>>,
        /// Index of the catalog. 0: this agent does not have it.
        index: Arc<AtomicU64>,
        replies: Map<Result<Vec<u8>, RpcError>>,
    }

    impl Caller for Fake {
        fn call(&self, method: &'static str, args: Vec<u8>) -> BoxFuture<'_, Result<Reply, RpcError>> {
            let args = msgpack::from_slice(&args).unwrap();
            self.calls.lock().unwrap().push((method, args));
            let reply = self.replies.get(method).cloned().unwrap_or_else(|| Err(RpcError::endpoint("boom")));
            Box::pin(std::future::ready(reply.map(Reply::from)))
        }

        fn catalog_index(&self, _: CatalogPart<'_>) -> Option<u64> {
            Some(self.index.load(Relaxed)).filter(|index| *index > 0)
        }
    }

    fn fake<R: Serialize>(method: &str, reply: &R) -> Fake {
        Fake { replies: [(method.to_string(), Ok(msgpack::to_vec(reply).unwrap()))].into(), ..Fake::default() }
    }

    fn refusing(method: &str, text: &str) -> Fake {
        Fake { replies: [(method.to_string(), Err(RpcError::endpoint(text)))].into(), ..Fake::default() }
    }

    fn lookup(name: &str, kind: u8) -> Lookup {
        let (rules, mut rng) = (Rules::new("consul", "dc1"), Rng::from_seed(&[0; 32]));
        match respond(&rules, &Known::default(), &question(name, kind), Transport::Udp, &mut rng, &mut [0; 512]) {
            Outcome::Ask(lookup) => lookup,
            other => panic!("{other:?}"),
        }
    }

    async fn rows(fake: &Fake, name: &str) -> Result<Option<Arc<[Row]>>, Failed> {
        let source = RpcSource::new(Rpc::new(fake.clone()), LookupOptions::new("dc1"));
        source.look_up(&lookup(name, 1), ASKER).await
    }

    fn node(name: &str, address: &str) -> Node {
        let meta = Some([("rack".to_string(), "r1".to_string())].into());
        Node { node: name.into(), address: address.into(), datacenter: "dc1".into(), meta, ..Node::default() }
    }

    fn instance(status: &[&str]) -> CheckServiceNode {
        let check = |status: &&str| HealthCheck { status: status.to_string(), ..HealthCheck::default() };
        CheckServiceNode {
            node: node("n1", "10.0.0.1"),
            service: NodeService {
                service: "web".into(),
                address: "www.example.com".into(),
                port: 70_000,
                weights: Some(Weights { passing: -1, warning: 7 }),
                ..NodeService::default()
            },
            checks: Some(status.iter().map(check).collect()),
        }
    }

    #[tokio::test]
    async fn a_node() {
        let known = NodeServices { node: Some(node("n1", "10.0.0.1")), services: None };
        let fake =
            fake("Catalog.NodeServices", &NodeServicesReply { node_services: Some(known), meta: QueryMeta::default() });
        let rows = rows(&fake, "N1.node.dc2.consul").await.unwrap().unwrap();
        assert_eq!((rows[0].node.as_str(), &rows[0].meta[0].1), ("n1", &"r1".to_string()));
        assert_eq!(rows[0].address, HostAddress::Ip([10, 0, 0, 1].into()));
        let calls = fake.calls.lock().unwrap();
        assert_eq!(calls[0].1["Datacenter"], "dc2");
        assert_eq!(calls[0].1["Node"], "n1");
        assert_eq!(calls[0].1["AllowStale"], true);
    }

    #[tokio::test]
    async fn a_node_with_addresses_of_both_families() {
        let tagged = [("lan", "10.0.0.1"), ("lan_ipv6", "fd00::1"), ("wan", "198.18.0.1"), ("wan_ipv6", "2001:db8::1")];
        let tagged: Map<String> = tagged.iter().map(|(name, ip)| (name.to_string(), ip.to_string())).collect();
        for (address, other) in [("10.0.0.1", Some("fd00::1")), ("198.18.0.1", Some("2001:db8::1")), ("fd00::1", None)]
        {
            let node = Node { tagged_addresses: Some(tagged.clone()), ..node("n1", address) };
            let known = NodeServices { node: Some(node), services: None };
            let reply = NodeServicesReply { node_services: Some(known), meta: QueryMeta::default() };
            let rows = rows(&fake("Catalog.NodeServices", &reply), "n1.node.consul").await.unwrap().unwrap();
            let found: Vec<_> = rows.iter().map(|row| row.address.clone()).collect();
            let wanted = [Some(address), other].into_iter().flatten();
            assert_eq!(found, wanted.map(|ip| HostAddress::Ip(ip.parse().unwrap())).collect::<Vec<_>>());
        }
    }

    #[tokio::test]
    async fn a_service_on_a_node_with_addresses_of_both_families() {
        let mut instance = instance(&[]);
        instance.service.address.clear();
        instance.node.tagged_addresses = Some([("lan_ipv6".to_string(), "fd00::1".to_string())].into());
        let reply = CheckServiceNodesReply { nodes: Some(vec![instance]), meta: QueryMeta::default() };
        let source = RpcSource::new(Rpc::new(fake("Health.ServiceNodes", &reply)), LookupOptions::new("dc1"));
        // A, AAAA and SRV.
        for (kind, wanted) in [(1, [true, false]), (28, [false, true]), (33, [true, false])] {
            let (query, settings, stats) = (question("web.service.consul", kind), settings(), Stats::default());
            let reply = resolve(&source, &settings, &stats, &query, Transport::Udp, ASKER).await.unwrap();
            let has = |address: &[u8]| reply.windows(address.len()).any(|bytes| bytes == address);
            let v6 = [0xfd, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1];
            assert_eq!((reply[7], [has(&[10, 0, 0, 1]), has(&v6)]), (1, wanted), "{kind}");
        }
    }

    #[test]
    fn a_service_with_its_own_address_in_the_other_family() {
        let mut instance = instance(&[]);
        instance.service.address.clear();
        instance.node.tagged_addresses = Some([("lan_ipv6".to_string(), "fd00::1".to_string())].into());
        let own = ServiceAddress { address: "fd00::5555".into(), port: 80 };
        instance.service.tagged_addresses = Some([("lan_ipv6".to_string(), own)].into());
        let ip = |text: &str| HostAddress::Ip(text.parse().unwrap());
        let addresses: Vec<_> = instance_rows(instance.clone()).map(|row| row.address).collect();
        assert_eq!(addresses, [ip("10.0.0.1"), ip("fd00::5555")]);
        instance.service.address = "::ffff:10.9.0.1".into();
        let rows: Vec<_> = instance_rows(instance).collect();
        assert_eq!([&rows[0].service_address, &rows[1].service_address], [&ip("10.9.0.1"), &ip("fd00::5555")]);
        // An SRV record contains only the main address.
        assert_eq!([rows[0].is_other_family, rows[1].is_other_family], [false, true]);
    }

    #[tokio::test]
    async fn a_service_with_a_tag() {
        let nodes = vec![instance(&["passing", "odd"]), instance(&["critical", "passing"]), instance(&[])];
        let reply = CheckServiceNodesReply { nodes: Some(nodes), meta: QueryMeta::default() };
        let fake = fake("Health.ServiceNodes", &reply);
        let rows = rows(&fake, "v1.web.service.consul").await.unwrap().unwrap();
        let health: Vec<_> = rows.iter().map(|row| row.health).collect();
        assert_eq!(health, [Health::Warning, Health::Critical, Health::Passing]);
        assert_eq!((rows[0].port, rows[0].weights), (u16::MAX, (0, 7)));
        assert_eq!(rows[0].service_address, HostAddress::Name("www.example.com".into()));
        let calls = fake.calls.lock().unwrap();
        assert_eq!(calls[0].1["ServiceTags"], serde_json::json!(["v1"]));
        assert_eq!(calls[0].1["TagFilter"], true);
        assert_eq!(calls[0].1["Brief"], true);
    }

    #[tokio::test]
    async fn a_prepared_query() {
        let reply = QueryExecuteReply {
            service: "web".into(),
            nodes: Some(vec![instance(&[])]),
            dns: QueryDns { ttl: "12s".into() },
            datacenter: "dc2".into(),
            ..QueryExecuteReply::default()
        };
        let fake = fake("PreparedQuery.Execute", &reply);
        let options = LookupOptions::new("dc1");
        let agent = QuerySource { node: "n1".into(), ..options.agent.clone() };
        let source = RpcSource::new(Rpc::new(fake.clone()), LookupOptions { agent, ..options });
        let rows = source.look_up(&lookup("q.query.consul", 1), ASKER).await.unwrap().unwrap();
        assert_eq!((rows[0].ttl, rows[0].datacenter.as_str()), (Some(12), "dc2"));
        let calls = fake.calls.lock().unwrap();
        assert_eq!(calls[0].1["QueryIDOrName"], "q");
        assert_eq!(calls[0].1["Brief"], true);
        // `Agent` is for queries near `_agent`, and `Source` for those near `_ip`. Other queries are not sorted.
        assert_eq!(calls[0].1["Agent"]["Node"], "n1");
        assert_eq!(calls[0].1["Source"], serde_json::json!({"Ip": "10.0.0.9"}));
    }

    #[tokio::test]
    async fn an_address() {
        let nodes = NodesReply { nodes: Some(vec![node("n1", "10.0.0.1")]), meta: QueryMeta::default() };
        let service = ServiceNode { service_name: "web".into(), ..ServiceNode::default() };
        let services = ServiceNodesReply { service_nodes: Some(vec![service]), meta: QueryMeta::default() };
        let mut fake = fake("Catalog.ListNodes", &nodes);
        fake.replies.insert("Catalog.ServiceNodes".into(), Ok(msgpack::to_vec(&services).unwrap()));
        let found = rows(&fake, "1.0.0.10.in-addr.arpa").await.unwrap().unwrap();
        assert_eq!((found[0].node.as_str(), found[0].service.as_str()), ("n1", ""));
        let found = rows(&fake, "9.0.0.10.in-addr.arpa").await.unwrap().unwrap();
        assert_eq!(found[0].service, "web");
        assert_eq!(fake.calls.lock().unwrap()[2].1["ServiceAddress"], "10.0.0.9");
    }

    #[tokio::test]
    async fn refusals() {
        let none = CheckServiceNodesReply { nodes: None, meta: QueryMeta::default() };
        assert_eq!(rows(&fake("Health.ServiceNodes", &none), "web.service.consul").await, Ok(None));
        let hop = "rpc error making call: Query not found";
        assert_eq!(rows(&refusing("PreparedQuery.Execute", hop), "q.query.consul").await, Ok(None));
        let nowhere = "No path to datacenter";
        assert_eq!(rows(&refusing("Catalog.NodeServices", nowhere), "n.node.dc9.consul").await, Ok(None));
        for (text, why) in [
            ("No cluster leader", Failed::Unanswered),
            ("rpc error making call: ACL not found", Failed::Refused),
            ("Permission denied", Failed::Refused),
        ] {
            let failing = refusing("Health.ServiceNodes", text);
            assert_eq!(rows(&failing, "web.service.consul").await, Err(why), "{text}");
            // The client gets SERVFAIL.
            let source = RpcSource::new(Rpc::new(failing), LookupOptions::new("dc1"));
            let query = question("web.service.consul", 1);
            let (settings, stats) = (settings(), Stats::default());
            let reply = resolve(&source, &settings, &stats, &query, Transport::Udp, ASKER).await.unwrap();
            assert_eq!(reply[3] & 0x0f, 2);
        }
    }

    #[tokio::test]
    async fn an_answer_is_used_again_until_the_catalog_changes() {
        let reply = |nodes| CheckServiceNodesReply { nodes, meta: QueryMeta::default() };
        for (nodes, index, is_kept) in [
            (Some(vec![instance(&[])]), 7, true),
            (None, 7, true),
            // A client cannot know when a missing name appears.
            (Some(vec![instance(&[])]), 0, true),
            (None, 0, false),
        ] {
            let fake = fake("Health.ServiceNodes", &reply(nodes));
            fake.index.store(index, Relaxed);
            let source = RpcSource::new(Rpc::new(fake.clone()), LookupOptions::new("dc1"));
            let web = lookup("web.service.consul", 1);
            assert_eq!(source.recent(&web), None);
            let found = source.look_up(&web, ASKER).await.unwrap();
            assert_eq!(source.recent(&web), is_kept.then_some(found), "{index}");
            assert_eq!(source.recent(&lookup("v1.web.service.consul", 1)), None);
            fake.index.store(8, Relaxed);
            assert_eq!(source.recent(&web), None);
        }
        let strict = LookupOptions { allow_stale: false, ..LookupOptions::new("dc1") };
        let source = RpcSource::new(Rpc::new(fake("Health.ServiceNodes", &reply(Some(vec![instance(&[])])))), strict);
        let web = lookup("web.service.consul", 1);
        source.look_up(&web, ASKER).await.unwrap();
        assert_eq!(source.recent(&web), None);
    }

    #[tokio::test]
    async fn the_leader_is_asked_if_an_answer_is_too_stale() {
        let meta = QueryMeta { last_contact: Nanos::from(Duration::from_secs(5)), ..QueryMeta::default() };
        let fake = fake("Health.ServiceNodes", &CheckServiceNodesReply { nodes: None, meta });
        let options = LookupOptions { max_stale: Duration::from_secs(1), ..LookupOptions::new("dc1") };
        let source = RpcSource::new(Rpc::new(fake.clone()), options);
        assert_eq!(source.look_up(&lookup("web.service.consul", 1), ASKER).await, Ok(None));
        let calls = fake.calls.lock().unwrap();
        assert_eq!((calls.len(), &calls[0].1["AllowStale"]), (2, &serde_json::json!(true)));
        assert_ne!(calls[1].1["AllowStale"], true);
    }
}
