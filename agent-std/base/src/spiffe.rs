//! SPIFFE IDs: the URIs by which certificates name a service, an agent or an authority.

use std::fmt;

use crate::url::{escape_path, unescape};

/// The only namespace that Lictor has.
pub const NAMESPACE: &str = "default";

/// A SPIFFE ID.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpiffeId {
    /// The name of the cluster, such as `<UUID>.consul`.
    pub trust_domain: String,
    /// Who is named.
    pub subject: Subject,
}

/// Whom a SPIFFE ID names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Subject {
    /// The certificate authority.
    Authority,
    /// A service.
    Service {
        /// Its namespace.
        namespace: String,
        /// Its datacenter.
        datacenter: String,
        /// Its name.
        name: String,
    },
    /// A client agent.
    Agent {
        /// Its datacenter.
        datacenter: String,
        /// The name of its node.
        node: String,
    },
}

impl SpiffeId {
    /// Returns the ID of a service.
    pub fn of_service(trust_domain: &str, datacenter: &str, name: &str) -> Self {
        let subject =
            Subject::Service { namespace: NAMESPACE.into(), datacenter: datacenter.into(), name: name.into() };
        SpiffeId { trust_domain: trust_domain.into(), subject }
    }

    /// Reads a URI.
    ///
    /// # Errors
    /// Consul's text if the URI has another scheme or another form.
    pub fn parse(uri: &str) -> Result<Self, String> {
        let rest = uri.strip_prefix("spiffe://").ok_or("SPIFFE ID must have 'spiffe' scheme")?;
        let wrong = || format!("SPIFFE ID is not in the expected format: {uri}");
        // A slash would have another meaning when the name is written again.
        let part = |text| unescape(text, false).ok().filter(|part| !part.is_empty() && !part.contains('/'));
        let parts: Vec<String> = rest.split('/').map(part).collect::<Option<_>>().ok_or_else(wrong)?;
        let subject = match parts.iter().map(String::as_str).collect::<Vec<_>>()[1..] {
            [] => Subject::Authority,
            ["ns", namespace, "dc", datacenter, "svc", name] => {
                Subject::Service { namespace: namespace.into(), datacenter: datacenter.into(), name: name.into() }
            }
            ["agent", "client", "dc", datacenter, "id", node] => {
                Subject::Agent { datacenter: datacenter.into(), node: node.into() }
            }
            _ => return Err(wrong()),
        };
        Ok(SpiffeId { trust_domain: parts[0].clone(), subject })
    }
}

impl fmt::Display for SpiffeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = match &self.subject {
            Subject::Authority => String::new(),
            Subject::Service { namespace, datacenter, name } => format!("/ns/{namespace}/dc/{datacenter}/svc/{name}"),
            Subject::Agent { datacenter, node } => format!("/agent/client/dc/{datacenter}/id/{node}"),
        };
        write!(f, "spiffe://{}{}", self.trust_domain, escape_path(&path))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn other_forms_are_refused() {
        assert_eq!(SpiffeId::parse("https://a.consul").unwrap_err(), "SPIFFE ID must have 'spiffe' scheme");
        for name in ["a/b", "a%2Fb", "", "%zz"] {
            let uri = format!("spiffe://a.consul/ns/default/dc/dc1/svc/{name}");
            assert_eq!(SpiffeId::parse(&uri).unwrap_err(), format!("SPIFFE ID is not in the expected format: {uri}"));
        }
        assert_eq!(SpiffeId::parse("spiffe://a.consul").unwrap().subject, Subject::Authority);
    }

    proptest! {
        #[test]
        fn a_name_comes_back_as_it_was(name in "[^/]{1,20}") {
            let id = SpiffeId::of_service("a.consul", "dc1", &name);
            prop_assert_eq!(SpiffeId::parse(&id.to_string()), Ok(id));
        }

        #[test]
        fn no_text_causes_a_panic(rest in "(/|ns|dc|svc|%|2F|a){0,14}") {
            let _ = SpiffeId::parse(&format!("spiffe://{rest}"));
        }
    }
}
