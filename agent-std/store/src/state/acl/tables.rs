//! The ACL tables, and reads of them.

use std::{fmt, sync::Arc};

use agent_base::{
    model::{AclAuthMethod, AclBindingRule, AclLink, AclPolicy, AclRole, AclToken},
    msgpack, site,
};
use imbl::OrdMap;
use serde::Deserialize;

use crate::{
    acl_builtin::{GLOBAL_MANAGEMENT, MANAGEMENT},
    state::{
        kv::with_prefix,
        tables::{Name, State, fold},
    },
};

// Kinds of records in Consul's archives.
pub(in crate::state) const BOOTSTRAP: u8 = 11;
pub(in crate::state) const TOKEN: u8 = 17;
pub(in crate::state) const POLICY: u8 = 19;
pub(in crate::state) const ROLE: u8 = 23;
pub(in crate::state) const BINDING_RULE: u8 = 25;
pub(in crate::state) const AUTH_METHOD: u8 = 27;

/// An object with an id and a unique name. The case of both does not matter.
pub trait Labelled {
    fn id(&self) -> &str;
    fn name(&self) -> &str;
}

impl Labelled for AclPolicy {
    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }
}

impl Labelled for AclRole {
    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }
}

/// Objects that can be found by id and by name.
#[derive(Clone)]
pub struct Named<T> {
    by_id: OrdMap<Name, Arc<T>>,
    ids: OrdMap<Name, Name>,
}

impl<T> Default for Named<T> {
    fn default() -> Self {
        Named { by_id: OrdMap::new(), ids: OrdMap::new() }
    }
}

impl<T: Labelled> Named<T> {
    pub fn get(&self, id: &str) -> Option<&Arc<T>> {
        self.by_id.get(&fold(id))
    }

    pub fn by_name(&self, name: &str) -> Option<&Arc<T>> {
        self.by_id.get(self.ids.get(&fold(name))?)
    }

    /// All objects, ordered by id.
    pub fn iter(&self) -> impl Iterator<Item = &Arc<T>> {
        self.by_id.values()
    }

    /// Returns whether another object has the same name.
    pub fn is_taken(&self, item: &T) -> bool {
        self.by_name(item.name()).is_some_and(|other| !other.id().eq_ignore_ascii_case(item.id()))
    }

    pub fn insert(&mut self, item: T) {
        self.remove(item.id());
        let id = fold(item.id());
        self.ids.insert(fold(item.name()), Arc::clone(&id));
        self.by_id.insert(id, Arc::new(item));
    }

    /// Returns `false` if there was no such object.
    pub fn remove(&mut self, id: &str) -> bool {
        let id = fold(id);
        let Some(known) = self.by_id.remove(&id) else { return false };
        let name = fold(known.name());
        // While objects are copied one by one, another one may already have this name.
        if self.ids.get(&name) == Some(&id) {
            self.ids.remove(&name);
        }
        true
    }
}

/// All ACL tables.
#[derive(Clone, Default)]
pub struct AclTables {
    pub policies: Named<AclPolicy>,
    pub roles: Named<AclRole>,
    /// Tokens by secret.
    tokens: OrdMap<Name, Arc<AclToken>>,
    /// Secrets by accessor id.
    accessors: OrdMap<Name, Name>,
    /// Auth methods by name.
    auth_methods: OrdMap<Name, Arc<AclAuthMethod>>,
    /// Binding rules by id.
    binding_rules: OrdMap<Name, Arc<AclBindingRule>>,
}

/// Shows the number of objects, but no secrets.
impl fmt::Debug for AclTables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = (self.tokens.len(), self.policies.by_id.len(), self.roles.by_id.len());
        f.debug_tuple("AclTables").field(&counts).finish()
    }
}

impl AclTables {
    /// Whether any role binds tokens to a site. Without one, the metadata `site` of a board is only a label.
    pub fn has_sites(&self) -> bool {
        with_prefix(&self.roles.ids, &site::role_name("")).next().is_some()
    }

    /// A token by its secret.
    pub fn token(&self, secret: &str) -> Option<&Arc<AclToken>> {
        self.tokens.get(secret)
    }

    pub fn token_by_accessor(&self, id: &str) -> Option<&Arc<AclToken>> {
        self.tokens.get(self.accessors.get(&fold(id))?)
    }

    /// All tokens, ordered by secret.
    pub fn tokens(&self) -> impl Iterator<Item = &Arc<AclToken>> {
        self.tokens.values()
    }

    pub fn insert_token(&mut self, token: AclToken) {
        let secret: Name = token.secret_id.as_str().into();
        if !token.accessor_id.is_empty()
            && let Some(old) = self.accessors.insert(fold(&token.accessor_id), Arc::clone(&secret))
            && old != secret
        {
            self.tokens.remove(&old);
        }
        self.tokens.insert(secret, Arc::new(token));
    }

    pub fn remove_token(&mut self, secret: &str) -> bool {
        let Some(token) = self.tokens.remove(secret) else { return false };
        self.accessors.remove(&fold(&token.accessor_id));
        true
    }

    pub fn tokens_of_method(&self, name: &str) -> impl Iterator<Item = &Arc<AclToken>> {
        self.tokens().filter(move |token| !name.is_empty() && token.auth_method.eq_ignore_ascii_case(name))
    }

    /// An auth method by name.
    pub fn auth_method(&self, name: &str) -> Option<&Arc<AclAuthMethod>> {
        self.auth_methods.get(&fold(name))
    }

    /// All auth methods, ordered by name.
    pub fn auth_methods(&self) -> impl Iterator<Item = &Arc<AclAuthMethod>> {
        self.auth_methods.values()
    }

    pub fn insert_auth_method(&mut self, method: AclAuthMethod) {
        self.auth_methods.insert(fold(&method.name), Arc::new(method));
    }

    pub fn remove_auth_method(&mut self, name: &str) -> bool {
        self.auth_methods.remove(&fold(name)).is_some()
    }

    /// A binding rule by id.
    pub fn binding_rule(&self, id: &str) -> Option<&Arc<AclBindingRule>> {
        self.binding_rules.get(&fold(id))
    }

    /// All binding rules, ordered by id.
    pub fn binding_rules(&self) -> impl Iterator<Item = &Arc<AclBindingRule>> {
        self.binding_rules.values()
    }

    pub fn rules_of_method(&self, name: &str) -> impl Iterator<Item = &Arc<AclBindingRule>> {
        self.binding_rules().filter(move |rule| rule.auth_method.eq_ignore_ascii_case(name))
    }

    pub fn insert_binding_rule(&mut self, rule: AclBindingRule) {
        self.binding_rules.insert(fold(&rule.id), Arc::new(rule));
    }

    pub fn remove_binding_rule(&mut self, id: &str) -> bool {
        self.binding_rules.remove(&fold(id)).is_some()
    }

    /// Returns whether the token has all rights and never expires.
    pub fn manages(&self, token: &AclToken) -> bool {
        let by_role = || {
            let roles = token.roles.iter().flatten().filter_map(|link| self.roles.get(&link.id));
            roles.into_iter().any(|role| has_management(&role.policies))
        };
        let is_old = || token.kind == MANAGEMENT && token.policies.is_none();
        token.expiration_time.is_none() && (has_management(&token.policies) || by_role() || is_old())
    }

    /// Returns whether any token can still change ACLs.
    pub fn has_manager(&self) -> bool {
        self.tokens().any(|token| self.manages(token))
    }

    /// Returns a token as the API shows it. Links have the current names, and links to deleted objects are left out.
    pub fn shown_token(&self, token: &AclToken) -> AclToken {
        AclToken {
            policies: named(&token.policies, &self.policies),
            roles: named(&token.roles, &self.roles),
            ..token.clone()
        }
    }

    /// Returns a role as the API shows it, in the same way as [`AclTables::shown_token`].
    pub fn shown_role(&self, role: &AclRole) -> AclRole {
        AclRole { policies: named(&role.policies, &self.policies), ..role.clone() }
    }
}

fn named<T: Labelled>(links: &Option<Vec<AclLink>>, table: &Named<T>) -> Option<Vec<AclLink>> {
    let links = links.iter().flatten().filter_map(|link| table.get(&link.id));
    let links: Vec<AclLink> = links.map(|item| AclLink { id: item.id().into(), name: item.name().into() }).collect();
    Some(links).filter(|links| !links.is_empty())
}

pub(super) fn has_management(policies: &Option<Vec<AclLink>>) -> bool {
    policies.iter().flatten().any(|link| link.id == GLOBAL_MANAGEMENT)
}

impl State {
    /// The ACL tables.
    pub fn acl(&self) -> &AclTables {
        &self.acl
    }

    /// The indexes of the token, policy and role tables, and of the last restore. While these stay the same, so do the
    /// rights of every token.
    pub fn acl_stamp(&self) -> [u64; 4] {
        let tables = &self.indexes;
        [tables.acl_tokens, tables.acl_policies, tables.acl_roles, tables.restored]
    }

    /// Index of the table of auth methods.
    pub fn auth_methods_index(&self) -> u64 {
        self.indexes.acl_auth_methods
    }

    /// Index of the table of binding rules.
    pub fn binding_rules_index(&self) -> u64 {
        self.indexes.acl_binding_rules
    }

    /// The index at which the cluster's ACLs were last bootstrapped, or 0 if they never were.
    pub fn bootstrap_index(&self) -> u64 {
        self.indexes.acl_bootstrap
    }

    pub(in crate::state) fn load_token(&mut self, token: AclToken) {
        self.indexes.acl_tokens = self.indexes.acl_tokens.max(token.modify_index);
        self.acl.insert_token(token);
    }

    pub(in crate::state) fn load_policy(&mut self, policy: AclPolicy) {
        self.indexes.acl_policies = self.indexes.acl_policies.max(policy.modify_index);
        self.acl.policies.insert(policy);
    }

    pub(in crate::state) fn load_role(&mut self, role: AclRole) {
        self.indexes.acl_roles = self.indexes.acl_roles.max(role.modify_index);
        self.acl.roles.insert(role);
    }

    pub(in crate::state) fn load_auth_method(&mut self, method: AclAuthMethod) {
        self.indexes.acl_auth_methods = self.indexes.acl_auth_methods.max(method.modify_index);
        self.acl.insert_auth_method(method);
    }

    pub(in crate::state) fn load_binding_rule(&mut self, rule: AclBindingRule) {
        self.indexes.acl_binding_rules = self.indexes.acl_binding_rules.max(rule.modify_index);
        self.acl.insert_binding_rule(rule);
    }

    /// Loads a record of a Consul archive if it belongs to the ACLs. Returns whether it does.
    pub(in crate::state) fn load_acl_record(&mut self, kind: u8, value: &[u8]) -> Result<bool, msgpack::Error> {
        match kind {
            // Only Consul before 1.4 wrote this record. Later versions write a table index instead.
            BOOTSTRAP => {
                #[derive(Default, Deserialize)]
                #[serde(default, rename_all = "PascalCase")]
                struct Mark {
                    modify_index: u64,
                }
                let Mark { modify_index } = msgpack::from_record(value)?;
                self.indexes.acl_bootstrap = self.indexes.acl_bootstrap.max(modify_index);
            }
            TOKEN => self.load_token(msgpack::from_record(value)?),
            POLICY => self.load_policy(msgpack::from_record(value)?),
            ROLE => self.load_role(msgpack::from_record(value)?),
            BINDING_RULE => self.load_binding_rule(msgpack::from_record(value)?),
            AUTH_METHOD => self.load_auth_method(msgpack::from_record(value)?),
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Prevents another bootstrap if a token can already manage the ACLs. Earlier versions of this program saved ACLs
    /// without the bootstrap index. Without this step, anyone could bootstrap such a cluster again and get all rights.
    pub(in crate::state) fn close_bootstrap(&mut self) {
        if self.indexes.acl_bootstrap == 0 && self.acl.has_manager() {
            self.indexes.acl_bootstrap = self.indexes.acl_tokens.max(1);
        }
    }
}
