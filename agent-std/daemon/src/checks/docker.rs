//! Checks in Docker containers. They run a program inside the container through Docker's socket, as `docker exec` does.

use std::{
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use agent_base::{sync::lock, url::escape_path};
use agent_config::definition::CheckKind;
use agent_core::checks::Health;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Method, Request, Response, StatusCode, body::Incoming, header};
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::{
    driver::{HostJob, Tail},
    http_client::{Endpoint, begin, endpoint},
};

/// Docker's socket, unless the environment variable `DOCKER_HOST` names another one.
const SOCKET: &str = "unix:///var/run/docker.sock";
/// Length of the header before each piece of output. It has the number of the stream, three zeros, and the length of
/// the piece.
const HEAD: usize = 8;
/// Maximum length of all other answers in bytes. The longest one repeats the arguments of the program, which Linux
/// limits to 2 MiB.
const MAX_ANSWER: usize = 4 << 20;

/// Time between questions whether a program has ended whose output has.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A check that runs a program in a container.
struct Check {
    docker: Result<Endpoint, String>,
    container: String,
    args: Vec<String>,
    /// Maximum number of output bytes to keep.
    most: usize,
    /// The id of the program that was started last, until it is known to have ended. Docker does not stop it when the
    /// time of a run is over.
    running: Mutex<Option<String>>,
}

/// Returns the job of a check in a container, or `None` for all other checks.
pub(crate) fn job(kind: &CheckKind, most: usize) -> Option<HostJob> {
    let CheckKind::Docker { container, args, .. } = kind else { return None };
    let (container, args) = (container.clone(), args.clone());
    let host = std::env::var("DOCKER_HOST").ok().filter(|host| !host.is_empty());
    let host = address(host.as_deref().unwrap_or(SOCKET));
    let check = Arc::new(Check { docker: endpoint(&host, 80), container, args, most, running: Mutex::default() });
    Some(HostJob::CheckFunction(Arc::new(move |_| {
        let check = check.clone();
        Box::pin(async move { check.run().await.unwrap_or_else(|why| (Health::Critical, why)) })
    })))
}

/// Converts Docker's address. Docker writes `tcp://` for HTTP, and ignores a path after it.
fn address(host: &str) -> String {
    match host.strip_prefix("tcp://") {
        Some(rest) => format!("http://{}", rest.split('/').next().unwrap_or_default()),
        None => host.to_owned(),
    }
}

impl Check {
    /// Runs the program once. Its exit code has the same meaning as for script checks.
    async fn run(&self) -> Result<(Health, String), String> {
        let last = self.running().clone();
        if let Some(last) = last {
            // Else a program that hangs would fill the container with more of its kind.
            if self.has_ended(&last).await?.is_none() {
                return Err("The last run took too long, and its program is still running in the container".to_owned());
            }
            *self.running() = None;
        }
        let about = json!({"AttachStdin": false, "AttachStdout": true, "AttachStderr": true, "Cmd": self.args});
        let path = format!("/containers/{}/exec", escape_path(&self.container));
        let made = json_of(self.ask(Method::POST, &path, &about).await?).await?;
        let id = made["Id"].as_str().ok_or("Docker gave no id for the program")?;
        *self.running() = Some(id.to_owned());
        let output = self.output(id).await?;
        let code = loop {
            match self.has_ended(id).await? {
                Some(code) => break code,
                None => sleep(POLL_INTERVAL).await,
            }
        };
        *self.running() = None;
        let health = match code {
            Some(0) => Health::Passing,
            Some(1) => Health::Warning,
            _ => Health::Critical,
        };
        Ok((health, output))
    }

    fn running(&self) -> MutexGuard<'_, Option<String>> {
        lock(&self.running)
    }

    /// Returns the exit code of a program, or `None` while it is running. Docker forgets programs with their container.
    async fn has_ended(&self, id: &str) -> Result<Option<Option<i64>>, String> {
        let answer = self.request(Method::GET, &format!("/exec/{id}/json"), &Value::Null).await?;
        if answer.status() == StatusCode::NOT_FOUND {
            return Ok(Some(None));
        }
        let state = json_of(accepted(answer).await?).await?;
        Ok(if state["Running"] == true { None } else { Some(state["ExitCode"].as_i64()) })
    }

    /// Starts the program, waits for its end, and returns the end of its output.
    async fn output(&self, id: &str) -> Result<String, String> {
        let about = json!({"Detach": false, "Tty": false});
        let mut answer = self.ask(Method::POST, &format!("/exec/{id}/start"), &about).await?;
        let mut output = Output { tail: Tail::new(self.most), head: Vec::new(), left: 0 };
        // Some versions of Docker reset the connection at the end.
        while let Some(Ok(frame)) = answer.body_mut().frame().await {
            output.push(frame.data_ref().map_or(&[][..], |data| data));
        }
        Ok(output.tail.text())
    }

    async fn ask(&self, method: Method, path: &str, body: &Value) -> Result<Response<Incoming>, String> {
        accepted(self.request(method, path, body).await?).await
    }

    async fn request(&self, method: Method, path: &str, body: &Value) -> Result<Response<Incoming>, String> {
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        let request = Request::builder().method(method).uri(path).header(header::CONTENT_TYPE, "application/json");
        let request = request.body(Full::new(body)).map_err(|error| error.to_string())?;
        begin(self.docker.as_ref()?, request).await.map_err(|why| format!("Docker does not answer: {why}"))
    }
}

/// Returns the answer unless it is an error.
async fn accepted(answer: Response<Incoming>) -> Result<Response<Incoming>, String> {
    let status = answer.status();
    if status.is_success() {
        return Ok(answer);
    }
    let why = json_of(answer).await.unwrap_or_default();
    Err(format!("Docker refuses: {status} {}", why["message"].as_str().unwrap_or_default()))
}

async fn json_of(answer: Response<Incoming>) -> Result<Value, String> {
    let body = Limited::new(answer.into_body(), MAX_ANSWER).collect().await;
    let body = body.map_err(|error| format!("Docker does not answer: {error}"))?.to_bytes();
    serde_json::from_slice(&body).map_err(|error| error.to_string())
}

/// What the program writes to both of its streams, in the order of arrival.
struct Output {
    tail: Tail,
    /// The header of the next piece, as far as it has arrived.
    head: Vec<u8>,
    /// Number of bytes of the current piece that have not arrived yet.
    left: usize,
}

impl Output {
    /// Adds the next part of Docker's answer, which may end anywhere.
    fn push(&mut self, mut arrived: &[u8]) {
        while !arrived.is_empty() {
            let wanted = if self.left > 0 { self.left } else { HEAD - self.head.len() };
            let (part, rest) = arrived.split_at(wanted.min(arrived.len()));
            arrived = rest;
            if self.left > 0 {
                self.tail.push(part);
                self.left -= part.len();
                continue;
            }
            self.head.extend_from_slice(part);
            if let [_, _, _, _, a, b, c, d] = self.head[..] {
                self.left = u32::from_be_bytes([a, b, c, d]) as usize;
                self.head.clear();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
        sync::Notify,
    };

    use super::*;

    /// A Docker server with two containers. Every program in `web` prints "hm", and in `loud` 3000 lines. It ends with
    /// exit code `code`.
    async fn docker(listener: TcpListener, code: u8) {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let heard = request(&mut stream).await;
            let is_right = heard.contains(r#""Cmd":["test","-f","/up"]"#);
            let (status, body) = match heard.split(' ').nth(1).unwrap() {
                "/containers/web/exec" if is_right => (201, r#"{"Id":"e1"}"#.to_owned()),
                "/containers/loud/exec" if is_right => (201, r#"{"Id":"e2"}"#.to_owned()),
                "/exec/e1/start" => (200, "\u{1}\0\0\0\0\0\0\u{1}h\u{2}\0\0\0\0\0\0\u{2}m\n".to_owned()),
                "/exec/e2/start" => {
                    let piece = |line: String| format!("\u{1}\0\0\0\0\0\0{}{line}", char::from(line.len() as u8));
                    (200, (0..3000).map(|number| piece(format!("line{number}\n"))).collect())
                }
                "/exec/e1/json" | "/exec/e2/json" => (200, format!(r#"{{"ExitCode":{code},"Running":false}}"#)),
                _ => (404, r#"{"message":"No such container"}"#.to_owned()),
            };
            answer(&mut stream, status, &body).await;
        }
    }

    async fn request(stream: &mut TcpStream) -> String {
        let mut heard = String::new();
        while !heard.contains("\r\n\r\n") || (heard.starts_with("POST") && !heard.ends_with('}')) {
            let mut room = [0; 1024];
            let count = stream.read(&mut room).await.unwrap();
            heard.push_str(std::str::from_utf8(&room[..count]).unwrap());
        }
        heard
    }

    async fn answer(stream: &mut TcpStream, status: u16, body: &str) {
        let head = format!("HTTP/1.1 {status} x\r\nContent-Length: {}\r\n\r\n", body.len());
        stream.write_all((head + body).as_bytes()).await.unwrap();
    }

    fn check(listener: &TcpListener, container: &str) -> Check {
        Check {
            docker: endpoint(&listener.local_addr().unwrap().to_string(), 80),
            container: container.to_owned(),
            args: ["test", "-f", "/up"].map(str::to_owned).to_vec(),
            most: 4096,
            running: Mutex::default(),
        }
    }

    /// Runs a check in a container of such a server.
    async fn run(container: &str, code: u8) -> Result<(Health, String), String> {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let check = check(&listener, container);
        let server = tokio::spawn(docker(listener, code));
        let done = check.run().await;
        server.abort();
        done
    }

    #[tokio::test]
    async fn programs_run_in_their_container() {
        for (container, code, wanted) in [
            ("web", 0, Ok((Health::Passing, "hm\n".to_owned()))),
            ("web", 1, Ok((Health::Warning, "hm\n".to_owned()))),
            ("web", 137, Ok((Health::Critical, "hm\n".to_owned()))),
            ("none", 0, Err("Docker refuses: 404 Not Found No such container".to_owned())),
        ] {
            assert_eq!(run(container, code).await, wanted);
        }
    }

    /// A program that hangs in its container, until `hangs` is false.
    #[derive(Default)]
    struct Hanging {
        hangs: AtomicBool,
        runs: AtomicUsize,
        is_started: Notify,
    }

    impl Hanging {
        async fn serve(&self, mut stream: TcpStream) {
            let (heard, hangs) = (request(&mut stream).await, self.hangs.load(Relaxed));
            match heard.split(' ').nth(1).unwrap() {
                "/exec/e1/start" if hangs => {
                    self.is_started.notify_one();
                    std::future::pending::<()>().await;
                }
                "/exec/e1/start" => answer(&mut stream, 200, "").await,
                "/exec/e1/json" if hangs => answer(&mut stream, 200, r#"{"ExitCode":null,"Running":true}"#).await,
                "/exec/e1/json" => answer(&mut stream, 200, r#"{"ExitCode":0,"Running":false}"#).await,
                _ => {
                    self.runs.fetch_add(1, Relaxed);
                    answer(&mut stream, 201, r#"{"Id":"e1"}"#).await;
                }
            }
        }
    }

    /// Docker does not stop a program when nobody waits for it any more.
    #[tokio::test]
    async fn a_program_that_hangs_is_not_started_again() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let check = check(&listener, "web");
        let program = Arc::new(Hanging { hangs: AtomicBool::new(true), ..Hanging::default() });
        let served = program.clone();
        let server = tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                let program = served.clone();
                tokio::spawn(async move { program.serve(stream).await });
            }
        });
        tokio::select! {
            done = check.run() => panic!("{done:?}"),
            () = program.is_started.notified() => {}
        }
        assert!(check.run().await.unwrap_err().contains("is still running in the container"));
        assert_eq!(program.runs.load(Relaxed), 1);
        program.hangs.store(false, Relaxed);
        assert_eq!(check.run().await, Ok((Health::Passing, String::new())));
        assert_eq!(program.runs.load(Relaxed), 2);
        server.abort();
    }

    #[test]
    fn addresses_as_docker_reads_them() {
        for (host, wanted) in [("tcp://host:2375/path", "http://host:2375"), (SOCKET, SOCKET), ("host:1", "host:1")] {
            assert_eq!(address(host), wanted);
        }
    }

    #[tokio::test]
    async fn long_output_is_cut_to_its_end() {
        let (health, output) = run("loud", 0).await.unwrap();
        // The lines have 4 letters, a number and an end.
        let total = 3000 * 5 + 10 + 2 * 90 + 3 * 900 + 4 * 2000;
        let (head, text) = output.split_once("\n...\n").unwrap();
        assert_eq!((health, head, text.len()), (Health::Passing, &*format!("Captured 4096 of {total} bytes"), 4096));
        assert!(text.ends_with("\nline2998\nline2999\n"), "{text}");
    }
}
