//! `acl templated-policy`: the built-in templates for the rules of tokens and roles.

use clap::{Arg, ArgMatches};
use hyper::Method;
use serde_json::{Value, json};

use super::{format, given, group, leaf, links, path, print};
use crate::cli::{
    Spec,
    client::{Client, text},
    context::{Context, Outcome},
    flags,
};

const fn newer(spec: Spec) -> Spec {
    Spec { ours: true, ..spec }
}

pub(crate) const GROUP: Spec = newer(group(
    "acl templated-policy",
    "Shows the built-in templates for ACL policies",
    "Shows the templates that give tokens and roles their permissions without a policy of your own.\n\n\
     $ {cmd} acl token create -templated-policy builtin/service -var name:web",
));

pub(crate) const LIST: Spec = newer(leaf(
    ["acl templated-policy list", "Lists the templated policies", "[options]", "Lists the names of all templates."],
    |command| flags::http_and_server(command).arg(format()),
    list,
));

pub(crate) const READ: Spec = newer(leaf(
    [
        "acl templated-policy read",
        "Shows a templated policy",
        "-name NAME [options]",
        "Shows a template with its rules.\n\n$ {cmd} acl templated-policy read -name builtin/service",
    ],
    |command| {
        let meta = flags::switch("meta", "Show the schema of the variables, too.");
        flags::http_and_server(command).args([name(), format(), meta])
    },
    read,
));

pub(crate) const PREVIEW: Spec = newer(leaf(
    [
        "acl templated-policy preview",
        "Shows the rules that a templated policy gives",
        "-name NAME [options]",
        "Shows the rules of a template with its variable filled in.\n\n\
         $ {cmd} acl templated-policy preview -name builtin/service -var name:web",
    ],
    |command| flags::http_and_server(command).args([name(), format(), links::variable_flag()]),
    preview,
));

const MISSING: &str = "Must specify the -name parameter";

fn name() -> Arg {
    flags::text("name", "string", "Name of the template, such as builtin/service.")
}

fn list(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let all = Client::connect(context, matches)?
        .read("/v1/acl/templated-policies", &[])
        .map_err(|error| format!("Failed to retrieve the templated policies list: {error}"))?;
    let names = all.as_object().into_iter().flat_map(|all| all.keys().map(String::as_str));
    print(context, matches, &all, |_| names.collect::<Vec<_>>().join("\n"))
}

fn read(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let name = given(matches, "name").ok_or(MISSING)?;
    let template = Client::connect(context, matches)?
        .read(&path("/v1/acl/templated-policy/name", name), &[])
        .map_err(|error| format!("Error reading templated policy {name:?}: {error}"))?;
    print(context, matches, &template, |with_meta| {
        let [description, schema, rules] = ["Description", "Schema", "Template"].map(|field| text(&template, field));
        let variables = if schema.is_empty() { "none" } else { "name" };
        let schema = if with_meta { format!("Schema:          {schema}\n") } else { String::new() };
        format!(
            "Name:            {name}\nDescription:     {description}\nInput variables: {variables}\n{schema}Rules:\n{rules}"
        )
    })
}

fn preview(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    let name = given(matches, "name").ok_or(MISSING)?;
    let variables = links::variables(&flags::values(matches, "var"), "var", ':')?.unwrap_or_else(|| json!({}));
    let policy = Client::connect(context, matches)?
        .ask(Method::POST, &path("/v1/acl/templated-policy/preview", name), &[], variables.to_string())
        .map_err(|error| format!("Failed to generate the templated policy preview: {error}"))?;
    let policy: Value = serde_json::from_slice(&policy).map_err(|error| error.to_string())?;
    print(context, matches, &policy, |_| text(&policy, "Rules").to_owned())
}
