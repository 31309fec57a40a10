//! Silences: which symptoms they cover, and which ones an operator may create.

use std::collections::{BTreeSet, HashMap};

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

/// Marks the symptoms that one of the `silences` covers.
pub(crate) fn apply(silences: &[Silence], symptoms: &mut [Symptom<'_>]) {
    if silences.is_empty() {
        return;
    }
    let mut by_node: HashMap<_, Vec<_>> = HashMap::new();
    for silence in silences {
        by_node.entry(fold(&silence.node)).or_default().push((silence, ProblemKind::parse(&silence.problem)));
    }
    for symptom in symptoms.iter_mut().filter(|it| !it.is_planned() && it.kind != ProblemKind::NoLeader) {
        let candidates = [&*fold(symptom.node), ""].map(|node| by_node.get(node)).into_iter().flatten().flatten();
        let covering = candidates.filter(|(silence, kind)| covers(silence, *kind, symptom));
        symptom.silenced_until = covering.map(|(silence, _)| silence.until).max().unwrap_or(0);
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
        test(&Health::new(&nodes, vec![Finding::no_leader()], false).with_silences(silences));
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
