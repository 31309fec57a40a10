//! Says in the catalog that a node's services or checks are out of date, because its tokens may not write them.

use agent_config::DeviceGateway;

/// The gossip tag in which an agent names them, for example `service:web,check:disk`. It is missing if there are none.
pub const DENIED_TAG: &str = "acl_denied";

/// Says what the value of [`DENIED_TAG`] means.
pub fn denied_text(names: &str) -> String {
    // The agent registers this service itself, so it has no file and no token of its own.
    let is_gateway = |name: &str| name.strip_prefix("service:").unwrap_or(name) == DeviceGateway::SERVICE;
    let advice = if names.split([',', ' ']).any(is_gateway) {
        "A gateway of devices uses its `agent` token: run `lictor cluster create -gateway=NAME` and `lictor acl enable`, \
         or give that token the rules of `lictor device policy -gateway`"
    } else {
        "Register them again with a token that has service:write or node:write, or write it to `token` in their file"
    };
    format!(
        "the ACL tokens of its registrations may not write {names}: the catalog keeps their last known state. {advice}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_is_told_about_its_agent_token() {
        assert!(denied_text("service:web").ends_with("`token` in their file"));
        for names in ["device-gateway", "service:device-gateway,check:disk"] {
            assert!(denied_text(names).contains("-gateway=NAME"), "{names}");
        }
    }
}
