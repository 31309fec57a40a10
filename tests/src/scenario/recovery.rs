//! Two of three servers are lost for ever, and the third one continues with its data.

use std::fs;

use serde_json::json;

use super::steps::{answers, kill_and_start, voters, wait_for_answer};
use crate::{
    Result,
    cli::has,
    cluster::{Agent, Cluster, Role, SETTLE_TIMEOUT},
    http::{list, text},
    subject::Program,
    wait,
};

/// Number of keys that are written before the loss.
const KEYS: usize = 60;
const RAFT: &str = "/v1/operator/raft/configuration";

/// How the operator recovers the server that is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// `operator raft recover`
    Command,
    /// `raft/peers.json` with objects.
    Objects,
    /// `raft/peers.json` with addresses.
    Addresses,
}

/// The server that is left has all its data and accepts writes, and a new server joins it.
pub fn one_of_three_is_left(way: Way) -> Result<()> {
    // The state is in a snapshot and in the log that follows it.
    let settings = json!({ "raft_snapshot_threshold": 40, "raft_trailing_logs": 10 });
    let mut cluster = Cluster::plain().servers(3).settings(settings).start()?;
    for n in 0..KEYS {
        cluster.request("PUT", &format!("/v1/kv/kept/{n}?flags={n}"), "x")?;
    }
    let mut survivor = cluster.servers.remove((cluster.leader()? + 1) % 3);
    wait::until("everything at the survivor", SETTLE_TIMEOUT, || holds(&survivor, "stale"))?;
    cluster.servers.iter_mut().try_for_each(Agent::kill)?;
    // The server answers neither reads nor writes any more.
    let answer = survivor.http.ask("/v1/kv/kept/1?consistent");
    wait::check(answer.is_err() || answer.is_ok_and(|answer| answer.status == 500), || "a quorum of one".into())?;

    let id = fs::read_to_string(survivor.data("node-id"))?;
    let address = survivor.rpc().to_string();
    has(&recover(&survivor, &["-dry-run"])?, "is in use by another process")?;
    survivor.kill()?;
    has(&fs::read_to_string(survivor.data("raft/peers.info"))?, "operator raft recover")?;
    let before = files(&survivor)?;
    let plan = recover(&survivor, &["-dry-run"])?;
    [&format!("{KEYS} keys"), "Voters after", "Nothing was changed"].iter().try_for_each(|part| has(&plan, part))?;
    cluster.servers.iter().try_for_each(|lost| has(&plan, &lost.name))?;
    wait::check(files(&survivor)? == before, || "the dry run changed files".into())?;

    let peers = survivor.data("raft/peers.json");
    match way {
        Way::Command => has(&recover(&survivor, &[])?, "Done")?,
        Way::Objects => fs::write(&peers, json!([{ "id": id.trim(), "address": address }]).to_string())?,
        Way::Addresses => fs::write(&peers, json!([address]).to_string())?,
    }
    survivor.restart()?;
    survivor.ready()?;
    wait::check(!peers.exists(), || "peers.json is still there".into())?;
    holds(&survivor, "consistent")?;
    answers(&survivor, RAFT, |raft| matches!(list(&raft["Servers"]), [only] if text(only, "Address") == address))?;
    survivor.http.put("/v1/kv/after", "x")?;

    // A new server takes the place of a lost one.
    let join = json!({ "retry_join": [survivor.address()] });
    let mut fresh = cluster.start_agent(Program::Lictor, Role::Server(3), &join)?;
    let servers = wait::until("the new server in the configuration", SETTLE_TIMEOUT, || {
        let now = survivor.http.get(RAFT)?;
        wait::check(list(&now["Servers"]).len() == 2, || now.to_string()).map(|()| now)
    })?;
    // It must be healthy for 10 s before it gets a vote.
    wait::check(voters(&servers) == 1, || servers.to_string())?;
    fresh.ready()?;
    wait::until("everything at the new server", SETTLE_TIMEOUT, || holds(&fresh, "stale"))?;
    wait_for_answer(&survivor, RAFT, |raft| voters(raft) == 2)?;
    // The recovered state survives a restart.
    kill_and_start(&mut survivor)?;
    holds(&survivor, "consistent")
}

/// An invalid file stops the start and changes nothing. The message names the file.
pub fn bad_files_are_refused() -> Result<()> {
    let mut server = Cluster::plain().start_server()?;
    server.http.put("/v1/kv/kept/0", "x")?;
    let peers = server.data("raft/peers.json");
    for (content, what) in [
        ("{", "peers.json: "),
        ("[]", "it names no server"),
        (r#"["127.9.9.9:1"]"#, "knows none at 127.9.9.9:1"),
        (r#"[{"id": "00000000-0000-4000-8000-000000000009", "address": "127.9.9.9:1"}]"#, "does not have this server"),
    ] {
        server.kill()?;
        fs::write(&peers, content)?;
        server.restart()?;
        server.ended()?;
        has(&server.log(), what)?;
        wait::check(peers.exists(), || format!("{content}: the file is gone"))?;
    }
    fs::remove_file(&peers)?;
    // If the server started with an empty state beside the log of a real Consul server, all data would seem to be
    // lost.
    let (own, aside, foreign) = (server.data("raft"), server.data("aside"), server.data("raft/raft.db"));
    fs::rename(&own, &aside)?;
    fs::create_dir(&own)?;
    fs::write(&foreign, "")?;
    server.restart()?;
    server.ended()?;
    has(&server.log(), "raft.db is a Consul server's")?;
    fs::remove_dir_all(&own)?;
    fs::rename(&aside, &own)?;
    server.restart()?;
    server.ready()?;
    server.http.get("/v1/kv/kept/0?consistent").map(drop)
}

fn holds(server: &Agent, mode: &str) -> Result<()> {
    let rows = server.http.get(&format!("/v1/kv/kept/?recurse&{mode}"))?;
    let mut flags: Vec<u64> = list(&rows).iter().filter_map(|row| row["Flags"].as_u64()).collect();
    flags.sort_unstable();
    wait::check(flags == (0..KEYS as u64).collect::<Vec<_>>(), || format!("{} has {flags:?}", server.name))
}

/// Both outputs of `operator raft recover` on a server's data.
fn recover(server: &Agent, flags: &[&str]) -> Result<String> {
    let data = format!("-data-dir={}", server.data("").display());
    Ok(server.cli().outcome(&[&["operator", "raft", "recover", &data], flags].concat())?.text())
}

/// All files in its raft directory.
fn files(server: &Agent) -> Result<Vec<(String, Vec<u8>)>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(server.data("raft"))? {
        let entry = entry?;
        files.push((entry.file_name().to_string_lossy().into_owned(), fs::read(entry.path())?));
    }
    files.sort();
    Ok(files)
}
