//! The calls that boards make, and their fields. A server accepts nothing else through the channel (channel.md §4).
//!
//! The tables only grow, because released firmware must keep working. Released servers refuse a new field, so firmware may
//! only write one when it knows that its servers have it, or in a call that may fail.

use core::fmt;

use super::{Method, control::POLL};
use crate::wire::msgpack::{Kind, Reader};

/// What a value may contain. Nil stands for an empty list or map.
enum Shape {
    /// A text, a number or a boolean. The server checks which when it decodes the call.
    Scalar,
    /// A list with at most this many items.
    List(usize, &'static Shape),
    /// A map with keys of the board's choice.
    Map(&'static Shape),
    /// A map with up to 32 known keys, each at most once.
    Struct(&'static [(&'static str, Shape)]),
}

use Shape::{List, Map, Scalar, Struct};

/// Only the size of the request limits such a list.
const ANY: usize = usize::MAX;
const DATACENTER: (&str, Shape) = ("Datacenter", Scalar);
const TOKEN: (&str, Shape) = ("Token", Scalar);

const SERVICE: Shape = Struct(&[
    ("Address", Scalar),
    ("Connect", Struct(&[("Native", Scalar)])),
    ("EnableTagOverride", Scalar),
    ("ID", Scalar),
    ("Meta", Map(&Scalar)),
    ("Port", Scalar),
    ("Service", Scalar),
    ("TaggedAddresses", Map(&Struct(&[("Address", Scalar), ("Port", Scalar)]))),
    ("Tags", List(ANY, &Scalar)),
    ("Weights", Struct(&[("Passing", Scalar), ("Warning", Scalar)])),
]);
const CHECK: Shape = Struct(&[
    ("CheckID", Scalar),
    ("Name", Scalar),
    ("Notes", Scalar),
    ("Output", Scalar),
    ("ServiceID", Scalar),
    ("Status", Scalar),
    ("Type", Scalar),
]);
const REGISTER: Shape = Struct(&[
    DATACENTER,
    TOKEN,
    ("Address", Scalar),
    ("Checks", List(ANY, &CHECK)),
    ("ID", Scalar),
    ("Node", Scalar),
    ("NodeMeta", Map(&Scalar)),
    ("Service", SERVICE),
    ("SkipNodeUpdate", Scalar),
    ("TaggedAddresses", Map(&Scalar)),
]);
const DEREGISTER: Shape = Struct(&[DATACENTER, TOKEN, ("CheckID", Scalar), ("Node", Scalar), ("ServiceID", Scalar)]);
const OF_NODE: Shape =
    Struct(&[DATACENTER, TOKEN, ("AllowStale", Scalar), ("MaxStaleDuration", Scalar), ("Node", Scalar)]);
const WANTED: Shape = Struct(&[("OnlyPassing", Scalar), ("Service", Scalar), ("Tags", List(1, &Scalar))]);
const LOOKUP: Shape =
    Struct(&[DATACENTER, TOKEN, ("AllowStale", Scalar), ("Limit", Scalar), ("Query", Struct(&[("Service", WANTED)]))]);
const POINT: Shape =
    Struct(&[("Adjustment", Scalar), ("Error", Scalar), ("Height", Scalar), ("Vec", List(8, &Scalar))]);
const COORDINATE: Shape = Struct(&[DATACENTER, TOKEN, ("Coord", POINT), ("Node", Scalar)]);
const KEY: Shape = Struct(&[DATACENTER, TOKEN, ("Key", Scalar), ("MaxQueryTime", Scalar), ("MinQueryIndex", Scalar)]);
const PING: Shape = Struct(&[DATACENTER, TOKEN]);
const HEARTBEAT: Shape = Struct(&[
    DATACENTER,
    TOKEN,
    ("Address", Scalar),
    ("Boot", Scalar),
    ("ID", Scalar),
    ("Interval", Scalar),
    ("Keys", List(2, &Struct(&[("Index", Scalar), ("Key", Scalar)]))),
    ("Leaving", Scalar),
    ("Node", Scalar),
    ("Problem", Scalar),
    ("Version", Scalar),
    ("Wait", Scalar),
]);
const LOG: Shape = Struct(&[
    ("Code", Scalar),
    ("Data", Scalar),
    ("End", Scalar),
    ("From", Scalar),
    ("Oldest", Scalar),
    ("Ring", Scalar),
]);
const ANSWER: Shape = Struct(&[
    DATACENTER,
    TOKEN,
    ("Answered", Scalar),
    ("Crash", Scalar),
    ("Log", LOG),
    ("Node", Scalar),
    ("Start", Scalar),
    ("Status", Scalar),
]);

/// [`Method::ServiceNodes`] is missing: no agent calls it, because its reply has no limit.
const CALLS: [(&str, Shape); 11] = [
    (Method::Register.name(), REGISTER),
    (Method::Deregister.name(), DEREGISTER),
    (Method::NodeServiceList.name(), OF_NODE),
    (Method::NodeServices.name(), OF_NODE),
    (Method::NodeChecks.name(), OF_NODE),
    (Method::ExecuteRemote.name(), LOOKUP),
    (Method::Ping.name(), PING),
    (Method::CoordinateUpdate.name(), COORDINATE),
    (Method::KeyValue.name(), KEY),
    ("Board.Heartbeat", HEARTBEAT),
    (POLL, ANSWER),
];

/// Maximum number of instances that a board may look up in one call.
pub const MAX_INSTANCES: u16 = 8;

/// What a call has that no board sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Unexpected<'a> {
    /// Its method.
    Method,
    /// A field with this name.
    Field(&'a str),
    /// A second field with this name.
    Repeated(&'a str),
    /// The value of this field: it has another type, or too many items.
    Value(&'a str),
}

/// Checks that a call has only what boards send. `args` is msgpack. Names must match exactly, also in their case.
///
/// # Errors
/// The first thing that no board sends.
pub fn check<'a>(method: &str, args: &'a [u8]) -> Result<(), Unexpected<'a>> {
    let (_, shape) = CALLS.iter().find(|(name, _)| *name == method).ok_or(Unexpected::Method)?;
    shape.check(&mut Reader::new(args), "arguments")
}

impl Shape {
    /// Reads the value of `field`. The tables limit the depth of the recursion.
    fn check<'a>(&self, reader: &mut Reader<'a>, field: &'a str) -> Result<(), Unexpected<'a>> {
        let wrong = Unexpected::Value(field);
        match self {
            Scalar => match reader.peek() {
                Ok(Kind::Array | Kind::Map | Kind::Other) | Err(_) => Err(wrong),
                Ok(_) => reader.skip().map(drop).map_err(|_| wrong),
            },
            List(most, item) => {
                let count = reader.array().ok().filter(|count| count <= most).ok_or(wrong)?;
                (0..count).try_for_each(|_| item.check(reader, field))
            }
            Map(value) => (0..reader.map().map_err(|_| wrong)?).try_for_each(|_| {
                reader.text().map_err(|_| wrong)?;
                value.check(reader, field)
            }),
            Struct(fields) => {
                let mut seen = 0u32;
                for _ in 0..reader.map().map_err(|_| wrong)? {
                    let key = reader.text().map_err(|_| wrong)?;
                    let known = fields.iter().enumerate().find(|(_, (name, _))| *name == key);
                    let (at, (_, shape)) = known.ok_or(Unexpected::Field(key))?;
                    if seen & (1 << at) != 0 {
                        return Err(Unexpected::Repeated(key));
                    }
                    seen |= 1 << at;
                    shape.check(reader, key)?;
                }
                Ok(())
            }
        }
    }
}

impl fmt::Display for Unexpected<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unexpected::Method => out.write_str("boards do not call this method"),
            Unexpected::Field(name) => write!(out, "boards do not send the field {name:.32}"),
            Unexpected::Repeated(name) => write!(out, "boards do not send the field {name} twice"),
            Unexpected::Value(name) => write!(out, "boards do not send such a value as {name}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::rpc::fake::pack;

    /// Every field that firmware of 0.1 and 0.2 and their C libraries write. Never change or remove a line.
    const RELEASED: &str = r#"[
        ["Catalog.Register", {"Address": "10.0.0.1", "Datacenter": "dc1", "ID": "", "Node": "a", "NodeMeta": {"k": "v"},
            "SkipNodeUpdate": false, "TaggedAddresses": {"lan": "10.0.0.1"}, "Token": "",
            "Service": {"Address": "", "EnableTagOverride": false, "ID": "s", "Meta": {"k": "v"}, "Port": 1, "Service": "s",
                "TaggedAddresses": {"lan": {"Address": "", "Port": 1}}, "Tags": ["a", "b"],
                "Weights": {"Passing": 1, "Warning": 1}},
            "Checks": [{"CheckID": "c", "Name": "c", "Notes": "", "ServiceID": "s", "Type": "ttl", "Output": "",
                "Status": "passing"}]}],
        ["Catalog.Register", {"Checks": [], "NodeMeta": {}, "Service": null, "TaggedAddresses": {}}],
        ["Catalog.Deregister", {"CheckID": "c", "Datacenter": "dc1", "Node": "a", "Token": ""}],
        ["Catalog.Deregister", {"ServiceID": "s", "Datacenter": "dc1", "Node": "a", "Token": ""}],
        ["Catalog.NodeServiceList", {"AllowStale": true, "Datacenter": "", "MaxStaleDuration": 2, "Node": "", "Token": ""}],
        ["Catalog.NodeServices", {"AllowStale": true, "Datacenter": "", "MaxStaleDuration": 2, "Node": "", "Token": ""}],
        ["Health.NodeChecks", {"AllowStale": true, "Datacenter": "", "MaxStaleDuration": 2, "Node": "", "Token": ""}],
        ["PreparedQuery.ExecuteRemote", {"AllowStale": true, "Datacenter": "dc1", "Limit": 3, "Token": "",
            "Query": {"Service": {"OnlyPassing": false, "Service": "s", "Tags": ["a"]}}}],
        ["Coordinate.Update", {"Datacenter": "dc1", "Node": "a", "Token": "",
            "Coord": {"Adjustment": 0.5, "Error": 0.5, "Height": 0.5, "Vec": [0.5, 0.5, 0.5, 0.5, 0.5, 0.5, 0.5, 0.5]}}],
        ["KVS.Get", {"Datacenter": "dc1", "Key": "k", "MaxQueryTime": 1, "MinQueryIndex": 1, "Token": ""}],
        ["Status.Ping", {}],
        ["Board.Heartbeat", {}],
        ["Board.Heartbeat", {"Address": "10.0.0.1", "Boot": 1, "ID": "", "Interval": 30, "Leaving": false, "Node": "a",
            "Keys": [{"Index": 0, "Key": ""}, {"Index": 1, "Key": "k"}], "Problem": "", "Version": "0.2.0", "Wait": true}],
        ["Board.Poll", {"Answered": 0, "Datacenter": "dc1", "Log": null, "Node": "a", "Start": "1", "Status": 0, "Token": ""}],
        ["Board.Poll", {"Log": {"Code": "", "Data": "", "End": 0, "From": 0, "Oldest": 0, "Ring": 0}}]
    ]"#;

    fn released() -> Vec<(String, Value)> {
        serde_json::from_str(RELEASED).unwrap()
    }

    #[test]
    fn all_calls_of_released_firmware_pass() {
        for (method, args) in released() {
            assert_eq!(check(&method, &pack(&args)), Ok(()), "{method}");
        }
    }

    #[test]
    fn any_other_field_is_refused_at_any_depth() {
        for (method, args, field) in [
            ("Health.NodeChecks", json!({"Filter": "a"}), "Filter"),
            ("Health.NodeChecks", json!({"token": "a"}), "token"),
            ("KVS.Get", json!({"RequireConsistent": true}), "RequireConsistent"),
            ("PreparedQuery.ExecuteRemote", json!({"Query": {"Token": "a"}}), "Token"),
            ("PreparedQuery.ExecuteRemote", json!({"Query": {"Service": {"IgnoreCheckIDs": []}}}), "IgnoreCheckIDs"),
            ("Catalog.Register", json!({"Check": {}}), "Check"),
            ("Catalog.Register", json!({"Checks": [{}, {"ServiceName": "consul"}]}), "ServiceName"),
            ("Catalog.Register", json!({"Service": {"Proxy": {}}}), "Proxy"),
            ("Catalog.Register", json!({"Service": {"TaggedAddresses": {"lan": {"More": 1}}}}), "More"),
            ("Board.Heartbeat", json!({"Keys": [{"Recurse": true}]}), "Recurse"),
        ] {
            assert_eq!(check(method, &pack(&args)), Err(Unexpected::Field(field)));
        }
    }

    #[test]
    fn other_methods_values_and_repeated_fields_are_refused() {
        assert_eq!(check("Health.ServiceNodes", b"\x80"), Err(Unexpected::Method));
        assert_eq!(check("KVS.Get", b"\x82\xa5Token\xa1a\xa5Token\xa1b"), Err(Unexpected::Repeated("Token")));
        assert_eq!(check("KVS.Get", b"\x81\xc4\x05Token\xa1a"), Err(Unexpected::Value("arguments")));
        for (method, args, field) in [
            ("KVS.Get", json!(["dc1"]), "arguments"),
            ("KVS.Get", json!({"Key": {"Filter": "a"}}), "Key"),
            ("Catalog.Register", json!({"NodeMeta": {"a": []}}), "NodeMeta"),
            ("PreparedQuery.ExecuteRemote", json!({"Query": {"Service": {"Tags": ["a", "b"]}}}), "Tags"),
        ] {
            assert_eq!(check(method, &pack(&args)), Err(Unexpected::Value(field)));
        }
    }

    proptest! {
        #[test]
        fn damaged_calls_pass_only_if_they_are_complete(call: prop::sample::Index, at: prop::sample::Index, byte: u8) {
            let (method, args) = call.get(&released()).clone();
            let mut bytes = pack(&args);
            let at = at.index(bytes.len());
            prop_assert!(check(&method, &bytes[..at]).is_err());
            bytes[at] = byte;
            prop_assert!(check(&method, &bytes).is_err() || Reader::new(&bytes).skip().is_ok());
        }
    }
}
