//! A fake server for tests. It has a small catalog, and takes and returns complete messages.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::wire::{
    msgpack::{Kind, Reader, Writer},
    rpc::fields,
};

/// As a follower returns it.
const MISSING_SERVICE: &str = "rpc error making call: failed inserting check: Missing service registration";

/// The content of the fake server, and the calls that it has answered.
#[derive(Default)]
pub(crate) struct Server {
    /// Grows each time that the node is created.
    pub(crate) create_index: u64,
    pub(crate) node: Value,
    pub(crate) services: BTreeMap<String, Value>,
    pub(crate) checks: BTreeMap<String, Value>,
    /// The key-value store's one entry: its value and the index of its last change.
    pub(crate) entry: Option<(String, u64)>,
    /// The store's index. A read that has already seen it must wait.
    pub(crate) index: u64,
    /// The requests of operators, for the next polls.
    pub(crate) requests: Vec<u64>,
    /// Whether calls may have fields that servers refuse on the channel of boards.
    pub(crate) is_for_machine: bool,
    /// Requests wait until this is false.
    pub(crate) is_cut_off: bool,
    /// Method and arguments of every call.
    pub(crate) calls: Vec<(String, Value)>,
    /// The errors to return, by method.
    pub(crate) errors: BTreeMap<&'static str, String>,
    /// The key whose reads are refused.
    pub(crate) denied_key: Option<&'static str>,
    /// Fixed replies by method. They replace those of the catalog.
    pub(crate) canned: BTreeMap<&'static str, Value>,
}

impl Server {
    /// Returns the methods called since the last call of this function, without their prefixes such as `Catalog.`.
    pub(crate) fn take_methods(&mut self) -> Vec<String> {
        self.calls.drain(..).map(|(method, _)| method.rsplit('.').next().unwrap_or("").into()).collect()
    }

    /// Answers the request at the start of `bytes`. Returns the bytes taken and the reply, or `None` if the request is
    /// incomplete or has to wait.
    pub(crate) fn answer(&mut self, bytes: &[u8]) -> Option<(usize, Vec<u8>)> {
        let mut whole = Reader::new(bytes);
        whole.skip().ok()?;
        whole.skip().ok()?;
        let mut reader = Reader::new(bytes);
        let header = unpack(&mut reader);
        let method = header["ServiceMethod"].as_str().unwrap_or("").to_string();
        if !self.is_for_machine {
            // An agent only adds these fields if it does not use the channel, which `agent::tests::channel` checks.
            let checked = fields::check(&method, reader.rest());
            assert!(
                matches!(checked, Ok(()) | Err(fields::Unexpected::Field("Reason" | "Sequence"))),
                "servers refuse this {method} of a board: {checked:?}"
            );
        }
        let args = unpack(&mut reader);
        if self.is_cut_off || args["MinQueryIndex"].as_u64().is_some_and(|seen| seen == self.index) {
            return None;
        }
        let error = self.errors.iter().find(|(name, _)| method.ends_with(**name)).map(|(_, text)| text.clone());
        let error = error.or(self.denied_key.filter(|key| args["Key"] == *key).map(|_| "Permission denied".into()));
        let error = error.or(self.lacks_service(&args).then(|| MISSING_SERVICE.into()));
        let reply = match &error {
            Some(_) => json!({}),
            None => self.call(&method, &args),
        };
        self.calls.push((method.clone(), args));
        let header = json!({"Error": error.unwrap_or_default(), "Seq": header["Seq"], "ServiceMethod": method});
        Some((whole.position(), [pack(&header), pack(&reply)].concat()))
    }

    /// Deletes the node with all its entries.
    pub(crate) fn delete_node(&mut self) {
        self.node = Value::Null;
        self.services.clear();
        self.checks.clear();
    }

    /// Whether a registration has a check whose service is neither in it nor in the catalog.
    fn lacks_service(&self, args: &Value) -> bool {
        let checks = args["Checks"].as_array().into_iter().flatten();
        let mut services = checks.filter_map(|check| check["ServiceID"].as_str());
        services.any(|id| !id.is_empty() && args["Service"]["ID"] != id && !self.services.contains_key(id))
    }

    fn call(&mut self, method: &str, args: &Value) -> Value {
        if let Some((_, canned)) = self.canned.iter().find(|(name, _)| method.ends_with(**name)) {
            return canned.clone();
        }
        match method {
            "Catalog.NodeServiceList" => {
                let services: Vec<Value> = self.services.values().cloned().collect();
                json!({"Index": 5, "KnownLeader": true, "NodeServices": {"Node": self.node, "Services": services}})
            }
            "Catalog.NodeServices" => {
                json!({"Index": 5, "KnownLeader": true, "NodeServices": {"Node": self.node, "Services": self.services}})
            }
            "Health.NodeChecks" => {
                json!({"HealthChecks": self.checks.values().cloned().collect::<Vec<Value>>(), "Index": 7})
            }
            "Catalog.Register" => {
                let is_new = self.node.is_null();
                self.create_index += u64::from(is_new);
                if args["SkipNodeUpdate"] != true || is_new {
                    self.node = json!({"ID": args["ID"], "Node": args["Node"], "Address": args["Address"],
                        "TaggedAddresses": args["TaggedAddresses"], "Meta": args["NodeMeta"]});
                }
                if !args["Service"].is_null() {
                    let id = args["Service"]["ID"].as_str().unwrap_or("").to_string();
                    self.services.insert(id, args["Service"].clone());
                }
                let mut checks = args["Checks"].as_array().cloned().unwrap_or_default();
                if !args["Check"].is_null() {
                    checks.push(args["Check"].clone());
                }
                for check in checks {
                    self.checks.insert(check["CheckID"].as_str().unwrap_or("").to_string(), check);
                }
                json!({"Index": self.create_index})
            }
            "Catalog.Deregister" => {
                if let Some(id) = args["ServiceID"].as_str() {
                    self.services.remove(id);
                    self.checks.retain(|_, check| check["ServiceID"] != id);
                } else if let Some(id) = args["CheckID"].as_str() {
                    self.checks.remove(id);
                }
                json!({})
            }
            "KVS.Get" => {
                let entry = self.entry.as_ref().map(|(value, modified)| {
                    json!([{"CreateIndex": 1, "Flags": 7, "Key": args["Key"], "ModifyIndex": modified, "Value": value}])
                });
                json!({"Entries": entry, "Index": self.index, "KnownLeader": true})
            }
            "Board.Poll" => json!({"Request": self.requests.pop()}),
            _ => json!({}),
        }
    }
}

/// JSON as msgpack.
pub(crate) fn pack(value: &Value) -> Vec<u8> {
    let mut out = vec![0; Writer::measure(|w| emit(w, value))];
    emit(&mut Writer::new(&mut out), value);
    out
}

fn emit(w: &mut Writer<'_>, value: &Value) {
    match value {
        Value::Null => w.nil(),
        Value::Bool(flag) => w.bool(*flag),
        Value::Number(n) => match n.as_i64() {
            Some(int) => w.int(int),
            None => w.float(n.as_f64().unwrap()),
        },
        Value::String(text) => w.text(text),
        Value::Array(list) => {
            w.array(list.len());
            list.iter().for_each(|inner| emit(w, inner));
        }
        Value::Object(map) => {
            w.map(map.len());
            // Write the keys in reverse, so that their order differs from that in our own records.
            for (key, inner) in map.iter().rev() {
                w.text(key);
                emit(w, inner);
            }
        }
    }
}

/// msgpack as JSON.
pub(crate) fn unpack(reader: &mut Reader<'_>) -> Value {
    match reader.peek().unwrap() {
        Kind::Nil => reader.skip().map(|_| Value::Null).unwrap(),
        Kind::Bool => reader.bool().unwrap().into(),
        Kind::Int => reader.int().unwrap().into(),
        Kind::Float => reader.float().unwrap().into(),
        // Bytes that are no text become a list of numbers.
        Kind::Raw => {
            let bytes = reader.raw().unwrap();
            str::from_utf8(bytes).map_or_else(|_| bytes.into(), Value::from)
        }
        Kind::Array => (0..reader.array().unwrap()).map(|_| unpack(reader)).collect(),
        Kind::Map => {
            let mut map = Map::new();
            for _ in 0..reader.map().unwrap() {
                map.insert(reader.text().unwrap().into(), unpack(reader));
            }
            map.into()
        }
        Kind::Other => panic!("extension"),
    }
}
