//! Python's meaning of operators. MiniJinja cannot subtract times, and it orders values of all types: a missing or
//! quoted number would be "greater than 5", and so a dead device could look available.

use std::cmp::Ordering;

use minijinja::{
    State, Value,
    machinery::{Instruction, Instructions},
    value::ValueKind,
};

use super::{Error, Outcome, Table, Usage::Global, defined, invalid, numbers::number, time};

pub(super) const FUNCTIONS: Table = &[
    ("+", &[Global], add),
    ("-", &[Global], subtract),
    ("<", &[Global], |_, args| Ok(compare(args)?.is_some_and(Ordering::is_lt).into())),
    ("<=", &[Global], |_, args| Ok(compare(args)?.is_some_and(Ordering::is_le).into())),
    (">", &[Global], |_, args| Ok(compare(args)?.is_some_and(Ordering::is_gt).into())),
    (">=", &[Global], |_, args| Ok(compare(args)?.is_some_and(Ordering::is_ge).into())),
];

/// Replaces operators by calls of the [`FUNCTIONS`].
pub(super) fn replace(code: &mut Instructions<'_>) {
    for index in 0.. {
        let Some(instruction) = code.get_mut(index) else { return };
        let name = match instruction {
            Instruction::Add => "+",
            Instruction::Sub => "-",
            Instruction::Lt => "<",
            Instruction::Lte => "<=",
            Instruction::Gt => ">",
            Instruction::Gte => ">=",
            _ => continue,
        };
        *instruction = Instruction::CallFunction(name, Some(2));
    }
}

fn operands(args: &[Value]) -> Result<(Value, Value), Error> {
    Ok((defined(args.first().cloned())?, defined(args.get(1).cloned())?))
}

fn mismatch(what: &str, left: &Value, right: &Value) -> Error {
    invalid(format!("cannot {what} {} and {}", left.kind(), right.kind()))
}

fn add(state: &State<'_, '_>, args: &[Value]) -> Outcome {
    let (left, right) = operands(args)?;
    match (left.kind(), right.kind()) {
        (ValueKind::String, ValueKind::String) => Ok(format!("{left}{right}").into()),
        (ValueKind::Seq, ValueKind::Seq) => {
            state.consume_fuel(left.len().unwrap_or(0).saturating_add(right.len().unwrap_or(0)) as u64)?;
            Ok(left.try_iter()?.chain(right.try_iter()?).collect())
        }
        _ => arithmetic(&left, &right, i64::checked_add, |a, b| a + b)
            .or_else(|| time::add(&left, &right))
            .ok_or_else(|| mismatch("add", &left, &right)),
    }
}

fn subtract(_: &State<'_, '_>, args: &[Value]) -> Outcome {
    let (left, right) = operands(args)?;
    arithmetic(&left, &right, i64::checked_sub, |a, b| a - b)
        .or_else(|| time::subtract(&left, &right))
        .ok_or_else(|| mismatch("subtract", &left, &right))
}

fn arithmetic(
    left: &Value,
    right: &Value,
    of_integers: fn(i64, i64) -> Option<i64>,
    of_floats: fn(f64, f64) -> f64,
) -> Option<Value> {
    let integer = |value: &Value| match value.kind() {
        ValueKind::Bool => Some(value.is_true().into()),
        _ => value.as_i64().filter(|_| value.is_integer()),
    };
    match integer(left).zip(integer(right)).and_then(|(a, b)| of_integers(a, b)) {
        Some(exact) => Some(exact.into()),
        None => Some(of_floats(number(left)?, number(right)?).into()),
    }
}

/// Orders two values. `None`: one of them is NaN.
fn compare(args: &[Value]) -> Result<Option<Ordering>, Error> {
    let (left, right) = operands(args)?;
    if let Some((a, b)) = number(&left).zip(number(&right)) {
        return Ok(a.partial_cmp(&b));
    }
    if let Some((a, b)) = left.as_str().zip(right.as_str()) {
        return Ok(Some(a.cmp(b)));
    }
    time::compare(&left, &right).map(Some).ok_or_else(|| mismatch("compare", &left, &right))
}
