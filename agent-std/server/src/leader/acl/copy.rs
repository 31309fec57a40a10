//! Copies the policies and roles of the primary datacenter, and its tokens if the settings say so. The objects' hashes
//! show what has changed.

use std::collections::HashMap;

use agent_base::{
    model::{
        AclBatchRequest, AclLink, AclListRequest, AclPoliciesReply, AclPolicyBatchReply, AclRolesReply,
        AclTokenBatchReply, AclTokenListRequest, AclTokensReply, ByteString, MAX_COMMAND, Nanos, QueryOptions,
    },
    sync::{lock, read_lock},
};
use agent_store::state::{Labelled, Named};
use tokio::time::timeout;

use super::*;

/// Time until the primary datacenter is asked again after an error.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Time for which the primary datacenter may wait for a change before it answers.
const MAX_READ_WAIT: Duration = Duration::from_secs(60);
/// Timeout for one step: [`MAX_READ_WAIT`] and the time to copy everything that has changed.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);
/// Number of objects that are requested and written at once.
const BATCH: usize = 64;

/// The type of the copied objects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ObjectKind {
    Policies,
    Roles,
    Tokens,
}

/// The difference between two datacenters: the IDs of objects to fetch, and of objects that no longer exist.
struct Difference {
    wanted: Vec<String>,
    gone: Vec<String>,
}

struct Copier<'a> {
    server: &'a Server,
    acls: &'a ServerTokens,
}

/// Runs forever, and copies while this server is the leader. In the primary datacenter, returns at once.
pub(super) async fn run(server: &Server, acls: &ServerTokens) {
    if acls.is_primary() {
        return;
    }
    let copier = Copier { server, acls };
    loop {
        let view = server.consensus().view();
        copier.note(view.is_leader);
        let work = async {
            if view.is_leader {
                // Copy the policies before the tokens. Without its policies, a token could allow more than it should.
                copier.first().await;
                tokio::join!(
                    copier.follow(ObjectKind::Policies),
                    copier.follow(ObjectKind::Roles),
                    copier.follow(ObjectKind::Tokens)
                );
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = server.consensus().leadership_change(&view) => {}
            () = work => {}
        }
    }
}

impl Copier<'_> {
    fn note(&self, running: bool) {
        let mut status = lock(&self.acls.replication);
        (status.enabled, status.running) = (true, running);
        status.source_datacenter.clone_from(&self.acls.primary);
        status.replication_type = if self.acls.settings.token_replication { "tokens" } else { "policies" }.into();
    }

    /// Copies the policies and roles. Tries again until that succeeds.
    async fn first(&self) {
        for kind in [ObjectKind::Policies, ObjectKind::Roles] {
            while self.step(kind, 0).await.is_err() {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    async fn follow(&self, kind: ObjectKind) {
        if kind == ObjectKind::Tokens && !self.acls.settings.token_replication {
            return;
        }
        let mut index = 0;
        loop {
            match self.step(kind, index).await {
                // After a restore, the index can be lower than before.
                Ok(new) => index = if new < index { 0 } else { new },
                Err(()) => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Copies what has changed since `index`. If `index` is not 0, first waits for a change. Returns the current index.
    async fn step(&self, kind: ObjectKind, index: u64) -> Result<u64, ()> {
        let done = timeout(ANSWER_TIMEOUT, self.copy(kind, index)).await;
        let done = done.unwrap_or_else(|_| Err(RpcError::endpoint("no answer in time")));
        let mut status = lock(&self.acls.replication);
        let copied_index = match kind {
            ObjectKind::Policies => &mut status.replicated_index,
            ObjectKind::Roles => &mut status.replicated_role_index,
            ObjectKind::Tokens => &mut status.replicated_token_index,
        };
        match done {
            Ok(index) => {
                (*copied_index, status.last_success) = (index, GoTime::now());
                Ok(index)
            }
            Err(error) => {
                status.last_error = GoTime::now();
                log::warn!("ACLs are not copied from the datacenter {}: {error}", self.acls.primary);
                Err(())
            }
        }
    }

    async fn copy(&self, kind: ObjectKind, index: u64) -> Result<u64, RpcError> {
        let token = read_lock(&self.acls.replication_token).expose().to_owned();
        let options = QueryOptions {
            token,
            min_query_index: index,
            max_query_time: Nanos::from(MAX_READ_WAIT),
            allow_stale: true,
            ..QueryOptions::default()
        };
        match kind {
            ObjectKind::Policies => self.policies(options).await,
            ObjectKind::Roles => self.roles(options).await,
            ObjectKind::Tokens => self.tokens(options).await,
        }
    }

    fn batch(&self, options: &QueryOptions) -> AclBatchRequest {
        let options = QueryOptions { min_query_index: 0, ..options.clone() };
        AclBatchRequest { datacenter: self.acls.primary.clone(), options, ..AclBatchRequest::default() }
    }

    /// Deletes tokens by accessor ID.
    async fn delete_tokens(&self, gone: &[String]) -> Result<(), RpcError> {
        for tokens in gone.chunks(TOKENS_PER_COMMAND) {
            let gone = AclGone { tokens: tokens.to_vec(), ..AclGone::default() };
            self.write(AclChange { gone, ..AclChange::default() }).await?;
        }
        Ok(())
    }

    async fn write(&self, change: AclChange) -> Result<(), RpcError> {
        let nothing = AclChange { copied: true, ..AclChange::default() };
        let mut parts = vec![AclChange { copied: true, ..change }];
        while let Some(mut part) = parts.pop() {
            // The rules of policies can be long. If the change does not fit into one command, write it in halves.
            let most = part.policies.len().max(part.roles.len()).max(part.tokens.len());
            if most > 1 && part.encode()?.len() > MAX_COMMAND {
                let rest = AclChange {
                    policies: part.policies.split_off(part.policies.len().div_ceil(2)),
                    roles: part.roles.split_off(part.roles.len().div_ceil(2)),
                    tokens: part.tokens.split_off(part.tokens.len().div_ceil(2)),
                    ..nothing.clone()
                };
                parts.extend([rest, part]);
            } else if part != nothing {
                self.server.propose_acls(part).await?;
            }
        }
        Ok(())
    }

    async fn policies(&self, options: QueryOptions) -> Result<u64, RpcError> {
        let batch = self.batch(&options);
        let request = AclListRequest { datacenter: self.acls.primary.clone(), options, ..<_>::default() };
        let there: AclPoliciesReply = self.server.ask_primary("ACL.PolicyList", &request).await?;
        let theirs = there.policies.into_iter().flatten().map(|policy| (policy.id, policy.hash)).collect();
        let Difference { wanted, gone } = named(theirs, &self.server.store().state().acl().policies, |own| &own.hash);
        for ids in wanted.chunks(BATCH) {
            let request = AclBatchRequest { policy_ids: Some(ids.to_vec()), ..batch.clone() };
            let reply: AclPolicyBatchReply = self.server.ask_primary("ACL.PolicyBatchRead", &request).await?;
            self.write(AclChange { policies: reply.policies.unwrap_or_default(), ..<_>::default() }).await?;
        }
        self.write(AclChange { gone: AclGone { policies: gone, ..<_>::default() }, ..<_>::default() }).await?;
        Ok(there.meta.index)
    }

    async fn roles(&self, options: QueryOptions) -> Result<u64, RpcError> {
        let request = AclListRequest { datacenter: self.acls.primary.clone(), options, ..<_>::default() };
        let there: AclRolesReply = self.server.ask_primary("ACL.RoleList", &request).await?;
        let mut roles: HashMap<_, _> = there.roles.into_iter().flatten().map(|role| (role.id.clone(), role)).collect();
        let theirs = roles.values().map(|role| (role.id.clone(), role.hash.clone())).collect();
        let Difference { wanted, gone } = named(theirs, &self.server.store().state().acl().roles, |own| &own.hash);
        for ids in wanted.chunks(BATCH) {
            let roles = ids.iter().filter_map(|id| roles.remove(id)).collect();
            self.write(AclChange { roles, ..<_>::default() }).await?;
        }
        self.write(AclChange { gone: AclGone { roles: gone, ..<_>::default() }, ..<_>::default() }).await?;
        Ok(there.meta.index)
    }

    async fn tokens(&self, options: QueryOptions) -> Result<u64, RpcError> {
        let batch = self.batch(&options);
        let datacenter = self.acls.primary.clone();
        let request = AclTokenListRequest { datacenter, include_global: true, options, ..<_>::default() };
        let there: AclTokensReply = self.server.ask_primary("ACL.TokenList", &request).await?;
        // Tokens from before Consul 1.4 have no accessor ID until the primary datacenter gives them one.
        let theirs = there.tokens.into_iter().flatten().filter(|token| !token.accessor_id.is_empty());
        let theirs = theirs.map(|token| (token.accessor_id, token.hash)).collect();
        let state = self.server.store().state();
        let own = state.acl().tokens().filter(|token| !token.local);
        let Difference { wanted, gone } = difference(theirs, own.map(|token| (&token.accessor_id, &token.hash)));
        // Delete tokens first. A new one may have the secret of a deleted one, and no two tokens can have the same.
        self.delete_tokens(&gone).await?;
        for ids in wanted.chunks(BATCH) {
            let request = AclBatchRequest { accessor_ids: Some(ids.to_vec()), ..batch.clone() };
            let reply: AclTokenBatchReply = self.server.ask_primary("ACL.TokenBatchRead", &request).await?;
            if reply.redacted {
                let text = "the replication token needs a policy with acl = \"write\" there, or secrets stay hidden";
                return Err(RpcError::endpoint(text));
            }
            let tokens = reply.tokens.unwrap_or_default();
            self.complete(&tokens).await?;
            self.write(AclChange { tokens, ..<_>::default() }).await?;
        }
        Ok(there.meta.index)
    }

    /// Copies the policies and roles of new tokens if they are missing. They must be here before the tokens.
    async fn complete(&self, tokens: &[AclToken]) -> Result<(), RpcError> {
        fn lacks<T: Labelled>(links: &Option<Vec<AclLink>>, table: &Named<T>) -> bool {
            links.iter().flatten().any(|link| table.get(&link.id).is_none())
        }
        let state = self.server.store().state();
        let acl = state.acl();
        if tokens.iter().any(|token| lacks(&token.policies, &acl.policies) || lacks(&token.roles, &acl.roles)) {
            Box::pin(self.copy(ObjectKind::Policies, 0)).await?;
            Box::pin(self.copy(ObjectKind::Roles, 0)).await?;
        }
        Ok(())
    }
}

fn named<T: Labelled>(
    theirs: HashMap<String, ByteString>,
    own: &Named<T>,
    hash: impl Fn(&T) -> &ByteString,
) -> Difference {
    let own: Vec<(String, ByteString)> = own.iter().map(|item| (item.id().to_owned(), hash(item).clone())).collect();
    difference(theirs, own.iter().map(|(id, hash)| (id, hash)))
}

fn difference<'a>(
    mut theirs: HashMap<String, ByteString>,
    own: impl Iterator<Item = (&'a String, &'a ByteString)>,
) -> Difference {
    let mut gone = Vec::new();
    for (id, hash) in own {
        match theirs.get(id) {
            Some(their) if their == hash => drop(theirs.remove(id)),
            Some(_) => {}
            None => gone.push(id.clone()),
        }
    }
    Difference { wanted: theirs.into_keys().collect(), gone }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;
    use crate::fake_consensus;

    #[tokio::test]
    async fn policies_that_do_not_fit_into_one_command_are_copied_with_several() {
        let server = fake_consensus::with_acls(json!({}), json!({}));
        let copier = Copier { server: &server, acls: server.acls().unwrap() };
        let policy = |number: usize, bytes| {
            let (id, rules) = (uuid(), " ".repeat(bytes));
            AclPolicy { id, name: number.to_string(), rules, ..AclPolicy::default() }
        };
        for (bytes, commands) in [(10, 1), (MAX_COMMAND / 4, 2)] {
            let policies: Vec<AclPolicy> = (0..5).map(|number| policy(number, bytes)).collect();
            let ids: Vec<String> = policies.iter().map(|policy| policy.id.clone()).collect();
            copier.write(AclChange { policies, ..<_>::default() }).await.unwrap();
            let state = server.store().state();
            let written = ids.iter().map(|id| state.acl().policies.get(id).unwrap().create_index);
            assert_eq!(written.collect::<BTreeSet<u64>>().len(), commands);
        }
    }

    #[tokio::test]
    async fn many_tokens_are_deleted_with_several_commands() {
        let server = fake_consensus::with_acls(json!({}), json!({}));
        let copier = Copier { server: &server, acls: server.acls().unwrap() };
        let token = |_| AclToken { accessor_id: uuid(), secret_id: uuid(), ..AclToken::default() };
        let tokens: Vec<AclToken> = (0..=TOKENS_PER_COMMAND).map(token).collect();
        let ids: Vec<String> = tokens.iter().map(|token| token.accessor_id.clone()).collect();
        copier.write(AclChange { tokens, ..<_>::default() }).await.unwrap();
        let before = server.store().state().acl_stamp()[0];
        copier.delete_tokens(&ids).await.unwrap();
        let state = server.store().state();
        assert_eq!((state.acl().tokens().count(), state.acl_stamp()[0] - before), (0, 2));
    }
}
