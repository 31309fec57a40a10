//! How a silence names its problem.
//!
//! A plain word stands for the checks with this ID or name, and for the kind with this name or title. Where that is
//! ambiguous, as for a check `disk`, the leader stores `check:disk` or `kind:disk`. Servers before 0.3 read those as the
//! name of a check that does not exist, so they never cover more.

use std::collections::{BTreeSet, HashMap};

use agent_base::{listed::CheckView, model::Silence, name_case::same, site};
use serde::Serialize;

use crate::{Node, ProblemKind, Silences, Symptom};

pub(super) const CHECK: &str = "check:";
pub(super) const KIND: &str = "kind:";
/// Maximum number of silences for one problem: a tenth of those that the servers store.
const MAX_TARGETS: usize = 100;
/// On a node with more checks, a [`Target`] has the ID of its check, without a search for others with the same name.
const COMPARED_CHECKS: usize = 64;

/// The field `problem` of a silence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Named<'a> {
    /// Only the checks with this ID or name.
    Check(&'a str),
    /// Only this kind.
    Kind(ProblemKind),
    /// Whatever has this ID, name or title.
    Word(&'a str),
}

impl<'a> Named<'a> {
    pub fn parse(problem: &'a str) -> Self {
        let check = problem.strip_prefix(CHECK).filter(|name| !name.is_empty()).map(Named::Check);
        let kind = || problem.strip_prefix(KIND).and_then(ProblemKind::by_name_or_title).map(Named::Kind);
        check.or_else(kind).unwrap_or(Named::Word(problem))
    }

    /// Returns the kind that it covers, if any.
    pub fn kind(self) -> Option<ProblemKind> {
        match self {
            Named::Check(_) | Named::Word("") => None,
            Named::Kind(kind) => Some(kind),
            Named::Word(word) => ProblemKind::by_name_or_title(word),
        }
    }
}

/// The names for a silence of exactly one symptom.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Target<'a> {
    node: String,
    service: &'a str,
    problem: String,
}

impl<'a> Target<'a> {
    /// Returns those of the symptoms of one problem. It is empty if they are too many, or need no silence.
    pub(crate) fn all(symptoms: &[Symptom<'a>], nodes: &HashMap<&str, &Node<'a>>) -> Vec<Self> {
        if symptoms.len() > MAX_TARGETS {
            return Vec::new();
        }
        let open = symptoms.iter().filter(|it| it.silenced_until == 0 && !it.is_planned());
        let targets: BTreeSet<_> = open.map(|it| Target::of(it, nodes.get(it.node).copied())).collect();
        Vec::from_iter(targets)
    }

    /// It also covers the boards that are only late so far.
    pub(crate) fn of_offline_site(site: &str) -> Self {
        Target { node: site::selector(site), service: "", problem: format!("{KIND}{}", ProblemKind::Failed.name()) }
    }

    /// `node` is the node of the symptom, if the catalog has it.
    fn of(symptom: &Symptom<'a>, node: Option<&Node<'a>>) -> Self {
        let Symptom { service, name, kind, .. } = *symptom;
        let problem = match symptom.check.filter(|_| kind == ProblemKind::Check) {
            None => format!("{KIND}{}", kind.name()),
            Some(own) => {
                let is_twin = |other: &CheckView<'_>| {
                    other.id() != own.id() && super::matches(service, other.service_name()) && is_called(*other, name)
                };
                let is_unique =
                    |node: &Node<'_>| node.checks.len() <= COMPARED_CHECKS && !node.checks.iter().any(is_twin);
                if node.is_some_and(is_unique) { name } else { own.id() }.to_owned()
            }
        };
        Target { node: symptom.node.to_owned(), service, problem }
    }
}

impl Silences {
    /// Finds the silence that a user means by the names in `typed`: as they are stored, or as they are printed.
    pub fn find(&self, typed: &Silence) -> Option<&Silence> {
        let on_node = || self.all().iter().filter(|known| same(&known.node, &typed.node));
        let of_service = || on_node().filter(|known| same(&known.service, &typed.service));
        let is_printed_with_service = |known: &&Silence| {
            super::matches(&typed.service, &known.service)
                && same(&format!("{}: {}", known.service, title(known)), &typed.problem)
        };
        of_service()
            .find(|known| same(&known.problem, &typed.problem))
            .or_else(|| of_service().find(|known| same(title(known), &typed.problem)))
            .or_else(|| of_service().find(|known| same(title(known), title(typed))))
            .or_else(|| on_node().find(is_printed_with_service))
    }
}

/// Says what a stored silence covers, with the titles that `status` and alerts print: `no answer on oven`.
pub fn describe(silence: &Silence) -> String {
    Silence { problem: title(silence).to_owned(), ..silence.clone() }.target()
}

/// Whether the problem of a silence is the ID or the name of a check, and no kind.
pub fn names_a_check(silence: &Silence) -> bool {
    !silence.problem.is_empty() && Named::parse(&silence.problem).kind().is_none()
}

/// Whether the problem of a silence is the ID or the name of this check.
pub fn names_this_check(silence: &Silence, id: &str, name: &str) -> bool {
    let is_it = |word: &str| same(id, word) || same(name, word);
    is_it(&silence.problem) || matches!(Named::parse(&silence.problem), Named::Check(word) if is_it(word))
}

/// Whether `word` is the ID or the name of a check.
pub(super) fn is_called(check: CheckView<'_>, word: &str) -> bool {
    same(check.id(), word) || same(check.name(), word)
}

fn title(silence: &Silence) -> &str {
    match Named::parse(&silence.problem) {
        Named::Check(name) => name,
        // A service only has checks.
        Named::Word(word) if !silence.service.is_empty() => word,
        named => named.kind().map_or(&silence.problem, |kind| kind.title()),
    }
}
