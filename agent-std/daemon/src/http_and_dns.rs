//! Starts the servers for HTTP, HTTPS and DNS, through which users and programs reach the agent.

use std::sync::Arc;

use agent_api::{
    dns,
    http::{self, Api, Listener},
    telemetry,
};
use agent_base::{logging::Audit, model::QuerySource, product::Product};
use agent_config::{Listen, Settings};
use agent_health::Announced;
use agent_rpc::{
    Rpc,
    acl::agent::{AgentResolver, AgentTokens},
    authorizer::Resolver,
    tls::Security,
};
use tokio::{sync::watch, task::JoinSet};

use super::{
    StartError, activated_sockets, local::Local, ports::WebPorts, server::Running, wan_addresses::WanAddresses,
};
use crate::{
    announcer::Announcer,
    driver::{AgentKind, Handle},
    lan_ports, proxy, watches,
};

/// What the servers need.
pub(super) struct ApiParts<'a> {
    pub config: &'a Arc<Settings>,
    pub node_id: &'a str,
    pub product: Product,
    pub handle: &'a Handle<AgentKind>,
    pub rpc: Rpc,
    pub local: &'a Arc<Local>,
    /// The server, if this agent is one.
    pub running: Option<&'a Arc<Running>>,
    pub security: &'a Security,
}

struct DnsPorts {
    open: Vec<dns::Server>,
    /// Set if `lictor.lan_dns_port` could not be opened.
    lan_problem: Option<Announced>,
}

impl ApiParts<'_> {
    /// Starts the servers, and everything that uses the HTTP API within the agent. The DNS ports close when the
    /// returned value is dropped.
    ///
    /// # Errors
    /// The audit log or a DNS port cannot be opened.
    pub fn serve(self, ports: WebPorts, tasks: &mut JoinSet<()>) -> Result<Vec<dns::Server>, StartError> {
        let WebPorts { http, https, dns } = ports;
        let ApiParts { config, local, .. } = self;
        let rpc = match config.translate_wan_addrs {
            true => Rpc::new(WanAddresses { rpc: self.rpc.clone(), own: config.datacenter.clone() }),
            false => self.rpc.clone(),
        };
        let api = Api {
            rpc: rpc.clone(),
            local: local.clone(),
            settings: config.clone(),
            node_id: self.node_id.into(),
            cache: http::Cache::default(),
            peer: None,
            options: Arc::new(http::Options::new(local.settings())),
        };
        tasks.spawn(telemetry::run(local.settings(), api.clone()));
        tasks.spawn(watches::run(local.settings(), api.clone()));
        let gate = self.gate();
        let mut options = http::Options::new(local.settings());
        if let Some(gate) = &gate {
            options = options.with_acls(gate.clone());
        }
        if let Some(audit) = self.audit(tasks)? {
            options = options.with_audit(audit);
        }
        let api = Api { options: Arc::new(options), ..api };
        if gate.is_some() && config.acl.default_policy == agent_config::AclDefault::Allow {
            tasks.spawn(watches::would_refuse::run(local.settings(), api.clone()));
        }
        if config.lictor.proxies {
            tasks.spawn(proxy::in_agent::run(api.clone(), local.clone()));
        }
        self.serve_web(http, https, &api, tasks);
        let ui_problem = lan_ports::serve_ui(&api, self.security, tasks).err();
        let DnsPorts { open, lan_problem } = self.serve_dns(dns, rpc, gate, tasks)?;
        let announcer = Announcer::new(self.handle);
        tasks.spawn(async move { _ = announcer.set(ui_problem.into_iter().chain(lan_problem)).await });
        Ok(open)
    }

    fn serve_web(&self, http: Vec<Listener>, https: Vec<Listener>, api: &Api, tasks: &mut JoinSet<()>) {
        let addresses = self.config.http.iter().map(|address| ("HTTP", address));
        for (what, address) in addresses.chain(self.config.tls.listen.iter().map(|address| ("HTTPS", address))) {
            let network = if matches!(address, Listen::Tcp(_)) { "tcp" } else { "unix" };
            log::info!("Started {what} server: address={address} network={network}");
        }
        for listener in https {
            let (api, security) = (api.clone(), self.security.clone());
            tasks.spawn(async move {
                if let Err(error) = http::serve_secured(listener, security, api).await {
                    log::error!("https: {error}");
                }
            });
        }
        for listener in http {
            let api = api.clone();
            tasks.spawn(async move {
                if let Err(error) = http::serve(listener, api).await {
                    log::error!("http: {error}");
                }
            });
        }
    }

    fn serve_dns(
        &self,
        activated: dns::Sockets,
        rpc: Rpc,
        gate: Option<Arc<dyn Resolver>>,
        tasks: &mut JoinSet<()>,
    ) -> Result<DnsPorts, StartError> {
        let ApiParts { config, local, .. } = self;
        let own = local.own.clone();
        let token: dns::CurrentToken = Arc::new(move || own.dns());
        let look_ups = dns::RpcSource::new(rpc, look_ups(config)).with_token(token.clone());
        let ports = if config.server {
            open_dns(config, activated, local.dns_settings(), look_ups, tasks)?
        } else {
            let handle = self.handle.clone();
            let mut source =
                crate::serve_stale::ServeStaleSource::new(look_ups, handle, &config.datacenter, &config.node_name);
            if let Some(gate) = gate {
                source = source.guarded_by(gate, token);
            }
            open_dns(config, activated, local.dns_settings(), source, tasks)?
        };
        for address in &config.dns {
            for network in ["udp", "tcp"] {
                log::info!("Started DNS server: address={address} network={network}");
            }
        }
        Ok(ports)
    }

    /// Returns the resolver for the permissions of tokens on this agent, or `None` if ACLs are disabled.
    fn gate(&self) -> Option<Arc<dyn Resolver>> {
        let ApiParts { config, local, .. } = self;
        let others: Arc<dyn Resolver> = match self.running {
            _ if !config.acl.enabled => return None,
            Some(running) => running.resolver(),
            None => Arc::new(AgentTokens::new(config, local.rpc.clone())),
        };
        Some(Arc::new(AgentResolver::new(config, local.own.clone(), others)))
    }

    /// Opens the audit log. After a reload, the log continues in a new file at the same path.
    fn audit(&self, tasks: &mut JoinSet<()>) -> Result<Option<Arc<Audit>>, StartError> {
        let Some(file) = &self.config.logging.audit else { return Ok(None) };
        let audit = Arc::new(Audit::open(file, self.product).map_err(StartError::Setting)?);
        let (mut settings, open) = (self.local.settings(), audit.clone());
        tasks.spawn(async move {
            while settings.changed().await.is_ok() {
                open.reopen();
            }
        });
        Ok(Some(audit))
    }
}

/// Opens the DNS ports that systemd has not `activated`, and answers on both. They close when the returned value is
/// dropped.
fn open_dns(
    config: &Settings,
    activated: dns::Sockets,
    settings: watch::Receiver<Arc<dns::Settings>>,
    source: impl dns::Source,
    tasks: &mut JoinSet<()>,
) -> Result<DnsPorts, StartError> {
    let source = Arc::new(source);
    let workers = if config.server { std::thread::available_parallelism().map_or(1, |cores| cores.get()) } else { 1 };
    let mut ports = Vec::new();
    for address in config.dns.iter().filter(|address| !activated_sockets::has(&activated.tcp, **address)) {
        let opened = dns::Server::open(address.ip(), address.port(), workers, source.clone(), settings.clone());
        let error = |source| StartError::Listen { what: "DNS", address: address.to_string(), source };
        ports.push(opened.map_err(error)?);
    }
    if !(activated.udp.is_empty() && activated.tcp.is_empty()) {
        let opened = dns::Server::on(activated, source.clone(), settings.clone());
        let error = |source| StartError::Listen { what: "DNS", address: "systemd's socket".to_owned(), source };
        ports.push(opened.map_err(error)?);
    }
    let lan_problem = lan_ports::serve_dns(config, settings, source, tasks).map(|port| ports.extend(port)).err();
    Ok(DnsPorts { open: ports, lan_problem })
}

fn look_ups(config: &Settings) -> dns::LookupOptions {
    let defaults = dns::LookupOptions::new(&config.datacenter);
    dns::LookupOptions {
        agent: QuerySource { node: config.node_name.clone(), ..defaults.agent },
        allow_stale: config.dns_config.allow_stale,
        max_stale: config.dns_config.max_stale,
        ..defaults
    }
}
