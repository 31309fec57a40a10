//! Reads entries as users write them. Names may be in any case, with or without underscores. Numbers may be written as
//! texts and texts as numbers, and a list with one item may be just the item. The result does not have fields that are
//! zero.

use serde_json::{Map, Number, Value};

use super::kinds::{Field, Shape};
use crate::{go_duration::parse_duration, merge::merge, model::is_empty_value};

/// Maximum depth of containers in settings that are stored as they were written. Messages and snapshots add further
/// levels around them.
pub const MAX_DEPTH: u32 = 32;

/// Problems with an entry.
#[derive(Debug, Default)]
pub(super) struct Problems {
    /// Paths of fields that are unknown or unsupported, and not empty.
    pub unknown: Vec<String>,
    /// The names of these fields.
    pub left_out: Vec<String>,
    /// Messages about values of the wrong type.
    pub types: Vec<String>,
}

/// Reads a block, and returns its fields that are not zero.
pub(super) fn block(fields: &[Field], path: &str, value: Value, problems: &mut Problems) -> Map<String, Value> {
    let mut block = Map::new();
    let Value::Object(map) = value else {
        if !value.is_null() {
            problems.types.push(format!("'{path}' expected a map, got '{}'", type_name(&value)));
        }
        return block;
    };
    for (name, inner) in map {
        let at = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        let field = fields.iter().find(|field| is_name(field.name, &name));
        let Some(field) = field.filter(|field| field.is_supported || is_empty_value(&name, &inner)) else {
            if !asks_for_nothing(&at, &inner) {
                problems.unknown.push(at);
                problems.left_out.push(name);
            }
            continue;
        };
        let at = if path.is_empty() { field.name.to_owned() } else { format!("{path}.{}", field.name) };
        let value = read(&field.shape, &at, inner, problems);
        let is_set = match (&field.shape, &value) {
            (_, Value::Null) => false,
            (Shape::Block(_), Value::Object(map)) => !map.is_empty(),
            (Shape::Pointer(_), _) => true,
            (_, Value::Object(map)) => field.always || !map.is_empty(),
            (_, Value::Array(items)) => field.always || !items.is_empty(),
            _ => value != zero(&field.shape),
        };
        if is_set {
            block.insert(field.name.to_owned(), value);
        }
    }
    block
}

/// Whether an entry means the same without this unknown field. Consul computes `Hash` from the other fields.
fn asks_for_nothing(path: &str, value: &Value) -> bool {
    let is_zero_duration = || value.as_str().is_some_and(|text| parse_duration(text).is_ok_and(|span| span.0 == 0));
    is_empty_value(path, value) || is_name("Hash", path) || is_zero_duration()
}

fn is_name(known: &str, given: &str) -> bool {
    known.eq_ignore_ascii_case(given) || known.eq_ignore_ascii_case(&given.replace('_', ""))
}

/// The zero value for an element of a list or map.
fn zero(shape: &Shape) -> Value {
    match shape {
        Shape::Text => Value::from(""),
        Shape::Bool => Value::from(false),
        Shape::Int | Shape::Count | Shape::Float | Shape::Span => Value::from(0),
        Shape::Block(_) | Shape::Pointer(_) => Value::Object(Map::new()),
        Shape::Texts | Shape::List(_) | Shape::Blocks(_) | Shape::Free => Value::Null,
    }
}

fn read(shape: &Shape, path: &str, mut value: Value, problems: &mut Problems) -> Value {
    if let (Value::Array(items), false) = (&mut value, matches!(shape, Shape::List(_))) {
        match &mut items[..] {
            [] => return Value::Null,
            [one] => value = one.take(),
            several if several.iter().all(Value::is_object) => value = merged(shape, several),
            _ => {}
        }
    }
    let result = match (shape, value) {
        (_, Value::Null) => return Value::Null,
        (Shape::Block(fields) | Shape::Pointer(fields), value) => {
            return Value::Object(block(fields, path, value, problems));
        }
        (Shape::List(shape), value) => {
            let items = match value {
                Value::Array(items) => items,
                one => vec![one],
            };
            let items = items.into_iter().enumerate();
            return items.map(|(n, item)| element(shape, format!("{path}[{n}]"), item, problems)).collect();
        }
        (Shape::Blocks(_) | Shape::Texts, Value::Object(map)) => {
            let shape = if let Shape::Blocks(fields) = shape { Shape::Block(fields) } else { Shape::Text };
            let entries = map.into_iter().map(|(name, inner)| {
                let inner = element(&shape, format!("{path}[{name}]"), inner, problems);
                (name, inner)
            });
            return Value::Object(entries.collect());
        }
        (Shape::Free, Value::Object(map)) => {
            tidy(Value::Object(map), MAX_DEPTH).map_err(|why| format!("'{path}' {why}"))
        }
        (Shape::Blocks(_) | Shape::Texts | Shape::Free, value) => {
            Err(format!("'{path}' expected a map, got '{}'", type_name(&value)))
        }
        (shape, value) => scalar(shape, path, &value),
    };
    result.unwrap_or_else(|why| {
        problems.types.push(why);
        Value::Null
    })
}

/// Merges a block that is given several times. In a map, the last element with a name wins, as in Consul. The fields of
/// other blocks are merged, although Consul refuses such a block if it is given twice.
fn merged(shape: &Shape, blocks: &mut [Value]) -> Value {
    let mut whole = Value::Object(Map::new());
    for block in blocks {
        match (shape, &mut whole, block.take()) {
            (Shape::Blocks(_), Value::Object(whole), Value::Object(more)) => whole.extend(more),
            (_, whole, more) => merge(whole, more),
        }
    }
    whole
}

/// Reads an element of a list or map. It stays in the result even if it is zero.
fn element(shape: &Shape, path: String, value: Value, problems: &mut Problems) -> Value {
    match read(shape, &path, value, problems) {
        Value::Null => zero(shape),
        value => value,
    }
}

/// Reads a single value. The errors are Go's messages.
fn scalar(shape: &Shape, path: &str, value: &Value) -> Result<Value, String> {
    let syntax = |what: &str, parser: &str, text: &str| {
        Err(format!("cannot parse '{path}' as {what}: strconv.{parser}: parsing {text:?}: invalid syntax"))
    };
    match (shape, value) {
        (Shape::Text, Value::String(_)) | (Shape::Bool, Value::Bool(_)) => Ok(value.clone()),
        (Shape::Text, Value::Number(number)) => Ok(number.to_string().into()),
        (Shape::Text, Value::Bool(on)) => Ok(if *on { "1" } else { "0" }.into()),
        (Shape::Bool, Value::Number(number)) => Ok((number.as_f64() != Some(0.0)).into()),
        (Shape::Bool, Value::String(text)) => match crate::text::parse_bool(text) {
            Some(on) => Ok(on.into()),
            None if text.is_empty() => Ok(false.into()),
            None => syntax("bool", "ParseBool", text),
        },
        (Shape::Span, Value::String(text)) => match parse_duration(text) {
            Ok(span) => Ok(span.0.into()),
            Err(error) => Err(format!("error decoding '{path}': {error}")),
        },
        (Shape::Float, Value::Number(number)) => Ok(Value::Number(plain(&short(number)))),
        (Shape::Float, Value::String(text)) => match text.parse::<f64>().ok().and_then(Number::from_f64) {
            Some(number) => Ok(Value::Number(plain(&number))),
            None => syntax("float", "ParseFloat", text),
        },
        (Shape::Int | Shape::Count | Shape::Span, Value::Number(number)) => whole(shape, plain(number).as_i64())
            .ok_or_else(|| format!("'{path}' expected a whole number that fits, got {number}")),
        (Shape::Int | Shape::Count, Value::String(text)) => match whole(shape, text.parse().ok()) {
            Some(number) => Ok(number),
            None => syntax("int", "ParseInt", text),
        },
        (Shape::Int | Shape::Count, Value::Bool(on)) => Ok(i64::from(*on).into()),
        (shape, value) => {
            let wanted = match shape {
                Shape::Text => "string",
                Shape::Bool => "bool",
                Shape::Float => "float32",
                Shape::Count => "uint32",
                _ => "int",
            };
            let given = type_name(value);
            Err(format!("'{path}' expected type '{wanted}', got unconvertible type '{given}'"))
        }
    }
}

fn whole(shape: &Shape, number: Option<i64>) -> Option<Value> {
    let fits = |number: &i64| !matches!(shape, Shape::Count) || u32::try_from(*number).is_ok();
    number.filter(fits).map(Value::from)
}

/// Rounds a number to the precision of a 32-bit float, because Consul stores it as one. Consul then returns 90.12 as
/// 90.12000274658203, but here it remains 90.12.
fn short(number: &Number) -> Number {
    let digits = number.as_f64().map(|float| (float as f32).to_string());
    digits.and_then(|digits| Number::from_f64(digits.parse().ok()?)).unwrap_or_else(|| number.clone())
}

/// Converts a float that is a whole number to an integer, because Go writes 5 and not 5.0.
fn plain(number: &Number) -> Number {
    /// Below this limit, a float can hold every whole number exactly.
    const EXACT: f64 = (1_u64 << 53) as f64;
    match number.as_f64() {
        Some(float) if number.is_f64() && float.fract() == 0.0 && float.abs() < EXACT => (float as i64).into(),
        _ => number.clone(),
    }
}

/// Returns what the user wrote, without nulls. They mean nothing in a proxy's settings, and make servers of Consul
/// 1.8.7 crash.
fn tidy(value: Value, depth: u32) -> Result<Value, String> {
    let below = depth.checked_sub(1).ok_or_else(|| format!("has more than {MAX_DEPTH} levels"))?;
    let is_something = |value: &Value| !value.is_null();
    Ok(match value {
        Value::Number(number) => Value::Number(plain(&number)),
        Value::Array(items) => {
            items.into_iter().filter(is_something).map(|item| tidy(item, below)).collect::<Result<_, _>>()?
        }
        Value::Object(map) => {
            let entries = map.into_iter().filter(|(_, inner)| is_something(inner));
            Value::Object(entries.map(|(name, inner)| Ok((name, tidy(inner, below)?))).collect::<Result<_, String>>()?)
        }
        other => other,
    })
}

/// Go's name for the type of a value.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}
