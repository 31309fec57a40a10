//! The input of handlers: the agent's answer as Consul's Go client would write it, with the fields of that client in
//! its order.

use std::collections::BTreeMap;

use agent_base::model::{Connect, Map, Node, PASSING, Proxy, ServiceAddress, Weights};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;

use super::plan::View;

/// One key.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Pair {
    key: String,
    create_index: u64,
    modify_index: u64,
    lock_index: u64,
    flags: u64,
    value: Option<String>,
    session: String,
}

/// An instance of a service.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: Service,
    checks: Vec<Check>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Service {
    #[serde(skip_serializing_if = "String::is_empty")]
    kind: String,
    #[serde(rename = "ID")]
    id: String,
    service: String,
    tags: Option<Vec<String>>,
    meta: Option<Map<String>>,
    port: i64,
    address: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tagged_addresses: Option<Map<ServiceAddress>>,
    weights: Weights,
    enable_tag_override: bool,
    #[serde(skip_serializing_if = "is_zero")]
    create_index: u64,
    #[serde(skip_serializing_if = "is_zero")]
    modify_index: u64,
    proxy: Proxy,
    connect: Connect,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Check {
    node: String,
    #[serde(rename = "CheckID")]
    id: String,
    name: String,
    status: String,
    notes: String,
    output: String,
    #[serde(rename = "ServiceID")]
    service_id: String,
    service_name: String,
    service_tags: Option<Vec<String>>,
    #[serde(rename = "Type")]
    kind: String,
    definition: Definition,
    create_index: u64,
    modify_index: u64,
}

/// The definition of a check, as far as the client knows it.
#[derive(Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Definition {
    interval: Value,
    timeout: Value,
    deregister_critical_service_after: Value,
    #[serde(rename = "HTTP")]
    http: String,
    header: Option<Map<Vec<String>>>,
    method: String,
    body: String,
    #[serde(rename = "TLSSkipVerify")]
    tls_skip_verify: bool,
    #[serde(rename = "TCP")]
    tcp: String,
}

impl Default for Definition {
    fn default() -> Self {
        let none = || Value::from("0s");
        Definition {
            interval: none(),
            timeout: none(),
            deregister_critical_service_after: none(),
            http: String::new(),
            header: None,
            method: String::new(),
            body: String::new(),
            tls_skip_verify: false,
            tcp: String::new(),
        }
    }
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Event {
    #[serde(rename = "ID")]
    id: String,
    name: String,
    payload: Option<String>,
    node_filter: String,
    service_filter: String,
    tag_filter: String,
    version: u64,
    #[serde(rename = "LTime")]
    ltime: u64,
}

fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// Converts the agent's answer `body` into the input of a handler. `None` means that there is no such key.
///
/// # Errors
/// When the answer has another form.
pub fn shown(view: &View, body: Option<&[u8]>) -> Result<String, serde_json::Error> {
    let Some(body) = body else { return Ok("null".to_owned()) };
    match view {
        View::Key(_) => written(&read::<Vec<Pair>>(body)?.first()),
        View::KeyPrefix(_) => written(&read::<Vec<Pair>>(body)?),
        View::Services => written(&read::<BTreeMap<String, Option<Vec<String>>>>(body)?),
        View::Nodes => written(&read::<Vec<Node>>(body)?),
        View::Service { passing_only, .. } => {
            let mut instances: Vec<Instance> = read(body)?;
            if *passing_only {
                instances.retain(|instance| instance.checks.iter().all(|check| check.status == PASSING));
            }
            written(&instances)
        }
        View::ChecksOf(_) | View::ChecksIn(_) => written(&read::<Vec<Check>>(body)?),
        View::Event(_) => written(&read::<Vec<Event>>(body)?),
        // Consul runs no handlers for these, so they get all that the agent says.
        View::ConnectRoots | View::ConnectLeaf(_) => written(&read::<Value>(body)?),
    }
}

/// The events of a list that come after the one with the index `last`, and their number.
///
/// # Errors
/// When the answer is not a list of events.
pub fn events_after(last: u64, body: &[u8]) -> Result<(usize, String), serde_json::Error> {
    let mut events: Vec<Event> = read(body)?;
    if let Some(at) = events.iter().rposition(|event| index_of_event(&event.id) == last) {
        events.drain(..=at);
    }
    Ok((events.len(), written(&events)?))
}

/// The index of a list whose last event has this id: the two halves of the UUID, combined with XOR.
pub fn index_of_event(id: &str) -> u64 {
    let digits: String = id.chars().filter(char::is_ascii_hexdigit).collect();
    let half = |range| digits.get(range).and_then(|half| u64::from_str_radix(half, 16).ok()).unwrap_or(0);
    half(0..16) ^ half(16..32)
}

fn read<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, serde_json::Error> {
    Ok(serde_json::from_slice::<Option<T>>(body)?.unwrap_or_default())
}

fn written<T: Serialize>(value: &T) -> Result<String, serde_json::Error> {
    serde_json::to_string(value).map(escaped)
}

/// Escapes characters that have a meaning in HTML or JavaScript, as Go does. In JSON they only occur inside strings.
fn escaped(json: String) -> String {
    const SPECIAL: [(char, &str); 5] =
        [('<', r"\u003c"), ('>', r"\u003e"), ('&', r"\u0026"), ('\u{2028}', r"\u2028"), ('\u{2029}', r"\u2029")];
    if !json.contains(SPECIAL.map(|(character, _)| character)) {
        return json;
    }
    let mut out = String::with_capacity(json.len() + 64);
    for character in json.chars() {
        match SPECIAL.iter().find(|(special, _)| *special == character) {
            Some((_, escape)) => out.push_str(escape),
            None => out.push(character),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown_as(view: View, body: Value) -> String {
        shown(&view, Some(body.to_string().as_bytes())).unwrap()
    }

    /// Consul 1.8.7 gave these texts to its handlers.
    #[test]
    fn keys_are_consuls() {
        let pair = json!({"LockIndex": 0, "Key": "a/c", "Flags": 0, "Value": "PHg+Jg==", "CreateIndex": 14, "ModifyIndex": 14});
        let wanted = r#"{"Key":"a/c","CreateIndex":14,"ModifyIndex":14,"LockIndex":0,"Flags":0,"Value":"PHg+Jg==","Session":""}"#;
        assert_eq!(shown_as(View::Key("a/c".into()), json!([pair])), wanted);
        assert_eq!(shown_as(View::KeyPrefix("a/".into()), json!([pair])), format!("[{wanted}]"));
        assert_eq!(shown(&View::Key("b".into()), None).unwrap(), "null");
        assert_eq!(shown(&View::KeyPrefix("b".into()), None).unwrap(), "null");
    }

    #[test]
    fn instances_are_consuls() {
        let check = json!({
            "Node": "n1", "CheckID": "c1", "Name": "c1", "Status": "critical", "Notes": "<n>", "Output": "", "ServiceID": "web",
            "ServiceName": "web", "ServiceTags": ["x"], "Type": "http", "Definition": {}, "CreateIndex": 16, "ModifyIndex": 16
        });
        let checks = concat!(
            r#"[{"Node":"n1","CheckID":"c1","Name":"c1","Status":"critical","Notes":"\u003cn\u003e","Output":"","ServiceID":"web","#,
            r#""ServiceName":"web","ServiceTags":["x"],"Type":"http","Definition":{"Interval":"0s","Timeout":"0s","#,
            r#""DeregisterCriticalServiceAfter":"0s","HTTP":"","Header":null,"Method":"","Body":"","TLSSkipVerify":false,"TCP":""},"#,
            r#""CreateIndex":16,"ModifyIndex":16}]"#
        );
        assert_eq!(shown_as(View::ChecksIn("any".into()), json!([check])), checks);
        let instance = json!({
            "Node": {"ID": "i", "Node": "n1", "Address": "127.0.0.9", "Datacenter": "dc1", "TaggedAddresses": {"lan": "127.0.0.9"},
                "Meta": {}, "CreateIndex": 10, "ModifyIndex": 12},
            "Service": {"ID": "web", "Service": "web", "Tags": ["x"], "Address": "", "Meta": {"k": "v"}, "Port": 80,
                "Weights": {"Passing": 1, "Warning": 1}, "EnableTagOverride": false, "Proxy": {"MeshGateway": {}, "Expose": {}},
                "Connect": {}, "CreateIndex": 15, "ModifyIndex": 15},
            "Checks": [check]
        });
        let wanted = concat!(
            r#"[{"Node":{"ID":"i","Node":"n1","Address":"127.0.0.9","Datacenter":"dc1","TaggedAddresses":{"lan":"127.0.0.9"},"#,
            r#""Meta":{},"CreateIndex":10,"ModifyIndex":12},"Service":{"ID":"web","Service":"web","Tags":["x"],"Meta":{"k":"v"},"#,
            r#""Port":80,"Address":"","Weights":{"Passing":1,"Warning":1},"EnableTagOverride":false,"CreateIndex":15,"ModifyIndex":15,"#,
            r#""Proxy":{"MeshGateway":{},"Expose":{}},"Connect":{}},"Checks":"#
        );
        let service = |passing_only| View::Service { name: "web".into(), tags: Vec::new(), passing_only };
        assert_eq!(shown_as(service(false), json!([instance])), format!("{wanted}{checks}}}]"));
        assert_eq!(shown_as(service(true), json!([instance])), "[]");
    }

    #[test]
    fn only_new_events_are_shown() {
        let event = |id: &str| json!({"ID": id, "Name": "deploy", "Payload": null, "NodeFilter": "", "ServiceFilter": "", "TagFilter": "", "Version": 1, "LTime": 2});
        let (one, two) = ("ca5c73a3-b745-b212-ab23-4428ac6aa8cc", "144943ca-f392-17e3-21e4-36a4fe07db2e");
        let body = json!([event(one), event(two)]).to_string();
        // Consul 1.8.7 returned this index.
        assert_eq!(index_of_event(one), 7_025_395_014_317_316_830);
        assert_eq!(events_after(1, body.as_bytes()).unwrap().0, 2);
        let (count, rest) = events_after(index_of_event(one), body.as_bytes()).unwrap();
        let wanted = format!(
            r#"[{{"ID":"{two}","Name":"deploy","Payload":null,"NodeFilter":"","ServiceFilter":"","TagFilter":"","Version":1,"LTime":2}}]"#
        );
        assert_eq!((count, rest), (1, wanted));
        assert_eq!(events_after(index_of_event(two), body.as_bytes()).unwrap(), (0, "[]".to_owned()));
    }
}
