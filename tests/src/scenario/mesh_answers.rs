//! Sends the recorded requests about the service mesh again, and compares the answers with those of Consul 1.8.7.

use std::{fs, time::Duration};

use serde_json::{Value, json};

use crate::{
    Result,
    cluster::{Agent, ROOT, SETTLE_TIMEOUT},
    http::{list, text},
    mesh,
    peers::root,
    subject::Program,
    wait,
};

/// The ID of the first intention in the recording.
const RECORDED_ID: &str = "b0795053-29c3-c84d-ae7f-9b0c99a98d2d";
/// The address of the client agent in the recording.
const RECORDED_ADDRESS: &str = "127.0.72.11";
/// How long a registration may take to arrive in the catalog.
const SYNC_TIMEOUT: Duration = Duration::from_secs(20);

/// Fields whose values differ at every run. Only their type is compared.
const VARYING: [&str; 17] = [
    "ActiveRootID",
    "CertPEM",
    "ContentHash",
    "CreateIndex",
    "CreatedAt",
    "Hash",
    "ModifyIndex",
    "NotAfter",
    "NotBefore",
    "Output",
    "PrivateKeyPEM",
    "RootCert",
    "SerialNumber",
    "SigningKeyID",
    "UpdatedAt",
    "ValidAfter",
    "ValidBefore",
];

fn recorded(file: &str) -> Result<Value> {
    Ok(serde_json::from_slice(&fs::read(root().join("tests/vectors/mesh").join(file))?)?)
}

/// Returns the status and the reply of Lictor where it differs on purpose. `docs/reference/mesh.md` gives the reasons.
fn of_lictor(case: &Value) -> Option<(u64, Value)> {
    let mut reply = case["reply"].clone();
    match (text(case, "name"), text(case, "request")) {
        ("roots" | "roots of the agent, from its cache", _) => reply["Roots"][0]["Name"] = "Lictor CA Root Cert".into(),
        ("configuration", _) => reply["ForceWithoutCrossSigning"] = true.into(),
        ("set configuration: Vault without token", _) => {
            reply =
                "could not initialize provider: CA provider \"vault\" is not implemented by lictor: its servers keep \
                     the key of the authority themselves, with the provider \"consul\""
                    .into();
        }
        (_, "GET /v1/connect/intentions/check?source=WEB&destination=DB") => reply["Allowed"] = false.into(),
        _ => return None,
    }
    Some((case["status"].as_u64()?, reply))
}

/// The same for what the client agent decides.
fn of_lictors_client(case: &Value, first_leaf: &Value) -> Option<(u64, Value)> {
    match text(case, "name") {
        "instances of web for the mesh" => {
            let mut reply = case["reply"].clone();
            reply[0]["Service"]["Meta"] = json!({});
            Some((200, reply))
        }
        "leaf: namespace" => Some((200, first_leaf.clone())),
        "authorize: capitals" => {
            let reason =
                format!("Matched intention: DENY default/web => default/db (ID: {RECORDED_ID}, Precedence: 9)");
            Some((200, json!({"Authorized": false, "Reason": reason})))
        }
        _ => None,
    }
}

/// Replays `http.json`.
///
/// # Errors
/// The cases whose answers differ.
pub fn match_the_recording(servers: Program, clients: Program) -> Result<()> {
    let mut cluster = mesh::cluster().program(servers).start()?;
    // A client that syncs during the first reconciliation of Consul's leader can lose its node's fields (rpc.md §8).
    cluster.node(&cluster.server().name).wait_for_check("serfHealth", "passing")?;
    let ports = json!({"sidecar_min_port": 21300, "sidecar_max_port": 21301});
    cluster.add_client(clients, &json!({"node_name": "c1", "ports": ports}))?;
    let (server, client) = (cluster.server(), &cluster.clients[0]);
    signs(server)?;
    let address = client.address().to_string();
    let cases: Value = serde_json::from_str(&recorded("http.json")?.to_string().replace(RECORDED_ADDRESS, &address))?;
    let (mut id, mut first_leaf, mut different) = (RECORDED_ID.to_owned(), Value::Null, String::new());
    for case in list(&cases) {
        let (name, agent) = (text(case, "name"), if case["to"] == "server" { server } else { client });
        if name == "order of the list" {
            add_intentions(server)?;
        }
        if name == "leaf, first" {
            first_leaf = case["reply"].clone();
        }
        let usual = if case["reply"] == "(the same)" { &first_leaf } else { &case["reply"] };
        let wanted = None
            .or_else(|| of_lictor(case).filter(|_| servers == Program::Lictor))
            .or_else(|| of_lictors_client(case, &first_leaf).filter(|_| clients == Program::Lictor))
            .unwrap_or_else(|| (case["status"].as_u64().unwrap_or_default(), usual.clone()));
        let request = text(case, "request").replace(RECORDED_ID, &id);
        let is_synced = request.contains("/health/") || request.contains("/catalog/") || name == "its checks";
        let compare = || compare(agent, case, &request, &wanted);
        match if is_synced { wait::until(name, SYNC_TIMEOUT, compare) } else { compare() } {
            Ok(reply) if name == "create" => text(&reply, "ID").clone_into(&mut id),
            Ok(_) => {}
            Err(why) => different += &format!("{name}: {request}: {why}\n"),
        }
    }
    wait::check(different.is_empty(), || different)
}

/// Waits until a server signs certificates. Consul leads, and even shows its root, a moment before that.
pub(super) fn signs(server: &Agent) -> Result<()> {
    wait::until("the first certificate", SETTLE_TIMEOUT, || {
        server.api().get("/v1/agent/connect/ca/leaf/first").map(drop)
    })
}

/// Creates the intentions that the recording has besides the first one.
fn add_intentions(server: &Agent) -> Result<()> {
    let rules =
        [["api", "db", "allow"], ["*", "api", "deny"], ["*", "db", "allow"], ["web", "*", "allow"], ["*", "*", "deny"]];
    for [source, destination, action] in rules {
        mesh::intend(server, "", source, action, destination)?;
    }
    Ok(())
}

/// Sends the request of a case, and returns the reply if it is the wanted one.
fn compare(agent: &Agent, case: &Value, request: &str, (status, wanted): &(u64, Value)) -> Result<Value> {
    let (method, path) = request.split_once(' ').ok_or("a request without a path")?;
    let body = match &case["body"] {
        Value::Null => String::new(),
        Value::String(raw) => raw.clone(),
        other => other.to_string().replace("(513 characters)", &"x".repeat(513)),
    };
    let mut response = agent.http.send(method, path, "", &body)?;
    let said = response.body_mut().read_to_string()?;
    let reply = serde_json::from_str(&said).unwrap_or_else(|_| Value::from(said));
    // The recording has lists of intentions in a short form.
    let is_short = case.get("shown").is_some() || case["name"] == "match";
    let found = (u64::from(response.status().as_u16()), steady(&if is_short { short(&reply) } else { reply.clone() }));
    wait::check(found == (*status, steady(wanted)), || format!("{} {}, and not {}", found.0, found.1, steady(wanted)))?;
    for (name, value) in case["headers"].as_object().into_iter().flatten() {
        let header = response.headers().get(name).map(|value| value.to_str()).transpose()?;
        let is_exact = ["Allow", "X-Cache"].contains(&name.as_str());
        wait::check(header.is_some_and(|header| !is_exact || value == header), || format!("{name} is {header:?}"))?;
    }
    Ok(reply)
}

fn short(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(short).collect(),
        Value::Object(fields) if fields.contains_key("Precedence") => {
            let (source, destination) = (text(value, "SourceName"), text(value, "DestinationName"));
            format!("{source} => {destination} {} {}", text(value, "Action"), value["Precedence"]).into()
        }
        Value::Object(fields) => fields.iter().map(|(name, inner)| (name.clone(), short(inner))).collect(),
        other => other.clone(),
    }
}

/// Removes from an answer what differs at every run, and the time of a check's last change, which only Lictor has.
fn steady(value: &Value) -> Value {
    let field = |(name, inner): (&String, &Value)| {
        let is_fingerprint = name == "ID" && inner.as_str().is_some_and(|id| id.matches(':').count() == 19);
        let varies = VARYING.contains(&name.as_str()) || is_fingerprint;
        (name.clone(), if varies { json!([inner.is_string(), inner.is_number()]) } else { steady(inner) })
    };
    match value {
        Value::Array(items) => items.iter().map(steady).collect(),
        Value::Object(fields) => fields.iter().filter(|(name, _)| *name != "ModifyTime").map(field).collect(),
        Value::String(words) => {
            let is_uuid = |word: &str| word.len() == 36 && word.matches('-').count() == 4;
            let words = words.replace("rpc error making call: ", "");
            let uuids =
                words.split(|letter: char| !letter.is_ascii_hexdigit() && letter != '-').filter(|it| is_uuid(it));
            uuids.fold(words.clone(), |words, uuid| words.replace(uuid, "UUID")).into()
        }
        other => other.clone(),
    }
}

/// Replays `rights.json` at a client agent.
///
/// # Errors
/// The requests and tokens whose answers differ.
pub fn match_the_rights(servers: Program, clients: Program) -> Result<()> {
    let cluster = mesh::cluster().program(servers).client(clients).acls().start()?;
    let client = &cluster.clients[0];
    signs(cluster.server())?;
    let ask = |method: &str, path: &str, token: &str, body: &Value| -> Result<(u16, Value)> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut response = client.http.send(method, path, token, &body)?;
        let said = response.body_mut().read_to_string()?;
        Ok((response.status().as_u16(), serde_json::from_str(&said).unwrap_or_else(|_| said.into())))
    };
    let manage = |method: &str, path: &str, body: &Value| mesh::ask(client, method, path, ROOT, body);
    let rule = json!({"SourceName": "web", "DestinationName": "db", "Action": "allow"});
    let id = wait::until("the first intention", SETTLE_TIMEOUT, || manage("POST", "/v1/connect/intentions", &rule))?;
    let native =
        json!({"Node": "far", "Address": "127.0.0.1", "Service": {"Service": "web", "Connect": {"Native": true}}});
    manage("PUT", "/v1/catalog/register", &native)?;
    let (recording, mut different) = (recorded("rights.json")?, String::new());
    for (number, (name, rules)) in recording["tokens"].as_object().into_iter().flatten().enumerate() {
        let token = match name.as_str() {
            "anonymous" => Value::Null,
            "service_identity web" => {
                manage("PUT", "/v1/acl/token", &json!({"ServiceIdentities": [{"ServiceName": "web"}]}))?
            }
            _ => {
                let policy = manage("PUT", "/v1/acl/policy", &json!({"Name": format!("p{number}"), "Rules": rules}))?;
                manage("PUT", "/v1/acl/token", &json!({"Policies": [{"ID": policy["ID"]}]}))?
            }
        };
        for case in list(&recording["requests"]) {
            let request = text(case, "request").replace("/ID", &format!("/{}", text(&id, "ID")));
            let (method, path) = request.split_once(' ').ok_or("a request without a path")?;
            let (status, reply) = ask(method, path, text(&token, "SecretID"), &case["body"])?;
            let found = reply.as_array().map_or(json!(status), |all| format!("{status}, {} shown", all.len()).into());
            if found != case["answers"][name] {
                different += &format!("{request} with {name}: {found} {reply}, and not {}\n", case["answers"][name]);
            }
            if status == 200 && request == "POST /v1/connect/intentions" {
                manage("DELETE", &format!("/v1/connect/intentions/{}", text(&reply, "ID")), &Value::Null)?;
            }
        }
    }
    wait::check(different.is_empty(), || different)
}
