//! Functions that create flags, and the groups of flags that many commands share (groups H and S in cli.md §1).

use std::{ffi::OsStr, path::PathBuf, time::Duration};

use agent_base::go_duration::parse_duration;
use clap::{
    Arg, ArgAction, ArgMatches, Command,
    builder::{BoolishValueParser, PossibleValue, StringValueParser, TypedValueParser},
};
use serde::Serialize;

use super::{
    context::{Context, Failure, Outcome},
    own_server::home::{check_agent, cluster_directory},
};

/// Heading of the flags for requests to an agent.
pub const HTTP: &str = "HTTP API Options";
/// Heading of a command's own flags.
pub const OWN: &str = "Command Options";
/// Heading of the flags that few users need, or that a newer command replaces.
pub const ADVANCED: &str = "Advanced Options";

/// Creates a boolean flag: `-name` or `-name=false`.
pub fn switch(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .help(help)
        .help_heading(OWN)
        .action(ArgAction::Set)
        .overrides_with(name)
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value("true")
        .value_parser(BoolishValueParser::new())
}

/// Creates a flag with a value. Usage texts show `kind`. If it is [`UINT`](super::goflags::UINT), the value must be a
/// number.
pub fn text(name: &'static str, kind: &'static str, help: &'static str) -> Arg {
    Arg::new(name)
        .long(name)
        .help(help)
        .help_heading(OWN)
        .value_name(kind)
        .action(ArgAction::Set)
        .overrides_with(name)
        .num_args(1)
}

/// Creates a flag that may be given several times.
pub fn list(name: &'static str, kind: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).help(help).help_heading(OWN).value_name(kind).action(ArgAction::Append).num_args(1)
}

/// Marks a flag that Consul does not have. It is hidden if we were started as `consul`.
pub fn ours(flag: Arg) -> Arg {
    flag.hide_short_help(true)
}

/// Moves a flag below the heading [`ADVANCED`].
pub fn advanced(flag: Arg) -> Arg {
    flag.help_heading(ADVANCED)
}

/// Creates our `-format` flag, for commands that print data.
pub fn format() -> Arg {
    ours(text("format", "pretty|json", "Output format: pretty (default) or json.")).value_parser(Formats)
}

/// Accepts any text, because [`wants_json`] reports unknown formats. Shell completions offer the known ones.
#[derive(Clone)]
struct Formats;

impl TypedValueParser for Formats {
    type Value = String;

    fn parse_ref(&self, command: &Command, flag: Option<&Arg>, value: &OsStr) -> Result<String, clap::Error> {
        StringValueParser::new().parse_ref(command, flag, value)
    }

    fn possible_values(&self) -> Option<Box<dyn Iterator<Item = PossibleValue> + '_>> {
        Some(Box::new(["pretty", "json"].into_iter().map(PossibleValue::new)))
    }
}

/// Whether `-format` asks for JSON.
///
/// # Errors
/// The format is unknown.
pub fn wants_json(matches: &ArgMatches) -> Result<bool, Failure> {
    match value(matches, "format") {
        None | Some("" | "pretty") => Ok(false),
        Some("json") => Ok(true),
        Some(other) => Err(format!("Unknown format: {other}").into()),
    }
}

/// Prints data for `-format=json`.
///
/// # Errors
/// Never for our types, whose map keys are all text.
pub fn print_json(context: &mut Context<'_>, data: &impl Serialize) -> Outcome {
    context.say(&serde_json::to_string_pretty(data).map_err(|error| error.to_string())?);
    Ok(())
}

/// Accepts the positional arguments.
pub fn arguments() -> Arg {
    Arg::new("args").num_args(0..).action(ArgAction::Append).trailing_var_arg(true).allow_hyphen_values(true)
}

/// Adds group H: the flags that say how to reach the agent.
pub fn http(command: Command) -> Command {
    let flags = [
        text("ca-file", "value", "CA certificate file for HTTPS. Environment: CONSUL_CACERT."),
        text("ca-path", "value", "Directory of CA certificates for HTTPS. Environment: CONSUL_CAPATH."),
        text("client-cert", "value", "Client certificate file for HTTPS. Environment: CONSUL_CLIENT_CERT."),
        text("client-key", "value", "Client key file for HTTPS. Environment: CONSUL_CLIENT_KEY."),
        text(
            "http-addr",
            "address",
            "Address and port of the agent's HTTP API, also as http://, https:// or unix://. Environment: CONSUL_HTTP_ADDR. \
             The default is http://127.0.0.1:8500.",
        ),
        text("tls-server-name", "value", "Server name expected over HTTPS. Environment: CONSUL_TLS_SERVER_NAME."),
        text(
            "token",
            "value",
            "ACL token to send. Environment: CONSUL_HTTP_TOKEN. The default is the agent's own token.",
        ),
        text("token-file", "value", "File that holds the ACL token. Environment: CONSUL_HTTP_TOKEN_FILE."),
    ];
    command.args(flags.map(|flag| flag.help_heading(HTTP)))
}

/// Adds groups H and S: the flags that say how to reach the agent, and which servers may answer.
pub fn http_and_server(command: Command) -> Command {
    http(command)
        .arg(text("datacenter", "value", "Datacenter to query. The default is the agent's own.").help_heading(HTTP))
        .arg(
            switch("stale", "Let any server answer, not only the leader. This is faster, but the data may be stale.")
                .help_heading(HTTP),
        )
}

/// Adds groups H and S, and `-cluster` for its management token.
pub fn http_and_cluster(command: Command) -> Command {
    let help = "Use the management token in this directory from `cluster create`.";
    http_and_server(command).arg(text("cluster", "directory", help))
}

/// Returns the value of a flag with a duration.
///
/// # Errors
/// It is no duration, or shorter than a second.
pub fn duration(matches: &ArgMatches, flag: &str, default: &str) -> Result<Duration, String> {
    let text = value(matches, flag).unwrap_or(default);
    let span = parse_duration(text).ok().map(|span| span.duration()).filter(|span| span.as_secs() > 0);
    span.ok_or_else(|| format!("invalid value {text:?} for flag -{flag}: give at least 1s, such as {default}"))
}

/// Whether the boolean flag `name` was given and is true.
pub fn is_on(matches: &ArgMatches, name: &str) -> bool {
    matches.get_one::<bool>(name).copied().unwrap_or(false)
}

/// Whether the flag `name` is on, or has a value that is not empty. The command need not have this flag.
pub fn is_given(matches: &ArgMatches, name: &str) -> bool {
    match matches.try_get_many::<String>(name) {
        Ok(Some(mut values)) => values.any(|value| !value.is_empty()),
        _ => matches!(matches.try_get_one::<bool>(name), Ok(Some(true))),
    }
}

/// Refuses the flags `names`. `why` continues a sentence that begins with the flag.
///
/// # Errors
/// One of them is given.
pub fn refuse(matches: &ArgMatches, names: &[&str], why: &str) -> Result<(), String> {
    names.iter().find(|name| is_given(matches, name)).map_or(Ok(()), |name| Err(format!("-{name} {why}")))
}

/// Checks a flag that only has an effect together with `other`.
///
/// # Errors
/// `name` is given, and `other` is not.
pub fn needs(matches: &ArgMatches, name: &str, other: &str) -> Result<(), String> {
    if is_given(matches, other) { Ok(()) } else { refuse(matches, &[name], &format!("needs -{other}")) }
}

/// Checks a flag with which `others` have no effect.
///
/// # Errors
/// `name` and one of `others` are given.
pub fn excludes(matches: &ArgMatches, name: &str, others: &[&str]) -> Result<(), String> {
    if is_given(matches, name) { refuse(matches, others, &format!("cannot be used with -{name}")) } else { Ok(()) }
}

/// Warns of each of the flags `names` that is given. This is for harmless flags that Consul accepts.
pub fn warn_of_unused(context: &mut Context<'_>, matches: &ArgMatches, names: &[&str], when: &str) {
    for name in names.iter().filter(|name| is_given(matches, name)) {
        context.complain(&format!("Warning: -{name} has no effect {when}"));
    }
}

/// Refuses positional arguments, in a command that changes or checks something. The message does not show the
/// arguments, because they may be secrets.
///
/// # Errors
/// There is an argument that is not empty.
pub fn no_arguments(matches: &ArgMatches) -> Result<(), String> {
    if is_given(matches, "args") {
        return Err(
            "This command takes no arguments, only flags. Write boolean flags as -flag or -flag=false".to_owned()
        );
    }
    Ok(())
}

/// Warns of positional arguments, in a command that only reads and where Consul ignores them.
pub fn warn_of_arguments(context: &mut Context<'_>, matches: &ArgMatches) {
    if is_given(matches, "args") {
        context.complain("Warning: this command takes no arguments. They have no effect");
    }
}

/// Returns the value of the flag `name`, if it was given.
pub fn value<'a>(matches: &'a ArgMatches, name: &str) -> Option<&'a str> {
    matches.get_one::<String>(name).map(String::as_str)
}

/// Like [`value`], but the command need not have this flag.
pub fn optional<'a>(matches: &'a ArgMatches, name: &str) -> Option<&'a str> {
    matches.try_get_one::<String>(name).ok().flatten().map(String::as_str)
}

/// Returns the directory of the flag `-cluster`, if it was given.
///
/// # Errors
/// See [`check_agent`].
pub fn cluster(context: &Context<'_>, matches: &ArgMatches) -> Result<Option<PathBuf>, String> {
    let Some(given) = optional(matches, "cluster") else { return Ok(None) };
    check_agent(context, matches, given).map(|()| Some(cluster_directory(context, given)))
}

/// Returns all values of a repeatable flag, or all positional arguments if `name` is `args`.
pub fn values(matches: &ArgMatches, name: &str) -> Vec<String> {
    matches.get_many::<String>(name).map(|values| values.cloned().collect()).unwrap_or_default()
}

/// Returns the values of a repeatable flag of the form `KEY=VALUE`.
///
/// # Errors
/// Consul's message for a value without `=`.
pub fn pairs(matches: &ArgMatches, name: &str) -> Result<Vec<(String, String)>, String> {
    let pair = |text: String| match text.split_once('=') {
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err(format!("invalid value {text:?} for flag -{name}: Missing \"=\" value in argument: {text}")),
    };
    values(matches, name).into_iter().map(pair).collect()
}

/// Returns the values of `-node-meta`. Consul writes `KEY=VALUE` in some commands and `KEY:VALUE` in others, so both
/// work. A key has neither character.
///
/// # Errors
/// Consul's message for a value without `=`.
pub fn node_meta(matches: &ArgMatches) -> Result<Vec<(String, String)>, String> {
    let pair = |text: String| match text.split_once(['=', ':']) {
        Some((key, value)) => Ok((key.to_owned(), value.to_owned())),
        None => Err(format!("invalid value {text:?} for flag -node-meta: Missing \"=\" value in argument: {text}")),
    };
    values(matches, "node-meta").into_iter().map(pair).collect()
}

/// What a command says if its answer does not confirm the site that it has asked for.
pub const SITE_IS_IGNORED: &str = "-site needs Lictor 0.3 or later on this agent and on the servers";

/// Returns the site that `-site` selects. Any name will do, because the metadata of a machine may have any.
///
/// # Errors
/// It is empty, usually because a variable of a script is not set. That must not select all sites.
pub fn site(matches: &ArgMatches) -> Result<Option<String>, String> {
    match value(matches, "site").map(str::trim) {
        Some("") => Err("-site is empty. Leave it out for all sites".to_owned()),
        site => Ok(site.map(str::to_lowercase)),
    }
}

/// Returns the value of a numeric flag. `goflags` has already converted it to a decimal number.
pub fn number(matches: &ArgMatches, name: &str) -> Option<u64> {
    value(matches, name).and_then(|digits| digits.parse().ok())
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;

    use crate::cli::tests::{Ran, run_with};

    /// Runs a command without an agent: nothing listens at port 1.
    fn run(line: &str) -> Ran {
        run_with(Product::Lictor, &line.split(' ').collect::<Vec<_>>(), &[("CONSUL_HTTP_ADDR", "127.0.0.1:1")], "")
    }

    #[test]
    fn flags_that_would_be_lost_are_refused() {
        for (line, why) in [
            ("kv put -modify-index=3 k v", "-modify-index needs -cas"),
            ("kv put -cas=false -modify-index=3 k v", "-modify-index needs -cas"),
            ("kv put -cas -modify-index=3 -acquire -session=s k", "-acquire cannot be used with -cas"),
            ("kv put -acquire -release -session=s k", "-release cannot be used with -acquire"),
            ("kv put -session=s k", "-session needs -acquire or -release"),
            ("kv delete -modify-index=3 k", "-modify-index needs -cas"),
            ("config write -modify-index=0 -", "-modify-index needs -cas"),
            ("acl policy create -name=a -token-secret", "-token-secret needs -from-token"),
            ("acl policy delete -id=a -name=b", "-name cannot be used with -id"),
            ("acl role delete -id=a -name=b", "-name cannot be used with -id"),
            ("acl token read -self -id=a", "-id cannot be used with -self"),
            ("acl translate-rules -token-accessor -token-secret a", "-token-secret cannot be used"),
            ("acl auth-method create -name=a -type=jwt -kubernetes-host=b", "-kubernetes-host is only for"),
            ("connect proxy -proxy-id=a -sidecar-for=b", "==> -sidecar-for cannot be used with -proxy-id"),
            ("connect proxy -service=a -upstream=b:1 -service-addr=:2", "==> -service-addr needs -listen"),
            ("connect proxy -service=a -upstream=b:1 -register-id=2", "==> -register-id needs -register"),
            ("intention create -file", "-file needs at least one file"),
            ("keyring -install=a -format=xml", "Unknown format: xml"),
            ("query -format=xml a", "Unknown format: xml"),
            ("device policy -gateway -updates=pico-w a", "-updates cannot be used with -gateway"),
            ("device update -canary=0 -", "-canary must be at least 1"),
            ("device update -most=0% -", "-most must be more than 0"),
            ("device update -most=x -", "-most x: a number or a percentage is needed"),
            ("device update -canary=3 -most=2 -", "-canary=3 is more than -most=2"),
        ] {
            let ran = run(line);
            assert!(ran.code == 1 && ran.err.starts_with(why), "{line}: {ran:?}");
        }
    }

    #[test]
    fn commands_that_change_or_check_something_refuse_arguments() {
        let objects = ["auth-method", "binding-rule", "policy", "role", "token"];
        let acl = objects.map(|object| ["create", "update", "delete"].map(|verb| format!("acl {object} {verb}")));
        let others = [
            "acl token clone",
            "config delete",
            "configtest",
            "connect ca set-config",
            "keyring -remove=a",
            "login",
            "logout",
            "operator autopilot set-config",
            "operator raft remove-peer",
            "tls ca create -days=0",
            "tls cert create",
        ];
        for command in acl.iter().flatten().map(String::as_str).chain(others) {
            let ran = run(&format!("{command} surplus"));
            assert!(ran.code == 1 && ran.err.starts_with("This command takes no arguments"), "{command}: {ran:?}");
        }
    }

    #[test]
    fn what_is_harmless_causes_a_warning() {
        for (line, warning) in [
            ("version surplus", "this command takes no arguments"),
            ("acl token list surplus", "this command takes no arguments"),
            ("acl policy read -id=a -name=b", "-name has no effect with -id"),
            ("catalog services -node=a -node-meta=b=c", "-node-meta has no effect with -node"),
            ("keyring -use=a -format=json", "-format has no effect without -list"),
            ("kv get -keys -detailed a", "-detailed has no effect with -keys"),
            ("kv get -separator=: a", "-separator has no effect without -keys"),
            ("lock -try=1s -timeout=2s a true", "-try has no effect with -timeout"),
        ] {
            let ran = run(line);
            assert!(ran.err.starts_with(&format!("Warning: {warning}")), "{line}: {ran:?}");
        }
        assert_eq!(run("version surplus").code, 0);
    }

    #[test]
    fn a_new_cluster_asks_no_agent() {
        let folder = tempfile::tempdir().unwrap();
        let dir = format!("-dir={}", folder.path().join("cluster").display());
        let args = ["cluster", "create", "-server=127.0.0.1", "-http-addr=127.0.0.1:1", &dir];
        let ran = run_with(Product::Lictor, &args, &[], "");
        assert!(ran.code == 0 && ran.err.starts_with("Warning: -http-addr has no effect"), "{ran:?}");
    }

    #[test]
    fn flags_that_are_off_or_empty_do_not_count() {
        let ran = run("kv put -acquire=false -session= k v");
        assert!(ran.err.starts_with("Error! Failed writing data"), "{ran:?}");
    }
}
