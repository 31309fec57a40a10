//! Home Assistant's functions for numbers and truth values.

use minijinja::{State, Value, value::ValueKind};

use super::{
    Error, GLOBAL_AND_FILTER, Outcome, Table,
    Usage::{Filter, Global, Test},
    bind, defined, invalid, or_default,
};
use crate::mqtt::template::truth;

pub(super) const FUNCTIONS: Table = &[
    ("bool", GLOBAL_AND_FILTER, boolean),
    ("float", GLOBAL_AND_FILTER, float),
    ("int", GLOBAL_AND_FILTER, integer),
    ("iif", GLOBAL_AND_FILTER, choose),
    ("is_number", &[Global, Filter, Test], |_, args| {
        Ok(to_float(&defined(args.first().cloned())?).is_some_and(f64::is_finite).into())
    }),
    ("is_defined", &[Filter], |_, args| defined(args.first().cloned())),
    ("round", &[Filter], round),
    ("add", &[Filter], |_, args| scale(args, |value, amount| value + amount)),
    ("multiply", &[Filter], |_, args| scale(args, |value, amount| value * amount)),
    ("sqrt", GLOBAL_AND_FILTER, |_, args| {
        let [value, default] = bind(args, ["value", "default"])?;
        let value = defined(value)?;
        or_default(to_float(&value).filter(|it| *it >= 0.0).map(f64::sqrt), default, &value, "a positive number")
    }),
    ("log", GLOBAL_AND_FILTER, logarithm),
    ("clamp", GLOBAL_AND_FILTER, |_, args| {
        match bind(args, ["value", "min_value", "max_value"])?.map(|value| to_float(&value?)) {
            [Some(value), Some(low), Some(high)] => Ok(value.min(high).max(low).into()),
            _ => Err(invalid("clamp needs three numbers")),
        }
    }),
    ("average", GLOBAL_AND_FILTER, |state, args| {
        let items = items(state, args)?;
        let sum = items.iter().map(number).sum::<Option<f64>>().filter(|_| !items.is_empty());
        sum.map(|sum| (sum / items.len() as f64).into()).ok_or_else(|| invalid("average needs numbers"))
    }),
    ("bitwise_and", GLOBAL_AND_FILTER, |_, args| bitwise(args, |a, b| a & b)),
    ("bitwise_or", GLOBAL_AND_FILTER, |_, args| bitwise(args, |a, b| a | b)),
    ("bitwise_xor", GLOBAL_AND_FILTER, |_, args| bitwise(args, |a, b| a ^ b)),
    ("min", &[Global], |state, args| Ok(items(state, args)?.into_iter().min().unwrap_or_default())),
    ("max", &[Global], |state, args| Ok(items(state, args)?.into_iter().max().unwrap_or_default())),
];

/// Returns the value of a number. For Python, `True` is one, too.
pub(super) fn number(value: &Value) -> Option<f64> {
    match value.kind() {
        ValueKind::Bool => Some(u8::from(value.is_true()).into()),
        ValueKind::Number => f64::try_from(value.clone()).ok(),
        _ => None,
    }
}

/// Python's `float`, which also reads strings.
pub(super) fn to_float(value: &Value) -> Option<f64> {
    value.as_str().map_or_else(|| number(value), |text| text.trim().parse().ok())
}

fn truncated(value: f64) -> Option<Value> {
    value.is_finite().then(|| Value::from(value as i128))
}

fn boolean(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, default] = bind(args, ["value", "default"])?;
    let value = value.unwrap_or_default();
    let result = value.as_str().map_or_else(|| number(&value).map(|number| number != 0.0), truth);
    or_default(result, default, &value, "true or false")
}

fn float(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, default] = bind(args, ["value", "default"])?;
    let value = defined(value)?;
    or_default(to_float(&value), default, &value, "a number")
}

fn integer(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, default, base] = bind(args, ["value", "default", "base"])?;
    let value = defined(value)?;
    if value.is_integer() {
        return Ok(value);
    }
    let base = base.and_then(|base| base.as_i64()).unwrap_or(10);
    let exact = value.as_str().and_then(|text| {
        let text = text.trim().to_ascii_lowercase();
        let prefix = [(2, "0b"), (8, "0o"), (16, "0x")].into_iter().find(|(of, _)| *of == base);
        let digits = prefix.and_then(|(_, prefix)| text.strip_prefix(prefix)).unwrap_or(&text);
        let base = u32::try_from(base).ok().filter(|base| (2..=36).contains(base))?;
        i128::from_str_radix(digits, base).ok().map(Value::from)
    });
    or_default(exact.or_else(|| truncated(to_float(&value)?)), default, &value, "a number")
}

fn choose(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, if_true, if_false, if_none] = bind(args, ["value", "if_true", "if_false", "if_none"])?;
    let value = value.unwrap_or_default();
    let chosen = if value.is_true() { if_true } else { if_false };
    Ok(if_none.filter(|_| value.is_none()).or(chosen).unwrap_or_else(|| value.is_true().into()))
}

fn round(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, precision, method, default] = bind(args, ["value", "precision", "method", "default"])?;
    let value = defined(value)?;
    // A float has no more digits than this.
    let precision = precision.and_then(|precision| precision.as_i64()).unwrap_or(0).clamp(-20, 20) as i32;
    let factor = 10_f64.powi(precision);
    let rounded = to_float(&value).and_then(|number| match method.as_ref().and_then(Value::as_str) {
        Some("ceil") => Some((number * factor).ceil() / factor),
        Some("floor") => Some((number * factor).floor() / factor),
        Some("half") => Some((number * 2.0).round_ties_even() / 2.0),
        // Like Python, formatting rounds the exact value, and not its product with the factor.
        _ if precision > 0 => format!("{number:.*}", precision as usize).parse().ok(),
        _ => Some((number * factor).round_ties_even() / factor),
    });
    let result = rounded.and_then(|number| if precision == 0 { truncated(number) } else { Some(number.into()) });
    or_default(result, default, &value, "a number")
}

fn logarithm(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let [value, base, default] = bind(args, ["value", "base", "default"])?;
    let value = defined(value)?;
    let base = base.map_or(Some(std::f64::consts::E), |base| to_float(&base));
    let result = to_float(&value).zip(base).map(|(number, base)| number.log(base)).filter(|it| it.is_finite());
    or_default(result, default, &value, "a positive number")
}

fn scale(args: &[Value], operation: fn(f64, f64) -> f64) -> Outcome {
    let [value, amount, default] = bind(args, ["value", "amount", "default"])?;
    let value = defined(value)?;
    let operands = to_float(&value).zip(number(&defined(amount)?));
    or_default(operands.map(|(value, amount)| operation(value, amount)), default, &value, "a number")
}

fn bitwise(args: &[Value], operation: fn(i64, i64) -> i64) -> Outcome {
    let [first, second] = bind(args, ["first_value", "second_value"])?;
    let integer = |value: Option<Value>| value.filter(Value::is_integer)?.as_i64();
    let (first, second) = integer(first).zip(integer(second)).ok_or_else(|| invalid("bits need two integers"))?;
    Ok(operation(first, second).into())
}

/// Returns the arguments, or the items of the only one.
fn items(state: &State<'_, '_>, args: &[Value]) -> Result<Vec<Value>, Error> {
    let [list] = args else { return Ok(args.to_vec()) };
    list.try_iter()?.map(|item| state.consume_fuel(1).map(|()| item)).collect()
}
