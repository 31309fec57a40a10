//! Marks the symptoms that a silence names, and those that they cause. For each symptom, it only reads that node.

use std::{cell::LazyCell, collections::HashMap};

use agent_base::{
    listed::CheckView,
    model::{PASSING, SERF_HEALTH},
};

use super::Subject;
use crate::{Health, Node, ProblemKind, Silences, Symptom, device, node::SIDECAR};

/// The type of a check that repeats the worst result of another service and of its node.
const ALIAS: &str = "alias";

/// The silences of the checks that an alias check repeats.
#[derive(Clone, Copy, Default)]
struct Repeated {
    /// Until when all that fail are silenced. `None` if none fails.
    failing: Option<u64>,
    /// The latest end of a silence of any of them.
    any: u64,
}

impl Health<'_> {
    /// Marks the symptoms that a silence covers.
    pub(crate) fn mark_silenced(&self, symptoms: &mut [Symptom<'_>]) {
        let silences = &self.silences;
        if silences.all().is_empty() {
            return;
        }
        let nodes = LazyCell::new(|| self.by_name());
        let mut of_nodes = HashMap::new();
        // The checks of one service usually follow each other.
        let mut place = ("", "");
        let mut of_service = silences.of_service("", "", "");
        for symptom in symptoms.iter_mut().filter(|it| !it.is_planned() && it.kind != ProblemKind::NoLeader) {
            let caused = if let Some(check) = symptom.check
                && let Some(owner) = check.service_id().strip_suffix(SIDECAR)
                && let Some(node) = nodes.get(symptom.node)
            {
                let own = || Repeated::default().and(silences, node, node.own_checks());
                let of_node = *of_nodes.entry(node.name).or_insert_with(own);
                of_sidecar(silences, node, check, owner, of_node)
            } else if symptom.is_lost
                && let Some(check) = symptom.check
            {
                silences.until_of_removed(symptom.node, symptom.site, symptom.service, check.id(), symptom.name)
            } else if symptom.kind == ProblemKind::Unheard {
                nodes.get(symptom.node).map_or(0, |device| of_gateway(silences, device))
            } else {
                0
            };
            if place != (symptom.node, symptom.service) {
                place = (symptom.node, symptom.service);
                of_service = silences.of_service(symptom.node, symptom.site, symptom.service);
            }
            symptom.silenced_until = of_service.until(Subject::of(symptom)).max(caused);
        }
    }
}

/// A silence of a whole service covers its sidecar. One of single checks only covers the alias check that repeats them.
/// `owner` is the ID of that service's instance.
fn of_sidecar(silences: &Silences, node: &Node<'_>, check: CheckView<'_>, owner: &str, of_node: Repeated) -> u64 {
    let checks = node.checks_of_id(owner);
    let name = checks.first().map(|it| it.service_name()).or(check.service_name().strip_suffix(SIDECAR));
    let place = Subject { node: node.name, site: node.site(), ..Subject::default() };
    let whole = name.map_or(0, |service| silences.until(Subject { service, ..place }));
    if check.kind() != ALIAS {
        return whole;
    }
    let repeated = of_node.and(silences, node, checks);
    // The alias recovers a moment after the check that it repeats.
    whole.max(repeated.failing.unwrap_or(repeated.any))
}

/// Nobody tracks a device while its gateway has failed or is refused.
fn of_gateway(silences: &Silences, device: &Node<'_>) -> u64 {
    let Some(node) = device.meta.and_then(|meta| meta.get(device::GATEWAY)) else { return 0 };
    let until = |kind: ProblemKind, check_id| {
        silences.until(Subject { node, kind, name: kind.title(), check_id, ..Subject::default() })
    };
    until(ProblemKind::Failed, SERF_HEALTH).max(until(ProblemKind::Refused, ""))
}

impl Repeated {
    fn and(mut self, silences: &Silences, node: &Node<'_>, checks: &[CheckView<'_>]) -> Self {
        for check in checks.iter().filter(|check| check.id() != SERF_HEALTH) {
            let until = silences.until(Subject {
                node: node.name,
                site: node.site(),
                service: check.service_name(),
                kind: ProblemKind::Check,
                name: check.name(),
                check_id: check.id(),
            });
            self.any = self.any.max(until);
            if check.status() != PASSING {
                self.failing = Some(self.failing.map_or(until, |others| others.min(until)));
            }
        }
        self
    }
}
