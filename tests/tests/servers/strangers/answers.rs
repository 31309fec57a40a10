//! The answers to checks and to alerts.

use agent_tests::http::text;
use rustls::ServerConnection;

use super::{
    http::read_head,
    http2::{END, Frame, PING, PREFACE},
    tls::Files,
    *,
};

const RESPONSES: [&str; 5] = [
    "HTTP/1.1 200 OK\r\nContent-Length: 9\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\n\r\nall right",
    "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\n[]\r\n0\r\nA: b\r\n\r\n",
    "HTTP/1.0 429 Too Many Requests\r\nRetry-After: 120\r\n\r\nslow down, größe",
    "HTTP/1.1 503 Unavailable\r\nRetry-After: Sun, 06 Nov 1994 08:50:00 GMT\r\nContent-Length: 0\r\n\r\n",
    "HTTP/1.1 302 Found\r\nLocation: http://user:p%40ss@[::1]:9/a/../b?c=d#e\r\nContent-Length: 0\r\n\r\n",
];
/// Checks of each kind. Each runs once a second.
const CHECKS: usize = 60;

fn answer_http(stream: &TcpStream, damage: &mut Damage) -> Result<()> {
    read_head(stream)?;
    let response = *damage.pick(&RESPONSES);
    finish(stream, &damage.of_text(response));
    Ok(())
}

/// Answers a call of gRPC, or a ping.
fn answer_http2(mut stream: &TcpStream, damage: &mut Damage) -> Result<()> {
    stream.read_exact(&mut [0; PREFACE.len()])?;
    let mut frames = std::iter::from_fn(|| Frame::read(stream).ok());
    let last = frames.find(|frame| frame.kind == PING || frame.kind == http2::DATA).ok_or("no request")?;
    let answer = match last.kind {
        PING => vec![Frame { flags: END, ..last }],
        _ => vec![
            // `:status: 200`
            http2::headers(0, &[0x88], &[("content-type", "application/grpc")]),
            http2::data(0, &[8, 1]),
            http2::headers(END, &[], &[("grpc-status", *damage.pick(&["0", "0", "5"])), ("grpc-message", "no%20luck")]),
        ],
    };
    finish(stream, &http2::damaged(damage, &[http2::opening(), answer].concat()));
    Ok(())
}

/// A server with TLS that damages either its certificate or its first records.
fn tls_server(files: &Files) -> Result<Mock> {
    let identity = files.identity()?;
    Mock::start(move |mut stream, damage| {
        let is_certificate_damaged = damage.below(2) == 0;
        let mut server = ServerConnection::new(identity.server(damage, is_certificate_damaged)?)?;
        while !server.wants_write() {
            wait::check(server.read_tls(&mut stream)? > 0, || "no hello".to_owned())?;
            server.process_new_packets()?;
        }
        let mut records = Vec::new();
        if is_certificate_damaged {
            // The agent mostly ends the handshake.
            let _ = rustls::Stream::new(&mut server, &mut stream).write_all(RESPONSES[0].as_bytes());
        } else {
            while server.write_tls(&mut records)? > 0 {}
            records = damage.of(&[records]);
        }
        finish(stream, &records);
        Ok(())
    })
}

/// Runs checks with these definitions against `mock`, until it has given enough answers, and the outputs show that some were
/// accepted, and that others were refused for several reasons.
fn run_checks(settings: &Value, mock: &Mock, definitions: &[Value]) -> Result<()> {
    let mut settings = settings.clone();
    let check = |number: usize| {
        let mut check = definitions[number % definitions.len()].clone();
        check["name"] = format!("check-{number}").into();
        check["interval"] = "1s".into();
        check
    };
    settings["checks"] = (0..CHECKS).map(check).collect();
    let agent = Agent::start(Network::free()?, 1, Program::Lictor, Role::Client(0), &settings)?;
    let (mut has_passed, mut failures) = (false, BTreeSet::new());
    let wanted = count(3 * CHECKS as u32);
    let result = wait::until("enough answers", 4 * TIMEOUT, || {
        for check in agent.http.get("/v1/agent/checks")?.as_object().ok_or("no checks")?.values() {
            match text(check, "Status") {
                "passing" => has_passed = true,
                _ => drop(failures.insert(text(check, "Output").to_owned())),
            }
        }
        let is_enough = has_passed && failures.len() > 3 && mock.served() >= wanted;
        wait::check(is_enough, || format!("{} answers, passed: {has_passed}, {failures:?}", mock.served()))
    });
    survived(&agent, result)
}

#[test]
fn to_http_checks() -> Result<()> {
    isolated(|| {
        let mock = Mock::start(answer_http)?;
        run_checks(&json!({}), &mock, &[json!({"http": format!("http://{}/health", mock.address)})])
    })
}

#[test]
fn to_grpc_checks() -> Result<()> {
    isolated(|| {
        let mock = Mock::start(answer_http2)?;
        run_checks(&json!({}), &mock, &[json!({"grpc": mock.address})])
    })
}

#[test]
fn to_http2_pings() -> Result<()> {
    isolated(|| {
        let mock = Mock::start(answer_http2)?;
        run_checks(&json!({}), &mock, &[json!({"h2ping": mock.address, "h2ping_use_tls": false})])
    })
}

#[test]
fn to_tls_handshakes_of_checks() -> Result<()> {
    isolated(|| {
        let files = Files::create()?;
        let mock = tls_server(&files)?;
        let mut settings = files.settings();
        settings["enable_agent_tls_for_checks"] = true.into();
        let check = |skips| json!({"http": format!("https://{}/", mock.address), "tls_skip_verify": skips});
        run_checks(&settings, &mock, &[check(false), check(true)])
    })
}

#[test]
fn to_alerts() -> Result<()> {
    isolated(|| {
        let mock = Mock::start(answer_http)?;
        let url = format!("http://{}/api/v2/alerts", mock.address);
        let notify = json!({"url": url, "format": "alertmanager", "heartbeat_url": url});
        let agent = server(json!({"lictor": {"notify": notify}}))?;
        let test = || {
            let mut reactions = BTreeSet::new();
            for _ in 0..count(200) {
                let said = agent.http.try_put("/v1/agent/notify/test", "")?.body;
                let known = ["has delivered", "has called", "cannot deliver", "the answer is 429"];
                reactions.extend(known.into_iter().filter(|words| said.contains(words)));
            }
            shown(&reactions, &["has delivered", "has called", "cannot deliver", "the answer is 429"])
        };
        survived(&agent, test())
    })
}
