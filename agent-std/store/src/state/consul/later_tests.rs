//! Tests with records in the form that the types of Consul after 1.8.7 give them.

use agent_base::{
    feature::Feature,
    model::{ByteString, IntentionName},
    msgpack,
};
use serde_json::{Value, json};

use super::{CONFIG_ENTRY, INTENTION, Idle, QUERY, REGISTRATION, tests::vector};
use crate::state::{State, Store, acl, command::Outcome};

fn read(records: &[(u8, Value)]) -> (State, Idle) {
    let mut bytes = b"\x81\xa9LastIndex\x05".to_vec();
    for (kind, value) in records {
        bytes.push(*kind);
        match *kind {
            CONFIG_ENTRY => {
                let parts = [&value["Kind"], &json!({"Op": "upsert", "Entry": value})];
                let packed = parts.map(|part| msgpack::to_vec(part).unwrap()).concat();
                msgpack::append(&mut bytes, &ByteString(packed)).unwrap();
            }
            _ => msgpack::append(&mut bytes, value).unwrap(),
        }
    }
    State::read_consul(&mut &bytes[..], 1).unwrap()
}

fn names(counts: &super::Counts) -> Vec<&str> {
    counts.keys().map(String::as_str).collect()
}

#[test]
fn a_restore_names_the_fields_that_it_leaves_out() {
    let template = |name| json!({"TemplateID": "a", "TemplateName": name, "TemplateVariables": {"Name": "web"}});
    let templates = [template("builtin/service"), template("builtin/workload-identity")];
    let targets = json!({"Targets": [{"Peer": "far", "Datacenter": ""}, {"Peer": "", "Datacenter": "dc2"}]});
    let (state, idle) = read(&[
        (REGISTRATION, json!({"Node": "a", "Locality": {"Region": "eu"}, "Partition": "default", "PeerName": ""})),
        (REGISTRATION, json!({"Node": "b", "Locality": {"Region": ""}, "Check": {"CheckID": "c", "ExposedPort": 1}})),
        (acl::TOKEN, json!({"SecretID": "s", "TemplatedPolicies": templates, "Namespace": "team"})),
        (acl::AUTH_METHOD, json!({"Name": "pods", "Type": "kubernetes"})),
        (QUERY, json!({"ID": "q", "Service": {"Service": "web", "Failover": targets}})),
        (
            CONFIG_ENTRY,
            json!({"Kind": "service-defaults", "Name": "a", "MutualTLSMode": "strict", "Mode": "", "Hash": 1}),
        ),
    ]);
    let lost = [
        "the field ExposedPort of a node or check",
        "the field Locality of a node or check",
        "the field MutualTLSMode of an entry of the kind service-defaults",
        "the field Namespace of a token",
        "the field Peer of a prepared query",
    ];
    assert_eq!((names(&idle.not_held), idle.not_held.values().sum()), (lost.to_vec(), 5));
    let without_effect = [
        "auth method of the type kubernetes",
        "failover target of a query that is no datacenter",
        "templated policy builtin/workload-identity",
    ];
    assert_eq!(names(&idle.kept), without_effect);
    let templates = state.acl().token("s").unwrap().templated_policies.as_ref().unwrap();
    assert!(templates[0].rules().unwrap().contains("service \"web\""));
    assert_eq!(state.features(), [Feature::TEMPLATED_POLICIES, Feature::FAILOVER_TARGETS]);
}

#[test]
fn a_restored_entry_allows_no_more_than_it_did() {
    let entry = |name: &str, sources: Value, jwt: Value| {
        (
            CONFIG_ENTRY,
            json!({"Kind": "service-intentions", "Name": name, "Sources": sources, "JWT": jwt, "ModifyIndex": 4}),
        )
    };
    let rules = json!([{"Action": "allow", "HTTP": {"PathPrefix": "/public"}}]);
    let sources = json!([
        {"Name": "plain", "Action": "allow", "Permissions": null, "Peer": ""},
        {"Name": "http", "Action": "", "Permissions": rules},
        {"Name": "both", "Action": "allow", "Permissions": rules},
        {"Name": "far", "Action": "allow", "Peer": "other"},
        {"Name": "group", "Action": "deny", "SamenessGroup": "all"},
        {"Name": "Twice", "Action": "allow"},
        {"Name": "twice", "Action": "deny"},
        {"Name": "own", "Action": "allow"},
    ]);
    let own = json!({"ID": "i", "SourceNS": "default", "SourceName": "own", "DestinationNS": "default",
                     "DestinationName": "db", "Action": "deny"});
    let (state, idle) = read(&[
        entry("db", sources, Value::Null),
        entry("api", json!([{"Name": "*", "Action": "allow"}]), json!({"Providers": [{"Name": "okta"}]})),
        (INTENTION, own),
    ]);
    let all = state.intentions();
    let shown: Vec<_> =
        all.iter().map(|it| format!("{} {} {}", it.source_name, it.destination_name, it.action)).collect();
    let wanted = [
        "both db deny",
        "group db deny",
        "http db deny",
        "own db deny",
        "plain db allow",
        "twice db deny",
        "* api deny",
    ];
    assert_eq!((shown, state.intentions_index(), state.opaque.len()), (wanted.map(str::to_owned).to_vec(), 4, 0));
    let of_db = state.intentions_of(&IntentionName { namespace: "default".into(), name: "db".into() });
    assert_eq!(
        of_db.iter().map(|it| &it.source_name).collect::<Vec<_>>(),
        ["plain", "http", "both", "group", "twice", "own"]
    );
    let named = [
        "JWT of the intention * => api, which denies all calls instead",
        "Permissions of the intention both => db, which denies all calls instead",
        "Permissions of the intention http => db, which denies all calls instead",
        "a second intention Twice => db",
        "a second intention own => db",
        "the intention far => db with a Peer",
    ];
    assert_eq!(names(&idle.not_held), named);
}

/// Never change these files: every later version must read them.
#[test]
fn the_fields_of_later_versions_stay_readable() {
    let (from_log, from_snapshot) = (Store::default(), Store::default());
    let entries = [vector("templates.entry"), vector("intention-set.entry"), vector("targets.entry")];
    for (index, entry) in (1..).zip(entries) {
        assert_eq!(Outcome::decode(&from_log.apply(index, 1, &entry)).unwrap().error, "");
    }
    from_snapshot.restore(&mut &vector("later.lcts")[..]).unwrap();
    for state in [from_log.state(), from_snapshot.state()] {
        assert_eq!(state.features(), [Feature::TEMPLATED_POLICIES, Feature::BIND_TYPES, Feature::FAILOVER_TARGETS]);
        let template = &state.acl().token("s").unwrap().templated_policies.as_ref().unwrap()[0];
        assert_eq!(
            (template.to_string(), template.datacenters.clone()),
            ("builtin/node \"n\"".into(), Some(vec!["dc1".into()]))
        );
        assert_eq!(state.acl().binding_rules().next().unwrap().bind_vars.as_ref().unwrap().name, "web");
        let of_db = state.intentions_of(&IntentionName { namespace: "default".into(), name: "db".into() });
        assert_eq!((of_db.len(), of_db[0].source_name.as_str(), of_db[0].modify_index), (1, "web", 2));
    }
}

/// Never change these files: every later version must read them.
#[test]
fn the_order_of_sources_stays_readable() {
    let (from_log, from_snapshot) = (Store::default(), Store::default());
    assert_eq!(Outcome::decode(&from_log.apply(1, 1, &vector("intention-order.entry"))).unwrap().error, "");
    from_snapshot.restore(&mut &vector("intention-order.lcts")[..]).unwrap();
    for state in [from_log.state(), from_snapshot.state()] {
        let of_db = state.intentions_of(&IntentionName { namespace: "default".into(), name: "db".into() });
        assert_eq!(of_db.iter().map(|it| &it.source_name).collect::<Vec<_>>(), ["web", "api"]);
    }
}
