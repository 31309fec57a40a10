//! Methods for features that are off: the service mesh and ACLs if they are disabled, and gateways, which Lictor does
//! not have. The answers are those of a Consul 1.8.7 server. Client agents match these texts and continue to work.

use super::*;

const ACLS_ARE_OFF: &str = "ACL support disabled";
pub(super) const MESH_IS_OFF: &str = "Connect must be enabled in order to use this endpoint";

/// Methods that require one of the two features. The other methods below return an answer anyway.
const REFUSED: &[(&str, &[&str])] = &[
    (
        ACLS_ARE_OFF,
        &[
            "ACL.Apply",
            "ACL.AuthMethodDelete",
            "ACL.AuthMethodList",
            "ACL.AuthMethodRead",
            "ACL.AuthMethodSet",
            "ACL.Authorize",
            "ACL.BindingRuleDelete",
            "ACL.BindingRuleList",
            "ACL.BindingRuleRead",
            "ACL.BindingRuleSet",
            "ACL.Bootstrap",
            "ACL.BootstrapTokens",
            "ACL.Get",
            "ACL.List",
            "ACL.Login",
            "ACL.Logout",
            "ACL.PolicyBatchRead",
            "ACL.PolicyDelete",
            "ACL.PolicyList",
            "ACL.PolicyRead",
            "ACL.PolicyResolve",
            "ACL.PolicySet",
            "ACL.RoleBatchRead",
            "ACL.RoleDelete",
            "ACL.RoleList",
            "ACL.RoleRead",
            "ACL.RoleResolve",
            "ACL.RoleSet",
            "ACL.TokenBatchRead",
            "ACL.TokenClone",
            "ACL.TokenDelete",
            "ACL.TokenList",
            "ACL.TokenRead",
            "ACL.TokenSet",
        ],
    ),
    ("ACL not found", &["ACL.GetPolicy"]),
    (
        MESH_IS_OFF,
        &[
            "ConnectCA.ConfigurationGet",
            "ConnectCA.ConfigurationSet",
            "ConnectCA.Roots",
            "ConnectCA.Sign",
            "ConnectCA.SignIntermediate",
            "DiscoveryChain.Get",
            "FederationState.Apply",
        ],
    ),
];

/// Refuses a method of this list. If the call is for another datacenter, that datacenter answers. Returns `None` for
/// all other methods.
pub(super) fn refused<'a>(call: Call<'a>) -> Option<BoxFuture<'a, CallResult>> {
    let (why, _) = REFUSED.iter().find(|(_, methods)| methods.contains(&call.method))?;
    Some(Box::pin(async move {
        let args: &DcRequest = &call.decode()?;
        let local = || async move { Err(CallError::refused(*why).into()) };
        call.shared.answer(&args.datacenter, Freshness::Stale, call.method, call.args, local).await
    }))
}

/// A field without content.
#[derive(Serialize)]
#[serde(untagged)]
pub(super) enum EmptyField {
    Nil(()),
    List(Vec<()>),
    Map(Map<()>),
}

/// An answer that consists of one empty field and the metadata.
#[derive(Serialize)]
pub(super) struct EmptyReply {
    #[serde(flatten)]
    found: Map<EmptyField>,
    #[serde(flatten)]
    meta: QueryMeta,
}

impl ReadReply for EmptyReply {
    fn meta(&mut self) -> &mut QueryMeta {
        &mut self.meta
    }
}

impl AclFilter for EmptyReply {
    fn remove_unreadable(&mut self, _: &dyn Authorizer) {}
}

/// Answers a read whose result is always empty. A blocking query waits as usual.
pub(super) async fn none(call: Call<'_>, field: &'static str, content: fn() -> EmptyField) -> CallResult {
    let query = |_: &ReadContext<'_>, _: &DcRequest| Ok((1, nothing(field, content())));
    call.read(|_| Vec::new(), query).await
}

fn nothing(field: &str, content: EmptyField) -> EmptyReply {
    EmptyReply { found: Map::from([(field.to_owned(), content)]), meta: QueryMeta::default() }
}

/// Answers that a gateway of the service mesh serves nothing.
pub(super) async fn behind_gateway(call: Call<'_>, field: &'static str) -> CallResult {
    let query = |context: &ReadContext<'_>, args: &ServiceRequest| {
        context.may.require(Access::Read, Resource::Service(&args.service_name))?;
        Ok((1, nothing(field, EmptyField::Nil(()))))
    };
    call.read(|_| Vec::new(), query).await
}

/// Reports that ACL replication is off.
pub(super) async fn acl_replication(call: Call<'_>) -> CallResult {
    let args: &DcRequest = &call.decode()?;
    let local = || async move { Ok(Reply::new(AclReplicationStatus::default())) };
    call.shared.answer(&args.datacenter, Freshness::Stale, call.method, call.args, local).await
}
