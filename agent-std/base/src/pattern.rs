//! Regular expressions that callers send, and whose search can be interrupted.
//!
//! The syntax and the automaton are those of the crate `regex`. Its own searches cannot be stopped, and take the size of the
//! automaton times the length of the text. So this module walks the automaton itself, in the same way (a Pike VM).

use std::{ops::Range, sync::Arc};

use regex_automata::{
    nfa::thompson::{NFA, State, WhichCaptures},
    util::{primitives::StateID, syntax},
};

use crate::effort::{self, Effort};

/// Maximum size of a compiled expression in bytes of memory. This is the default of the library.
pub const MAX_SIZE: usize = 10 << 20;
/// Steps that are counted for parsing one byte of an expression. Two of them can stand for all letters of Unicode.
const PARSE_STEPS: usize = 100;
/// Steps that are counted for a class that ignores case, because the library may visit every character in it.
const FOLD_STEPS: usize = effort::STEPS / 8;
/// Maximum number of such classes in an expression. Parsing them cannot be interrupted.
const MAX_FOLDED: usize = 100;

/// A compiled regular expression.
#[derive(Clone, Debug)]
pub struct Pattern(NFA);

/// Where the groups of a match begin and end, in turns. Threads share it until they differ.
type Slots = Option<Arc<[Option<usize>]>>;

impl Pattern {
    /// Compiles an expression of up to `max_size` bytes of memory, which only tells whether it matches.
    ///
    /// # Errors
    /// Why `text` is invalid or too large.
    pub async fn new(text: &str, max_size: usize, effort: &mut Effort) -> Result<Self, String> {
        Pattern::compile(text, max_size, WhichCaptures::None, effort).await
    }

    /// Compiles an expression for [`Pattern::groups`].
    ///
    /// # Errors
    /// Why `text` is invalid or too large.
    pub async fn with_groups(text: &str, effort: &mut Effort) -> Result<Self, String> {
        Pattern::compile(text, MAX_SIZE, WhichCaptures::All, effort).await
    }

    async fn compile(text: &str, max_size: usize, groups: WhichCaptures, effort: &mut Effort) -> Result<Self, String> {
        let folded = folded_classes(text);
        if folded > MAX_FOLDED {
            return Err(format!("the expression has more than {MAX_FOLDED} classes that ignore case"));
        }
        effort.spend(text.len().saturating_mul(PARSE_STEPS).saturating_add(folded * FOLD_STEPS)).await;
        // An error quotes the expression as its caller has written it.
        let parse = |text: &str| syntax::parse(text).map_err(|error| error.to_string());
        let parsed = parse(&with_ascii_classes(text)).or_else(|_| parse(text))?;
        // Compiling cannot be interrupted. It takes about a step for each byte of the result.
        let limit = if effort.is_quick() { max_size.min(effort::STEPS) } else { max_size };
        let config = NFA::config().nfa_size_limit(Some(limit)).which_captures(groups);
        let compiled = NFA::compiler().configure(config).build_from_hir(&parsed);
        match compiled {
            Ok(automaton) => {
                effort.spend(automaton.memory_usage()).await;
                Ok(Pattern(automaton))
            }
            Err(error) if error.size_limit().is_some() => {
                if limit < max_size {
                    effort.spend(usize::MAX).await;
                }
                Err(format!("Compiled regex exceeds size limit of {max_size} bytes."))
            }
            Err(error) => Err(error.to_string()),
        }
    }

    /// Whether the expression matches any part of `text`.
    pub async fn is_match(&self, text: &str, effort: &mut Effort) -> bool {
        self.search(text, None, effort).await.is_some()
    }

    /// Returns the groups of the first match, beginning with the whole match. Those that took no part are empty. Without a
    /// match there are none.
    pub async fn groups<'t>(&self, text: &'t str, effort: &mut Effort) -> Vec<&'t str> {
        let empty = vec![None; self.0.group_info().slot_len()].into();
        let slots = self.search(text, Some(empty), effort).await.flatten().unwrap_or_default();
        let range = |pair: &[Option<usize>]| -> Option<Range<usize>> { Some(pair[0]?..pair[1]?) };
        slots.chunks_exact(2).map(|pair| range(pair).and_then(|range| text.get(range)).unwrap_or_default()).collect()
    }

    /// Returns the slots of the leftmost match that the expression prefers. Without slots, any match will do.
    async fn search(&self, text: &str, empty: Slots, effort: &mut Effort) -> Option<Slots> {
        let automaton = &self.0;
        let bytes = text.as_bytes();
        effort.spend(automaton.states().len() / 8).await;
        // One more than the position at which each state was last reached.
        let mut reached = vec![0; automaton.states().len()];
        // The threads at this position and at the next one. The preferred thread comes first.
        let (mut threads, mut later) = (Vec::<(StateID, Slots)>::new(), Vec::new());
        let mut found = None;
        for at in 0..=bytes.len() {
            let may_begin = found.is_none() && (at == 0 || !automaton.is_always_start_anchored());
            if may_begin && text.is_char_boundary(at) {
                threads.push((automaton.start_anchored(), empty.clone()));
            } else if !may_begin && threads.is_empty() {
                break;
            }
            // From here on it is a stack.
            threads.reverse();
            let mut steps = 0;
            while let Some((id, mut slots)) = threads.pop() {
                steps += 1;
                if std::mem::replace(&mut reached[id.as_usize()], at + 1) == at + 1 {
                    continue;
                }
                let mut consume = |next: Option<StateID>, slots| later.extend(next.map(|next| (next, slots)));
                match automaton.state(id) {
                    State::ByteRange { trans } => consume(trans.matches(bytes, at).then_some(trans.next), slots),
                    State::Sparse(transitions) => consume(transitions.matches(bytes, at), slots),
                    State::Dense(transitions) => consume(transitions.matches(bytes, at), slots),
                    State::Look { look, next } => {
                        if automaton.look_matcher().matches(*look, bytes, at) {
                            threads.push((*next, slots));
                        }
                    }
                    State::Union { alternates } => {
                        threads.extend(alternates.iter().rev().map(|next| (*next, slots.clone())));
                    }
                    State::BinaryUnion { alt1, alt2 } => threads.extend([(*alt2, slots.clone()), (*alt1, slots)]),
                    State::Capture { next, slot, .. } => {
                        if let Some(slots) = &mut slots {
                            effort.spend(slots.len()).await;
                            Arc::make_mut(slots)[slot.as_usize()] = Some(at);
                        }
                        threads.push((*next, slots));
                    }
                    State::Fail => {}
                    State::Match { .. } if slots.is_none() => return Some(None),
                    State::Match { .. } => {
                        found = Some(slots);
                        // Only the threads that came before it can find a better match.
                        threads.clear();
                    }
                }
            }
            std::mem::swap(&mut threads, &mut later);
            effort.spend(steps).await;
        }
        found
    }
}

/// Gives `\w`, `\d` and `\s` the meaning that they have in Go. With all of Unicode, `\w{63}` would take megabytes.
fn with_ascii_classes(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut rest = text.chars();
    while let Some(sign) = rest.next() {
        let Some(escaped) = (sign == '\\').then(|| rest.next()).flatten() else {
            result.push(sign);
            continue;
        };
        let class = match escaped.to_ascii_lowercase() {
            'w' => "0-9A-Za-z_",
            'd' => "0-9",
            's' => r"\t\n\f\r\x20",
            _ => {
                result.extend([sign, escaped]);
                continue;
            }
        };
        result.extend([if escaped.is_ascii_uppercase() { "[^" } else { "[" }, class, "]"]);
    }
    result
}

/// Estimates for how many classes the parser adds the other cases. It is rather too high than too low.
fn folded_classes(text: &str) -> usize {
    // With the flag `x`, spaces may hide an `i`.
    let sets_case = |group: &str| {
        let mut flags = group.chars().take_while(|flag| flag.is_ascii_alphabetic() || *flag == '-');
        flags.any(|flag| flag == 'i' || flag == 'x')
    };
    if !text.split("(?").skip(1).any(sets_case) {
        return 0;
    }
    let count = |signs: &[&str]| signs.iter().map(|sign| text.matches(sign).count()).sum::<usize>();
    // It does so for both operands of an intersection or a difference.
    count(&["[", r"\p", r"\P"]) + 2 * count(&["&&", "--", "~~"])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::effort::at_once;

    /// Returns whether the quick attempt was enough to match `text`.
    async fn is_cheap(expression: &str, text: &str) -> bool {
        let (slow, mut began) = tokio::sync::mpsc::unbounded_channel();
        let slow = &slow;
        let matched = effort::run(|mut effort| async move {
            if !effort.is_quick() {
                slow.send(()).unwrap();
                return std::future::pending().await;
            }
            effort.allow_for(text.len());
            Pattern::new(expression, MAX_SIZE, &mut effort).await.unwrap().is_match(text, &mut effort).await
        });
        tokio::select! {
            done = matched => done.is_ok(),
            _ = began.recv() => false,
        }
    }

    #[tokio::test]
    async fn usual_expressions_are_cheap_and_others_are_noticed() {
        let text = "ab".repeat(100_000);
        for usual in [r"^(web|db)-\d+$", r"(?i)[a-z]+-[0-9]+", r".*timeout.*", r"\w+\.\w+", r"^[\w.-]{1,63}$"] {
            assert!(is_cheap(usual, &text).await, "{usual}");
        }
        let intersections = format!(r"(?i)[{}\S]", r"\S&&".repeat(12));
        for costly in ["(?:[ab]{1,100}a){60}[cd]", r"\pL{200}", &r"(?i)\pL".repeat(50), &intersections] {
            assert!(!is_cheap(costly, &text).await, "{costly}");
        }
        let endless = format!(r"(?i)[{}\S]", r"\S&&".repeat(2000));
        let refused = at_once(async |effort| Pattern::new(&endless, MAX_SIZE, effort).await);
        assert!(refused.unwrap_err().contains("classes that ignore case"));
    }

    #[test]
    fn perl_classes_are_ascii_as_in_go() {
        let matches = |(expression, text): (&str, &str)| {
            at_once(async |effort| {
                Pattern::new(expression, MAX_SIZE, effort).await.unwrap().is_match(text, effort).await
            })
        };
        assert_eq!([(r"^[\w-]+\s\D$", "a-1 é"), (r"\\w", r"\w"), (r"\w", "é")].map(matches), [true, true, false]);
    }

    fn expression() -> impl Strategy<Value = String> {
        let atoms = ["a", "b", "é", ".", "[ab]", "[^a]", r"\d", "^", "$", r"\b", r"\B", r"(?-u:\B)", "(?i:A)", ""];
        let atom = prop::sample::select(atoms.to_vec()).prop_map(str::to_owned);
        atom.prop_recursive(4, 16, 2, |inner| {
            let repeats = prop::sample::select(vec!["", "*", "+", "?", "*?", "+?", "{2}", "{0,2}"]);
            prop_oneof![
                (inner.clone(), inner.clone()).prop_map(|(first, second)| first + &second),
                (inner.clone(), inner.clone()).prop_map(|(first, second)| format!("(?:{first}|{second})")),
                (inner, repeats).prop_map(|(group, repeat)| format!("({group}){repeat}")),
            ]
        })
    }

    proptest! {
        #[test]
        fn matches_and_groups_are_those_of_the_library(expression in expression(), text in "[abé1 ]{0,8}") {
            let library = regex::Regex::new(&expression).unwrap();
            let found = library.captures(&text);
            let groups = found.iter().flat_map(|found| found.iter());
            let groups: Vec<_> = groups.map(|group| group.map_or("", |group| group.as_str())).collect();
            let ours = at_once(async |effort| {
                let plain = Pattern::new(&expression, MAX_SIZE, effort).await.unwrap();
                let with_groups = Pattern::with_groups(&expression, effort).await.unwrap();
                (plain.is_match(&text, effort).await, with_groups.groups(&text, effort).await)
            });
            prop_assert_eq!(ours, (found.is_some(), groups));
        }
    }
}
