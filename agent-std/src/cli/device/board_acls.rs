//! The ACL objects of boards: one policy for each board, its token, and the role that makes a token a key of the channel.
//!
//! A token of a board has its policy, the role and its description. It is still found if one of the three was lost.

use agent_base::{site, text::is_uuid};
use agent_core::wire::channel::ROLE;
use serde_json::{Value, json};

use super::admin::{Admin, text};
use crate::cli::client::ClientError;

/// The policies and tokens of a cluster, without their rules and secrets.
pub struct BoardAcls {
    policies: Vec<Value>,
    /// All tokens, also those that belong to no board.
    pub tokens: Vec<Value>,
}

impl BoardAcls {
    /// Reads the lists.
    ///
    /// # Errors
    /// The status is 401 if ACLs are disabled, and 403 if the request's token may not read them.
    pub fn read(admin: &Admin) -> Result<Self, ClientError> {
        Ok(BoardAcls { policies: admin.list("/v1/acl/policies", &[])?, tokens: admin.list("/v1/acl/tokens", &[])? })
    }

    /// Returns the ID of a board's policy.
    pub fn policy(&self, board: &str) -> Option<&str> {
        let name = policy_name(board);
        self.policies.iter().find(|policy| text(policy, "Name") == name).map(|policy| text(policy, "ID"))
    }

    /// Returns the accessor IDs of a board's tokens, the newest first.
    pub fn tokens_of(&self, board: &str) -> Vec<String> {
        let (policy, description) = (self.policy(board), description(board));
        let is_own = |token: &&Value| {
            let has_policy = links(token, "Policies").any(|link| link["ID"].as_str() == policy);
            let is_described = text(token, "Description").eq_ignore_ascii_case(&description);
            let has_no_other = links(token, "Policies").next().is_none();
            has_policy && has_role(token) || is_described && (has_policy || has_no_other)
        };
        let mut own: Vec<&Value> = self.tokens.iter().filter(is_own).collect();
        own.sort_by_key(|token| std::cmp::Reverse(token["CreateIndex"].as_u64()));
        own.into_iter().map(|token| text(token, "AccessorID").to_owned()).collect()
    }

    /// Returns a board's tokens with their secrets, the newest first.
    ///
    /// # Errors
    /// One cannot be read.
    pub fn read_tokens(&self, admin: &Admin, board: &str) -> Result<Vec<Value>, String> {
        let read = |accessor: &String| match admin.get(&token_path(accessor)) {
            Ok(token) if is_uuid(text(&token, "SecretID")) => Ok(token),
            Ok(_) => Err(format!("the token of {board} cannot be read: that needs acl = \"write\"")),
            Err(error) => Err(format!("the token of {board} cannot be read: {error}")),
        };
        self.tokens_of(board).iter().map(read).collect()
    }
}

/// Explains an error of [`BoardAcls::read`]. `command` is the name of this program.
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

/// Returns the name of a board's policy. Node names ignore case, and may contain bytes that policy names may not.
pub fn policy_name(board: &str) -> String {
    let escape = |byte: u8| match byte {
        b'-' | b'0'..=b'9' | b'a'..=b'z' => char::from(byte).to_string(),
        _ => format!("_{byte:02x}"),
    };
    format!("{ROLE}-{}", board.to_ascii_lowercase().bytes().map(escape).collect::<String>())
}

/// Returns the description of a board's policy and token.
pub fn description(board: &str) -> String {
    format!("board {board}")
}

/// Whether a token is a key of the channel.
pub fn has_role(token: &Value) -> bool {
    links(token, "Roles").any(|link| link["Name"] == ROLE)
}

/// Returns the links of a token to its `Policies` or `Roles`.
pub fn links<'a>(token: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    token[field].as_array().into_iter().flatten()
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

/// Returns the path of the token with this accessor ID.
pub fn token_path(accessor: &str) -> String {
    format!("/v1/acl/token/{accessor}")
}

/// Returns the path of the policy with this ID.
pub fn policy_path(id: &str) -> String {
    format!("/v1/acl/policy/{id}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_names_differ_if_node_names_do() {
        assert_eq!([policy_name("Oven-1"), policy_name("oven-1")], ["lictor-board-oven-1"; 2]);
        assert_eq!([policy_name("a.b"), policy_name("a_b")], ["lictor-board-a_2eb", "lictor-board-a_5fb"]);
    }

    #[test]
    fn a_token_of_a_board_has_its_policy_and_the_role() {
        let token = |id: &str, index: u64, policy: &str, role: &str| json!({ "AccessorID": id, "CreateIndex": index, "Policies": [{ "ID": policy }], "Roles": [{ "Name": role }] });
        let acls = BoardAcls {
            policies: vec![json!({ "ID": "p", "Name": "lictor-board-oven" })],
            tokens: vec![
                token("old", 1, "p", ROLE),
                token("new", 2, "p", ROLE),
                token("operator", 3, "p", "other"),
                token("neighbour", 4, "q", ROLE),
            ],
        };
        assert_eq!(acls.tokens_of("Oven"), ["new", "old"]);
        assert!(acls.tokens_of("hall").is_empty());
        // Somebody has deleted the role, the policy, or both. The last token was made by hand, with a policy of its own.
        let described =
            |id: &str, policies: Value| json!({ "AccessorID": id, "Description": "board oven", "Policies": policies });
        let tokens = [("a", json!([{ "ID": "p" }])), ("b", Value::Null), ("c", json!([{ "ID": "q" }]))];
        let acls = BoardAcls { tokens: tokens.map(|(id, policies)| described(id, policies)).into(), ..acls };
        assert_eq!(acls.tokens_of("oven"), ["a", "b"]);
    }
}
