//! The flags of the commands that work in groups: groups, times, and what may change.

use std::time::Duration;

use agent_base::go_duration::parse_duration;
use agent_rollout::{Goal, Limits, Most, Plan};
use clap::{Arg, ArgMatches};

use crate::cli::flags;

/// Longest trial for which a board waits.
const MAX_WATCH: Duration = Duration::from_secs(480);

/// The names of the [`flags()`].
pub const NAMES: [&str; 7] = ["canary", "most", "watch", "pause", "tolerate", "ignore", "dry-run"];

/// Creates the flags. `watch` is the help of that flag.
pub fn flags(watch: &'static str) -> [Arg; 7] {
    [
        flags::text("canary", "count", "Boards in the first group. The default is 1."),
        flags::text(
            "most",
            "count",
            "Maximum number of boards at once, as a number or a percentage. The default is 10%.",
        ),
        flags::text("watch", "duration", watch),
        flags::text("pause", "duration", {
            "How long the finished boards are watched before each further group, such as 2h. The default is no pause."
        }),
        flags::text("tolerate", "count", "How many boards may fail before the rollout stops. The default is 0."),
        flags::list("ignore", "id", {
            "A service or check that may be missing or worse than before. May be given several times."
        }),
        flags::switch("dry-run", "Print the groups and the boards that would be left out, and change nothing."),
    ]
}

/// Reads the flags. `watch` is the default of that flag.
///
/// # Errors
/// Names the flag that is wrong.
pub fn plan(matches: &ArgMatches, goal: Goal, watch: &str) -> Result<Plan, String> {
    let count = |name: &str, default: usize| match flags::optional(matches, name) {
        Some(text) => text.parse().map_err(|_| format!("-{name} {text}: a number is needed")),
        None => Ok(default),
    };
    let duration = |name: &str, default: &str, example: &str| {
        let text = flags::optional(matches, name).unwrap_or(default);
        let parsed = parse_duration(text).ok().filter(|_| !text.starts_with('-'));
        parsed
            .map(|time| time.duration())
            .ok_or_else(|| format!("-{name} {text}: a duration is needed, such as {example}"))
    };
    let (canary, tolerate) = (count("canary", 1)?, count("tolerate", 0)?);
    let (watch, pause) = (duration("watch", watch, watch)?, duration("pause", "0s", "30m or 48h")?);
    if watch > MAX_WATCH {
        return Err(
            "-watch: a board waits for 10 minutes, so 8m is the maximum. For longer stages, use -pause".to_owned()
        );
    }
    let most = most(flags::optional(matches, "most").unwrap_or("10%"), canary)?;
    let (limits, ignored) = (Limits { canary, most, watch, pause, tolerate }, flags::values(matches, "ignore"));
    if ignored.iter().any(String::is_empty) {
        return Err("-ignore needs the ID of a service or check".to_owned());
    }
    Ok(Plan { goal, limits, ignored: ignored.into_iter().collect(), is_by_name: false, is_selection: false })
}

/// Reads `-most`, and compares it with `-canary` as far as that is possible without the number of boards.
fn most(text: &str, canary: usize) -> Result<Most, String> {
    let most = match text.strip_suffix('%') {
        Some(share) => share.parse().map(Most::Percent),
        None => text.parse().map(Most::Boards),
    };
    match most.map_err(|_| format!("-most {text}: a number or a percentage is needed"))? {
        _ if canary == 0 => Err("-canary must be at least 1".to_owned()),
        Most::Boards(0) | Most::Percent(0) => Err("-most must be more than 0".to_owned()),
        Most::Boards(count) if count < canary => Err(format!("-canary={canary} is more than -most={text}")),
        most => Ok(most),
    }
}

/// Returns a warning if `-canary` overrules `-most` for so many `boards`.
pub fn overruled(matches: &ArgMatches, limits: &Limits, boards: usize) -> Option<String> {
    let (most, canary) = (limits.most.of(boards), limits.canary);
    (flags::is_given(matches, "most") && most < canary.min(boards))
        .then(|| format!("Warning: -most allows only {most} at once, but -canary raises that to {canary}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_share_of_the_boards_is_at_least_one() {
        assert_eq!([1, 10, 11, 250].map(|boards| most("10%", 1).unwrap().of(boards)), [1, 1, 2, 25]);
        assert_eq!(most("7", 1), Ok(Most::Boards(7)));
        assert_eq!(["x%", "0", "0%", "1"].map(|text| most(text, 2).is_err()), [true; 4]);
    }
}
