//! Calls that are larger than those of any firmware, or have more fields.

use agent_core::rand::Rng;
use serde_json::{Value, json};

use super::pick;

/// Options of Consul's protocol, fields in another case, and one that may be added some day.
const UNKNOWN: [&str; 10] =
    ["Filter", "RequireConsistent", "Near", "ServiceName", "Kind", "Definition", "FromBoard", "token", "NODE", "Later"];

/// Adds a field that no board sends to the arguments, or to a record in them. Returns its name.
pub(super) fn add_unknown_field(rng: &mut Rng, args: &mut Value) -> &'static str {
    let places = ["", "/Service", "/Checks/0", "/Query", "/Query/Service", "/Coord"];
    let places: Vec<&str> =
        places.into_iter().filter(|place| args.pointer(place).is_some_and(Value::is_object)).collect();
    let field = *pick(rng, &UNKNOWN);
    let place = *pick(rng, &places);
    if let Some(record) = args.pointer_mut(place) {
        record[field] = "".into();
    }
    field
}

/// Returns a registration of less than 16 KiB without its node, and a description of it.
pub(super) fn registration(rng: &mut Rng) -> (String, Value) {
    let service = format!("thermo-{}", rng.below(4));
    let bytes = *pick(rng, &[0, 10, 100, 1000]);
    // Each item has its text, and takes up to this many bytes besides.
    let mut count = |overhead: usize| 1 + rng.below(12_000 / (bytes + overhead));
    let tags = count(2);
    let pairs = count(10);
    let checks = count(70);
    let text = "x".repeat(bytes);
    let prefix = rng.below(1000);
    let check = |owner: &str, n: usize| json!({"CheckID": format!("{prefix}-{n}"), "ServiceID": owner, "Status": "passing", "Output": text});
    let (what, mut args) = match rng.below(5) {
        0 => {
            let record = json!({"ID": service, "Service": "thermo", "Tags": vec![&text; tags]});
            (format!("{tags} tags of {service}"), json!({ "Service": record }))
        }
        1 => (format!("service {prefix}"), json!({"Service": {"ID": format!("s{prefix}"), "Service": "thermo"}})),
        2 => {
            let meta: Value = (0..pairs).map(|n| (n.to_string(), text.as_str())).collect();
            return (format!("{pairs} pairs of {bytes} bytes"), json!({ "NodeMeta": meta }));
        }
        kind => {
            let owner = if kind == 3 { service.as_str() } else { "" };
            let records: Value = (0..checks).map(|n| check(owner, n)).collect();
            (format!("{checks} checks of {owner:?}"), json!({ "Checks": records }))
        }
    };
    args["SkipNodeUpdate"] = true.into();
    (format!("{what}, of {bytes} bytes"), args)
}
