//! `kv export`.

use clap::ArgMatches;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{Entry, namespace, path};
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome, too_many},
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "kv export",
    synopsis: "Exports a tree from the KV store as JSON",
    usage: "[KEY_OR_PREFIX]",
    about: "Prints every key below a prefix as JSON that \"{cmd} kv import\" takes back, here or in another cluster.",
    kind: CommandKind::Leaf { flags: |command| flags::http_and_server(command).arg(namespace()), run },
    ours: false,
};

/// A key in an export. As in Consul, the names are in lower case and the value is in base64.
#[derive(Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct Exported {
    pub key: String,
    #[serde(default)]
    pub flags: u64,
    #[serde(default)]
    pub value: String,
}

/// Reads an export. As in Consul, the case of names does not matter, and null means the default. So the API's answer to
/// `/v1/kv/?recurse`, where an empty value is null, can be read, too.
pub(super) fn parse(text: &str) -> Result<Vec<Exported>, serde_json::Error> {
    let entries: Option<Vec<Map<String, Value>>> = serde_json::from_str(text)?;
    // Consul Enterprise exports these. Without them, keys of several tenants would overwrite each other.
    for (name, value) in entries.iter().flatten().flatten() {
        let is_tenant = ["namespace", "partition"].iter().any(|tenant| name.eq_ignore_ascii_case(tenant));
        if is_tenant && !agent_base::model::is_empty_value(name, value) {
            return Err(serde::de::Error::custom(format!("{name} is {value}, but there is only \"default\"")));
        }
    }
    let lower = |entry: Map<String, Value>| {
        let given = entry.into_iter().filter(|(_, value)| !value.is_null());
        given.map(|(name, value)| (name.to_ascii_lowercase(), value))
    };
    entries.unwrap_or_default().into_iter().map(|entry| serde_json::from_value(lower(entry).collect())).collect()
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let args = flags::values(matches, "args");
    let prefix = match &args[..] {
        [] => "",
        [prefix] => prefix,
        more => return Err(too_many(1, more.len())),
    };
    let client = Client::connect(context, matches)?;
    let entries: Vec<Entry> = client
        .find(&path(prefix), &[("recurse", "")])
        .map_err(|error| format!("Error querying Consul agent: {error}"))?
        .unwrap_or_default();
    let exported: Vec<Exported> = entries
        .into_iter()
        .map(|entry| Exported { key: entry.key, flags: entry.flags, value: entry.value.unwrap_or_default() })
        .collect();
    context.say(&render(&exported).map_err(|error| format!("Error exporting KV data: {error}"))?);
    Ok(())
}

/// Formats the export. As in Consul, lines are indented by tabs.
fn render(exported: &[Exported]) -> Result<String, serde_json::Error> {
    let mut bytes = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(b"\t");
    exported.serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, formatter))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consuls_layout() {
        let exported = [Exported { key: "cf/a".into(), flags: 42, value: "eA==".into() }];
        let text = "[\n\t{\n\t\t\"key\": \"cf/a\",\n\t\t\"flags\": 42,\n\t\t\"value\": \"eA==\"\n\t}\n]";
        assert_eq!(render(&exported).unwrap(), text);
        assert_eq!(render(&[]).unwrap(), "[]");
    }

    #[test]
    fn answers_of_the_api_are_exports() {
        let answer = r#"[{"LockIndex":0,"Key":"a/","Flags":0,"Value":null,"CreateIndex":7,"ModifyIndex":7},
            {"LockIndex":0,"Key":"a/b","Flags":42,"Value":"eA==","CreateIndex":8,"ModifyIndex":8}]"#;
        let wanted = [("a/", 0, ""), ("a/b", 42, "eA==")];
        let wanted = wanted.map(|(key, flags, value)| Exported { key: key.into(), flags, value: value.into() });
        assert_eq!(parse(answer).unwrap(), wanted);
        assert_eq!(parse(r#"[{"key":"a/","flags":null,"value":null}]"#).unwrap(), wanted[..1]);
        assert_eq!(parse("null").unwrap(), []);
        assert_eq!(parse(r#"[{"key":"a","KEY":"a","VALUE":"eA=="}]"#).unwrap()[0].value, "eA==");
    }
}
