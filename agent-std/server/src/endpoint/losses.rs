//! `Catalog.EndLoss`: retires a service that is lost, for an agent that was asked to deregister it and does not have it.

use super::*;

/// `ServiceID` may also be the name of the service. With `Node`, only a loss of that node counts. The reply is the name of the
/// service, or empty if the token sees no such loss.
pub(super) async fn end(call: Call<'_>) -> CallResult {
    let args: &DeregisterRequest = &call.decode()?;
    let local = || async move {
        let may = call.shared.authorizer(&args.token)?;
        call.shared.may_read(Freshness::Default).await?;
        let Some((node, service)) = find(&call.shared.config.store.state(), &*may, args) else {
            return Ok(Reply::new(String::new()));
        };
        call.require(&args.token, Access::Write, Resource::Service(&service))?;
        let reason = RemovalReason::Requested;
        let request = DeregisterRequest { node, service_id: service.clone(), reason, ..DeregisterRequest::default() };
        call.shared.propose(Command::Deregister(request)).await?;
        Ok(Reply::new(service))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// Returns the node and the name of the lost service.
fn find(state: &State, may: &dyn Authorizer, args: &DeregisterRequest) -> Option<(String, String)> {
    let loss = state.history().loss_by_id(&args.service_id)?;
    let is_meant = args.node.is_empty() || name_case::same(&args.node, &loss.node);
    // An instance that is registered again belongs to its agent. So does another service that has this name as its ID.
    let is_in_use = state.instances(&loss.service).1.next().is_some()
        || state.node(&loss.node).is_some_and(|entry| entry.services.contains(loss.service.as_str()));
    let is_found = is_meant && !is_in_use && may.reads(Resource::Service(&loss.service));
    is_found.then(|| (loss.node.clone(), loss.service.clone()))
}
