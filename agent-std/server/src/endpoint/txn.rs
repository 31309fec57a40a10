//! The RPC service `Txn`.

use super::{
    acl_filter::{AclFilter as _, Watched},
    kv::{protected_key, size, writer},
    permissions::{Change, allows},
    *,
};
use crate::{
    board_writes::is_board_token,
    watched::writes::{self, NewMeta, Write, is_their_check},
};

/// 128 MiB: the limit for what a transaction reads, as JSON. Each of its operations can read all keys.
const MAX_READ: usize = 128 << 20;
/// 16 MiB: the same limit for a transaction that also writes. It runs on every server, in the thread that also keeps up
/// the leadership.
const MAX_READ_WITH_WRITES: usize = 16 << 20;

/// How many trees of a transaction that writes may contain the same key. Its results are only filtered when all servers
/// have carried it out, so its size must not depend on how often it names the same keys.
const MAX_TREES_OF_KEY: usize = 4;

/// Verbs that change nothing.
const READS: [&str; 6] = ["get", "get-or-empty", "get-tree", "check-index", "check-session", "check-not-exists"];

pub(super) async fn apply(call: Call<'_>) -> CallResult {
    let args: &TxnRequest = &call.decode()?;
    let local = || async move {
        let ops = args.ops.clone().unwrap_or_default();
        call.shared.config.store.give_way(&trees(&ops)).await;
        let may = &*call.shared.authorizer(&args.token)?;
        let mut errors = check(may, &ops, &call.shared.config.store.state(), MAX_READ_WITH_WRITES);
        errors.extend(repeated_tree(&ops));
        if is_board_token(&call.shared.config.store.state(), &args.token, may) {
            // Boards send no transactions, and these would get around their limits.
            let write = ops.iter().position(changes_catalog);
            errors.extend(write.map(|n| {
                error(n, "Permission denied: a board's token cannot change the catalog in a transaction".into())
            }));
        }
        for (n, op) in ops.iter().enumerate().filter(|(_, op)| changes_catalog(op)) {
            if let Some(Err(why)) = as_write(op).map(|write| write.validate(call.shared, may)) {
                errors.push(error(n, why));
            }
        }
        for (n, op) in ops.iter().enumerate().filter(|(_, op)| verb(op) == "lock") {
            let (key, session) = op.kv.as_ref().map_or(("", ""), |op| (&op.dir_ent.key, &op.dir_ent.session));
            // Only a lock delay is an error here. If another session holds the lock, an earlier operation of the
            // transaction may release it.
            if call.shared.lock(key, session).await? == Lock::Delayed {
                errors.push(error(n, format!("failed to lock key {key:?} due to lock delay")));
            }
        }
        if !errors.is_empty() {
            return Ok(Reply::new(TxnReply { results: None, errors: Some(errors) }));
        }
        if ops.iter().any(|op| verb(op) == "get-or-empty") {
            // An older server would refuse the whole transaction, while the others carry it out.
            call.require_feature(Feature::GET_OR_EMPTY)?;
        }
        let writer = writer(&call, &args.token);
        let ops = ops.into_iter().map(|op| completed(op, &call, writer)).collect();
        let outcome = call.shared.propose(Command::Txn(ops)).await?;
        let mut done = outcome.txn.unwrap_or_default();
        done.remove_unreadable(may);
        Ok(Reply::new(done))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

pub(super) async fn read(call: Call<'_>) -> CallResult {
    let args: &TxnReadRequest = &call.decode()?;
    let freshness = call.shared.freshness(&args.options);
    let local = || async move {
        call.shared.may_read(freshness).await?;
        let ops = args.ops.clone().unwrap_or_default();
        call.shared.config.store.give_way(&trees(&ops)).await;
        let may = call.shared.authorizer(&args.options.token)?;
        let mut errors = check(&*may, &ops, &call.shared.config.store.state(), MAX_READ);
        let watched = Watched::new(may);
        let may: &dyn Authorizer = &watched;
        let writes = ops.iter().enumerate().filter(|(_, op)| !READS.contains(&verb(op)));
        errors.extend(writes.map(|(n, op)| error(n, format!("{:?} is not a read operation", verb(op)))));
        let mut done = if errors.is_empty() {
            call.shared.config.store.txn_read(ops, |entry| may.reads(Resource::Key(&entry.key)))
        } else {
            TxnReply { results: None, errors: Some(errors) }
        };
        done.remove_unreadable(may);
        let TxnReply { results, errors } = done;
        let meta = call.meta_of(0, &args.options, watched.has_refused());
        Ok(Reply::new(TxnReadReply { results, errors, meta }))
    };
    call.shared.answer(&args.datacenter, freshness, call.method, call.args, local).await
}

/// The trees that a transaction reads.
fn trees(ops: &[TxnOp]) -> Vec<Interest> {
    let reads = ops.iter().filter(|op| verb(op) == "get-tree").filter_map(|op| op.kv.as_ref());
    reads.map(|op| Interest::Prefix(op.dir_ent.key.as_str().into())).collect()
}

fn error(index: usize, what: String) -> TxnError {
    TxnError { op_index: index as i64, what }
}

fn verb(op: &TxnOp) -> &str {
    match op {
        TxnOp { kv: Some(op), .. } => &op.verb,
        TxnOp { node: Some(op), .. } => &op.verb,
        TxnOp { service: Some(op), .. } => &op.verb,
        TxnOp { check: Some(op), .. } => &op.verb,
        _ => "",
    }
}

fn changes_catalog(op: &TxnOp) -> bool {
    op.kv.is_none() && !READS.contains(&verb(op))
}

/// Returns a change of the catalog as the rules for watched hosts see it.
fn as_write(op: &TxnOp) -> Option<Write<'_>> {
    let sets = matches!(verb(op), "set" | "cas");
    let on = |node| Write { node, meta: NewMeta::Same, check: None };
    Some(match op {
        TxnOp { node: Some(op), .. } if sets => {
            Write { meta: NewMeta::Set(op.node.meta.as_ref()), ..on(&op.node.node) }
        }
        TxnOp { node: Some(op), .. } => on(&op.node.node),
        TxnOp { service: Some(op), .. } => on(&op.node),
        TxnOp { check: Some(op), .. } if sets && is_their_check(&op.check) => {
            Write { check: Some(&op.check), ..on(&op.check.node) }
        }
        TxnOp { check: Some(op), .. } => on(&op.check.node),
        _ => return None,
    })
}

/// Fills in the fields that the server sets.
fn completed(mut op: TxnOp, call: &Call<'_>, writer: AccessorId) -> TxnOp {
    if let Some(op) = &mut op.kv {
        op.dir_ent.modify_accessor_id = writer;
    }
    if let Some(TxnNodeOp { node, .. }) = &mut op.node
        && node.datacenter.is_empty()
    {
        node.datacenter.clone_from(&call.shared.config.datacenter);
    }
    if let Some(TxnCheckOp { check, .. }) = &mut op.check
        && check.check_id.is_empty()
    {
        check.check_id.clone_from(&check.name);
    }
    if let Some(TxnCheckOp { check, .. }) = &mut op.check
        && is_their_check(check)
    {
        writes::complete(&call.shared.config.store.state(), &check.node.clone(), check);
    }
    op
}

/// Returns errors for operations that must not reach the log: the token lacks a right, a name is missing, or a value is
/// not acceptable. Nor may a transaction that reads more than `most` bytes.
fn check(may: &dyn Authorizer, ops: &[TxnOp], state: &State, most: usize) -> Vec<TxnError> {
    let mut errors = Vec::new();
    let mut read = 0;
    for (n, op) in ops.iter().enumerate() {
        // The results of these reads are filtered instead.
        let is_shown = matches!(verb(op), "get" | "get-or-empty" | "get-tree");
        let access = if READS.contains(&verb(op)) { Access::Read } else { Access::Write };
        let sets = matches!(verb(op), "set" | "cas" | "lock" | "unlock");
        let (is_allowed, missing) = match op {
            TxnOp { kv: Some(op), .. } => {
                let tree = op.verb.ends_with("-tree");
                let key = op.dir_ent.key.as_str();
                let resource = if tree { Resource::KeyPrefix(key) } else { Resource::Key(key) };
                (may.allows(access, resource), (key.is_empty() && !tree).then_some("Must provide key"))
            }
            TxnOp { node: Some(TxnNodeOp { node, .. }), .. } => {
                let change = if sets { Change::SetNode { id: &node.id } } else { Change::RemoveNode };
                (allows(may, state, &node.node, change), (node.node.is_empty() && sets).then_some("Must provide node"))
            }
            TxnOp { service: Some(TxnServiceOp { node, service, .. }), .. } => {
                let name = service.service.as_str();
                let id = if service.id.is_empty() { name } else { &service.id };
                let change = if sets { Change::SetService(service) } else { Change::RemoveService { id, name } };
                let missing = (name.is_empty() && sets).then_some("Must provide service name with ID");
                (allows(may, state, node, change), missing)
            }
            TxnOp { check: Some(TxnCheckOp { check, .. }), .. } => {
                let id = if check.check_id.is_empty() { &check.name } else { &check.check_id };
                // An earlier operation of the transaction may register the service. Only a service ID makes it the check
                // of a service, whatever name the operation gives.
                let service = if check.service_id.is_empty() { "" } else { &check.service_name };
                let change =
                    if sets { Change::SetCheck { check, service } } else { Change::RemoveCheck { id, service } };
                let missing = (id.is_empty() && sets).then_some("Must provide a check ID or name");
                (allows(may, state, &check.node, change), missing)
            }
            _ => continue,
        };
        read += size_of_read(may, op, state, most.saturating_sub(read));
        if read > most {
            let text = format!("the transaction would return more than {} MiB: read smaller parts", most >> 20);
            errors.push(error(n, text));
            return errors;
        }
        if let Some(missing) = missing {
            errors.push(error(n, missing.into()));
        } else if let Err(why) = if sets { validate::operation(op) } else { Ok(()) } {
            errors.push(error(n, why));
        } else if !is_shown && !is_allowed {
            errors.push(error(n, "Permission denied".into()));
        } else if let (Some(TxnKvOp { dir_ent, .. }), "delete-tree") = (&op.kv, verb(op)) {
            errors.extend(protected_key(may, state, &dir_ent.key).map(|why| error(n, why)));
        }
    }
    errors
}

/// Returns an error if the operations read some keys again and again. This only depends on the request. If it depended
/// on the data, callers could find out about keys that they may not read.
fn repeated_tree(ops: &[TxnOp]) -> Option<TxnError> {
    let tree = |op: &TxnOp| op.kv.as_ref().filter(|op| op.verb == "get-tree").map(|op| op.dir_ent.key.clone());
    let trees: Vec<_> = ops.iter().enumerate().filter_map(|(n, op)| Some((n, tree(op)?))).collect();
    let around = |tree: &str| trees.iter().filter(|(_, other)| tree.starts_with(other.as_str())).count();
    let (n, tree) = trees.iter().find(|(_, tree)| around(tree) > MAX_TREES_OF_KEY)?;
    let text = format!("more than {MAX_TREES_OF_KEY} operations read the keys below {tree:?}: read them once");
    Some(error(*n, text))
}

/// Estimates how many bytes of JSON an operation reads from the keys that its caller may read. Stops as soon as there
/// are more than `most`.
fn size_of_read(may: &dyn Authorizer, op: &TxnOp, state: &State, most: usize) -> usize {
    let (Some(TxnKvOp { dir_ent, .. }), "get" | "get-or-empty" | "get-tree") = (&op.kv, verb(op)) else { return 0 };
    let is_readable = |entry: &&Arc<DirEntry>| may.reads(Resource::Key(&entry.key));
    if verb(op) != "get-tree" {
        return state.kv(&dir_ent.key).1.filter(is_readable).map_or(0, |entry| size(entry));
    }
    let mut total = 0;
    for entry in state.keys_below(&dir_ent.key).filter(is_readable) {
        total += size(entry);
        if total > most {
            break;
        }
    }
    total
}
