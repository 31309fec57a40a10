//! The check in which the library reports about the board, and how soon a change of its output reaches the catalog.
//!
//! The agent defers a change of an output by minutes, unless the check had none. The uptime is rounded and changes rarely, so it
//! need not wait. The vitals may change at each run, so only the first value of each is sent at once.

use agent_core::{
    agent::{Agent, CheckId},
    checks::Health,
    time::Instant,
};
use agent_embedded::report::{CHECK, Report, Reset, Sparing, differs_before_vitals};

/// What the check remembers between its runs.
pub struct BoardCheck {
    is_low_bandwidth: bool,
    /// The most words that an output has had. A signal that comes and goes is new only once.
    most_words: u8,
    sparing: Sparing,
}

impl BoardCheck {
    pub fn new(is_low_bandwidth: bool) -> Self {
        BoardCheck { is_low_bandwidth, most_words: 0, sparing: Sparing::default() }
    }

    /// `writes` is the number of times that the state was saved.
    #[inline(never)] // keeps this frame off the caller's stack
    pub fn run(&mut self, agent: &mut Agent<'_>, now: Instant, id: CheckId, writes: Option<u32>) {
        let uptime = now.saturating_since(Instant::ZERO);
        let report = Report { reset: Reset::Unknown, uptime, writes, rssi: None, hour: None };
        let mut output = report.with_vitals(agent.start_reason());
        let last = agent.local().check(CHECK).map_or("", |check| check.output());

        let words = output.as_str().bytes().filter(|byte| *byte == b'=').count() as u8;
        let has_new_word = words > self.most_words;
        self.most_words = self.most_words.max(words);
        let has_new_uptime = differs_before_vitals(last, output.as_str());

        if has_new_word || (has_new_uptime && !self.is_low_bandwidth) {
            agent.handle_check(now, id, Health::Passing, "");
        } else if self.is_low_bandwidth {
            output = self.sparing.choose(now, last, output);
        }
        agent.handle_check(now, id, Health::Passing, output.as_str());
    }
}
