//! ACLs: tokens, policies, roles, auth methods and binding rules.

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{ByteString, GoTime, Map, Nanos, is_zero};
use crate::acl_template::Template;

/// A token. Requests carry its secret. Its accessor id is not secret.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclToken {
    /// UUID that identifies the token.
    #[serde(rename = "AccessorID")]
    pub accessor_id: String,
    /// UUID that gives the caller the token's rights.
    #[serde(rename = "SecretID")]
    pub secret_id: String,
    /// Free text.
    pub description: String,
    /// Policies of the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<Vec<AclLink>>,
    /// Roles of the token.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub roles: Option<Vec<AclLink>>,
    /// Service identities. Each gives the rights that a service usually needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_identities: Option<Vec<AclServiceIdentity>>,
    /// Node identities. Each gives the rights that an agent usually needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_identities: Option<Vec<AclNodeIdentity>>,
    /// Templated policies. Each gives the rights of a built-in template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templated_policies: Option<Vec<AclTemplatedPolicy>>,
    /// `client` or `management` if the API from before Consul 1.4 created the token. The HTTP API does not show this
    /// field.
    #[serde(rename = "Type", skip_serializing_if = "is_zero")]
    pub kind: String,
    /// Rules of the token itself. Only tokens from the API before Consul 1.4 have them.
    #[serde(skip_serializing_if = "is_zero")]
    pub rules: String,
    /// Whether the token is only known in its own datacenter.
    pub local: bool,
    /// The auth method that created the token at a login.
    #[serde(skip_serializing_if = "is_zero")]
    pub auth_method: String,
    /// When the token expires. `None` means never.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiration_time: Option<GoTime>,
    /// Only in requests: the lifetime of the token in nanoseconds.
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "is_zero")]
    pub expiration_ttl: Nanos,
    /// When the token was created.
    pub create_time: GoTime,
    /// Hash of all fields that can be changed.
    pub hash: ByteString,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// Leaves out the secret.
impl std::fmt::Debug for AclToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut shown = f.debug_struct("AclToken");
        shown.field("accessor_id", &self.accessor_id).field("description", &self.description);
        shown.field("policies", &self.policies).field("roles", &self.roles).finish_non_exhaustive()
    }
}

/// A link to a policy or role by its id. Requests may give only the name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclLink {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Current name. The store only relies on the id.
    pub name: String,
}

/// The rights that an instance of a service and its sidecar need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclServiceIdentity {
    /// Service name.
    pub service_name: String,
    /// Datacenters where the rights are valid. `None` means all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datacenters: Option<Vec<String>>,
}

/// The rights that an agent needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclNodeIdentity {
    /// Node name.
    pub node_name: String,
    /// Datacenter where the rights are valid.
    pub datacenter: String,
}

/// The rights of a built-in [`Template`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclTemplatedPolicy {
    /// Name of the template.
    pub template_name: String,
    /// Its variables, if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub template_variables: Option<AclTemplateVariables>,
    /// Datacenters where the rights are valid. `None` means all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datacenters: Option<Vec<String>>,
}

/// The variables of a templated policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclTemplateVariables {
    /// Name of a service or node.
    #[serde(alias = "name")]
    pub name: String,
}

impl AclTemplatedPolicy {
    /// Returns the variable `Name`, or an empty text.
    pub fn variable(&self) -> &str {
        self.template_variables.as_ref().map_or("", |variables| &variables.name)
    }

    /// Returns its rules.
    ///
    /// # Errors
    /// The template is unknown, or the variables do not fit it.
    pub fn rules(&self) -> Result<String, String> {
        let unknown = || format!("no such ACL templated policy with Name {:?}", self.template_name);
        Template::named(&self.template_name).ok_or_else(unknown)?.rules(self.variable())
    }
}

/// For example `builtin/service "web"`.
impl std::fmt::Display for AclTemplatedPolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.variable() {
            "" => f.write_str(&self.template_name),
            name => write!(f, "{} {name:?}", self.template_name),
        }
    }
}

/// A policy: a named set of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclPolicy {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Unique name.
    pub name: String,
    /// Free text.
    pub description: String,
    /// The rules as they were written, in HCL or JSON.
    pub rules: String,
    /// Language of the rules: 0 for the current one, 1 for the one from before Consul 1.4. The HTTP API does not show
    /// this field.
    #[serde(skip_serializing_if = "is_zero")]
    pub syntax: i64,
    /// Datacenters where the policy is valid. `None` means all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub datacenters: Option<Vec<String>>,
    /// Hash of all fields that can be changed.
    pub hash: ByteString,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// A role: a named set of policies and identities.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclRole {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Unique name.
    pub name: String,
    /// Free text.
    pub description: String,
    /// Policies of the role.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policies: Option<Vec<AclLink>>,
    /// Service identities. Each gives the rights that a service usually needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_identities: Option<Vec<AclServiceIdentity>>,
    /// Node identities. Each gives the rights that an agent usually needs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_identities: Option<Vec<AclNodeIdentity>>,
    /// Templated policies. Each gives the rights of a built-in template.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub templated_policies: Option<Vec<AclTemplatedPolicy>>,
    /// Hash of all fields that can be changed.
    pub hash: ByteString,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// A way in which people and external programs prove their identity at a login.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclAuthMethod {
    /// Unique name.
    pub name: String,
    /// `jwt`. Consul also has `kubernetes`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Name to show to people.
    #[serde(skip_serializing_if = "is_zero")]
    pub display_name: String,
    /// Free text.
    #[serde(skip_serializing_if = "is_zero")]
    pub description: String,
    /// Lifetime of the tokens that the method creates, in nanoseconds. 0 means forever. The HTTP API shows this
    /// duration as text.
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "is_zero")]
    pub max_token_ttl: Nanos,
    /// `local` or `global`: whether the tokens are known only in this datacenter, or everywhere.
    #[serde(skip_serializing_if = "is_zero")]
    pub token_locality: String,
    /// Settings that depend on the kind.
    pub config: Option<Map<Value>>,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

/// A rule that gives rights to callers that log in with an auth method.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AclBindingRule {
    /// UUID.
    #[serde(rename = "ID")]
    pub id: String,
    /// Free text.
    pub description: String,
    /// The auth method that the rule belongs to.
    pub auth_method: String,
    /// Boolean expression over the facts that the method has verified. The rule applies if it is true. An empty
    /// selector matches every caller.
    pub selector: String,
    /// What the caller gets: `service`, `node`, `role`, `policy` or `templated-policy`.
    pub bind_type: String,
    /// The name of it. `${…}` is replaced with a fact that the method has verified.
    pub bind_name: String,
    /// The variables of a templated policy. `${…}` is replaced in them, too.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bind_vars: Option<AclTemplateVariables>,
    /// Raft index of its creation.
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
}

impl AclBindingRule {
    /// Whether it has a type that Consul 1.8.7 does not have.
    pub fn has_later_type(&self) -> bool {
        matches!(self.bind_type.as_str(), "policy" | "templated-policy")
    }
}
