//! `config`: configuration entries, from files in HCL or JSON.

use agent_base::{config_entry::ConfigEntry, hcl, url};
use agent_config::load::encoding;
use clap::{Arg, ArgMatches};
use hyper::Method;
use serde_json::Value;

use super::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    flags, goflags, kv,
};

pub(super) const GROUP: Spec = Spec {
    path: "config",
    synopsis: "Interact with Consul's Centralized Configurations",
    usage: "<subcommand> [options] [args]",
    about: "Writes, reads, lists and deletes configuration entries, which the servers keep for all agents.\n\n\
            $ {cmd} config write web.hcl\n\n$ {cmd} config read -kind service-defaults -name web",
    kind: CommandKind::Group,
    ours: false,
};

pub(super) const WRITE: Spec = Spec {
    path: "config write",
    synopsis: "Create or update a centralized config entry",
    usage: "[options] FILE",
    about: "Writes the configuration entry of a file in HCL or JSON; - is standard input.\n\n$ {cmd} config write web.hcl",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::switch("cas", "Write only if the entry still has -modify-index; 0: only if there is none."),
                flags::text(
                    "modify-index",
                    goflags::UINT,
                    "ModifyIndex that the entry must still have. Used with -cas.",
                ),
                namespace(),
            ])
        },
        run: write,
    },
    ours: false,
};

pub(super) const READ: Spec = Spec {
    path: "config read",
    synopsis: "Read a centralized config entry",
    usage: "[options] -kind KIND -name NAME",
    about: "Shows a configuration entry as JSON.\n\n$ {cmd} config read -kind proxy-defaults -name global",
    kind: CommandKind::Leaf {
        flags: |command| flags::http_and_server(command).args([kind(), name(), namespace()]),
        run: read,
    },
    ours: false,
};

pub(super) const LIST: Spec = Spec {
    path: "config list",
    synopsis: "List centralized config entries of a given kind",
    usage: "[options] -kind KIND",
    about: "Lists the names of the configuration entries of a kind.\n\n$ {cmd} config list -kind service-defaults",
    kind: CommandKind::Leaf {
        flags: |command| flags::http_and_server(command).args([kind(), namespace(), flags::format()]),
        run: list,
    },
    ours: false,
};

pub(super) const DELETE: Spec = Spec {
    path: "config delete",
    synopsis: "Delete a centralized config entry",
    usage: "[options] -kind KIND -name NAME",
    about: "Deletes a configuration entry.\n\n$ {cmd} config delete -kind service-defaults -name web",
    kind: CommandKind::Leaf {
        flags: |command| flags::http_and_server(command).args([kind(), name(), namespace()]),
        run: delete,
    },
    ours: false,
};

fn kind() -> Arg {
    flags::text("kind", "string", "Kind of the entry, e.g. service-defaults.")
}

fn name() -> Arg {
    flags::text("name", "string", "Name of the entry.")
}

fn namespace() -> Arg {
    flags::text("namespace", "default", "Namespaces exist in Consul Enterprise only.")
}

fn needed<'a>(matches: &'a ArgMatches, flag: &str) -> Result<&'a str, String> {
    let given = flags::value(matches, flag).filter(|value| !value.is_empty());
    given.ok_or_else(|| format!("Must specify the -{flag} parameter"))
}

fn path(kind: &str, name: &str) -> String {
    format!("/v1/config/{}", url::escape_path(&format!("{kind}/{name}")))
}

fn connect(context: &Context<'_>, matches: &ArgMatches) -> Result<Client, String> {
    Client::new(context, matches).map_err(|error| format!("Error connect to {} agent: {error}", context.product.name()))
}

fn write(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::needs(matches, "modify-index", "cas")?;
    let [file] = &flags::values(matches, "args")[..] else {
        return Err("Must provide exactly one positional argument to specify the config entry to write".into());
    };
    let source = if file == "-" { file.clone() } else { format!("@{file}") };
    let bytes = kv::data(context, &source).map_err(|error| format!("Failed to load data: {error}"))?;
    let failed = |why: String| format!("Failed to decode config entry input: {why}");
    let text = encoding::decode(&bytes).map_err(failed)?;
    let entry = ConfigEntry::from_user(hcl::parse(&text).map_err(failed)?).map_err(failed)?;
    let named = format!("{}/{}", entry.kind(), entry.name());
    let index = flags::number(matches, "modify-index").unwrap_or(0).to_string();
    let query = if flags::is_on(matches, "cas") { vec![("cas", index.as_str())] } else { Vec::new() };
    let body = serde_json::to_vec(entry.fields()).map_err(|error| failed(error.to_string()))?;
    let answer = connect(context, matches)?
        .put("/v1/config", &query, body)
        .map_err(|error| format!("Error writing config entry {named}: {error}"))?;
    if !answer.starts_with(b"true") {
        return Err(format!("Config entry not updated: {named}").into());
    }
    context.say(&format!("Config entry written: {named}"));
    Ok(())
}

fn read(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let (kind, name) = (needed(matches, "kind")?, needed(matches, "name")?);
    // Print the agent's answer without decoding it, because a later version may have more fields.
    let shown = connect(context, matches)?
        .ask(Method::GET, &path(kind, name), &[("pretty", "")], "")
        .map_err(|error| format!("Error reading config entry {kind}/{name}: {error}"))?;
    context.say(String::from_utf8_lossy(&shown).trim_end());
    Ok(())
}

fn list(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::warn_of_arguments(context, matches);
    let kind = needed(matches, "kind")?;
    let entries: Vec<Value> = connect(context, matches)?
        .get(&format!("/v1/config/{}", url::escape_path(kind)), &[])
        .map_err(|error| format!("Error listing config entries for kind {kind:?}: {error}"))?;
    if flags::wants_json(matches)? {
        return flags::print_json(context, &entries);
    }
    for entry in &entries {
        context.say(entry["Name"].as_str().unwrap_or_default());
    }
    Ok(())
}

fn delete(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    flags::no_arguments(matches)?;
    let (kind, name) = (needed(matches, "kind")?, needed(matches, "name")?);
    connect(context, matches)?
        .delete(&path(kind, name), &[])
        .map_err(|error| format!("Error deleting config entry {kind}/{name}: {error}"))?;
    context.say(&format!("Config entry deleted: {kind}/{name}"));
    Ok(())
}

#[cfg(test)]
mod tests {
    use agent_base::product::Product;

    use crate::cli::tests::{consul, run_with};

    #[test]
    fn refusals() {
        let one = "Must provide exactly one positional argument to specify the config entry to write\n";
        for (args, text) in [
            (&["config", "write"][..], one),
            (&["config", "write", "a", "b"], one),
            (&["config", "write", "/no/file"], {
                "Failed to load data: Failed to read file: open /no/file: no such file or directory\n"
            }),
            (&["config", "read"], "Must specify the -kind parameter\n"),
            (&["config", "read", "-kind=x"], "Must specify the -name parameter\n"),
            (&["config", "list"], "Must specify the -kind parameter\n"),
            (&["config", "delete", "-kind", "x"], "Must specify the -name parameter\n"),
        ] {
            assert_eq!((consul(args).code, consul(args).err.as_str()), (1, text));
        }
        for (input, text) in [
            ("Kind = ", "At 1:8: expected a value, got \"\""),
            ("{", "unexpected end of JSON input"),
            ("Kind = \"nope\"", "invalid config entry kind: nope"),
            ("Name = \"x\"", "Payload does not contain a kind/Kind key at the top level"),
            ("Kind = \"service-defaults\" Bogus = 1", "1 error occurred:\n\t* invalid config key \"Bogus\"\n\n"),
        ] {
            let ran = run_with(Product::Consul, &["config", "write", "-"], &[], input);
            assert_eq!((ran.code, ran.err), (1, format!("Failed to decode config entry input: {text}\n")));
        }
    }
}
