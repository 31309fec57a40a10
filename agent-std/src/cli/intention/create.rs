//! `intention create`: creates or replaces intentions, from two names or from files.

use agent_base::{go_json, name_case::same, text::uuid};
use clap::ArgMatches;
use hyper::Method;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::{Map, Value};

use super::{ALL, DEFAULT, Intention, PATH, all, check::decide, named, path_of};
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    flags, input,
};

pub(crate) const SPEC: Spec = Spec {
    path: "intention create",
    synopsis: "Create intentions for service connections.",
    usage: "[options] SRC DST | -file FILE...",
    about: "Allows connections from the service SRC to the service DST, or denies them with -deny. The name * stands for all \
            services; put it in quotes, so that the shell leaves it alone.\n\n\
            $ {cmd} intention create web db\n\n$ {cmd} intention create -deny '*' db\n\n\
            With -file, each argument is a file with one intention in JSON; - is standard input.\n\n\
            $ {cmd} intention create -file one.json two.json\n\n\
            There is at most one intention for two names. -replace overwrites it, with its description and metadata.",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::switch("allow", "Allow the connections. This is the default."),
                flags::switch("deny", "Deny the connections."),
                flags::switch("file", "Read the intentions from the files that the arguments name."),
                flags::list("meta", "value", "Metadata of the intention, as KEY=VALUE. May be repeated."),
                flags::switch("replace", "Replace the intention for the same names, if there is one."),
            ])
        },
        run,
    },
    ours: false,
};

/// Maximum length of standard input, in bytes. An intention with all the metadata that servers accept has 42 KB.
const FILE_BYTES: u64 = 1 << 20;
/// The fields that the servers set. A file may have them, because it may be an answer of the API.
const SET_BY_SERVERS: [&str; 6] = ["Precedence", "CreatedAt", "UpdatedAt", "Hash", "CreateIndex", "ModifyIndex"];

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let meta = flags::pairs(matches, "meta")?;
    let (allow, deny) = (flags::is_on(matches, "allow"), flags::is_on(matches, "deny"));
    if allow && deny {
        return Err("Only one of -allow or -deny may be specified.".into());
    }
    let args = flags::values(matches, "args");
    let intentions = if flags::is_on(matches, "file") {
        if args.is_empty() {
            return Err("-file needs at least one file as an argument".into());
        }
        let flag = [("allow", allow), ("deny", deny)].into_iter().find_map(|(flag, is_on)| is_on.then_some(flag));
        let read = |file: &String| {
            let mut intention = from_file(context, file)?;
            match (intention.action.as_str(), flag) {
                ("", Some(flag)) => flag.clone_into(&mut intention.action),
                (action, Some(flag)) if action != flag => {
                    return Err(format!("{file}: its Action is {action:?}, which contradicts -{flag}"));
                }
                _ => {}
            }
            if !meta.is_empty() {
                intention.meta.get_or_insert_default().extend(meta.iter().cloned());
            }
            Ok(intention)
        };
        args.iter().map(read).collect()
    } else {
        from_names(&args, if deny { "deny" } else { "allow" }, meta).map(|one| vec![one])
    };
    let intentions: Vec<Intention> = intentions.map_err(|error| format!("Error: {error}"))?;
    let client = Client::connect(context, matches)?;
    for intention in intentions {
        write(context, &client, &intention, flags::is_on(matches, "replace"))?;
        if let Some(namespace) = foreign_namespace(&intention) {
            context.complain(&format!(
                "Warning: this intention never matches: {namespace:?} is read as a namespace, and no service is in it"
            ));
            continue;
        }
        // Only people read hints, so scripts do not pay for the requests.
        if context.terminal.has_hints
            && let Some(hint) = surprise(context, &client, &intention)
        {
            context.hint(&hint);
        }
    }
    Ok(())
}

fn write(context: &mut Context<'_>, client: &Client, intention: &Intention, replace: bool) -> Outcome {
    let (source, destination) = (intention.source(), intention.destination());
    let old = if replace { named(client, &source, &destination) } else { Ok(None) };
    let old = old.map_err(|error| {
        format!(
            "Error looking up intention for replacement with source {source:?} and destination {destination:?}: {error}"
        )
    })?;
    let body = |intention: &Intention| serde_json::to_vec(intention).map_err(|error| error.to_string());
    if let Some(old) = old {
        let new = Intention { id: old.id.clone(), ..intention.clone() };
        client.put(&path_of(&old.id), &[], body(&new)?).map_err(|error| {
            format!("Error replacing intention with source {source:?} and destination {destination:?}: {error}")
        })?;
        // Consul prints nothing here.
        context.hint(&format!("{old} was replaced by {new}"));
        return Ok(());
    }
    client
        .ask(Method::POST, PATH, &[], body(intention)?)
        .map_err(|error| format!("Error creating intention {:?}: {error}", intention.to_string()))?;
    context.say(&format!("Created: {intention}"));
    Ok(())
}

fn from_names(args: &[String], action: &str, meta: Vec<(String, String)>) -> Result<Intention, String> {
    let [source, destination] = args else {
        return Err("Must specify two arguments: source and destination".to_owned());
    };
    let split = |side: &str, text: &str| match text.split_once('/').unwrap_or(("", text)) {
        (_, name) if name.contains('/') => Err(format!("Invalid intention {side}: target can contain at most one '/'")),
        (namespace, name) => Ok((namespace.to_owned(), name.to_owned())),
    };
    let (source_namespace, source_name) = split("source", source)?;
    let (destination_namespace, destination_name) = split("destination", destination)?;
    Ok(Intention {
        source_namespace,
        source_name,
        destination_namespace,
        destination_name,
        source_type: "consul".to_owned(),
        action: action.to_owned(),
        meta: Some(meta.into_iter().collect()),
        ..Intention::default()
    })
}

fn from_file(context: &mut Context<'_>, file: &str) -> Result<Intention, String> {
    let bytes = match file {
        "-" => input::bounded(context.input, "standard input", FILE_BYTES)?,
        _ => input::short(file.as_ref(), file)?,
    };
    parse(&bytes).map_err(|why| format!("{file}: {why}"))
}

/// All fields of an object. A [`Value`] keeps only the last of two with the same name, which may allow what the first denies.
struct Fields(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Fields(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Fields {
    type Value = Self;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(field) = map.next_entry()? {
            self.0.push(field);
        }
        Ok(self)
    }
}

/// Reads an intention as Go does: the case of a field's name does not matter, and `null` means that it is missing.
/// Unknown fields are refused, as by the API. Without `Permissions` or `SourcePeer`, an intention would allow more.
fn parse(bytes: &[u8]) -> Result<Intention, String> {
    let text = agent_config::load::encoding::decode(bytes)?;
    let given: Value = serde_json::from_str(&text).map_err(|error| go_json::sentence(text.as_bytes(), &error))?;
    let given = if given.is_object() { serde_json::from_str(&text).ok() } else { None };
    let (Some(Fields(given)), Ok(Value::Object(known))) = (given, serde_json::to_value(Intention::default())) else {
        return Err("a file must have one intention, which is an object in JSON".to_owned());
    };
    let mut fields = Map::new();
    for (name, value) in given.into_iter().filter(|(_, value)| !value.is_null()) {
        if let Some(known) = known.keys().find(|known| known.eq_ignore_ascii_case(&name)) {
            if fields.insert(known.clone(), value).is_some() {
                return Err(format!("the field {known} is given twice"));
            }
        } else if !SET_BY_SERVERS.iter().any(|known| known.eq_ignore_ascii_case(&name)) {
            return Err(format!(
                "unknown field {name:?}: an intention allows or denies all calls between two services"
            ));
        }
    }
    let intention: Intention = serde_json::from_value(fields.into()).map_err(|error| error.to_string())?;
    // As an argument, this means a namespace and a name. Here, it would be a name that no service has.
    if let Some(name) = [&intention.source_name, &intention.destination_name].iter().find(|name| name.contains('/')) {
        return Err(format!("{name:?} is not the name of a service: leave out the namespace and the slash"));
    }
    Ok(intention)
}

/// Returns a namespace of the intention in which no service can be.
fn foreign_namespace(new: &Intention) -> Option<&String> {
    let is_foreign = |namespace: &&String| !["", DEFAULT, ALL].contains(&namespace.as_str());
    [&new.source_namespace, &new.destination_namespace].into_iter().find(is_foreign)
}

/// Returns why a new intention does less than people expect, if that is certain.
fn surprise(context: &Context<'_>, client: &Client, new: &Intention) -> Option<String> {
    if new.destination_name == ALL {
        return overruled(new, &all(client).ok()?);
    }
    // No intention names a random caller.
    let is_open =
        new.action == "allow" && new.source_name != ALL && decide(client, &uuid(), &new.destination()).ok()?.allowed;
    is_open.then(|| {
        format!(
            "{} also accepts callers that no intention names. `{} intention create -deny '*' NAME` closes a service to them",
            new.destination(),
            context.product.command()
        )
    })
}

/// Says which intention beats one for all destinations although it does not name the source: the destination counts
/// first.
fn overruled(new: &Intention, others: &[Intention]) -> Option<String> {
    let is_pair = |destination: &str| {
        others.iter().any(|one| same(&one.source(), &new.source()) && same(&one.destination(), destination))
    };
    let stronger = others.iter().find(|one| {
        let destination = one.destination();
        let is_exact = !destination.contains(['*', '/']);
        one.source() == ALL && is_exact && one.action != new.action && !is_pair(&destination)
    })?;
    Some(format!("{stronger} is stronger, because it names its destination. It also decides for {}", new.source()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_read_as_people_write_them() {
        let text = "\u{feff}{\"sourcename\": \"a\", \"DestinationName\": \"b\", \"ACTION\": \"deny\", \"Description\": null, \"hash\": 1}";
        assert_eq!(parse(text.as_bytes()).unwrap().to_string(), "a => b (deny)");
        assert!(parse(b"[{}]").unwrap_err().starts_with("a file must have one intention"));
        assert_eq!(parse(b"{").unwrap_err(), "unexpected end of JSON input");
    }

    #[test]
    fn a_field_that_would_narrow_an_intention_is_not_dropped() {
        for field in ["Permissions", "SourcePeer", "sourcepartition", "JWT"] {
            let why = parse(format!(r#"{{"SourceName": "a", "Action": "allow", "{field}": "x"}}"#).as_bytes());
            assert!(why.unwrap_err().starts_with(&format!("unknown field {field:?}")));
        }
        for twice in [br#"{"Action": "deny", "action": "allow"}"#, br#"{"Action": "deny", "Action": "allow"}"#] {
            assert_eq!(parse(twice).unwrap_err(), "the field Action is given twice");
        }
    }

    #[test]
    fn a_named_destination_overrules_a_named_source() {
        let rule = |source: &str, destination: &str, action| {
            from_names(&[source.to_owned(), destination.to_owned()], action, Vec::new()).unwrap()
        };
        let new = rule("web", "*", "deny");
        let hint = overruled(&new, &[new.clone(), rule("*", "db", "allow")]).unwrap();
        assert!(hint.starts_with("* => db (allow) is stronger"), "{hint}");
        assert_eq!(overruled(&new, &[rule("*", "db", "deny"), rule("*", "*", "allow")]), None);
        assert_eq!(overruled(&new, &[rule("web", "db", "deny"), rule("*", "db", "allow")]), None);
    }
}
