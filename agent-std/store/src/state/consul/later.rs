//! What the archives of Consul after 1.8.7 have in addition: intentions in configuration entries, and more fields.

use agent_base::{
    config_entry::{ConfigEntry, Converted},
    feature::Feature,
    model::{AclTemplatedPolicy, DENY, Intention, is_empty_value},
    msgpack,
    text::{is_uuid, one_line, uuid},
};

use super::{Counts, Idle};
use crate::state::tables::State;

/// Maximum number of different names in one list, and the maximum length of each in bytes.
const MOST_NAMES: usize = 200;
const LONGEST_NAME: usize = 200;

/// Fields that follow from others, or that Consul itself does not use.
const DERIVED: [&str; 4] = ["Hash", "TemplateID", "Token", "WriteRequest"];

/// Counts something whose name may contain texts from the archive.
pub(super) fn count(counts: &mut Counts, name: &str) {
    let name = one_line(&name[..name.floor_char_boundary(LONGEST_NAME)]);
    let name = if counts.len() < MOST_NAMES || counts.contains_key(&name) { name } else { "other things".to_owned() };
    *counts.entry(name).or_default() += 1;
}

impl Idle {
    /// Notes that a field of `record` is left out, unless it is empty. `value` is its msgpack.
    pub(super) fn skip(&mut self, record: &str, field: &str, value: &[u8]) {
        if !msgpack::from_slice(value).is_ok_and(|value| is_empty_value(field, &value)) {
            self.skip_given(record, field);
        }
    }

    /// Like [`Idle::skip`], for a field that is not empty.
    pub(super) fn skip_given(&mut self, record: &str, field: &str) {
        if !DERIVED.contains(&field) {
            count(&mut self.not_held, &format!("the field {field} of {record}"));
        }
    }

    /// Notes the ACLs and queries that are stored, but have no effect here.
    pub(super) fn note_later(&mut self, state: &State) {
        for template in state.templated_policies().filter(|template| template.rules().is_err()) {
            count(&mut self.kept, &format!("templated policy {}", template.template_name));
        }
        for method in state.acl.auth_methods().filter(|method| method.kind != "jwt") {
            count(&mut self.kept, &format!("auth method of the type {}", method.kind));
        }
        let is_known = |kind: &str| matches!(kind, "service" | "node" | "role");
        for rule in state.acl.binding_rules().filter(|rule| !is_known(&rule.bind_type) && !rule.has_later_type()) {
            count(&mut self.kept, &format!("binding rule of the type {}", rule.bind_type));
        }
        let failovers = state.queries.values().map(|query| &query.service.failover);
        for _ in failovers.flat_map(|failover| failover.targets.iter().flatten()).filter(|it| it.datacenter.is_empty())
        {
            count(&mut self.kept, "failover target of a query that is no datacenter");
        }
    }
}

impl State {
    fn templated_policies(&self) -> impl Iterator<Item = &AclTemplatedPolicy> {
        let of_tokens = self.acl.tokens().map(|token| &token.templated_policies);
        of_tokens.chain(self.acl.roles.iter().map(|role| &role.templated_policies)).flatten().flatten()
    }

    /// Returns the features that a server needs to hold this state as it is.
    pub fn features(&self) -> Vec<Feature> {
        let used = [
            (Feature::TEMPLATED_POLICIES, self.templated_policies().next().is_some()),
            (Feature::BIND_TYPES, self.acl.binding_rules().any(|rule| rule.has_later_type())),
            (Feature::FAILOVER_TARGETS, self.queries.values().any(|query| query.service.failover.has_targets())),
        ];
        used.into_iter().filter_map(|(feature, is_used)| is_used.then_some(feature)).collect()
    }

    /// Loads the intentions in entries of the kind `service-intentions`, after all other records. If there are two with
    /// the same names, a record of its own takes precedence, and otherwise a denial.
    pub(super) fn load_intention_entries(&mut self, entries: &[ConfigEntry], idle: &mut Idle) {
        let mut all: Vec<Intention> = Vec::new();
        for converted in entries.iter().flat_map(ConfigEntry::intentions) {
            let names = |it: &Intention| format!("the intention {} => {}", it.source_name, it.destination_name);
            match converted {
                Converted::Same(intention) => all.push(intention),
                Converted::Denied(intention, field) => {
                    count(
                        &mut idle.not_held,
                        &format!("{field} of {}, which denies all calls instead", names(&intention)),
                    );
                    all.push(intention);
                }
                Converted::LeftOut(intention, field) => {
                    count(&mut idle.not_held, &format!("{} with a {field}", names(&intention)));
                }
            }
        }
        all.sort_by_key(|intention| intention.action != DENY);
        for mut intention in all {
            if self.intentions.has_names_of(&intention) {
                let Intention { source_name, destination_name, .. } = intention;
                count(&mut idle.not_held, &format!("a second intention {source_name} => {destination_name}"));
                continue;
            }
            if !is_uuid(&intention.id) || self.intention(&intention.id).is_some() {
                intention.id = uuid();
            }
            self.load_intention(intention);
        }
    }
}
