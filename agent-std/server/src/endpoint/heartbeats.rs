//! The RPC service `Board`, which only Lictor's servers call on their leader (channel.md §7).

use super::*;
use crate::{
    remote::{
        catalog::{accept, live_index},
        messages::{BATCH, BatchReply, BatchRequest, LateReply},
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
        Ok(Reply::new(BatchReply { receipts, index: call.shared.view().applied_index }))
    };
    call.shared.answer("", Freshness::Default, call.method, call.args, local).await
}

pub(super) async fn late(call: Call<'_>) -> CallResult {
    let local = || async move {
        call.shared.may_read(Freshness::Default).await?;
        let state = call.shared.config.store.state();
        let checks = call.shared.with_deadlines(|all| all.late().filter_map(|name| live_index(&state, name)).collect());
        Ok(Reply::new(LateReply { checks }))
    };
    call.shared.answer("", Freshness::Default, call.method, call.args, local).await
}
