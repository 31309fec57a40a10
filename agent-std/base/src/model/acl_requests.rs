//! Requests and replies of the methods for ACLs.

use serde::{Deserialize, Serialize};

use super::{ByteString, GoTime, Map, Nanos, QueryMeta, QueryOptions, acl::*, catalog::replies, is_zero};

/// `ACL.TokenRead`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclTokenReadRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Accessor id or secret.
    #[serde(rename = "TokenID")]
    pub token_id: String,
    /// Whether `token_id` is an `accessor` id or a `secret`.
    #[serde(rename = "TokenIDType")]
    pub id_type: String,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// Reply to `ACL.TokenRead`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclTokenReply {
    /// The token, or `None` if it is unknown.
    pub token: Option<AclToken>,
    /// Whether the secret is hidden.
    pub redacted: bool,
    /// Datacenter of the server that answered.
    pub source_datacenter: String,
    /// Index and freshness.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// `ACL.TokenSet` and `ACL.TokenClone`; the reply is the [`AclToken`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclTokenRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The token.
    #[serde(rename = "ACLToken")]
    pub acl_token: AclToken,
    /// Whether the token must be new: no other one may have its accessor id.
    pub create: bool,
    /// Secret of the caller's token.
    pub token: String,
}

/// `ACL.BootstrapTokens`; the reply is the [`AclToken`].
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclBootstrapRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The secret that the token gets. If it is empty, the servers choose one.
    pub bootstrap_secret: String,
}

/// `ACL.TokenList`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclTokenListRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Include tokens that are only known in one datacenter.
    pub include_local: bool,
    /// Include tokens that are known everywhere.
    pub include_global: bool,
    /// Only tokens with this policy, by id.
    pub policy: String,
    /// Only tokens with this role, by id.
    pub role: String,
    /// Only tokens of this auth method.
    pub auth_method: String,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// `ACL.TokenBatchRead`, `ACL.PolicyResolve`, `ACL.PolicyBatchRead`, `ACL.RoleResolve` and `ACL.RoleBatchRead`. Each
/// uses its own list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclBatchRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Accessor ids of tokens.
    #[serde(rename = "AccessorIDs", skip_serializing_if = "Option::is_none")]
    pub accessor_ids: Option<Vec<String>>,
    /// Ids of policies.
    #[serde(rename = "PolicyIDs", skip_serializing_if = "Option::is_none")]
    pub policy_ids: Option<Vec<String>>,
    /// Ids of roles.
    #[serde(rename = "RoleIDs", skip_serializing_if = "Option::is_none")]
    pub role_ids: Option<Vec<String>>,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// `ACL.PolicyRead`, `ACL.RoleRead`, `ACL.BindingRuleRead` and `ACL.AuthMethodRead`. Each uses its own fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclReadRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Policy by id.
    #[serde(rename = "PolicyID", skip_serializing_if = "is_zero")]
    pub policy_id: String,
    /// Policy by name.
    #[serde(skip_serializing_if = "is_zero")]
    pub policy_name: String,
    /// Role by id.
    #[serde(rename = "RoleID", skip_serializing_if = "is_zero")]
    pub role_id: String,
    /// Role by name.
    #[serde(skip_serializing_if = "is_zero")]
    pub role_name: String,
    /// Binding rule by id.
    #[serde(rename = "BindingRuleID", skip_serializing_if = "is_zero")]
    pub binding_rule_id: String,
    /// Auth method by name.
    #[serde(skip_serializing_if = "is_zero")]
    pub auth_method_name: String,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// `ACL.PolicyList`, `ACL.RoleList`, `ACL.BindingRuleList` and `ACL.AuthMethodList`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclListRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Only roles with this policy, by id.
    #[serde(skip_serializing_if = "is_zero")]
    pub policy: String,
    /// Only binding rules of this auth method.
    #[serde(skip_serializing_if = "is_zero")]
    pub auth_method: String,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// `ACL.PolicySet`, `ACL.RoleSet`, `ACL.BindingRuleSet` and `ACL.AuthMethodSet`. Each uses its own field. The reply is
/// the object as it was stored.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclSetRequest {
    /// Datacenter.
    pub datacenter: String,
    /// A policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<AclPolicy>,
    /// A role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<AclRole>,
    /// A binding rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding_rule: Option<AclBindingRule>,
    /// An auth method.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_method: Option<AclAuthMethod>,
    /// Secret of the caller's token.
    pub token: String,
}

/// `ACL.TokenDelete`, `ACL.PolicyDelete`, `ACL.RoleDelete`, `ACL.BindingRuleDelete` and `ACL.AuthMethodDelete`. Each
/// uses its own field. The reply is a text: the name of the object, or its id if it has no name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclDeleteRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Token by accessor id.
    #[serde(rename = "TokenID", skip_serializing_if = "is_zero")]
    pub token_id: String,
    /// Policy by id.
    #[serde(rename = "PolicyID", skip_serializing_if = "is_zero")]
    pub policy_id: String,
    /// Role by id.
    #[serde(rename = "RoleID", skip_serializing_if = "is_zero")]
    pub role_id: String,
    /// Binding rule by id.
    #[serde(rename = "BindingRuleID", skip_serializing_if = "is_zero")]
    pub binding_rule_id: String,
    /// Auth method by name.
    #[serde(skip_serializing_if = "is_zero")]
    pub auth_method_name: String,
    /// Secret of the caller's token.
    pub token: String,
}

/// `ACL.Login`; the reply is the new [`AclToken`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclLoginRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The caller's credentials.
    pub auth: Option<AclLogin>,
    /// Secret of the caller's token, if it has one.
    pub token: String,
}

/// The credentials for a login.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclLogin {
    /// Name of the auth method.
    pub auth_method: String,
    /// Proof of the caller's identity, such as a JWT.
    pub bearer_token: String,
    /// Added to the description of the new token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub meta: Option<Map<String>>,
}

/// `ACL.Logout`: deletes the caller's token. The reply is `true`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclLogoutRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Secret of the token.
    pub token: String,
}

/// `ACL.Authorize`. The reply is the list of questions with their answers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclAuthorizeRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The questions.
    pub requests: Option<Vec<AclQuestion>>,
    /// Options of the read. Its token is the one that the questions are about.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// The question whether a token has a certain right.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclQuestion {
    /// `key`, `service`, `node`, …
    pub resource: String,
    /// Name of the resource. For a key, this is its path.
    #[serde(skip_serializing_if = "is_zero")]
    pub segment: String,
    /// `read`, `write`, `list`.
    pub access: String,
    /// The answer.
    pub allow: bool,
}

/// A token in a list, without its secret.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclTokenStub {
    /// Accessor id. [`AclToken`] describes all fields.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// Free text.
    pub description: String,
    /// Policies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<Vec<AclLink>>,
    /// Roles.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<AclLink>>,
    /// Service identities.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_identities: Option<Vec<AclServiceIdentity>>,
    /// Node identities.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_identities: Option<Vec<AclNodeIdentity>>,
    /// Templated policies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templated_policies: Option<Vec<AclTemplatedPolicy>>,
    /// Whether the token is only known in its own datacenter.
    pub local: bool,
    /// Auth method.
    #[serde(skip_serializing_if = "is_zero")]
    pub auth_method: String,
    /// When the token expires. `None` means never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<GoTime>,
    /// When the token was created.
    pub create_time: GoTime,
    /// Hash of all fields that can be changed.
    pub hash: ByteString,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
    /// Whether the API from before Consul 1.4 created the token. The HTTP API does not show this field.
    #[serde(skip_serializing_if = "is_zero")]
    pub legacy: bool,
}

/// A policy in a list, without its rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclPolicyStub {
    /// Id. [`AclPolicy`] describes all fields.
    #[serde(rename = "ID")]
    pub id: String,
    /// Name.
    pub name: String,
    /// Free text.
    pub description: String,
    /// Datacenters where the policy is valid. `None` means all.
    pub datacenters: Option<Vec<String>>,
    /// Hash of all fields that can be changed.
    pub hash: ByteString,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// An auth method in a list, without its settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclAuthMethodStub {
    /// Name. [`AclAuthMethod`] describes all fields.
    pub name: String,
    /// Kind.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Name to show to people.
    #[serde(skip_serializing_if = "is_zero")]
    pub display_name: String,
    /// Free text.
    #[serde(skip_serializing_if = "is_zero")]
    pub description: String,
    /// Lifetime of the tokens that the method creates, in nanoseconds. 0 means forever.
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "is_zero")]
    pub max_token_ttl: Nanos,
    /// `local` or `global`: whether the tokens are known only in this datacenter, or everywhere.
    #[serde(skip_serializing_if = "is_zero")]
    pub token_locality: String,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// Reply to `ACL.TokenBatchRead`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclTokenBatchReply {
    /// The tokens that exist.
    pub tokens: Option<Vec<AclToken>>,
    /// Whether secrets are hidden.
    pub redacted: bool,
    /// Whether tokens are missing because the caller may not see them.
    pub removed: bool,
    /// Index and freshness.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// `ACL.ReplicationStatus`: what a datacenter copies from the primary one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclReplicationStatus {
    /// Whether this datacenter copies anything.
    pub enabled: bool,
    /// Whether this datacenter's leader is copying now.
    pub running: bool,
    /// The primary datacenter.
    pub source_datacenter: String,
    /// What is copied: `policies` means policies and roles, and `tokens` means all three.
    pub replication_type: String,
    /// Index in the primary datacenter up to which policies were copied.
    pub replicated_index: u64,
    /// The same index for roles.
    pub replicated_role_index: u64,
    /// The same index for tokens.
    pub replicated_token_index: u64,
    /// When copying last succeeded.
    pub last_success: GoTime,
    /// When copying last failed.
    pub last_error: GoTime,
}

replies! {
    /// `ACL.TokenList`
    AclTokensReply { tokens: Option<Vec<AclTokenStub>> }
    /// `ACL.PolicyRead`
    AclPolicyReply { policy: Option<AclPolicy> }
    /// `ACL.PolicyResolve`, `ACL.PolicyBatchRead`
    AclPolicyBatchReply { policies: Option<Vec<AclPolicy>> }
    /// `ACL.PolicyList`
    AclPoliciesReply { policies: Option<Vec<AclPolicyStub>> }
    /// `ACL.RoleRead`
    AclRoleReply { role: Option<AclRole> }
    /// `ACL.RoleResolve`, `ACL.RoleBatchRead`, `ACL.RoleList`
    AclRolesReply { roles: Option<Vec<AclRole>> }
    /// `ACL.BindingRuleRead`
    AclBindingRuleReply { binding_rule: Option<AclBindingRule> }
    /// `ACL.BindingRuleList`
    AclBindingRulesReply { binding_rules: Option<Vec<AclBindingRule>> }
    /// `ACL.AuthMethodRead`
    AclAuthMethodReply { auth_method: Option<AclAuthMethod> }
    /// `ACL.AuthMethodList`
    AclAuthMethodsReply { auth_methods: Option<Vec<AclAuthMethodStub>> }
}
