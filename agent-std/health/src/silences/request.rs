//! Checks the silence that an operator asks for, and gives it the names with which it is stored.

use std::collections::BTreeSet;

use agent_base::{
    listed::CheckView,
    model::{SERF_HEALTH, Silence},
    name_case::same,
    text::is_unprintable,
};

use super::{
    Subject, is_about_node, matches,
    naming::{CHECK, KIND, Named, is_called, names_this_check},
};
use crate::{Health, Node, ProblemKind, Silences};

/// Maximum length of a reason, in bytes.
const MAX_REASON: usize = 200;
/// Maximum length of a name, in bytes.
const MAX_NAME: usize = 512;
/// Maximum duration in milliseconds: a year. A silence without an end would be forgotten.
const MAX_DURATION: u64 = 366 * 24 * 3600 * 1000;
/// Maximum number of problems that a refusal suggests.
const SUGGESTED: usize = 10;

impl<'a> Health<'a> {
    /// Returns the silence to store for a request at the time `now`, in Unix milliseconds. `is_of_removed` says whether
    /// a silence is about a service that has left the catalog, and may still have an alert.
    ///
    /// # Errors
    /// It is incomplete, or could never cover anything, most likely because of a typo.
    pub fn accept_silence(
        &self,
        asked: Silence,
        now: u64,
        is_of_removed: impl Fn(&Silence) -> bool,
    ) -> Result<Silence, String> {
        check_limits(&asked, now)?;
        // A silence can be changed even if what it names is gone.
        if self.silences.all().iter().any(|known| known.has_target_of(&asked)) {
            return Ok(asked);
        }
        let mut silence = self.with_service_apart(asked);
        silence.problem = self.unambiguous(&silence);
        if !is_of_removed(&silence) {
            self.check_target(&silence)?;
        }
        Ok(silence)
    }

    /// Reads a problem in the form `service: check`, in which `status` and alerts print it.
    fn with_service_apart(&self, silence: Silence) -> Silence {
        match silence.problem.split_once(": ") {
            Some((service, check))
                if !service.is_empty()
                    && !check.is_empty()
                    && matches(&silence.service, service)
                    && !self.has_check(&silence, &silence.problem) =>
            {
                Silence { service: service.to_owned(), problem: check.to_owned(), ..silence }
            }
            _ => silence,
        }
    }

    /// Returns a spelling of the problem that covers either checks or a kind. A word that could be both means the check.
    fn unambiguous(&self, silence: &Silence) -> String {
        let problem = &silence.problem;
        let named = Named::parse(problem);
        if self.has_check(silence, problem) {
            // A service only has checks.
            let covers_kind = named.kind().is_some_and(|kind| silence.service.is_empty() || kind == ProblemKind::Check);
            let has_prefix = named != Named::Word(problem);
            return if covers_kind || has_prefix { format!("{CHECK}{problem}") } else { problem.clone() };
        }
        let Some(kind) = named.kind() else { return problem.clone() };
        // Another spelling of the same kind must replace the earlier silence.
        let earlier = self.silences.all().iter().filter(|known| {
            same(&known.node, &silence.node)
                && same(&known.service, &silence.service)
                && Named::parse(&known.problem).kind() == Some(kind)
        });
        let plain = if named == Named::Word(problem) { problem.clone() } else { kind.name() };
        let mut spellings = earlier.map(|known| known.problem.clone()).chain([plain]);
        spellings.find(|word| !self.has_check(silence, word)).unwrap_or_else(|| format!("{KIND}{}", kind.name()))
    }

    fn check_target(&self, silence: &Silence) -> Result<(), String> {
        let Silence { node, service, problem, .. } = silence;
        let kind = Named::parse(problem).kind();
        if kind == Some(ProblemKind::NoLeader) {
            return Err("a cluster without a leader cannot be silenced".to_owned());
        }
        let symptoms = self.symptoms();
        let alone = Silences::new(vec![silence.clone()]);
        if symptoms.iter().any(|symptom| alone.until(Subject::of(symptom)) > 0) {
            return Ok(());
        }
        let hidden = if self.is_partial { " that this token may read" } else { "" };
        let has_service = |it: &Node<'_>, name: &str| it.services.iter().any(|it| same(it.name(), name));
        if !node.is_empty() && self.nodes_of(silence).next().is_none() {
            if let Some(site) = silence.site() {
                return Err(self.no_such_site(site));
            }
            let is_service = self.nodes.iter().any(|it| has_service(it, node));
            let hint = if is_service { ", but a service with this name: see -service" } else { "" };
            return Err(format!("there is no node {node:?}{hidden}{hint}"));
        }
        if !service.is_empty() && !self.nodes_of(silence).any(|it| has_service(it, service)) {
            let place = if node.is_empty() { String::new() } else { format!(" on {node:?}") };
            return Err(format!("there is no service {service:?}{place}{hidden}"));
        }
        // Only checks and maintenance belong to a service.
        let is_kind = kind.is_some_and(|kind| service.is_empty() || kind == ProblemKind::Check);
        if problem.is_empty()
            || is_kind
            || self.checks_of(silence).any(|it| names_this_check(silence, it.id(), it.name()))
        {
            return Ok(());
        }
        let own = symptoms.iter().filter(|it| is_about_node(silence, it.node, it.site) && matches(service, it.service));
        let mut names: BTreeSet<&str> = own.map(|it| it.name).collect();
        names.extend(self.checks_of(silence).map(|it| it.id()).filter(|id| *id != SERF_HEALTH).take(SUGGESTED));
        let names = Vec::from_iter(names.into_iter().take(SUGGESTED));
        let known = if names.is_empty() { String::new() } else { format!(". Try one of {names:?}") };
        Err(format!("{problem:?} is no kind of problem there, and no check has this ID or name{known}"))
    }

    /// Whether a check on the node and of the service of `silence` has `word` as its ID or name.
    fn has_check(&self, silence: &Silence, word: &str) -> bool {
        !word.is_empty() && self.checks_of(silence).any(|check| is_called(check, word))
    }

    fn nodes_of(&self, silence: &Silence) -> impl Iterator<Item = &Node<'a>> {
        self.nodes.iter().filter(|node| is_about_node(silence, node.name, node.site()))
    }

    fn checks_of(&self, silence: &Silence) -> impl Iterator<Item = CheckView<'a>> {
        let all = self.nodes_of(silence).flat_map(|node| node.checks.iter().copied());
        all.filter(|check| matches(&silence.service, check.service_name()))
    }
}

fn check_limits(silence: &Silence, now: u64) -> Result<(), String> {
    let Silence { node, service, problem, until, reason, .. } = silence;
    let names = [node, service, problem];
    Err(match () {
        () if names.iter().all(|name| name.is_empty()) => "name a node, a site, a service or a problem".to_owned(),
        () if names.iter().any(|name| name.len() > MAX_NAME) => format!("a name has more than {MAX_NAME} bytes"),
        () if reason.len() > MAX_REASON => format!("the reason has more than {MAX_REASON} bytes"),
        () if reason.contains(is_unprintable) => "the reason must be one line of text".to_owned(),
        () if *until <= now => "its end is in the past, by the leader's clock".to_owned(),
        () if until - now > MAX_DURATION => "a silence lasts a year at most".to_owned(),
        () => return Ok(()),
    })
}
