//! Tests of configuration entries: how they are read, checked and shown.

use proptest::prelude::*;
use serde_json::json;

use super::*;
use crate::{
    model::{AllConfigEntriesReply, ConfigEntriesReply, ConfigEntryReply, ConfigEntryRequest},
    msgpack,
};

fn written(value: Value) -> Result<ConfigEntry, String> {
    ConfigEntry::from_user(value)?.checked()
}

fn shown(entry: &ConfigEntry) -> String {
    serde_json::to_string(entry).unwrap()
}

/// The expected output is what `/v1/config` of Consul 1.8.7 shows for the same input, with the changes in the source of
/// later versions: `TransparentProxy`, `AccessLogs`, and no namespace added to routes. The indexes are always 1 and 2.
#[test]
fn entries_are_shown_as_consul_shows_them() {
    for (input, output) in [
        (
            json!({"kind": "service-defaults", "name": "web", "protocol": "HTTP", "mesh_gateway": {"mode": "local"},
                "Expose": {"Checks": "true", "Paths": {"Path": "/y"}}, "external_sni": "sni", "Meta": {"x": 1}}),
            r#"{"Kind":"service-defaults","Name":"web","Protocol":"http","TransparentProxy":{},"MeshGateway":{"Mode":"local"},"Expose":{"Checks":true,"Paths":[{"Path":"/y","ParsedFromCheck":false}]},"ExternalSNI":"sni","Meta":{"x":"1"},"CreateIndex":1,"ModifyIndex":2}"#,
        ),
        (
            json!({"Kind": "proxy-defaults", "Config": {"n": 1.0, "l": [1.5, {"a": null, "b": null}], "none": null}}),
            r#"{"Kind":"proxy-defaults","Name":"global","Config":{"l":[1.5,{}],"n":1},"TransparentProxy":{},"MeshGateway":{},"Expose":{},"AccessLogs":{},"CreateIndex":1,"ModifyIndex":2}"#,
        ),
        (
            json!({"Kind": "service-router", "Name": "web", "Routes": [
                {"Match": {"HTTP": {"PathPrefix": "/a", "Methods": ["get"]}},
                 "Destination": {"RequestTimeout": "90s", "NumRetries": "3", "RetryOnStatusCodes": [500]}},
                {}, {"Match": {"HTTP": {}}, "Destination": {}}]}),
            r#"{"Kind":"service-router","Name":"web","Routes":[{"Match":{"HTTP":{"PathPrefix":"/a","Methods":["GET"]}},"Destination":{"RequestTimeout":"1m30s","NumRetries":3,"RetryOnStatusCodes":[500]}},{},{"Match":{"HTTP":{}},"Destination":{}}],"CreateIndex":1,"ModifyIndex":2}"#,
        ),
        (
            json!({"Kind": "service-splitter", "Name": "web", "Splits": [
                {"Weight": 90.123, "ServiceSubset": "a"}, {"Weight": 9.880000114440918}]}),
            r#"{"Kind":"service-splitter","Name":"web","Splits":[{"Weight":90.12,"ServiceSubset":"a"},{"Weight":9.88}],"CreateIndex":1,"ModifyIndex":2}"#,
        ),
        (
            json!({"Kind": "service-resolver", "Name": "web", "ConnectTimeout": 15_000_000_000_i64, "Subsets": {"v1": {}},
                "Failover": {"*": {"Datacenters": ["dc2"]}}}),
            r#"{"ConnectTimeout":"15s","Kind":"service-resolver","Name":"web","Subsets":{"v1":{}},"Failover":{"*":{"Datacenters":["dc2"]}},"CreateIndex":1,"ModifyIndex":2}"#,
        ),
        (
            json!({"Kind": "ingress-gateway", "Name": "g", "Listeners": [{"Port": 80, "Services": [{"Name": "a"}]}]}),
            r#"{"Kind":"ingress-gateway","Name":"g","TLS":{"Enabled":false},"Listeners":[{"Port":80,"Protocol":"tcp","Services":[{"Name":"a","Hosts":null}]}],"CreateIndex":1,"ModifyIndex":2}"#,
        ),
        (
            json!({"Kind": "terminating-gateway", "Name": "g", "Services": []}),
            r#"{"Kind":"terminating-gateway","Name":"g","Services":[],"CreateIndex":1,"ModifyIndex":2}"#,
        ),
    ] {
        let entry = written(input).unwrap().at(1, 2);
        assert_eq!(shown(&entry), output);
        // The output can be read again.
        assert_eq!(written(serde_json::from_str(output).unwrap()), Ok(entry));
    }
}

#[test]
fn unsupported_fields_are_accepted_if_empty_and_otherwise_refused_by_name() {
    for (kind, field, empty, used) in [
        ("service-defaults", "TransparentProxy", json!({}), json!({"DialedDirectly": true})),
        ("service-defaults", "transparent_proxy", json!({"dialed_directly": false}), json!({"a": 1})),
        ("service-defaults", "Mode", json!(""), json!("transparent")),
        ("service-defaults", "EnvoyExtensions", json!([]), json!([{"Name": "builtin/lua"}])),
        ("service-defaults", "MaxInboundConnections", json!(0), json!(9)),
        ("service-defaults", "Namespace", json!("default"), json!("team")),
        ("proxy-defaults", "AccessLogs", json!({}), json!({"Enabled": true})),
        ("service-resolver", "RequestTimeout", json!("0s"), json!("1s")),
        ("service-resolver", "LoadBalancer", json!(null), json!({"Policy": "random"})),
    ] {
        let with = |value| written(json!({"Kind": kind, "Name": "global", "Hash": u64::MAX, field: value}));
        assert_eq!(with(empty), Ok(ConfigEntry::named(kind, "global")), "{field}");
        assert_eq!(with(used), Err(several(&[format!("invalid config key {field:?}")])));
    }
}

/// Terraform's resource for splitters crashes without these blocks, and its general one plans a change if they are added.
#[test]
fn empty_optional_blocks_are_returned_only_if_they_were_written() {
    let entry = json!({"Kind": "service-splitter", "Name": "web", "CreateIndex": 1, "ModifyIndex": 2, "Splits": [
        {"Weight": 90, "Partition": "default", "RequestHeaders": {}, "ResponseHeaders": {}}, {"Weight": 10}]});
    assert_eq!(json!(written(entry.clone()).unwrap()), entry);
}

/// HCL returns a list for a block that is given several times.
#[test]
fn repeated_blocks_are_merged() {
    let text = r#"
        Kind = "service-resolver"
        Name = "web"
        Subsets { v1 { Filter = "a" } }
        Subsets { v2 { Filter = "b" } v1 { OnlyPassing = true } }
        Redirect { Service = "api" }
        Redirect { Datacenter = "dc2" }
    "#;
    let entry = written(crate::hcl::parse(text).unwrap()).unwrap();
    assert_eq!(entry.get("Subsets"), &json!({"v1": {"OnlyPassing": true}, "v2": {"Filter": "b"}}));
    assert_eq!(entry.get("Redirect"), &json!({"Service": "api", "Datacenter": "dc2"}));
}

#[test]
fn refusals_are_consuls() {
    let one = |why: &str| format!("1 error(s) decoding:\n\n* {why}");
    let mut deep = json!(1);
    (0..40).for_each(|_| deep = json!({"a": deep.take()}));
    for (input, why) in [
        (json!([]), "'' expected a map, got 'slice'".into()),
        (json!({"Kind": 1}), "Kind value in payload is not a string".into()),
        (json!({"Kind": "mesh"}), "invalid config entry kind: mesh".into()),
        (json!({"Kind": "service-defaults"}), "Name is required".into()),
        (json!({"Kind": "service-defaults", "MeshGateway": "x"}), one("'MeshGateway' expected a map, got 'string'")),
        (json!({"Kind": "service-defaults", "Expose": {"Checks": "yes"}}), {
            one("cannot parse 'Expose.Checks' as bool: strconv.ParseBool: parsing \"yes\": invalid syntax")
        }),
        (json!({"Kind": "service-router", "Routes": [{"Destination": {"RequestTimeout": "x"}}]}), {
            one("error decoding 'Routes[0].Destination.RequestTimeout': time: invalid duration \"x\"")
        }),
        (json!({"Kind": "terminating-gateway", "Services": [{"Meta": {"a": "b"}}]}), {
            "1 error occurred:\n\t* invalid config key \"Services[0].Meta\"\n\n".into()
        }),
        (json!({"Kind": "proxy-defaults", "Name": "x"}), "invalid name (\"x\"), only \"global\" is supported".into()),
        (json!({"Kind": "proxy-defaults", "Config": deep}), one("'Config' has more than 32 levels")),
    ] {
        assert_eq!(written(input), Err(why));
    }
}

const KINDS: [&str; 7] = [
    "service-defaults",
    PROXY_DEFAULTS,
    "service-router",
    "service-splitter",
    "service-resolver",
    "ingress-gateway",
    "terminating-gateway",
];

/// Generates values for a field. Most of them have the right type.
fn below(shape: &'static Shape, depth: u32) -> BoxedStrategy<Value> {
    let depth = depth.saturating_sub(1);
    let right = match shape {
        Shape::Text => "[a-z*/]{0,3}".prop_map(Value::from).boxed(),
        Shape::Bool => any::<bool>().prop_map(Value::from).boxed(),
        Shape::Int | Shape::Count | Shape::Span => (-1_i64..200).prop_map(Value::from).boxed(),
        Shape::Float => prop_oneof![Just(50.0_f32), 0.0_f32..101.0].prop_map(|n| Value::from(f64::from(n))).boxed(),
        Shape::Texts | Shape::Free => Just(json!({"a": "b", "n": 1.5})).boxed(),
        Shape::List(inner) => proptest::collection::vec(below(inner, depth), 0..3).prop_map(Value::from).boxed(),
        Shape::Blocks(fields) => block(fields, depth).prop_map(|block| json!({"*": block, "v1": {}})).boxed(),
        Shape::Block(fields) | Shape::Pointer(fields) => block(fields, depth),
    };
    let wrong =
        prop_oneof![Just(json!(null)), Just(json!([])), Just(json!({})), Just(json!("x")), Just(json!([[1], 2]))];
    prop_oneof![30 => right, 1 => wrong].boxed()
}

fn block(fields: &'static [Field], depth: u32) -> BoxedStrategy<Value> {
    if depth == 0 {
        return Just(json!({})).boxed();
    }
    let value = |field: &'static Field| match field.shape {
        Shape::Text if !field.is_supported => Just(json!("default")).boxed(),
        _ => below(&field.shape, depth),
    };
    let each = fields.iter().map(|field| proptest::option::of(value(field))).collect::<Vec<_>>();
    let named = move |values: Vec<Option<Value>>| {
        let given = fields.iter().zip(values).filter_map(|(field, value)| Some((field.name.to_owned(), value?)));
        Value::Object(given.collect())
    };
    each.prop_map(named).boxed()
}

proptest! {
    /// Entries stay the same in every format in which they are sent or stored.
    #[test]
    fn entries_travel_unchanged(
        (kind, mut entry) in proptest::sample::select(&KINDS[..])
            .prop_flat_map(|kind| (Just(kind), block(kinds::fields(kind).unwrap(), 6))),
        name in "[a-z]{1,3}",
    ) {
        entry["Kind"] = kind.into();
        entry["Name"] = if kind == PROXY_DEFAULTS { "global".into() } else { name.into() };
        let Ok(taken) = ConfigEntry::from_user(entry) else { return Ok(()) };
        let entries = vec![taken.clone(), taken.clone()];
        prop_assert_eq!(&serde_json::from_str::<ConfigEntry>(&shown(&taken)).unwrap(), &taken);
        let request = ConfigEntryRequest { entry: taken.clone(), ..<_>::default() };
        prop_assert_eq!(msgpack::from_slice::<ConfigEntryRequest>(&msgpack::to_vec(&request).unwrap()), Ok(request));
        let reply = ConfigEntryReply { entry: Some(taken.clone()), ..<_>::default() };
        prop_assert_eq!(msgpack::from_slice::<ConfigEntryReply>(&msgpack::to_vec(&reply).unwrap()), Ok(reply));
        let reply = ConfigEntriesReply { kind: kind.into(), entries: entries.clone(), ..<_>::default() };
        prop_assert_eq!(msgpack::from_slice::<ConfigEntriesReply>(&msgpack::to_vec(&reply).unwrap()), Ok(reply));
        let reply = AllConfigEntriesReply { entries, ..<_>::default() };
        prop_assert_eq!(msgpack::from_slice::<AllConfigEntriesReply>(&msgpack::to_vec(&reply).unwrap()), Ok(reply));
        // Checking an entry twice changes nothing more.
        if let Ok(checked) = taken.checked() {
            prop_assert_eq!(checked.clone().checked(), Ok(checked));
        }
    }

    #[test]
    fn any_bytes_are_survived(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
        let packed = [&[0xda, 0, bytes.len() as u8], &bytes[..]].concat();
        let _ = msgpack::from_request::<ConfigEntryRequest>(&packed);
        let _ = msgpack::from_request::<AllConfigEntriesReply>(&packed);
        let _ = msgpack::from_request::<ConfigEntriesReply>(&packed);
    }
}
