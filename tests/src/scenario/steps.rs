//! Steps and checks of scenarios. Requests have the management token of the agent's cluster.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
};

use serde_json::{Value, json};

use crate::{
    Result,
    channel::{is_complete, pack},
    cli::{Args, Cli, has},
    cluster::{Agent, SETTLE_TIMEOUT},
    dns::{self, Record, RecordType},
    hostile::message,
    http::{Answer, list},
    process::Process,
    subject::Program,
    wait,
};

/// A second gossip key, 32 bytes in base64.
pub const NEW_KEY: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

/// Checks the answer of `agent` to `GET path`.
pub fn answers(agent: &Agent, path: &str, is_right: impl Fn(&Value) -> bool) -> Result<()> {
    let answer = agent.api().get(path)?;
    wait::check(is_right(&answer), || format!("{} answers {path} with {answer}", agent.name))
}

/// Waits until `agent` [`answers`] as it should.
pub fn wait_for_answer(agent: &Agent, path: &str, is_right: impl Fn(&Value) -> bool) -> Result<()> {
    wait::until("the right answer", SETTLE_TIMEOUT, || answers(agent, path, &is_right))
}

/// Waits until the list at `path` has exactly `count` rows.
pub fn wait_for_rows(agent: &Agent, path: &str, count: usize) -> Result<()> {
    wait::until(&format!("{count} rows"), SETTLE_TIMEOUT, || answers(agent, path, |rows| list(rows).len() == count))
}

/// Waits until the DNS answer of `agent` has `record`. Answers of followers may be a moment behind.
pub fn wait_for_record(agent: &Agent, question: &str, record: &Record) -> Result<()> {
    let kind = if matches!(record, Record::A(_)) { RecordType::A } else { RecordType::Srv };
    wait::until("the answer over DNS", SETTLE_TIMEOUT, || {
        let answer = dns::ask(agent.dns(), question, kind)?;
        wait::check(answer.records.contains(record), || format!("{} answers {question} with {answer:?}", agent.name))
    })
}

/// Checks the status of an answer.
pub fn has_status(answer: Answer, status: u16) -> Result<()> {
    wait::check(answer.status == status, || format!("the status is not {status}: {answer:?}"))
}

/// Counts the servers that have a vote in an answer of `/v1/operator/raft/configuration`.
pub fn voters(raft: &Value) -> usize {
    list(&raft["Servers"]).iter().filter(|server| server["Voter"] == true).count()
}

/// Asks a server whether it is leaving, as the other servers do.
pub fn confirms_leave(rpc: SocketAddr) -> Result<bool> {
    /// The field `Leaves` with the value true, in MessagePack.
    const LEAVES: &[u8] = b"\xa6Leaves\xc3";
    let reply = call(rpc, "Status.Member", json!({}))?;
    Ok(reply.windows(LEAVES.len()).any(|field| field == LEAVES))
}

/// Makes an RPC call without TLS, and returns the header and the body of its reply, in MessagePack.
pub fn call(rpc: SocketAddr, method: &str, args: Value) -> Result<Vec<u8>> {
    /// The first byte of a connection for plain calls.
    const PLAIN_RPC: u8 = 0;
    let mut stream = TcpStream::connect(rpc)?;
    stream.set_read_timeout(Some(SETTLE_TIMEOUT))?;
    stream.write_all(&[PLAIN_RPC])?;
    for part in [json!({"ServiceMethod": method, "Seq": 1}), args] {
        stream.write_all(&message(|w| pack(w, &part)))?;
    }
    let (mut reply, mut byte) = (Vec::new(), [0]);
    while !is_complete(&reply) {
        stream.read_exact(&mut byte)?;
        reply.extend(byte);
    }
    Ok(reply)
}

/// Stops an agent with SIGTERM, starts it again, and waits until it knows a leader.
pub fn stop_and_start(agent: &mut Agent) -> Result<()> {
    agent.terminate()?;
    agent.restart()?;
    agent.ready()
}

/// Kills an agent, starts it again, and waits until it knows a leader.
pub fn kill_and_start(agent: &mut Agent) -> Result<()> {
    agent.kill()?;
    agent.restart()?;
    agent.ready()
}

/// Returns the program that is not `kind`.
pub fn other_than(kind: Program) -> Program {
    if kind == Program::Consul { Program::Lictor } else { Program::Consul }
}

/// Runs a command of `kind` against `agent`. It must succeed. Returns its output without warnings.
pub fn printed(kind: Program, agent: &Agent, args: &(impl Args + ?Sized)) -> Result<String> {
    Ok(agent.cli().with_program(kind)?.outcome(args)?.success()?.out)
}

/// Runs a command once. It must succeed, and its output must have all `parts`.
pub fn says(cli: &Cli, args: &(impl Args + ?Sized), parts: &[&str]) -> Result<()> {
    let check = || {
        let out = cli.outcome(args)?.success()?.out;
        parts.iter().try_for_each(|part| has(&out, part))
    };
    check().map_err(|error| format!("{:?}: {error}", args.words()).into())
}

/// Starts a command, which runs until it ends or is dropped. Its output is in the file `name` of its directory.
pub fn spawn(cli: &Cli, name: &str, args: &(impl Args + ?Sized)) -> Result<Process> {
    let command = cli.command(args);
    let log = command.get_current_dir().ok_or("a command has no directory")?.join(name);
    Process::start(name, command, &log)
}
