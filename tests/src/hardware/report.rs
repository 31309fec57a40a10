//! The report of a test, in Markdown and without secrets.

use std::{fmt, process::Command, time::Duration};

use crate::peers::root;

/// Lines of the log in the report of a step that has failed.
const LOG_LINES: usize = 20;

/// How a step has ended.
#[derive(Debug, PartialEq, Eq)]
pub enum Outcome {
    /// With what was seen.
    Passed(String),
    /// With the reason.
    Skipped(String),
    /// It has failed.
    Failed {
        /// What was seen instead.
        why: String,
        /// What to try.
        advice: &'static str,
        /// The board's log.
        log: String,
    },
}

/// The results of all steps. [`Display`](fmt::Display) writes what the user pastes into an issue.
#[derive(Debug)]
pub struct Report {
    board: &'static str,
    /// Each step with its title and its duration.
    pub steps: Vec<(&'static str, Outcome, Duration)>,
    /// What the tools have said about the board.
    pub facts: Vec<String>,
    secrets: Vec<String>,
}

impl Report {
    pub(super) fn new(board: &'static str, mut secrets: Vec<String>) -> Self {
        secrets.retain(|secret| !secret.is_empty());
        // A password may contain the name of its network.
        secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
        Report { board, steps: Vec::new(), facts: Vec::new(), secrets }
    }

    /// Whether a step has failed.
    pub fn has_failed(&self) -> bool {
        self.steps.iter().any(|(_, outcome, _)| matches!(outcome, Outcome::Failed { .. }))
    }

    /// How many steps have passed.
    pub fn passed(&self) -> usize {
        self.steps.iter().filter(|(_, outcome, _)| matches!(outcome, Outcome::Passed(_))).count()
    }

    /// Adds the next step, and returns its line.
    pub(super) fn add(&mut self, title: &'static str, outcome: Outcome, time: Duration) -> String {
        self.steps.push((title, outcome, time));
        self.line(self.steps.len() - 1)
    }

    fn line(&self, step: usize) -> String {
        let (title, outcome, time) = &self.steps[step];
        let (word, detail) = match outcome {
            Outcome::Passed(seen) => ("ok", seen.as_str()),
            Outcome::Skipped(why) => ("skipped", why.as_str()),
            Outcome::Failed { advice, .. } => ("FAILED", *advice),
        };
        format!(
            "| {} | {title} | {word} | {} s | {} |",
            step + 1,
            time.as_secs(),
            self.hide(detail).replace(['|', '\n'], " ")
        )
    }

    fn hide(&self, text: &str) -> String {
        self.secrets.iter().fold(text.to_owned(), |text, secret| text.replace(secret, "(hidden)"))
    }
}

fn commit() -> String {
    let output = Command::new("git").current_dir(root()).args(["describe", "--always", "--dirty"]).output();
    let name = output.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_owned()).unwrap_or_default();
    if name.is_empty() { "unknown".to_owned() } else { name }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (board, commit) = (self.board, commit());
        writeln!(f, "## Hardware test of the {board}\n\n- commit {commit}, on {}", std::env::consts::OS)?;
        self.facts.iter().try_for_each(|fact| writeln!(f, "- {}", self.hide(fact)))?;
        writeln!(f, "\n| | step | result | time | details |\n|---|---|---|---|---|")?;
        (0..self.steps.len()).try_for_each(|step| writeln!(f, "{}", self.line(step)))?;
        for (_, outcome, _) in &self.steps {
            if let Outcome::Failed { why, log, .. } = outcome {
                let lines: Vec<&str> = log.lines().collect();
                let last = lines[lines.len().saturating_sub(LOG_LINES)..].join("\n");
                writeln!(
                    f,
                    "\n````\n{}\n\nThe end of the board's log:\n{}\n````",
                    self.hide(why.trim_end()),
                    self.hide(&last)
                )?;
            }
        }
        let passed = self.passed();
        let total = self.steps.len();
        writeln!(
            f,
            "\nFor docs/tested.md:\n\n    | {board} | `cargo xtask hardware-test` at {commit} | {passed} of {total} steps pass |"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_shows_the_end_of_the_log_without_secrets() {
        let mut report = Report::new("pico-w", ["barn", "barn owl", ""].map(str::to_owned).into());
        let log = (1..=30).map(|number| format!("line {number}: joining barn\n")).collect();
        report.add(
            "join",
            Outcome::Failed { why: "wrong password barn owl".to_owned(), advice: "Try again.", log },
            Duration::ZERO,
        );
        let text = report.to_string();
        assert!(text.contains("| 1 | join | FAILED | 0 s | Try again. |"), "{text}");
        assert_eq!(
            ["line 10:", "line 11:", "barn", "owl"].map(|part| text.contains(part)),
            [false, true, false, false]
        );
    }
}
