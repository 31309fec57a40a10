//! `PUT /v1/agent/service/move/ID`: makes a watched host of a service that this agent has stored. Only the agent has the
//! definition of its check.

use agent_base::watched::{CheckedBy, Report};
use agent_config::{
    definition::{CheckKind, NETWORK_TIMEOUT, Service},
    secret::Secret,
};

use super::{
    Api, ApiRequest, HttpError, Reply, checked_by,
    placement::{ALREADY_WATCHED, Stays},
    register::{FORM_CHECK, Registration},
};
use crate::http::v1::{Resource, Result, named, rights::may_write};

/// A service that stays is no error. The report says why it does.
pub(in crate::http::v1) async fn move_to_servers(api: &Api, ask: &ApiRequest) -> Result {
    let id = named(ask, "Missing service ID")?;
    let wish = checked_by(ask)?.unwrap_or_default();
    if wish == CheckedBy::Agent {
        return Err(HttpError::bad("A service only moves to the servers"));
    }
    if api.options.blocks("/v1/agent/service/register") {
        return Err(HttpError::new(403, "http_config.block_endpoints forbids registering services"));
    }
    let may = api.authorizer(ask).await?;
    let known = api.local.service(id.to_owned()).await;
    let known = known.ok_or_else(|| HttpError::new(404, format!("This agent has no service with the ID {id}")))?;
    may_write(&*may, Resource::Service(&known.service))?;

    let stays = |why: &str| Ok(Reply::json(&Report { notes: vec![format!("{why}.")], ..Report::default() }));
    let Some(mut service) = api.local.stored_service(id).await? else {
        return stays("a config file defines it, or the agent stores nothing");
    };
    if wish == CheckedBy::Auto && !may_be_from_flags_or_form(&service) {
        return stays("neither the form nor the flags of 0.3.0 can have made its check");
    }
    // The servers need no token to write results.
    service.token = Secret::default();
    let mut registration = Registration::new(api, ask, service, wish).await?;
    registration.is_move = true;
    if registration.service.address.is_empty() {
        return match registration.other_target().await {
            Some(target) => stays(&format!(
                "it has no -address. With its ID and -checked-by=servers, it moves, and DNS returns {target}"
            )),
            None => stays("it runs on this machine"),
        };
    }
    match registration.try_on_servers().await {
        Ok(accepted) => match registration.give_to_servers(accepted).await {
            Ok(report) => Ok(Reply::json(&report)),
            Err(_) if registration.finds_new_host().await => stays(ALREADY_WATCHED),
            Err(error) => Err(error),
        },
        Err(Stays::Reason(why)) => stays(&why),
        Err(Stays::Call(error)) => Err(error.into()),
    }
}

/// Agents do not store how a service was registered. But the flags of 0.3.0 could not set much of a check.
fn may_be_from_flags_or_form(service: &Service) -> bool {
    let [check] = &service.checks[..] else { return false };
    let has_defaults = match check.kind {
        CheckKind::Tcp { timeout, .. } => timeout == NETWORK_TIMEOUT,
        CheckKind::Http { timeout, tls_skip_verify, .. } => timeout == NETWORK_TIMEOUT && !tls_skip_verify,
        _ => false,
    };
    let has_default_names =
        check.id == format!("service:{}", service.id) && check.name == format!("Service '{}' check", service.name);
    check.id.starts_with(FORM_CHECK) || has_defaults && has_default_names
}
