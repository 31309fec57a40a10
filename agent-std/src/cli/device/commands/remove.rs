//! `device remove`: removes a board with its token, or a sleeping or MQTT device.

use agent_base::text::one_line;
use agent_devices::{BROKER, KEYS, is_name};
use agent_health::{NodeKind, removal::Removal};
use clap::ArgMatches;
use serde_json::{Value, json};

use crate::cli::{
    CommandKind, Spec,
    client::Client,
    context::{Context, Outcome, single},
    device::{
        cable::emulated::Emulator,
        cluster::{
            board_acls,
            nodes::{Nodes, carry_out},
        },
        error::Error,
        record::{State, access::Access, registry::Registry},
        sleeping::records,
    },
    flags,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device remove",
    synopsis: "Removes a board or a device",
    usage: "[options] NAME",
    about: "For a board: deletes its node, token and policy, and marks its record as removed, so that no restore admits it. \
            That disconnects a remote board, and ends an emulated one. Switch any other board off first: it still has the gossip key, so it \
            stays a member while it runs, and this command warns. If it was lost, block it in the network \
            before you rotate the gossip key.\n\n\
            For a sleeping device: deletes its node and the record that {cmd} device add wrote. This revokes its \
            key.\n\n\
            For an MQTT device: deletes its node. While its retained announcement is on the broker, the device \
            returns when its status changes or a gateway reconnects. To delete an announcement, publish an empty \
            retained message to its topic.\n\n\
            $ {cmd} device remove oven",
    kind: CommandKind::Leaf { flags: flags::http_and_cluster, run },
    ours: true,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let name = single(&flags::values(matches, "args"), "Missing NAME argument")?;
    let access = Access::optional(context, matches)?;
    let client = &access.client;
    let removed = if is_name(&name) { remove_device(&client.with_hints(), &name)? } else { None };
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
        if !board_acls::read(client).is_ok_and(|acls| !acls.tokens_of(&name).is_empty()) {
            return Ok(());
        }
    }
    let mut nodes = Nodes::read(client)?;
    // The member list is that of the agent's own datacenter.
    if let Some(datacenter) = flags::value(matches, "datacenter").filter(|name| !name.is_empty()) {
        nodes.members.retain(|member| member.tag("dc").eq_ignore_ascii_case(datacenter));
    }
    remove_board(context, &access, &nodes, &name)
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

fn remove_board(context: &mut Context<'_>, access: &Access, nodes: &Nodes, name: &str) -> Outcome {
    let client = &access.client;
    let registered = nodes.registered_kind(client, name)?;
    let is_board = nodes.kind(name, registered) == Some(NodeKind::Board);
    let missing = || format!("There is no device {name}");
    let mut open = |access: &Access| -> Result<_, Error> {
        let mut registry = Registry::lock(access)?;
        Ok((revoke(context, &mut registry, name)?, registry))
    };
    let mut unrecorded = None;
    let opened = match open(access) {
        // Nothing in the directory may save the token of a stolen board.
        Err(error) if !error.is_from_cluster() => {
            unrecorded = Some(error);
            open(&Access { client: client.clone(), directory: None })
        }
        opened => opened,
    };
    let (had_record, registry) = match opened {
        Ok((had_record, registry)) => (had_record, Some(registry)),
        Err(Error::NoAcls) => (false, None),
        Err(Error::Denied(_)) if !is_board => {
            return Err(format!("{}. Only a management token finds a board that has not registered", missing()).into());
        }
        Err(error) => return Err(error.into()),
    };
    if let Some(error) = unrecorded {
        context.complain(&format!("Warning: the record of {name} is unchanged. {error}"));
    }
    if let Some(registry) = &registry {
        registry.warn_of_similar_token(context, name);
    }
    let emulator = access.directory.as_deref().map(|directory| Emulator::new(directory, name));
    let is_emulated = emulator.as_ref().is_some_and(Emulator::exists);
    let acls = registry.as_ref().map(|registry| &registry.acls);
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
