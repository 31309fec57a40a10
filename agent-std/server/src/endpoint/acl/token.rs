//! Tokens.

use std::{fs, io, path::Path};

use agent_base::go_duration::format_duration;
use agent_base::text::uuid;
use agent_rpc::acl::{NOT_FOUND, has_ended};
use agent_store::{
    acl_builtin::{self, ANONYMOUS, GLOBAL_MANAGEMENT, RESERVED},
    acl_hash,
    state::AclGone,
};

use super::*;
use crate::endpoint::acl_filter::HIDDEN;

/// Minimum and maximum lifetime of a token that expires. The numbers are Consul's.
const SHORTEST: Nanos = Nanos(60_000_000_000);
const LONGEST: Nanos = Nanos(24 * 3_600_000_000_000);
/// If this file contains the reset index, a new first token can be created.
const RESET_FILE: &str = "acl-bootstrap-reset";

fn has_expired(token: &AclToken) -> bool {
    has_ended(token.expiration_time)
}

/// Returns a token as the caller may read it, and whether its secret is hidden.
fn shown(context: &ReadContext<'_>, token: &AclToken) -> (AclToken, bool) {
    let shown = context.state.acl().shown_token(token);
    let is_hidden = !context.may.allows_acl(Access::Write);
    (if is_hidden { AclToken { secret_id: HIDDEN.into(), ..shown } } else { shown }, is_hidden)
}

pub(super) async fn read(acls: AclCall<'_>) -> CallResult {
    let mut args: AclTokenReadRequest = acls.call.decode()?;
    args.datacenter = acls.tokens_of(args.datacenter);
    let by_secret = args.id_type != "accessor";
    if by_secret {
        // A caller that knows the secret may read its token. No other token is needed.
        args.options.token.clear();
    }
    let source = &acls.tokens.datacenter;
    acls.with(&args)
        .read_without_right(|context, args: &AclTokenReadRequest| {
            let acl = context.state.acl();
            let (token, redacted) = if by_secret {
                let found = acl.token(&args.token_id).filter(|token| !has_expired(token));
                (found.map(|token| acl.shown_token(token)), false)
            } else {
                if !context.may.allows_acl(Access::Read) {
                    return Err(denied());
                }
                check_id("token", &args.token_id)?;
                let found = acl.token_by_accessor(&args.token_id).filter(|token| !has_expired(token));
                found.map(|token| shown(context, token)).map_or((None, false), |(token, hidden)| (Some(token), hidden))
            };
            let reply = AclTokenReply { token, redacted, source_datacenter: source.clone(), ..<_>::default() };
            Ok((context.state.acl_stamp()[0], reply))
        })
        .await
}

pub(super) async fn batch_read(acls: AclCall<'_>) -> CallResult {
    let mut args: AclBatchRequest = acls.call.decode()?;
    args.datacenter = acls.tokens_of(args.datacenter);
    acls.with(&args)
        .read_without_right(|context, args: &AclBatchRequest| {
            let removed = !context.may.allows_acl(Access::Read);
            let ids = args.accessor_ids.iter().flatten().filter(|_| !removed);
            let found =
                ids.filter_map(|id| context.state.acl().token_by_accessor(id)).filter(|token| !has_expired(token));
            let (tokens, hidden): (Vec<_>, Vec<_>) = found.map(|token| shown(context, token)).unzip();
            let redacted = hidden.contains(&true);
            Ok((
                context.state.acl_stamp()[0],
                AclTokenBatchReply { tokens: Some(tokens), redacted, removed, ..<_>::default() },
            ))
        })
        .await
}

pub(super) async fn list(acls: AclCall<'_>) -> CallResult {
    let mut args: AclTokenListRequest = acls.call.decode()?;
    args.datacenter = acls.tokens_of(args.datacenter);
    acls.with(&args)
        .read(|context, args: &AclTokenListRequest| {
            let acl = context.state.acl();
            let has = |links: &Option<Vec<AclLink>>, id: &str| {
                id.is_empty() || links.iter().flatten().any(|link| link.id.eq_ignore_ascii_case(id))
            };
            let is_wanted = |token: &&Arc<AclToken>| {
                // If neither is set, both are included.
                (args.include_local == args.include_global || token.local == args.include_local)
                    && has(&token.policies, &args.policy)
                    && has(&token.roles, &args.role)
                    && (args.auth_method.is_empty() || token.auth_method.eq_ignore_ascii_case(&args.auth_method))
                    && !has_expired(token)
            };
            let mut tokens: Vec<_> = acl.tokens().filter(is_wanted).collect();
            tokens.sort_by_key(|token| !token.local);
            let tokens = Some(tokens.into_iter().map(|token| stub(acl.shown_token(token))).collect());
            Ok((context.state.acl_stamp()[0], AclTokensReply { tokens, ..<_>::default() }))
        })
        .await
}

fn stub(token: AclToken) -> AclTokenStub {
    AclTokenStub {
        accessor_id: token.accessor_id,
        description: token.description,
        policies: token.policies,
        roles: token.roles,
        service_identities: token.service_identities,
        node_identities: token.node_identities,
        templated_policies: token.templated_policies,
        local: token.local,
        auth_method: token.auth_method,
        expiration_time: token.expiration_time,
        create_time: token.create_time,
        hash: token.hash,
        create_index: token.create_index,
        modify_index: token.modify_index,
        legacy: !token.rules.is_empty(),
    }
}

pub(super) async fn set(acls: AclCall<'_>) -> CallResult {
    let mut args: AclTokenRequest = acls.call.decode()?;
    if !args.acl_token.local {
        args.datacenter.clone_from(&acls.tokens.primary);
    } else if !acls.is_elsewhere(&args.datacenter) && !acls.tokens.has_tokens() {
        return Err(CallError::refused("Local tokens are disabled"));
    }
    acls.change(&args, |state| put(acls.supported(checked(args.acl_token.clone(), args.create, None, state.acl())?)?))
        .await
}

/// Returns the change that stores a token. The reply is the token as it was stored.
pub(super) fn put(token: AclToken) -> Result<(AclChange, impl FnOnce(&State) -> AclToken + Send), CallError> {
    let secret = token.secret_id.clone();
    let stored = move |state: &State| {
        let acl = state.acl();
        acl.token(&secret).map(|token| acl.shown_token(token)).unwrap_or_default()
    };
    Ok((AclChange { tokens: vec![token], ..<_>::default() }, stored))
}

/// Checks a token and returns it as it will be stored. `method` is the auth method if the token comes from a login.
pub(super) fn checked(
    mut token: AclToken,
    create: bool,
    method: Option<&AclAuthMethod>,
    acl: &AclTables,
) -> Result<AclToken, CallError> {
    let refuse = |text: String| Err(CallError::refused(text));
    // Go's clients send the zero time if no time is set.
    token.expiration_time.take_if(|at| *at == GoTime::default());
    if !token.accessor_id.is_empty() {
        check_id("token", &token.accessor_id)
            .map_err(|why| CallError::refused(format!("Failed acl token lookup by accessor: {why}")))?;
    }
    let known = acl.token_by_accessor(&token.accessor_id).filter(|token| !has_expired(token));
    if token.accessor_id.is_empty() || create {
        // Accessor IDs are no secrets, so no token may have the accessor ID of another one as its secret.
        let is_used = |id: &str| acl.token(id).is_some() || acl.token_by_accessor(id).is_some();
        for (name, id) in [("AccessorID", &token.accessor_id), ("SecretID", &token.secret_id)] {
            if is_used(id) {
                return refuse(format!("Invalid Token: {name} is already in use"));
            }
        }
        for (name, id) in [("AccessorID", &mut token.accessor_id), ("SecretID", &mut token.secret_id)] {
            if id.is_empty() {
                *id = uuid();
            } else if !is_uuid(id) {
                return refuse(format!("Invalid Token: {name} is not a valid UUID"));
            } else if id.starts_with(RESERVED) {
                return refuse(format!("Invalid Token: UUIDs with the prefix {RESERVED:?} are reserved"));
            }
        }
        if token.auth_method != method.map_or("", |method| &method.name) {
            return refuse("AuthMethod field is disallowed outside of Login".into());
        }
        token.create_time = GoTime::now();
        limit(&mut token)?;
    } else {
        if !is_uuid(&token.accessor_id) {
            return refuse(
                "Failed acl token lookup by accessor: failed acl token lookup: index error: UUID must be 36 \
                           characters"
                    .into(),
            );
        }
        let id = token.accessor_id.clone();
        let Some(known) = known else { return refuse(format!("Cannot find token {id:?}")) };
        if token.secret_id.is_empty() {
            token.secret_id.clone_from(&known.secret_id);
        } else if token.secret_id != known.secret_id {
            return refuse("Changing a tokens SecretID is not permitted".into());
        }
        if token.local != known.local {
            return refuse(format!("cannot toggle local mode of {id}"));
        }
        if token.auth_method.is_empty() {
            token.auth_method.clone_from(&known.auth_method);
        } else if token.auth_method != known.auth_method {
            return refuse(format!("Cannot change AuthMethod of {id}"));
        }
        let is_later = token.expiration_time.is_some() && token.expiration_time != known.expiration_time;
        if token.expiration_ttl != Nanos(0) || is_later {
            return refuse(format!("Cannot change expiration time of {id}"));
        }
        (token.expiration_time, token.create_time) = (known.expiration_time, known.create_time);
    }
    link("policy", &mut token.policies, &acl.policies)?;
    link("role", &mut token.roles, &acl.roles)?;
    identify("token", token.local, &mut token.service_identities, &mut token.node_identities)?;
    check_templates(&mut token.templated_policies)?;
    for (field, value) in [("Rules", &token.rules), ("Type", &token.kind)] {
        if !value.is_empty() {
            return refuse(format!("{field} cannot be specified for this token"));
        }
    }
    token.hash = acl_hash::token(&token);
    Ok(token)
}

/// Checks the lifetime of a new token, and replaces its TTL by an expiration time.
fn limit(token: &mut AclToken) -> Result<(), CallError> {
    let refuse = |text: String| Err(CallError::refused(text));
    let ttl = std::mem::take(&mut token.expiration_ttl);
    if ttl.0 < 0 {
        return refuse(format!("Token Expiration TTL '{}' should be > 0", format_duration(ttl)));
    }
    if ttl.0 > 0 && token.expiration_time.is_some() {
        return refuse("Token Expiration TTL and Expiration Time cannot both be set".into());
    }
    if ttl.0 > 0 {
        token.expiration_time = Some(token.create_time.plus(ttl));
    }
    let Some(life) = token.expiration_time.map(|at| at.since(token.create_time)) else { return Ok(()) };
    if life.0 < 0 {
        return refuse("ExpirationTime cannot be before CreateTime".into());
    }
    let (bound, limit) = if life > LONGEST { ("more", LONGEST) } else { ("less", SHORTEST) };
    if life > LONGEST || life < SHORTEST {
        let (limit, was) = (format_duration(limit), format_duration(life));
        return refuse(format!("ExpirationTime cannot be {bound} than {limit} in the future (was {was})"));
    }
    Ok(())
}

pub(super) async fn clone(acls: AclCall<'_>) -> CallResult {
    let mut args: AclTokenRequest = acls.call.decode()?;
    let wanted = args.acl_token.clone();
    args.datacenter = acls.home_of(args.datacenter, |acl| acl.token_by_accessor(&wanted.accessor_id));
    acls.change(&args, |state| {
        let known = state.acl().token_by_accessor(&wanted.accessor_id).filter(|token| !has_expired(token));
        let known = known.ok_or_else(|| CallError::refused(NOT_FOUND))?;
        if !known.auth_method.is_empty() {
            return Err(CallError::refused("Cannot clone a token created from an auth method"));
        }
        if !known.rules.is_empty() {
            return Err(CallError::refused("Cannot clone a legacy ACL with this endpoint"));
        }
        let known = state.acl().shown_token(known);
        let description = if wanted.description.is_empty() { &known.description } else { &wanted.description };
        let clone = AclToken {
            description: description.clone(),
            policies: known.policies,
            roles: known.roles,
            service_identities: known.service_identities,
            node_identities: known.node_identities,
            templated_policies: known.templated_policies,
            local: known.local,
            expiration_time: known.expiration_time,
            ..AclToken::default()
        };
        put(acls.supported(checked(clone, true, None, state.acl())?)?)
    })
    .await
}

pub(super) async fn delete(acls: AclCall<'_>) -> CallResult {
    let mut args: AclDeleteRequest = acls.call.decode()?;
    args.datacenter = acls.home_of(args.datacenter, |acl| acl.token_by_accessor(&args.token_id));
    acls.change(&args, |state| {
        let id = &args.token_id;
        let known = state.acl().token_by_accessor(id);
        let why = match () {
            () if !is_uuid(id) => "Accessor ID is missing or an invalid UUID",
            () if id == ANONYMOUS => "Delete operation not permitted on the anonymous token",
            () if known.is_some_and(|known| known.secret_id == args.token) => {
                "Deletion of the request's authorization token is not permitted"
            }
            () => "",
        };
        if !why.is_empty() {
            return Err(CallError::refused(why));
        }
        let accessor = known.map_or(String::new(), |token| token.accessor_id.clone());
        let tokens = known.iter().map(|token| token.accessor_id.clone()).collect();
        let gone = AclGone { tokens, ..<_>::default() };
        Ok((AclChange { gone, ..<_>::default() }, |_: &State| accessor))
    })
    .await
}

/// Creates the first token with all rights. Only the first caller gets one. To create another one, an operator has to
/// write a file to the leader's disk.
pub(super) async fn bootstrap(acls: AclCall<'_>) -> CallResult {
    let args: AclBootstrapRequest = acls.call.decode()?;
    if !acls.is_elsewhere(&args.datacenter) && !acls.tokens.is_primary() {
        return Err(CallError::refused("ACL support disabled"));
    }
    let file = acls.tokens.data_dir.as_ref().map(|dir| dir.join(RESET_FILE));
    let answer = acls
        .carry_out(&args.datacenter, |state| {
            let bootstrap = Some(file.as_deref().map_or(0, reset_index));
            let secret = first_secret(&args.bootstrap_secret, state, bootstrap == Some(state.bootstrap_index()))?;
            let (change, token) = put(acl_builtin::manager("Bootstrap Token (Global Management)", secret))?;
            // A new leader may not have created the policy yet.
            let is_missing = state.acl().policies.get(GLOBAL_MANAGEMENT).is_none();
            let policies = is_missing.then(acl_builtin::global_management).into_iter().collect();
            Ok((AclChange { bootstrap, policies, ..change }, token))
        })
        .await?;
    // The reset index is used up now. So delete the file, if it is on this server.
    if let Some(Err(error)) = file.map(fs::remove_file)
        && error.kind() != io::ErrorKind::NotFound
    {
        log::error!("{RESET_FILE} cannot be deleted: {error}; it has been used, delete it");
    }
    Ok(answer)
}

/// Checks the secret that was `given` for the first token, or chooses one. Anybody can send this request. So unless the
/// bootstrap `is_open`, the answer does not depend on whether a token has this secret.
fn first_secret(given: &str, state: &State, is_open: bool) -> Result<String, CallError> {
    let acl = state.acl();
    let why = match () {
        () if given.is_empty() => return Ok(uuid()),
        () if !is_uuid(given) => "is not a valid UUID",
        () if given.starts_with(RESERVED) => "has a reserved prefix",
        () if is_open && acl.token(given).or(acl.token_by_accessor(given)).is_some() => "is already in use",
        () => return Ok(given.to_owned()),
    };
    Err(CallError::refused(format!("Invalid Token: BootstrapSecret {why}")))
}

/// Returns the index that an operator has written into the file. 0 if there is none.
fn reset_index(file: &Path) -> u64 {
    let text = match fs::read_to_string(file) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return 0,
        Err(error) => {
            log::error!("{} cannot be read: {error}", file.display());
            return 0;
        }
    };
    text.trim().parse().unwrap_or_else(|_| {
        log::error!("{} must hold nothing but the reset index, a number", file.display());
        0
    })
}
