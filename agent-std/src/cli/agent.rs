//! `agent`: reads the configuration, prints the first lines, and starts the agent.

use std::sync::Arc;

use agent_base::logging;
use agent_config::{
    Settings,
    load::{self, Sources},
};
use agent_daemon::{self, InvalidConfig, watches};
use agent_rpc::tls;
use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    context::{Context, Failure, Outcome},
    flags,
    own_server::server::SOCKET_FILE,
};
use crate::cli::agent_flags;

pub(super) const SPEC: Spec = Spec {
    path: "agent",
    synopsis: "Runs a {Name} agent",
    usage: "[options]",
    about: "Runs the agent in the foreground until it is stopped.",
    kind: CommandKind::Leaf { flags: agent_flags::add, run },
    ours: false,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    if !args.is_empty() {
        return Err(format!("==> Unexpected extra arguments: [{}]", args.join(" ")).into());
    }
    let complain = |why| format!("==> {why}");
    let read = reader(matches).map_err(complain)?;
    let (config, mut warnings) = read().map_err(|invalid| complain(invalid.text))?;
    if flags::value(matches, "dc").is_some() {
        warnings.push("flag -dc is an old name: use -datacenter".to_owned());
    }
    context.say(&format!("==> Starting {} agent...", context.product.name()));
    // Warnings go to the log, wherever that is written. The standard error of a service is seldom read.
    let open_log = |settings: &_| logging::open(settings, config.log_level, config.log_json, context.product);
    if let Err(why) = open_log(&config.logging) {
        // A server must get far enough to report its disk, which may also have the log.
        if !config.data_dir.as_deref().is_some_and(agent_daemon::is_unwritable) {
            return Err(complain(why).into());
        }
        open_log(&logging::Settings::default()).map_err(complain)?;
        warnings.push(format!("{why}. Until a restart, the log only goes to standard output"));
    }
    for warning in warnings.iter().chain(&config.warnings) {
        log::warn!(target: "agent", "{warning}");
    }
    match agent_daemon::start(config, read, context.product) {
        0 => Ok(()),
        code => Err(Failure::Code(code)),
    }
}

/// Returns the function that reads the configuration, now and whenever the agent has to reload it.
fn reader(matches: &ArgMatches) -> Result<agent_daemon::SettingsReader, String> {
    let sources = Sources {
        paths: paths(matches),
        format: flags::value(matches, "config-format").map(str::to_owned),
        flags: agent_flags::given(matches)?,
    };
    let dev = flags::is_on(matches, "dev");
    Ok(Arc::new(move || {
        let mut file = None;
        let mut written = load::read_noting_file(&sources, &mut file).map_err(|text| InvalidConfig { text, file })?;
        let warnings = std::mem::take(&mut written.warnings);
        let mut config = Settings::resolve(written, dev)?;
        config.is_of_setup = sources.paths.iter().any(|path| path.join(SOCKET_FILE).exists());
        // `validate` does not check the length of the key, but the start does (config.md §5).
        if let Some(key) = &config.encrypt {
            key.key()?;
        }
        // Invalid watches are also found only at the start.
        watches::check(&config.watches)?;
        // Invalid certificates are also found only at the start.
        tls::check(&config)?;
        Ok((config, warnings))
    }))
}

/// `-config-file` and `-config-dir` as one list in command-line order.
fn paths(matches: &ArgMatches) -> Vec<std::path::PathBuf> {
    let mut found: Vec<(usize, String)> = Vec::new();
    for name in ["config-file", "config-dir"] {
        if let (Some(at), Some(values)) = (matches.indices_of(name), matches.get_many::<String>(name)) {
            found.extend(at.zip(values.cloned()));
        }
    }
    found.sort();
    found.into_iter().map(|(_, path)| path.into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::tests::consul;

    #[test]
    fn refusals() {
        for (args, why) in [
            (&["agent", "x"][..], "==> Unexpected extra arguments: [x]\n"),
            (&["agent", "-segment=x"], "==> flag -segment is not implemented yet by lictor\n"),
            (&["agent", "-bind=127.0.0.1", "-node=n"], "==> data_dir cannot be empty\n"),
            (&["agent", "-dev", "-node=n", "-encrypt=AAAA"], {
                "==> Invalid encryption key: key size must be 16, 24 or 32 bytes\n"
            }),
            (
                &["agent", "-config-file=/nope"],
                "==> config: Open failed on /nope. open /nope: no such file or directory\n",
            ),
        ] {
            let ran = consul(args);
            assert_eq!((ran.code, ran.err.as_str()), (1, why));
        }
        let ran = consul(&["agent", "-nope"]);
        assert!(
            ran.code == 1 && ran.err.starts_with("flag provided but not defined: -nope\nUsage:\n  -advertise value\n")
        );
    }

    #[test]
    fn files_and_directories_share_one_order() {
        let command = SPEC.command();
        let line = ["agent", "--config-dir=a", "--config-file=b", "--config-dir=c", "--"];
        let matches = command.try_get_matches_from(line).unwrap();
        assert_eq!(paths(&matches), ["a", "b", "c"].map(std::path::PathBuf::from));
    }
}
