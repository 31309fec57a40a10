//! Updates the settings in an existing `agent.hcl` that follow the cluster. Everything else in it stays as it is.

use std::net::IpAddr;

use agent_config::load::{self, Format};
use serde_json::{Value, json};

use super::{folder::Config, shared::Cluster};

/// The new content of a config file.
pub(super) struct Update {
    pub text: String,
    /// The settings that have changed.
    pub settings: Vec<&'static str>,
}

/// Returns the update for a config file, or `None` if it needs none. A setting that the user has removed stays removed.
///
/// # Errors
/// The file has a form that cannot be updated. The text says what to do.
pub(super) fn of(config: &Config, is_listed: bool, cluster: &Cluster) -> Result<Option<Update>, String> {
    let path = config.path.display();
    let expect = if is_listed { cluster.bootstrap_expect } else { 0 };
    if config.values["bootstrap"] == true && expect != 1 {
        return Err(format!("{path}: with `bootstrap = true`, this server could start a second cluster. Remove it"));
    }
    let wanted = [
        ("bootstrap_expect", json!(expect)),
        ("retry_join", json!(seeds(config.retry_join(), cluster))),
        ("encrypt", json!(cluster.gossip_key)),
    ];
    let (mut update, mut values) = (Update { text: config.text.clone(), settings: Vec::new() }, config.values.clone());
    for (key, value) in wanted {
        if values[key].is_null() || values[key] == value {
            continue;
        }
        let shown = value.to_string().replace("\",\"", "\", \"");
        values[key] = value;
        update.text = replace(&update.text, key, &shown, &values)
            .ok_or_else(|| format!("{path}: {key} cannot be updated. Write it once, as `{key} = …` on its own line"))?;
        update.settings.push(key);
    }
    Ok(Some(update).filter(|update| !update.settings.is_empty()))
}

/// Replaces the addresses of servers in `retry_join`. Other entries stay, and so does a list without any such address,
/// such as `["mdns"]`, or one that has the right servers in another order.
fn seeds(before: Vec<String>, cluster: &Cluster) -> Vec<String> {
    let server = |seed: &String| seed.parse().ok().filter(|address| cluster.server_addresses.contains(address));
    let known: Vec<IpAddr> = before.iter().filter_map(server).collect();
    let is_right = known.len() == cluster.retry_join.len() && cluster.retry_join.iter().all(|one| known.contains(one));
    if known.is_empty() || is_right {
        return before;
    }
    let others = before.into_iter().filter(|seed| server(seed).is_none());
    cluster.retry_join.iter().map(IpAddr::to_string).chain(others).collect()
}

/// Replaces the value of `key` by `value`. The parser confirms that the result means `wanted`, so a line in a comment
/// or in a block is never mistaken for the setting.
fn replace(text: &str, key: &str, value: &str, wanted: &Value) -> Option<String> {
    text.match_indices(key).find_map(|(at, _)| {
        let old = text[at + key.len()..].trim_start_matches('"').trim_start().strip_prefix('=')?.trim_start();
        let length = match old.as_bytes().first()? {
            b'[' => old.find(']')? + 1,
            b'"' => old[1..].find('"')? + 2,
            _ => old.find(|letter: char| !letter.is_ascii_digit()).unwrap_or(old.len()),
        };
        let new = [&text[..text.len() - old.len()], value, &old[length..]].concat();
        load::parse(new.as_bytes(), Format::Hcl).is_ok_and(|parsed| parsed == *wanted).then_some(new)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_value_of_the_setting_is_replaced() {
        let text = "# retry_join = [\"a\"]\nretry_join_wan = [\"b\"]\nretry_join = [\n  \"c\",\n] # mine\n";
        let wanted = json!({ "retry_join_wan": ["b"], "retry_join": ["d"] });
        let new = replace(text, "retry_join", "[\"d\"]", &wanted).unwrap();
        assert_eq!(new, "# retry_join = [\"a\"]\nretry_join_wan = [\"b\"]\nretry_join = [\"d\"] # mine\n");
        let twice = "retry_join = [\"a\"]\nretry_join = [\"b\"]\n";
        assert_eq!(replace(twice, "retry_join", "[\"d\"]", &json!({ "retry_join": ["d"] })), None);
    }
}
