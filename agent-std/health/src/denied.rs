//! The services and checks of a member that the servers refuse, as the gossip tag `acl_denied` lists them.
//!
//! The value is a list such as `device-gateway,service:web,check:disk`. A list that is too long ends with ` and N more`,
//! or is only `N services or checks`.

use std::fmt;

use agent_base::member::MemberInfo;
use agent_config::DeviceGateway;
use serde::{Deserialize, Serialize};

use crate::Announced;

/// What the ACL tokens of a member may not write.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Denied {
    /// Its gateway for devices lacks its permissions. A gateway still works if only its service is refused.
    pub gateway: bool,
    /// The IDs of the refused services.
    pub services: Vec<String>,
    /// The IDs of the refused checks whose service is accepted.
    pub checks: Vec<String>,
    /// Number of further services and checks, for whose IDs there is no room.
    pub omitted: usize,
}

impl Denied {
    /// Maximum length of a list of IDs in a tag, in bytes.
    pub const MAX_LIST: usize = 120;

    /// Keeps the first IDs that fit into [`Self::MAX_LIST`], and counts the others. `None` if nothing is refused.
    pub fn new(gateway: bool, mut services: Vec<String>, mut checks: Vec<String>) -> Option<Self> {
        let all = services.len() + checks.len();
        let mut length = if gateway { DeviceGateway::SERVICE.len() } else { 0 };
        for (prefix, ids) in [(",service:", &mut services), (",check:", &mut checks)] {
            ids.retain(|id| {
                length += prefix.len() + id.len();
                length <= Self::MAX_LIST
            });
        }
        let omitted = all - services.len() - checks.len();
        (gateway || all > 0).then_some(Denied { gateway, services, checks, omitted })
    }

    /// Returns what a member announces.
    pub fn of(member: &MemberInfo) -> Option<Self> {
        Announced::of(member).find_map(|one| if let Announced::Denied(denied) = one { Some(denied) } else { None })
    }

    /// Reads the value of the tag. What cannot be read counts as omitted, so it may mean any service or check.
    pub(crate) fn parse(value: &str) -> Self {
        let more = value.strip_suffix(" more").and_then(|rest| rest.rsplit_once(" and "));
        let counted = more.or_else(|| Some(("", value.strip_suffix(" services or checks")?)));
        let (list, omitted) = counted.and_then(|(list, count)| Some((list, count.parse().ok()?))).unwrap_or((value, 0));
        let mut denied = Denied { omitted, ..Denied::default() };
        for part in list.split(',').filter(|_| !list.is_empty()) {
            if let Some(id) = part.strip_prefix("service:") {
                denied.services.push(id.to_owned());
            } else if let Some(id) = part.strip_prefix("check:") {
                denied.checks.push(id.to_owned());
            } else if let Some(id) = denied.checks.last_mut().or(denied.services.last_mut()) {
                // IDs may contain commas.
                id.extend([",", part]);
            } else if part == DeviceGateway::SERVICE {
                denied.gateway = true;
            } else {
                denied.omitted = denied.omitted.max(1);
            }
        }
        denied
    }

    /// Leaves out the last ID. Returns false if there is none.
    pub(crate) fn shorten(&mut self) -> bool {
        let has_id = self.checks.pop().or_else(|| self.services.pop()).is_some();
        self.omitted += usize::from(has_id);
        has_id
    }

    /// Whether the service with this ID is refused, or may be among the omitted ones.
    pub(crate) fn has_service(&self, id: &str) -> bool {
        self.omitted > 0 || self.services.iter().any(|own| own == id) || (self.gateway && id == DeviceGateway::SERVICE)
    }

    /// Whether the check with this ID is listed.
    pub(crate) fn has_check(&self, id: &str) -> bool {
        self.checks.iter().any(|own| own == id)
    }

    /// Says what is refused, and what to do.
    pub fn text(&self) -> String {
        // The agent registers this service itself, so it has no file and no token of its own.
        let advice = if self.gateway || self.services.iter().any(|id| id == DeviceGateway::SERVICE) {
            "A gateway of devices uses its `agent` token: run `lictor cluster create -gateway=NAME` and `lictor acl enable`, \
             or give that token the rules of `lictor device policy -gateway`"
        } else {
            "Register them again with a valid token that has service:write or node:write, or write it to `token` in their file"
        };
        format!(
            "the ACL tokens of its registrations may not write {self}: the catalog keeps their last known state. {advice}"
        )
    }
}

/// The value of the tag.
impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut names = Vec::from_iter(self.gateway.then(|| DeviceGateway::SERVICE.to_owned()));
        names.extend(self.services.iter().map(|id| format!("service:{id}")));
        names.extend(self.checks.iter().map(|id| format!("check:{id}")));
        match (names.join(","), self.omitted) {
            (list, 0) => f.write_str(&list),
            (list, omitted) if list.is_empty() => write!(f, "{omitted} services or checks"),
            (list, omitted) => write!(f, "{list} and {omitted} more"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_gets_advice_about_its_agent_token() {
        assert!(Denied::parse("service:web").text().ends_with("`token` in their file"));
        for (value, gateway) in [
            ("device-gateway", true),
            ("device-gateway and 3 more", true),
            ("device-gateway,service:device-gateway", true),
            ("service:device-gateway,check:device-gateway", false),
        ] {
            let denied = Denied::parse(value);
            assert!(denied.text().contains("-gateway=NAME"), "{value}");
            assert_eq!((denied.gateway, denied.to_string().as_str()), (gateway, value));
        }
    }

    #[test]
    fn only_a_shortened_or_unknown_list_may_mean_any_service() {
        let denied = Denied::parse("service:a,b,check:c");
        assert_eq!([denied.has_service("a,b"), denied.has_check("c"), denied.has_service("c")], [true, true, false]);
        for value in ["service:a and 3 more", "1 services or checks", "volume:a"] {
            assert!(Denied::parse(value).has_service("z"), "{value}");
        }
        assert!(!Denied::parse("service:tell me more").has_service("z"));
    }

    #[test]
    fn long_lists_are_counted() {
        let list = |count, len| Denied::new(false, vec!["x".repeat(len); count], Vec::new()).map(|it| it.to_string());
        assert_eq!(list(0, 0), None);
        assert_eq!(list(2, 3).unwrap(), "service:xxx,service:xxx");
        assert!(list(100, 30).unwrap().ends_with("x and 97 more"));
        assert_eq!(list(1, 200).unwrap(), "1 services or checks");
    }
}
