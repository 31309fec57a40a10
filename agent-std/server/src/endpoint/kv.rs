//! The RPC service `KVS`.

use agent_rpc::{authorizer::ALERTS_KEY, exchange::MAX_REPLY};
use agent_store::state::Store;

use super::*;

/// 512 MiB: the limit of the entries in one answer, as JSON. Other agents do not take longer replies either.
const MAX_TREE: usize = MAX_REPLY;
/// The prefix of all keys that Lictor writes for itself.
const OWN_KEYS: &str = "lictor/";
/// What an entry takes as JSON besides its key and its value.
const NAMES: usize = 230;

/// Estimates the length of an entry as JSON, in bytes.
pub(super) fn size(entry: &DirEntry) -> usize {
    // The value is in base64.
    entry.key.len() + entry.value.as_ref().map_or(0, |value| value.0.len() / 3 * 4) + NAMES
}

/// The operations of `KVS.Apply`.
const OPS: [&str; 7] = ["set", "delete", "delete-cas", "delete-tree", "cas", "lock", "unlock"];

pub(super) async fn apply(call: Call<'_>) -> CallResult {
    let args: &KvsRequest = &*call.value()?;
    let local = || async move {
        check(args, &*call.shared.authorizer(&args.token)?, &call.shared.config.store)?;
        // If another session holds the lock, do not propose the command. The log may already contain the end of that
        // session, and the command would then lock the key in spite of the lock delay.
        let wanted = &args.dir_ent;
        if args.op == "lock" && call.shared.lock(&wanted.key, &wanted.session).await? != Lock::Free {
            return Ok(Reply::new(false));
        }
        let mut request = args.clone();
        request.dir_ent.modify_accessor_id = writer(&call, &args.token);
        Ok(Reply::new(call.shared.propose(Command::Kvs(request)).await?.done))
    };
    call.shared.answer(&args.datacenter, Freshness::Default, call.method, call.args, local).await
}

/// Returns who writes a key with this token. It is nobody while ACLs are off.
pub(super) fn writer(call: &Call<'_>, token: &str) -> AccessorId {
    call.shared.config.tokens.accessor(token).map_or_else(AccessorId::default, |accessor| AccessorId::parse(&accessor))
}

fn check(args: &KvsRequest, may: &dyn Authorizer, store: &Store) -> Result<(), CallError> {
    let KvsRequest { op, dir_ent: DirEntry { key, .. }, .. } = args;
    if key.is_empty() && op != "delete-tree" {
        return Err(CallError::refused("Must provide key"));
    }
    if !OPS.contains(&op.as_str()) {
        return Err(CallError::refused(format!("Invalid KVS operation '{op}'")));
    }
    if !op.starts_with("delete") {
        validate::key(key).map_err(CallError::refused)?;
    }
    if op != "delete-tree" {
        return Ok(may.require(Access::Write, Resource::Key(key))?);
    }
    may.require(Access::Write, Resource::KeyPrefix(key))?;
    protected_key(may, &store.state(), key).map_or(Ok(()), |why| Err(CallError::refused(why)))
}

/// Returns why a token that may write all keys below `prefix` may still not delete them: one of them is Lictor's own.
///
/// A delete of all of [`OWN_KEYS`] needs `operator:write`, because it revokes sleeping devices and ends OTA updates. Below
/// that prefix, each key needs the same permission as if it was deleted alone.
pub(super) fn protected_key(may: &dyn Authorizer, state: &State, prefix: &str) -> Option<String> {
    let has = |keys: &str| keys.starts_with(prefix) && state.keys_below(keys).next().is_some();
    let (keys, needs) = if has(OWN_KEYS) && !may.allows(Access::Write, Resource::Operator) {
        (OWN_KEYS, "operator:write")
    } else if has(ALERTS_KEY) && !may.allows(Access::Write, Resource::Key(ALERTS_KEY)) {
        (ALERTS_KEY, "operator:write, and read access to all nodes and services")
    } else {
        return None;
    };
    Some(format!("Permission denied: this would also delete Lictor's own {keys}, which needs {needs}"))
}

pub(super) async fn get(call: Call<'_>) -> CallResult {
    let interests = |args: &KeyRequest| vec![topic(Topic::Key(args.key.as_str().into()))];
    call.read(interests, |context, args| {
        context.may.require(Access::Read, Resource::Key(&args.key))?;
        let (index, entry) = context.state.kv(&args.key);
        Ok((index, DirEntriesReply { entries: entry.map(|entry| vec![Arc::clone(entry)]), ..<_>::default() }))
    })
    .await
}

/// Checks the right to list keys, which is only needed if `enable_key_list_policy` is set.
fn may_list(context: &ReadContext<'_>, prefix: &str) -> Result<(), CallError> {
    let is_asked_for = context.shared.config.acls.as_ref().is_some_and(|acls| acls.settings.key_list_policy);
    let refused = is_asked_for && !context.may.allows_list(prefix);
    if refused { Err(CallError::refused("Permission denied")) } else { Ok(()) }
}

pub(super) async fn list(call: Call<'_>) -> CallResult {
    let interests = |args: &KeyRequest| vec![Interest::Prefix(args.key.as_str().into())];
    call.read(interests, |context, args| {
        may_list(context, &args.key)?;
        let (index, entries) = context.state.kv_tree(&args.key);
        if entries.iter().map(|entry| size(entry)).sum::<usize>() > MAX_TREE {
            let readable = entries.iter().filter(|entry| context.may.reads(Resource::Key(&entry.key)));
            if readable.map(|entry| size(entry)).sum::<usize>() > MAX_TREE {
                let text =
                    format!("the keys below {:?} have more than {} MiB: read smaller parts", args.key, MAX_TREE >> 20);
                return Err(CallError::refused(text));
            }
        }
        let entries: Vec<Arc<DirEntry>> = entries.into_iter().cloned().collect();
        let entries = Some(entries).filter(|entries| !entries.is_empty());
        Ok((index, DirEntriesReply { entries, ..<_>::default() }))
    })
    .await
}

pub(super) async fn list_keys(call: Call<'_>) -> CallResult {
    let interests = |args: &KeyListRequest| vec![Interest::Prefix(args.prefix.as_str().into())];
    call.read(interests, |context, args| {
        may_list(context, &args.prefix)?;
        let (index, mut entries) = context.state.kv_tree(&args.prefix);
        // A folder is listed if one of its keys can be read, whatever its own name allows.
        let meta = acl_filter::retain(&mut entries, |entry| context.may.reads(Resource::Key(&entry.key)));
        let mut keys: Vec<&str> =
            entries.into_iter().map(|entry| cut(&entry.key, &args.prefix, &args.separator)).collect();
        keys.dedup();
        let keys = keys.into_iter().map(Into::into).collect();
        Ok((index, KeysReply { keys: Some(keys), meta }))
    })
    .await
}

/// Returns `key` up to and including the first separator after the prefix.
fn cut<'a>(key: &'a str, prefix: &str, separator: &str) -> &'a str {
    if separator.is_empty() {
        return key;
    }
    match key[prefix.len()..].find(separator) {
        Some(at) => &key[..prefix.len() + at + separator.len()],
        None => key,
    }
}

#[cfg(test)]
mod tests {
    use super::cut;

    #[test]
    fn keys_are_cut_after_the_separator() {
        assert_eq!(cut("a/b/c", "a/", "/"), "a/b/");
        assert_eq!(cut("a/b", "a/", "/"), "a/b");
        assert_eq!(cut("a/b/c", "", "/"), "a/");
        assert_eq!(cut("a--b", "a", "--"), "a--");
        assert_eq!(cut("a/b", "", ""), "a/b");
    }
}
