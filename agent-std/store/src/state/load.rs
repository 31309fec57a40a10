//! How much work a read is. It is counted in the rows and bytes that the answer would contain, so that a long read can
//! give way to others ([`agent_base::long_work`]).

use agent_base::{
    long_work::{LONG, UNIT},
    model::DirEntry,
};

use super::{
    acl::acl_topic,
    kv::with_prefix,
    records::{CheckRecord, ServiceRecord},
    tables::{NodeEntry, State},
    watch::{Interest, Topic},
};

/// So many statuses are read in the time that one row is copied and encoded.
const STATUSES_PER_ROW: usize = 10;

/// What an answer says about the checks of an instance.
#[derive(Clone, Copy)]
pub enum Detail {
    /// It has the checks.
    Full,
    /// It only has their worst status, see [`NodeEntry::brief_instances`].
    Brief,
}

impl Detail {
    /// Converts the field `Brief` of a request.
    pub fn of_request(is_brief: bool) -> Self {
        if is_brief { Detail::Brief } else { Detail::Full }
    }
}

impl State {
    /// Whether it is a long read to look at these instances.
    pub fn are_many<'a>(instances: impl Iterator<Item = (&'a NodeEntry, &'a ServiceRecord)>, detail: Detail) -> bool {
        sum(instances.map(|(node, service)| of_instance(node, service, detail))) >= LONG
    }

    /// Returns how much has to be done to read what `interest` stands for, in the unit of [`LONG`]. Does not count much
    /// further than that.
    pub(super) fn load(&self, interest: &Interest, detail: Detail) -> usize {
        let topic = match interest {
            Interest::Prefix(prefix) => return sum(with_prefix(&self.kv, prefix).map(|(_, entry)| of_key(entry))),
            Interest::Topic(topic) => topic,
        };
        match topic {
            Topic::Key(key) => self.kv.get(key).map_or(0, |entry| of_key(entry)),
            Topic::Service(name) => {
                sum(self.instances(name).1.map(|(node, service)| of_instance(node, service, detail)))
            }
            Topic::Mesh(name) => {
                let places = self.serving(name).flat_map(|entry| &entry.instances);
                sum(places.filter_map(|(node, id)| {
                    let node = self.nodes.get(node)?;
                    Some(of_instance(node, node.services.get(&**id)?, detail))
                }))
            }
            Topic::Node(name) => self.nodes.get(name).map_or(0, |node| of_services(node) + of_checks(node)),
            Topic::Nodes => sum(self.nodes().map(of_node)),
            Topic::Services => sum(self.nodes().map(|node| 1 + of_services(node))),
            Topic::Checks => sum(self.nodes().map(|node| 1 + of_checks(node))),
            Topic::Coordinates => self.nodes.len(),
            Topic::Sessions | Topic::SessionsOf(_) => self.sessions.len(),
            Topic::Queries => self.queries.len(),
            Topic::ConfigEntries => self.config_entries.len(),
            Topic::Session(_) if *topic == acl_topic() => self.acl.tokens().take(LONG).count(),
            Topic::Intentions => self.intentions.len(),
            Topic::Session(_) | Topic::Authorities | Topic::History => 1,
        }
    }
}

/// Adds loads until they reach [`LONG`].
fn sum(loads: impl Iterator<Item = usize>) -> usize {
    let mut sum = 0;
    for load in loads {
        sum += load;
        if sum >= LONG {
            break;
        }
    }
    sum
}

/// The load of a row with so many bytes in its fields of any length.
fn row(bytes: usize) -> usize {
    1 + bytes / UNIT
}

fn of_key(entry: &DirEntry) -> usize {
    row(entry.value.as_ref().map_or(0, |value| value.0.len()))
}

fn of_node(entry: &NodeEntry) -> usize {
    row(entry.node.meta.iter().flatten().map(|(key, value)| key.len() + value.len()).sum())
}

/// Each tag is copied by itself, however short it is.
fn of_tags<'a>(tags: impl Iterator<Item = &'a str>) -> usize {
    tags.map(|tag| size_of::<String>() + tag.len()).sum()
}

fn of_service(service: &ServiceRecord) -> usize {
    let meta = service.meta().into_iter().flatten().map(|(key, value)| key.len() + value.len());
    row(meta.sum::<usize>() + of_tags(service.tags()))
}

fn of_check(check: &CheckRecord) -> usize {
    row(check.name().len() + check.output().len() + check.notes().len() + of_tags(check.service_tags().iter()))
}

fn of_services(node: &NodeEntry) -> usize {
    sum(node.services.iter().map(|service| of_service(service)))
}

fn of_checks(node: &NodeEntry) -> usize {
    sum(node.checks.iter().map(|check| of_check(check)))
}

/// All checks of the node are read to find those of the instance.
fn of_instance(node: &NodeEntry, service: &ServiceRecord, detail: Detail) -> usize {
    let checks = match detail {
        Detail::Full => of_checks(node),
        Detail::Brief => node.checks.len().div_ceil(STATUSES_PER_ROW),
    };
    of_node(node) + of_service(service) + checks
}

#[cfg(test)]
mod tests {
    use agent_base::model::{HealthCheck, NodeService, RegisterRequest};

    use super::{super::tables::Change, *};

    /// A catalog whose nodes each have the service `web`, and checks with outputs of this length.
    fn catalog(nodes: usize, checks: usize, output: usize) -> State {
        let mut change = Change::new(&State::default(), 1, 0);
        for node in 0..nodes {
            let check = |n| HealthCheck { check_id: format!("c{n}"), output: "x".repeat(output), ..<_>::default() };
            let request = RegisterRequest {
                node: format!("n{node}"),
                service: Some(NodeService { id: "web".into(), service: "web".into(), ..<_>::default() }),
                checks: Some((0..checks).map(check).collect()),
                ..<_>::default()
            };
            change.register(request).unwrap();
        }
        change.state
    }

    #[test]
    fn rows_and_bytes_count_however_few_nodes_have_them() {
        for topic in [Topic::Checks, Topic::Service("web".into())] {
            let is_long = |state: State| state.load(&Interest::Topic(topic.clone()), Detail::Full) >= LONG;
            assert!(!is_long(catalog(10, 5, 20)), "{topic:?}");
            assert!(is_long(catalog(10, 60, 20)), "{topic:?}: many checks");
            assert!(is_long(catalog(10, 5, 4000)), "{topic:?}: long outputs");
        }
    }

    #[test]
    fn one_node_with_many_checks_does_not_make_a_dns_look_up_long() {
        let is_long = |state: State| state.load(&Interest::Topic(Topic::Service("web".into())), Detail::Brief) >= LONG;
        assert!(!is_long(catalog(1, 600, 4000)));
        assert!(is_long(catalog(10, 600, 0)), "many checks");
        assert!(is_long(catalog(200, 1, 0)), "many instances");
    }
}
