//! Runs one command as a step of another.

use clap::ArgMatches;

use super::{
    CommandKind, Spec,
    context::{Context, Failure},
    goflags,
};

/// Parses the flags and arguments of a command.
///
/// # Errors
/// One of them is invalid.
pub(super) fn matches(spec: &Spec, args: &[String]) -> Result<ArgMatches, String> {
    let command = spec.command();
    let line = goflags::to_clap(&command, args).map_err(|error| error.to_string())?;
    let line = std::iter::once(spec.path.to_owned()).chain(line);
    command.try_get_matches_from(line).map_err(|error| error.to_string())
}

/// Runs a command.
///
/// # Errors
/// The command's own.
pub(super) fn run(context: &mut Context<'_>, spec: &Spec, args: &[String]) -> Result<(), String> {
    let CommandKind::Leaf { run, .. } = spec.kind else { return Err(format!("{} is not a command", spec.path)) };
    run(context, &matches(spec, args)?).map_err(|failure| text(spec, failure))
}

/// Returns why a command has failed.
pub(super) fn text(spec: &Spec, failure: Failure) -> String {
    match failure {
        Failure::Text(text) | Failure::Usage(text) => text,
        Failure::Code(code) => format!("{} returned {code}", spec.path),
    }
}

/// Returns the flags `names` as the user has given them, so that another command gets them.
pub(super) fn pass_on(matches: &ArgMatches, names: &[&str]) -> Vec<String> {
    let mut args = Vec::new();
    for name in names {
        let values = matches.try_get_raw(name).ok().flatten().into_iter().flatten();
        args.extend(values.map(|value| format!("-{name}={}", value.to_string_lossy())));
    }
    args
}
