//! The RPC service `Board`, which only Lictor's servers call on their leader (channel.md §7).

use agent_base::name_case::fold;

use super::*;
use crate::{
    remote::{
        catalog::{accept, live_index},
        messages::{BATCH, BatchReply, BatchRequest, Heartbeat, LateReply, LateRequest},
    },
    server::Server,
};

/// Each heartbeat has its own token.
pub(super) async fn batch(call: Call<'_>) -> CallResult {
    let args: &BatchRequest = &*call.value()?;
    if args.heartbeats.len() > BATCH {
        return Err(CallError::refused(format!("too many heartbeats in one call: send at most {BATCH}")));
    }
    let local = || async move {
        call.shared.may_read(Freshness::Default).await?;
        let receipts = accept(&Server { shared: Arc::clone(call.shared) }, &args.heartbeats).await;
        call.shared.with_deadlines(|all| {
            for (forwarded, _) in args.heartbeats.iter().zip(&receipts).filter(|(_, it)| it.error.is_empty()) {
                let Heartbeat { node, interval, boot, .. } = &forwarded.heartbeat;
                all.note_connection(&fold(node), *interval, *boot, forwarded.connection);
            }
        });
        Ok(Reply::new(BatchReply { receipts, index: call.shared.view().applied_index }))
    };
    call.shared.answer("", Freshness::Default, call.method, call.args, local).await
}

pub(super) async fn late(call: Call<'_>) -> CallResult {
    let args: &LateRequest = &call.decode()?;
    let local = || async move {
        call.shared.may_read(Freshness::Default).await?;
        let state = call.shared.config.store.state();
        let refused = Server { shared: Arc::clone(call.shared) }.count_refused(&state, &args.refused);
        let index = |name: &str| live_index(&state, name);
        Ok(Reply::new(call.shared.with_deadlines(|all| LateReply {
            checks: all.late().filter_map(index).collect(),
            forgotten: all.forgotten().filter_map(index).collect(),
            refused,
        })))
    };
    call.shared.answer("", Freshness::Default, call.method, call.args, local).await
}
