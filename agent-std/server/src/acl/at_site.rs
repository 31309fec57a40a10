//! The rights of a token that is bound to a site: whatever its rules allow, it reads no node of another site.

use std::sync::Arc;

use agent_base::name_case::same;
use agent_rpc::{
    acl::{Question, RuleAuthorizer},
    authorizer::{Access, Authorizer, Resource},
};
use agent_store::state::Store;

use crate::leader::is_placeholder;

/// It keeps the defaults of [`Authorizer::allows_all`] and [`Authorizer::reads_catalog`], so every answer is filtered.
pub(super) struct AtSite {
    pub site: String,
    pub rules: RuleAuthorizer,
    pub store: Arc<Store>,
}

impl AtSite {
    fn sees(&self, name: &str) -> bool {
        match self.store.state().node(name) {
            Some(node) if !node.site().is_empty() => same(node.site(), &self.site),
            Some(node) if !is_placeholder(node) => true,
            // It may be at another site, or have been there: a moment ago, or in the history.
            _ => self.rules.allows(Access::Write, Resource::Node(name)),
        }
    }
}

impl Authorizer for AtSite {
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool {
        let is_allowed = self.rules.allows(access, resource);
        match (access, resource) {
            (Access::Read, Resource::Node(name) | Resource::Session(name)) => is_allowed && self.sees(name),
            _ => is_allowed,
        }
    }

    fn is_by_default(&self, question: Question<'_>) -> bool {
        self.rules.is_by_default(question)
    }

    fn site(&self) -> Option<&str> {
        Some(&self.site)
    }

    fn is_of_board(&self) -> bool {
        self.rules.is_of_board()
    }

    fn allows_acl(&self, access: Access) -> bool {
        self.rules.allows_acl(access)
    }

    fn allows_list(&self, prefix: &str) -> bool {
        self.rules.allows_list(prefix)
    }

    fn allows_intention(&self, access: Access, service: &str) -> bool {
        self.rules.allows_intention(access, service)
    }
}
