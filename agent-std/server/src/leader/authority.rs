//! The certificate authority (CA). The leader creates it, and replaces its root when the time has come.

use std::time::Duration;

use agent_base::{ca_config::CaConfig, model::GoTime, text::uuid};
use agent_rpc::RpcError;
use agent_store::{
    authority::{Authority, rotation},
    state::{AuthorityChange, Interest, State, Topic, command::Command},
};
use rustls_pki_types::CertificateDer;
use tokio::time::{Instant, sleep};

use super::RETRY_INTERVAL;
use crate::{
    server::Server,
    support::{self, Unknown},
};

/// Interval between looks at the clock. Timers stand still while a machine sleeps, so none waits for the moment itself.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// If the wall clock and the monotonic one differ by more than this, the wall clock has been set.
const CLOCK_JUMP: Duration = Duration::from_secs(60);
/// The same while a new root waits to sign.
const ACTIVATION_INTERVAL: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);
/// So long before the end of the root, the leader warns once a day.
const WARNING_TIME: Duration = DAY.saturating_mul(30);

/// Measures for how long neither the authorities have changed nor the wall clock has jumped.
struct Steady {
    index: u64,
    since: Instant,
    /// Both clocks at the last measurement.
    last: (Instant, GoTime),
}

impl Steady {
    fn new(index: u64) -> Self {
        Steady { index, since: Instant::now(), last: (Instant::now(), GoTime::now()) }
    }

    /// `index` is that of the authorities.
    fn time(&mut self, index: u64, now: GoTime) -> Duration {
        let expected = self.last.1.plus(self.last.0.elapsed().into());
        let jump = now.max(expected).since(now.min(expected)).duration();
        if index != self.index || jump > CLOCK_JUMP {
            *self = Steady::new(index);
        }
        self.last = (Instant::now(), now);
        self.since.elapsed()
    }
}

/// Runs until the future is dropped.
pub async fn run(server: Server) {
    tokio::join!(keep(&server), trust(&server));
}

/// Looks after the authority while this server is the leader.
async fn keep(server: &Server) {
    let (mut warned, mut steady) = (None::<Instant>, Steady::new(0));
    loop {
        let view = server.consensus().view();
        let mut watch = server.store().watch(vec![Interest::Topic(Topic::Authorities)]);
        if view.is_leader
            && let Err(error) = look_after(server, &mut steady).await
        {
            agent_base::log_seldom!(warn, "the certificate authority cannot be created or changed: {error}");
            sleep(RETRY_INTERVAL).await;
            continue;
        }
        let known = server.store().state().authorities().clone();
        if let Some(active) = known.first().filter(|active| active.ends < GoTime::now().plus(WARNING_TIME.into()))
            && view.is_leader
            && warned.is_none_or(|last| last.elapsed() > DAY)
        {
            warned = Some(Instant::now());
            log::warn!("the root certificate of the service mesh ends at {}: set a new one", active.ends);
        }
        let waits = view.is_leader && known.iter().any(|authority| authority.published.is_some());
        tokio::select! {
            () = server.consensus().leadership_change(&view) => {}
            () = watch.changed() => {}
            () = sleep(if waits { ACTIVATION_INTERVAL } else { CHECK_INTERVAL }), if view.is_leader => {}
        }
    }
}

async fn look_after(server: &Server, steady: &mut Steady) -> Result<(), RpcError> {
    let first = &server.shared.config.mesh.ca_config;
    if next(&server.store().state(), first, steady).is_ok_and(|command| command.is_none()) {
        return Ok(());
    }
    // After the barrier, the store contains what earlier leaders committed.
    let barrier = server.consensus().read_barrier().await;
    barrier.map_err(|error| RpcError::endpoint(error.to_string()))?;
    let before = server.store().state();
    let Some(command) = next(&before, first, steady).map_err(RpcError::Endpoint)? else { return Ok(()) };
    if matches!(&command, Command::Authorities(change) if change.config.is_some()) {
        let waits = |why| RpcError::Endpoint(format!("connect.ca_config waits, because {why}"));
        support::mesh(&server.shared.config, Unknown::Waits).map_err(waits)?;
    }
    server.propose(command).await?;
    let after = server.store().state();
    if !before.has_ca_configuration() && after.has_ca_configuration() {
        warn_of_key_type(first);
    }
    let signs =
        |state: &State| state.authorities().first().map(|active| (active.trust_domain(), active.shown(true).id));
    if let Some((domain, id)) = signs(&after).filter(|now| Some(now) != signs(&before).as_ref()) {
        log::info!("a new root signs certificates: trust_domain={domain} id={id}");
    }
    Ok(())
}

/// Returns the command that is due, if there is one. `first` is `connect.ca_config` of this server's settings, which
/// applies unless the cluster has a configuration.
fn next(state: &State, first: &CaConfig, steady: &mut Steady) -> Result<Option<Command>, String> {
    let (known, stored, now) = (state.authorities(), state.ca_configuration().config, GoTime::now());
    let change = |config, authorities| {
        Command::Authorities(Box::new(AuthorityChange { index: state.authorities_index(), config, authorities }))
    };
    if !state.has_ca_configuration() && !first.is_empty() {
        let authorities = rotation::reconfigured(known, (&stored, first), now);
        let authorities = authorities.map_err(|why| format!("connect.ca_config: {why}"))?;
        return Ok(Some(change(Some(first.clone().with_defaults()), authorities)));
    }
    if known.is_empty() {
        // Earlier versions know this command, so they go on while the servers are upgraded one after the other.
        return Ok(Some(Command::Authority(Box::new(Authority::new(uuid(), now)?))));
    }
    let aged = rotation::aged(known, &stored, now, steady.time(state.authorities_index(), now))?;
    Ok(aged.map(|authorities| change(None, authorities)))
}

/// Says so if the configuration asks for a key that the servers cannot create.
pub(crate) fn warn_of_key_type(config: &CaConfig) {
    if config.private_key().is_empty() && config.rules().is_ok_and(|rules| rules.wants_other_key) {
        log::warn!(
            "PrivateKeyType and PrivateKeyBits of the certificate authority have no effect: servers create keys on the \
             curve P-256. Give another key as PrivateKey"
        );
    }
}

/// With `auto_encrypt.allow_tls`, makes this server accept certificates of the authorities in the store, now and after
/// every change.
async fn trust(server: &Server) {
    let Some(security) = &server.shared.config.certificates else { return };
    loop {
        let mut watch = server.store().watch(vec![Interest::Topic(Topic::Authorities)]);
        let state = server.store().state();
        let certificates = state.authorities().iter().map(|known| CertificateDer::from(known.certificate.0.clone()));
        if let Err(why) = security.trust(certificates.collect()) {
            log::error!("certificates of agents are not accepted: {why}");
        }
        drop(state);
        watch.changed().await;
    }
}
