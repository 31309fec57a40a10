//! The requests that remove a board. `device remove` sends them to an agent of any version, and the agent that serves the web UI
//! sends them to itself.

use agent_base::{error_kind::ErrorKind, url::escape_path};
use agent_core::wire::channel::Keys;
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    NodeKind,
    board_acls::{BoardAcls, policy_path, text, token_path},
    remote::{id_key, revoked_key},
};

/// What a datacenter has under a name.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    pub name: &'a str,
    /// The name as the catalog spells it, if it has such a node.
    pub node: Option<&'a str>,
    /// The name as gossip spells it, if there is such a member.
    pub member: Option<&'a str>,
    /// Whether that member runs.
    pub is_alive: bool,
}

/// One request to the HTTP API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Step {
    /// What it does, such as `deleting the token of oven`.
    pub doing: String,
    /// `PUT` or `DELETE`.
    pub method: &'static str,
    /// It is percent-encoded.
    pub path: String,
    /// Names and values that need no encoding.
    pub query: &'static [(&'static str, &'static str)],
    /// JSON, the value of a key, or an empty text.
    pub body: String,
    /// Whether the status 403 is no failure, because there is most likely nothing to remove.
    pub may_be_denied: bool,
}

/// How a board is removed. The steps are taken in the order of the fields, so that a repeated removal finds what is left.
#[derive(Debug)]
pub struct Removal {
    pub tokens: Vec<Step>,
    pub node: Vec<Step>,
    pub policy: Option<Step>,
    /// What is true after all steps.
    pub outcome: Outcome,
}

/// What a removal has done, and what it has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Outcome {
    pub token_deleted: bool,
    /// ACLs are on, but the board has neither a token nor a policy that `device provision` has created.
    pub token_not_found: bool,
    /// See [`BoardAcls::has_similar_token`].
    pub similar_token_stays: bool,
    /// The agent of a machine has registered the node.
    pub node_stays: bool,
    /// The board still takes part in gossip, so its node returns.
    pub still_alive: bool,
}

impl Removal {
    /// `registered` is the kind of its node in the catalog, and `acls` is `None` if ACLs are off. Returns `None` if the name is not
    /// that of a board, and has no token or policy of one.
    pub fn new(
        found: Found<'_>,
        is_board: bool,
        registered: Option<NodeKind>,
        acls: Option<&BoardAcls>,
    ) -> Option<Self> {
        let name = found.name;
        let policy = acls.and_then(|acls| acls.policy(name));
        let tokens = acls.map_or(Vec::new(), |acls| acls.tokens_of(name));
        let has_no_acls = policy.is_none() && tokens.is_empty();
        if !is_board && has_no_acls {
            return None;
        }
        // The name of a board that never joined may belong to a machine by now. Gossip tags do not prove that.
        let node_stays = registered.is_some_and(NodeKind::is_machine);
        let delete = |what: &str, path| Step::new(format!("deleting the {what} of {name}"), "DELETE", path);
        Some(Removal {
            tokens: tokens.iter().map(|token| delete("token", token_path(text(token, "AccessorID")))).collect(),
            node: if node_stays { Vec::new() } else { found.node_steps() },
            policy: policy.map(|id| delete("policy", policy_path(id))),
            outcome: Outcome {
                token_deleted: !tokens.is_empty(),
                token_not_found: acls.is_some() && has_no_acls,
                similar_token_stays: acls.is_some_and(|acls| acls.has_similar_token(name)),
                node_stays,
                still_alive: !node_stays && found.is_alive,
            },
        })
    }

    /// All steps in their order.
    pub fn steps(&self) -> impl Iterator<Item = &Step> {
        self.tokens.iter().chain(&self.node).chain(&self.policy)
    }
}

impl Found<'_> {
    /// Removes the node from the member list and from the catalog. A member that was just switched off still counts as alive, so
    /// those are removed too. If one does run, it returns to both.
    pub fn node_steps(self) -> Vec<Step> {
        // A board may have registered its node since the catalog was read.
        let body: Value = json!({ "Node": self.node.unwrap_or(self.name) });
        let deregister = Step {
            body: body.to_string(),
            may_be_denied: self.node.is_none(),
            ..Step::of_node(self.name, "PUT", "/v1/catalog/deregister".to_owned())
        };
        let keys = [Step::forget_id(self.name), Step::forget_restarts(self.name)];
        self.member.map(Step::prune).into_iter().chain([deregister]).chain(keys).collect()
    }
}

impl Step {
    /// Removes a member from the member lists of all agents.
    pub fn prune(member: &str) -> Self {
        let path = format!("/v1/agent/force-leave/{}", escape_path(member));
        Step { query: &[("prune", "1")], ..Step::of_node(member, "PUT", path) }
    }

    /// Deletes the key with the node ID of a board that has left, so that the next one may have another. The key only exists after
    /// a leave, and only counts while the node is missing.
    pub fn forget_id(name: &str) -> Self {
        Step::forget_key(name, &id_key(name))
    }

    /// Deletes the key that announces restarts by cable. The next board with this name counts its starts from 1.
    pub fn forget_restarts(name: &str) -> Self {
        Step::forget_key(name, &crate::restarts::order_key(name))
    }

    fn forget_key(name: &str, key: &str) -> Self {
        Step { may_be_denied: true, ..Step::of_node(name, "DELETE", format!("/v1/kv/{}", escape_path(key))) }
    }

    /// Records that the token with this secret is deleted on purpose, so that `device restore` does not bring it back.
    pub fn record_revoked(name: &str, secret: &str) -> Self {
        let path = format!("/v1/kv/{}", revoked_key(&Keys::of(secret).id()));
        let step = Step::new(format!("recording the revoked token of {name}"), "PUT", path);
        Step { body: name.to_owned(), ..step }
    }

    /// Whether the removal goes on after this error of the HTTP API.
    pub fn tolerates(&self, status: u16, text: &str) -> bool {
        // A pruned member stays listed for some seconds, so it may be gone by the time of a repeated removal's request.
        status == 403 && self.may_be_denied || ErrorKind::of(text) == ErrorKind::UnknownMember
    }

    fn of_node(name: &str, method: &'static str, path: String) -> Self {
        Step::new(format!("removing the node {name}"), method, path)
    }

    fn new(doing: String, method: &'static str, path: String) -> Self {
        Step { doing, method, path, query: &[], body: String::new(), may_be_denied: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OVEN: Found<'_> = Found { name: "oven", node: Some("Oven"), member: Some("Oven"), is_alive: true };

    fn acls() -> BoardAcls {
        let token = json!({ "AccessorID": "t", "Description": "board oven", "Policies": [{ "ID": "p" }] });
        BoardAcls::new(vec![json!({ "ID": "p", "Name": "lictor-board-oven" })], vec![token])
    }

    fn paths(removal: &Removal) -> Vec<&str> {
        removal.steps().map(|step| step.path.as_str()).collect()
    }

    #[test]
    fn the_token_goes_first_and_the_policy_last() {
        let removal = Removal::new(OVEN, true, Some(NodeKind::Board), Some(&acls())).unwrap();
        let node = [
            "/v1/agent/force-leave/Oven",
            "/v1/catalog/deregister",
            "/v1/kv/lictor/board-ids/oven",
            "/v1/kv/lictor/restarts/oven",
        ];
        assert_eq!(paths(&removal), [&["/v1/acl/token/t"], &node[..], &["/v1/acl/policy/p"]].concat());
        assert!(removal.outcome.still_alive);
        assert!(!removal.outcome.similar_token_stays);
    }

    #[test]
    fn a_token_with_other_policies_is_reported_and_stays() {
        let roles = [json!({ "Name": "lictor-board" })];
        let token = json!({ "Description": "board oven", "Policies": [{ "ID": "q" }], "Roles": roles });
        let acls = BoardAcls::new(vec![json!({ "ID": "p", "Name": "lictor-board-oven" })], vec![token]);
        let removal = Removal::new(OVEN, true, Some(NodeKind::Board), Some(&acls)).unwrap();
        assert!(removal.tokens.is_empty());
        assert!(removal.outcome.similar_token_stays);
    }

    #[test]
    fn a_member_that_is_gone_meanwhile_counts_as_removed() {
        let prune = Step::prune("oven");
        assert!(prune.tolerates(500, "agent: No node found with name 'oven'"));
        assert!(!prune.tolerates(500, "No cluster leader"));
        assert!(!prune.tolerates(403, "Permission denied"));
    }

    #[test]
    fn the_node_of_a_machine_stays() {
        let removal = Removal::new(OVEN, false, Some(NodeKind::Client), Some(&acls())).unwrap();
        assert_eq!(paths(&removal), ["/v1/acl/token/t", "/v1/acl/policy/p"]);
        assert!(removal.outcome.node_stays);
        assert!(Removal::new(OVEN, false, Some(NodeKind::Client), None).is_none());
    }
}
