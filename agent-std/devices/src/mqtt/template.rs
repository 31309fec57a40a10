//! Templates by which devices say which part of a message counts.

use std::{
    cell::{OnceCell, RefCell},
    collections::HashMap,
    sync::Arc,
    time::SystemTime,
};

use serde_json::Value;

#[cfg(feature = "templates")]
use super::jinja::{check, evaluate};

/// The longest template, in bytes. Those of real devices have some hundred.
pub(super) const MAX_TEMPLATE: usize = 4 << 10;

/// Returns the part of a message that counts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Template(Arc<str>);

/// Why a template has no result.
#[derive(Debug)]
pub(super) enum Failure {
    /// It uses a value that the message does not have.
    Undefined,
    Other(String),
}

/// The content of a message. Thousands of devices may read the same one, so it is parsed once, and each template is
/// evaluated once.
pub(super) struct Payload<'a> {
    bytes: &'a [u8],
    /// The time of day for templates.
    date: SystemTime,
    json: OnceCell<Option<Value>>,
    results: RefCell<HashMap<Template, Result<String, String>>>,
}

impl Template {
    pub fn new(text: &str) -> Self {
        Template(text.trim().into())
    }

    /// Checks whether this gateway can evaluate it.
    ///
    /// # Errors
    /// What is wrong or not supported.
    pub fn check(&self) -> Result<(), String> {
        if self.path().is_some() { Ok(()) } else { check(&self.0) }
    }

    /// Whether its result may change with the time of day.
    pub fn uses_clock(&self) -> bool {
        self.0.contains("now") || self.0.contains("today_at")
    }

    /// Its length in bytes.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns the path in `{{ value_json.PATH }}`.
    fn path(&self) -> Option<&str> {
        let inner = self.0.strip_prefix("{{")?.strip_suffix("}}")?.trim();
        let is_plain = |c: char| c.is_alphanumeric() || matches!(c, '_' | '.');
        inner.strip_prefix("value_json.").filter(|path| path.chars().all(is_plain))
    }
}

impl<'a> Payload<'a> {
    pub fn new(bytes: &'a [u8], date: SystemTime) -> Self {
        Payload { bytes, date, json: OnceCell::new(), results: RefCell::default() }
    }

    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// The time of day at which it has arrived.
    pub fn date(&self) -> SystemTime {
        self.date
    }

    /// Returns the part of the message that counts. Without a template, that is all of it.
    ///
    /// # Errors
    /// Why the template cannot be used for this message.
    pub fn apply(&self, template: Option<&Template>) -> Result<String, String> {
        let value = str::from_utf8(self.bytes).map_err(|_| "the message is not UTF-8")?;
        let Some(template) = template else { return Ok(value.to_owned()) };
        let mut results = self.results.borrow_mut();
        results.entry(template.clone()).or_insert_with(|| self.render(template, value)).clone()
    }

    fn render(&self, template: &Template, value: &str) -> Result<String, String> {
        let json = self.json.get_or_init(|| serde_json::from_str(value).ok()).as_ref();
        // Most templates name one value, which needs no library.
        let named = template.path().and_then(|path| match json {
            Some(json) => path.split('.').try_fold(json, |value, name| value.get(name)).and_then(text).map(Ok),
            None => Some(Err(Failure::Undefined)),
        });
        match named.unwrap_or_else(|| evaluate(&template.0, value, json, self.date)) {
            Ok(text) => Ok(text.trim().to_owned()),
            // Home Assistant then takes the whole message. So `{{ value_json.state }}` also understands `offline`.
            Err(Failure::Undefined) => Ok(value.to_owned()),
            Err(Failure::Other(why)) => Err(format!("its template fails: {why}")),
        }
    }
}

/// Returns a string, number or boolean as Python writes it.
pub(super) fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(true) => Some("True".to_owned()),
        Value::Bool(false) => Some("False".to_owned()),
        _ => None,
    }
}

/// Reads Home Assistant's words for true and false.
pub(super) fn truth(word: &str) -> Option<bool> {
    match word.trim().to_ascii_lowercase().as_str() {
        "1" | "true" | "yes" | "on" | "enable" => Some(true),
        "0" | "false" | "no" | "off" | "disable" => Some(false),
        _ => None,
    }
}

#[cfg(not(feature = "templates"))]
fn check(_: &str) -> Result<(), String> {
    Err("the client for small machines does not support it: let another gateway read the broker".to_owned())
}

#[cfg(not(feature = "templates"))]
fn evaluate(template: &str, _: &str, _: Option<&Value>, _: SystemTime) -> Result<String, Failure> {
    check(template).map(|()| String::new()).map_err(Failure::Other)
}

/// What templates return is compared with Home Assistant in `tests/recorded.rs`.
#[cfg(all(test, feature = "templates"))]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn apply(template: &str, payload: &str) -> Result<String, String> {
        Payload::new(payload.as_bytes(), SystemTime::UNIX_EPOCH).apply(Some(&Template::new(template)))
    }

    #[test]
    fn what_is_not_supported_is_named() {
        for (template, why) in [
            ("{{ states('sensor.x') }}", "the function `states` is not supported"),
            ("{{ value | unheard_of }}", "the filter `unheard_of` is not supported"),
            ("{{ value is strange }}", "the test `strange` is not supported"),
            ("{{ value", "unexpected end of input"),
        ] {
            let error = Template::new(template).check().unwrap_err();
            assert!(error.starts_with(why), "{error}");
            assert!(apply(template, "online").is_err(), "{template}");
        }
        assert_eq!(Template::new("{{ now() - (value | int(0) | as_datetime) < timedelta(hours=1) }}").check(), Ok(()));
    }

    #[test]
    fn expensive_templates_end_with_an_error() {
        let doubling = |first: &str, step: &str| {
            let steps = format!("{{% for _ in range(99) %}}{{% set n.a = {step} %}}{{% endfor %}}");
            format!("{{% set n = namespace(a={first}) %}}{steps}{{{{ n.a | to_json }}}}")
        };
        for template in [
            "{% for a in range(9999) %}{% for b in range(9999) %}{% endfor %}{% endfor %}".to_owned(),
            "{{ value * 99999999 }}".to_owned(),
            "{{ [1] * 9999999 + [1] }}".to_owned(),
            "{{ max([1] * 9999999) }}".to_owned(),
            "{{ value | regex_match('((a{99}){99}){99}') }}".to_owned(),
            "{{ (value * 600) | regex_replace('', value * 600) }}".to_owned(),
            "{{ now() + timedelta(days=1e300) }}".to_owned(),
            doubling("value", "n.a + n.a"),
            doubling("[1]", "n.a + n.a"),
            doubling("[1]", "[n.a, n.a]"),
            format!("{{{{ value{} }}}}", "+1".repeat(2000)),
            format!("{{{{ {}1 }}}}", "(".repeat(500)),
        ] {
            assert!(apply(&template, "online").is_err(), "{template}");
        }
        assert_eq!(apply(&format!("{{{{ value{} }}}}", "|trim".repeat(295)), "online").as_deref(), Ok("online"));
    }

    proptest! {
        #[test]
        fn any_arguments_are_survived(
            function in proptest::sample::select(vec![
                "int", "float", "round", "bool", "iif", "add", "bitwise_and", "regex_replace", "regex_findall_index",
                "from_json", "to_json", "contains", "slugify", "today_at", "as_datetime", "as_timestamp", "as_local",
                "timestamp_custom", "timestamp_utc",
            ]),
            args in proptest::collection::vec(proptest::sample::select(vec![
                "value", "value_json", "none", "-1", "1e308", "-9223372036854775808", "'nan'", "'%é'", "'(é)|'", "'\\\\9é'",
                "[]", "{}", "now()", "timedelta(days=-1e9)", "'9999-12-31T23:59:59-23:00'",
            ]), 4),
            count in 0..3_usize,
            operator in "[-+<]",
            payload in ".{0,8}",
        ) {
            let template = format!("{{{{ {} | {function}({}) {operator} {} }}}}", args[3], args[..count].join(","), args[2]);
            prop_assert_eq!(Template::new(&template).check(), Ok(()));
            let _ = apply(&template, &payload);
        }
    }
}
