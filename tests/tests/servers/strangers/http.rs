//! Requests to the HTTP API, and logins.

use agent_tests::issuer::{Issuer, Signer};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};

use super::*;

/// Paths and bodies. A request with a body is a `PUT`.
const REQUESTS: [(&str, &str); 16] = [
    ("/v1/kv/app/a?flags=7&cas=0", "value"),
    ("/v1/kv/app/?keys&separator=%2F&index=1&wait=10ms", ""),
    ("/v1/health/service/web?passing&tag=v1&near=_agent&node-meta=a:b&cached", ""),
    ("/v1/catalog/nodes?filter=Meta.a+%3D%3D+b+or+not+(Node+matches+%22%5E%5Ba-z%5D%7B2%7D%22)&stale&pretty", ""),
    ("/v1/agent/checks?filter=%22v1%22+in+ServiceTags", ""),
    ("/v1/internal/ui/list/nodes?search=web+status:critical&offset=1&limit=5", ""),
    ("/v1/query/geo-web/execute?limit=3&near=_ip", ""),
    ("/v1/agent/metrics?format=prometheus", ""),
    ("/ui/index.html", ""),
    ("/v1/event/fire/deploy?node=%5El.%2A&service=web&tag=v1", "payload"),
    ("/v1/session/create", r#"{"Name":"s","TTL":"30s","LockDelay":"15s","Checks":[],"Behavior":"delete"}"#),
    ("/v1/txn", r#"[{"KV":{"Verb":"set","Key":"a","Value":"YQ==","Flags":1}},{"KV":{"Verb":"get-tree","Key":"a"}}]"#),
    ("/v1/coordinate/update", r#"{"Node":"n","Coord":{"Vec":[0.1,0,0,0,0,0,0,0],"Error":1.5,"Height":0.01}}"#),
    (
        "/v1/catalog/register",
        r#"{"Node":"n","Address":"127.0.0.9","NodeMeta":{"a":"b"},"Service":{"Service":"web","Tags":["v1"],"Port":80,"Weights":{"Passing":1}},"Check":{"Name":"c","Status":"passing","Definition":{"Interval":"10s"}}}"#,
    ),
    (
        "/v1/agent/service/register",
        r#"{"Name":"db","Port":5432,"Check":{"HTTP":"http://u:p@127.0.0.9:9/a?b","Interval":"90s","Timeout":"5s","DeregisterCriticalServiceAfter":"90m"}}"#,
    ),
    (
        "/v1/query",
        r#"{"Name":"geo-","Template":{"Type":"name_prefix_match","Regexp":"^geo-(.+)$"},"Service":{"Service":"${match(1)}"},"DNS":{"TTL":"10s"}}"#,
    ),
];
const HEADERS: &str = "Host: localhost:8500\r\nAuthorization: Bearer abc\r\nAccept-Encoding: gzip;q=0.5, br\r\n\
                       Cache-Control: max-age=30, stale-if-error=60\r\nIf-None-Match: \"abc\"\r\n";

fn request(method: &str, path: &[u8], body: &[u8], is_chunked: bool) -> Vec<u8> {
    let (framing, end) = match is_chunked {
        true => (format!("Transfer-Encoding: chunked\r\n\r\n{:x};a=b\r\n", body.len()), "\r\n0\r\n\r\n"),
        false => (format!("Content-Length: {}\r\n\r\n", body.len()), ""),
    };
    let line = [method.as_bytes(), b" ", path, b" HTTP/1.1\r\n"].concat();
    [&line, HEADERS.as_bytes(), framing.as_bytes(), body, end.as_bytes()].concat()
}

#[test]
fn requests() -> Result<()> {
    isolated(|| {
        let agent = server(json!({"ui": true}))?;
        survived(&agent, send_requests(agent.http.address()))
    })
}

fn send_requests(port: SocketAddr) -> Result<()> {
    let (mut damage, mut statuses) = (Damage::new(), BTreeSet::new());
    for _ in 0..count(1500) {
        let (path, body) = *damage.pick(&REQUESTS);
        let method = match path {
            "/v1/query" => "POST",
            _ if body.is_empty() => "GET",
            _ => "PUT",
        };
        let is_chunked = !body.is_empty() && damage.below(4) == 0;
        let bytes = match damage.below(4) {
            0 => damage.of_text(str::from_utf8(&request(method, path.as_bytes(), body.as_bytes(), is_chunked))?),
            1 | 2 if !body.is_empty() => request(method, path.as_bytes(), &damage.of_text(body), is_chunked),
            _ => request(method, &damage.of_text(path), body.as_bytes(), is_chunked),
        };
        statuses.extend(exchange(port, &bytes)?.get(9..12).map(<[u8]>::to_vec));
    }
    shown(&statuses, &["200", "400", "404", "500"].map(Vec::from))
}

/// Reads a request up to the end of its headers.
pub fn read_head(mut stream: &TcpStream) -> Result<()> {
    let (mut head, mut piece) = (Vec::<u8>::new(), [0; 4096]);
    while !head.windows(4).any(|end| end == b"\r\n\r\n") {
        let length = stream.read(&mut piece)?;
        wait::check(length > 0, || "the request has ended".to_owned())?;
        head.extend(&piece[..length]);
    }
    Ok(())
}

#[test]
fn logins_and_the_keys_of_identity_providers() -> Result<()> {
    isolated(|| {
        let agent = server(json!({"acl": {"enabled": true, "tokens": {"master": "root"}}}))?;
        survived(&agent, log_in(&agent))
    })
}

fn log_in(agent: &Agent) -> Result<()> {
    let signer = Signer::new("key")?;
    let issuer = Issuer::start(Ipv4Addr::LOCALHOST.into(), 0, &[&signer])?;
    let keys = agent_tests::http::Client::new((Ipv4Addr::LOCALHOST, issuer.port()).into()).ask("/keys")?.body;
    let provider = Mock::start(move |stream, damage| {
        read_head(stream)?;
        finish(stream, &[b"HTTP/1.0 200 OK\r\n\r\n", &damage.of_text(&keys)[..]].concat());
        Ok(())
    })?;
    let set_method = |name: &str, url: String| {
        let config = json!({"JWKSURL": url, "JWTSupportedAlgs": ["ES256"], "ClaimMappings": {"name": "name"}});
        let method = json!({"Name": name, "Type": "jwt", "Config": config});
        agent.api().try_put("/v1/acl/auth-method", &method.to_string())
    };
    let token = signer.sign(json!({"name": "web"}))?;
    let log_in = |method: &str, token: &str| -> Result<String> {
        let body = json!({"AuthMethod": method, "BearerToken": token}).to_string();
        Ok(agent.http.send("POST", "/v1/acl/login", "", &body)?.body_mut().read_to_string()?)
    };
    let mut statuses = BTreeSet::new();
    for number in 0..count(60) {
        let name = format!("damaged-{number}");
        statuses.insert(set_method(&name, format!("http://{}/{number}", provider.address))?.status);
        log_in(&name, &token)?;
    }
    shown(&statuses, &[200, 500])?;

    set_method("whole", format!("{}/keys", issuer.url()))?;
    let (mut damage, mut answers) = (Damage::new(), BTreeSet::new());
    for _ in 0..count(200) {
        let mut parts = Vec::from_iter(token.split('.').map(str::to_owned));
        let part = &mut parts[damage.below(3)];
        *part = URL_SAFE_NO_PAD.encode(damage.of(&[URL_SAFE_NO_PAD.decode(&part)?]));
        answers.insert(log_in("whole", &parts.join("."))?);
    }
    wait::check(answers.len() > 1, || format!("all tokens get the same answer: {answers:?}"))?;
    wait::check(answers.iter().any(|answer| answer.contains("signature")), || format!("{answers:?}"))
}
