//! `ConnectCA` and `AutoEncrypt`: the certificates of services and of client agents, and the authority that signs them.

use agent_base::{
    ca_config::{CaConfig, check_provider},
    spiffe::Subject,
};
use agent_rpc::client::HOLD_TIMEOUT;
use agent_store::{
    authority::{Request, rotation},
    state::{AuthorityChange, Store},
};
use tokio::time::timeout;

use super::{unsupported::MESH_IS_OFF, *};
use crate::support::{self, Unknown};

impl AclFilter for CaRootsReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

with_meta!(CaRootsReply);

/// Calls the methods that need an authority, if this server has one. Returns `None` for all others.
pub(super) fn dispatch(call: Call<'_>) -> Option<BoxFuture<'_, CallResult>> {
    let has_mesh = call.shared.config.mesh.enabled;
    if !has_mesh && call.shared.config.certificates.is_none() {
        return None;
    }
    Some(match call.method {
        "ConnectCA.Roots" => Box::pin(roots(call)),
        "ConnectCA.Sign" => Box::pin(sign(call)),
        "ConnectCA.ConfigurationGet" if has_mesh => Box::pin(configuration(call)),
        "ConnectCA.ConfigurationSet" if has_mesh => Box::pin(configure(call)),
        "ConnectCA.SignIntermediate" if has_mesh => {
            let why = "lictor signs no authority of another datacenter: its service mesh has only one";
            Box::pin(ready(Err(CallError::refused(why))))
        }
        _ => return None,
    })
}

/// `ConnectCA.Roots`: returns the authorities. Agents use a blocking read to notice a new one.
async fn roots(call: Call<'_>) -> CallResult {
    // Roots are public, so a token that has been deleted gets them, too.
    let mut args: DcRequest = call.decode()?;
    args.options.token.clear();
    if args.datacenter.is_empty() || args.datacenter.eq_ignore_ascii_case(&call.shared.config.datacenter) {
        with_authority(&call.shared.config.store).await?;
    }
    let query = |context: &ReadContext<'_>, _: &DcRequest| {
        let reply = known(context.state);
        Ok((reply.meta.index, reply))
    };
    Call { args: Args::UnencodedArgs(&args), ..call }.read(|_| vec![topic(Topic::Authorities)], query).await
}

/// `ConnectCA.Sign`: signs the certificate of a service, or renews that of an agent of Consul.
async fn sign(call: Call<'_>) -> CallResult {
    let args: &CertificateRequest = &call.decode()?;
    let request = &Request::read(&args.csr).map_err(CallError::refused)?;
    // The leader signs for services, so that their rate has one limit. Agents may need a certificate to find a leader.
    let freshness =
        if matches!(request.id.subject, Subject::Agent { .. }) { Freshness::Stale } else { Freshness::Default };
    let local = || async move {
        call.shared.may_read(freshness).await?;
        Ok(Reply::new(issue(call.shared, request, &args.token).await?))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

/// `AutoEncrypt.Sign`: signs an agent's first certificate.
pub(super) async fn sign_first(call: Call<'_>) -> CallResult {
    let args: &CertificateRequest = &call.decode()?;
    let (shared, own) = (call.shared, &call.shared.config.datacenter);
    let Some(security) = &shared.config.certificates else {
        return Err(CallError::refused("AutoEncrypt.AllowTLS must be enabled in order to use this endpoint"));
    };
    // Servers of another datacenter would sign a certificate that is not valid here.
    if !args.datacenter.eq_ignore_ascii_case(own) {
        let theirs = &args.datacenter;
        return Err(CallError::refused(format!("the agent's datacenter is {theirs:?}, and this server's is {own:?}")));
    }
    let request = &Request::read(&args.csr).map_err(CallError::refused)?;
    // The caller has shown no certificate, so it is not part of the cluster yet.
    if !matches!(request.id.subject, Subject::Agent { .. }) {
        return Err(CallError::refused("SPIFFE ID in CSR must be an agent's"));
    }
    let local = || async move {
        let issued_cert = issue(shared, request, &args.token).await?;
        let (manual_ca_roots, verify_server_hostname) = security.told_to_agents();
        Ok(Reply::new(SignedReply {
            issued_cert,
            connect_ca_roots: known(&shared.config.store.state()),
            manual_ca_roots: Some(manual_ca_roots),
            verify_server_hostname,
        }))
    };
    shared.answer(own, Freshness::Stale, call.method, call.args, local).await
}

/// Signs a certificate if the token has write permission for the service or the node.
async fn issue(shared: &Shared, request: &Request, token: &str) -> Result<IssuedCertificate, CallError> {
    let config = &shared.config;
    let (theirs, resource) = match &request.id.subject {
        Subject::Agent { datacenter, node } => (datacenter, Resource::Node(node)),
        Subject::Service { datacenter, name, .. } if config.mesh.enabled => (datacenter, Resource::Service(name)),
        _ => return Err(CallError::refused(MESH_IS_OFF)),
    };
    if !theirs.eq_ignore_ascii_case(&config.datacenter) {
        let why = format!("SPIFFE ID in CSR from a different datacenter: {theirs}, we are {}", config.datacenter);
        return Err(CallError::refused(why));
    }
    shared.authorizer(token)?.require(Access::Write, resource)?;
    let state = with_authority(&config.store).await?;
    let rules = state.ca_configuration().config.rules().map_err(CallError::refused)?;
    if matches!(resource, Resource::Service(_)) && !shared.signing.admits(rules.requests_per_second) {
        return Err(CallError::refused(RATE_LIMITED));
    }
    let now = GoTime::now();
    let issued = state.authorities()[0].sign(request, &config.domain, rules.leaf_lifetime, now);
    let index = shared.signing.next_index(now);
    Ok(IssuedCertificate { create_index: index, modify_index: index, ..issued.map_err(CallError::refused)? })
}

/// `ConnectCA.ConfigurationGet`. Unlike Consul's, the answer has no private key.
async fn configuration(call: Call<'_>) -> CallResult {
    let args: &DcRequest = &call.decode()?;
    let freshness = call.shared.freshness(&args.options);
    let local = || async move {
        call.shared.may_read(freshness).await?;
        call.require(&args.options.token, Access::Write, Resource::Operator)?;
        let stored = with_authority(&call.shared.config.store).await?.ca_configuration();
        Ok(Reply::new(CaConfiguration { config: stored.config.hidden(), force_without_cross_signing: true, ..stored }))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

/// `ConnectCA.ConfigurationSet`: replaces the configuration, and publishes a new root if the key changes.
async fn configure(call: Call<'_>) -> CallResult {
    let args: &CaConfigurationRequest = &call.decode()?;
    let local = || async move {
        call.require(&args.token, Access::Write, Resource::Operator)?;
        // The change is worked out from the store, which must have all that earlier leaders have committed.
        call.shared.may_read(Freshness::Consistent).await?;
        let state = call.shared.config.store.state();
        let change = changed(&state, args.config.clone().unwrap_or_default()).map_err(CallError::refused)?;
        support::mesh(&call.shared.config, Unknown::HasMesh).map_err(CallError::refused)?;
        call.shared.propose(Command::Authorities(Box::new(change))).await?;
        Ok(Reply::new(()))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

fn changed(state: &State, wanted: CaConfiguration) -> Result<AuthorityChange, String> {
    check_provider(&wanted.provider).map_err(|why| format!("could not initialize provider: {why}"))?;
    let wrong = |why| format!("error configuring provider: {why}");
    let old = state.ca_configuration().config;
    let new: CaConfig = wanted.config.respelled().with_secrets_of(&old);
    new.check().map_err(wrong)?;
    let authorities = rotation::reconfigured(state.authorities(), (&old, &new), GoTime::now()).map_err(wrong)?;
    crate::leader::authority::warn_of_key_type(&new);
    Ok(AuthorityChange { index: state.authorities_index(), config: Some(new), authorities })
}

/// Returns the state as soon as it has an authority, which the first leader creates. Agents of Consul that are refused
/// wait up to a minute before they ask again.
async fn with_authority(store: &Store) -> Result<Arc<State>, CallError> {
    let found = async {
        loop {
            let mut watch = store.watch(vec![topic(Topic::Authorities)]);
            let state = store.state();
            if !state.authorities().is_empty() {
                return state;
            }
            drop(state);
            watch.changed().await;
        }
    };
    let why = "there is no authority for certificates yet: no leader has had the mesh, or its log says why";
    timeout(HOLD_TIMEOUT, found).await.map_err(|_| CallError::refused(why))
}

/// Describes the authorities for agents.
fn known(state: &State) -> CaRootsReply {
    let all = state.authorities();
    let mut roots: Vec<CaRoot> = all.iter().enumerate().map(|(at, authority)| authority.shown(at == 0)).collect();
    let active_root_id = roots.first().map(|root| root.id.clone()).unwrap_or_default();
    roots.sort_by(|one, other| one.id.cmp(&other.id));
    CaRootsReply {
        active_root_id,
        trust_domain: all.first().map(|active| active.trust_domain()).unwrap_or_default(),
        meta: QueryMeta { index: state.authorities_index().max(1), ..QueryMeta::default() },
        roots: Some(roots),
    }
}
