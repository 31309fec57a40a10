//! Symptoms: the failing checks and the findings that nothing else explains. [Problems](crate::Problem) are groups of
//! symptoms with the same cause, and alerts follow each symptom by itself.

use std::{
    collections::{HashMap, HashSet},
    sync::OnceLock,
};

use agent_base::{
    listed::{CheckView, NodeView},
    model::{PASSING, SERF_HEALTH, UNREACHABLE, is_maintenance},
};

use crate::{Finding, Health, Node, ProblemKind, Severity};

/// One thing that is wrong.
#[derive(Clone, Copy)]
pub struct Symptom<'a> {
    pub kind: ProblemKind,
    /// Critical or a warning. It is [`Severity::Maintenance`] for a maintenance, and for everything on a node in maintenance.
    pub status: Severity,
    /// Empty if it concerns the whole cluster.
    pub node: &'a str,
    /// The site of that node. Empty if it has none.
    pub site: &'a str,
    /// The name of the check's service. Empty if there is none.
    pub service: &'a str,
    /// The name of the check, or the title of another kind.
    pub name: &'a str,
    /// The output of the check, the reason of a maintenance, or the text of a finding.
    pub output: &'a str,
    /// The check that shows it.
    pub check: Option<CheckView<'a>>,
    /// Whether that check has left the catalog with the last instance of its service.
    pub is_lost: bool,
    /// The end of the silence that covers it, in Unix milliseconds. 0 if there is none.
    pub silenced_until: u64,
    pub(crate) finding: Option<&'a Finding>,
}

impl<'a> Symptom<'a> {
    /// Creates one that a check shows, or has shown.
    pub fn of(kind: ProblemKind, status: Severity, check: CheckView<'a>, name: &'a str, output: &'a str) -> Self {
        let (node, service) = (check.node(), check.service_name());
        Symptom {
            kind,
            status,
            node,
            site: "",
            service,
            name,
            output,
            check: Some(check),
            is_lost: false,
            silenced_until: 0,
            finding: None,
        }
    }

    /// Whether a maintenance explains it.
    pub fn is_planned(&self) -> bool {
        self.status == Severity::Maintenance
    }
}

/// Why an earlier symptom is not there any more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Absence {
    /// It has ended.
    Recovered,
    /// Its node or check is no longer in the catalog.
    Removed,
    /// Nobody can tell: its node has failed, or there is a maintenance.
    Unknown,
}

impl Health<'_> {
    /// Returns all symptoms. A failed node or a maintenance explains the other failing checks there.
    pub fn symptoms(&self) -> Vec<Symptom<'_>> {
        let mut found = Vec::new();
        let mut planned = Vec::new();
        for node in &self.nodes {
            let failing = || node.checks.iter().copied().filter(|check| check.status() != PASSING);
            let maintenance = node.maintenance.filter(|check| check.status() != PASSING);
            planned.extend(maintenance.map(|_| node.name));
            if let Some(check) = failing().find(|check| check.id() == SERF_HEALTH && node.has_failed) {
                let failed = of_check(ProblemKind::Failed, node, check);
                found.push(maintenance.map_or(failed, |it| Symptom {
                    status: Severity::Maintenance,
                    output: it.notes(),
                    ..failed
                }));
            } else if let Some(check) = maintenance {
                found.push(of_check(ProblemKind::Maintenance, node, check));
            } else {
                for check in failing().filter(|check| check.id() != SERF_HEALTH) {
                    if is_maintenance(check.id()) {
                        found.push(of_check(ProblemKind::Maintenance, node, check));
                    } else if !node.is_maintained(check.service_id()) {
                        found.push(of_check(ProblemKind::Check, node, check));
                    }
                }
                found.extend(self.lost_services(node));
            }
        }
        planned.sort_unstable();
        let with_findings = self.nodes.iter().filter(|node| !node.site().is_empty() && !self.of(node.name).is_empty());
        let sites: HashMap<&str, &str> = with_findings.map(|node| (node.name, node.site())).collect();
        found.extend(self.findings().map(|finding| Symptom {
            kind: finding.kind,
            status: if planned.binary_search(&finding.node.as_str()).is_ok() {
                Severity::Maintenance
            } else {
                finding.status
            },
            node: &finding.node,
            site: sites.get(finding.node.as_str()).copied().unwrap_or(&finding.site),
            service: "",
            name: finding.kind.title(),
            output: &finding.text,
            check: None,
            is_lost: false,
            silenced_until: 0,
            finding: Some(finding),
        }));
        self.mark_silenced(&mut found);
        found
    }

    /// Returns the symptoms of the services that were lost on a node. A new instance that fails there takes their place.
    fn lost_services<'a>(&'a self, node: &Node<'a>) -> Vec<Symptom<'a>> {
        let lost = self.lost_on(node);
        if lost.is_empty() {
            return Vec::new();
        }
        let failing = node.checks.iter().filter(|check| check.status() != PASSING);
        let failing: HashSet<&str> = failing.map(|check| check.service_name()).collect();
        let lost = lost.iter().filter(|check| !failing.contains(check.service_name()));
        lost.map(|check| Symptom { is_lost: true, ..of_check(ProblemKind::Check, node, *check) }).collect()
    }

    /// Returns a function that says why a node, or its check with this ID, has no symptom. The ID may be empty.
    pub fn absence(&self) -> impl Fn(&str, &str) -> Absence + '_ {
        let nodes: HashMap<&str, _> = self.nodes.iter().map(|node| (node.name, (node, OnceLock::new()))).collect();
        move |name, id| {
            let Some((node, services)) = nodes.get(name) else {
                return if name.is_empty() { Absence::Recovered } else { Absence::Removed };
            };
            let by_check = || node.checks.iter().map(|check| (check.id(), check.service_id())).collect();
            let services: &HashMap<&str, &str> = services.get_or_init(by_check);
            match services.get(id) {
                _ if node.has_failed || node.maintenance.is_some() => Absence::Unknown,
                Some(service) if node.is_maintained(service) => Absence::Unknown,
                None if !id.is_empty() => Absence::Removed,
                _ => Absence::Recovered,
            }
        }
    }
}

fn of_check<'a>(kind: ProblemKind, node: &NodeView<'a>, check: CheckView<'a>) -> Symptom<'a> {
    let (status, name, output) = match kind {
        // That output only repeats the title.
        ProblemKind::Failed if check.output() == UNREACHABLE => (Severity::Critical, kind.title(), ""),
        ProblemKind::Failed => (Severity::Critical, kind.title(), check.output()),
        ProblemKind::Maintenance => (Severity::Maintenance, kind.title(), check.notes()),
        _ => {
            let status = Severity::parse(check.status());
            (status, if check.name().is_empty() { check.id() } else { check.name() }, check.output())
        }
    };
    Symptom { node: node.name, site: node.site(), ..Symptom::of(kind, status, check, name, output) }
}
