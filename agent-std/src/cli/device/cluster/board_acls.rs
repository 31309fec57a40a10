//! Reads the ACL objects of boards, and writes their policies and roles.

use std::collections::BTreeSet;

pub use agent_base::board_token::policy_name;
use agent_base::{site, text::is_uuid};
use agent_core::wire::channel::ROLE;
pub use agent_health::board_acls::{
    BoardAcls, description, has_role, is_rotating, is_unconfirmed, links, policy_path, token_path,
    unconfirmed_description,
};
use serde_json::{Value, json};

use super::policy::{self, Rule};
use crate::cli::client::{Client, ClientError, text};

/// A step that reverts a change.
pub enum Undo {
    /// Delete the object at this path.
    Delete(String),
    /// Write this policy or token back to its path.
    Restore(String, Value),
}

/// Reads the lists of policies and tokens.
///
/// # Errors
/// The status is 401 if ACLs are disabled, and 403 if the request's token may not read them.
pub fn read(client: &Client) -> Result<BoardAcls, ClientError> {
    Ok(BoardAcls::new(client.list("/v1/acl/policies", &[])?, client.list("/v1/acl/tokens", &[])?))
}

/// Returns a board's tokens with their secrets, the newest first.
///
/// # Errors
/// One cannot be read.
pub fn read_tokens(acls: &BoardAcls, client: &Client, board: &str) -> Result<Vec<Value>, String> {
    let read = |listed: &Value| match client.read(&token_path(text(listed, "AccessorID")), &[]) {
        Ok(token) if is_uuid(text(&token, "SecretID")) => Ok(token),
        Ok(_) => Err(format!("the token of {board} cannot be read: that needs acl = \"write\"")),
        Err(error) => Err(format!("the token of {board} cannot be read: {error}")),
    };
    acls.tokens_of(board).into_iter().map(read).collect()
}

/// Writes the policy of a board, and returns its ID. Unless the board `is_new`, it loses no rule: it still runs with its
/// old settings, and may roll back to them.
///
/// # Errors
/// A request has failed. `undo` reverts what may have been written.
pub(crate) fn write_policy(
    acls: &BoardAcls,
    client: &Client,
    board: &str,
    rules: &[Rule],
    is_new: bool,
    undo: &mut Vec<Undo>,
) -> Result<String, ClientError> {
    let Some(id) = acls.policy(board) else {
        let policy = json!({
            "Name": policy_name(board), "Description": description(board), "Rules": policy::extend("", rules),
        });
        let id = text(&client.put_object("/v1/acl/policy", &policy)?, "ID").to_owned();
        undo.push(Undo::Delete(policy_path(&id)));
        return Ok(id);
    };
    let before = client.read(&policy_path(id), &[])?;
    let mut after = before.clone();
    after["Rules"] = policy::extend(if is_new { "" } else { text(&before, "Rules") }, rules).into();
    if after != before {
        undo.push(Undo::Restore(policy_path(id), before));
        client.put_object(&policy_path(id), &after)?;
    }
    Ok(id.to_owned())
}

/// Whether [`write_policy`] would change the policy of a board that is not new.
///
/// # Errors
/// The policy cannot be read.
pub(crate) fn lacks_rules(acls: &BoardAcls, client: &Client, board: &str, rules: &[Rule]) -> Result<bool, ClientError> {
    let Some(id) = acls.policy(board) else { return Ok(true) };
    let policy = client.read(&policy_path(id), &[])?;
    Ok(policy::extend(text(&policy, "Rules"), rules) != text(&policy, "Rules").trim())
}

/// Returns the sites that have a role.
///
/// # Errors
/// The roles cannot be read.
pub fn all_sites(client: &Client) -> Result<BTreeSet<String>, ClientError> {
    let roles: Vec<Value> = client.list("/v1/acl/roles", &[])?;
    Ok(roles.iter().filter_map(|role| site::of_role(text(role, "Name"))).map(str::to_ascii_lowercase).collect())
}

/// Explains an error of [`read`]. `command` is the name of this program.
pub fn unreadable(error: &ClientError, command: &str) -> String {
    match error {
        ClientError::Status { status: 401, .. } => {
            format!("ACLs are not enabled in this cluster, and boards need them: run `{command} acl enable` first")
        }
        ClientError::Status { status: 403, .. } => format!(
            "Error reading ACLs: {error}. In a new cluster, run `{command} acl enable` first. Otherwise, pass a \
             management token: -cluster=DIRECTORY takes the one in that directory"
        ),
        ClientError::Transport { .. } => {
            format!("Error reading ACLs: {error}. Run this command on a server, or select one with -http-addr")
        }
        _ => format!("Error reading ACLs: {error}"),
    }
}

/// Returns the sites to which a token is bound. Only a token that was changed by hand has several.
pub fn sites(token: &Value) -> impl Iterator<Item = String> {
    links(token, "Roles").filter_map(|link| site::of_role(text(link, "Name"))).map(str::to_ascii_lowercase)
}

/// Returns the site to which the tokens of a board are bound.
///
/// # Errors
/// There are several.
pub fn site_of(board: &str, tokens: &[Value]) -> Result<Option<String>, String> {
    let mut bound: BTreeSet<String> = tokens.iter().flat_map(sites).collect();
    match (bound.pop_first(), bound.first()) {
        (Some(site), Some(other)) => Err(format!(
            "{board} is bound to the sites {site} and {other}: choose one with -site of `device provision`"
        )),
        (site, _) => Ok(site),
    }
}

/// Returns the ID of the role for boards, and creates it if it is missing. The role grants no rights.
///
/// # Errors
/// The role can neither be read nor created.
pub fn role(client: &Client) -> Result<String, String> {
    role_without_rights(client, ROLE, "Makes a token a key of the encrypted channel of boards")
}

/// The same for the role that binds a token to a site.
///
/// # Errors
/// See [`role`].
pub fn site_role(client: &Client, name: &str) -> Result<String, String> {
    role_without_rights(client, &site::role_name(name), &format!("Binds the token of a board to the site {name}"))
}

fn role_without_rights(client: &Client, name: &str, description: &str) -> Result<String, String> {
    let read = || client.read(&format!("/v1/acl/role/name/{name}"), &[]);
    let role = match read() {
        Err(ClientError::Status { status: 404, .. }) => {
            let role = json!({ "Name": name, "Description": description });
            // Another command may have created it in the meantime.
            client.put_object("/v1/acl/role", &role).or_else(|error| read().map_err(|_| error))
        }
        found => found,
    };
    role.map(|role| text(&role, "ID").to_owned()).map_err(|error| format!("Error creating the role {name}: {error}"))
}

/// Returns a board's token with links to its policy and to `roles`, and to no other site. It keeps all other links.
pub fn linked(token: &Value, policy: &str, roles: &[String]) -> Value {
    let mut linked = token.clone();
    if links(token, "Policies").all(|link| link["ID"] != policy) {
        linked["Policies"] = links(token, "Policies").cloned().chain([json!({ "ID": policy })]).collect();
    }
    let stays = |link: &&Value| site::of_role(text(link, "Name")).is_none() || roles.iter().any(|id| link["ID"] == *id);
    let missing = roles.iter().filter(|id| links(token, "Roles").all(|link| link["ID"] != **id));
    linked["Roles"] =
        links(token, "Roles").filter(stays).cloned().chain(missing.map(|id| json!({ "ID": id }))).collect();
    linked
}
