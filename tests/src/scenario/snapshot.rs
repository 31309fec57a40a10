//! One kind of server restores an archive of the other kind.

use serde_json::{Value, json};

use super::steps::{answers, has_status};
use crate::{
    Result,
    cluster::{Agent, Builder, Cluster, SETTLE_TIMEOUT},
    http::{list, text},
    subject::Program,
    wait,
};

/// More keys than fit into one command of raft's log, so that a restore needs several commands.
const KEYS: usize = 40;
/// Size of each value in bytes. The values do not compress.
const VALUE: usize = 60_000;

fn without_mesh<'a>(kind: Program) -> Builder<'a> {
    Cluster::plain().program(kind).settings(json!({"connect": {"enabled": false}}))
}

/// Text that no compression makes shorter than three quarters.
fn noise(n: usize) -> String {
    let mut state = n as u64 + 1;
    let mut next = || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        char::from(b'0' + (state >> 58) as u8)
    };
    (0..VALUE).map(|_| next()).collect()
}

/// Writes keys, one of them locked, a node with a service and a check, configuration entries, and a prepared query.
fn fill(server: &Agent) -> Result<()> {
    for n in 0..KEYS {
        server.http.put(&format!("/v1/kv/many/{n:03}?flags={n}"), &noise(n))?;
    }
    server.http.put("/v1/kv/gone", "x")?;
    server.http.delete("/v1/kv/gone")?;
    let node = json!({
        "Node": "outside", "Address": "10.1.2.3", "NodeMeta": {"rack": "r1"},
        "Service": {"ID": "web-1", "Service": "web", "Port": 80, "Tags": ["v1"], "Meta": {"a": "b"}},
        "Check": {"CheckID": "up", "Name": "up", "Status": "passing", "ServiceID": "web-1"},
    });
    server.http.put("/v1/catalog/register", &node.to_string())?;
    for entry in config_entries() {
        server.http.put("/v1/config", &entry.to_string())?;
    }
    let query = json!({"Name": "find-web", "Service": {"Service": "web", "Tags": ["v1"]}, "DNS": {"TTL": "7s"}});
    server.http.post("/v1/query", &query.to_string())?;
    let session = json!({"Node": "outside", "NodeChecks": [], "Checks": [], "Name": "holder"}).to_string();
    let session = server.http.request("PUT", "/v1/session/create", &session)?;
    let locked = server.http.put(&format!("/v1/kv/locked?acquire={}", text(&session, "ID")), "me")?;
    wait::check(locked.body.trim() == "true", || format!("the lock: {locked:?}"))
}

/// One entry that is sent as a string that contains msgpack, and one that is sent as a map.
fn config_entries() -> [Value; 2] {
    [
        json!({"Kind": "proxy-defaults", "Name": "global", "Config": {"protocol": "http", "limits": [1, 2.5]}}),
        json!({"Kind": "service-router", "Name": "web", "Routes": [{"Match": {"HTTP": {"PathPrefix": "/a"}}}]}),
    ]
}

/// Checks that everything from [`fill`] is there.
fn is_filled(server: &Agent) -> Result<()> {
    let keys = server.http.get("/v1/kv/many/?recurse&consistent")?;
    let flags: Vec<u64> = list(&keys).iter().filter_map(|row| row["Flags"].as_u64()).collect();
    wait::check(flags == (0..KEYS as u64).collect::<Vec<_>>(), || format!("{}: keys {flags:?}", server.name))?;
    let value = server.http.ask("/v1/kv/many/007?raw&consistent")?.body;
    wait::check(value == noise(7), || format!("{}: another value", server.name))?;
    let rows = server.http.get("/v1/health/service/web?passing&consistent")?;
    let row = &list(&rows).first().ok_or("no service")?;
    let same = text(&row["Node"], "Node") == "outside"
        && row["Node"]["Meta"]["rack"] == "r1"
        && row["Service"]["Port"] == 80
        && text(&list(&row["Checks"])[0], "CheckID") == "up";
    wait::check(same, || format!("{}: {rows}", server.name))?;
    for entry in config_entries() {
        let (kind, name) = (text(&entry, "Kind"), text(&entry, "Name"));
        answers(server, &format!("/v1/config/{kind}/{name}?consistent"), |now| {
            entry.as_object().is_some_and(|fields| fields.iter().all(|(field, value)| now[field] == *value))
        })?;
    }
    answers(server, "/v1/query/find-web/execute?consistent", |found| {
        text(&found["DNS"], "TTL") == "7s" && found["Nodes"][0]["Service"]["Port"] == 80
    })?;
    let locked = server.http.get("/v1/kv/locked?consistent")?;
    let session = text(&locked[0], "Session");
    answers(server, &format!("/v1/session/info/{session}?consistent"), |sessions| sessions[0]["Name"] == "holder")
}

/// Three servers of kind `to` restore an archive of `from`. They continue to work, and their indexes continue to
/// grow.
pub fn restores(from: Program, to: Program) -> Result<()> {
    let source = without_mesh(from).start_server()?;
    fill(&source)?;
    let archive = source.snapshot()?;
    let greatest = source.http.ask("/v1/kv/locked")?.index.ok_or("no index")?;

    let cluster = without_mesh(to).servers(3).start()?;
    let targets = &cluster.servers;
    targets[0].http.put("/v1/kv/own", "x")?;
    // Send it to each server. Two of the three must forward it to the leader.
    for target in targets {
        target.http.put_bytes("/v1/snapshot", &archive)?;
        for server in targets {
            wait::until("the archive's content", SETTLE_TIMEOUT, || is_filled(server))?;
            has_status(server.http.ask("/v1/kv/own?consistent")?, 404)?;
        }
    }
    targets[1].http.put("/v1/kv/after", "x")?;
    let after = targets[1].http.ask("/v1/kv/after?consistent")?.index;
    wait::check(after > Some(greatest), || format!("index {after:?}, not above {greatest}"))?;
    // The members of this cluster appear in the catalog again.
    wait::until("the servers' own nodes", SETTLE_TIMEOUT, || {
        targets.iter().try_for_each(|server| targets[0].shows_check(&server.name, "serfHealth", "passing"))
    })
}

/// Bad archives are refused and change nothing. The message says what is wrong.
pub fn refuses(kind: Program) -> Result<()> {
    let server = without_mesh(kind).start_server()?;
    fill(&server)?;
    let archive = server.snapshot()?;
    let mut flipped = archive.clone();
    let middle = flipped.len() / 2;
    flipped[middle] ^= 0xff;
    for (bad, what) in [
        // Where the damage shows first depends on the reader.
        (&archive[..archive.len() / 2], "unexpected EOF"),
        (&b"no archive at all"[..], "failed to decompress snapshot: gzip: invalid header"),
        (&flipped[..], "failed"),
    ] {
        let error = server.http.put_bytes("/v1/snapshot", bad).err().ok_or("a bad archive was taken")?.to_string();
        wait::check(error.contains("status 500") && error.contains(what), || error.clone())?;
        is_filled(&server)?;
    }
    Ok(())
}
