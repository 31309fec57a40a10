//! Reads the parameters of a watch, with Consul's error messages.

use agent_config::secret::Secret;
use serde_json::{Map, Value};

/// What a watch looks at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum View {
    /// One key.
    Key(String),
    /// All keys that begin with this.
    KeyPrefix(String),
    /// Names and tags of all services.
    Services,
    /// All nodes.
    Nodes,
    /// The instances of a service.
    Service {
        name: String,
        /// Instances must have all of them.
        tags: Vec<String>,
        passing_only: bool,
    },
    /// The checks of a service.
    ChecksOf(String),
    /// The checks in a state. `any` means all checks.
    ChecksIn(String),
    /// User events with this name. An empty name means all events.
    Event(String),
    /// The roots of the service mesh's authority.
    ConnectRoots,
    /// The certificate of this service, with its private key.
    ConnectLeaf(String),
}

/// What a watch looks at, and how it asks the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The type as written.
    pub kind: String,
    pub view: View,
    /// If it is empty, the agent's own datacenter is asked.
    pub datacenter: String,
    /// If it is empty, the agent's own token is used.
    pub token: Secret,
    /// Whether any server may answer, and not only the leader.
    pub stale: bool,
}

/// Why the parameters are refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Consul would refuse them, too.
    Wrong(String),
    /// Consul supports this, but Lictor does not.
    Missing(&'static str),
}

impl From<&str> for Refusal {
    fn from(text: &str) -> Self {
        Refusal::Wrong(text.to_owned())
    }
}

impl From<String> for Refusal {
    fn from(text: String) -> Self {
        Refusal::Wrong(text)
    }
}

impl Plan {
    /// Reads all of `params`. Unknown parameters are an error.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn read(mut params: Map<String, Value>) -> Result<Plan, Refusal> {
        let datacenter = text(&mut params, "datacenter")?;
        let token = Secret::new(text(&mut params, "token")?);
        let kind = text(&mut params, "type")?;
        let mut stale = false;
        // Events come from this agent, so no server is asked for them.
        if kind != "event" {
            stale = switch(&mut params, "stale")?;
        }
        let mut required = |name: &str| match text(&mut params, name)? {
            empty if empty.is_empty() => Err(Refusal::Wrong(format!("Must specify a single {name} to watch"))),
            given => Ok(given),
        };
        // Keys do not begin with a slash. Like Consul's client, ignore one at the start.
        let bare = |key: String| key.strip_prefix('/').map(str::to_owned).unwrap_or(key);
        let view = match kind.as_str() {
            "" => return Err("Watch type must be specified".into()),
            "key" => View::Key(bare(required("key")?)),
            "keyprefix" => View::KeyPrefix(bare(required("prefix")?)),
            "services" => View::Services,
            "nodes" => View::Nodes,
            "service" => View::Service {
                name: required("service")?,
                tags: texts(&mut params, "tag")?,
                passing_only: switch(&mut params, "passingonly")?,
            },
            "checks" => match (text(&mut params, "service")?, text(&mut params, "state")?) {
                (service, state) if service.is_empty() && state.is_empty() => View::ChecksIn("any".to_owned()),
                (service, state) if service.is_empty() => View::ChecksIn(state),
                (service, state) if state.is_empty() => View::ChecksOf(service),
                _ => return Err("Cannot specify service and state".into()),
            },
            "event" => View::Event(text(&mut params, "name")?),
            "connect_roots" => View::ConnectRoots,
            "connect_leaf" => View::ConnectLeaf(required("service")?),
            mesh if mesh.starts_with("connect_") => {
                return Err(Refusal::Missing("the service mesh only has the types connect_roots and connect_leaf"));
            }
            "agent_service" => return Err(Refusal::Missing("one service of the agent cannot be watched yet")),
            _ => return Err(format!("Unsupported watch type: {kind}").into()),
        };
        if !params.is_empty() {
            let left: Vec<String> = params.into_iter().map(|(name, _)| name).collect();
            return Err(format!("Invalid parameters: [{}]", left.join(" ")).into());
        }
        Ok(Plan { kind, view, datacenter, token, stale })
    }
}

/// Removes a string from the parameters. If it is missing, the result is empty.
pub(super) fn text(params: &mut Map<String, Value>, name: &str) -> Result<String, String> {
    match params.remove(name).map(single) {
        None | Some(Value::Null) => Ok(String::new()),
        Some(Value::String(text)) => Ok(text),
        Some(_) => Err(format!("Expecting {name} to be a string")),
    }
}

/// Removes a boolean from the parameters. If it is missing, the result is false.
pub(super) fn switch(params: &mut Map<String, Value>, name: &str) -> Result<bool, String> {
    match params.remove(name).map(single) {
        None | Some(Value::Null) => Ok(false),
        Some(Value::Bool(on)) => Ok(on),
        Some(_) => Err(format!("Expecting {name} to be a boolean")),
    }
}

/// Removes a string or a list of strings from the parameters.
pub(super) fn texts(params: &mut Map<String, Value>, name: &str) -> Result<Vec<String>, String> {
    match params.remove(name) {
        None | Some(Value::Null) => Ok(Vec::new()),
        Some(Value::String(text)) => Ok(vec![text]),
        Some(Value::Array(items)) => {
            let texts = items.into_iter().map(|item| match item {
                Value::String(text) => Ok(text),
                _ => Err(format!("Watch {name} must be a list of strings")),
            });
            texts.collect()
        }
        Some(_) => Err(format!("Watch {name} must be a list of strings")),
    }
}

/// Replaces a list of one item with that item. Consul does this everywhere in a watch, because its HCL parser returns
/// each block in a list.
pub(super) fn single(value: Value) -> Value {
    match value {
        Value::Array(mut items) if items.len() == 1 => items.remove(0),
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(params: Value) -> Result<Plan, Refusal> {
        let Value::Object(params) = params else { panic!("a map") };
        Plan::read(params)
    }

    #[test]
    fn every_type_has_its_parameters() {
        for (params, view) in [
            (json!({"type": "key", "key": "a"}), View::Key("a".into())),
            (json!({"type": "keyprefix", "prefix": "a/"}), View::KeyPrefix("a/".into())),
            (json!({"type": "key", "key": "/a/b"}), View::Key("a/b".into())),
            (json!({"type": "keyprefix", "prefix": "/"}), View::KeyPrefix(String::new())),
            (json!({"type": "services"}), View::Services),
            (json!({"type": "nodes"}), View::Nodes),
            (json!({"type": "service", "service": "web", "tag": "a", "passingonly": true}), {
                View::Service { name: "web".into(), tags: vec!["a".into()], passing_only: true }
            }),
            (json!({"type": "service", "service": "web", "tag": ["a", "b"]}), {
                View::Service { name: "web".into(), tags: vec!["a".into(), "b".into()], passing_only: false }
            }),
            (json!({"type": "checks"}), View::ChecksIn("any".into())),
            (json!({"type": "checks", "state": "critical"}), View::ChecksIn("critical".into())),
            (json!({"type": "checks", "service": "web"}), View::ChecksOf("web".into())),
            (json!({"type": "event"}), View::Event(String::new())),
            (json!({"type": "connect_roots"}), View::ConnectRoots),
            (json!({"type": "connect_leaf", "service": "web"}), View::ConnectLeaf("web".into())),
        ] {
            assert_eq!(read(params).unwrap().view, view);
        }
        let plan = read(json!({"type": "nodes", "datacenter": "dc2", "token": "t", "stale": true})).unwrap();
        assert_eq!((plan.datacenter.as_str(), plan.token.expose(), plan.stale), ("dc2", "t", true));
    }

    #[test]
    fn refusals_are_consuls() {
        for (params, why) in [
            (json!({"key": "a"}), "Watch type must be specified"),
            (json!({"type": "bogus"}), "Unsupported watch type: bogus"),
            (json!({"type": "key"}), "Must specify a single key to watch"),
            (json!({"type": "keyprefix"}), "Must specify a single prefix to watch"),
            (json!({"type": "service"}), "Must specify a single service to watch"),
            (json!({"type": "connect_leaf"}), "Must specify a single service to watch"),
            (json!({"type": "checks", "service": "a", "state": "b"}), "Cannot specify service and state"),
            (json!({"type": "event", "stale": true}), "Invalid parameters: [stale]"),
            (json!({"type": "key", "key": "a", "name": "z", "prefix": "x"}), "Invalid parameters: [name prefix]"),
            (json!({"type": "key", "key": 5}), "Expecting key to be a string"),
            (json!({"type": "service", "service": "y", "passingonly": "maybe"}), {
                "Expecting passingonly to be a boolean"
            }),
        ] {
            assert_eq!(read(params), Err(why.into()));
        }
        assert!(matches!(read(json!({"type": "connect_proxy_config"})), Err(Refusal::Missing(_))));
    }
}
