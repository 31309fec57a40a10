//! `device remove`: removes a board with its token, or a sleeping or MQTT device.

use std::path::{Path, PathBuf};

use agent_base::text::one_line;
use agent_devices::{BROKER, KEYS, is_name};
use agent_health::{NodeKind, removal::Removal};
use clap::ArgMatches;
use serde_json::{Value, json};

use super::setup;
use crate::cli::{
    CommandKind, Spec,
    client::{Client, ClientError, text},
    context::{Context, Outcome, single},
    device::{
        cluster::{
            board_acls,
            nodes::{Nodes, carry_out},
        },
        revoked,
        sleeping::records,
    },
    flags,
    own_server::server::Server,
};

pub(crate) const SPEC: Spec = Spec {
    path: "device remove",
    synopsis: "Removes a board or a device",
    usage: "[options] NAME",
    about: "For a board: deletes its node, and the token and policy that {cmd} device provision -cluster has created. \
            That disconnects a remote board, and ends an emulated board of {cmd} device setup. Switch any other board off first: it still has the gossip key, so it \
            stays a member while it runs, and this command warns. If it was lost, block it in the network \
            before you rotate the gossip key.\n\n\
            For a sleeping device: deletes its node and the record that {cmd} device add wrote. This revokes its \
            key.\n\n\
            For an MQTT device: deletes its node. While its retained announcement is on the broker, the device \
            returns when its status changes or a gateway reconnects. To delete an announcement, publish an empty \
            retained message to its topic.\n\n\
            $ {cmd} device remove -cluster=cluster oven\n\
            $ {cmd} device remove kitchen",
    kind: CommandKind::Leaf {
        flags: |command| {
            flags::http_and_server(command).arg(flags::text("cluster", "directory", {
                "Use the management token in this directory from `cluster create`."
            }))
        },
        run,
    },
    ours: true,
};

fn run(context: &mut Context<'_>, matches: &ArgMatches) -> Outcome {
    let name = single(&flags::values(matches, "args"), "Missing NAME argument")?;
    let client = Client::for_cluster(context, matches)?;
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
        if !board_acls::read(&client).is_ok_and(|acls| !acls.tokens_of(&name).is_empty()) {
            return Ok(());
        }
    }
    let mut nodes = Nodes::read(&client)?;
    // The member list is that of the agent's own datacenter.
    if let Some(datacenter) = flags::value(matches, "datacenter").filter(|name| !name.is_empty()) {
        nodes.members.retain(|member| member.tag("dc").eq_ignore_ascii_case(datacenter));
    }
    let cluster = cluster_with_files(context, matches);
    remove_board(context, &client, &nodes, &name, cluster.as_deref())
}

/// Returns the directory in which `device setup` keeps the files of the boards that this command can remove.
fn cluster_with_files(context: &Context<'_>, matches: &ArgMatches) -> Option<PathBuf> {
    if flags::is_given(matches, "datacenter") {
        return None;
    }
    flags::cluster(context, matches).ok()?.or_else(|| Some(Server::in_use(context, matches).ok()??.home.cluster()))
}

fn remove_board(
    context: &mut Context<'_>,
    client: &Client,
    nodes: &Nodes,
    name: &str,
    cluster: Option<&Path>,
) -> Outcome {
    let registered = nodes.registered_kind(client, name)?;
    let is_board = nodes.kind(name, registered) == Some(NodeKind::Board);
    let missing = || format!("There is no device {name}");
    let acls = match board_acls::read(client) {
        Ok(acls) => Some(acls),
        Err(ClientError::Status { status: 401, .. }) => None,
        Err(ClientError::Status { status: 403, .. }) if !is_board => {
            return Err(format!("{}. Only a management token finds a board that has not registered", missing()).into());
        }
        Err(error) => return Err(board_acls::unreadable(&error, context.product.command()).into()),
    };
    let Removal { tokens, node, policy, outcome } =
        Removal::new(nodes.found(name), is_board, registered, acls.as_ref()).ok_or_else(missing)?;
    let is_emulated = cluster.map_or(Ok(false), |cluster| setup::switch_off(cluster, name))?;
    if let Some(acls) = &acls {
        for token in board_acls::read_tokens(acls, client, name).map_err(|why| format!("Error: {why}"))? {
            revoked::record(context, client, cluster, name, text(&token, "SecretID"));
        }
    }
    carry_out(client, tokens.iter().chain(&node))?;
    cluster.map_or(Ok(()), |cluster| setup::forget(cluster, name))?;
    carry_out(client, &policy)?;
    context
        .say(&format!("Removed board: {name}{}", if outcome.token_deleted { ", and deleted its token" } else { "" }));
    if outcome.token_not_found {
        context.complain(&format!(
            "Warning: no token of {name} was found. If it has one that `device provision -cluster` did not create, delete \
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
