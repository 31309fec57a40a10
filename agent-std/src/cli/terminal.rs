//! What people see who use a terminal: colours and hints. Scripts see neither.

use std::{
    io::{self, IsTerminal as _},
    sync::{Arc, Mutex},
};

use anstyle::AnsiColor;

use super::hints::FailedRequest;

/// What people see who use a terminal. By default, there is none.
#[derive(Clone, Default)]
pub struct Terminal {
    /// Whether standard error is a terminal, so that errors are followed by hints.
    pub has_hints: bool,
    /// Whether standard input is a terminal, so that somebody can answer questions.
    pub can_ask: bool,
    /// Whether standard output is a terminal, on which long lines wrap.
    pub is_screen: bool,
    /// Whether standard output is a terminal that shows colours.
    pub has_colours: bool,
    /// The last request that has failed, for a hint.
    pub failed: Arc<Mutex<Option<FailedRequest>>>,
}

impl Terminal {
    /// Returns what the terminal of this process can show. <https://no-color.org> turns colours off.
    pub fn of_process() -> Self {
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let is_dumb = std::env::var_os("TERM").is_none_or(|terminal| terminal == "dumb");
        Terminal {
            has_hints: io::stderr().is_terminal(),
            can_ask: io::stdin().is_terminal(),
            is_screen: io::stdout().is_terminal(),
            has_colours: io::stdout().is_terminal() && !is_set("NO_COLOR") && !is_dumb,
            failed: Arc::default(),
        }
    }

    /// Returns `text` in a colour, if the terminal shows colours.
    pub fn painted(&self, text: &str, colour: AnsiColor) -> String {
        let style = colour.on_default();
        if self.has_colours { format!("{style}{text}{style:#}") } else { text.to_owned() }
    }
}
