//! `auto_encrypt.tls`: a server signs this agent's certificate, before the agent makes any other call.
//!
//! Like Consul, the agent keeps the certificate in memory only. It requests a new one after each start, before the
//! current one expires, and when a server rejects the current one, because the cluster may have been replaced.

use std::{ops::Range, sync::Arc, time::Duration};

use agent_base::{
    backoff::Backoff,
    model::{CertificateRequest, GoTime, SignedReply},
};
use agent_config::Settings;
use agent_core::agent::Command;
use agent_rpc::{Pool, RpcError, ServerInfo, acl::own_tokens::OwnTokens, tls::Security};
use agent_store::authority;
use rand::seq::SliceRandom as _;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use crate::driver::{AgentKind, Handle};

/// A certificate is renewed after this part of its lifetime.
const RENEWAL: Range<f64> = 0.6..0.8;
/// First and longest pause after all servers have failed. A random part of up to one half is subtracted.
const PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
/// Maximum sleep between checks of the clock. Timers stop while a machine is suspended, but certificates still expire.
const MAX_SLEEP: Duration = Duration::from_secs(600);

/// Keeps a client's certificate up to date.
pub(super) struct Certificate {
    pub settings: watch::Receiver<Arc<Settings>>,
    /// The servers that are alive according to gossip.
    pub servers: watch::Receiver<Vec<ServerInfo>>,
    pub pool: Pool,
    pub security: Security,
    pub tokens: Arc<OwnTokens>,
    /// The agent whose catalog entries are synced as soon as there is a certificate.
    pub lan: Option<Handle<AgentKind>>,
}

impl Certificate {
    /// Runs until the agent stops. Does nothing while `auto_encrypt.tls` is off.
    pub async fn run(mut self) {
        loop {
            let wanted = self.settings.wait_for(|settings| settings.tls.auto_encrypt.tls).await;
            let Some(settings) = wanted.ok().map(|settings| Arc::clone(&settings)) else { return };
            let Range { start: begins, end: ends } = self.get(&settings).await;
            if let Some(lan) = &self.lan {
                // A sync without a certificate fails, and would only be repeated after half a minute.
                let _ = lan.with(|agent, now| agent.command(now, Command::Sync).is_ok()).await;
            }
            let now = GoTime::now();
            let life = ends.since(now).duration();
            log::info!(target: "agent.client", "this agent has a certificate of its servers for {}", humantime::format_duration(Duration::from_secs(life.as_secs())));
            // One that begins in the future may be from a server with a wrong clock, and so may its end.
            let rest = if now < begins { PAUSE.1 } else { life.mul_f64(rand::random_range(RENEWAL)) };
            self.rest(begins.min(now)..now.plus(rest.into())).await;
        }
    }

    /// Waits until the next certificate is needed: when the clock is no longer within `span`.
    async fn rest(&self, span: Range<GoTime>) {
        // Limits the rate of requests when servers reject every certificate.
        sleep(PAUSE.0).await;
        loop {
            let now = GoTime::now();
            if !span.contains(&now) {
                return;
            }
            let left = span.end.since(now).duration();
            tokio::select! {
                () = self.security.refused() => return,
                () = sleep(left.min(MAX_SLEEP)) => {}
            }
        }
    }

    /// Asks the servers until one has signed a certificate. Returns when it is valid.
    async fn get(&mut self, settings: &Settings) -> Range<GoTime> {
        let mut backoff = Backoff::new(PAUSE.0, PAUSE.1);
        loop {
            let mut servers = self.servers.borrow_and_update().clone();
            servers.shuffle(&mut rand::rng());
            for server in &servers {
                match self.ask(server, settings).await {
                    Ok(validity) => return validity,
                    Err(why) => {
                        log::warn!(target: "agent.client", "AutoEncrypt failed: server={} error=\"{why}\"", server.address);
                    }
                }
            }
            // After gossip has ended, the list of servers does not change any more.
            let news = async {
                if self.servers.changed().await.is_err() {
                    std::future::pending().await
                }
            };
            if servers.is_empty() {
                news.await;
            } else {
                // The next round starts after the pause or when the servers change.
                let _ = timeout(backoff.next_delay().mul_f64(rand::random_range(0.5..1.0)), news).await;
            }
        }
    }

    async fn ask(&self, server: &ServerInfo, settings: &Settings) -> Result<Range<GoTime>, RpcError> {
        let wanted = &settings.tls.auto_encrypt;
        let request = authority::request(&settings.node_name, &settings.datacenter, &wanted.dns_san, &wanted.ip_san);
        let (key, csr) = request.map_err(|error| RpcError::endpoint(error.to_string()))?;
        let args = CertificateRequest { datacenter: settings.datacenter.clone(), csr, token: self.tokens.agent() };
        let reply: SignedReply = self.pool.ask_first(server.address, "AutoEncrypt.Sign", &args).await?;
        let issued = &reply.issued_cert;
        let shown = self.security.show(&issued.cert_pem, key.into(), reply.verify_server_hostname);
        shown.map_err(|why| RpcError::endpoint(format!("the certificate that it gave cannot be used: {why}")))?;
        Ok(issued.valid_after..issued.valid_before)
    }
}

#[cfg(test)]
mod tests {
    use std::net::{IpAddr, Ipv4Addr, SocketAddr};

    use agent_rpc::{authorizer::AllowAll, tls::testing::Authority};
    use agent_server::{
        fake_consensus, leader, listener,
        server::{Server, ServerConfig},
    };
    use serde_json::json;
    use tokio::{net::TcpListener, task::JoinSet};

    use super::*;

    const HOME: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    /// A cluster of one server, with its own certificate authority.
    async fn cluster(files: &Authority, tasks: &mut JoinSet<()>) -> ServerInfo {
        let security = files
            .security("server", json!({"server": true, "verify_incoming": true, "auto_encrypt": {"allow_tls": true}}));
        let (server, _) = fake_consensus::server();
        let certificates = Some(security.clone());
        let config = fake_consensus::beside(&server, Arc::new(AllowAll));
        let server = Server::new(ServerConfig { certificates, ..config });
        let port = TcpListener::bind((HOME, 0)).await.unwrap();
        let address = port.local_addr().unwrap();
        tasks.spawn(leader::authority::run(server.clone()));
        tasks.spawn(listener::serve(port, server, agent_config::RpcLimits::default(), security));
        ServerInfo { name: "s".into(), address }
    }

    #[tokio::test]
    async fn a_client_gets_a_certificate_before_its_first_call_and_another_one_from_a_new_cluster() {
        let (files, mut tasks) = (Authority::usual(), JoinSet::new());
        let (old, new) = (cluster(&files, &mut tasks).await, cluster(&files, &mut tasks).await);
        let settings = files.settings("", json!({"verify_server_hostname": true, "auto_encrypt": {"tls": true}}));
        let security = Security::new(&settings).unwrap();
        let pool = Pool::secured(HOME, security.clone());
        let (seen, servers) = watch::channel(vec![old.clone()]);
        let tokens = Arc::new(OwnTokens::new(&settings));
        let (_reloads, settings) = watch::channel(Arc::new(settings));
        tasks.spawn(Certificate { settings, servers, pool: pool.clone(), security, tokens, lan: None }.run());
        let ping = async |address: SocketAddr| pool.call(address, "Status.Ping", &[0x80]).await;
        ping(old.address).await.expect("it waits for the certificate");
        seen.send_replace(vec![new.clone()]);
        ping(new.address).await.expect_err("the certificate is of another cluster");
        let served = async {
            while ping(new.address).await.is_err() {
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(Duration::from_secs(30), served).await.expect("it asks for another one");
    }
}
