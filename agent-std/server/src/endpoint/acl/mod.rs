//! The methods of `ACL` if ACLs are enabled. If they are not, `unsupported` answers.
//!
//! A read needs the right to read ACLs, and a change needs the right to write them. The primary datacenter manages the
//! policies, the roles and all global tokens. So calls about them go there, whatever datacenter they name.

mod legacy;
mod login;
mod method;
mod policy;
mod resolve;
mod role;
mod token;

use agent_base::text::is_uuid;
use agent_rpc::args::UnencodedArgs;
use agent_store::state::{AclChange, AclTables, acl_topic};

use super::{super::server::outcome, *};
use crate::acl::{names, tokens::ServerTokens};

/// Returns an error if the id does not have the length of a UUID. The text is that of Consul's store.
fn check_id(kind: &str, id: &str) -> Result<(), CallError> {
    let text = || format!("failed acl {kind} lookup: index error: UUID must be 36 characters");
    if id.len() == 36 { Ok(()) } else { Err(CallError::refused(text())) }
}

/// Calls a method of `ACL`. Returns `None` if ACLs are off or if there is no such method.
pub(super) fn dispatch(call: Call<'_>) -> Option<BoxFuture<'_, CallResult>> {
    let tokens = call.shared.config.acls.as_ref()?;
    let acls = AclCall { call, tokens };
    Some(match call.method {
        "ACL.Apply" => Box::pin(legacy::apply(acls)),
        "ACL.AuthMethodDelete" => Box::pin(method::delete(acls)),
        "ACL.AuthMethodList" => Box::pin(method::list(acls)),
        "ACL.AuthMethodRead" => Box::pin(method::read(acls)),
        "ACL.AuthMethodSet" => Box::pin(method::set(acls)),
        "ACL.Authorize" => Box::pin(resolve::authorize(acls)),
        "ACL.BindingRuleDelete" => Box::pin(method::delete_rule(acls)),
        "ACL.BindingRuleList" => Box::pin(method::list_rules(acls)),
        "ACL.BindingRuleRead" => Box::pin(method::read_rule(acls)),
        "ACL.BindingRuleSet" => Box::pin(method::set_rule(acls)),
        "ACL.Bootstrap" => Box::pin(legacy::bootstrap(acls)),
        "ACL.BootstrapTokens" => Box::pin(token::bootstrap(acls)),
        "ACL.Get" => Box::pin(legacy::get(acls)),
        "ACL.GetPolicy" => Box::pin(legacy::get_policy(acls)),
        "ACL.List" => Box::pin(legacy::list(acls)),
        "ACL.Login" => Box::pin(login::login(acls)),
        "ACL.Logout" => Box::pin(login::logout(acls)),
        "ACL.PolicyBatchRead" => Box::pin(policy::batch_read(acls)),
        "ACL.PolicyDelete" => Box::pin(policy::delete(acls)),
        "ACL.PolicyList" => Box::pin(policy::list(acls)),
        "ACL.PolicyRead" => Box::pin(policy::read(acls)),
        "ACL.PolicyResolve" => Box::pin(resolve::policies(acls)),
        "ACL.PolicySet" => Box::pin(policy::set(acls)),
        "ACL.ReplicationStatus" => Box::pin(resolve::replication(acls)),
        "ACL.RoleBatchRead" => Box::pin(role::batch_read(acls)),
        "ACL.RoleDelete" => Box::pin(role::delete(acls)),
        "ACL.RoleList" => Box::pin(role::list(acls)),
        "ACL.RoleRead" => Box::pin(role::read(acls)),
        "ACL.RoleResolve" => Box::pin(resolve::roles(acls)),
        "ACL.RoleSet" => Box::pin(role::set(acls)),
        "ACL.TokenBatchRead" => Box::pin(token::batch_read(acls)),
        "ACL.TokenClone" => Box::pin(token::clone(acls)),
        "ACL.TokenDelete" => Box::pin(token::delete(acls)),
        "ACL.TokenList" => Box::pin(token::list(acls)),
        "ACL.TokenRead" => Box::pin(token::read(acls)),
        "ACL.TokenSet" => Box::pin(token::set(acls)),
        _ => return None,
    })
}

/// A call about ACLs.
#[derive(Clone, Copy)]
struct AclCall<'a> {
    call: Call<'a>,
    tokens: &'a ServerTokens,
}

impl<'a> AclCall<'a> {
    /// Returns the same call with changed arguments.
    fn with<'b>(self, args: &'b impl UnencodedArgs) -> AclCall<'b>
    where
        'a: 'b,
    {
        AclCall { call: Call { args: Args::UnencodedArgs(args), ..self.call }, tokens: self.tokens }
    }

    /// Whether a call is for another datacenter. The servers there know more about its tokens than this one.
    fn is_elsewhere(&self, datacenter: &str) -> bool {
        !datacenter.is_empty() && !datacenter.eq_ignore_ascii_case(&self.tokens.datacenter)
    }

    /// Returns the datacenter in which to look for tokens if a request names `datacenter`.
    fn tokens_of(&self, datacenter: String) -> String {
        let has_none = !self.is_elsewhere(&datacenter) && !self.tokens.has_tokens();
        if has_none { self.tokens.primary.clone() } else { datacenter }
    }

    /// Returns the datacenter in which a token is changed. Global tokens are always changed in the primary datacenter.
    fn home_of(&self, datacenter: String, find: impl Fn(&AclTables) -> Option<&Arc<AclToken>>) -> String {
        let state = self.call.shared.config.store.state();
        let is_copy = !self.tokens.is_primary() && find(state.acl()).is_some_and(|token| !token.local);
        if is_copy && !self.is_elsewhere(&datacenter) {
            self.tokens.primary.clone()
        } else {
            self.tokens_of(datacenter)
        }
    }

    /// Returns a token, unless a server would store it without its templated policies.
    fn supported(&self, token: AclToken) -> Result<AclToken, CallError> {
        if token.templated_policies.is_some() {
            self.call.require_feature(Feature::TEMPLATED_POLICIES)?;
        }
        Ok(token)
    }

    /// A read that needs the right to read ACLs.
    async fn read<A: ReadArgs, R: ReadReply>(
        self,
        query: impl Fn(&ReadContext<'_>, &A) -> Result<(u64, R), CallError> + Sync,
    ) -> CallResult {
        self.read_without_right(|context, args| {
            if !context.may.allows_acl(Access::Read) {
                return Err(denied());
            }
            query(context, args)
        })
        .await
    }

    /// A read that checks the rights of the caller itself.
    async fn read_without_right<A: ReadArgs, R: ReadReply>(
        self,
        query: impl Fn(&ReadContext<'_>, &A) -> Result<(u64, R), CallError> + Sync,
    ) -> CallResult {
        self.call.read(|_| vec![topic(acl_topic())], query).await
    }

    /// A change that needs the right to write ACLs.
    async fn change<A: WriteArgs + UnencodedArgs, R: Serialize + Send + 'static, F: FnOnce(&State) -> R + Send>(
        self,
        args: &A,
        plan: impl Fn(&State) -> Result<(AclChange, F), CallError> + Sync,
    ) -> CallResult {
        let (acls, plan) = (self.with(args), &plan);
        acls.carry_out(args.datacenter(), move |state| {
            if !acls.call.shared.authorizer(args.token())?.allows_acl(Access::Write) {
                return Err(denied());
            }
            plan(state)
        })
        .await
    }

    /// Carries out a change on the leader of a datacenter. `plan` gets the current tables. It returns the change, and a
    /// function that creates the reply from the tables after the change.
    async fn carry_out<R: Serialize + Send + 'static, F: FnOnce(&State) -> R + Send>(
        self,
        datacenter: &str,
        plan: impl Fn(&State) -> Result<(AclChange, F), CallError> + Sync,
    ) -> CallResult {
        self.carry_out_after(datacenter, |_| Box::pin(ready(Ok(()))), |state, ()| plan(state)).await
    }

    /// Like [`AclCall::carry_out`], for a change that needs something from outside the cluster. `prepare` runs on the
    /// leader before `plan`, and can wait. The tables may have changed in the meantime.
    async fn carry_out_after<'p, P: Send, R: Serialize + Send + 'static, F: FnOnce(&State) -> R + Send>(
        self,
        datacenter: &str,
        prepare: impl Fn(Arc<State>) -> BoxFuture<'p, Result<P, CallError>> + Sync,
        plan: impl Fn(&State, P) -> Result<(AclChange, F), CallError> + Sync,
    ) -> CallResult {
        let (call, prepare, plan) = (self.call, &prepare, &plan);
        let local = || async move {
            let shared = call.shared;
            shared.may_read(Freshness::Default).await?;
            let prepared = prepare(shared.config.store.state()).await?;
            shared.may_read(Freshness::Default).await?;
            let (change, reply) = plan(&shared.config.store.state(), prepared)?;
            if change != AclChange::default() {
                let bytes = change.encode().map_err(RpcError::from).map_err(CallError::from)?;
                outcome(&shared.config.consensus.propose(bytes).await?)?;
            }
            Ok(Reply::new(reply(&shared.config.store.state())))
        };
        call.shared.answer(datacenter, Freshness::Default, call.method, call.args, local).await
    }
}

fn denied() -> CallError {
    CallError::refused("Permission denied")
}

/// Replaces the names of policies or roles by their ids, and removes duplicates.
fn link<T: agent_store::state::Labelled>(
    kind: &str,
    links: &mut Option<Vec<AclLink>>,
    table: &agent_store::state::Named<T>,
) -> Result<(), CallError> {
    let mut known: Vec<AclLink> = Vec::new();
    for link in links.take().into_iter().flatten() {
        let found = if link.id.is_empty() { table.by_name(&link.name) } else { table.get(&link.id) };
        let Some(found) = found else {
            let (by, what) = if link.id.is_empty() { ("name", link.name) } else { ("ID", link.id) };
            return Err(CallError::refused(format!("No such ACL {kind} with {by} {what:?}")));
        };
        if !known.iter().any(|link| link.id == found.id()) {
            // Do not store the name, because it may change.
            known.push(AclLink { id: found.id().into(), name: String::new() });
        }
    }
    *links = Some(known).filter(|known| !known.is_empty());
    Ok(())
}

/// Checks the identities of a token or role, and merges those for the same service or node. `local` means that the
/// token is only valid in one datacenter.
fn identify(
    owner: &str,
    local: bool,
    services: &mut Option<Vec<AclServiceIdentity>>,
    nodes: &mut Option<Vec<AclNodeIdentity>>,
) -> Result<(), CallError> {
    const RULE: &str = "has an invalid name. Only alphanumeric characters, '-' and '_' are allowed";
    let mut merged: Vec<AclServiceIdentity> = Vec::new();
    for mut service in services.take().into_iter().flatten() {
        let (name, datacenters) = (&service.service_name, service.datacenters.take().filter(|all| !all.is_empty()));
        if name.is_empty() {
            let text = format!("Service identity is missing the service name field on this {owner}");
            return Err(CallError::refused(text));
        }
        if local && datacenters.is_some() {
            let text = format!("Service identity {name:?} cannot specify a list of datacenters on a local token");
            return Err(CallError::refused(text));
        }
        if !names::is_identity(name) {
            return Err(CallError::refused(format!("Service identity {name:?} {RULE}")));
        }
        match merged.iter_mut().find(|known| known.service_name == *name) {
            // If one of them is valid in all datacenters, so is the merged one.
            Some(known) => {
                known.datacenters = known.datacenters.take().zip(datacenters).map(|(mut all, more)| {
                    all.extend(more);
                    all.sort_unstable();
                    all.dedup();
                    all
                });
            }
            None => merged.push(AclServiceIdentity { datacenters, ..service }),
        }
    }
    *services = Some(merged).filter(|merged| !merged.is_empty());
    let mut distinct: Vec<AclNodeIdentity> = Vec::new();
    for node in nodes.take().into_iter().flatten() {
        let missing = [("node name", &node.node_name), ("datacenter", &node.datacenter)];
        if let Some((field, _)) = missing.into_iter().find(|(_, value)| value.is_empty()) {
            return Err(CallError::refused(format!("Node identity is missing the {field} field on this {owner}")));
        }
        if !names::is_identity(&node.node_name) {
            return Err(CallError::refused(format!("Node identity {RULE}")));
        }
        if !distinct.contains(&node) {
            distinct.push(node);
        }
    }
    *nodes = Some(distinct).filter(|distinct| !distinct.is_empty());
    Ok(())
}

/// Checks the templated policies of a token or role, and removes duplicates.
fn check_templates(templates: &mut Option<Vec<AclTemplatedPolicy>>) -> Result<(), CallError> {
    let mut distinct = Vec::new();
    for mut template in templates.take().into_iter().flatten() {
        template.rules().map_err(CallError::refused)?;
        template.template_variables.take_if(|variables| variables.name.is_empty());
        template.datacenters.take_if(|all| all.is_empty());
        if !distinct.contains(&template) {
            distinct.push(template);
        }
    }
    *templates = Some(distinct).filter(|distinct| !distinct.is_empty());
    Ok(())
}

/// Replies about ACLs. The endpoints themselves remove what the caller may not read, because that depends on the
/// request.
macro_rules! acl_replies {
    ($($name:ident),*) => {
        with_meta!($($name),*);
        $(impl AclFilter for $name {
            fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
        })*
    };
}

acl_replies!(
    AclTokenReply,
    AclTokensReply,
    AclTokenBatchReply,
    AclPolicyReply,
    AclPolicyBatchReply,
    AclPoliciesReply,
    AclRoleReply,
    AclRolesReply,
    AclBindingRuleReply,
    AclBindingRulesReply,
    AclAuthMethodReply,
    AclAuthMethodsReply,
    LegacyAclsReply
);
