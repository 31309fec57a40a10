//! The policies and tokens of the agents. Each agent has its own, so that a stolen token gives access to one machine
//! only.

use std::{collections::BTreeSet, path::Path};

use agent_base::name_case::fold;
use agent_devices::{DEVICE, KEYS, LOCKS, MQTT, SERVICE as GATEWAY, UDP};
use agent_rpc::acl::TRANSITION_POLICY;
use serde_json::{Value, json};

use super::{Machine, refusals};
use crate::cli::{
    acl::{
        object_type::{POLICY, TOKEN},
        path,
    },
    client::{Client, ClientError, text},
    cluster::folder::{self, Tokens},
    members::printable,
};

/// Creates the policies and tokens of a machine where they are missing. If the cluster still `allows` by default, they
/// refuse nothing until it does not, and programs without a token keep the services and checks that they have
/// registered there.
pub(super) fn give(
    client: &Client,
    machine: &Machine,
    secrets: &Tokens,
    allows: bool,
    is_gateway: bool,
) -> Result<(), String> {
    let name = &machine.name;
    let mut programs = vec![rule("node_prefix", "", "read"), rule("service_prefix", "", "read")];
    let (services, has_node_checks) =
        if allows && machine.is_here { registered(client, name)? } else { <_>::default() };
    programs.extend(services.iter().flat_map(|service| writes(service)).collect::<BTreeSet<_>>());
    programs.extend(has_node_checks.then(|| rule("node", name, "write")));
    if allows {
        put_policy(client, TRANSITION_POLICY, "Keeps `acl enable` from refusing before step 3", transition(&services))?;
    }
    let mut agent = vec![
        rule("node", name, "write"),
        rule("node_prefix", "", "read"),
        rule("service_prefix", "", "read"),
        rule("key_prefix", &refusals::prefix(name), "write"),
    ];
    if machine.is_server {
        agent.push("operator = \"write\"".to_owned());
        // Servers mark devices as unknown if no gateway reads their MQTT broker.
        agent.retain(|known| *known != rule("node_prefix", "", "read"));
        agent.extend([rule("node_prefix", "", "write"), rule("key_prefix", LOCKS, "read")]);
    }
    if programs.iter().any(|known| *known == rule("service", GATEWAY, "write")) {
        let more = gateway(client, name)?;
        agent.retain(|rule| !more.iter().any(|other| subject(other) == subject(rule)));
        agent.extend(more);
    }
    for (kind, rules, secret, what) in [
        ("agent", agent, &secrets.agent, "the agent itself"),
        ("programs", programs, &secrets.default, "programs without a token"),
    ] {
        let policy = format!("{kind}-{}", policy_name(name));
        put_policy(client, &policy, &format!("{name}: {what}"), rules)?;
        if is_gateway && kind == "agent" {
            // Before the token exists: an agent only repeats a refused registration after a minute or two.
            give_gateway(client, name)?;
        }
        let transition = json!({ "Name": TRANSITION_POLICY });
        match client.token_of(secret) {
            Ok(mut token) => {
                // An earlier release has made the token, or the cluster has gone back to allowing by default.
                let mut policies = token["Policies"].as_array().cloned().unwrap_or_default();
                if allows && policies.iter().all(|policy| text(policy, "Name") != TRANSITION_POLICY) {
                    policies.push(transition);
                    token["Policies"] = policies.into();
                    client
                        .put_object(&TOKEN.path(text(&token, "AccessorID")), &token)
                        .map_err(|error| format!("Failed to update a token of {name}: {error}"))?;
                }
            }
            Err(ClientError::Status { status: 403, .. }) => {
                let policies: Vec<Value> =
                    [json!({ "Name": policy })].into_iter().chain(allows.then_some(transition)).collect();
                let token =
                    json!({ "SecretID": secret, "Description": format!("{name}: {what}"), "Policies": policies });
                client
                    .put_object(TOKEN.one, &token)
                    .map_err(|error| format!("Failed to create a token for {name}: {error}"))?;
            }
            Err(error) => return Err(format!("Error reading a token of {name}: {error}")),
        }
    }
    Ok(())
}

/// Deletes the [`TRANSITION_POLICY`]. Consul's agents and older ones apply it even if they deny by default.
pub(super) fn end_transition(client: &Client) -> Result<(), String> {
    let failed = |error: ClientError| format!("Failed to delete the policy {TRANSITION_POLICY}: {error}");
    match policy_path(client, TRANSITION_POLICY).map_err(failed)? {
        Some(path) => client.delete(&path, &[]).map(drop).map_err(failed),
        None => Ok(()),
    }
}

/// Returns the rules for programs without a token on a machine. They are empty if it has no such policy.
pub(super) fn rules_of_programs(client: &Client, node: &str) -> Result<String, String> {
    let name = format!("programs-{}", policy_name(node));
    let failed = |error: ClientError| format!("Error reading the policy {name}: {error}");
    let Some(path) = policy_path(client, &name).map_err(failed)? else { return Ok(String::new()) };
    Ok(text(&client.read(&path, &[]).map_err(failed)?, "Rules").to_owned())
}

/// Returns the rules that allow what the rules for reading would forbid. A rule for a service also makes its intentions
/// read-only, so each of the `services` needs one here.
fn transition(services: &BTreeSet<String>) -> Vec<String> {
    let all = |kind: &str, name: &str| {
        format!("{kind} {} {{ policy = \"write\", intentions = \"write\" }}", Value::from(name))
    };
    let names: BTreeSet<String> = services.iter().flat_map(|name| [name.clone(), fold(name).to_string()]).collect();
    let mut rules = vec![rule("node_prefix", "", "write"), all("service_prefix", "")];
    rules.extend(names.iter().map(|name| all("service", name)));
    rules
}

/// Lets the agent of a machine be a gateway for all devices, whose names and services are not known yet.
fn give_gateway(client: &Client, name: &str) -> Result<(), String> {
    let rules = [gateway(client, name)?, vec![rule("service_prefix", "", "write")]].concat();
    put_policy(client, &format!("agent-{}", policy_name(name)), &format!("{name}: the agent itself"), rules)
}

/// Whether the cluster has the policy of a machine's agent.
///
/// # Errors
/// The policies cannot be read.
pub(super) fn has_policy(client: &Client, machine: &str) -> Result<bool, ClientError> {
    Ok(policy_path(client, &format!("agent-{}", policy_name(machine)))?.is_some())
}

/// Names the gateways that only get the rights for the services that their devices have now.
pub(super) fn gateway_refusals(client: &Client, folder: &Path) -> Result<Option<String>, String> {
    let gateways = client
        .list::<Value>(&path("/v1/catalog/service", GATEWAY), &[])
        .map_err(|error| format!("Error reading the gateways: {error}"))?;
    let names: Vec<&str> =
        gateways.iter().map(|gateway| text(gateway, "Node")).filter(|name| !folder::is_gateway(folder, name)).collect();
    Ok((!names.is_empty()).then(|| {
        format!(
            "These gateways will be refused a service that none of their devices has now. Add each new one to the policy \
             agent-NODE: {}\n",
            printable(&names.join(", "))
        )
    }))
}

/// Returns the rules for the devices of a gateway. They are those of `device policy -gateway` without a prefix.
fn gateway(client: &Client, name: &str) -> Result<Vec<String>, String> {
    let mut rules = vec![
        rule("service", GATEWAY, "write"),
        rule("node_prefix", "", "write"),
        rule("key_prefix", KEYS, "read"),
        rule("key_prefix", LOCKS, "write"),
        rule("session", name, "write"),
    ];
    for kind in [UDP, MQTT] {
        let of_devices = [("node-meta", format!("{DEVICE}:{kind}"))];
        let query = of_devices.each_ref().map(|(key, value)| (*key, value.as_str()));
        let services = client
            .read("/v1/catalog/services", &query)
            .map_err(|error| format!("Error reading the services of devices: {error}"))?;
        rules.extend(services.as_object().into_iter().flatten().flat_map(|(service, _)| writes(service)));
    }
    // Devices of both kinds may have the same service, and a policy has one rule for each name.
    let mut seen = BTreeSet::new();
    rules.retain(|rule| seen.insert(rule.clone()));
    Ok(rules)
}

/// Returns the services that a machine's programs must be able to write, and whether they have checks of the node.
fn registered(client: &Client, name: &str) -> Result<(BTreeSet<String>, bool), String> {
    let checks = client
        .list::<Value>(&path("/v1/health/node", name), &[])
        .map_err(|error| format!("Error reading the checks of {name}: {error}"))?;
    let node = client
        .read(&path("/v1/catalog/node", name), &[])
        .map_err(|error| format!("Error reading the services of {name}: {error}"))?;
    let services = node["Services"].as_object().into_iter().flatten();
    // A proxy also needs the certificate of its destination, which may be registered elsewhere, or not at all.
    let names =
        services.flat_map(|(_, service)| [text(service, "Service"), text(&service["Proxy"], "DestinationServiceName")]);
    let names = names.filter(|name| !["", "consul"].contains(name)).map(str::to_owned).collect();
    // The agent itself writes the check `serfHealth`.
    Ok((
        names,
        checks.iter().any(|check| text(check, "ServiceID").is_empty() && text(check, "CheckID") != "serfHealth"),
    ))
}

fn policy_path(client: &Client, name: &str) -> Result<Option<String>, ClientError> {
    let all = client.list::<Value>(POLICY.all, &[])?;
    Ok(all.iter().find(|one| text(one, "Name") == name).map(|known| POLICY.path(text(known, "ID"))))
}

/// Creates a policy, or adds the rules that it lacks. Rules are never removed: a service may just be restarting.
fn put_policy(client: &Client, name: &str, description: &str, rules: Vec<String>) -> Result<(), String> {
    let failed = |error: ClientError| format!("Failed to write the policy {name}: {error}");
    let Some(path) = policy_path(client, name).map_err(failed)? else {
        let policy = json!({ "Name": name, "Description": description, "Rules": rules.join("\n") });
        return client.put_object(POLICY.one, &policy).map(drop).map_err(failed);
    };
    let mut policy: Value = client.read(&path, &[]).map_err(failed)?;
    let Some(more) = merged(text(&policy, "Rules"), rules) else { return Ok(()) };
    policy["Rules"] = more.into();
    client.put_object(&path, &policy).map(drop).map_err(failed)
}

/// Adds the rules that a policy lacks. Returns `None` if it has them all.
fn merged(before: &str, mut rules: Vec<String>) -> Option<String> {
    let is_given = |line: &str, rule: &str| {
        line == rule || subject(line) == subject(rule) && line.ends_with("{ policy = \"write\" }")
    };
    rules.retain(|rule| !before.lines().any(|line| is_given(line, rule)));
    if rules.is_empty() {
        return None;
    }
    // A policy can have only one rule for each name.
    let is_replaced = |line: &str| rules.iter().any(|rule| subject(rule) == subject(line));
    let kept = before.lines().filter(|line| !is_replaced(line)).map(str::to_owned);
    Some(kept.chain(rules.iter().cloned()).collect::<Vec<_>>().join("\n"))
}

/// What a rule is about, without the right that it gives.
fn subject(rule: &str) -> &str {
    rule.split(" { ").next().unwrap_or(rule)
}

/// Returns the rules for writing a service. A name with capital letters needs the right in lower case, too.
fn writes(service: &str) -> BTreeSet<String> {
    [service, &fold(service)].map(|name| rule("service", name, "write")).into()
}

fn rule(kind: &str, name: &str, access: &str) -> String {
    format!("{kind} {} {{ policy = \"{access}\" }}", Value::from(name))
}

/// Returns the name of a node in the letters that names of policies may have. Different nodes get different names.
fn policy_name(node: &str) -> String {
    let letter = |byte: u8| match byte {
        b'-' | b'0'..=b'9' | b'A'..=b'Z' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("_{byte:02x}"),
    };
    node.bytes().map(letter).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_policies_differ_if_those_of_nodes_do() {
        assert_eq!(policy_name("web-1"), "web-1");
        assert_eq!([policy_name("a.b"), policy_name("a_b")], ["a_2eb", "a_5fb"]);
    }

    #[test]
    fn a_policy_gets_what_it_lacks_and_loses_nothing() {
        let before = "node_prefix \"\" { policy = \"read\" }\nservice \"web\" { policy = \"write\" }";
        let read = |kind| rule(kind, "", "read");
        assert_eq!(merged(before, vec![read("node_prefix"), rule("service", "web", "read")]), None);
        let more = merged(before, vec![rule("node_prefix", "", "write"), read("service_prefix")]).unwrap();
        assert_eq!(
            more,
            "service \"web\" { policy = \"write\" }\nnode_prefix \"\" { policy = \"write\" }\n\
             service_prefix \"\" { policy = \"read\" }"
        );
        assert_eq!(merged(&more, vec![read("node_prefix")]), None);
    }

    #[test]
    fn rules_are_valid_for_any_name() {
        let rules = [rule("service", "we\"b ${x}", "write"), rule("node", "böse", "read")].join("\n");
        let parsed = agent_rpc::acl::Rules::parse(&rules, 0).unwrap();
        assert!(parsed.of(agent_rpc::acl::RuleKind::Service).exact.contains_key("we\"b ${x}"), "{rules}");
    }
}
