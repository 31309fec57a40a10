//! The ACL objects of boards: one policy for each board, its token, and the role that makes a token a key of the channel.
//!
//! A token of a board has its policy, the role and its description. It is still found if one of the three was lost.

use std::collections::{BTreeSet, HashMap};

use agent_base::board_token::policy_name;
use agent_core::wire::channel::ROLE;
use serde_json::Value;

/// How the description of a new token ends until the board has confirmed it. This is a stored format.
pub const UNCONFIRMED: &str = " (not confirmed yet)";

/// The policies and tokens of a cluster, without their rules and secrets.
pub struct BoardAcls {
    /// The IDs of the policies by their names.
    policies: HashMap<String, String>,
    /// All tokens, also those that belong to no board.
    pub tokens: Vec<Value>,
    /// The positions of the tokens by the IDs of their policies, and by their descriptions in lower case.
    positions: HashMap<String, Vec<usize>>,
}

impl BoardAcls {
    /// Takes the answers of `/v1/acl/policies` and `/v1/acl/tokens`.
    pub fn new(policies: Vec<Value>, tokens: Vec<Value>) -> Self {
        let policies =
            policies.into_iter().map(|it| (text(&it, "Name").to_owned(), text(&it, "ID").to_owned())).collect();
        let mut positions: HashMap<String, Vec<usize>> = HashMap::new();
        for (at, token) in tokens.iter().enumerate() {
            let policies = links(token, "Policies").map(|link| text(link, "ID").to_owned());
            for key in policies.chain([described(token).to_ascii_lowercase()]) {
                positions.entry(key).or_default().push(at);
            }
        }
        BoardAcls { policies, tokens, positions }
    }

    /// Returns the ID of a board's policy.
    pub fn policy(&self, board: &str) -> Option<&str> {
        self.policies.get(&policy_name(board)).map(String::as_str)
    }

    /// Returns a board's tokens without their secrets, the newest first.
    pub fn tokens_of(&self, board: &str) -> Vec<&Value> {
        let (policy, description) = (self.policy(board), description(board).to_ascii_lowercase());
        let is_own = |token: &&Value| {
            let has_policy = links(token, "Policies").any(|link| link["ID"].as_str() == policy);
            let is_described = described(token).eq_ignore_ascii_case(&description);
            let has_no_other = links(token, "Policies").next().is_none();
            has_policy && has_role(token) || is_described && (has_policy || has_no_other)
        };
        let keys = policy.into_iter().chain([description.as_str()]);
        let positions: BTreeSet<&usize> = keys.filter_map(|key| self.positions.get(key)).flatten().collect();
        let mut own: Vec<&Value> = positions.into_iter().map(|at| &self.tokens[*at]).filter(is_own).collect();
        own.sort_by_key(|token| std::cmp::Reverse(token["CreateIndex"].as_u64()));
        own
    }

    /// Whether a token has a board's description and the role, but only other policies. It may be that board's token with an
    /// exchanged policy, or a clone for another board. Only the user knows.
    pub fn has_similar_token(&self, board: &str) -> bool {
        let own = self.tokens_of(board);
        let described = self.positions.get(&description(board).to_ascii_lowercase()).into_iter().flatten();
        described.map(|at| &self.tokens[*at]).any(|token| has_role(token) && !own.contains(&token))
    }
}

/// Returns the description of a board's policy and token.
pub fn description(board: &str) -> String {
    format!("board {board}")
}

/// Returns the description of a token that its board has not confirmed yet.
pub fn unconfirmed_description(board: &str) -> String {
    description(board) + UNCONFIRMED
}

/// Returns the description that a token has once it is confirmed.
fn described(token: &Value) -> &str {
    text(token, "Description").trim_end_matches(UNCONFIRMED)
}

/// Whether a token is a key of the channel.
pub fn has_role(token: &Value) -> bool {
    links(token, "Roles").any(|link| link["Name"] == ROLE)
}

/// Returns the links of a token to its `Policies` or `Roles`.
pub fn links<'a>(token: &'a Value, field: &str) -> impl Iterator<Item = &'a Value> {
    token[field].as_array().into_iter().flatten()
}

/// Returns the path of the token with this accessor ID.
pub fn token_path(accessor: &str) -> String {
    format!("/v1/acl/token/{accessor}")
}

/// Returns the path of the policy with this ID.
pub fn policy_path(id: &str) -> String {
    format!("/v1/acl/policy/{id}")
}

pub(crate) fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_of_a_board_has_its_policy_and_the_role() {
        let token = |id: &str, index: u64, policy: &str, role: &str| json!({ "AccessorID": id, "CreateIndex": index, "Policies": [{ "ID": policy }], "Roles": [{ "Name": role }] });
        let policies = [json!({ "ID": "p", "Name": "lictor-board-oven" })];
        let tokens = vec![
            token("old", 1, "p", ROLE),
            token("new", 2, "p", ROLE),
            token("operator", 3, "p", "other"),
            token("neighbour", 4, "q", ROLE),
        ];
        let acls = BoardAcls::new(policies.to_vec(), tokens);
        let ids = |acls: &BoardAcls, board| -> Vec<String> {
            acls.tokens_of(board).iter().map(|token| text(token, "AccessorID").to_owned()).collect()
        };
        assert_eq!(ids(&acls, "Oven"), ["new", "old"]);
        assert!(acls.tokens_of("hall").is_empty());
        // Somebody has deleted the role, the policy, or both. The last token was made by hand, with a policy of its own.
        let described =
            |id: &str, policies: Value| json!({ "AccessorID": id, "Description": "board oven", "Policies": policies });
        let tokens = [("a", json!([{ "ID": "p" }])), ("b", Value::Null), ("c", json!([{ "ID": "q" }]))];
        let mut tokens = Vec::from(tokens.map(|(id, policies)| described(id, policies)));
        // As version 0.3.0 stores it. Never change this text.
        tokens.push(json!({ "AccessorID": "d", "Description": "board oven (not confirmed yet)" }));
        assert_eq!(ids(&BoardAcls::new(policies.to_vec(), tokens), "oven"), ["a", "b", "d"]);
    }
}
