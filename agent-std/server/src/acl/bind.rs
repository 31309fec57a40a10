//! Binding rules. They decide what a login receives, from the data that its auth method has verified.

use agent_base::{
    acl_template::Template,
    filter::{Filter, FilterError, Shape},
    model::{AclBindingRule, AclTemplateVariables, AclTemplatedPolicy, Map},
};
use serde::Serialize;

use super::names;

/// The data that an auth method has verified for a login. Selectors call it `value.…` and `list.…`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Verified {
    /// Fields with a single string.
    pub value: Map<String>,
    /// Fields with a list of strings.
    pub list: Map<Vec<String>>,
}

const SHAPE: Shape =
    Shape::Fields(&[("value", Shape::Map(&Shape::Text)), ("list", Shape::Map(&Shape::List(&Shape::Text)))]);

/// Whether the rule applies to a login with this data.
///
/// # Errors
/// The rule's selector is invalid.
pub fn is_for(rule: &AclBindingRule, whom: &Verified) -> Result<bool, FilterError> {
    Ok(rule.selector.is_empty() || Filter::new(&rule.selector, &SHAPE)?.matches(whom))
}

/// Returns the name that the rule creates, or `None` if that is not a valid name.
///
/// # Errors
/// The rule's text has a syntax error or an unknown variable. The error says where.
pub fn name(rule: &AclBindingRule, values: &Map<String>) -> Result<Option<String>, String> {
    let name = filled(&rule.bind_name, values)?;
    let is_valid = match rule.bind_type.as_str() {
        "role" => names::is_role(&name),
        "policy" => names::is_policy(&name),
        "templated-policy" => Template::named(&name).is_some(),
        _ => names::is_identity(&name),
    };
    Ok(is_valid.then_some(name))
}

/// Returns the templated policy that the rule creates. `template_name` is the result of [`name`].
///
/// # Errors
/// The rule's variables are invalid, or do not fit the template.
pub fn template(
    rule: &AclBindingRule,
    template_name: String,
    values: &Map<String>,
) -> Result<AclTemplatedPolicy, String> {
    let name = filled(rule.bind_vars.as_ref().map_or("", |variables| &variables.name), values)?;
    let template_variables = (!name.is_empty()).then_some(AclTemplateVariables { name });
    let policy = AclTemplatedPolicy { template_name, template_variables, datacenters: None };
    policy.rules().map(|_| policy)
}

/// Replaces each `${value.…}` by the verified text in lower case.
fn filled(text: &str, values: &Map<String>) -> Result<String, String> {
    let (mut name, mut rest) = (String::new(), text);
    while let Some((before, after)) = rest.split_once("${") {
        name += before;
        let (inner, after) = after.split_once('}').ok_or("parse error: syntax error")?;
        let variable = inner.trim();
        let column = text.len() - after.len() - inner.trim_start().len();
        let is_variable = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
        if let Some((function, _)) = variable.split_once('(') {
            return Err(format!("1:{column}: unknown function called: {function}"));
        }
        if variable.is_empty() || !variable.bytes().all(is_variable) {
            return Err("parse error: syntax error".into());
        }
        let value = variable.strip_prefix("value.").and_then(|key| values.get(key));
        name += &value.ok_or_else(|| format!("1:{column}: unknown variable accessed: {variable}"))?.to_lowercase();
        rest = after;
    }
    Ok(name + rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_contain_verified_values() {
        let values = Map::from([("user".to_owned(), "Bob".to_owned()), ("none".to_owned(), String::new())]);
        let named = |kind: &str, text: &str| {
            let rule = AclBindingRule { bind_type: kind.into(), bind_name: text.into(), ..<_>::default() };
            name(&rule, &values)
        };
        assert_eq!(named("service", "a-${value.user}-${ value.user }"), Ok(Some("a-bob-bob".into())));
        assert_eq!(named("role", "Admins"), Ok(Some("Admins".into())));
        for (kind, text) in [("service", "Admins"), ("node", "${value.none}-a"), ("role", "a b"), ("service", "")] {
            assert_eq!(named(kind, text), Ok(None), "{text}");
        }
        // These errors are Consul's.
        for (text, why) in [
            ("a-${value.nope}", "1:5: unknown variable accessed: value.nope"),
            ("a-${upper(value.user)}", "1:5: unknown function called: upper"),
            ("a-${value.user", "parse error: syntax error"),
            ("${}", "parse error: syntax error"),
        ] {
            assert_eq!(named("service", text), Err(why.to_owned()));
        }
    }

    #[test]
    fn selectors_match_verified_values() {
        let bob = Verified {
            value: Map::from([("team".to_owned(), "red".to_owned())]),
            list: Map::from([("groups".to_owned(), vec!["adm".to_owned()])]),
        };
        let is_for = |selector: &str| is_for(&AclBindingRule { selector: selector.into(), ..<_>::default() }, &bob);
        assert_eq!(is_for(r#"value.team==red and "adm" in list.groups"#), Ok(true));
        assert_eq!((is_for(""), is_for("value.team==blue"), is_for("value.nope==x")), (Ok(true), Ok(false), Ok(false)));
        assert!(is_for("zz").is_err() && is_for("other.team==red").is_err());
    }
}
