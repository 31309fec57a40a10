//! The agent's flags (cli.md §6). Nearly all of them set one configuration key, which a table names.

use agent_config::{load::FlagValues, schema::FILE};
use clap::{ArgMatches, Command};
use serde_json::{Map, Value, json};

use crate::cli::flags as build;

/// How a flag's text is converted to a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueKind {
    Switch,
    Text,
    Int,
    List,
    /// `key:value` pairs.
    Pairs,
}

use ValueKind::{Int, List, Pairs, Switch, Text};

/// Flag, dotted configuration key, kind and help.
const FLAGS: &[(&str, &str, ValueKind, &str)] = &[
    ("advertise", "advertise_addr", Text, "Address at which other agents reach this one."),
    (
        "advertise-wan",
        "advertise_addr_wan",
        Text,
        "Like -advertise, for the WAN pool. The default is the -advertise address.",
    ),
    ("allow-write-http-from", "http_config.allow_write_http_from", List, "Networks (CIDR) that may write over HTTP."),
    ("alt-domain", "alt_domain", Text, "Additional DNS domain."),
    ("bind", "bind_addr", Text, "Address to listen on for other agents."),
    (
        "bootstrap",
        "bootstrap",
        Switch,
        "Let this server elect itself as leader. Only for the first server of a cluster.",
    ),
    ("bootstrap-expect", "bootstrap_expect", Int, "Wait for this many servers before the first leader election."),
    ("check_output_max_size", "check_output_max_size", Int, "Maximum size of a check's output, in bytes."),
    ("client", "client_addr", Text, "Address to listen on for HTTP and DNS."),
    ("data-dir", "data_dir", Text, "Data directory, where the agent stores its state."),
    ("datacenter", "datacenter", Text, "Datacenter of this agent."),
    ("default-query-time", "default_query_time", Text, "Default timeout of a blocking query."),
    ("disable-host-node-id", "disable_host_node_id", Switch, "Do not derive the node ID from the host (the default)."),
    ("disable-keyring-file", "disable_keyring_file", Switch, "Do not store gossip keys in a file."),
    ("dns-port", "ports.dns", Int, "DNS port; -1 disables DNS."),
    ("domain", "domain", Text, "Domain for DNS."),
    ("enable-local-script-checks", "enable_local_script_checks", Switch, "Allow script checks from config files."),
    (
        "enable-script-checks",
        "enable_script_checks",
        Switch,
        "Allow script checks from config files and from the HTTP API.",
    ),
    ("encrypt", "encrypt", Text, "Gossip encryption key, in base64."),
    ("grpc-port", "ports.grpc", Int, "gRPC port."),
    ("http-port", "ports.http", Int, "HTTP port; -1 disables HTTP."),
    ("https-port", "ports.https", Int, "HTTPS port."),
    ("join", "start_join", List, "Agent to join at startup; exit if that fails. May be given several times."),
    ("join-wan", "start_join_wan", List, "Like -join, for the WAN pool."),
    ("log-file", "log_file", Text, "File to write the log to."),
    ("log-json", "log_json", Switch, "Log lines in JSON."),
    ("log-level", "log_level", Text, "Log level: trace, debug, info, warn or err."),
    ("log-rotate-bytes", "log_rotate_bytes", Int, "Rotate the log file after this many bytes."),
    ("log-rotate-duration", "log_rotate_duration", Text, "Rotate the log file after this time."),
    ("log-rotate-max-files", "log_rotate_max_files", Int, "Number of old log files to keep."),
    ("max-query-time", "max_query_time", Text, "Maximum timeout of a blocking query."),
    ("node", "node_name", Text, "Name of this node, unique in the cluster. The default is the hostname."),
    ("node-id", "node_id", Text, "UUID of this node. By default it is generated at the first start, and stored."),
    ("node-meta", "node_meta", Pairs, "Metadata of this node, key:value. May be given several times."),
    ("non-voting-server", "non_voting_server", Switch, "Server without a vote (Consul Enterprise)."),
    ("pid-file", "pid_file", Text, "File for the process ID."),
    ("primary-gateway", "primary_gateways", List, "Mesh gateway of the primary datacenter."),
    ("protocol", "protocol", Int, "Protocol version."),
    ("raft-protocol", "raft_protocol", Int, "Raft protocol version."),
    ("recursor", "recursors", List, "Upstream DNS server for other domains. May be given several times."),
    ("rejoin", "rejoin_after_leave", Switch, "Rejoin the known members at startup, even after a leave."),
    ("retry-interval", "retry_interval", Text, "Time between attempts to join."),
    ("retry-interval-wan", "retry_interval_wan", Text, "Like -retry-interval, for the WAN pool."),
    ("retry-join", "retry_join", List, "Agent to join, with retries until it succeeds. May be given several times."),
    ("retry-join-wan", "retry_join_wan", List, "Like -retry-join, for the WAN pool."),
    ("retry-max", "retry_max", Int, "Maximum number of attempts to join; 0 is unlimited."),
    ("retry-max-wan", "retry_max_wan", Int, "Like -retry-max, for the WAN pool."),
    ("segment", "segment", Text, "Network segment (Consul Enterprise)."),
    ("serf-lan-allowed-cidrs", "serf_lan_allowed_cidrs", List, "Networks allowed in the LAN pool."),
    ("serf-lan-bind", "serf_lan", Text, "Address to listen on for LAN gossip."),
    ("serf-lan-port", "ports.serf_lan", Int, "LAN gossip port."),
    ("serf-wan-allowed-cidrs", "serf_wan_allowed_cidrs", List, "Networks allowed in the WAN pool."),
    ("serf-wan-bind", "serf_wan", Text, "Address to listen on for WAN gossip."),
    ("serf-wan-port", "ports.serf_wan", Int, "WAN gossip port."),
    ("server", "server", Switch, "Run as a server."),
    ("server-port", "ports.server", Int, "Server RPC port."),
    ("syslog", "enable_syslog", Switch, "Log to syslog."),
    ("ui", "ui", Switch, "Serve the web UI."),
    ("ui-content-path", "ui_content_path", Text, "Path of the web UI."),
    ("ui-dir", "ui_dir", Text, "Directory of the web UI's files."),
];

/// The same for flags that only exist in older or newer versions than 1.8.7. The usage text shows them
/// only under the name `lictor`.
const OTHER_VERSIONS: &[(&str, &str, ValueKind, &str)] = &[
    ("auto-reload-config", "auto_reload_config", Switch, "Reload when a config file changes."),
    ("dc", "datacenter", Text, "Old name of -datacenter."),
    ("grpc-tls-port", "ports.grpc_tls", Int, "gRPC port with TLS."),
    ("read-replica", "read_replica", Switch, "Server without a vote (Consul Enterprise)."),
];

/// Adds the agent's flags to `command`.
pub fn add(command: Command) -> Command {
    let flag = |&(name, _, kind, help): &(&'static str, &str, ValueKind, &'static str)| match kind {
        Switch => build::switch(name, help),
        Text | Int => build::text(name, "value", help),
        List => build::list(name, "value", help),
        Pairs => build::list(name, "key:value", help),
    };
    let command = command.args(FLAGS.iter().map(flag));
    let command = command.args(OTHER_VERSIONS.iter().map(flag).map(build::ours));
    command.args([
        build::list(
            "config-dir",
            "value",
            "Config directory. Its *.json and *.hcl files are read in the order of their names. May be given several \
             times.",
        ),
        build::list("config-file", "value", "Config file, .json or .hcl. May be given several times."),
        build::text("config-format", "string", "Format of all config files, regardless of their extension."),
        build::switch("dev", "Development mode: one server in memory, on loopback."),
        build::list("hcl", "value", "Settings in HCL. May be given several times."),
    ])
}

/// Reads the flags.
///
/// # Errors
/// A message about an invalid number, or about a flag that Lictor does not support yet.
pub fn given(matches: &ArgMatches) -> Result<FlagValues, String> {
    let mut given = FlagValues { hcl: build::values(matches, "hcl"), ..FlagValues::default() };
    // The current name of a flag wins over an old one, because it is read later.
    for &(name, key, kind, _) in OTHER_VERSIONS.iter().chain(FLAGS) {
        if matches.value_source(name).is_none() {
            continue;
        }
        let value = match kind {
            Switch => Value::from(build::is_on(matches, name)),
            Text => Value::from(build::value(matches, name).unwrap_or_default()),
            Int => Value::from(int(name, build::value(matches, name).unwrap_or_default())?),
            List => Value::from(build::values(matches, name)),
            Pairs => pairs(&build::values(matches, name)),
        };
        refuse_missing(name, key, &value)?;
        let target = if kind == List { &mut given.lists } else { &mut given.scalars };
        put(target, key, value);
    }
    Ok(given)
}

fn int(name: &str, text: &str) -> Result<i64, String> {
    text.parse()
        .map_err(|_| format!("invalid value {text:?} for flag -{name}: strconv.Atoi: parsing {text:?}: invalid syntax"))
}

fn pairs(texts: &[String]) -> Value {
    let pairs = texts.iter().map(|text| match text.split_once(':') {
        Some((key, value)) => (key.to_owned(), Value::from(value)),
        None => (text.clone(), Value::from("")),
    });
    Value::Object(pairs.collect())
}

/// Refuses flags whose key would be refused in a file: they promise protection that Lictor does not have.
fn refuse_missing(name: &str, key: &str, value: &Value) -> Result<(), String> {
    let mut probe = json!({});
    put(&mut probe, key, value.clone());
    let problems = agent_config::schema::check(FILE, agent_config::schema::Spelling::File, &mut probe);
    if problems.missing.is_empty() { Ok(()) } else { Err(format!("flag -{name} is not implemented yet by lictor")) }
}

/// Sets the dotted `key` of `target`.
fn put(target: &mut Value, key: &str, value: Value) {
    match key.split_once('.') {
        None => drop(object(target).insert(key.to_owned(), value)),
        Some((head, tail)) => put(object(target).entry(head).or_insert_with(|| json!({})), tail, value),
    }
}

fn object(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = json!({});
    }
    value.as_object_mut().expect("made an object above")
}

#[cfg(test)]
mod tests {
    use agent_config::schema::{Key, Shape};

    use super::*;

    /// Returns the key at a dotted path, to test the table.
    fn lookup(path: &str) -> Option<&'static Key> {
        let mut keys = FILE;
        let mut found = None;
        for name in path.split('.') {
            let key = keys.iter().find(|key| key.name == name)?;
            if let Shape::Block(below) = key.shape {
                keys = below;
            }
            found = Some(key);
        }
        found
    }

    fn parse(args: &[&str]) -> Result<FlagValues, String> {
        let command = add(Command::new("agent")).arg(build::arguments());
        let args: Vec<String> = args.iter().map(|&arg| arg.to_owned()).collect();
        let line = crate::cli::goflags::to_clap(&command, &args).unwrap();
        let line = std::iter::once("agent".to_owned()).chain(line);
        given(&command.try_get_matches_from(line).unwrap())
    }

    #[test]
    fn every_flag_sets_a_known_key() {
        for (name, key, kind, _) in FLAGS.iter().chain(OTHER_VERSIONS) {
            let found = lookup(key).unwrap_or_else(|| panic!("-{name} sets unknown key {key}"));
            let fits = match found.shape {
                Shape::Bool => *kind == Switch,
                Shape::Int => *kind == Int,
                Shape::Text => *kind == Text,
                Shape::List(_) => *kind == List,
                Shape::Texts => *kind == Pairs,
                _ => found.missing.is_some(),
            };
            assert!(fits, "-{name}");
        }
    }

    #[test]
    fn lists_and_scalars_are_kept_apart() {
        let given = parse(&["-server", "-join=a", "-join=b", "-dns-port=-1", "-node-meta=rack:r1", "-bind", "1.2.3.4"]);
        let given = given.unwrap();
        assert_eq!(given.lists, json!({"start_join": ["a", "b"]}));
        assert_eq!(given.scalars, {
            json!({"server": true, "ports": {"dns": -1}, "node_meta": {"rack": "r1"}, "bind_addr": "1.2.3.4"})
        });
    }

    #[test]
    fn refusals() {
        assert_eq!(parse(&["-segment=x"]).unwrap_err(), "flag -segment is not implemented yet by lictor");
        assert!(parse(&["-segment="]).is_ok());
        assert_eq!(parse(&["-dns-port=abc"]).unwrap_err(), {
            "invalid value \"abc\" for flag -dns-port: strconv.Atoi: parsing \"abc\": invalid syntax"
        });
        assert_eq!(parse(&["-hcl=a=1"]).unwrap().hcl, ["a=1"]);
    }

    #[test]
    fn flags_of_other_versions() {
        let datacenter = |args: &[&str]| parse(args).unwrap().scalars["datacenter"].clone();
        assert_eq!(datacenter(&["-dc=old"]), "old");
        assert_eq!(datacenter(&["-datacenter=new", "-dc=old"]), "new");
        assert_eq!(parse(&["-grpc-tls-port=8503"]).unwrap().scalars, json!({"ports": {"grpc_tls": 8503}}));
    }
}
