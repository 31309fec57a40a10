//! Reads the ACL objects of boards, and creates their role.

use agent_base::{site, text::is_uuid};
use agent_core::wire::channel::ROLE;
pub use agent_health::board_acls::{BoardAcls, description, has_role, links, policy_name, policy_path, token_path};
use serde_json::{Value, json};

use super::admin::{Admin, text};
use crate::cli::client::ClientError;

/// Reads the lists of policies and tokens.
///
/// # Errors
/// The status is 401 if ACLs are disabled, and 403 if the request's token may not read them.
pub fn read(admin: &Admin) -> Result<BoardAcls, ClientError> {
    Ok(BoardAcls::new(admin.list("/v1/acl/policies", &[])?, admin.list("/v1/acl/tokens", &[])?))
}

/// Returns a board's tokens with their secrets, the newest first.
///
/// # Errors
/// One cannot be read.
pub fn read_tokens(acls: &BoardAcls, admin: &Admin, board: &str) -> Result<Vec<Value>, String> {
    let read = |accessor: &String| match admin.get(&token_path(accessor)) {
        Ok(token) if is_uuid(text(&token, "SecretID")) => Ok(token),
        Ok(_) => Err(format!("the token of {board} cannot be read: that needs acl = \"write\"")),
        Err(error) => Err(format!("the token of {board} cannot be read: {error}")),
    };
    acls.tokens_of(board).iter().map(read).collect()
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

/// Returns the ID of the role for boards, and creates it if it is missing. The role grants no rights.
///
/// # Errors
/// The role can neither be read nor created.
pub fn role(admin: &Admin) -> Result<String, String> {
    role_without_rights(admin, ROLE, "Makes a token a key of the encrypted channel of boards")
}

/// The same for the role that binds a token to a site.
///
/// # Errors
/// See [`role`].
pub fn site_role(admin: &Admin, name: &str) -> Result<String, String> {
    role_without_rights(admin, &site::role_name(name), &format!("Binds the token of a board to the site {name}"))
}

fn role_without_rights(admin: &Admin, name: &str, description: &str) -> Result<String, String> {
    let read = || admin.get(&format!("/v1/acl/role/name/{name}"));
    let role = match read() {
        Err(ClientError::Status { status: 404, .. }) => {
            let role = json!({ "Name": name, "Description": description });
            // Another command may have created it in the meantime.
            admin.put("/v1/acl/role", &role).or_else(|error| read().map_err(|_| error))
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
