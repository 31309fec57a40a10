//! Checks that only see whether a server answers: a TCP or TLS handshake, an HTTP/2 ping, or a UDP datagram.

use std::{sync::Arc, time::Duration};

use agent_base::{dial, text::io_error_text};
use agent_config::definition::{CheckKind, CheckTls, Protocol};
use agent_core::checks::Health;
use agent_rpc::tls::{Security, WebTls};
use tokio::{
    io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, Interest},
    net::TcpStream,
    time::{Instant, timeout_at},
};

use crate::driver::HostJob;

struct Probe {
    protocol: Protocol,
    /// `host:port`.
    target: String,
    tls: Option<CheckTls>,
    security: Security,
}

/// Returns the job of such a check, or `None` for all other checks.
pub(crate) fn job(kind: &CheckKind, security: &Security) -> Option<HostJob> {
    let (protocol, target, tls) = match kind.clone() {
        CheckKind::Tcp { target, .. } => (Protocol::Tcp, target, None),
        CheckKind::Probe { protocol, target, tls, .. } => (protocol, target, tls),
        _ => return None,
    };
    let probe = Arc::new(Probe { protocol, target, tls, security: security.clone() });
    Some(HostJob::CheckFunction(Arc::new(move |limit| {
        let (probe, deadline) = (probe.clone(), Instant::now() + limit);
        Box::pin(async move {
            let (what, result) = match probe.protocol {
                // As in Consul, the output of a failure is the error alone.
                Protocol::Tcp if probe.tls.is_none() => match probe.connect(deadline).await {
                    Ok(_) => ("TCP connect", Ok(SUCCESS)),
                    Err(why) => return (Health::Critical, why),
                },
                Protocol::Tcp => ("TCP+TLS connect", probe.handshake(deadline).await),
                Protocol::H2Ping => ("HTTP2 ping", probe.ping(deadline).await),
                Protocol::Udp => ("UDP connect", probe.datagram(limit).await),
            };
            match result {
                Ok(how) => (Health::Passing, format!("{what} {}: {how}", probe.target)),
                Err(why) => (Health::Critical, format!("{what} {}: {why}", probe.target)),
            }
        })
    })))
}

const SUCCESS: &str = "Success";

type Probed = Result<&'static str, String>;

impl Probe {
    async fn connect(&self, deadline: Instant) -> Result<TcpStream, String> {
        dial::tcp(&self.target, deadline).await.map_err(|error| error.to_string())
    }

    fn host(&self) -> &str {
        self.target.rsplit_once(':').map_or(&self.target, |(host, _)| host)
    }

    fn web_tls(&self) -> Result<Option<WebTls>, String> {
        let Some(CheckTls { server_name, skip_verify }) = &self.tls else { return Ok(None) };
        self.security.web(Some(server_name.as_str()).filter(|name| !name.is_empty()), *skip_verify).map(Some)
    }

    async fn handshake(&self, deadline: Instant) -> Probed {
        let stream = self.connect(deadline).await?;
        if let Some(tls) = self.web_tls()? {
            // Without a proper end, the server would log an error for each run.
            let _ = tls.connect(self.host(), stream).await?.shutdown().await;
        }
        Ok(SUCCESS)
    }

    async fn ping(&self, deadline: Instant) -> Probed {
        let stream = self.connect(deadline).await?;
        match self.web_tls()? {
            Some(tls) => {
                let connected = tls.speaking(b"h2").connect(self.host(), stream).await;
                let hint = |why| format!("{why}. If the server has no TLS, set h2ping_use_tls = false");
                ping(connected.map_err(hint)?).await
            }
            None => ping(stream).await,
        }
    }

    /// Sends an empty datagram. Most servers do not answer it, so as in Consul, only a refusal is a failure.
    async fn datagram(&self, limit: Duration) -> Probed {
        // End the wait before the whole run times out.
        let deadline = Instant::now() + limit.mul_f32(0.9);
        let failed = |error| io_error_text(&error);
        let (host, port) = dial::host_and_port(&self.target).map_err(failed)?;
        let mut addresses = dial::resolve(host, port, deadline).await.map_err(|error| error.to_string())?;
        // As in Go, IPv4 comes first, unless it has no route.
        addresses.sort_by_cached_key(|address| (!dial::has_route(*address), address.is_ipv6()));
        let socket = dial::udp_to(addresses[0]).await.map_err(failed)?;
        socket.send(&[]).await.map_err(failed)?;
        // Windows fails if a datagram does not fit.
        let mut buffer = vec![0; u16::MAX.into()];
        let answer = async {
            tokio::select! {
                answer = socket.recv(&mut buffer) => answer.map(drop),
                // Linux reports a refusal only in this way.
                _ = socket.ready(Interest::ERROR) => socket.take_error()?.map_or(Ok(()), Err),
            }
        };
        match timeout_at(deadline, answer).await {
            Ok(answer) => answer.map(|()| SUCCESS).map_err(failed),
            Err(_) => Ok("no answer and no refusal, which counts as success"),
        }
    }
}

async fn ping(stream: impl AsyncRead + AsyncWrite + Unpin) -> Probed {
    let failed = |error: h2::Error| format!("no answer in HTTP/2: {error}");
    // The connection ends when the sender is dropped.
    let (_sender, mut connection) = h2::client::handshake(stream).await.map_err(failed)?;
    let mut pings = connection.ping_pong().ok_or("the connection has no pings")?;
    tokio::select! {
        biased;
        pong = pings.ping(h2::Ping::opaque()) => pong.map(|_| SUCCESS).map_err(failed),
        ended = connection => Err(ended.map_or_else(failed, |()| "the server has closed the connection".to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use agent_config::definition::RawCheck;
    use serde_json::{Value, json};
    use tokio::net::{TcpListener, UdpSocket};

    use super::*;

    async fn run(mut definition: Value, limit: Duration) -> (Health, String) {
        (definition["name"], definition["interval"]) = ("a".into(), "1s".into());
        let check = serde_json::from_value::<RawCheck>(definition).unwrap().resolve(None, None).unwrap();
        job(&check.kind, &Security::default()).unwrap().run(limit, ()).await
    }

    const LONG: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn only_a_refusal_fails_a_udp_check() {
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = server.local_addr().unwrap();
        let answer = async { server.send_to(b"a", server.recv_from(&mut [0]).await.unwrap().1).await.unwrap() };
        let (answered, _) = tokio::join!(run(json!({"udp": address}), LONG), answer);
        assert_eq!(answered, (Health::Passing, format!("UDP connect {address}: Success")));
        let (health, output) = run(json!({"udp": address}), Duration::from_secs(2)).await;
        assert!(health == Health::Passing && output.contains("no answer"), "{output}");
        // The system refuses datagrams from others than the peer of a socket.
        server.connect("127.0.0.1:9").await.unwrap();
        let (health, output) = run(json!({"udp": address}), LONG).await;
        assert!(health == Health::Critical && output.contains("refused"), "{output}");
    }

    #[tokio::test]
    async fn a_ping_needs_http_2_and_by_default_tls() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = tokio::spawn(async move {
            loop {
                if let Ok(mut connection) = h2::server::handshake(listener.accept().await.unwrap().0).await {
                    connection.accept().await;
                }
            }
        });
        assert_eq!(run(json!({"h2ping": address, "h2ping_use_tls": false}), LONG).await.0, Health::Passing);
        let (health, output) = run(json!({"h2ping": address, "tls_skip_verify": true}), LONG).await;
        assert!(health == Health::Critical && output.contains("h2ping_use_tls"), "{output}");
        let secured = json!({"tcp": address, "tcp_use_tls": true, "tls_skip_verify": true});
        assert_eq!(run(secured, LONG).await.0, Health::Critical);
        server.abort();
    }
}
