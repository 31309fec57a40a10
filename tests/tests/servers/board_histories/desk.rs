//! Runs commands through a relay, which kills them at a chosen request. A command makes one connection for each request.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    net::{Shutdown, TcpListener, TcpStream},
    os::unix::fs::PermissionsExt as _,
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use agent_tests::{
    Result,
    cluster::Cluster,
    http::{list, text},
    wait,
};

/// Stands in for probe-rs: the flash is blank, and what is written appears as the file `flashed`.
const PROBE: &str = r#"#!/bin/sh
for last; do :; done
case $1 in
read) cat blank > "$last";;
download) test ! -e unplugged && cp "$last" flashing && mv flashing flashed;;
esac"#;
const TIMEOUT: Duration = Duration::from_secs(120);

/// When a command is killed.
#[derive(Clone, Copy, Debug)]
pub struct Kill {
    /// The number of the request that writes something, from 0.
    pub write: usize,
    /// Whether the server carries that request out.
    pub is_done: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Success,
    Failure,
    Killed,
}

/// Starts a cluster, and puts the stand-in beside its directory.
pub fn start() -> Result<Cluster> {
    let cluster = Cluster::secure().start()?;
    fs::write(cluster.path("blank"), [0xff; agent_embedded::provision::MAX_IMAGE])?;
    fs::write(cluster.path("probe-rs"), PROBE)?;
    fs::set_permissions(cluster.path("probe-rs"), fs::Permissions::from_mode(0o755))?;
    Ok(cluster)
}

/// Runs a command whose words have no spaces. `meanwhile` is called before each request, and at the end.
pub fn run(cluster: &Cluster, line: &str, kill: Option<Kill>, mut meanwhile: impl FnMut()) -> Result<End> {
    let relay = TcpListener::bind((cluster.network.address(1), 0))?;
    relay.set_nonblocking(true)?;
    let output = File::create(cluster.path("said"))?;
    let mut command = cluster.manager().at(relay.local_addr()?).command(line);
    command.env("PATH", format!("{}:{}", cluster.path("").display(), std::env::var("PATH")?));
    let mut child = command.stdin(Stdio::null()).stdout(output.try_clone()?).stderr(output).spawn()?;
    let deadline = Instant::now() + TIMEOUT;
    let mut writes = 0;
    let end = loop {
        if let Some(status) = child.try_wait()? {
            break if status.success() { End::Success } else { End::Failure };
        }
        if Instant::now() > deadline {
            break End::Killed;
        }
        let Ok((caller, _)) = relay.accept() else {
            thread::sleep(Duration::from_millis(1));
            continue;
        };
        meanwhile();
        let mut method = [0];
        caller.peek(&mut method)?;
        let is_write = method != *b"G";
        if let Some(kill) = kill.filter(|kill| is_write && kill.write == writes) {
            if kill.is_done {
                forward(cluster, &caller)?.read_exact(&mut [0])?;
            }
            child.kill()?;
            break End::Killed;
        }
        writes += usize::from(is_write);
        let server = forward(cluster, &caller)?;
        thread::spawn(move || pipe(server, caller));
    };
    child.kill()?;
    child.wait()?;
    meanwhile();
    println!("$ {line} [{end:?}, {kill:?}]\n{}", fs::read_to_string(cluster.path("said"))?);
    wait::check(Instant::now() < deadline, || "the command hangs".into())?;
    // The session of a killed rollout would take half a minute to expire.
    for session in list(&cluster.get("/v1/session/list")?) {
        cluster.request("PUT", &format!("/v1/session/destroy/{}", text(session, "ID")), "")?;
    }
    Ok(end)
}

/// Sends the caller's request on, and returns the connection with the answer.
fn forward(cluster: &Cluster, caller: &TcpStream) -> Result<TcpStream> {
    let server = TcpStream::connect(cluster.servers[0].http.address())?;
    server.set_read_timeout(Some(TIMEOUT))?;
    let from = caller.try_clone()?;
    let to = server.try_clone()?;
    thread::spawn(move || pipe(from, to));
    Ok(server)
}

fn pipe(mut from: TcpStream, mut to: TcpStream) -> io::Result<()> {
    to.set_nodelay(true)?;
    io::copy(&mut from, &mut to)?;
    to.shutdown(Shutdown::Write)
}
