//! What each kind of token may do over HTTP. One table has the answers to requests for all endpoints. It must be true
//! for Lictor and, with few exceptions, for Consul.

use std::{collections::HashMap, fs};

use serde_json::{Value, json};

use super::steps::wait_for_answer;
use crate::{
    Result,
    cluster::{Agent, Cluster, KEY, ROOT},
    http,
    peers::root,
    subject::Program,
    wait,
};

/// The table. It begins with an explanation.
const TABLE: &str = "agent-std/api/src/http/tests/rights.txt";
/// With this environment variable, the answers of Lictor are written to the table.
const NEW_TABLE: &str = "LICTOR_NEW_TABLE";

/// Endpoints that Consul does not have.
const OWN: [&str; 17] = [
    "GET /v1/operator/board/",
    "PUT /v1/operator/board/",
    "GET /v1/acl/check",
    "GET /v1/acl/templated-polic",
    "POST /v1/acl/templated-policy",
    "POST /v1/operator/raft/transfer-leader",
    "PUT /v1/agent/notify/test",
    "PUT /v1/agent/query/",
    "GET /v1/health/crashes",
    "GET /v1/health/history",
    "GET /v1/health/metrics",
    "GET /v1/operator/silences",
    "PUT /v1/operator/silences",
    "DELETE /v1/operator/silences",
    "GET /v1/health/transitions",
    "GET /v1/internal/ui/list/",
    "GET /v1/internal/ui/overview",
];

/// Other requests that Consul answers differently, with its answers. `docs/consul-users.md` has them too.
const DIFFERENT: [(&str, &str); 3] = [
    // Consul lacks this route. It takes the path for that of a service, and refuses the method for all tokens.
    ("PUT /v1/agent/service/move/web service", "+++++++++"),
    // Consul leaves this to the servers, which do not know the recovery token. It goes on to hand out a certificate after
    // the token has lost its right.
    ("GET /v1/agent/connect/ca/leaf/web service", "-?--+-+?+"),
    // Consul lets everybody register a node again if nothing about it changes. But each time, that adds an entry to the
    // Raft log of all servers.
    (r#"PUT /v1/catalog/register node {"Node":"far","Address":"127.0.0.1"}"#, "+?+++++?+"),
];

/// The agent's recovery token, and one that does not exist.
const RECOVERY: &str = "5f1d7b0e-8c3a-4a7e-9d52-1c6f0a9b3e12";
const NOBODY: &str = "5f1d7b0e-8c3a-4a7e-9d52-1c6f0a9b3e13";

/// All resources that rules can be about.
const RESOURCES: [&str; 11] =
    ["acl", "agent", "event", "intention", "key", "keyring", "node", "operator", "query", "service", "session"];

/// Requests that fill the catalog and the stores before the test: method, path and body.
const WORLD: [(&str, &str, &str); 12] = [
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"far","Address":"127.0.0.1","Check":{"CheckID":"disk","Name":"disk","Status":"critical"}}"#,
    ),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"far","Address":"127.0.0.1","Service":{"Service":"web","Tags":["blue"],"Connect":{"Native":true}},
            "Checks":[{"CheckID":"disk","Name":"disk","Status":"passing"},
                      {"CheckID":"page","Name":"page","Status":"passing","ServiceID":"web"}]}"#,
    ),
    (
        "PUT",
        "/v1/coordinate/update",
        r#"{"Node":"far","Coord":{"Vec":[0,0,0,0,0,0,0,0],"Error":1.5,"Height":0.00001}}"#,
    ),
    ("PUT", "/v1/agent/service/register", r#"{"Name":"web"}"#),
    ("PUT", "/v1/agent/check/register", r#"{"Name":"disk","TTL":"1h"}"#),
    ("PUT", "/v1/agent/check/register", r#"{"Name":"page","TTL":"1h","ServiceID":"web"}"#),
    ("PUT", "/v1/kv/web", "value"),
    ("PUT", "/v1/config", r#"{"Kind":"service-defaults","Name":"web"}"#),
    ("PUT", "/v1/acl/role", r#"{"Name":"first"}"#),
    ("POST", "/v1/query", r#"{"Name":"first","Service":{"Service":"web"}}"#),
    ("POST", "/v1/connect/intentions", r#"{"SourceName":"first","DestinationName":"web","Action":"allow"}"#),
    ("PUT", "/v1/event/fire/deploy", ""),
];

/// Paths whose answers are empty at first. The test waits until they show something.
const LATE: [&str; 3] = ["/v1/event/list", "/v1/health/node/one", "/v1/coordinate/nodes"];

const NEW_INTENTION: &str = r#"{"SourceName":"{new}","DestinationName":"web","Action":"deny"}"#;

/// The objects for words in braces: the word, the method, path and body that create one, and the field of the answer
/// that identifies it. If the field is empty, the object's new name identifies it.
const OBJECTS: [(&str, &str, &str, &str, &str); 14] = [
    ("{caller}", "POST", "/v1/connect/intentions", NEW_INTENTION, ""),
    ("{intention}", "POST", "/v1/connect/intentions", NEW_INTENTION, "ID"),
    ("{check}", "PUT", "/v1/agent/check/register", r#"{"ID":"{new}","Name":"x","TTL":"1h"}"#, ""),
    (
        "{check-of-web}",
        "PUT",
        "/v1/agent/check/register",
        r#"{"ID":"{new}","Name":"x","TTL":"1h","ServiceID":"web"}"#,
        "",
    ),
    (
        "{instance}",
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"far","Address":"127.0.0.1","Service":{"Service":"web","ID":"{new}"}}"#,
        "",
    ),
    (
        "{method}",
        "PUT",
        "/v1/acl/auth-method",
        r#"{"Name":"{new}","Type":"jwt","Config":{"JWTValidationPubKeys":["-----BEGIN PUBLIC KEY-----\nMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEj6OunItESlA+SExy5BWVBn6fNqpj\nV1kSNzaW74rvO2HXpURm5HclYQvy2zlNVDveqAKH9vCPlAnNUcTNAcYA7Q==\n-----END PUBLIC KEY-----\n"]}}"#,
        "Name",
    ),
    ("{old}", "PUT", "/v1/acl/create", r#"{"Name":"{new}"}"#, "ID"),
    ("{policy}", "PUT", "/v1/acl/policy", r#"{"Name":"{new}"}"#, "ID"),
    ("{query}", "POST", "/v1/query", r#"{"Name":"{new}","Service":{"Service":"web"}}"#, "ID"),
    ("{role}", "PUT", "/v1/acl/role", r#"{"Name":"{new}"}"#, "ID"),
    (
        "{rule}",
        "PUT",
        "/v1/acl/binding-rule",
        r#"{"AuthMethod":"{method}","BindType":"service","BindName":"web"}"#,
        "ID",
    ),
    ("{service}", "PUT", "/v1/agent/service/register", r#"{"Name":"web","ID":"{new}"}"#, ""),
    ("{session}", "PUT", "/v1/session/create", "{}", "ID"),
    ("{token}", "PUT", "/v1/acl/token", "{}", "AccessorID"),
];

/// Compares the answers of an agent with the table.
///
/// # Errors
/// The lines that differ, with the answers that came.
pub fn match_the_table(kind: Program) -> Result<()> {
    let path = root().join(TABLE);
    let table = fs::read_to_string(&path)?;
    let mut asker = Asker::start(kind)?;
    let (mut found, mut different) = (String::new(), String::new());
    for line in table.lines() {
        let (known, request) = line.split_once(' ').unwrap_or((line, ""));
        if known.starts_with('#') {
            found += &format!("{line}\n");
            continue;
        }
        // Consul would take `exact` for an ID.
        if kind == Program::Consul && request.contains("/intentions/exact") {
            continue;
        }
        let answers = asker.ask(request)?;
        if answers != wanted(kind, known, request) {
            different += &format!("{answers} {request}\n");
        }
        found += &format!("{answers} {request}\n");
    }
    if kind == Program::Lictor && std::env::var_os(NEW_TABLE).is_some() {
        return Ok(fs::write(path, found)?);
    }
    wait::check(different.is_empty(), || format!("{kind:?} differs from {TABLE}:\n{different}"))
}

/// The answers that an agent should give, if the table says `known`.
fn wanted<'a>(kind: Program, known: &'a str, request: &str) -> &'a str {
    let other = DIFFERENT.iter().find(|(other, _)| request == *other);
    match kind {
        Program::Consul if OWN.iter().any(|own| request.starts_with(own)) => "ooooooooo",
        Program::Consul => other.map_or(known, |(_, answers)| answers),
        Program::Lictor => known,
    }
}

/// Sends the requests of the table to an agent.
struct Asker {
    agent: Agent,
    /// Tokens by their rules.
    tokens: HashMap<String, String>,
    /// Secrets of two tokens: one has the identities of two nodes, and the other has that of a service.
    identities: [String; 2],
    /// The objects that exist now, by their words in braces.
    objects: HashMap<&'static str, String>,
    /// The number in the latest new name.
    last: u32,
}

impl Asker {
    fn start(kind: Program) -> Result<Self> {
        let settings = json!({
            "node_name": "one", "performance": {"raft_multiplier": 1, "leave_drain_time": "1ms"},
            "connect": {"enabled": true},
            "acl": {"tokens": {"agent_master": RECOVERY}},
        });
        let agent = Cluster::plain().program(kind).acls().encrypted().settings(settings).start_server()?;
        let (tokens, objects) = (HashMap::new(), HashMap::new());
        let mut asker = Asker { agent, tokens, identities: Default::default(), objects, last: 0 };
        for (method, path, body) in WORLD {
            asker.create(method, path, body)?;
        }
        for path in LATE {
            wait_for_answer(&asker.agent, path, |answer| !shows_nothing(answer))?;
        }
        let nodes = ["one", "far"].map(|name| json!({"NodeName": name, "Datacenter": "dc1"}));
        let identities = [json!({"NodeIdentities": nodes}), json!({"ServiceIdentities": [{"ServiceName": "web"}]})];
        for (number, identity) in identities.into_iter().enumerate() {
            asker.identities[number] = asker.token(&identity)?;
        }
        Ok(asker)
    }

    /// Sends a request with all rights, and returns the answer. An answer without JSON is null.
    fn create(&self, method: &str, path: &str, body: &str) -> Result<Value> {
        let mut response = self.agent.http.send(method, path, ROOT, body)?;
        let (status, answer) = (response.status(), response.body_mut().read_to_string()?);
        wait::check(status == 200, || format!("{method} {path} {body}: {status} {answer}"))?;
        Ok(serde_json::from_str(&answer).unwrap_or_default())
    }

    /// Creates a token and returns its secret.
    fn token(&self, wanted: &Value) -> Result<String> {
        Ok(http::text(&self.create("PUT", "/v1/acl/token", &wanted.to_string())?, "SecretID").to_owned())
    }

    /// Returns the secret of a token with this access to `resources`.
    fn with_access<'a>(&mut self, access: &str, resources: impl Iterator<Item = &'a &'a str>) -> Result<String> {
        let rule = |resource: &&str| match *resource {
            "acl" | "keyring" | "operator" => format!("{resource} = \"{access}\"\n"),
            "intention" => format!("service_prefix \"\" {{ policy = \"deny\" intentions = \"{access}\" }}\n"),
            _ => format!("{resource}_prefix \"\" {{ policy = \"{access}\" }}\n"),
        };
        let rules: String = resources.map(rule).collect();
        if let Some(secret) = self.tokens.get(&rules) {
            return Ok(secret.clone());
        }
        let name = self.name();
        self.create("PUT", "/v1/acl/policy", &json!({"Name": name, "Rules": rules}).to_string())?;
        let secret = self.token(&json!({"Policies": [{"Name": name}]}))?;
        self.tokens.insert(rules, secret.clone());
        Ok(secret)
    }

    /// Returns a name that nothing has yet.
    fn name(&mut self) -> String {
        self.last += 1;
        format!("new-{}", self.last)
    }

    /// Replaces the words in braces.
    fn fill(&mut self, text: &str) -> Result<String> {
        let mut text = text.replace("{key}", KEY).replace("{gossip}", &self.agent.gossip().to_string());
        for (word, method, path, body, field) in OBJECTS {
            if !text.contains(word) {
                continue;
            }
            if !self.objects.contains_key(word) {
                let name = self.name();
                let body = self.fill(&body.replace("{new}", &name))?;
                let answer = self.create(method, path, &body)?;
                let id = if field.is_empty() { name } else { http::text(&answer, field).to_owned() };
                self.objects.insert(word, id);
            }
            text = text.replace(word, &self.objects[word]);
        }
        Ok(if text.contains("{new}") { text.replace("{new}", &self.name()) } else { text })
    }

    /// Sends a request of the table with each kind of token. Returns the answers as the table has them.
    fn ask(&mut self, request: &str) -> Result<String> {
        let mut words = request.splitn(4, ' ');
        let mut word = || words.next().unwrap_or_default();
        let (method, path, resources, body) = (word(), word(), word(), word());
        let resources: Vec<&str> = resources.split(',').filter(|resource| RESOURCES.contains(resource)).collect();
        // The right to intentions only stands alone in the lines about it.
        let others = RESOURCES.iter().filter(|resource| !resources.contains(resource) && **resource != "intention");
        let others = self.with_access("write", others)?;
        let (reads, writes) =
            (self.with_access("read", resources.iter())?, self.with_access("write", resources.iter())?);
        let [nodes, service] = self.identities.clone();
        let tokens =
            [String::new(), NOBODY.into(), others, nodes, service, reads, writes, RECOVERY.into(), ROOT.into()];
        let mut answers = String::new();
        for token in tokens {
            let (path, body) = (self.fill(path)?, self.fill(body)?);
            let mut response = self.agent.http.send(method, &path, &token, &body)?;
            let status = response.status().as_u16();
            // The log has no end.
            let is_log = status == 200 && path == "/v1/agent/monitor";
            let said = if is_log { Vec::new() } else { response.body_mut().read_to_vec()? };
            let answer = short(method == "GET" || path == "/v1/txn", status, &String::from_utf8_lossy(&said));
            answers.push(answer);
            if answer == '+' && method != "GET" {
                // The object may be gone now.
                self.objects.clear();
            }
            if answer == '+' && path == "/v1/agent/leave" {
                break;
            }
        }
        Ok(format!("{answers:.<9}"))
    }
}

/// Returns the character for an answer in the table. `reads` says whether the request only reads.
fn short(reads: bool, status: u16, body: &str) -> char {
    // Consul has texts of its own for gossip keys.
    let denials = ["Permission denied", "denied by ACLs", "denied due to ACLs"];
    // Every token gets this refusal, because there is a management token already.
    let is_late = body.contains("ACL bootstrap no longer allowed");
    let is_empty = || serde_json::from_str(body).is_ok_and(|value| shows_nothing(&value));
    match () {
        () if denials.iter().any(|text| body.contains(text)) && !is_late => '-',
        () if body.contains("ACL not found") => '?',
        () if status == 404 || (reads && is_empty()) => 'o',
        () => '+',
    }
}

/// Whether an answer has no texts and no numbers. The answer to a prepared query always has the name of its service, so
/// only its nodes count.
fn shows_nothing(answer: &Value) -> bool {
    match answer {
        Value::Null | Value::Bool(_) => true,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(shows_nothing),
        Value::Object(fields) => match fields.get("Nodes") {
            Some(nodes) => shows_nothing(nodes),
            None => fields.values().all(shows_nothing),
        },
    }
}
