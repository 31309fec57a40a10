//! What the leader writes to the catalog when a heartbeat arrives, and when none does.

use std::{net::IpAddr, sync::Arc};

use agent_base::{
    log_seldom,
    model::{CRITICAL, HealthCheck, PASSING, RegisterRequest, SERF_HEALTH, TxnCheckOp, TxnOp, WARNING},
    name_case::{fold, same},
};
use agent_health::{
    NodeKind,
    registration::{self, UNREGISTERED},
    remote::RemoteRecord,
};
use agent_rpc::{RpcError, acl::NOT_FOUND, authorizer::Authorizer};
use agent_store::state::{NodeEntry, State, command::Command};
use tokio::task::JoinSet;

use super::{
    deadlines::{self, Place, Sender},
    live_record,
    messages::{BATCH, Forwarded, Heartbeat, Receipt},
    record,
};
use crate::{
    board_writes::{node_id, site},
    channel::is_key,
    endpoint::permissions::{self, Change},
    leader::{LOG, serf_health},
    server::Server,
};

const ALIVE: &str = "Remote board alive";
const DUPLICATE: &str = "several boards use this name, so only one of them is monitored. Provision each board under \
                         a name of its own";
const REVOKED: &str = "its ACL token was deleted, has expired, or has lost the role lictor-board or node:write. \
                       `lictor device restore` repairs it, and `lictor device replace` makes a new one";

/// Handles heartbeats, and returns when their changes are committed. One that is refused does not affect the others.
pub(crate) async fn accept(server: &Server, heartbeats: &[Arc<Forwarded>]) -> Vec<Receipt> {
    let (mut receipts, mut writes) = (Vec::new(), JoinSet::new());
    for (at, forwarded) in heartbeats.iter().enumerate() {
        let (receipt, command) = decide(server, forwarded).unwrap_or_else(|error| {
            let (node, source) = (&forwarded.heartbeat.node, &forwarded.source);
            let (node, source) = (node.escape_debug().to_string(), source.escape_debug().to_string());
            log_seldom!(warn, "heartbeat refused: node={node:.128} from={source:.45} error=\"{error}\"");
            (Receipt { error: error.to_string(), ..Receipt::default() }, None)
        });
        receipts.push(receipt);
        if let Some(command) = command {
            let server = server.clone();
            writes.spawn(async move { (at, server.propose(command).await) });
        }
    }
    for (at, written) in writes.join_all().await {
        receipts[at].error = written.err().map(|error| error.to_string()).unwrap_or_default();
        receipts[at].check = live_index(&server.store().state(), &heartbeats[at].heartbeat.node).unwrap_or_default();
    }
    receipts
}

/// Returns the `ModifyIndex` of the check `serfHealth` of a live remote board.
pub(crate) fn live_index(state: &State, node: &str) -> Option<u64> {
    Some(live_record(state.node(node)?)?.0.modify_index)
}

/// Marks the boards as critical whose deadlines have passed. After an error, the next call tries again.
pub(super) async fn expire(server: &Server) {
    loop {
        let expired: Vec<_> = server.shared.with_deadlines(|all| all.expired().take(BATCH).collect());
        let mut writes = JoinSet::new();
        for (name, sender) in expired {
            let (command, server) = (failure(server, &name, sender.as_ref()), server.clone());
            writes.spawn(async move {
                if let Some(command) = command {
                    let outcome = server.propose(command).await;
                    if !outcome.is_ok_and(|outcome| outcome.txn.is_none_or(|reply| reply.errors.is_none())) {
                        return false;
                    }
                    log::info!(target: LOG, "remote board failed, marking health critical: node={name}");
                }
                server.shared.with_deadlines(|all| all.forget(&name));
                true
            });
        }
        if writes.is_empty() || writes.join_all().await.contains(&false) {
            return;
        }
    }
}

/// Renews a board's deadline, and returns the command that brings the catalog in step with its heartbeat.
fn decide(server: &Server, forwarded: &Forwarded) -> Result<(Receipt, Option<Command>), RpcError> {
    let (Forwarded { heartbeat, token, source, .. }, state) = (forwarded, server.store().state());
    let Heartbeat { node, id, address, interval, .. } = heartbeat;
    heartbeat.validate().map_err(RpcError::Endpoint)?;
    let source: IpAddr = source.parse().map_err(|_| RpcError::endpoint("the heartbeat has an invalid Source"))?;
    let place = address.parse().ok().map(|address| Place { address, source });
    let may = authorize(server, &state, token, node, id)?;
    if let Err(why) = require_own_node(&state, node, id) {
        server.shared.with_deadlines(|all| all.note_duplicate(&fold(node), *interval, place));
        return Err(RpcError::endpoint(why));
    }
    node_id::check(&state, node, id)?;
    let known = state.node(node);
    if heartbeat.leaving {
        let command = known.filter(|entry| record(entry).is_some()).map(|entry| node_id::leave(&entry.node));
        return Ok((Receipt::default(), command));
    }

    let (name, sender) = (fold(node), Sender { node_id: id.as_str().into(), token: token.as_str().into(), place });
    // A spare that has started before `device replace` freed the node was taken for a duplicate.
    if known.is_some_and(|entry| entry.node.id.is_empty()) {
        server.shared.with_deadlines(|all| all.end_duplicate(&name));
    }
    let heard = server.shared.with_deadlines(|all| all.heard(&name, *interval, heartbeat.boot, sender));
    let problem = if heard.is_duplicate {
        Some(
            heard
                .twins
                .map_or(DUPLICATE.to_owned(), |[one, other]| format!("{DUPLICATE}: one is {one}, another {other}")),
        )
    } else {
        server.shared.quotas.problem(node).or_else(|| registration::reported_problem(Some(&heartbeat.problem)))
    };
    let (status, output) = problem.as_deref().map_or((PASSING, ALIVE), |problem| (WARNING, problem));
    let required_site = site::required(&state, &*may);
    let is_in_place = known.is_some_and(|it| {
        it.node.address == *address
            && it.node.id.eq_ignore_ascii_case(id)
            && required_site.is_none_or(|site| it.site() == site)
    });
    let may_write = |is_only_source| server.shared.with_deadlines(|all| all.may_write(&name, is_only_source));
    let live = known.and_then(live_record);
    match &live {
        Some((check, stored)) if stored.interval == *interval => {
            let has_status = (check.status(), check.output()) == (status, output);
            let is_in_step = has_status && is_in_place && stored.version == heartbeat.version;
            // Duplicates would take turns for ever. Above the limit, a later heartbeat writes the change.
            if has_status && heard.is_duplicate || is_in_step && stored.source == source || !may_write(is_in_step) {
                return Ok((Receipt { sync: heard.needs_sync, check: check.modify_index, ..<_>::default() }, None));
            }
        }
        // The next leader needs the record and its interval, so this write cannot be left for later.
        _ if !may_write(false) => return Err(RpcError::endpoint("rate limit exceeded: the node changes too often")),
        _ => log::info!(target: LOG, "remote board connected, marking health alive: node={node} from={source}"),
    }
    let remote = RemoteRecord { interval: *interval, version: heartbeat.version.clone(), source };
    let unregistered = || Some([(UNREGISTERED.to_owned(), "true".to_owned())].into());
    let mut node_meta = known.map_or_else(unregistered, |it| it.node.meta.clone());
    if let Some(required) = required_site {
        site::set(&mut node_meta, required);
    }
    let request = RegisterRequest {
        datacenter: server.datacenter().to_owned(),
        id: id.clone(),
        node: node.clone(),
        address: address.clone(),
        tagged_addresses: known.and_then(|it| it.node.tagged_addresses.clone()),
        node_meta,
        check: Some(remote.add_to(serf_health(node, status, output))),
        skip_node_update: is_in_place,
        ..RegisterRequest::default()
    };
    let sync = heard.needs_sync || live.is_none() || !is_in_place;
    Ok((Receipt { sync, ..Receipt::default() }, Some(Command::Register(Box::new(request)))))
}

/// Returns the rights of the token, if it may send heartbeats for this node.
fn authorize(
    server: &Server,
    state: &State,
    token: &str,
    node: &str,
    id: &str,
) -> Result<Arc<dyn Authorizer>, RpcError> {
    if !is_key(state, token) {
        return Err(RpcError::endpoint(NOT_FOUND));
    }
    let may = server.shared.config.tokens.authorizer(token)?;
    let is_allowed = permissions::allows(&*may, state, node, Change::SetNode { id });
    if is_allowed { Ok(may) } else { Err(RpcError::endpoint("Permission denied")) }
}

/// Whatever its token may write, a board only gets its own node, or the name or ID of a board that has failed.
fn require_own_node(state: &State, node: &str, id: &str) -> Result<(), &'static str> {
    let has_failed = |entry: &NodeEntry| entry.checks.get(SERF_HEALTH).is_some_and(|check| check.status() == CRITICAL);
    let is_same = |entry: &NodeEntry| same(&entry.node.node, node) && entry.node.id.eq_ignore_ascii_case(id);
    let is_foreign = |entry: &NodeEntry| !(is_board(entry) && (is_same(entry) || has_failed(entry)));
    if state.node(node).is_some_and(is_foreign) {
        return Err("another node has this name: remove it, or rename the board");
    }
    if state.node_by_id(id).is_some_and(is_foreign) {
        return Err("another node has this node ID: remove it first");
    }
    Ok(())
}

fn is_board(entry: &NodeEntry) -> bool {
    match NodeKind::of(&entry.into()) {
        // Its last registration may have crossed the removal of its node.
        NodeKind::External => NodeKind::is_from_agent(&entry.into()),
        kind => kind == NodeKind::Board,
    }
}

/// Returns the command that marks an expired board as critical. `None`: it is gone, or is a gossip member by now.
fn failure(server: &Server, name: &str, sender: Option<&Sender>) -> Option<Command> {
    let state = server.store().state();
    let entry = state.node(name)?;
    let (node, id) = (&entry.node.node, &entry.node.id);
    let check = if let Some((check, remote)) = live_record(entry) {
        let output = match sender {
            Some(sender) if authorize(server, &state, &sender.token, node, id).is_err() => REVOKED.to_owned(),
            _ => format!("no heartbeat for {} s", deadlines::timeout(remote.interval).as_secs()),
        };
        HealthCheck { status: CRITICAL.into(), output, ..check.to_model() }
    } else if !entry.checks.contains(SERF_HEALTH) && sender?.node_id.eq_ignore_ascii_case(id) {
        // Its last registration has crossed the removal of its node. Without this check, it would pass for ever.
        serf_health(node, CRITICAL, "no heartbeat")
    } else {
        return None;
    };
    // Unlike a registration, this neither brings back a node that was just removed, nor overwrites a newer check.
    Some(Command::Txn(vec![TxnOp { check: Some(TxnCheckOp { verb: "cas".into(), check }), ..TxnOp::default() }]))
}
