//! Takes along what was registered at the server's former address: watched hosts, and the services and checks of its agent.

use std::{collections::BTreeSet, net::IpAddr};

use agent_base::{text::one_line, watched::CHECK};
use agent_health::NodeKind;
use agent_store::state::{HasId as _, NodeEntry};
use serde_json::{Value, json};

use super::mentions;
use crate::cli::{
    client::text,
    context::Context,
    own_server::{
        address,
        server::{NAME, Server},
    },
    setup::own_services::{self, Registration},
    snapshot::{self, backup},
};

/// The addresses in a request of the catalog, as JSON pointers. `*` stands for all values of an object.
const OF_HOST: [&str; 6] = [
    "/Address",
    "/TaggedAddresses/*",
    "/Service/Address",
    "/Service/TaggedAddresses/*/Address",
    "/Check/Definition/HTTP",
    "/Check/Definition/TCP",
];
/// The same in the agent's files.
const OF_AGENT: [&str; 4] =
    ["/1/Service/address", "/1/Service/tagged_addresses/*/0", "/1/Check/kind/*/url", "/1/Check/kind/*/target"];

/// One move of the server, and what has become of the registrations.
struct Move {
    old: IpAddr,
    new: IpAddr,
    /// Whether this machine had the old address, and has lost it. Otherwise programs may still run there.
    has_machine_moved: bool,
    moved: BTreeSet<String>,
    /// Those that still have the old address.
    left: BTreeSet<String>,
}

/// Gives the registrations the server's address in place of `old` if the machine has moved, and names those that keep it. If
/// one of the agent changes, it restarts the server.
///
/// # Errors
/// The catalog cannot be read, a file cannot be written, or the server does not start.
pub(super) fn follow(context: &mut Context<'_>, server: &mut Server, old: IpAddr) -> Result<(), String> {
    // The machine keeps a loopback address, and programs may only listen there.
    if old.is_loopback() {
        return Ok(());
    }
    let has_machine_moved = !server.record.moved_by_restore && address::check_own(old).is_err();
    let mut all =
        Move { old, new: server.record.address, has_machine_moved, moved: BTreeSet::new(), left: BTreeSet::new() };
    all.change_catalog(context, server)?;
    all.change_agent(context, server)?;
    let list = |names: BTreeSet<String>| one_line(&Vec::from_iter(names).join(", "));
    if !all.moved.is_empty() {
        context.say(&format!("These hosts, services and checks have moved with it: {}", list(all.moved)));
    }
    if !all.left.is_empty() {
        context
            .say(&format!("These still have {old}. If they have moved too, register them again: {}", list(all.left)));
    }
    Ok(())
}

impl Move {
    fn change_catalog(&mut self, context: &mut Context<'_>, server: &Server) -> Result<(), String> {
        let failed = |why: String| format!("Error reading the watched hosts: {why}");
        let client = server.connect(context, &server.management_token())?;
        // Only a snapshot has the whole URLs.
        let archive = backup::download(&client).map_err(failed)?;
        let mut hosts = Vec::new();
        let examined = snapshot::examined(&archive[..], |state| {
            for entry in state.nodes().filter(|entry| entry.node.node != NAME) {
                match NodeKind::of(&entry.into()) {
                    NodeKind::Watched => hosts.extend(registrations_of(entry)),
                    _ => self.note_foreign(entry),
                }
            }
        });
        examined.map_err(|error| failed(error.to_string()))?.1.map_err(|error| failed(error.to_string()))?;
        for mut request in hosts {
            if !self.replace_all(&mut request, &OF_HOST) {
                continue;
            }
            let name = text(&request, "Node").to_owned();
            if !self.has_machine_moved {
                self.left.insert(name);
            } else if let Err(error) = client.put("/v1/catalog/register", &[], request.to_string()) {
                context.complain(&format!("Warning: {} cannot be moved: {error}", one_line(&name)));
                self.left.insert(name);
            } else {
                self.moved.insert(name);
            }
        }
        Ok(())
    }

    /// Notes what another agent or program has registered at the old address. It would undo a change.
    fn note_foreign(&mut self, entry: &NodeEntry) {
        let node = &entry.node.node;
        if NodeKind::of(&entry.into()) == NodeKind::External && self.is_old(&entry.node.address) {
            self.left.insert(node.clone());
        }
        for service in entry.services.iter().map(|service| service.to_model()) {
            if self.is_old(&service.address) {
                self.left.insert(format!("{} on {node}", service.id));
            }
        }
    }

    fn change_agent(&mut self, context: &mut Context<'_>, server: &mut Server) -> Result<(), String> {
        let mut changed: Vec<Registration> = Vec::new();
        for mut registration in own_services::read(server) {
            let Some(id) = registration.owner() else { continue };
            let has_moved = self.has_machine_moved && self.replace_all(&mut registration.entry, &OF_AGENT);
            // The address may also be in a script's arguments, or in a header.
            if mentions(&registration.entry.to_string(), self.old) {
                self.left.insert(id);
            } else if has_moved {
                self.moved.insert(id);
            }
            if has_moved {
                changed.push(registration);
            }
        }
        own_services::write(context, server, &changed)
    }

    /// Replaces the old address at these `pointers`. Returns whether it was there.
    fn replace_all(&self, value: &mut Value, pointers: &[&str]) -> bool {
        let before = value.clone();
        pointers.iter().for_each(|pointer| self.replace_at(value, pointer));
        *value != before
    }

    fn replace_at(&self, value: &mut Value, pointer: &str) {
        if let Some((object, rest)) = pointer.split_once("/*") {
            let values = value.pointer_mut(object).and_then(Value::as_object_mut).into_iter().flatten();
            values.for_each(|(_, value)| self.replace_at(value, rest));
        } else if let Some(Value::String(text)) = value.pointer_mut(pointer)
            && let Some(replaced) = self.replace(text)
        {
            *text = replaced;
        }
    }

    /// Returns an address, a `host:port` or a URL with the new address, if its host is the old one.
    fn replace(&self, target: &str) -> Option<String> {
        if self.is_old(target) {
            return Some(self.new.to_string());
        }
        let after_scheme = target.find("://").map_or(0, |at| at + "://".len());
        let authority = target[after_scheme..].split(['/', '?', '#']).next()?;
        let start = after_scheme + authority.rfind('@').map_or(0, |at| at + 1);
        let host_and_port = &target[start..after_scheme + authority.len()];
        let host = match host_and_port.starts_with('[') {
            true => host_and_port.split_inclusive(']').next()?,
            false => host_and_port.split(':').next()?,
        };
        if !self.is_old(host.trim_matches(['[', ']'])) {
            return None;
        }
        let new = if self.new.is_ipv6() { format!("[{}]", self.new) } else { self.new.to_string() };
        Some(format!("{}{new}{}", &target[..start], &target[start + host.len()..]))
    }

    fn is_old(&self, address: &str) -> bool {
        address.parse() == Ok(self.old)
    }
}

/// Returns a request for each service of a watched host, which registers it as it is.
fn registrations_of(entry: &NodeEntry) -> Vec<Value> {
    let (node, mut requests) = (&entry.node, Vec::new());
    for service in entry.services.iter() {
        let mut request = json!({
            "ID": node.id, "Node": node.node, "Address": node.address, "TaggedAddresses": node.tagged_addresses,
            "NodeMeta": node.meta, "Service": service.to_model(),
        });
        if let Some(check) = entry.checks_of(service.id()).find(|check| check.id() == CHECK) {
            request["Check"] = json!(check.to_model());
            request["Check"]["Definition"] = json!(check.definition());
        }
        requests.push(request);
    }
    requests
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replaced(old: &str, new: &str, target: &str) -> Option<String> {
        let (old, new) = (old.parse().unwrap(), new.parse().unwrap());
        Move { old, new, has_machine_moved: true, moved: BTreeSet::new(), left: BTreeSet::new() }.replace(target)
    }

    #[test]
    fn only_the_host_is_replaced() {
        for (target, wanted) in [
            ("10.0.0.1", Some("10.0.0.7")),
            ("10.0.0.1:50051/health", Some("10.0.0.7:50051/health")),
            ("https://a:10.0.0.1@10.0.0.1?b=10.0.0.1", Some("https://a:10.0.0.1@10.0.0.7?b=10.0.0.1")),
            ("http://10.0.0.10/10.0.0.1", None),
            ("http://10.0.0.1.example.com/", None),
            ("", None),
        ] {
            assert_eq!(replaced("10.0.0.1", "10.0.0.7", target).as_deref(), wanted, "{target}");
        }
    }

    #[test]
    fn an_ipv6_address_has_brackets_unless_it_stands_alone() {
        assert_eq!(replaced("fd00::1", "10.0.0.7", "http://[fd00:0::1]:80/").unwrap(), "http://10.0.0.7:80/");
        assert_eq!(replaced("10.0.0.1", "fd00::7", "10.0.0.1:80").unwrap(), "[fd00::7]:80");
        assert_eq!(replaced("fd00::1", "fd00::7", "fd00::1").unwrap(), "fd00::7");
    }
}
