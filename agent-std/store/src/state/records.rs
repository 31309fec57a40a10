//! The form in which the store keeps services and checks. It is compact, because a catalog has many of them.
//!
//! The types for requests and replies ([`NodeService`], [`HealthCheck`]) have a separate field for every possible text.
//! A check of that form takes about 700 bytes and ten allocations. Here, all short texts of a record share one
//! allocation, fields that are nearly always absent take one empty pointer, and names and tags are shared between
//! records. Reads use the fields in place. The larger form is only created for what is sent
//! ([`CheckRecord::to_model`]).

use std::{borrow::Borrow, cmp::Ordering, ops::Deref, sync::Arc};

use agent_base::{
    model::{
        CheckDefinition, Connect, HealthCheck, LaterFields, Map, NodeService, Proxy, ServiceAddress, Weights, is_zero,
    },
    watched,
};

use super::{
    size::{RECORD_SIZE, of_items, of_rare},
    tables::Name,
};

/// A record in a set that is ordered by id. Clones share the same record.
#[derive(Debug)]
pub struct ById<T>(Arc<T>);

/// A record that has an id.
pub trait HasId {
    /// The id, which is unique on the node.
    fn id(&self) -> &str;
}

impl<T> ById<T> {
    pub(super) fn new(record: T) -> Self {
        ById(Arc::new(record))
    }
}

impl<T> Clone for ById<T> {
    fn clone(&self) -> Self {
        ById(Arc::clone(&self.0))
    }
}

impl<T> Deref for ById<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T: HasId> Borrow<str> for ById<T> {
    fn borrow(&self) -> &str {
        self.0.id()
    }
}

impl<T: HasId> PartialEq for ById<T> {
    fn eq(&self, other: &Self) -> bool {
        self.0.id() == other.0.id()
    }
}

impl<T: HasId> Eq for ById<T> {}

impl<T: HasId> PartialOrd for ById<T> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl<T: HasId> Ord for ById<T> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.id().cmp(other.0.id())
    }
}

/// Several texts in one allocation.
#[derive(Clone, Debug)]
struct Texts<const N: usize> {
    all: Box<str>,
    /// The end of each text in bytes. All texts come from one raft entry, which is far smaller than 4 GiB.
    ends: [u32; N],
}

impl<const N: usize> Texts<N> {
    fn new(texts: [&str; N]) -> Self {
        let all: Box<str> = texts.concat().into();
        let mut end = 0;
        let ends = texts.map(|text| {
            end += text.len() as u32;
            end
        });
        Texts { all, ends }
    }

    fn get(&self, number: usize) -> &str {
        let begin = if number == 0 { 0 } else { self.ends[number - 1] };
        &self.all[begin as usize..self.ends[number] as usize]
    }
}

/// The tags of a service, which its checks share. `None` and an empty list are different.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tags(Option<Arc<[Tag]>>);

#[derive(Debug, PartialEq, Eq)]
struct Tag {
    text: Box<str>,
    /// The position of the tag that would be here if they were sorted without regard to case.
    sorted: usize,
}

fn compare_tags(one: &str, other: &str) -> Ordering {
    let lower = |byte: u8| byte.to_ascii_lowercase();
    one.bytes().map(lower).cmp(other.bytes().map(lower))
}

impl Tags {
    pub fn new(tags: Option<&[String]>) -> Self {
        Tags(tags.map(|tags| {
            let mut order = Vec::from_iter(0..tags.len());
            order.sort_by(|one, other| compare_tags(&tags[*one], &tags[*other]));
            tags.iter().zip(order).map(|(text, sorted)| Tag { text: text.as_str().into(), sorted }).collect()
        }))
    }

    /// The same for all who share the list.
    pub fn address(&self) -> Option<*const ()> {
        self.0.as_ref().map(|tags| tags.as_ptr().cast())
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.iter().flat_map(|tags| tags.iter()).map(|tag| &*tag.text)
    }

    /// A service may have thousands of tags, and a look-up may ask for all of them.
    fn has(&self, wanted: &str) -> bool {
        let tags = self.0.as_deref().unwrap_or_default();
        tags.binary_search_by(|tag| compare_tags(&tags[tag.sorted].text, wanted)).is_ok()
    }

    fn to_model(&self) -> Option<Vec<String>> {
        self.0.as_ref().map(|tags| tags.iter().map(|tag| tag.text.to_string()).collect())
    }

    fn is(&self, model: Option<&Vec<String>>) -> bool {
        self.0.is_some() == model.is_some() && self.iter().eq(model.into_iter().flatten().map(String::as_str))
    }
}

/// A service on a node; see [`NodeService`] for its fields.
#[derive(Clone, Debug)]
pub struct ServiceRecord {
    id: Name,
    /// Name, kind, address.
    texts: Texts<3>,
    tags: Tags,
    meta: Option<Box<Map<String>>>,
    tagged_addresses: Option<Box<Map<ServiceAddress>>>,
    rare: Option<Box<Rare>>,
    /// [`NodeService::main_port`]
    pub port: i64,
    /// [`NodeService::weights`]
    pub weights: Weights,
    /// [`NodeService::create_index`]
    pub create_index: u64,
    /// [`NodeService::modify_index`]
    pub modify_index: u64,
    enable_tag_override: bool,
}

/// Fields that only few services have: those in a service mesh, and those with fields of later versions.
#[derive(Clone, Debug, Default, PartialEq)]
struct Rare {
    proxy: Proxy,
    connect: Connect,
    locally_registered_as_sidecar: bool,
    later: LaterFields,
}

impl HasId for ServiceRecord {
    fn id(&self) -> &str {
        &self.id
    }
}

impl ServiceRecord {
    pub(super) fn new(service: &NodeService) -> Self {
        let rare = Rare {
            proxy: service.proxy.clone(),
            connect: service.connect.clone(),
            locally_registered_as_sidecar: service.locally_registered_as_sidecar,
            later: service.later.clone(),
        };
        ServiceRecord {
            id: service.id.as_str().into(),
            texts: Texts::new([&service.service, &service.kind, &service.address]),
            tags: Tags::new(service.tags.as_deref()),
            meta: service.meta.clone().map(Box::new),
            tagged_addresses: service.tagged_addresses.clone().map(Box::new),
            rare: (!is_zero(&rare)).then(|| Box::new(rare)),
            port: service.main_port(),
            weights: service.weights.unwrap_or(Weights::ONE),
            create_index: service.create_index,
            modify_index: service.modify_index,
            enable_tag_override: service.enable_tag_override,
        }
    }

    pub(super) fn shared_id(&self) -> &Name {
        &self.id
    }

    pub(super) fn shared_tags(&self) -> &Tags {
        &self.tags
    }

    /// Its part of [`NodeEntry::expanded_size`](super::NodeEntry::expanded_size), in bytes.
    pub(super) fn size(&self) -> usize {
        let meta = self.meta().into_iter().flatten().flat_map(|(key, value)| [&**key, &**value]);
        let addresses = self.tagged_addresses.as_deref().into_iter().flatten();
        let addresses = addresses.flat_map(|(name, it)| [&**name, &*it.address]);
        let rare = self.rare.as_ref().map_or(0, |rare| of_rare(&(&rare.proxy, &rare.connect, &rare.later)));
        RECORD_SIZE + self.id.len() + self.texts.all.len() + of_items(self.tags().chain(meta).chain(addresses)) + rare
    }

    /// [`NodeService::service`]
    pub fn name(&self) -> &str {
        self.texts.get(0)
    }

    /// [`NodeService::kind`]
    pub fn kind(&self) -> &str {
        self.texts.get(1)
    }

    /// [`NodeService::address`]
    pub fn address(&self) -> &str {
        self.texts.get(2)
    }

    /// [`NodeService::tags`]
    pub fn tags(&self) -> impl Iterator<Item = &str> {
        self.tags.iter()
    }

    /// Returns whether the service has this tag. The case does not matter.
    pub fn has_tag(&self, tag: &str) -> bool {
        self.tags.has(tag)
    }

    /// [`NodeService::meta`]
    pub fn meta(&self) -> Option<&Map<String>> {
        self.meta.as_deref()
    }

    /// Name of the service that this one is a proxy for; empty if it is not a proxy.
    pub fn stands_for(&self) -> &str {
        self.rare.as_ref().map_or("", |rare| &rare.proxy.destination_service_name)
    }

    /// Whether the service supports the mesh's TLS itself, without a proxy.
    pub fn is_native(&self) -> bool {
        self.rare.as_ref().is_some_and(|rare| rare.connect.native)
    }

    /// Converts the record to the form that is sent.
    pub fn to_model(&self) -> NodeService {
        NodeService { tags: self.tags.to_model(), meta: self.meta.as_deref().cloned(), ..self.to_brief_model() }
    }

    /// Like [`ServiceRecord::to_model`], without tags and metadata.
    pub(super) fn to_brief_model(&self) -> NodeService {
        let Rare { proxy, connect, locally_registered_as_sidecar, later } =
            self.rare.as_deref().cloned().unwrap_or_default();
        NodeService {
            kind: self.kind().into(),
            id: self.id().into(),
            service: self.name().into(),
            tags: None,
            address: self.address().into(),
            tagged_addresses: self.tagged_addresses.as_deref().cloned(),
            meta: None,
            port: self.port,
            weights: Some(self.weights),
            enable_tag_override: self.enable_tag_override,
            proxy,
            connect,
            locally_registered_as_sidecar,
            later,
            create_index: self.create_index,
            modify_index: self.modify_index,
        }
    }

    /// Returns whether both records are equal apart from their indexes.
    pub(super) fn says(&self, other: &ServiceRecord) -> bool {
        let same_texts =
            self.id == other.id && self.texts.all == other.texts.all && self.texts.ends == other.texts.ends;
        same_texts
            && self.tags == other.tags
            && self.meta == other.meta
            && self.tagged_addresses == other.tagged_addresses
            && self.rare == other.rare
            && self.port == other.port
            && self.weights == other.weights
            && self.enable_tag_override == other.enable_tag_override
    }
}

/// A check of a node; see [`HealthCheck`] for its fields.
#[derive(Clone, Debug)]
pub struct CheckRecord {
    /// Name of the node as it was registered.
    node: Name,
    /// Id, name, status, service id, service name, kind, notes, output, interval, timeout.
    texts: Texts<10>,
    service_tags: Tags,
    definition: Option<Box<CheckDefinition>>,
    /// When it was registered, by the leader's clock in Unix milliseconds. 0 if that was before servers stored it.
    pub registered: u64,
    /// [`HealthCheck::create_index`]
    pub create_index: u64,
    /// [`HealthCheck::modify_index`]
    pub modify_index: u64,
}

impl HasId for CheckRecord {
    fn id(&self) -> &str {
        self.texts.get(0)
    }
}

impl CheckRecord {
    /// Creates a record. `node` is the name of the check's node. If the check belongs to `service`, it takes over that
    /// service's name and tags.
    pub(super) fn new(check: &HealthCheck, node: &Name, service: Option<&ServiceRecord>) -> Self {
        let service_name = service.map_or(check.service_name.as_str(), ServiceRecord::name);
        let service_tags = match service {
            Some(service) => service.shared_tags().clone(),
            None => Tags::new(check.service_tags.as_deref()),
        };
        CheckRecord {
            node: Arc::clone(node),
            texts: Texts::new([
                &check.check_id,
                &check.name,
                &check.status,
                &check.service_id,
                service_name,
                &check.kind,
                &check.notes,
                &check.output,
                &check.interval,
                &check.timeout,
            ]),
            service_tags,
            definition: (!is_zero(&check.definition)).then(|| Box::new(check.definition.clone())),
            registered: 0,
            create_index: check.create_index,
            modify_index: check.modify_index,
        }
    }

    /// Creates a record from a stored check. Its service name and tags stay as they were stored, even if the service
    /// has changed since.
    pub(super) fn stored(check: &HealthCheck, node: &Name, service: Option<&ServiceRecord>) -> Self {
        let unchanged = service
            .filter(|service| service.name() == check.service_name && service.tags.is(check.service_tags.as_ref()));
        Self::new(check, node, unchanged)
    }

    pub(super) fn service_tags(&self) -> &Tags {
        &self.service_tags
    }

    /// Its part of [`NodeEntry::expanded_size`](super::NodeEntry::expanded_size), in bytes.
    pub(super) fn size_without_tags(&self) -> usize {
        // A full node must be able to report a failure, whose status is the longer word.
        let texts = self.texts.all.len() - self.status().len();
        RECORD_SIZE + self.node.len() + texts + self.definition.as_ref().map_or(0, of_rare)
    }

    /// [`HealthCheck::node`]
    pub fn node(&self) -> &str {
        &self.node
    }

    /// [`HealthCheck::name`]
    pub fn name(&self) -> &str {
        self.texts.get(1)
    }

    /// [`HealthCheck::status`]
    pub fn status(&self) -> &str {
        self.texts.get(2)
    }

    /// [`HealthCheck::service_id`]
    pub fn service_id(&self) -> &str {
        self.texts.get(3)
    }

    /// [`HealthCheck::service_name`]
    pub fn service_name(&self) -> &str {
        self.texts.get(4)
    }

    /// [`HealthCheck::kind`]
    pub fn kind(&self) -> &str {
        self.texts.get(5)
    }

    /// [`HealthCheck::notes`]
    pub fn notes(&self) -> &str {
        self.texts.get(6)
    }

    /// [`HealthCheck::output`]
    pub fn output(&self) -> &str {
        self.texts.get(7)
    }

    /// [`HealthCheck::definition`], with its secrets.
    pub fn definition(&self) -> Option<&CheckDefinition> {
        self.definition.as_deref()
    }

    /// Converts the record to the form that is sent. The check of a watched host loses its secrets.
    pub fn to_model(&self) -> HealthCheck {
        let mut check = self.to_stored_model();
        if self.id() == watched::CHECK {
            check.definition = watched::without_secrets(check.definition);
        }
        check
    }

    /// Converts the whole record, for snapshots and commands.
    pub fn to_stored_model(&self) -> HealthCheck {
        HealthCheck {
            node: self.node().into(),
            check_id: self.id().into(),
            name: self.name().into(),
            status: self.status().into(),
            notes: self.notes().into(),
            output: self.output().into(),
            service_id: self.service_id().into(),
            service_name: self.service_name().into(),
            service_tags: self.service_tags.to_model(),
            kind: self.kind().into(),
            interval: self.texts.get(8).into(),
            timeout: self.texts.get(9).into(),
            definition: self.definition.as_deref().cloned().unwrap_or_default(),
            create_index: self.create_index,
            modify_index: self.modify_index,
        }
    }

    /// Returns whether both records are equal apart from their indexes.
    pub(super) fn says(&self, other: &CheckRecord) -> bool {
        self.node == other.node
            && self.texts.all == other.texts.all
            && self.texts.ends == other.texts.ends
            && self.service_tags == other.service_tags
            && self.definition == other.definition
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_check_survives_conversion() {
        let check = HealthCheck {
            node: "Näme".into(),
            check_id: "c".into(),
            name: "ü".into(),
            status: "passing".into(),
            notes: "n".into(),
            output: "alles gut\n".into(),
            service_id: "s-1".into(),
            service_name: "s".into(),
            service_tags: Some(vec!["a".into(), String::new()]),
            kind: "ttl".into(),
            interval: "10s".into(),
            timeout: "2s".into(),
            definition: CheckDefinition { http: "http://x".into(), ..CheckDefinition::default() },
            create_index: 3,
            modify_index: 9,
        };
        let node: Name = check.node.as_str().into();
        assert_eq!(CheckRecord::new(&check, &node, None).to_model(), check);
        let bare = HealthCheck { node: check.node.clone(), ..HealthCheck::default() };
        assert_eq!(CheckRecord::new(&bare, &node, None).to_model(), bare);
        let empty_tags = HealthCheck { service_tags: Some(vec![]), ..bare.clone() };
        assert_eq!(CheckRecord::new(&empty_tags, &node, None).to_model(), empty_tags);
        assert!(!CheckRecord::new(&empty_tags, &node, None).says(&CheckRecord::new(&bare, &node, None)));
    }

    #[test]
    fn a_check_keeps_the_name_and_tags_of_its_service() {
        let service = ServiceRecord::new(&NodeService {
            service: "new".into(),
            tags: Some(vec!["v2".into()]),
            ..NodeService::default()
        });
        let was = HealthCheck { service_name: "old".into(), service_tags: Some(vec!["v1".into()]), ..<_>::default() };
        assert_eq!(CheckRecord::stored(&was, &"".into(), Some(&service)).to_model(), was);
        let registered = CheckRecord::new(&was, &"".into(), Some(&service)).to_model();
        assert_eq!((registered.service_name, registered.service_tags), ("new".into(), Some(vec!["v2".into()])));
    }

    #[test]
    fn a_service_survives_conversion() {
        let service = NodeService {
            kind: "connect-proxy".into(),
            id: "s-1".into(),
            service: "S".into(),
            tags: Some(vec!["t".into()]),
            address: "10.0.0.1".into(),
            tagged_addresses: Some([("lan".to_owned(), ServiceAddress { address: "a".into(), port: 1 })].into()),
            meta: Some(Map::new()),
            port: 80,
            weights: Some(Weights { passing: 10, warning: 0 }),
            enable_tag_override: true,
            proxy: Proxy { destination_service_name: "web".into(), ..Proxy::default() },
            connect: Connect { native: true, ..Connect::default() },
            locally_registered_as_sidecar: true,
            create_index: 1,
            modify_index: 2,
            later: [("SocketPath".to_owned(), "/run/s".into())].into(),
        };
        let record = ServiceRecord::new(&service);
        assert_eq!(record.to_model(), service);
        assert_eq!((record.stands_for(), record.is_native()), ("web", true));
        assert!(record.says(&ServiceRecord::new(&NodeService { modify_index: 7, ..service.clone() })));
        assert!(!record.says(&ServiceRecord::new(&NodeService { meta: None, ..service })));
        let bare = NodeService { weights: Some(Weights::ONE), ..NodeService::default() };
        assert_eq!(ServiceRecord::new(&bare).to_model(), bare);
    }

    /// Whether a registration has the main port or leaves it to the servers, it is the same service. Otherwise, servers
    /// that have restored a snapshot would see a change where others see none.
    #[test]
    fn named_ports_give_the_main_port() {
        let service = |port: i64, ports: serde_json::Value| {
            let later = [("Ports".to_owned(), ports)].into();
            ServiceRecord::new(&NodeService { port, later, ..NodeService::default() })
        };
        let named = serde_json::json!([{"Name": "a", "Port": 1}, {"Name": "b", "Port": 2, "Default": true}]);
        let record = service(0, named.clone());
        assert_eq!((record.port, record.to_model().port), (2, 2));
        assert!(record.says(&ServiceRecord::new(&record.to_model())));
        assert_eq!(service(7, named).port, 7);
        assert_eq!(service(0, serde_json::json!([{"Name": "a", "Port": 1}, {"Name": "b", "Port": 2}])).port, 1);
        assert_eq!(service(0, serde_json::json!([])).port, 0);
        assert_eq!(service(0, serde_json::json!("odd")).port, 0);
    }

    #[test]
    fn records_are_small() {
        // These sizes do not include the memory that the fields point to.
        assert!(size_of::<CheckRecord>() <= 120, "{}", size_of::<CheckRecord>());
        assert!(size_of::<ServiceRecord>() <= 144, "{}", size_of::<ServiceRecord>());
    }
}
