//! A board uses TLS 1.3 with a real Consul server that accepts nothing else, and it trusts no other server. It also
//! uses TLS with OpenSSL, and with Lictor's server, where it shows its token.

use std::{
    fs,
    io::{Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    path::{self, PathBuf},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicU8, Ordering},
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use agent_embedded::{credentials::Credentials, provision::Settings};
use agent_tests::{
    Result,
    cli::{Cli, output},
    cluster::{Cluster, KEY, KEY_BYTES, ROOT, SETTLE_TIMEOUT, Status},
    dns,
    http::list,
    ports,
    qemu::{Board, Forward, MPS2_AN386, Network},
    serf::Serf,
    subject::Program,
    wait,
};
use serde_json::{Value, json};

/// Longest wait for a handshake, which takes about two seconds of the board's time.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);
/// 2100-01-01: after the end of every certificate here.
const FAR: u64 = 4_102_444_800;
/// A node id, as Consul's servers have one.
const ID: &str = "8b1f5d7e-3c0a-4a53-9d0e-6f3d3b1f2a12";

/// A certificate authority and its certificates, as `consul tls` creates them.
struct Authority {
    folder: tempfile::TempDir,
}

impl Authority {
    fn new() -> Result<Self> {
        let folder = tempfile::tempdir()?;
        let consul = Cli::new(&path::absolute(Program::Consul.program()?)?, folder.path());
        consul.run("tls ca create")?;
        consul.run("tls cert create -server -dc dc1")?;
        consul.run("tls cert create -client -dc dc1")?;
        Ok(Authority { folder })
    }

    fn path(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// The settings of a server that accepts only TLS with a certificate of this authority.
    fn server_settings(&self) -> Value {
        json!({
            "verify_incoming": true, "verify_outgoing": true, "ca_file": self.path("consul-agent-ca.pem"),
            "cert_file": self.path("dc1-server-consul-0.pem"), "key_file": self.path("dc1-server-consul-0-key.pem"),
        })
    }

    /// The credentials of a board, as `lictor device credentials` creates them. The board trusts this authority, and
    /// its own certificate is from `member`.
    fn credentials(&self, member: &Authority, time_server: u16) -> Result<Vec<u8>> {
        let out = self.path("credentials");
        let mut command = Command::new(Program::Lictor.program()?);
        command
            .args(["device", "credentials", &format!("-ca-file={}", self.path("consul-agent-ca.pem"))])
            .arg(format!("-cert-file={}", member.path("dc1-client-consul-0.pem")))
            .arg(format!("-key-file={}", member.path("dc1-client-consul-0-key.pem")))
            .args([format!("-time-server=127.0.0.1:{time_server}"), format!("-out={out}")]);
        output(&mut command)?;
        Ok(fs::read(out)?)
    }
}

/// Starts a time server that returns the time of `now`. Returns its port. Its thread ends with the test program.
pub fn time_server(now: fn() -> u64) -> Result<u16> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let port = socket.local_addr()?.port();
    thread::spawn(move || {
        let mut question = [0; 48];
        while let Ok((48, from)) = socket.recv_from(&mut question) {
            let mut answer = [0; 48];
            answer[..2].copy_from_slice(&[4 << 3 | 4, 1]);
            answer[24..32].copy_from_slice(&question[40..]);
            answer[40..44].copy_from_slice(&(now() + 2_208_988_800).to_be_bytes()[4..]);
            let _ = socket.send_to(&answer, from);
        }
    });
    Ok(port)
}

pub fn today() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |span| span.as_secs())
}

/// Starts a board with credentials as `host` of `network`.
fn start_board(network: &ports::Network, host: u8, mut settings: Settings<'_>, credentials: &Credentials<'_>) -> Board {
    let forward = Forward::new(network, host);
    settings.advertise = forward.advertise();
    Board::start_secured(&MPS2_AN386, host, Network::Forward(forward), &settings, credentials)
}

/// There are one server and four boards. One board has the right credentials, and three must not trust the server.
#[test]
fn a_board_trusts_its_server_alone() -> Result<()> {
    let (ours, other) = (Authority::new()?, Authority::new()?);
    let cluster = Cluster::plain().program(Program::Consul).encrypted().settings(ours.server_settings()).start()?;
    let (now, far) = (time_server(today)?, time_server(|| FAR)?);
    let (right, stranger) = (ours.credentials(&ours, now)?, other.credentials(&ours, now)?);
    let (right, stranger) = (Credentials::decode(&right)?, Credentials::decode(&stranger)?);
    let start = |name: &str, credentials: &Credentials<'_>| {
        start_board(&cluster.network, cluster.next_host(), cluster.board_settings(name), credentials)
    };
    let board = start("secured", &right);
    board.wait_for("TLS with server.dc1.consul: certificate, name and dates are right", HANDSHAKE_TIMEOUT);
    cluster.node("secured").wait_for_service("thermo")?;
    cluster.node("secured").wait_for_check("temperature", "passing")?;
    // Its only connection also serves the key that it watches. This value is as long as a piece of an update.
    board.wait_for("key thermo/message is not there", HANDSHAKE_TIMEOUT);
    cluster.request("PUT", "/v1/kv/thermo/message", &"x".repeat(4096))?;
    board.wait_for("key thermo/message has 4096 bytes: xxx", HANDSHAKE_TIMEOUT);
    board.note_stack()?;

    for (name, credentials, why) in [
        ("stranger", stranger, "is not signed by our authority"),
        ("elsewhere", Credentials { server_name: "server.dc2.consul", ..right }, "is for another name"),
        ("late", Credentials { time_server: ([127, 0, 0, 1], far), ..right }, "has expired, or is not valid yet"),
    ] {
        let board = start(name, &credentials);
        let line = board.wait_for("no RPC by TLS with", HANDSHAKE_TIMEOUT);
        // The first attempt may come before the board knows the time.
        let line = if line.contains("the time of day") { board.wait_for(why, HANDSHAKE_TIMEOUT) } else { line };
        wait::check(line.contains(why), || format!("{name}: {line}"))?;
        // The board is a member all the same, but its checks are not registered.
        cluster.node(name).wait_for_status(Status::Alive)?;
        let services = cluster.get(&format!("/v1/health/checks/{name}"))?;
        wait::check(list(&services).is_empty(), || format!("{name}: {services}"))?;
        board.note_stack()?;
    }
    // Handshakes compute for seconds. No board may have been suspected meanwhile.
    let log = cluster.server().log();
    let missed =
        log.lines().find(|line| line.contains("Suspect secured") || line.contains("EventMemberFailed: secured"));
    wait::check(missed.is_none(), || format!("the server logged {missed:?}"))
}

/// Lictor's own server refuses whatever has no certificate or no token. The board has a token with the rules of
/// `device policy`.
#[test]
fn a_board_registers_where_everything_else_is_refused() -> Result<()> {
    let authority = Authority::new()?;
    let mut settings = authority.server_settings();
    settings["verify_server_hostname"] = true.into();
    let current_name = json!({"acl": {"tokens": {"master": null, "initial_management": ROOT}}});
    let cluster = Cluster::plain().encrypted().acls().settings(settings).server_settings(current_name).start()?;
    let rules = cluster.cli().outcome("device policy guarded")?.success()?.out;
    let token = cluster.create_token("board", &rules)?;

    let credentials = authority.credentials(&authority, time_server(today)?)?;
    let settings = Settings { token: &token, ..cluster.board_settings("guarded") };
    let board = start_board(&cluster.network, cluster.next_host(), settings, &Credentials::decode(&credentials)?);
    board.wait_for("TLS with server.dc1.consul: certificate, name and dates are right", HANDSHAKE_TIMEOUT);
    cluster.node("guarded").wait_for_service("thermo")?;
    cluster.node("guarded").wait_for_check("temperature", "passing")?;
    // TLS authenticates the server as the channel does, so the board obeys it.
    cluster.put("/v1/operator/board/identify/guarded", &json!({}))?;
    board.wait_for("blinking for 30 s", SETTLE_TIMEOUT);
    Ok(())
}

/// An OpenSSL server. It gets the connections that arrive at the RPC port, through [`pass_on`]. It requires TLS 1.3 and
/// a certificate of the same authority, and writes what it decrypts to a file.
struct OpenSsl {
    process: Child,
    decrypted: PathBuf,
}

impl OpenSsl {
    fn start(door: SocketAddr, authority: &Authority) -> Result<Self> {
        let decrypted = authority.folder.path().join("decrypted");
        let mut command = Command::new("openssl");
        command
            .args(["s_server", "-quiet", "-tls1_3", "-Verify", "1", "-verify_return_error"])
            .args(["-accept", &door.to_string(), "-CAfile", &authority.path("consul-agent-ca.pem")])
            .args(["-cert", &authority.path("dc1-server-consul-0.pem")])
            .args(["-key", &authority.path("dc1-server-consul-0-key.pem")])
            // Keep the input open, because its end would also end the connection.
            .stdin(Stdio::piped())
            .stdout(fs::File::create(&decrypted)?);
        Ok(OpenSsl { process: command.spawn()?, decrypted })
    }
}

impl Drop for OpenSsl {
    fn drop(&mut self) {
        // If it has already ended, there is nothing left to do.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Passes connections on to OpenSSL without their first byte. A server uses that byte to tell the protocols on its
/// port apart, but OpenSSL does not know it. The threads end with the test program. `turn` shows how far a handshake
/// is.
fn pass_on(door: SocketAddr, to: SocketAddr, turn: &'static AtomicU8) -> Result<()> {
    const TLS: u8 = 3;
    let listener = TcpListener::bind(door)?;
    thread::spawn(move || {
        for mut board in listener.incoming().map_while(|board| board.ok()) {
            let mut first = [0];
            let is_tls = board.read_exact(&mut first).is_ok() && first == [TLS];
            let Some(mut openssl) = TcpStream::connect(to).ok().filter(|_| is_tls) else { continue };
            if let (Ok(mut from), Ok(mut back)) = (openssl.try_clone(), board.try_clone()) {
                thread::spawn(move || copy(&mut from, &mut back, || turn.fetch_max(COMPUTES, Ordering::Relaxed)));
            }
            let answers = || turn.compare_exchange(COMPUTES, ANSWERED, Ordering::Relaxed, Ordering::Relaxed);
            thread::spawn(move || copy(&mut board, &mut openssl, answers));
        }
    });
    Ok(())
}

/// OpenSSL has sent its part of the handshake, and the board checks it.
const COMPUTES: u8 = 1;
/// The board has sent its own part.
const ANSWERED: u8 = 2;

/// Copies until the end. Calls `saw` for each piece before it is passed on.
fn copy<T>(from: &mut TcpStream, to: &mut TcpStream, saw: impl Fn() -> T) {
    let mut piece = [0; 4096];
    while let Ok(len @ 1..) = from.read(&mut piece) {
        saw();
        if to.write_all(&piece[..len]).is_err() {
            break;
        }
    }
    // OpenSSL serves one connection at a time, so it must learn that the board has given one up.
    let _ = to.shutdown(std::net::Shutdown::Both);
}

/// Least number of questions that the board must answer while it checks the server's part of a handshake. It can
/// answer hundreds. If TLS blocked everything else, there would be two to four answers.
const ANSWERS: usize = 10;

/// Asks the board until it has answered enough questions while it computes. It computes for a second or more.
fn answers_meanwhile(door: SocketAddr, turn: &AtomicU8) -> Result<()> {
    let (start, mut answers) = (Instant::now(), 0);
    while answers < ANSWERS {
        let before = turn.load(Ordering::Relaxed);
        // QEMU loses questions while the board starts, so wait only briefly for each answer.
        let answer = dns::ask_within(door, "opened.node.consul", dns::RecordType::A, Duration::from_millis(100));
        let now = turn.load(Ordering::Relaxed);
        // A question that waited for the end of the handshake was not answered during it.
        answers += usize::from(answer.is_ok() && (before, now) == (COMPUTES, COMPUTES));
        wait::check(now != ANSWERED, || format!("only {answers} answers during a handshake"))?;
        wait::check(start.elapsed() < HANDSHAKE_TIMEOUT, || format!("no handshake, but {answer:?}"))?;
    }
    Ok(())
}

/// A member claims to be a server, and OpenSSL is at its port, so the board's first call arrives there.
#[test]
fn a_board_speaks_with_openssl() -> Result<()> {
    let (authority, network) = (Authority::new()?, ports::Network::free()?);
    let port = network.ports.server.to_string();
    let behind = (network.address(1), network.ports.dns).into();
    let openssl = OpenSsl::start(behind, &authority)?;
    static TURN: AtomicU8 = AtomicU8::new(0);
    pass_on((network.address(1), network.ports.server).into(), behind, &TURN)?;
    let member = Serf::start(network, 1, "serf", Some(KEY))?;
    for (name, value) in [("dc", "dc1"), ("port", &port), ("id", ID), ("vsn", "2"), ("role", "consul")] {
        member.call(&["tags", "-set", &format!("{name}={value}")])?;
    }
    let credentials = authority.credentials(&authority, time_server(today)?)?;
    let seed = member.gossip.to_string();
    let mut settings = Settings { node_name: "opened", ..Settings::default() };
    settings.seeds.push(&seed).expect("one of four");
    settings.keys.push(&KEY_BYTES).expect("one of four");
    let board = start_board(&network, 2, settings, &Credentials::decode(&credentials)?);
    answers_meanwhile((network.address(2), network.ports.dns).into(), &TURN)?;
    board.wait_for("TLS with server.dc1.consul: certificate, name and dates are right", HANDSHAKE_TIMEOUT);
    wait::until("the board's call", SETTLE_TIMEOUT, || {
        let bytes = fs::read(&openssl.decrypted)?;
        let call = b"Catalog.";
        wait::check(bytes.windows(call.len()).any(|part| part == call), || format!("{bytes:02x?}"))
    })
}
