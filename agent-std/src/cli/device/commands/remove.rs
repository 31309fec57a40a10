//! `device remove`: removes a board with its token, or a sleeping or MQTT device.

use agent_base::text::one_line;
use agent_devices::{BROKER, KEYS, is_name};
use agent_health::{NodeKind, removal::Removal};
use clap::ArgMatches;
use serde_json::{Value, json};

use super::selection::{self, Selection};
use crate::cli::{
    CommandKind, Spec, ask,
    client::Client,
    cluster::folder,
    context::{Context, Outcome},
    device::{
        cable::emulated::Emulator,
        cluster::{
            board_acls,
            nodes::{Nodes, carry_out},
        },
        error::Error,
        names,
        record::{State, access::Access, registry::Registry},
        sleeping::records,
    },
    flags,
    own_server::home::cluster_directory,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device remove",
    synopsis: "Removes boards or devices",
    usage: "[options] NAME... | -site=NAME | -where=KEY=VALUE | -all",
    about: "For a board: deletes its node, token and policy, and marks its record as removed, so that no restore admits it. \
            That disconnects a remote board, and ends an emulated one. Switch any other board off first: it still has the gossip key, so it \
            stays a member while it runs, and this command warns. If it was lost, block it in the network \
            before you rotate the gossip key.\n\n\
            For a sleeping device: deletes its node and the record that {cmd} device add wrote. This revokes its \
            key.\n\n\
            For an MQTT device: deletes its node. While its retained announcement is on the broker, the device \
            returns when its status changes or a gateway reconnects. To delete an announcement, publish an empty \
            retained message to its topic.\n\n\
            A selection has only boards. The command prints them, and asks before it removes any.\n\n\
            $ {cmd} device remove oven\n\
            $ {cmd} device remove -site=acme",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_cluster(command).args(selection::flags()).args(selection::more_flags()).args([
                flags::switch("yes", "Remove a selection without asking."),
                flags::switch("dry-run", "Print the selection, and remove nothing."),
            ])
        },
        run,
    },
    ours: true,
};

/// Removes boards, with one look at the cluster's lists for all of them.
struct Remover<'a> {
    access: &'a Access,
    datacenter: Option<&'a str>,
    nodes: Option<Nodes>,
    registry: Option<Registry>,
}

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let selection = Selection::read(matches, false)?;
    let access = Access::optional(context, matches)?;
    let datacenter = flags::value(matches, "datacenter").filter(|name| !name.is_empty());
    let names = selection.resolve(context, &access, datacenter)?;
    if flags::is_on(matches, "dry-run") {
        context.say(&format!(
            "Dry run: this would remove each of these that is a board or device: {}",
            names::some(&names)
        ));
        return Ok(());
    }
    if selection.is_matching() && !flags::is_on(matches, "yes") {
        confirm(context, names.len())?;
    }
    let mut remover = Remover { access: &access, datacenter, nodes: None, registry: None };
    let errors: Vec<String> =
        names.iter().filter_map(|name| remove(context, &mut remover, name).err()).map(|it| it.to_string()).collect();
    if errors.is_empty() && names.len() > 1 {
        context.say(&format!("All are removed: {0} of {0}", names.len()));
    }
    if errors.is_empty() {
        return Ok(());
    }
    let mut lines = errors.join("\n");
    if names.len() > 1 {
        lines += &format!("\n{} of {} are removed; failed: {}", names.len() - errors.len(), names.len(), errors.len());
    }
    let nearby = cluster_directory(context, folder::DEFAULT);
    if access.directory.is_none() && nearby.join(folder::MANAGEMENT).exists() {
        lines += &format!("\nTo use the management token and the records in {0}, add -cluster={0}", nearby.display());
    }
    Err(lines.into())
}

fn confirm(context: &mut Context<'_>, count: usize) -> Result<(), String> {
    if !context.terminal.can_ask {
        return Err(
            "Nothing was removed. There is no terminal to ask on, so confirm the selection with -yes".to_owned()
        );
    }
    if ask::confirm(context, &format!("Remove {}?", names::count(count)))? {
        Ok(())
    } else {
        Err("Nothing was removed".to_owned())
    }
}

fn remove(context: &mut Context<'_>, remover: &mut Remover<'_>, name: &str) -> Result<(), Error> {
    let client = &remover.access.client;
    let removed = if is_name(name) { remove_device(&client.with_hints(), name)? } else { None };
    if let Some(device) = removed {
        context.say(&format!("Removed device: {name}"));
        if let Some(broker) = device.broker {
            context.complain(&format!(
                "Warning: while its retained announcement is on the MQTT broker {}, {name} returns when its status \
                 changes or a gateway reconnects. To delete an announcement, publish an empty retained message to \
                 its topic:\n\n    \
                 mosquitto_pub -h HOST -r -n -t TOPIC\n\n\
                 This lists the announcements with their topics, if mqtt_prefix is the default:\n\n    \
                 mosquitto_sub -h HOST -v --retained-only -W 3 -t 'homeassistant/#' -t 'tasmota/discovery/#'\n\n\
                 A device that is still running announces itself again, so disable its MQTT discovery first.",
                one_line(&broker)
            ));
        }
        // Servers of 0.2 let a board give its node the metadata of a device. That must not save its token.
        if !board_acls::read(client).is_ok_and(|acls| !acls.tokens_of(name).is_empty()) {
            return Ok(());
        }
    }
    remove_board(context, remover, name)
}

/// Marks the record as removed, and deletes the tokens. Returns whether there was a board to remove.
fn revoke(context: &mut Context<'_>, registry: &mut Registry, name: &str) -> Result<bool, Error> {
    let mut board = registry.board(name)?;
    if board.record.state == State::Absent && board.tokens.is_empty() {
        return Ok(false);
    }
    let was_there = board.remove();
    registry.save_revocations(&mut board)?;
    if registry.access.directory.is_none() {
        context.complain(&format!(
            "Warning: no cluster directory has recorded this, so {name} can return if the servers lose their data. Repeat \
             the command where its record can be written, if need be with -cluster"
        ));
    }
    Ok(was_there)
}

fn read_nodes(client: &Client, datacenter: Option<&str>) -> Result<Nodes, String> {
    let mut nodes = Nodes::read(client)?;
    // The member list is that of the agent's own datacenter.
    if let Some(datacenter) = datacenter {
        nodes.members.retain(|member| member.tag("dc").eq_ignore_ascii_case(datacenter));
    }
    Ok(nodes)
}

fn remove_board(context: &mut Context<'_>, remover: &mut Remover<'_>, name: &str) -> Result<(), Error> {
    let (access, client) = (remover.access, &remover.access.client);
    let nodes = remover.nodes.take().map_or_else(|| read_nodes(client, remover.datacenter), Ok)?;
    let nodes = remover.nodes.insert(nodes);
    let registered = nodes.registered_kind(client, name)?;
    let is_board = nodes.kind(name, registered) == Some(NodeKind::Board);
    let missing = || format!("There is no device {name}");
    let mut open = |access: &Access, kept: &mut Option<Registry>| -> Result<bool, Error> {
        let registry = kept.take().map_or_else(|| Registry::lock(access), Ok)?;
        revoke(context, kept.insert(registry), name)
    };
    let (mut unrecorded, mut without_records) = (None, None);
    let opened = match open(access, &mut remover.registry) {
        // Nothing in the directory may save the token of a stolen board.
        Err(error) if !error.is_from_cluster() => {
            unrecorded = Some(error);
            open(&Access { client: client.clone(), directory: None }, &mut without_records)
        }
        opened => opened,
    };
    let (had_record, registry) = match opened {
        Ok(had_record) => (had_record, without_records.as_ref().or(remover.registry.as_ref())),
        Err(Error::NoAcls) => (false, None),
        Err(Error::Denied(_)) if !is_board => {
            return Err(format!("{}. Only a management token finds a board that has not registered", missing()).into());
        }
        Err(error) => return Err(error),
    };
    if let Some(error) = unrecorded {
        context.complain(&format!("Warning: the record of {name} is unchanged. {error}"));
    }
    if let Some(registry) = registry {
        registry.warn_of_similar_token(context, name);
    }
    let emulator = access.directory.as_deref().map(|directory| Emulator::new(directory, name));
    let is_emulated = emulator.as_ref().is_some_and(Emulator::exists);
    let acls = registry.map(|registry| &registry.acls);
    let removal = Removal::new(nodes.found(name), is_board, registered, acls);
    if removal.is_none() && !had_record && !is_emulated {
        return Err(missing().into());
    }
    emulator.as_ref().map(Emulator::delete_files).transpose()?;
    let Some(Removal { node, policy, outcome, .. }) = removal else {
        context.say(&format!("Removed board: {name}"));
        return Ok(());
    };
    carry_out(client, node.iter().chain(&policy))?;
    context
        .say(&format!("Removed board: {name}{}", if outcome.token_deleted { ", and deleted its token" } else { "" }));
    if outcome.token_not_found && !had_record {
        context.complain(&format!(
            "Warning: no token of {name} was found. If it has one that was made by hand, delete \
             that yourself"
        ));
    }
    if outcome.node_stays {
        context.complain(&format!(
            "Warning: the node {name} stays, because the agent of a machine has registered it. If no machine has this \
             name, remove the node with `{} force-leave -prune {name}` or /v1/catalog/deregister",
            context.product.command()
        ));
    }
    if outcome.still_alive && !is_emulated {
        context.complain(&format!(
            "Warning: {name} is still a live member, because it has the gossip key, and its node returns while it runs. \
             Switch it off, or block it in the network, and repeat this command until it no longer warns. If the board \
             was lost, rotate the gossip key only after that: a connected board receives the new key from `{} keyring \
             -install`",
            context.product.command()
        ));
    }
    Ok(())
}

/// A device that was removed.
struct RemovedDevice {
    /// The broker of an MQTT device.
    broker: Option<String>,
}

/// Removes a sleeping device or an MQTT device. Returns `None` if there was none.
fn remove_device(client: &Client, name: &str) -> Result<Option<RemovedDevice>, String> {
    let mut is_missing = false;
    let mut broker = None;
    let removed = records::change(client, name, |known| {
        let node = known.node.as_ref().and_then(|found| found.node.as_ref()).filter(|_| !known.is_foreign());
        broker = node.and_then(|node| node.meta.as_ref()?.get(BROKER)).map(ToString::to_string);
        let record = known
            .record
            .as_ref()
            .map(|(index, _)| json!({"KV": {"Verb": "delete-cas", "Key": format!("{KEYS}{name}"), "Index": index}}));
        let node = node.map(
            |node| json!({"Node": {"Verb": "delete-cas", "Node": {"Node": name, "ModifyIndex": node.modify_index}}}),
        );
        match record.into_iter().chain(node).collect::<Vec<Value>>() {
            none if none.is_empty() => {
                is_missing = true;
                Err(String::new())
            }
            operations => Ok(operations.into()),
        }
    });
    if is_missing { Ok(None) } else { removed.map(|()| Some(RemovedDevice { broker })) }
}
