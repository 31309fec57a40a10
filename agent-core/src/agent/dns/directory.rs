//! The directory that answers DNS queries: the members, our own services, and stored answers of servers.

use core::{cell::Cell, ops::ControlFlow};

use super::{AnswerState, DnsTables, Record, key_of};
use crate::{
    config::Config,
    dns::{Address, Directory, Found, Instance, Kind, Lookup, Pairs, serve_stale},
    local::Local,
    pool::{MemberStatus, Pool},
    time::Instant,
};

/// The data that DNS answers come from: the members, our own services, and stored answers of servers.
pub(super) struct AgentDirectory<'a, 'm> {
    pub now: Instant,
    pub config: &'a Config<'m>,
    /// Our current metadata. The configuration may have an older version.
    pub meta: &'a [(&'a str, &'a str)],
    /// The token with which servers are asked.
    pub token: &'m str,
    pub pool: &'a Pool<'m>,
    pub local: &'a Local<'m>,
    pub tables: &'a DnsTables<'m>,
    /// A server can be asked.
    pub online: bool,
    /// The query has waited for a server long enough.
    pub impatient: bool,
    /// A stored answer was used because no server could be asked.
    pub stale: Cell<bool>,
}

pub(super) type Visit<'v> = &'v mut dyn FnMut(Instance<'_>) -> ControlFlow<()>;

impl Directory for AgentDirectory<'_, '_> {
    fn find(&self, lookup: &Lookup, visit: Visit<'_>) -> Found {
        let kind = lookup.kind();
        match kind {
            // Only servers know service mesh names and prepared queries.
            Kind::Connect | Kind::Ingress | Kind::Query => return Found::No,
            #[cfg(feature = "recursors")]
            Kind::Host => return Found::No,
            // The calls of boards have no field for a site.
            #[cfg(feature = "sites")]
            Kind::Service if !lookup.site().is_empty() => return Found::No,
            Kind::Service => {}
            Kind::Node | Kind::Reverse | Kind::Servers => {
                if self.is_ours(lookup) && self.members(lookup, visit) {
                    return Found::Yes;
                }
                if kind != Kind::Node {
                    return Found::No;
                }
            }
        }
        self.asked(lookup, visit)
    }

    fn may_be_stale(&self) -> bool {
        true
    }

    fn is_stale(&self) -> bool {
        self.stale.get()
    }
}

impl AgentDirectory<'_, '_> {
    fn is_ours(&self, lookup: &Lookup) -> bool {
        is_in(self.config.datacenter, lookup)
    }

    /// Visits the member whose name or address `lookup` contains, or all servers. Returns whether there was one.
    fn members(&self, lookup: &Lookup, visit: Visit<'_>) -> bool {
        let (kind, mut found) = (lookup.kind(), false);
        for (nth, member) in self.pool.members().enumerate() {
            let ip = member.address.ip();
            let is_it = match kind {
                Kind::Servers => {
                    member.status == MemberStatus::Alive
                        && member.is_server()
                        && member.tag("dc") == Some(self.config.datacenter)
                }
                _ if member.status == MemberStatus::Left => false,
                Kind::Reverse => lookup.address() == Some(ip),
                _ => member.name.eq_ignore_ascii_case(lookup.name()),
            };
            if is_it {
                found = true;
                let mut node = Instance::new(member.name, Address::Ip(ip));
                let own: &dyn Pairs = &self.meta;
                if nth == 0 {
                    node.meta = own;
                }
                if visit(node).is_break() || kind != Kind::Servers {
                    break;
                }
            }
        }
        found
    }

    /// Uses the stored answer of a server, or says that a server has to be asked.
    fn asked(&self, lookup: &Lookup, visit: Visit<'_>) -> Found {
        let slot = self.tables.slot(key_of(lookup, self.token));
        let answer = slot.map_or(AnswerState::Nothing, |slot| slot.fresh(self.now));
        if answer == AnswerState::Refused {
            return Found::Ask;
        }
        let stale = !self.online || answer != AnswerState::Known;
        let mut found = if self.online { Found::Ask } else { Found::No };
        if self.online && !self.impatient && matches!(answer, AnswerState::Nothing | AnswerState::Pending) {
            return found;
        }
        // There is no recent answer of a server, so use our own services.
        if stale && lookup.kind() == Kind::Service && self.is_ours(lookup) {
            let own = own_instances(self.config, self.pool, self.local, lookup, &mut |instance| {
                // If our instance is not healthy, another node may have one that is.
                if self.config.dns.takes(instance.health) {
                    found = Found::Yes;
                }
                visit(instance)
            });
            if own.is_break() {
                return Found::Yes;
            }
        }
        let Some(slot) = slot.filter(|slot| !stale || slot.is_kept(self.now)) else { return found };
        for record in slot.records.iter().take(slot.count.into()) {
            // A stored answer may contain nodes that have disappeared since.
            if stale && self.is_gone(record, lookup) {
                continue;
            }
            self.stale.set(self.stale.get() | stale);
            let mut instance = Instance::new(record.node.as_str(), Address::parse(record.node_address.as_str()));
            instance.service_address = Address::parse(record.service_address.as_str());
            instance.port = record.port;
            instance.weights = (record.weight_passing.max(1), record.weight_warning.max(1));
            instance.health = record.health;
            if visit(instance).is_break() {
                break;
            }
        }
        Found::Yes
    }

    /// Whether a stored record of our datacenter must be left out: gossip says that its node is gone, or it is one of
    /// our own services, which our own tables know better.
    fn is_gone(&self, record: &Record, lookup: &Lookup) -> bool {
        let node = record.node.as_str();
        let own = lookup.kind() == Kind::Service && node == self.config.pool.name;
        self.is_ours(lookup) && (own || serve_stale::is_gone(self.pool, node))
    }
}

/// Whether `lookup` is for the datacenter `own`.
pub(super) fn is_in(own: &str, lookup: &Lookup) -> bool {
    let datacenter = lookup.datacenter();
    datacenter.is_empty() || datacenter.eq_ignore_ascii_case(own)
}

/// Visits our own instances of the service in `lookup`.
pub(super) fn own_instances(
    config: &Config<'_>,
    pool: &Pool<'_>,
    local: &Local<'_>,
    lookup: &Lookup,
    visit: Visit<'_>,
) -> ControlFlow<()> {
    for service in local.services().filter(|service| service.name().eq_ignore_ascii_case(lookup.name())) {
        if lookup.tag().is_empty() || service.tags().any(|tag| tag.eq_ignore_ascii_case(lookup.tag())) {
            let mut instance = Instance::new(config.pool.name, Address::Ip(pool.own_address().ip()));
            instance.service = service.name();
            instance.service_address = Address::parse(service.address());
            instance.port = service.port();
            instance.weights = service.weights();
            instance.health = local.health_of(service.id());
            visit(instance)?;
        }
    }
    ControlFlow::Continue(())
}
