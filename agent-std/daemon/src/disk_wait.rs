//! What a single server does instead of running while its disk accepts no writes.
//!
//! If it exited, systemd would start it every five seconds, and it could not store that it has sent its alert. So the process
//! stays: it sends one alert, answers each HTTP request with the cause, and waits for the disk. It calls no `heartbeat_url`.

use std::{convert::Infallible, time::Duration};

use agent_api::http::Listener;
use agent_config::Settings;
use agent_health::Finding;
use bytes::Bytes;
use http_body_util::Full;
use hyper::{Response, StatusCode, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    StartError,
    disk_probe::{DiskProbe, DiskState},
    notify::LastAlert,
    ports,
    server::begins_alone,
    shutdown::{HandledSignal, Signals},
    systemd,
};

/// Time between two probes of the disk.
const INTERVAL: Duration = Duration::from_secs(2);
/// Maximum duration of an HTTP connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// How the wait has ended.
pub(super) enum Waited {
    /// This is no single server, or its disk has not failed.
    NotAtAll,
    /// The disk works again.
    UntilRepaired,
    /// A signal has told the agent to stop.
    UntilSignal,
}

/// Waits for as long as the disk of a single server fails.
///
/// # Errors
/// Signals cannot be received.
pub(super) async fn wait(config: &Settings) -> Result<Waited, StartError> {
    let Some(data_dir) = config.data_dir.as_deref().filter(|_| begins_alone(config)) else {
        return Ok(Waited::NotAtAll);
    };
    let mut probe = DiskProbe::new(data_dir);
    let finding = match probe.device().await {
        DiskState::Works | DiskState::Unknown => return Ok(Waited::NotAtAll),
        DiskState::Unwritable => Finding::unwritable_disk(&config.node_name),
        DiskState::Stalled => Finding::stalled_disk(&config.node_name),
    };
    let mut signals = Signals::listen().map_err(StartError::Signals)?;
    log::error!("{}", finding.text);
    let mut tasks = JoinSet::new();
    for listener in ports::available_http_ports(config).await {
        tasks.spawn(refuse_requests(listener, finding.text.clone()));
    }
    tasks.spawn(systemd::stay_alive(finding.text.clone()));
    let mut alert = LastAlert::new(config, finding);
    let repaired = async {
        // A disk that was unmounted for its repair has no data, and that does not end the wait.
        while probe.device().await != DiskState::Works {
            sleep(INTERVAL).await;
        }
    };
    let stopped = async {
        while signals.next().await == HandledSignal::Hangup {
            log::warn!("the agent cannot reload while it waits for its disk: restart it");
        }
    };
    let waited = tokio::select! {
        never = alert.keep_open() => match never {},
        () = repaired => Waited::UntilRepaired,
        () = stopped => Waited::UntilSignal,
    };
    alert.close().await;
    tasks.shutdown().await;
    Ok(waited)
}

/// Answers all requests with the status 503 and this text.
async fn refuse_requests(listener: Listener, text: String) {
    let text = Bytes::from(text);
    let mut connections = JoinSet::new();
    loop {
        let accepted = match &listener {
            Listener::Tcp(port) => {
                port.accept().await.map(|(stream, _)| connections.spawn(refuse(stream, text.clone())))
            }
            Listener::Unix(socket) => {
                socket.accept().await.map(|(stream, _)| connections.spawn(refuse(stream, text.clone())))
            }
        };
        if let Err(error) = accepted {
            agent_base::connect::accept_failed("http", &error).await;
        }
        while connections.try_join_next().is_some() {}
    }
}

async fn refuse(stream: impl AsyncRead + AsyncWrite + Unpin, text: Bytes) {
    let answer = service_fn(move |_| {
        let mut response = Response::new(Full::new(text.clone()));
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        std::future::ready(Ok::<_, Infallible>(response))
    });
    let served = http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(stream), answer);
    // An error only ends this connection.
    let _ = timeout(CONNECTION_TIMEOUT, served).await;
}
