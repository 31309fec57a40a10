//! `Internal.Silences` and `Operator.Silence`: list, create and end silences.

use agent_base::time::unix_millis;
use agent_health::Health;
use agent_store::state::history::HistoryChange;

use super::*;

pub(super) async fn list(call: Call<'_>) -> CallResult {
    let interests = |_: &DcRequest| vec![topic(Topic::History)];
    call.read(interests, |context, _| {
        let history = context.state.history();
        Ok((history.index(), SilencesReply { silences: Some(history.silences(unix_millis())), ..<_>::default() }))
    })
    .await
}

pub(super) async fn change(call: Call<'_>) -> CallResult {
    let args: &SilenceRequest = &call.decode()?;
    let local = || async move {
        call.require(&args.token, Access::Write, Resource::Operator)?;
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
    let (state, now, silence) = (call.shared.config.store.state(), unix_millis(), args.silence.clone());
    if args.ends {
        let exists = state.history().silences(now).iter().any(|known| known.has_target_of(&silence));
        let why = || format!("there is no silence of exactly {:?}", silence.target());
        return if exists { Ok(Silence { until: 0, ..silence }) } else { Err(why()) };
    }
    // An older server would forget the silence, and send the alerts when it leads.
    crate::support::feature(&call.shared.config, Feature::HISTORY)?;
    let mut is_partial = false;
    let nodes: Vec<_> = state.nodes().filter_map(|node| listing::seen(may, node, &mut is_partial)).collect();
    let mut findings = (call.shared.config.findings)();
    findings.retain(|finding| finding.node.is_empty() || may.reads(Resource::Node(&finding.node)));
    Health::new(&nodes, findings, is_partial).check_silence(&silence, now)?;
    Ok(silence)
}

/// Whether a token may read the node and the service that a silence names.
pub(super) fn sees(may: &dyn Authorizer, Silence { node, service, .. }: &Silence) -> bool {
    (node.is_empty() || may.reads(Resource::Node(node))) && (service.is_empty() || may.reads(Resource::Service(service)))
        // The reason of a silence without either is for those who see everything that it covers.
        && (!node.is_empty() || !service.is_empty() || may.reads_catalog() || may.reads(Resource::Operator))
}

impl AclFilter for SilencesReply {
    fn remove_unreadable(&mut self, may: &dyn Authorizer) {
        self.silences.iter_mut().for_each(|all| all.retain(|silence| sees(may, silence)));
    }
}

with_meta!(SilencesReply);
