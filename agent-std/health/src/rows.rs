//! Lists of nodes and services: searched, sorted, and one page at a time.

use std::{
    borrow::Cow,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashSet},
};

use agent_base::{
    listed::{CheckView, NodeView, ServiceView},
    model::{Availability, ListingRequest, SERF_HEALTH, Silence, is_maintenance, is_zero},
    name_case::{fold, same},
};
use agent_embedded::{
    report::{BOARD, CHECK, FIRMWARE},
    update::{RELEASE, UPDATE},
};
use serde::Serialize;

use super::{
    Awaited, Counts, Finding, Health, Instance, InstanceState, Node, ProblemKind, Severity, device,
    kinds::{Kinds, NodeKind},
    places,
    progress::{Progress, rollouts},
    readings::{Reading, SIGNAL, known_names, sort_by_value},
    registration::UNREGISTERED,
    remote::RemoteRecord,
    restarts::{Start, with_reason},
    search::{Field, Search, Searched},
};

/// Number of rows in a page: the default and the maximum.
pub const ROWS: u64 = 100;
pub const MOST_ROWS: u64 = 500;

/// Maximum number of tags in a row.
const TAGS: usize = 10;
/// Maximum number of checks whose history determines a row's date. A service can have thousands of failing checks,
/// which have usually failed at the same time.
const DATED: usize = 10;
/// Maximum length of the reason in a row, in bytes.
const REASON: usize = 200;

/// Maximum number of sites that a page names.
const SITES: usize = 1000;

/// Boards are counted by the values of these fields, so that the web UI can offer them as filters.
const GROUPS: [Field; 3] = [Field::Board, Field::Firmware, Field::Reset];

/// The type of a list's rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListingKind {
    /// Nodes with our firmware.
    Boards,
    /// Devices that report to a gateway.
    Devices,
    Nodes,
    Services,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Order {
    Name,
    Status,
    Size,
    /// The weakest Wi-Fi signal comes first.
    Signal,
    /// The lowest value comes first, and a missing one last in both directions.
    Reading,
    /// The lowest availability comes first, and an unknown one last in both directions.
    Availability,
    /// What is called like the first word of the search comes first.
    Fit,
}

impl ListingKind {
    /// Parses the name in a request.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "boards" => Some(ListingKind::Boards),
            "devices" => Some(ListingKind::Devices),
            "" | "nodes" => Some(ListingKind::Nodes),
            "services" => Some(ListingKind::Services),
            _ => None,
        }
    }
}

/// The parsed parameters of a request for a list.
pub struct ListingQuery<'a> {
    pub kind: ListingKind,
    /// The number of days that the rows' [`Past`] covers. With 0, they have none.
    pub days: u64,
    search: Search,
    /// If this is empty, rows of any site are shown.
    site: &'a str,
    /// The reading that each row has, if this is not empty.
    reading: &'a str,
    /// If this is empty, rows of any status are shown.
    statuses: Vec<Severity>,
    order: Order,
    descending: bool,
    offset: usize,
    limit: usize,
    leader: &'a str,
}

impl<'a> ListingQuery<'a> {
    /// # Errors
    /// The text names the invalid parameter.
    pub fn new(asked: &'a ListingRequest) -> Result<Self, String> {
        let (order, direction) = asked.sort.split_once(':').unwrap_or((&asked.sort, "asc"));
        let order = match order {
            "Name" => Order::Name,
            "" if !asked.search.is_empty() => Order::Fit,
            "" | "Status" => Order::Status,
            "Size" => Order::Size,
            "Signal" => Order::Signal,
            "Reading" if !asked.reading.is_empty() => Order::Reading,
            "Reading" => return Err("Invalid sort: Reading needs the parameter reading".to_owned()),
            "Availability" if asked.days > 0 => Order::Availability,
            "Availability" => return Err("Invalid sort: Availability needs the parameter days".to_owned()),
            _ => {
                return Err(
                    "Invalid sort: only Name, Status, Size, Signal, Reading and Availability are known".to_owned()
                );
            }
        };
        if asked.days > 0 && !Availability::DAYS.contains(&asked.days) {
            return Err("Invalid days: only 1, 7 and 30 are known".to_owned());
        }
        let named = |name: &str| Severity::ALL.into_iter().find(|status| status.as_str() == name);
        let statuses: Option<_> = asked.status.split(',').filter(|name| !name.is_empty()).map(named).collect();
        let statuses = statuses.ok_or("Invalid status: only passing, warning, critical and maintenance are known")?;
        let limit = if asked.limit == 0 { ROWS } else { asked.limit.min(MOST_ROWS) };
        Ok(ListingQuery {
            kind: ListingKind::parse(&asked.list)
                .ok_or("Invalid list: only nodes, services, boards and devices are known")?,
            days: asked.days,
            search: Search::parse(&asked.search)?,
            site: &asked.site,
            reading: &asked.reading,
            statuses,
            order,
            descending: direction == "desc",
            offset: usize::try_from(asked.offset).unwrap_or(usize::MAX),
            limit: limit as usize,
            leader: &asked.leader,
        })
    }

    /// Whether only a server with a history can sort this list.
    pub fn is_by_availability(&self) -> bool {
        self.order == Order::Availability
    }
}

/// What the history says about the rows of a list, for the days of its [`ListingQuery`]. Both are `None` for a name without a
/// history.
pub trait Past {
    /// Sorting calls this for all rows.
    fn availability(&self, name: &str) -> Option<Availability>;
    /// One letter for each slice of the time. It is only called for the rows of the page.
    fn timeline(&self, name: &str) -> Option<String>;
}

/// A node, or all instances of a service.
pub struct Item<'a> {
    pub name: &'a str,
    pub instances: Vec<(&'a Node<'a>, ServiceView<'a>)>,
    /// The node itself.
    pub node: Option<&'a Node<'a>>,
    /// Number of its checks by status.
    pub counts: Counts,
    /// Number of instances that are known to have no critical check. It is only counted for services.
    pub healthy: usize,
    /// Number of instances whose last known state is healthy, but cannot be updated.
    pub unknown: usize,
    /// The findings of a node.
    pub(crate) findings: &'a [Finding],
    /// Number of instances in maintenance. For a node it is 1 if the node itself is.
    maintained: usize,
    /// Whether it is a node that the others do not reach.
    pub failed: bool,
    /// Whether it is a device whose reports no gateway receives.
    pub(crate) lacks_gateway: bool,
}

impl<'a> Item<'a> {
    fn new(name: &'a str, node: Option<&'a Node<'a>>) -> Self {
        let failed = node.is_some_and(|node| node.has_failed);
        let (instances, counts) = (Vec::new(), Counts::default());
        Item {
            name,
            instances,
            node,
            counts,
            healthy: 0,
            unknown: 0,
            findings: &[],
            maintained: 0,
            failed,
            lacks_gateway: false,
        }
    }

    /// Returns the status as users see it. A service is only critical if none of its instances is healthy.
    pub fn status(&self) -> Severity {
        let mut counts = self.counts;
        // What one agent has seen in gossip is a problem, but other agents would not give the node the same status.
        let shared = self.findings.iter().filter(|finding| finding.kind != ProblemKind::Gossip);
        shared.for_each(|finding| counts.add(finding.status));
        let worst = counts.worst();
        if self.node.is_some() {
            return if self.maintained > 0 { Severity::Maintenance } else { worst };
        }
        if self.healthy == self.instances.len() {
            return worst;
        }
        match self.healthy + self.unknown {
            0 if self.maintained == self.instances.len() => Severity::Maintenance,
            0 => Severity::Critical,
            _ => Severity::Warning,
        }
    }

    /// Why the node cannot register. `None` if it can, or has failed.
    pub fn registration_problem(&self) -> Option<&'a str> {
        let found = self.findings.iter().find(|finding| finding.kind == ProblemKind::Registration && !self.failed);
        found.map(|finding| finding.text.as_str())
    }

    /// Whether it is a board that was provisioned, and has never joined.
    pub fn has_never_joined(&self) -> bool {
        self.node.is_some_and(|node| node.has_never_joined)
    }

    /// Whether it is a service without any instance that may be healthy.
    pub(crate) fn is_down(&self) -> bool {
        self.healthy + self.unknown == 0
    }

    /// The order of a list by status: the worst first, and among equal ones those with the fewest healthy instances.
    fn rank(&self) -> (Reverse<Severity>, bool, usize) {
        (Reverse(self.status()), !self.failed, self.healthy * 1000 / self.instances.len().max(1))
    }

    /// Returns the checks that count for this item and have at least this severity.
    fn checks(&self, least: Severity) -> impl Iterator<Item = CheckView<'a>> {
        let of_node = self.node.map(|node| (node, &node.checks[..]));
        let instances = if self.node.is_none() { &self.instances[..] } else { &[] };
        // The checks of a node are read once for all its instances.
        let of_instances = instances.chunk_by(|a, b| std::ptr::eq(a.0, b.0)).flat_map(|instances| {
            let node = instances[0].0;
            let of_services = instances.iter().map(move |(_, service)| (node, node.checks_of(*service)));
            std::iter::once((node, node.own_checks())).chain(of_services)
        });
        let all = of_node.into_iter().chain(of_instances);
        let all =
            all.flat_map(move |(node, checks)| checks.iter().filter(move |check| node.status_of(**check) >= least));
        all.copied().filter(|check| !self.failed || check.id() == SERF_HEALTH)
    }

    /// The site of the node, or that of each instance. It is empty for a node without one.
    fn sites(&self) -> impl Iterator<Item = &'a str> {
        let hosts = self.instances.iter().filter(|_| self.node.is_none()).map(|(node, _)| *node);
        self.node.into_iter().chain(hosts).map(|node| node.site())
    }

    /// All metadata of the node.
    pub fn all_meta(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let all = self.node.into_iter().flat_map(|node| node.meta.into_iter().flatten());
        all.map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// The value of the node's metadata with this key.
    pub fn meta(&self, key: &str) -> Option<&'a str> {
        self.node?.meta?.get(key).map(String::as_str)
    }

    /// Returns a property of a board, from its metadata or from its last report.
    fn board_property(&self, field: &Field) -> Option<&str> {
        match field {
            Field::Board => self.meta(BOARD),
            Field::Firmware => self.meta(FIRMWARE),
            Field::Reset => with_reason(self.node?, report(self.node?)).get("reset").copied(),
            _ => None,
        }
    }
}

/// Returns the last report of a board, or an empty text if there is none yet.
fn report<'a>(node: &NodeView<'a>) -> &'a str {
    node.checks.iter().find(|check| check.id() == CHECK).map_or("", |check| check.output())
}

impl Searched for Item<'_> {
    fn any(&self, field: &Field, test: &mut dyn FnMut(&str) -> bool) -> bool {
        let mut services = self.instances.iter().map(|(_, service)| *service);
        match field {
            Field::Board | Field::Firmware | Field::Reset => self.board_property(field).is_some_and(test),
            Field::Status => test(self.status().as_str()),
            Field::Kind => NodeKind::of_item(self).is_some_and(|kind| test(kind.into())),
            Field::Tag => services.any(|service| service.any_tag(&mut |tag| test(tag))),
            Field::Service => services.any(|service| test(service.name())),
            Field::Node => match self.node {
                Some(node) => test(node.name),
                None => self.instances.iter().any(|(node, _)| test(node.name)),
            },
            Field::Meta(key) => {
                let of_node = self.node.and_then(|node| node.meta?.get(key));
                let mut of_services = services.filter_map(|service| service.meta()?.get(key));
                of_node.is_some_and(|value| test(value)) || of_services.any(|value| test(value))
            }
            Field::Any => match self.node {
                Some(node) => {
                    let about = device::ABOUT.into_iter().filter_map(|key| self.meta(key));
                    [node.name, node.id, node.address].into_iter().chain(about).any(test)
                }
                None => {
                    let has = |service: ServiceView<'_>, test: &mut dyn FnMut(&str) -> bool| {
                        test(service.id()) || test(service.address()) || service.any_tag(&mut |tag| test(tag))
                    };
                    test(self.name) || services.any(|service| has(service, test))
                }
            },
        }
    }
}

impl Health<'_> {
    /// Returns the rows of a list, sorted by name.
    pub fn items(&self, kind: ListingKind) -> Vec<Item<'_>> {
        items(kind, self)
    }
}

fn is_listed_board(node: &Node<'_>, findings: &[Finding]) -> bool {
    let has = |key| node.meta.is_some_and(|meta| meta.contains_key(key));
    let mut refusals = findings.iter().filter(|finding| finding.kind == ProblemKind::Registration);
    match NodeKind::of(node) {
        // A board that has just joined is not listed yet, because it would count as healthy.
        NodeKind::Board if has(UNREGISTERED) && !has(BOARD) => {
            let has_registered = !node.services.is_empty() || node.checks.iter().any(|check| check.id() != SERF_HEALTH);
            has_registered || node.has_failed || Awaited::of_node(node).is_some() || refusals.next().is_some()
        }
        NodeKind::Board => true,
        // Consul's servers do not mark a board that cannot register.
        NodeKind::Member | NodeKind::External => refusals.any(|finding| finding.is_board),
        NodeKind::Server | NodeKind::Client | NodeKind::Sleeping | NodeKind::Mqtt | NodeKind::Watched => false,
    }
}

fn items<'a>(kind: ListingKind, health: &'a Health<'a>) -> Vec<Item<'a>> {
    let nodes = &health.nodes;
    if kind != ListingKind::Services {
        let is_listed = |node: &&Node<'_>| match kind {
            ListingKind::Boards => is_listed_board(node, health.of(node.name)),
            ListingKind::Devices => NodeKind::of(node).is_device(),
            ListingKind::Nodes | ListingKind::Services => true,
        };
        let items = nodes.iter().filter(is_listed).map(|node| {
            let mut item = Item { findings: health.of(node.name), ..Item::new(node.name, Some(node)) };
            item.counts = node.count(&node.checks);
            item.lacks_gateway = health.without_gateway.contains(node.name);
            item.maintained = node.maintenance.is_some().into();
            item.instances = node.services.iter().map(|service| (node, *service)).collect();
            item
        });
        let mut items: Vec<_> = items.collect();
        items.sort_by_key(|item| item.name);
        return items;
    }
    let mut services: BTreeMap<&str, Item<'_>> = BTreeMap::new();
    for Instance { node, service, counts, state } in health.instances() {
        let item = services.entry(service.name()).or_insert_with(|| Item::new(service.name(), None));
        item.instances.push((node, service));
        item.healthy += usize::from(state == InstanceState::Healthy);
        item.unknown += usize::from(state == InstanceState::Unknown);
        item.maintained += usize::from(state == InstanceState::Maintenance);
        item.counts.join(counts);
    }
    // A lost service is listed without instances.
    for node in nodes {
        for check in health.lost_on(node) {
            services.entry(check.service_name()).or_insert_with(|| {
                let mut item = Item::new(check.service_name(), None);
                item.counts.add(if node.maintenance.is_some() { Severity::Maintenance } else { Severity::Critical });
                item
            });
        }
    }
    services.into_values().collect()
}

/// Counts items by status.
pub fn count<'a>(items: impl IntoIterator<Item = &'a Item<'a>>) -> Counts {
    let mut counts = Counts::default();
    items.into_iter().for_each(|item| counts.add(item.status()));
    counts
}

/// Since when a check has its status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Since {
    /// Unix milliseconds, or 0 if it is unknown.
    pub unix_millis: u64,
    /// Whether the check has had this status since it was registered.
    pub registered: bool,
}

/// A row of the response.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    name: &'a str,
    status: Severity,
    /// Start of this status in Unix milliseconds, or 0 if it is unknown.
    since: u64,
    /// Whether it has had this status since it was registered.
    #[serde(skip_serializing_if = "is_zero")]
    registered: bool,
    /// Number of checks by status.
    checks: Counts,
    /// Whether it is a node that the others do not reach.
    #[serde(skip_serializing_if = "is_zero")]
    failed: bool,
    #[serde(skip_serializing_if = "is_zero")]
    never_joined: bool,
    /// Whether it is a board that keeps restarting.
    #[serde(skip_serializing_if = "is_zero")]
    restarting: bool,
    /// Why the node cannot register, and what to do.
    #[serde(skip_serializing_if = "str::is_empty")]
    problem: &'a str,
    /// What is wrong with a node besides its checks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    findings: Vec<&'a str>,
    /// The output of the worst check of a board or device that is not passing.
    #[serde(skip_serializing_if = "str::is_empty")]
    reason: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    site: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    room: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    availability: Option<Availability>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeline: Option<String>,
    /// The reading that the request names, if it is current.
    #[serde(skip_serializing_if = "Option::is_none")]
    reading: Option<Reading<'a>>,
    #[serde(flatten)]
    more: More<'a>,
    #[serde(skip)]
    worst: Vec<CheckView<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum More<'a> {
    #[serde(rename_all = "PascalCase")]
    Node {
        #[serde(rename = "ID")]
        id: &'a str,
        address: &'a str,
        services: usize,
        leader: bool,
    },
    #[serde(rename_all = "PascalCase")]
    Board {
        address: &'a str,
        board: &'a str,
        firmware: &'a str,
        /// Number of its release, if it can be updated over the network: 0 if the firmware was written by cable.
        #[serde(skip_serializing_if = "str::is_empty")]
        release: &'a str,
        /// What an update is doing, such as `17 loading`.
        #[serde(skip_serializing_if = "str::is_empty")]
        update: &'a str,
        /// The number of its starts, or a random text if it saves nothing.
        #[serde(skip_serializing_if = "str::is_empty")]
        start: &'a str,
        report: BTreeMap<&'a str, &'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        remote: Option<RemoteRecord>,
    },
    Device(device::Row<'a>),
    #[serde(rename_all = "PascalCase")]
    Service {
        instances: usize,
        healthy: usize,
        #[serde(skip_serializing_if = "is_zero")]
        unknown: usize,
        nodes: usize,
        tags: Vec<&'a str>,
        tag_count: usize,
    },
}

/// The response: one page of a list.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Page<'a> {
    /// Number of all rows, without search and filter.
    total: usize,
    /// Number of rows that match the search and the filter.
    matched: usize,
    /// Number of rows that match the search, by status.
    counts: Counts,
    /// Whether the servers keep a history, so that rows can have dates.
    history: bool,
    /// The number of days that the rows' timelines cover, if they have any.
    #[serde(skip_serializing_if = "is_zero")]
    days: u64,
    /// The sites of all rows, without search and filter.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    sites: Vec<&'a str>,
    /// Whether ACLs have hidden nodes or services.
    #[serde(skip_serializing_if = "is_zero")]
    hidden: bool,
    /// Number of boards by the values of the fields in `GROUPS`.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<[BTreeMap<String, usize>; 3]>,
    /// The names of the readings of the boards or devices that match the search.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    readings: Vec<Cow<'a, str>>,
    /// The kinds of the nodes that match the search.
    #[serde(skip_serializing_if = "Kinds::is_empty")]
    kinds: Kinds<'a>,
    /// The unfinished rollouts, in the list of boards. The search does not change them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rollouts: Vec<Progress<'a>>,
    /// The silences that name one of the rows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    silences: Vec<&'a Silence>,
    rows: Vec<Row<'a>>,
}

impl<'a> Page<'a> {
    /// Creates the page without dates. [`Page::date`] adds them.
    pub fn new(health: &'a Health<'a>, wish: &ListingQuery<'_>) -> Self {
        Page::with_past(health, wish, None)
    }

    /// The same, with the availability and the timeline of each row.
    pub fn with_past(health: &'a Health<'a>, wish: &ListingQuery<'_>, past: Option<&dyn Past>) -> Self {
        let kind = wish.kind;
        let mut items = health.items(kind);
        let total = items.len();
        let rollouts = if kind == ListingKind::Boards { rollouts(&items) } else { Vec::new() };
        let mut sites = BTreeSet::new();
        sites.extend(items.iter().flat_map(Item::sites).filter(|site| !site.is_empty()));
        items.retain(|item| wish.site.is_empty() || item.sites().any(|site| same(site, wish.site)));
        items.retain(|item| wish.search.matches(item));
        let counts = count(&items);
        let mut kinds = Kinds::count(&items);
        let groups = (kind == ListingKind::Boards).then(|| {
            GROUPS.map(|field| {
                let mut numbers = BTreeMap::new();
                for value in items.iter().filter_map(|item| item.board_property(&field)) {
                    *numbers.entry(value.to_owned()).or_default() += 1;
                }
                numbers
            })
        });
        let has_readings = matches!(kind, ListingKind::Boards | ListingKind::Devices);
        let readings = if has_readings { known_names(items.iter().map(Item::readings)) } else { Vec::new() };
        if !wish.statuses.is_empty() {
            items.retain(|item| wish.statuses.contains(&item.status()));
        }
        match wish.order {
            Order::Name => {}
            // Ascending means the worst first, as in Consul's pages.
            Order::Status => items.sort_by_key(Item::rank),
            Order::Fit => items.sort_by_key(|item| (wish.search.distance(item.name), item.rank())),
            Order::Signal | Order::Reading => {
                let name = if wish.order == Order::Signal { SIGNAL } else { wish.reading };
                let sign = if wish.descending { -1.0 } else { 1.0 };
                sort_by_value(&mut items, |item| Some(sign * item.readings().find(name)?.value));
            }
            Order::Availability => items.sort_by_cached_key(|item| {
                let share = past.and_then(|past| past.availability(item.name)?.share());
                (share.is_some() == wish.descending, share)
            }),
            Order::Size => items.sort_by_key(|item| item.instances.len()),
        }
        if wish.descending && !matches!(wish.order, Order::Signal | Order::Reading) {
            items.reverse();
        }
        let matched = items.len();
        let rows = items.into_iter().skip(wish.offset).take(wish.limit).inspect(|item| kinds.name(item));
        let rows: Vec<_> = rows.map(|item| item.into_row(wish, past)).collect();
        let names: HashSet<_> = rows.iter().map(|row| fold(row.name)).collect();
        let row_sites: HashSet<_> = rows.iter().map(|row| fold(row.site)).collect();
        let is_shown = |it: &&Silence| match it.site() {
            _ if kind == ListingKind::Services => names.contains(&*fold(&it.service)),
            Some(site) => row_sites.contains(&*fold(site)),
            None => names.contains(&*fold(&it.node)),
        };
        let silences = health.silences.all().iter().filter(is_shown).collect();
        Page {
            total,
            matched,
            counts,
            history: false,
            days: past.map_or(0, |_| wish.days),
            sites: sites.into_iter().take(SITES).collect(),
            hidden: health.is_partial,
            groups,
            readings,
            kinds,
            rollouts,
            silences,
            rows,
        }
    }

    /// Returns the nodes whose history [`Page::date`] needs.
    pub fn watched(&self) -> Vec<String> {
        let checks = self.rows.iter().flat_map(|row| &row.worst);
        checks.map(|check| check.node()).collect::<HashSet<_>>().into_iter().map(Into::into).collect()
    }

    /// Adds the dates.
    pub fn date(&mut self, since: impl Fn(CheckView<'_>) -> Since) {
        self.history = true;
        for row in &mut self.rows {
            let dates = row.worst.iter().map(|check| since(*check));
            // A row has been passing since the last of its checks recovered, and failing since the first of them
            // failed.
            let since = if row.status == Severity::Passing { dates.max() } else { dates.min() }.unwrap_or_default();
            (row.since, row.registered) = (since.unix_millis, since.unix_millis > 0 && since.registered);
        }
    }
}

impl<'a> Item<'a> {
    fn into_row(self, wish: &ListingQuery<'_>, past: Option<&dyn Past>) -> Row<'a> {
        let ListingQuery { kind, leader, reading, .. } = *wish;
        let status = self.status();
        let causes = |check: &CheckView<'_>| status != Severity::Maintenance || is_maintenance(check.id());
        let worst: Vec<_> = self.checks(status).filter(causes).take(DATED).collect();
        let has_reason = status != Severity::Passing && matches!(kind, ListingKind::Boards | ListingKind::Devices);
        let reason = worst.first().filter(|_| has_reason).map_or("", |check| check.output());
        let more = match self.node {
            Some(node) if kind == ListingKind::Boards => {
                let meta = |key: &str| node.meta.and_then(|meta| meta.get(key)).map_or("", String::as_str);
                let report = with_reason(node, report(node));
                More::Board {
                    address: node.address,
                    board: meta(BOARD),
                    firmware: meta(FIRMWARE),
                    release: meta(RELEASE),
                    update: meta(UPDATE),
                    start: Start::of(node).map_or("", |start| start.id),
                    report,
                    remote: RemoteRecord::of_node(node),
                }
            }
            Some(node) if kind == ListingKind::Devices => More::Device(device::Row::new(node)),
            Some(node) => More::Node {
                id: node.id,
                address: node.address,
                services: self.instances.len(),
                leader: self.instances.iter().any(|(node, service)| {
                    service.name() == "consul"
                        && leader.rsplit_once(':').is_some_and(|(address, port)| {
                            address.trim_matches(['[', ']']) == node.address && port == service.port().to_string()
                        })
                }),
            },
            None => {
                let mut tags = BTreeSet::new();
                for (_, service) in &self.instances {
                    service.any_tag(&mut |tag| {
                        tags.insert(tag);
                        false
                    });
                }
                More::Service {
                    instances: self.instances.len(),
                    healthy: self.healthy,
                    unknown: self.unknown,
                    nodes: self.instances.iter().map(|(node, _)| node.name).collect::<HashSet<_>>().len(),
                    tag_count: tags.len(),
                    tags: tags.into_iter().take(TAGS).collect(),
                }
            }
        };
        Row {
            name: self.name,
            status,
            since: 0,
            registered: false,
            checks: self.counts,
            failed: self.failed,
            never_joined: self.has_never_joined(),
            restarting: self.findings.iter().any(|finding| finding.kind == ProblemKind::Restarts),
            problem: self.registration_problem().unwrap_or_default(),
            findings: self.findings.iter().map(|finding| finding.text.as_str()).collect(),
            reason: &reason[..reason.floor_char_boundary(REASON)],
            site: self.node.map_or("", |node| node.site()),
            room: places::room(self.node.and_then(|node| node.meta)),
            availability: past.and_then(|past| past.availability(self.name)),
            timeline: past.and_then(|past| past.timeline(self.name)),
            reading: if reading.is_empty() { None } else { self.readings().find(reading) },
            more,
            worst,
        }
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::{NodeInfo, NodeService};
    use serde_json::{Value, json};

    use super::*;

    /// A name's length is its time down. `new` has no history.
    struct ByLength;

    impl Past for ByLength {
        fn availability(&self, name: &str) -> Option<Availability> {
            (name != "new").then_some(Availability { up: 100, down: name.len() as u64, ..Availability::default() })
        }

        fn timeline(&self, name: &str) -> Option<String> {
            Some(name.to_uppercase())
        }
    }

    fn page(request: &ListingRequest) -> Value {
        let nodes = [("a", "north", "web"), ("bbb", "north-2", "db"), ("cc", "", "web"), ("new", "north", "dns")];
        let nodes = nodes.map(|(name, site, service)| NodeInfo {
            node: name.into(),
            meta: Some([("site".to_owned(), site.to_owned()), ("Room".to_owned(), "hall".to_owned())].into()),
            services: Some(vec![NodeService { id: service.into(), service: service.into(), ..<_>::default() }]),
            ..NodeInfo::default()
        });
        let views: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
        let health = Health::new(&views, Vec::new(), false);
        serde_json::to_value(Page::with_past(&health, &ListingQuery::new(request).unwrap(), Some(&ByLength))).unwrap()
    }

    fn names(request: &ListingRequest) -> Value {
        page(request)["Rows"].as_array().unwrap().iter().map(|row| row["Name"].clone()).collect()
    }

    #[test]
    fn an_unknown_availability_comes_last() {
        let sorted = |sort: &str| ListingRequest { sort: sort.into(), days: 7, ..<_>::default() };
        assert_eq!(names(&sorted("Availability")), json!(["bbb", "cc", "a", "new"]));
        assert_eq!(names(&sorted("Availability:desc")), json!(["a", "cc", "bbb", "new"]));
        assert_eq!(page(&sorted("Availability"))["Rows"][0]["Timeline"], "BBB");
        for days in [0, 2] {
            assert!(ListingQuery::new(&ListingRequest { days, ..sorted("Availability") }).is_err(), "{days}");
        }
    }

    #[test]
    fn a_site_selects_its_nodes_and_their_services() {
        let north = |list: &str| ListingRequest { list: list.into(), site: "north".into(), ..<_>::default() };
        assert_eq!(names(&north("nodes")), json!(["a", "new"]));
        assert_eq!(names(&north("services")), json!(["dns", "web"]));
        let page = page(&north("nodes"));
        assert_eq!(page["Sites"], json!(["north", "north-2"]));
        assert_eq!([&page["Rows"][0]["Site"], &page["Rows"][0]["Room"]], ["north", "hall"]);
    }
}
