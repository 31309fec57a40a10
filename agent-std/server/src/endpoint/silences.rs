//! `Internal.Silences` and `Operator.Silence`: list, create and end silences.

use agent_base::{name_case::same, time::unix_millis};
use agent_health::{
    Health, Silences,
    silences::{is_about_node, names_a_check, names_this_check},
};
use agent_store::state::history::{HistoryChange, Scope};

use super::*;

pub(super) async fn list(call: Call<'_>) -> CallResult {
    let interests = |_: &DcRequest| vec![topic(Topic::History)];
    call.read(interests, |context, _| {
        let history = context.state.history();
        let mut silences = history.silences(unix_millis());
        silences.retain(|silence| sees(context.may, context.state, silence));
        Ok((history.index(), SilencesReply { silences: Some(silences), ..<_>::default() }))
    })
    .await
}

pub(super) async fn change(call: Call<'_>) -> CallResult {
    let args: &SilenceRequest = &call.decode()?;
    let local = || async move {
        call.require(&args.token, Access::Write, Resource::OnCall)?;
        call.shared.may_read(Freshness::Default).await?;
        let silence = match checked(&call, args, &*call.shared.authorizer(&args.token)?) {
            Ok(silence) => Some(silence),
            Err(why) => return Ok(Reply::new(why)),
        };
        call.shared.propose(Command::History(Box::new(HistoryChange { silence, ..<_>::default() }))).await?;
        Ok(Reply::new(String::new()))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// Returns the silence to store, or why the request is invalid.
fn checked(call: &Call<'_>, args: &SilenceRequest, may: &dyn Authorizer) -> Result<Silence, String> {
    let state = call.shared.config.store.state();
    let now = unix_millis();
    let mut stored = state.history().silences(now);
    if args.ends {
        let found = Silences::new(stored).find(&args.silence).map(|known| Silence { until: 0, ..known.clone() });
        return found.ok_or_else(|| format!("there is no silence of exactly {:?}", args.silence.target()));
    }
    // An older server would forget the silence, and send the alerts when it leads.
    crate::support::feature(&call.shared.config, Feature::HISTORY)?;
    if args.silence.site().is_some() {
        crate::support::feature(&call.shared.config, Feature::SITES)?;
    }
    let mut is_partial = false;
    let nodes: Vec<_> = state.nodes().filter_map(|node| listing::seen(may, node, &mut is_partial)).collect();
    let mut findings = call.shared.findings(now);
    findings.retain(|finding| finding.node.is_empty() || may.reads(Resource::Node(&finding.node)));
    stored.retain(|silence| sees(may, &state, silence));
    let health = Health::new(&nodes, findings, is_partial).with_silences(Silences::new(stored));
    health.accept_silence(args.silence.clone(), now, |silence| is_of_removed_service(may, &state, silence))
}

/// Whether a silence is about a service with an open entry in the history, as one has that was removed. The node and the
/// check, if it names them, must have had a problem of that service.
fn is_of_removed_service(may: &dyn Authorizer, state: &State, silence: &Silence) -> bool {
    let Silence { node, service, problem, .. } = silence;
    let history = state.history();
    let is_open = history.record(Scope::Service, service).is_some_and(|record| !record.open.is_empty());
    if !is_open || !may.reads(Resource::Service(service)) {
        return false;
    }
    if node.is_empty() && problem.is_empty() {
        return true;
    }
    let is_named = |name: &str| is_about_node(silence, name, state.node(name).map_or("", NodeEntry::site));
    // The node has no entry if no server has heard that the check fails.
    if let Some(loss) = history.loss(service)
        && is_named(&loss.node)
        && may.reads(Resource::Node(&loss.node))
        && (problem.is_empty() || names_this_check(silence, &loss.check, &loss.name))
    {
        return true;
    }
    let nodes = history.records().filter(|it| it.scope == Scope::Node && is_named(&it.name));
    let mut entries = nodes.filter(|it| may.reads(Resource::Node(&it.name))).flat_map(|record| record.entries());
    entries.any(|it| same(it.service, service) && (problem.is_empty() || names_this_check(silence, it.check, it.name)))
}

/// Whether a token may read the node, the service and the check that a silence names.
pub(super) fn sees(may: &dyn Authorizer, state: &State, silence: &Silence) -> bool {
    let Silence { node, service, .. } = silence;
    if let Some(site) = silence.site() {
        // As below, its reason is for those who see everything that it covers.
        let reads_site = may.reads_catalog() || may.reads(Resource::Operator);
        let is_elsewhere = may.site().is_some_and(|own| !same(own, site));
        return reads_site && !is_elsewhere && (service.is_empty() || may.reads(Resource::Service(service)));
    }
    let reads_node = node.is_empty() || may.reads(Resource::Node(node));
    if !service.is_empty() {
        return reads_node && may.reads(Resource::Service(service));
    }
    if node.is_empty() {
        // The reason of a silence without either is for those who see everything that it covers.
        return may.reads_catalog() || may.reads(Resource::Operator);
    }
    reads_node && (may.allows_all() || !names_a_check(silence) || sees_check(may, state, silence))
}

/// The check may belong to a hidden service, also if it has been removed.
fn sees_check(may: &dyn Authorizer, state: &State, silence: &Silence) -> bool {
    let seen = state.node(&silence.node).and_then(|node| listing::seen(may, node, &mut false));
    let is_seen = seen.is_some_and(|node| node.checks.iter().any(|it| names_this_check(silence, it.id(), it.name())));
    is_seen || may.reads_catalog()
}

/// The reply only contains what the caller may read, so there is nothing to remove.
impl AclFilter for SilencesReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

with_meta!(SilencesReply);
