//! Boolean expressions of `?filter=` (http.md §1.4): `Service.Port == 80 and "v1" in Service.Tags`.
//!
//! An expression's selectors are checked against the [`Shape`] of what will be filtered, so that a misspelt field is an error
//! and not an empty answer. Values are tested by their JSON form.
//!
//! What a caller sends goes through [`check`] and [`select`], which limit what it costs others (see [`effort`]).

mod parse;
mod rows;
pub mod shape;

use serde::Serialize;
use serde_json::Value;

pub use rows::Rows;
pub use shape::Shape;

use crate::{
    BoxFuture,
    effort::{self, Effort, TooSlow},
    pattern::{self, Pattern},
};

/// Number of regular expressions that may each have the maximum size. If a filter contains more, the limit for each is
/// lower, so that the total stays the same. A regular expression of a few bytes can take megabytes of memory.
const FULL_SIZE_REGEXES: usize = 4;
/// Steps that are counted for following a selector to a value, and for each element of a list. Both are also counted as bytes
/// of a row.
const VALUE_STEPS: usize = 16;
/// Maximum length of an expression in bytes, which is far more than users type.
const MAX_BYTES: usize = 8 << 10;

/// The expression cannot be used. The messages are Consul's where it has one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    /// The text is malformed from some offset on.
    #[error("1:{} ({offset}): no match found, expected: {expected}", offset + 1)]
    Syntax {
        /// The offset in bytes.
        offset: usize,
        /// What is allowed there.
        expected: &'static str,
    },
    /// No such field.
    #[error("Selector {0:?} is not valid")]
    Selector(String),
    /// The type of the field does not support the operator.
    #[error("Invalid match operator {operator:?} for selector {selector:?}")]
    Operator {
        /// The operator.
        operator: &'static str,
        /// The field.
        selector: String,
    },
    /// The value is not of the field's type, or not a regular expression.
    #[error("value {value:?} for selector {selector:?}: {what}")]
    Value {
        /// The value.
        value: String,
        /// The field.
        selector: String,
        /// What is wrong with it.
        what: String,
    },
    /// The expression is longer or nested deeper than any reasonable one.
    #[error("the filter is too long or nested too deep")]
    TooLong,
    /// The expression takes too long.
    #[error(transparent)]
    TooSlow(#[from] TooSlow),
}

/// A parsed expression.
#[derive(Clone, Debug)]
pub struct Filter {
    root: Node,
    patterns: Vec<Pattern>,
}

#[derive(Clone, Debug)]
enum Node {
    All(Vec<Node>),
    Any(Vec<Node>),
    Not(Box<Node>),
    Test { path: Vec<String>, test: Test, negated: bool },
}

#[derive(Clone, Debug)]
enum Test {
    Equal(Value),
    /// Like `Equal`, but for a value in a map. If the map does not have the key, nothing equals it, as in Consul.
    EqualInMap(Value),
    Empty,
    /// The field contains this: an element of a list, a key of a map, a piece of text.
    Has(Value),
    /// The field matches the filter's pattern with this number.
    Matches(usize),
}

/// Checks a caller's expression for values of `shape`.
///
/// # Errors
/// When `text` is not an expression, uses fields that `shape` does not have, or takes too long.
pub async fn check(text: &str, shape: &Shape) -> Result<(), FilterError> {
    effort::run(|mut effort| async move { Filter::compile(text, shape, &mut effort).await.map(drop) }).await?
}

/// Returns what `read` returns, without those of its `rows` that do not satisfy a caller's expression. An expensive
/// expression does not keep them while it waits, so `read` is then called once more, with `true`.
///
/// # Errors
/// Outside, those of [`check`]. Inside, that of `read`.
pub async fn select<T, E, F: Future<Output = Result<T, E>>>(
    text: &str,
    shape: &Shape,
    read: impl Fn(bool) -> F,
    rows: fn(&mut T) -> Option<&mut dyn Rows>,
) -> Result<Result<T, E>, FilterError> {
    let read = &read;
    effort::run(|mut effort| async move {
        let mut all = match read(!effort.is_quick()).await {
            Ok(all) => all,
            Err(error) => return Ok(Err(error)),
        };
        if let Some(rows) = rows(&mut all) {
            Filter::compile(text, shape, &mut effort).await?.retain(rows, &mut effort).await;
        }
        Ok(Ok(all))
    })
    .await?
}

impl Filter {
    /// Parses `text` for values of `shape`. This cannot be interrupted, so it is for expressions that an administrator wrote.
    ///
    /// # Errors
    /// When `text` is not an expression, or uses fields that `shape` does not have.
    pub fn new(text: &str, shape: &Shape) -> Result<Self, FilterError> {
        effort::at_once(async |effort| Filter::compile(text, shape, effort).await)
    }

    /// Whether `value` satisfies the expression. This cannot be interrupted either.
    pub fn matches<T: Serialize>(&self, value: &T) -> bool {
        let Ok(value) = serde_json::to_value(value) else { return false };
        effort::at_once(async |effort| self.holds(&self.root, &value, effort).await)
    }

    async fn compile(text: &str, shape: &Shape, effort: &mut Effort) -> Result<Self, FilterError> {
        if text.len() > MAX_BYTES {
            return Err(FilterError::TooLong);
        }
        let (root, regexes) = parse::expression(text, shape)?;
        let max_size = pattern::MAX_SIZE * FULL_SIZE_REGEXES / regexes.len().max(FULL_SIZE_REGEXES);
        let mut patterns = Vec::new();
        for parse::Regex { selector, value } in regexes {
            let pattern = Pattern::new(&value, max_size, effort).await;
            patterns.push(pattern.map_err(|what| FilterError::Value { value, selector, what })?);
        }
        Ok(Filter { root, patterns })
    }

    async fn retain(&self, rows: &mut dyn Rows, effort: &mut Effort) {
        let mut verdicts = Vec::new();
        for value in rows.values() {
            let size = value.as_ref().map_or(0, size);
            effort.allow_for(size);
            effort.spend(size).await;
            verdicts.push(match &value {
                Some(value) => self.holds(&self.root, value, effort).await,
                None => false,
            });
        }
        rows.keep(&verdicts);
    }

    fn holds<'a>(&'a self, node: &'a Node, value: &'a Value, effort: &'a mut Effort) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            match node {
                Node::All(nodes) => !self.any_is(false, nodes, value, effort).await,
                Node::Any(nodes) => self.any_is(true, nodes, value, effort).await,
                Node::Not(node) => !self.holds(node, value, effort).await,
                Node::Test { path, test, negated } => {
                    let mut fields = Vec::new();
                    reach(Some(value), path, &mut fields);
                    effort.spend((1 + fields.len()) * VALUE_STEPS).await;
                    // One matching element of a list is enough, as in Consul.
                    for field in fields {
                        if self.passes(test, field, effort).await != *negated {
                            return true;
                        }
                    }
                    false
                }
            }
        })
    }

    async fn any_is(&self, wanted: bool, nodes: &[Node], value: &Value, effort: &mut Effort) -> bool {
        for node in nodes {
            if self.holds(node, value, effort).await == wanted {
                return true;
            }
        }
        false
    }

    async fn passes(&self, test: &Test, field: &Value, effort: &mut Effort) -> bool {
        match (test, field) {
            (Test::Matches(number), Value::String(text)) => return self.patterns[*number].is_match(text, effort).await,
            (Test::Has(_), Value::String(_) | Value::Array(_)) => effort.spend(size(field) / 4).await,
            _ => {}
        }
        test.holds(field)
    }
}

/// Collects the values at `path`, one for each element of the lists on the way.
fn reach<'a>(value: Option<&'a Value>, path: &[String], fields: &mut Vec<&'a Value>) {
    match (value, path) {
        (Some(Value::Array(items)), [_, ..]) => items.iter().for_each(|item| reach(Some(item), path, fields)),
        (Some(Value::Object(map)), [first, rest @ ..]) => reach(map.get(first), rest, fields),
        // A missing field equals zero, contains nothing and is empty.
        (value, _) => fields.push(value.unwrap_or(&Value::Null)),
    }
}

/// Returns about how many bytes a value has.
fn size(value: &Value) -> usize {
    let inside = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size).sum(),
        Value::Object(map) => map.values().map(size).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    VALUE_STEPS + inside
}

impl Test {
    fn holds(&self, value: &Value) -> bool {
        match (self, value) {
            (Test::Equal(wanted), Value::Null) => is_zero(wanted),
            (Test::Equal(wanted) | Test::EqualInMap(wanted), value) => wanted == value,
            (Test::Empty, value) => match value {
                Value::Null => true,
                Value::Array(items) => items.is_empty(),
                Value::Object(map) => map.is_empty(),
                Value::String(text) => text.is_empty(),
                _ => false,
            },
            (Test::Has(wanted), Value::Array(items)) => items.contains(wanted),
            (Test::Has(Value::String(wanted)), Value::Object(map)) => map.contains_key(wanted),
            (Test::Has(Value::String(wanted)), Value::String(text)) => text.contains(wanted),
            (Test::Has(_) | Test::Matches(_), _) => false,
        }
    }
}

/// Fields with a zero value are left out of the JSON form, so a missing field equals zero.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(b) => !b,
        Value::Number(n) => n.as_f64() == Some(0.0),
        Value::String(s) => s.is_empty(),
        Value::Array(_) | Value::Object(_) => false,
    }
}

#[cfg(test)]
mod tests;
