//! Updates the settings in an existing `agent.hcl` that follow the cluster. Everything else in it stays as it is.

use std::{fs, net::IpAddr, path::Path};

use agent_config::load::{self, Format};
use serde_json::{Value, json};

use super::{
    folder::{self, Config, GOSSIP_KEY, Machine},
    history::History,
    renew,
    shared::Cluster,
};
use crate::cli::context::Context;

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
    with_values(config, wanted)
}

/// Writes a new gossip key to the directory, and to the config files of all its machines.
///
/// # Errors
/// The text names the file that cannot be updated.
pub(in crate::cli) fn gossip_key(folder: &Path, key: &str) -> Result<(), String> {
    let file = folder.join(GOSSIP_KEY);
    if !fs::read_to_string(&file).is_ok_and(|stored| stored.trim() == key) {
        folder::write(&file, &format!("{key}\n"))?;
    }
    for config in folder::configs(folder)? {
        if let Some(update) = with_values(&config, [("encrypt", json!(key))])? {
            folder::write(&config.path, &update.text)?;
        }
    }
    Ok(())
}

/// Gives the server `name` a new address, with a certificate for it, and lets all machines join it there. An interrupted
/// call can be repeated.
///
/// # Errors
/// Another machine has that address, or the text names the file that cannot be updated.
pub(in crate::cli) fn address(
    context: &Context<'_>,
    folder: &Path,
    name: &str,
    old: IpAddr,
    new: IpAddr,
) -> Result<(), String> {
    let configs = folder::configs(folder)?;
    if let Some(other) = configs.iter().find(|config| config.name != name && config.address == Some(new)) {
        return Err(format!("{} has the address {new} already", other.path.display()));
    }
    let certified = configs.iter().find(|config| config.name == name).and_then(Config::certified);
    let (machine, datacenter) =
        certified.ok_or_else(|| format!("The agent.hcl of {name} has no address or no cert_file"))?;
    let is_former = |text: &str| text.parse().is_ok_and(|address| [old, machine.address].contains(&address));
    let mut updates = Vec::new();
    for config in &configs {
        let seeds = config.retry_join().into_iter().map(|seed| if is_former(&seed) { new.to_string() } else { seed });
        let mut wanted = vec![("retry_join", Value::from_iter(seeds))];
        for key in ["bind_addr", "advertise_addr"] {
            if config.name == name && config.values[key].as_str().is_some_and(is_former) {
                wanted.push((key, json!(new)));
            }
        }
        updates.extend(with_values(config, wanted)?.map(|update| (&config.path, update.text)));
    }
    renew::certificate(context, folder, &Machine { address: new, ..machine }, &datacenter)?;
    History::read(folder, &datacenter, &[])?.with_moved(old, new).write(folder, &datacenter)?;
    updates.iter().try_for_each(|(path, text)| folder::write(path, text))
}

/// Returns the update that gives these settings their `wanted` values, if the file has them.
fn with_values(
    config: &Config,
    wanted: impl IntoIterator<Item = (&'static str, Value)>,
) -> Result<Option<Update>, String> {
    let path = config.path.display();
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
