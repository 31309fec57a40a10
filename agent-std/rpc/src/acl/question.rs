//! Questions about a token, in the terms of Consul's API.

use super::RulesError;
use crate::authorizer::{Access, Authorizer, Resource};

/// A question: does the token allow this?
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Question<'a> {
    /// Read or write a resource.
    Touch(Access, Resource<'a>),
    /// Read or write tokens, policies and roles.
    Acl(Access),
    /// List the keys with this prefix.
    List(&'a str),
    /// Read or write the rules about who may connect to this service.
    Intention(Access, &'a str),
}

impl<'a> Question<'a> {
    /// Parses the fields of a question in Consul's API: `resource` (`key`, `service`, …), `access` (`read` or `write`,
    /// and for keys also `list` and `write-prefix`) and `segment`, which is the name.
    ///
    /// # Errors
    /// The resource is unknown, or does not have this type of access.
    pub fn parse(resource: &str, access: &str, segment: &'a str) -> Result<Question<'a>, RulesError> {
        let wanted = access.to_ascii_lowercase();
        let is_write = match (resource, wanted.as_str()) {
            ("key", "list") => return Ok(Question::List(segment)),
            ("key", "write-prefix") => return Ok(Question::Touch(Access::Write, Resource::KeyPrefix(segment))),
            (_, "read") => Some(false),
            (_, "write") => Some(true),
            _ => None,
        };
        let how = if is_write == Some(true) { Access::Write } else { Access::Read };
        let question = match resource {
            "acl" => Question::Acl(how),
            "agent" => Question::Touch(how, Resource::Agent(segment)),
            "event" => Question::Touch(how, Resource::Event(segment)),
            "intention" => Question::Intention(how, segment),
            "key" => Question::Touch(how, Resource::Key(segment)),
            "keyring" => Question::Touch(how, Resource::Keyring),
            "mesh" => Question::Touch(how, Resource::Mesh),
            "node" => Question::Touch(how, Resource::Node(segment)),
            "on_call" => Question::Touch(how, Resource::OnCall),
            "operator" => Question::Touch(how, Resource::Operator),
            "peering" => Question::Touch(how, Resource::Peering),
            "query" => Question::Touch(how, Resource::Query(segment)),
            "service" => Question::Touch(how, Resource::Service(segment)),
            "session" => Question::Touch(how, Resource::Session(segment)),
            "snapshot" => Question::Touch(how, Resource::Snapshot),
            _ => return Err(RulesError(format!("Invalid ACL resource requested: {resource:?}"))),
        };
        match is_write {
            Some(_) => Ok(question),
            None => Err(RulesError(format!("Invalid access level for {resource} resource: {access}"))),
        }
    }

    /// Returns the fields `resource`, `access` and `segment`, which [`Question::parse`] reads.
    pub fn fields(self) -> [&'a str; 3] {
        let word = |access| if access == Access::Read { "read" } else { "write" };
        let (access, resource) = match self {
            Question::Touch(access, resource) => (access, resource),
            Question::Acl(access) => (access, Resource::Everything),
            Question::List(prefix) => (Access::Read, Resource::KeyPrefix(prefix)),
            Question::Intention(access, service) => return ["intention", word(access), service],
        };
        let (kind, name) = match resource {
            Resource::KeyPrefix(prefix) if access == Access::Read => return ["key", "list", prefix],
            Resource::KeyPrefix(prefix) => return ["key", "write-prefix", prefix],
            Resource::Key(name) => ("key", name),
            Resource::Node(name) => ("node", name),
            Resource::Service(name) => ("service", name),
            Resource::Session(name) => ("session", name),
            Resource::Event(name) => ("event", name),
            Resource::Query(name) => ("query", name),
            Resource::Agent(name) => ("agent", name),
            Resource::Keyring => ("keyring", ""),
            Resource::Operator => ("operator", ""),
            Resource::Mesh => ("mesh", ""),
            Resource::Peering => ("peering", ""),
            Resource::Snapshot => ("snapshot", ""),
            Resource::OnCall => ("on_call", ""),
            Resource::Everything => ("acl", ""),
        };
        [kind, word(access), name]
    }

    /// Returns whether `may` allows this.
    pub fn ask(self, may: &dyn Authorizer) -> bool {
        match self {
            Question::Touch(how, what) => may.allows(how, what),
            Question::Acl(how) => may.allows_acl(how),
            Question::List(prefix) => may.allows_list(prefix),
            Question::Intention(how, service) => may.allows_intention(how, service),
        }
    }
}
