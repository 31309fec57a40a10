//! Silences: which symptoms they cover, and which ones an operator may create.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    iter,
    sync::Arc,
};

use agent_base::{
    model::{SERF_HEALTH, Silence},
    name_case::{fold, same},
    text::is_unprintable,
};

use crate::{Health, ProblemKind, Symptom};

/// Maximum length of a reason, in bytes.
const MAX_REASON: usize = 200;
/// Maximum length of a name, in bytes.
const MAX_NAME: usize = 512;
/// Maximum duration in milliseconds: a year. A silence without an end would be forgotten.
const MAX_DURATION: u64 = 366 * 24 * 3600 * 1000;
/// Maximum number of problems that a refusal suggests.
const SUGGESTED: usize = 10;

/// The silences that have not ended, indexed by node, service and problem. Clones share the index.
#[derive(Clone, Debug, Default)]
pub struct Silences(Arc<Index>);

#[derive(Debug, Default)]
struct Index {
    all: Vec<Silence>,
    /// By node, and then by service.
    ends: ByName<ByName<Ends>>,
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
    by_kind: BTreeMap<ProblemKind, u64>,
}

/// What silences can name of a symptom.
#[derive(Clone, Copy, Default)]
struct Subject<'a> {
    node: &'a str,
    service: &'a str,
    kind: ProblemKind,
    name: &'a str,
    check_id: &'a str,
}

impl Silences {
    /// Indexes `all`. The caller leaves out those that have ended.
    pub fn new(all: Vec<Silence>) -> Self {
        let mut ends = ByName::<ByName<Ends>>::default();
        for silence in &all {
            ends.entry(&silence.node).entry(&silence.service).add(&silence.problem, silence.until);
        }
        Silences(Arc::new(Index { all, ends }))
    }

    /// Returns them in the order in which they were given.
    pub fn all(&self) -> &[Silence] {
        &self.0.all
    }

    /// Returns the end of the silence that would cover a failing check that is no longer in the catalog, in Unix
    /// milliseconds, or 0. `service` is the name of its service, and may be empty.
    pub fn until_of_removed(&self, node: &str, service: &str, check_id: &str, check_name: &str) -> u64 {
        self.until(Subject { node, service, kind: ProblemKind::Check, name: check_name, check_id })
    }

    /// Returns the latest end of the silences that name `subject`, or 0.
    fn until(&self, subject: Subject<'_>) -> u64 {
        let ends = self.0.ends.matching(subject.node).flat_map(|by_service| by_service.matching(subject.service));
        ends.map(|ends| ends.until(subject)).max().unwrap_or(0)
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

    fn matching(&self, name: &str) -> impl Iterator<Item = &T> {
        iter::once(&self.any).chain(self.get(name))
    }
}

impl Ends {
    fn add(&mut self, problem: &str, until: u64) {
        let extend = |end: &mut u64| *end = until.max(*end);
        extend(self.by_name.entry(problem));
        if !problem.is_empty()
            && let Some(kind) = ProblemKind::parse(problem)
        {
            extend(self.by_kind.entry(kind).or_default());
        }
    }

    fn until(&self, subject: Subject<'_>) -> u64 {
        let named =
            [self.by_name.get(subject.name), self.by_name.get(subject.check_id), self.by_kind.get(&subject.kind)];
        named.into_iter().flatten().fold(self.by_name.any, |latest, end| latest.max(*end))
    }
}

impl<'a> Subject<'a> {
    fn of(symptom: &Symptom<'a>) -> Self {
        let Symptom { node, service, kind, name, check, .. } = *symptom;
        Subject { node, service, kind, name, check_id: check.map_or("", |check| check.id()) }
    }
}

impl Health<'_> {
    /// Marks the symptoms that a silence covers.
    pub(crate) fn mark_silenced(&self, symptoms: &mut [Symptom<'_>]) {
        if self.silences.all().is_empty() {
            return;
        }
        for symptom in symptoms.iter_mut().filter(|it| !it.is_planned() && it.kind != ProblemKind::NoLeader) {
            symptom.silenced_until = self.silences.until(Subject::of(symptom));
        }
    }
}

/// `kind` is the kind that the silence names, if any.
fn covers(silence: &Silence, kind: Option<ProblemKind>, symptom: &Symptom<'_>) -> bool {
    let Silence { node, service, problem, .. } = silence;
    let is_check = || symptom.check.is_some_and(|check| same(check.id(), problem));
    matches(node, symptom.node)
        && matches(service, symptom.service)
        && (matches(problem, symptom.name) || kind == Some(symptom.kind) || is_check())
}

fn matches(wanted: &str, name: &str) -> bool {
    wanted.is_empty() || same(wanted, name)
}

impl Health<'_> {
    /// Checks a new silence at the time `now`, in Unix milliseconds.
    ///
    /// # Errors
    /// It is incomplete, or could never cover anything, most likely because of a typo.
    pub fn check_silence(&self, silence: &Silence, now: u64) -> Result<(), String> {
        let Silence { node, service, problem, until, reason, .. } = silence;
        let (names, kind) = ([node, service, problem], ProblemKind::parse(problem));
        let why = match () {
            () if names.iter().all(|name| name.is_empty()) => "name a node, a service or a problem".to_owned(),
            () if names.iter().any(|name| name.len() > MAX_NAME) => format!("a name has more than {MAX_NAME} bytes"),
            () if reason.trim().is_empty() => "a silence needs a reason".to_owned(),
            () if reason.len() > MAX_REASON => format!("the reason has more than {MAX_REASON} bytes"),
            () if reason.contains(is_unprintable) => "the reason must be one line of text".to_owned(),
            () if *until <= now => "its end is in the past, by the leader's clock".to_owned(),
            () if until - now > MAX_DURATION => "a silence lasts a year at most".to_owned(),
            () if kind == Some(ProblemKind::NoLeader) => "a cluster without a leader cannot be silenced".to_owned(),
            () => return self.check_target(silence, kind),
        };
        Err(why)
    }

    fn check_target(&self, silence: &Silence, kind: Option<ProblemKind>) -> Result<(), String> {
        let Silence { node, service, problem, .. } = silence;
        let symptoms = self.symptoms();
        if symptoms.iter().any(|symptom| covers(silence, kind, symptom)) {
            return Ok(());
        }
        let hidden = if self.is_partial { " that this token may read" } else { "" };
        let nodes = || self.nodes.iter().filter(|it| matches(node, it.name));
        let has_service = |name: &str| nodes().flat_map(|it| &it.services).any(|it| same(it.name(), name));
        if !node.is_empty() && nodes().next().is_none() {
            let is_service = self.nodes.iter().flat_map(|it| &it.services).any(|it| same(it.name(), node));
            let hint = if is_service { ", but a service with this name: see -service" } else { "" };
            return Err(format!("there is no node {node:?}{hidden}{hint}"));
        }
        if !service.is_empty() && !has_service(service) {
            let place = if node.is_empty() { String::new() } else { format!(" on {node:?}") };
            return Err(format!("there is no service {service:?}{place}{hidden}"));
        }
        let checks = || nodes().flat_map(|it| &it.checks).filter(|it| matches(service, it.service_name()));
        // Only checks and maintenance belong to a service.
        let is_kind = kind.is_some_and(|kind| service.is_empty() || kind == ProblemKind::Check);
        if problem.is_empty() || is_kind || checks().any(|it| same(it.id(), problem) || same(it.name(), problem)) {
            return Ok(());
        }
        let own = symptoms.iter().filter(|it| matches(node, it.node) && matches(service, it.service));
        let mut names: BTreeSet<&str> = own.map(|it| it.name).collect();
        names.extend(checks().filter(|it| it.id() != SERF_HEALTH).map(|it| it.id()).take(SUGGESTED));
        let names = Vec::from_iter(names.into_iter().take(SUGGESTED));
        let known = if names.is_empty() { String::new() } else { format!(". Try one of {names:?}") };
        Err(format!("{problem:?} is no kind of problem there, and no check has this ID or name{known}"))
    }
}

#[cfg(test)]
mod tests {
    use agent_base::{listed::NodeView, model::NodeInfo};
    use serde_json::json;

    use super::*;
    use crate::Finding;

    /// Runs `test` with a failed board, a machine with two failing checks, and a cluster without a leader.
    fn with(silences: Vec<Silence>, test: impl FnOnce(&Health<'_>)) {
        let nodes: Vec<NodeInfo> = serde_json::from_value(json!([
            {"Node": "oven", "Services": [{"ID": "web", "Service": "web"}], "Checks": [{"CheckID": "serfHealth", "Status": "critical"}]},
            {"Node": "pi", "Services": [{"ID": "web", "Service": "web"}], "Checks": [
                {"CheckID": "http", "Name": "Front page", "Status": "critical", "ServiceID": "web", "ServiceName": "web"},
                {"CheckID": "disk", "Status": "warning"},
                {"CheckID": "load", "Status": "passing"}]},
        ]))
        .unwrap();
        let nodes: Vec<NodeView<'_>> = nodes.iter().map(Into::into).collect();
        test(&Health::new(&nodes, vec![Finding::no_leader()], false).with_silences(Silences::new(silences)));
    }

    fn silence([node, service, problem]: [&str; 3]) -> Silence {
        let [node, service, problem, reason] = [node, service, problem, "repair"].map(str::to_owned);
        Silence { node, service, problem, reason, until: 9, since: 0 }
    }

    #[test]
    fn a_silence_covers_what_matches_all_its_names() {
        for (target, covered) in [
            (["OVEN", "", ""], &["no answer"][..]),
            (["pi", "", ""], &["Front page", "disk"]),
            (["", "web", ""], &["Front page"]),
            (["pi", "", "http"], &["Front page"]),
            (["", "", "front page"], &["Front page"]),
            (["", "", "failed"], &["no answer"]),
            (["oven", "", "no answer"], &["no answer"]),
            (["pi", "", "failed"], &[]),
            (["", "", "no-leader"], &[]),
        ] {
            with(vec![silence(target)], |health| {
                let silenced = health.symptoms().into_iter().filter(|it| it.silenced_until == 9);
                assert_eq!(silenced.map(|it| it.name).collect::<Vec<_>>(), covered, "{target:?}");
            });
        }
    }

    #[test]
    fn a_silence_that_could_never_cover_anything_is_refused() {
        with(Vec::new(), |health| {
            for target in [["pi", "", "load"], ["pi", "", "failed"], ["oven", "web", ""], ["", "", "restarts"]] {
                assert_eq!(health.check_silence(&silence(target), 1), Ok(()), "{target:?}");
            }
            let pi = || silence(["pi", "", ""]);
            for (silence, cause) in [
                (silence(["", "", ""]), "name a node"),
                (silence(["web", "", ""]), "no node \"web\", but a service"),
                (silence(["pi", "db", ""]), "no service \"db\" on \"pi\""),
                (silence(["pi", "", "dsk"]), "of [\"Front page\", \"disk\", \"http\", \"load\"]"),
                (silence(["", "web", "failed"]), "no kind of problem there"),
                (silence(["", "", "no-leader"]), "cannot be silenced"),
                (Silence { reason: " ".into(), ..pi() }, "needs a reason"),
                (Silence { reason: "a\u{1b}[2J".into(), ..pi() }, "one line"),
                (Silence { until: 1, ..pi() }, "in the past"),
                (Silence { until: u64::MAX, ..pi() }, "a year"),
            ] {
                let why = health.check_silence(&silence, 1).unwrap_err();
                assert!(why.contains(cause), "{why}");
            }
        });
    }
}
