//! ACL objects with IDs. They can be found by the beginning of the ID, or by name.

use agent_base::{error_kind::ErrorKind, product::Product};
use clap::ArgMatches;
use serde_json::Value;

use super::{given, path};
use crate::cli::{
    client::{Client, ClientError, text},
    context::{Context, Outcome},
    flags,
};

/// A type of ACL object.
pub(super) struct ObjectType {
    /// Its name in messages.
    pub(super) word: &'static str,
    /// Its name in the messages for which Consul uses a shorter one.
    short: &'static str,
    /// Path of a single object, without its ID.
    pub(super) one: &'static str,
    /// Path of the list of all objects.
    pub(super) all: &'static str,
    /// Name of the field with the ID.
    id: &'static str,
}

pub(super) const POLICY: ObjectType =
    ObjectType { word: "policy", short: "policy", one: "/v1/acl/policy", all: "/v1/acl/policies", id: "ID" };
pub(super) const ROLE: ObjectType =
    ObjectType { word: "role", short: "role", one: "/v1/acl/role", all: "/v1/acl/roles", id: "ID" };
pub(super) const TOKEN: ObjectType =
    ObjectType { word: "token", short: "token", one: "/v1/acl/token", all: "/v1/acl/tokens", id: "AccessorID" };
pub(super) const RULE: ObjectType = ObjectType {
    word: "binding rule",
    short: "rule",
    one: "/v1/acl/binding-rule",
    all: "/v1/acl/binding-rules",
    id: "ID",
};

/// ID of the anonymous token, which applies to requests without a token.
pub(super) const ANONYMOUS: &str = "00000000-0000-0000-0000-000000000002";

/// Length of a UUID as text.
const WHOLE: usize = 36;

impl ObjectType {
    /// Returns the path of the object with this ID.
    pub(super) fn path(&self, id: &str) -> String {
        path(self.one, id)
    }

    /// Returns the full ID that starts with `begin`.
    pub(super) fn resolve(&self, client: &Client, begin: &str) -> Result<String, String> {
        if begin.len() == WHOLE {
            return Ok(begin.to_owned());
        }
        if self.id == TOKEN.id && begin == "anonymous" {
            return Ok(ANONYMOUS.to_owned());
        }
        let all = client.list::<Value>(self.all, &[]).map_err(|error| error.to_string())?;
        let mut found = all.iter().map(|one| text(one, self.id)).filter(|id| id.starts_with(begin));
        match (found.next(), found.next()) {
            (Some(id), None) => Ok(id.to_owned()),
            (None, _) => Err(format!("No such {} ID with prefix: {begin}", self.short)),
            _ => Err(format!("Partial {} ID is not unique", self.short)),
        }
    }

    /// Returns the ID of the object with this name.
    fn named(&self, client: &Client, name: &str) -> Result<String, String> {
        let all = client.list::<Value>(self.all, &[]).map_err(|error| error.to_string())?;
        let found = all.iter().find(|one| text(one, "Name") == name);
        found.map(|one| text(one, self.id).to_owned()).ok_or_else(|| format!("No such {} with name {name}", self.short))
    }

    /// Returns the ID of the object that `-id` or else `-name` selects. If neither is given, the error is `missing`.
    pub(super) fn chosen(&self, client: &Client, matches: &ArgMatches, missing: &str) -> Result<String, String> {
        flags::excludes(matches, "accessor-id", &["id"])?;
        let optional = |flag| matches.try_contains_id(flag).ok().and_then(|_| given(matches, flag));
        let id = match (given(matches, "id").or(optional("accessor-id")), optional("name")) {
            (Some(begin), _) => self.resolve(client, begin),
            (None, Some(name)) => self.named(client, name),
            (None, None) => return Err(missing.to_owned()),
        };
        id.map_err(|why| format!("Error determining {} ID: {why}", self.word))
    }

    /// Deletes the object that the flags select.
    pub(super) fn delete(&self, context: &mut Context<'_>, matches: &ArgMatches, missing: &str) -> Outcome {
        flags::no_arguments(matches)?;
        flags::excludes(matches, "id", &["name"])?;
        let client = Client::connect(context, matches)?;
        let id = self.chosen(&client, matches, missing)?;
        // Servers confirm the deletion of anything, such as a token's secret in place of its ID.
        let is_missing = match client.read(&self.path(&id), &[]) {
            Err(ClientError::Status { status, body }) => {
                status == 404 || ErrorKind::of(&body) == ErrorKind::UnknownToken
            }
            _ => false,
        };
        client.delete(&self.path(&id), &[]).map_err(|error| format!("Error deleting {} {id:?}: {error}", self.word))?;
        if is_missing {
            let why = format!("there is no {} with this {}, so nothing was deleted", self.word, self.id);
            if context.product == Product::Lictor {
                return Err(format!("Error: {why}").into());
            }
            context.complain(&format!("Warning: {why}"));
        }
        deleted(context, self.word, &id);
        Ok(())
    }
}

/// Prints `Policy "…" deleted successfully`.
pub(super) fn deleted(context: &mut Context<'_>, word: &str, id: &str) {
    let (first, rest) = word.split_at(1);
    context.say(&format!("{}{rest} {id:?} deleted successfully", first.to_uppercase()));
}
