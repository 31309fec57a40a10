//! Tokens that only the primary datacenter knows. This server asks for such a token before it carries out the first
//! call that uses it.

use std::{sync::Arc, time::Duration};

use agent_base::{
    BoxFuture, log_seldom,
    model::{
        AclBatchRequest, AclLink, AclPolicyBatchReply, AclRolesReply, AclToken, AclTokenReadRequest, AclTokenReply,
        QueryOptions,
    },
    msgpack,
};
use agent_rpc::{
    RpcError,
    acl::{NOT_FOUND, has_ended},
    authorizer::{Authorizer, Resolver, Tokens},
};
use agent_store::acl_builtin::ANONYMOUS_SECRET;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{task::JoinSet, time::timeout};

use super::server::{CallError, Shared};
use crate::{acl::tokens::ServerTokens, server::Server};

/// How long a call waits for the primary datacenter before the down policy applies.
const PRIMARY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long it waits for the leader there after another server has not found a token. Then the token is refused.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of tokens that are renewed at the same time. One after the other would take too long if the primary
/// datacenter hangs.
const MAX_RENEWALS: usize = 64;

/// Fetches tokens again in the background if they are used after their TTL has expired. Runs forever.
pub async fn renew(server: Server) {
    let Some(acls) = server.acls() else { return };
    let (mut overdue, mut renewals) = (acls.overdue(), JoinSet::new());
    loop {
        tokio::select! {
            Some(secret) = overdue.recv(), if renewals.len() < MAX_RENEWALS => {
                let shared = Arc::clone(&server.shared);
                // The result is for the next request with this token, which finds it in the cache.
                renewals.spawn(async move { drop(shared.fetch_token(&secret).await) });
            }
            Some(_) = renewals.join_next() => {}
            else => return,
        }
    }
}

/// Resolves tokens like the server does for its own requests, and fetches unknown ones from the primary datacenter.
pub struct FetchingResolver(pub Server);

impl Resolver for FetchingResolver {
    fn resolve<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<Arc<dyn Authorizer>, RpcError>> {
        Box::pin(async move { Ok(self.0.shared.resolve(secret).await?) })
    }

    fn accessor<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(std::future::ready(Tokens::accessor(&self.0, secret)))
    }
}

impl Shared {
    /// Like [`Shared::authorizer`], but fetches an unknown token first. This is for calls that do not go through
    /// [`Shared::answer`], which does the same.
    pub async fn resolve(&self, secret: &str) -> Result<Arc<dyn Authorizer>, CallError> {
        loop {
            match self.authorizer(secret) {
                // If the tables change in the meantime, the leader's answer is void, and it is asked again.
                Err(CallError::UnknownToken(_)) => self.fetch_token(secret).await?,
                answer => return answer,
            }
        }
    }

    /// Fetches a token that is not in the store from the primary datacenter and caches it. If the primary datacenter
    /// does not answer, the down policy decides what the token may do. In the primary datacenter, the leader is asked.
    pub async fn fetch_token(&self, secret: &str) -> Result<(), CallError> {
        let Some(acls) = &self.config.acls else { return Err(CallError::refused(NOT_FOUND)) };
        let secret = if secret.is_empty() { ANONYMOUS_SECRET } else { secret };
        if acls.is_primary() {
            return self.fetch_new_token(acls, secret).await;
        }
        match timeout(PRIMARY_TIMEOUT, self.fetch(acls, secret)).await {
            Ok(Ok(true)) => return Ok(()),
            Ok(Ok(false)) => {
                acls.forget(secret);
                // It may be a new token that is only valid in this datacenter.
                return match acls.has_tokens() {
                    true => self.fetch_new_token(acls, secret).await,
                    false => Err(CallError::refused(NOT_FOUND)),
                };
            }
            Ok(Err(error)) => {
                log_seldom!(
                    warn,
                    "the primary datacenter {} cannot return the permissions of a token: {error}",
                    acls.primary
                )
            }
            Err(_) => {
                log_seldom!(
                    warn,
                    "the primary datacenter {} does not return the permissions of a token in time",
                    acls.primary
                )
            }
        }
        // The caller repeats its request after `Ok`, so the server must know the token then.
        if acls.apply_down_policy(secret) { Ok(()) } else { Err(CallError::refused(NOT_FOUND)) }
    }

    /// Fetches a token with its roles and policies and caches it. Returns `false` if there is no such token.
    async fn fetch(&self, acls: &ServerTokens, secret: &str) -> Result<bool, RpcError> {
        let options = QueryOptions { token: secret.into(), allow_stale: true, ..<_>::default() };
        let datacenter = acls.primary.clone();
        let mut request = AclTokenReadRequest {
            datacenter: datacenter.clone(),
            token_id: secret.into(),
            id_type: "secret".into(),
            options,
        };
        let mut reply: AclTokenReply = self.ask(acls, "ACL.TokenRead", &request).await?;
        if reply.token.is_none() {
            // That server may lag behind its leader.
            request.options.allow_stale = false;
            let of_leader = timeout(LEADER_TIMEOUT, self.ask(acls, "ACL.TokenRead", &request)).await;
            reply = of_leader.ok().and_then(Result::ok).unwrap_or(reply);
        }
        // The clock of the primary datacenter may be slow, so check the expiration time here, too. As in Consul, its
        // local tokens are not valid in a datacenter that stores tokens itself.
        let is_unknown = |token: &AclToken| has_ended(token.expiration_time) || token.local && acls.has_tokens();
        let token = reply.token.filter(|token| !is_unknown(token));
        let Some(token) = token else { return Ok(false) };
        let ids = |links: &Option<Vec<AclLink>>| links.iter().flatten().map(|link| link.id.clone()).collect::<Vec<_>>();
        let request = AclBatchRequest { datacenter, options: request.options, ..<_>::default() };
        let mut roles = Vec::new();
        if token.roles.is_some() {
            let request = AclBatchRequest { role_ids: Some(ids(&token.roles)), ..request.clone() };
            let reply: AclRolesReply = self.ask(acls, "ACL.RoleResolve", &request).await?;
            roles = reply.roles.unwrap_or_default();
        }
        let mut wanted = ids(&token.policies);
        wanted.extend(roles.iter().flat_map(|role| ids(&role.policies)));
        let mut policies = Vec::new();
        if !wanted.is_empty() {
            let request = AclBatchRequest { policy_ids: Some(wanted), ..request };
            let reply: AclPolicyBatchReply = self.ask(acls, "ACL.PolicyResolve", &request).await?;
            policies = reply.policies.unwrap_or_default();
        }
        let token = AclToken { secret_id: secret.into(), ..token };
        if let Err(error) = acls.cache_token(&token, policies, roles) {
            // The primary datacenter has answered, so the down policy does not apply. It could allow what the invalid
            // ACL policy denies.
            log::warn!("a token of the primary datacenter {} has no permissions here: {error}", acls.primary);
            acls.cache_denial(secret);
        }
        Ok(true)
    }

    /// Calls a method in the primary datacenter.
    pub async fn ask<A: Serialize, R: DeserializeOwned>(
        &self,
        acls: &ServerTokens,
        method: &str,
        args: &A,
    ) -> Result<R, RpcError> {
        let mut bytes = Vec::new();
        msgpack::append_request(&mut bytes, args)?;
        Ok(msgpack::from_slice(&self.forward(&acls.primary, method, &bytes).await?)?)
    }
}
