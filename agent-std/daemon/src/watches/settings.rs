//! Reads the `watches` of the configuration: what each one monitors, and its handler.
//!
//! Consul finds invalid watches when the agent starts, not when files are validated. So the settings keep them as
//! written, and [`check`] finds the errors.

use agent_config::RawWatch;
use serde_json::{Map, Value};

use super::{
    handler::Handler,
    http_handler::Hook,
    plan::{Plan, Refusal, single, text, texts},
};

/// A watch and its handler.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Watch {
    /// Identifies the watch in messages.
    pub(super) name: String,
    pub(super) state: State,
}

/// Whether a watch can run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// It runs.
    Runs { plan: Plan, handler: Handler },
    /// It needs a feature that this agent does not have, or is an invalid one of the mesh. The agent logs that, and starts without the watch.
    Never(String),
    /// It is invalid, and the agent does not start.
    Wrong(String),
}

impl Watch {
    /// Reads a watch. Errors are stored for [`check`].
    pub fn read(raw: &RawWatch) -> Watch {
        let name = name(raw.keys());
        let is_of_mesh = raw.keys().get("type").is_some_and(|kind| kind == "connect_roots" || kind == "connect_leaf");
        let state = match read(raw.keys().clone()) {
            Ok(state) => state,
            // Releases without the mesh have started with any parameters of these types.
            Err(Refusal::Wrong(why)) if is_of_mesh => State::Never(why),
            Err(Refusal::Wrong(why)) => State::Wrong(why),
            Err(Refusal::Missing(what)) => State::Never(what.to_owned()),
        };
        Watch { name, state }
    }
}

/// Checks that an agent may start with these watches.
///
/// # Errors
/// The message names the first invalid watch.
pub fn check(watches: &[RawWatch]) -> Result<(), String> {
    for (index, watch) in watches.iter().map(Watch::read).enumerate() {
        if let State::Wrong(why) = &watch.state {
            return Err(format!("Failed to parse watch: watches[{index}], {}: {why}", watch.name));
        }
    }
    Ok(())
}

fn read(mut params: Map<String, Value>) -> Result<State, Refusal> {
    let hook = params.remove("http_handler_config").map(single);
    let args = match params.contains_key("args") {
        true => Some(texts(&mut params, "args")?),
        false => None,
    };
    let script = match params.contains_key("handler") {
        true => Some(text(&mut params, "handler").map_err(|_| "Watch handler must be a string")?),
        false => None,
    };
    let kind = text(&mut params, "handler_type")?;
    let plan = Plan::read(params)?;
    let handler = match (kind.as_str(), args, script) {
        ("http", None, None) => {
            let hook = hook.ok_or("Handler type 'http' requires 'http_handler_config' to be set")?;
            let hook = Hook::read(hook).map_err(|why| format!("Failed to parse 'http_handler_config': {why}"))?;
            Handler::Http(Box::new(hook))
        }
        ("" | "script", _, _) if hook.is_some() => return Err("Invalid parameters: [http_handler_config]".into()),
        ("" | "script", None, None) => return Err("Must define a watch handler".into()),
        // An empty list is an empty script, as in Consul.
        ("" | "script", Some(args), None) if args.is_empty() => Handler::Shell(String::new()),
        ("" | "script", Some(args), None) => Handler::Args(args),
        ("" | "script", None, Some(script)) => Handler::Shell(script),
        ("" | "script" | "http", _, _) => return Err("Only one watch handler allowed".into()),
        _ => return Err(format!("Handler type '{kind}' not recognized").into()),
    };
    Ok(State::Runs { plan, handler })
}

/// Describes the watch by its type and subject. Values that are not strings are left out.
fn name(params: &Map<String, Value>) -> String {
    let parts = ["type", "key", "prefix", "service", "state", "name"].into_iter().filter_map(|name| {
        let value = params.get(name)?.as_str()?;
        Some(format!("{name} {value:?}"))
    });
    let parts: Vec<String> = parts.collect();
    if parts.is_empty() { "without a type".to_owned() } else { format!("watch of {}", parts.join(", ")) }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn raw(written: Value) -> RawWatch {
        serde_json::from_value(written).unwrap()
    }

    fn resolve(written: Value) -> Watch {
        Watch::read(&raw(written))
    }

    #[test]
    fn one_handler_in_every_spelling() {
        let handler = |mut written: Value| {
            written["type"] = "nodes".into();
            match resolve(written).state {
                State::Runs { handler, .. } => handler,
                other => panic!("{other:?}"),
            }
        };
        let args = |args: &[&str]| Handler::Args(args.iter().map(|&arg| arg.to_owned()).collect());
        assert_eq!(handler(json!({"args": ["a", "b"]})), args(&["a", "b"]));
        assert_eq!(handler(json!({"args": "a", "handler_type": "script"})), args(&["a"]));
        assert_eq!(handler(json!({"handler": "a; b"})), Handler::Shell("a; b".into()));
        let hook = json!({"path": "http://127.0.0.1:1/x"});
        for config in [json!([hook]), hook] {
            assert!(matches!(
                handler(json!({"handler_type": "http", "http_handler_config": config})),
                Handler::Http(_)
            ));
        }
    }

    #[test]
    fn invalid_watches_are_named_at_the_start() {
        let good = json!({"type": "key", "key": "x", "args": ["true"]});
        for (wrong, why) in [
            (json!({"key": "x", "args": ["a"]}), "watch of key \"x\": Watch type must be specified"),
            (json!({"type": "key", "key": "x"}), { "watch of type \"key\", key \"x\": Must define a watch handler" }),
            (json!({"type": "nodes", "args": ["a"], "handler": "b"}), {
                "watch of type \"nodes\": Only one watch handler allowed"
            }),
            (json!({"type": "nodes", "args": [1]}), "watch of type \"nodes\": Watch args must be a list of strings"),
            (json!({"type": "nodes", "handler_type": "foo"}), {
                "watch of type \"nodes\": Handler type 'foo' not recognized"
            }),
            (json!({"type": "nodes", "handler_type": "http"}), {
                "watch of type \"nodes\": Handler type 'http' requires 'http_handler_config' to be set"
            }),
            (json!({"type": "nodes", "handler_type": "http", "http_handler_config": {}}), {
                "watch of type \"nodes\": Failed to parse 'http_handler_config': Requires 'path' to be set"
            }),
            (json!({"prefix": "y", "type": "key", "key": "x", "args": ["a"]}), {
                "watch of type \"key\", key \"x\", prefix \"y\": Invalid parameters: [prefix]"
            }),
        ] {
            let watches = [raw(good.clone()), raw(wrong)];
            assert_eq!(check(&watches), Err(format!("Failed to parse watch: watches[1], {why}")));
        }
        assert_eq!(check(&[raw(good)]), Ok(()));
    }

    #[test]
    fn unsupported_watches_do_not_stop_the_agent() {
        let written = raw(json!({"type": "agent_service", "args": ["a"]}));
        let watch = Watch::read(&written);
        assert!(matches!(watch.state, State::Never(_)), "{watch:?}");
        assert_eq!(check(&[written]), Ok(()));
    }

    #[test]
    fn an_invalid_watch_of_the_mesh_does_not_stop_the_agent() {
        for written in [json!({"type": "connect_leaf", "args": ["a"]}), json!({"type": "connect_roots"})] {
            assert!(matches!(resolve(written.clone()).state, State::Never(_)));
            assert_eq!(check(&[raw(written)]), Ok(()));
        }
    }

    #[test]
    fn debug_shows_no_token() {
        let written = json!({"type": "nodes", "token": "xyzzy", "args": ["a"]});
        let raw = raw(written);
        let shown = format!("{raw:?} {:?}", Watch::read(&raw));
        assert!(shown.contains("token") && !shown.contains("xyzzy"), "{shown}");
    }
}
