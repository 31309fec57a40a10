//! Authorization. Every endpoint asks the authorizer of the request's token whether an access is allowed. [`AllowAll`]
//! answers if ACLs are off, [`crate::acl`] if they are on.

use std::sync::Arc;

use agent_base::BoxFuture;

use super::{RpcError, acl::Question};

/// The key in which the leader stores open alerts and undelivered messages. They have the names and outputs of all
/// checks, so a token needs [`Authorizer::reads_catalog`] to read it, and `operator:write` to write it.
pub const ALERTS_KEY: &str = "lictor/alerts";

/// The object that a call wants to access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resource<'a> {
    /// A key.
    Key(&'a str),
    /// All keys that begin with this prefix.
    KeyPrefix(&'a str),
    /// A node.
    Node(&'a str),
    /// A service.
    Service(&'a str),
    /// The sessions of a node, by the node's name.
    Session(&'a str),
    /// A user event.
    Event(&'a str),
    /// A prepared query, by its name.
    Query(&'a str),
    /// The gossip keys.
    Keyring,
    /// The servers: their Raft configuration, autopilot, and settings that affect the whole cluster.
    Operator,
    /// The settings of all proxies, and gateways. Without a rule for it, that for the operator counts.
    Mesh,
    /// Cluster peering, which does not exist here. Without a rule for it, that for the operator counts.
    Peering,
    /// An agent, by its node's name.
    Agent(&'a str),
    /// An archive of the whole state. To save one is a read, and to restore one is a write.
    Snapshot,
    /// Silences, and the requests that restart or identify a board. Without a rule for it, that for the operator counts.
    OnCall,
    /// Everything, including secrets.
    Everything,
}

/// The kind of access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Read access.
    Read,
    /// Write access.
    Write,
}

/// Looks up tokens without waiting.
pub trait Tokens: Send + Sync + 'static {
    /// Returns what the token with this secret may do. An empty secret stands for the anonymous token. This is called
    /// for every request and must be fast.
    ///
    /// # Errors
    /// `ACL not found`: there is no such token.
    fn authorizer(&self, secret: &str) -> Result<Arc<dyn Authorizer>, RpcError>;

    /// Returns the accessor id of the token with this secret. It identifies the token without revealing the secret.
    /// `None` if the token is unknown.
    fn accessor(&self, _secret: &str) -> Option<String> {
        None
    }
}

/// Looks up tokens like [`Tokens`], but may have to ask a server about a token that it has not seen before.
pub trait Resolver: Send + Sync + 'static {
    /// Returns what the token with this secret may do. An empty secret stands for the anonymous token.
    ///
    /// # Errors
    /// `ACL not found`: there is no such token.
    fn resolve<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<Arc<dyn Authorizer>, RpcError>>;

    /// Returns the accessor id of the token with this secret, or `None` if the token is unknown.
    fn accessor<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Option<String>>;
}

/// Every implementation of [`Tokens`] is also a resolver, which never waits.
impl<T: Tokens> Resolver for T {
    fn resolve<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Result<Arc<dyn Authorizer>, RpcError>> {
        Box::pin(std::future::ready(self.authorizer(secret)))
    }

    fn accessor<'a>(&'a self, secret: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(std::future::ready(Tokens::accessor(self, secret)))
    }
}

/// What one token may do. The methods are called often and must be fast. No locks are held during the calls.
pub trait Authorizer: Send + Sync + 'static {
    /// Whether the token has this access to `resource`.
    fn allows(&self, access: Access, resource: Resource<'_>) -> bool;

    /// Whether the token may do this only because the default policy is `allow`.
    fn is_by_default(&self, _question: Question<'_>) -> bool {
        false
    }

    /// Whether the token may do everything. If so, callers need not filter their results.
    fn allows_all(&self) -> bool {
        false
    }

    /// Whether the token may read all nodes and services, whatever their names are.
    fn reads_catalog(&self) -> bool {
        self.allows_all()
    }

    /// The site that the token is bound to, in lower case. It reads no node of another site then.
    fn site(&self) -> Option<&str> {
        None
    }

    /// Whether the token has the role or the policy of a board.
    fn is_of_board(&self) -> bool {
        false
    }

    /// Whether the token may read or change tokens, policies and roles.
    fn allows_acl(&self, access: Access) -> bool {
        self.allows(access, Resource::Everything)
    }

    /// Whether the token may list the keys that begin with `prefix`. Only asked if `enable_key_list_policy` is set.
    fn allows_list(&self, prefix: &str) -> bool {
        self.allows(Access::Read, Resource::KeyPrefix(prefix))
    }

    /// Whether the token may read or change which services may connect to `service` in the mesh.
    fn allows_intention(&self, access: Access, service: &str) -> bool {
        self.allows(access, Resource::Service(service))
    }
}

impl dyn Authorizer {
    /// Whether the token may read `resource`.
    pub fn reads(&self, resource: Resource<'_>) -> bool {
        self.allows(Access::Read, resource)
    }

    /// Returns an error if the token does not have this access.
    ///
    /// # Errors
    /// `Permission denied`.
    pub fn require(&self, access: Access, resource: Resource<'_>) -> Result<(), RpcError> {
        if self.allows(access, resource) { Ok(()) } else { Err(RpcError::endpoint("Permission denied")) }
    }
}

/// Allows everything. Used if ACLs are off.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllowAll;

impl Tokens for AllowAll {
    fn authorizer(&self, _: &str) -> Result<Arc<dyn Authorizer>, RpcError> {
        Ok(Arc::new(AllowAll))
    }
}

impl Authorizer for AllowAll {
    fn allows(&self, _: Access, _: Resource<'_>) -> bool {
        true
    }

    fn allows_all(&self) -> bool {
        true
    }
}
