//! Home Assistant's functions for strings: regular expressions and JSON.

use minijinja::{
    State, Value,
    value::{Serde, ValueKind},
};
use regex::{Captures, Regex, RegexBuilder};

use super::{
    Error, GLOBAL_AND_FILTER, Outcome, Table,
    Usage::{Filter, Test},
    bind, defined, invalid, or_default,
};

/// Maximum size of a compiled regular expression, and of the text that it searches, in bytes. The time of a search is
/// limited by their product.
const MAX_REGEX: usize = 512 << 10;
const MAX_HAYSTACK: usize = 4 << 10;
/// How many of a template's steps a regular expression costs, and each of its matches.
const REGEX_STEPS: u64 = 2000;
const MATCH_STEPS: u64 = 50;
/// How deep values may be nested for `to_json`.
const MAX_DEPTH: usize = 32;

pub(super) const FUNCTIONS: Table = &[
    ("regex_match", &[Filter], |state, args| search(state, args, true)),
    ("match", &[Test], |state, args| search(state, args, true)),
    ("regex_search", &[Filter], |state, args| search(state, args, false)),
    ("search", &[Test], |state, args| search(state, args, false)),
    ("regex_replace", &[Filter], replace),
    ("regex_findall", &[Filter], |state, args| {
        let [value, find, ignore_case] = bind(args, ["value", "find", "ignorecase"])?;
        Ok(find_all(state, value, find, ignore_case)?.into())
    }),
    ("regex_findall_index", &[Filter], |state, args| {
        let [value, find, index, ignore_case] = bind(args, ["value", "find", "index", "ignorecase"])?;
        let found = Value::from(find_all(state, value, find, ignore_case)?).get_item(&index.unwrap_or(0.into()))?;
        Some(found).filter(|found| !found.is_undefined()).ok_or_else(|| invalid("there is no such match"))
    }),
    ("from_json", &[Filter], |_, args| {
        let [value, default] = bind(args, ["value", "default"])?;
        let value = value.unwrap_or_default();
        let json = value.as_str().and_then(|text| serde_json::from_str::<serde_json::Value>(text).ok());
        or_default(json.map(Serde), default, &value, "JSON")
    }),
    ("to_json", &[Filter], to_json),
    ("tojson", &[Filter], to_json),
    ("contains", &[Filter, Test], contains),
    ("string_like", &[Test], |_, args| Ok(args.first().is_some_and(|value| value.as_str().is_some()).into())),
    ("list", &[Test], |_, args| Ok(args.first().is_some_and(|value| value.kind() == ValueKind::Seq).into())),
    ("slugify", GLOBAL_AND_FILTER, |_, args| {
        let [value, separator] = bind(args, ["value", "separator"])?;
        let ascii = deunicode::deunicode(&string(value)).to_ascii_lowercase();
        let words = ascii.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let separator = separator.and_then(|separator| separator.as_str()?.chars().next()).unwrap_or('_');
        Ok(words.collect::<Vec<_>>().join(&separator.to_string()).into())
    }),
];

fn string(value: Option<Value>) -> String {
    value.unwrap_or_default().to_string()
}

/// Returns the text to search, and the regular expression.
fn prepare(
    state: &State<'_, '_>,
    value: Option<Value>,
    find: Option<Value>,
    ignore_case: Option<Value>,
) -> Result<(String, Regex), Error> {
    state.consume_fuel(REGEX_STEPS)?;
    let (text, pattern) = (string(value), string(find));
    if text.len().max(pattern.len()) > MAX_HAYSTACK {
        return Err(invalid(format!("regular expressions are limited to {MAX_HAYSTACK} bytes of text")));
    }
    let mut builder = RegexBuilder::new(&pattern);
    builder.size_limit(MAX_REGEX).case_insensitive(ignore_case.is_some_and(|flag| flag.is_true()));
    let regex = builder.build().map_err(|_| invalid(format!("the regular expression {pattern:?} is not supported")))?;
    Ok((text, regex))
}

fn search(state: &State<'_, '_>, args: &[Value], at_start: bool) -> Outcome {
    let [value, find, ignore_case] = bind(args, ["value", "find", "ignorecase"])?;
    let (text, regex) = prepare(state, value, find, ignore_case)?;
    Ok(regex.find(&text).is_some_and(|found| !at_start || found.start() == 0).into())
}

fn find_all(
    state: &State<'_, '_>,
    value: Option<Value>,
    find: Option<Value>,
    ignore_case: Option<Value>,
) -> Result<Vec<Value>, Error> {
    let (text, regex) = prepare(state, value, find, ignore_case)?;
    let item = |found: Captures<'_>| {
        state.consume_fuel(MATCH_STEPS * found.len() as u64)?;
        let group = |index| Value::from(found.get(index).map_or("", |group| group.as_str()));
        Ok(if found.len() <= 2 { group(found.len() - 1) } else { (1..found.len()).map(group).collect() })
    };
    regex.captures_iter(&text).map(item).collect()
}

fn replace(state: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, find, replacement, ignore_case] = bind(args, ["value", "find", "replace", "ignorecase"])?;
    let (text, regex) = prepare(state, value, find, ignore_case)?;
    let replacement = string(replacement);
    let (mut result, mut end) = (String::new(), 0);
    for found in regex.captures_iter(&text) {
        state.consume_fuel(MATCH_STEPS + replacement.len() as u64)?;
        let whole = found.get(0).map_or(end..end, |whole| whole.range());
        result.push_str(&text[end..whole.start]);
        end = whole.end;
        // Python writes groups as `\1`.
        let mut parts = replacement.split('\\');
        result.extend(parts.next());
        for part in parts {
            match part.chars().next().and_then(|digit| digit.to_digit(10)) {
                Some(group) => result.extend([found.get(group as usize).map_or("", |it| it.as_str()), &part[1..]]),
                None => result.extend(["\\", part]),
            }
        }
    }
    Ok((result + &text[end..]).into())
}

fn contains(state: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [container, wanted] = bind(args, ["value", "item"])?;
    let (container, wanted) = (defined(container)?, defined(wanted)?);
    Ok(minijinja::tests::is_in(state, &wanted, &container)?.into())
}

fn to_json(state: &State<'_, '_>, args: &[Value]) -> Outcome {
    // Keys are always sorted, and no availability depends on the layout.
    let [value, ..] = bind(args, ["value", "ensure_ascii", "pretty_print", "sort_keys"])?;
    let value = value.filter(|value| !value.is_undefined()).ok_or_else(|| invalid("to_json needs a value"))?;
    Ok(json(state, &value, MAX_DEPTH)?.to_string().into())
}

fn json(state: &State<'_, '_>, value: &Value, depth: usize) -> Result<serde_json::Value, Error> {
    state.consume_fuel(1 + value.as_str().map_or(0, str::len) as u64 / 64)?;
    let depth = depth.checked_sub(1).ok_or_else(|| invalid("the value is nested too deeply"))?;
    match value.kind() {
        ValueKind::Seq | ValueKind::Iterable => value.try_iter()?.map(|item| json(state, &item, depth)).collect(),
        ValueKind::Map => {
            value.try_iter()?.map(|key| Ok((key.to_string(), json(state, &value.get_item(&key)?, depth)?))).collect()
        }
        _ => serde_json::to_value(value).map_err(invalid),
    }
}
