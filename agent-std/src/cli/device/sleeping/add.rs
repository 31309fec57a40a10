//! `device add`: writes the record of a device that sleeps, so that gateways accept its reports.

use std::collections::BTreeSet;

use agent_base::{model::ByteString, site};
use agent_devices::{Record, SERVICE, Service};
use clap::ArgMatches;
use serde_json::{Value, json};

use super::{
    key_file,
    records::{self, Known},
};
use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome},
    device::output_file,
    files, flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device add",
    synopsis: "Adds a sleeping device",
    usage: "[options] NAME",
    about: "Allows the device NAME to report to gateways, and prints its key in base64. The device is not a member of \
            the cluster: it wakes periodically, and reports with one datagram. With its first report it becomes a \
            node with a health check and the services given here. Agents with the setting lictor { devices {} } are \
            gateways.\n\n\
            A device that was added before keeps its key. Its services and settings are replaced by those given \
            here.\n\n\
            $ {cmd} device add -service=thermo:80 -out=kitchen.key kitchen",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).args([
                flags::list("service", "name[:port]", "A service of the device. May be given several times."),
                flags::text("settings", "text", {
                    "Settings that gateways return in the response to each report, for the firmware to read. At most \
                     200 bytes."
                }),
                flags::text(
                    "site",
                    "name",
                    "The site of the device. It keeps it until another one is given, or -site=\"\".",
                ),
                flags::advanced(flags::switch("new-key", "Also replace its key. `device rotate` does only that.")),
                flags::text("out", "file", {
                    "Write the 32 bytes of the key here, instead of printing them. Only the owner may read the file."
                }),
            ])
        },
        run,
    },
    ours: true,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let name = records::name(matches)?;
    let services = flags::values(matches, "service").iter().map(|text| service(text)).collect::<Result<_, _>>()?;
    let new_key = records::new_key()?;
    let settings = flags::value(matches, "settings").unwrap_or_default().to_owned();
    let site = match flags::value(matches, "site") {
        Some("") => Some(String::new()),
        Some(given) => Some(site::parse(given).map_err(|why| format!("-site={given}: {why}"))?),
        None => None,
    };
    let mut record = Record { key: new_key, services, settings, site: String::new() };
    record.check().map_err(|why| format!("Error in the options: {why}"))?;
    let (replaces_key, client) = (flags::is_on(matches, "new-key"), Client::connect(context, matches)?);
    let out = flags::value(matches, "out");
    output_file::keep_messages_out(context, out);
    let mut is_new = true;
    records::change(&client, &name, |known| {
        if known.is_foreign() {
            return Err(format!("{name} is the name of another node: choose another one"));
        }
        if let Some(out) = out {
            let current = known.record.as_ref().map(|(_, before)| &before.key);
            key_file::check(out, current).map_err(|error| error.to_string())?;
        }
        is_new = known.record.is_none();
        record.key = known.record.as_ref().filter(|_| !replaces_key).map_or(new_key, |(_, before)| before.key);
        let former_site = known.record.as_ref().map(|(_, before)| before.site.clone());
        record.site = site.clone().or(former_site).unwrap_or_default();
        Ok(operations(&name, &mut record, &known))
    })?;
    let gateways = client.get::<Vec<Value>>(&format!("/v1/catalog/service/{SERVICE}"), &[]);
    if gateways.is_ok_and(|gateways| gateways.is_empty()) {
        context.hint("no agent is a gateway yet: add lictor { devices {} } to the config file of one, and restart it");
        context
            .hint("this is a sleeping device. For a board with Lictor's firmware, remove it, and run `device setup`");
    }
    let Some(out) = out else {
        context.say(&serde_json::to_value(ByteString(record.key.to_vec())).map_or(String::new(), text));
        return Ok(());
    };
    files::write_private(out, &record.key)
        .map_err(|why| format!("{why}. The device was added: repeat the command to get its key"))?;
    let done = if is_new { "Added" } else { "Changed" };
    context.say(&format!("{done} device: {name}. Its key is in {out}"));
    Ok(())
}

fn text(value: Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Reads `NAME` or `NAME:PORT`.
fn service(text: &str) -> Result<Service, String> {
    let (name, port) = text.split_once(':').unwrap_or((text, "0"));
    let port = port.parse().map_err(|_| format!("invalid value {text:?} for flag -service: {port:?} is not a port"))?;
    Ok(Service { name: name.to_owned(), port, tags: Vec::new() })
}

/// Returns the operations that store the record. If the device has a node, its services change at once.
fn operations(name: &str, record: &mut Record, known: &Known) -> Value {
    let (index, before) = known.record.as_ref().map_or((0, &[][..]), |(index, before)| (*index, &before.services));
    // Tags can only be written by hand. They stay.
    for service in &mut record.services {
        let same = before.iter().find(|before| before.name == service.name);
        service.tags = same.map_or(Vec::new(), |same| same.tags.clone());
    }
    let mut all = vec![records::store(name, record, index)];
    let Some(node) = &known.node else { return all.into() };
    // A device that is silent would never get there otherwise.
    if let Some(node) = node.node.as_ref().filter(|node| site::of(node.meta.as_ref()) != record.site)
        && !record.site.is_empty()
    {
        let mut meta = node.meta.clone().unwrap_or_default();
        meta.insert(site::META.to_owned(), record.site.clone());
        let moved = json!({"Node": name, "Address": node.address, "Meta": meta, "ModifyIndex": node.modify_index});
        all.push(json!({"Node": {"Verb": "cas", "Node": moved}}));
    }
    all.extend(record.services.iter().map(|Service { name: service, port, tags }| {
        let weights = json!({"Passing": 1, "Warning": 1});
        let service = json!({"ID": service, "Service": service, "Port": port, "Tags": tags, "Weights": weights});
        json!({"Service": {"Verb": "set", "Node": name, "Service": service}})
    }));
    let named: BTreeSet<&str> = record.services.iter().map(|service| service.name.as_str()).collect();
    let registered = node.services.iter().flatten().map(|(id, _)| id);
    let gone = registered.filter(|id| !named.contains(id.as_str()) && before.iter().any(|before| before.name == **id));
    all.extend(
        gone.map(|id| json!({"Service": {"Verb": "delete", "Node": name, "Service": {"ID": id, "Service": id}}})),
    );
    all.into()
}

#[cfg(test)]
mod tests {
    use agent_base::model::{Node, NodeService, NodeServices};

    use super::*;
    use crate::cli::tests::run_with;
    use agent_base::product::Product;

    #[test]
    fn services_change_with_the_record() {
        let service = |name: &str, port| Service { name: name.to_owned(), port, tags: Vec::new() };
        let record = |services| Record { key: [7; 32], services, settings: String::new(), site: String::new() };
        let mut lamp = service("lamp", 1);
        lamp.tags.push("indoor".to_owned());
        let before = record(vec![lamp, service("thermo", 80)]);
        let node = |ids: &[&str]| NodeServices {
            node: Some(Node::default()),
            services: Some(ids.iter().map(|id| ((*id).to_owned(), NodeService::default())).collect()),
        };
        let mut after = record(vec![service("lamp", 2)]);
        let known = Known { record: Some((9, before)), node: Some(node(&["lamp", "thermo", "by-hand"])) };
        let all = operations("kitchen", &mut after, &known);
        assert_eq!(all[0]["KV"]["Index"], 9);
        assert_eq!(all[1]["Service"]["Service"]["Tags"], json!(["indoor"]));
        assert_eq!(
            all[2],
            json!({
                "Service": {"Verb": "delete", "Node": "kitchen", "Service": {"ID": "thermo", "Service": "thermo"}}
            })
        );
        assert_eq!(all.as_array().unwrap().len(), 3);
        let all = operations("kitchen", &mut after, &Known { record: None, node: None });
        assert_eq!((all.as_array().unwrap().len(), &all[0]["KV"]["Index"]), (1, &json!(0)));
    }

    #[test]
    fn refusals() {
        let ran = |args: &[&str]| run_with(Product::Lictor, &[&["device", "add"], args].concat(), &[], "").err;
        assert_eq!(ran(&[]), "Missing NAME argument\n");
        assert!(ran(&["Kitchen"]).starts_with("\"Kitchen\" cannot be the name of a device"));
        assert!(ran(&["-service=a:b", "k"]).contains("\"b\" is not a port"));
        assert!(ran(&["-service=:1", "k"]).contains("a service needs a name"));
        assert!(ran(&[&format!("-settings={}", "x".repeat(201)), "k"]).contains("at most 200"));
    }
}
