//! Templates in the language of Home Assistant: Jinja with Python's values, and with its own functions and filters.

mod numbers;
mod operators;
mod strings;
mod time;

use std::{collections::BTreeMap, sync::LazyLock, time::SystemTime};

use agent_base::time::unix;
use minijinja::{
    AutoEscape, Environment, Error, ErrorKind, State, Value, context,
    machinery::{self, CodeGenerator, Instruction, Instructions},
    value::{Rest, Serde, ValueOrKwargs},
};
use minijinja_contrib::pycompat;

use super::template::Failure;

/// How many steps a template may take. Everybody who may write to the broker can announce one.
const MAX_STEPS: u64 = 20_000;
/// Maximum number of names, literals and operators. The compiler recurses once for each link of a chain such as `a|b|c`.
const MAX_TOKENS: usize = 600;
/// The variable with the time of day, in seconds since 1970. No template can write this name.
const NOW: &str = "<now>";

type Outcome = Result<Value, Error>;
/// A function, filter or test. Keyword arguments come last, as one value.
type Function = fn(&State<'_, '_>, &[Value]) -> Outcome;

/// How templates may use a [`Function`].
#[derive(Clone, Copy)]
enum Usage {
    Global,
    Filter,
    Test,
}

type Table = &'static [(&'static str, &'static [Usage], Function)];

const GLOBAL_AND_FILTER: &[Usage] = &[Usage::Global, Usage::Filter];

static ENVIRONMENT: LazyLock<Environment<'static>> = LazyLock::new(|| {
    let mut environment = Environment::new();
    environment.set_fuel(Some(MAX_STEPS));
    environment.set_unknown_method_callback(|state, value, method, args| {
        pycompat::unknown_method_callback(state, &defined(Some(value.clone()))?, method, args)
    });
    let tables = [numbers::FUNCTIONS, operators::FUNCTIONS, strings::FUNCTIONS, time::FUNCTIONS];
    for &(name, usages, function) in tables.into_iter().flatten() {
        let call = move |state: &State<'_, '_>, args: Rest<ValueOrKwargs>| function(state, &args.into_values());
        for usage in usages {
            match usage {
                Usage::Global => environment.add_function(name, call),
                Usage::Filter => environment.add_filter(name, call),
                Usage::Test => environment.add_test(name, call),
            }
        }
    }
    environment.add_global("pi", std::f64::consts::PI);
    environment
});

/// Evaluates a template for a message that arrives at the time `date`.
///
/// # Errors
/// Why it has no result for this message.
pub(super) fn evaluate(
    template: &str,
    value: &str,
    json: Option<&serde_json::Value>,
    date: SystemTime,
) -> Result<String, Failure> {
    let now = unix(date).as_secs_f64();
    let value_json = json.map_or(Value::UNDEFINED, |json| Serde(json).into());
    let variables = context! { value, value_json, ..Value::from_pairs([(NOW, now)]) };
    let mut text = String::new();
    let result = compile(template).and_then(|code| {
        let mut out = machinery::make_string_output(&mut text);
        machinery::eval(&ENVIRONMENT, &code, variables, &BTreeMap::new(), &mut out, AutoEscape::None).map(drop)
    });
    match result {
        Ok(()) => Ok(text),
        Err(error) if error.kind() == ErrorKind::UndefinedError => Err(Failure::Undefined),
        Err(error) => Err(Failure::Other(describe(&error))),
    }
}

/// Checks the syntax of a template, and that all its functions, filters and tests are known.
///
/// # Errors
/// What is wrong or unknown.
pub(super) fn check(template: &str) -> Result<(), String> {
    let code = compile(template).map_err(|error| describe(&error))?;
    let mut state = ENVIRONMENT.empty_state();
    for instruction in (0..).map_while(|index| code.get(index)) {
        let (kind, name) = match instruction {
            Instruction::ApplyFilter(name, ..) => ("filter", *name),
            Instruction::PerformTest(name, ..) => ("test", *name),
            Instruction::CallFunction(name, _) => ("function", *name),
            _ => continue,
        };
        let is_known = match instruction {
            Instruction::CallFunction(..) => state.lookup(name).is_some(),
            _ => state.perform_test(kind, &[name.into()]).unwrap_or(false),
        };
        if !is_known {
            return Err(format!("the {kind} `{name}` is not supported"));
        }
    }
    Ok(())
}

fn compile(template: &str) -> Result<Instructions<'_>, Error> {
    let syntax = ENVIRONMENT.syntax();
    if machinery::tokenize(template, false, syntax.clone()).map_while(Result::ok).nth(MAX_TOKENS).is_some() {
        return Err(invalid(format!("it has more than {MAX_TOKENS} tokens")));
    }
    let mut generator = CodeGenerator::new("template", template);
    generator.compile_stmt(&machinery::parse(template, "template", syntax.clone())?);
    let (mut code, _) = generator.finish();
    operators::replace(&mut code);
    Ok(code)
}

fn describe(error: &Error) -> String {
    error.detail().map_or_else(|| error.kind().to_string(), str::to_owned)
}

fn invalid(why: impl ToString) -> Error {
    Error::new(ErrorKind::InvalidOperation, why.to_string())
}

/// Assigns positional and keyword arguments to the parameters `names`, as Python does.
fn bind<const N: usize>(args: &[Value], names: [&str; N]) -> Result<[Option<Value>; N], Error> {
    let (keywords, positional) = match args.split_last() {
        Some((last, rest)) if last.is_kwargs() => (Some(last), rest),
        _ => (None, args),
    };
    if positional.len() > N {
        return Err(ErrorKind::TooManyArguments.into());
    }
    let mut bound = std::array::from_fn(|index| positional.get(index).cloned());
    let Some(keywords) = keywords else { return Ok(bound) };
    for key in keywords.try_iter()? {
        let index = names.iter().position(|name| key.as_str() == Some(name));
        bound[index.ok_or_else(|| invalid(format!("there is no argument `{key}`")))?] = Some(keywords.get_item(&key)?);
    }
    Ok(bound)
}

/// Returns an argument that must be given, and must not be undefined.
fn defined(value: Option<Value>) -> Outcome {
    match value {
        None => Err(ErrorKind::MissingArgument.into()),
        Some(value) if value.is_undefined() => Err(ErrorKind::UndefinedError.into()),
        Some(value) => Ok(value),
    }
}

/// Returns the result of a conversion of `value`, or else the default that the template gives.
fn or_default(result: Option<impl Into<Value>>, default: Option<Value>, value: &Value, wanted: &str) -> Outcome {
    result.map(Into::into).or(default).ok_or_else(|| invalid(format!("{value:?} is not {wanted}")))
}
