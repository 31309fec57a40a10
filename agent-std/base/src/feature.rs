//! Features of Consul after 1.8.7 that all servers must have before anybody uses them.
//!
//! A server without such a feature ignores its fields. So a write would succeed without them, or the servers would store
//! different data. Agents and the leader refuse it instead, for example during a rolling upgrade.

/// How the gossip tag `build` ends on Lictor's servers that have all of these features. Consul's tools show all tags, so
/// a tag of its own would change their output.
pub const BUILD_SUFFIX: &str = "+later";

/// Something that older servers would ignore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Feature {
    /// What users have written, for error messages.
    name: &'static str,
    /// The first version of Consul that has it.
    since: (u32, u32),
}

impl Feature {
    /// Binding rules that give a policy or a templated policy.
    pub const BIND_TYPES: Self = Feature { name: "the BindType policy or templated-policy", since: (1, 18) };
    /// A given secret for the first token.
    pub const BOOTSTRAP_SECRET: Self = Feature { name: "BootstrapSecret", since: (1, 15) };
    /// The newer fields in the definition of a check in the catalog.
    pub const CHECK_DEFINITIONS: Self = Feature {
        name: "TLSServerName, TCPUseTLS, UDP, H2PING, H2PingUseTLS, OSService or DisableRedirects in a Definition",
        since: (1, 14),
    };
    /// The failover of a prepared query, as a list of targets.
    pub const FAILOVER_TARGETS: Self = Feature { name: "Failover.Targets", since: (1, 14) };
    /// The verb of transactions that reads a key which may not exist.
    pub const GET_OR_EMPTY: Self = Feature { name: "get-or-empty", since: (1, 14) };
    /// Intentions as configuration entries.
    pub const INTENTION_ENTRIES: Self = Feature { name: "service-intentions", since: (1, 9) };
    /// The rule `mesh` of policies. An older server lets `operator` decide, even if `mesh` denies.
    pub const MESH_RULE: Self = Feature { name: "the rule mesh", since: (1, 10) };
    /// The parameter `filter` of `/v1/catalog/services`.
    pub const SERVICES_FILTER: Self = Feature { name: "a filter for the list of services", since: (1, 14) };
    /// Templated policies of tokens and roles.
    pub const TEMPLATED_POLICIES: Self = Feature { name: "TemplatedPolicies", since: (1, 17) };

    /// Checks that the server `name` has this feature. `build` is its gossip tag of that name.
    ///
    /// # Errors
    /// It does not. The text says what to do.
    pub fn require(self, name: &str, build: Option<&str>) -> Result<(), String> {
        let build = build.unwrap_or_default();
        let mut numbers = build.split('.').map(|number| number.parse().unwrap_or(0));
        let version: (u32, u32) = (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0));
        if build.ends_with(BUILD_SUFFIX) || version >= self.since {
            return Ok(());
        }
        Err(format!(
            "the server {name:?} does not support {}: upgrade all servers first, or remove that one",
            self.name
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_a_feature_by_its_suffix_or_by_its_version_of_consul() {
        for (build, is_supported) in [
            ("1.8.7:lictor-0.1.0+later", true),
            ("1.8.7:lictor-0.1.0", false),
            ("1.9.17:abc", false),
            ("1.17.0:abc", true),
            ("2.0.1:abc", true),
            ("", false),
        ] {
            assert_eq!(Feature::TEMPLATED_POLICIES.require("s", Some(build)).is_ok(), is_supported, "{build}");
        }
    }
}
