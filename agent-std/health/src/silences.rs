//! Silences: an index that says which symptoms they name.

mod coverage;
mod naming;
mod request;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use agent_base::{
    model::Silence,
    name_case::{fold, same},
};

use self::naming::Named;
pub use self::naming::{Target, describe, names_a_check, names_this_check};
use crate::{ProblemKind, Symptom, node::SIDECAR};

/// The silences that have not ended, indexed by node, service and problem. Clones share the index.
#[derive(Clone, Debug, Default)]
pub struct Silences(Arc<Index>);

#[derive(Debug, Default)]
struct Index {
    all: Vec<Silence>,
    /// By node, and then by service.
    ends: ByName<ByName<Ends>>,
    /// By site, and then by service.
    of_sites: ByName<ByName<Ends>>,
}

/// One value for the silences that leave a name out, and one for each name.
#[derive(Debug, Default)]
struct ByName<T> {
    any: T,
    named: HashMap<String, T>,
}

/// When the silences of one node and service end, by their problem.
#[derive(Debug, Default)]
struct Ends {
    by_name: ByName<u64>,
    /// Those that must not cover the kind with the same name.
    only_checks: ByName<u64>,
    by_kind: BTreeMap<ProblemKind, u64>,
}

/// The silences that apply to one service on one node: those for the node, for its site and for all, each with and without the
/// service.
#[derive(Clone, Copy)]
struct OfService<'a>([Option<&'a Ends>; 6]);

/// What silences can name of a symptom. The default is any check.
#[derive(Clone, Copy, Default)]
struct Subject<'a> {
    node: &'a str,
    site: &'a str,
    service: &'a str,
    kind: ProblemKind,
    name: &'a str,
    check_id: &'a str,
}

impl Silences {
    /// Indexes `all`. The caller leaves out those that have ended.
    pub fn new(all: Vec<Silence>) -> Self {
        let mut ends = ByName::<ByName<Ends>>::default();
        let mut of_sites = ByName::<ByName<Ends>>::default();
        for silence in &all {
            let by_service = match silence.site() {
                Some(site) => of_sites.entry(site),
                None => ends.entry(&silence.node),
            };
            by_service.entry(&silence.service).add(&silence.problem, silence.until);
        }
        Silences(Arc::new(Index { all, ends, of_sites }))
    }

    /// Returns them in the order in which they were given.
    pub fn all(&self) -> &[Silence] {
        &self.0.all
    }

    /// Returns the end of the silence that would cover a failing check that is no longer in the catalog, in Unix
    /// milliseconds, or 0. `site` is that of its node, and `service` the name of its service. Both may be empty.
    pub fn until_of_removed(&self, node: &str, site: &str, service: &str, check_id: &str, check_name: &str) -> u64 {
        let own = self.until(Subject { node, site, service, kind: ProblemKind::Check, name: check_name, check_id });
        let owner = service.strip_suffix(SIDECAR);
        let of_owner = owner.map(|service| Subject { node, site, service, ..Subject::default() });
        own.max(of_owner.map_or(0, |owner| self.until(owner)))
    }

    /// Returns the latest end of the silences that name `subject`, or 0.
    fn until(&self, subject: Subject<'_>) -> u64 {
        self.of_service(subject.node, subject.site, subject.service).until(subject)
    }

    fn of_service(&self, node: &str, site: &str, service: &str) -> OfService<'_> {
        let any_node = &self.0.ends.any;
        let this_node = self.0.ends.get(node);
        let this_site = self.0.of_sites.get(site);
        OfService([
            Some(&any_node.any),
            any_node.get(service),
            this_node.map(|by_service| &by_service.any),
            this_node.and_then(|by_service| by_service.get(service)),
            this_site.map(|by_service| &by_service.any),
            this_site.and_then(|by_service| by_service.get(service)),
        ])
    }
}

impl PartialEq for Silences {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.all() == other.all()
    }
}

impl<T: Default> ByName<T> {
    fn entry(&mut self, name: &str) -> &mut T {
        if name.is_empty() { &mut self.any } else { self.named.entry(fold(name).into_owned()).or_default() }
    }

    fn get(&self, name: &str) -> Option<&T> {
        if self.named.is_empty() { None } else { self.named.get(&*fold(name)) }
    }
}

impl OfService<'_> {
    fn until(self, subject: Subject<'_>) -> u64 {
        self.0.iter().flatten().fold(0, |latest, ends| latest.max(ends.until(subject)))
    }
}

impl Ends {
    fn add(&mut self, problem: &str, until: u64) {
        let extend = |end: &mut u64| *end = until.max(*end);
        extend(self.by_name.entry(problem));
        match Named::parse(problem) {
            Named::Word("") => {}
            Named::Check(name) => extend(self.only_checks.entry(name)),
            Named::Kind(kind) => extend(self.by_kind.entry(kind).or_default()),
            // The title of a kind is the name of its symptoms.
            Named::Word(word) => {
                if let Some(kind) = ProblemKind::parse(word) {
                    extend(self.by_kind.entry(kind).or_default());
                }
            }
        }
    }

    fn until(&self, subject: Subject<'_>) -> u64 {
        // Most silences name no problem. Each other one is in `by_name`.
        if self.by_name.named.is_empty() {
            return self.by_name.any;
        }
        let named = |ends: &ByName<u64>| ends.get(subject.name).max(ends.get(subject.check_id)).copied().unwrap_or(0);
        let of_check = if subject.kind == ProblemKind::Check { named(&self.only_checks) } else { 0 };
        let of_kind = self.by_kind.get(&subject.kind).copied().unwrap_or(0);
        self.by_name.any.max(named(&self.by_name)).max(of_check).max(of_kind)
    }
}

impl<'a> Subject<'a> {
    fn of(symptom: &Symptom<'a>) -> Self {
        let Symptom { node, site, service, kind, name, check, .. } = *symptom;
        Subject { node, site, service, kind, name, check_id: check.map_or("", |check| check.id()) }
    }
}

/// Whether a silence is about this node, which is at `site`.
pub fn is_about_node(silence: &Silence, node: &str, site: &str) -> bool {
    silence.site().map_or_else(|| matches(&silence.node, node), |wanted| same(wanted, site))
}

/// Whether `name` fits a name of a silence, in which an empty one stands for all.
fn matches(wanted: &str, name: &str) -> bool {
    wanted.is_empty() || same(wanted, name)
}
