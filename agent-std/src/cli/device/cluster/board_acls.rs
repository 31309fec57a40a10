//! Reads and writes the tokens, policies and roles of boards.

use std::collections::BTreeMap;

use agent_base::{
    board_token::{is_role_name, policy_name},
    model::{AclLink, AclPolicy, AclToken},
    site,
    text::is_uuid,
};
use agent_core::wire::channel::ROLE;
use agent_health::board_acls::UNCONFIRMED;
pub use agent_health::board_acls::{
    BoardAcls, description, has_role, links, policy_path, token_path, unconfirmed_description,
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};

use crate::cli::{
    client::{Client, ClientError, text},
    device::error::Error,
};

/// Reads the lists of policies and tokens.
pub fn read(client: &Client) -> Result<BoardAcls, Error> {
    let list = |path| {
        client.list(path, &[]).map_err(|error| match error {
            ClientError::Status { status: 401, .. } => Error::NoAcls,
            ClientError::Status { status: 403, .. } => Error::Denied(error),
            ClientError::Transport { .. } => Error::Unreachable(error),
            _ => Error::request("reading", "ACLs")(error),
        })
    };
    Ok(BoardAcls::new(list("/v1/acl/policies")?, list("/v1/acl/tokens")?))
}

/// Returns a board's tokens with their secrets, the newest first.
pub fn read_tokens(acls: &BoardAcls, client: &Client, board: &str) -> Result<Vec<AclToken>, Error> {
    let read = |listed: &Value| {
        let token: AclToken = client
            .get(&token_path(text(listed, "AccessorID")), &[])
            .map_err(Error::request("reading the token of", board))?;
        if !is_uuid(&token.secret_id) {
            return Err(Error::HiddenToken(board.to_owned()));
        }
        Ok(token)
    };
    acls.tokens_of(board).into_iter().map(read).collect()
}

/// Returns the token with this secret, if there is one.
pub fn find_token(acls: &BoardAcls, client: &Client, board: &str, secret: &str) -> Result<Option<AclToken>, Error> {
    let token: AclToken = match client.with_token(secret).get("/v1/acl/token/self", &[]) {
        Err(ClientError::Status { status: 403, .. }) => return Ok(None),
        token => token.map_err(Error::request("reading the token of", board))?,
    };
    // The list decides, because it has the same age as all else that is known.
    Ok(acls.tokens.iter().any(|listed| listed["AccessorID"] == *token.accessor_id).then_some(token))
}

/// Returns a board's policy with its rules.
pub fn read_policy(acls: &BoardAcls, client: &Client, board: &str) -> Result<Option<AclPolicy>, Error> {
    let policy = acls.policy(board).map(|id| client.get(&policy_path(id), &[]));
    policy.transpose().map_err(Error::request("reading the policy of", board))
}

/// Gives the `present` policy of a board these rules, or creates one.
pub fn write_policy(client: &Client, board: &str, present: Option<AclPolicy>, rules: &str) -> Result<AclPolicy, Error> {
    let rules = rules.to_owned();
    let written = match present {
        Some(policy) if policy.rules == rules => Ok(policy),
        Some(policy) => put(client, &policy_path(&policy.id), AclPolicy { rules, ..policy }),
        None => put(
            client,
            "/v1/acl/policy",
            AclPolicy { name: policy_name(board), description: description(board), rules, ..AclPolicy::default() },
        ),
    };
    written.map_err(Error::request("writing the policy of", board))
}

/// Updates a token, or creates it if it has no accessor ID.
pub fn write_token(client: &Client, board: &str, token: &AclToken) -> Result<AclToken, Error> {
    let path = if token.accessor_id.is_empty() { "/v1/acl/token".to_owned() } else { token_path(&token.accessor_id) };
    put(client, &path, token.clone()).map_err(Error::request("writing the token of", board))
}

/// Whether this is the new token of a rotation.
pub fn is_unconfirmed(token: &AclToken) -> bool {
    token.description.ends_with(UNCONFIRMED)
}

/// Returns the sites to which a token is bound. Only a token that was changed by hand has several.
pub fn sites(token: &AclToken) -> impl Iterator<Item = String> {
    token.roles.iter().flatten().filter_map(|link| site::of_role(&link.name)).map(str::to_ascii_lowercase)
}

/// Returns the IDs of all roles, by their names in lower case.
pub fn roles(client: &Client) -> Result<BTreeMap<String, String>, Error> {
    let roles: Vec<AclLink> = client.list("/v1/acl/roles", &[]).map_err(Error::request("reading", "the roles"))?;
    Ok(roles.into_iter().map(|role| (role.name.to_ascii_lowercase(), role.id)).collect())
}

/// Returns the IDs of the roles for a board at this site, and creates those that are not `known`. They grant no rights.
pub fn roles_for(
    client: &Client,
    known: &mut BTreeMap<String, String>,
    site: Option<&str>,
) -> Result<Vec<String>, Error> {
    let mut wanted = vec![(ROLE.to_owned(), "Makes a token a key of the encrypted channel of boards".to_owned())];
    wanted.extend(site.map(|site| (site::role_name(site), format!("Binds the token of a board to the site {site}"))));
    for (name, description) in &wanted {
        if !known.contains_key(name) {
            let created = client.put_object("/v1/acl/role", &json!({ "Name": name, "Description": description }));
            // Another computer may have created it in the meantime.
            let role =
                created.or_else(|error| client.read(&format!("/v1/acl/role/name/{name}"), &[]).map_err(|_| error));
            known
                .insert(name.clone(), text(&role.map_err(Error::request("creating the role", name))?, "ID").to_owned());
        }
    }
    Ok(wanted.iter().map(|(name, _)| known[name].clone()).collect())
}

/// Returns a board's token with links to `roles`, and to no other site. It keeps all other links. It only gets the `policy`
/// if it has no rights, because the user may have exchanged that for narrower ones.
pub fn linked(token: &AclToken, policy: &str, roles: &[String]) -> AclToken {
    let add = |links: &mut Vec<AclLink>, id: &str| {
        if links.iter().all(|link| link.id != id) {
            links.push(AclLink { id: id.to_owned(), name: String::new() });
        }
    };
    let mut linked = token.clone();
    if !has_rights(token) {
        add(linked.policies.get_or_insert_default(), policy);
    }
    let links = linked.roles.get_or_insert_default();
    links.retain(|link| site::of_role(&link.name).is_none() || roles.contains(&link.id));
    roles.iter().for_each(|id| add(links, id));
    linked
}

/// Returns a new token with the same rights.
pub fn rights_of(token: &AclToken) -> AclToken {
    let AclToken { policies, roles, service_identities, node_identities, templated_policies, .. } = token.clone();
    AclToken { policies, roles, service_identities, node_identities, templated_policies, ..AclToken::default() }
}

/// Whether a token has a policy, an identity, or another role than those of [`roles_for`].
pub fn has_rights(token: &AclToken) -> bool {
    has_rights_besides(token, None)
}

/// Like [`has_rights`], but the board's own `policy` does not count.
pub fn has_rights_besides(token: &AclToken, policy: Option<&AclPolicy>) -> bool {
    fn has_any<T>(list: &Option<Vec<T>>) -> bool {
        list.as_ref().is_some_and(|list| !list.is_empty())
    }
    token.policies.iter().flatten().any(|link| policy.is_none_or(|own| own.id != link.id))
        || has_any(&token.service_identities)
        || has_any(&token.node_identities)
        || has_any(&token.templated_policies)
        || token.roles.iter().flatten().any(|link| !is_role_name(&link.name) && site::of_role(&link.name).is_none())
}

/// Whether a token has rights, and the roles of a board at this site.
pub fn is_linked(token: &AclToken, site: Option<&str>) -> bool {
    has_rights(token) && token.roles.iter().flatten().any(|link| is_role_name(&link.name)) && sites(token).eq(site)
}

fn put<T: Serialize + DeserializeOwned>(client: &Client, path: &str, object: T) -> Result<T, ClientError> {
    Ok(serde_json::from_value(client.put_object(path, &json!(object))?)?)
}
