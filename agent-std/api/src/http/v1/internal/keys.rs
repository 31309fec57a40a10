//! `/v1/internal/ui/list/keys`: one folder of the key-value store, or the results of a search in it.

use std::collections::{BTreeMap, HashMap, HashSet};

use agent_base::model::{
    DirEntry, GoTime, KeyListRequest, KeysReply, TxnKvOp, TxnOp, TxnReadReply, TxnReadRequest, is_zero,
};
use agent_health::{Field, Search, Searched};
use serde::Serialize;

use super::{Api, ApiRequest, HttpError, MOST_ROWS, ROWS, Result, number, options_at_once, shown};

/// Number of keys that are read at once. This is Consul's limit for transactions.
const AT_ONCE: usize = 64;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Page<'a> {
    /// Number of all keys below the prefix, at any depth.
    total: usize,
    /// Number of folders and keys in the whole result. The rows are a part of it.
    matched: usize,
    rows: Vec<Row<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row<'a> {
    /// The full key. The key of a folder ends with a slash.
    key: &'a str,
    /// Number of keys below a folder.
    keys: usize,
    /// `None` for folders, and for keys that the token may list but not read.
    #[serde(flatten)]
    entry: Option<Entry>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    /// Size of the value, in bytes.
    size: usize,
    flags: u64,
    /// The session that holds the lock. Empty if there is none.
    session: String,
    modify_index: u64,
    /// When it was last written, if the servers store that.
    #[serde(skip_serializing_if = "is_zero")]
    modify_time: GoTime,
}

/// The name of a key below a folder.
struct Name<'a>(&'a str);

impl Searched for Name<'_> {
    fn any(&self, field: &Field, test: &mut dyn FnMut(&str) -> bool) -> bool {
        *field == Field::Any && test(self.0)
    }
}

pub(super) async fn keys(api: &Api, ask: &ApiRequest) -> Result {
    let prefix = ask.params.first("prefix");
    let wanted = ask.params.first("q");
    let search = Search::parse(wanted).map_err(HttpError::bad)?;
    let offset = usize::try_from(number(ask, "offset", 0)?).unwrap_or(usize::MAX);
    let limit = number(ask, "limit", ROWS)?.clamp(1, MOST_ROWS) as usize;
    let request =
        KeyListRequest { datacenter: api.datacenter(ask), prefix: prefix.to_owned(), ..KeyListRequest::default() };
    let reply: KeysReply =
        api.read(ask, "KVS.ListKeys", |options| KeyListRequest { options, ..request.clone() }).await?;
    let keys = reply.keys.unwrap_or_default();
    // The folder itself may be a key, because this is how Consul's web UI creates folders.
    let below = || keys.iter().filter(|key| key.strip_prefix(prefix).is_some_and(|rest| !rest.is_empty()));
    let all: Vec<(&str, usize)> = if wanted.trim().is_empty() {
        // Group the keys by the next part of their path, and count the keys in each folder.
        let mut parts: BTreeMap<&str, usize> = BTreeMap::new();
        for key in below() {
            let end = key[prefix.len()..].find('/').map_or(key.len(), |at| prefix.len() + at + 1);
            *parts.entry(&key[..end]).or_default() += usize::from(key.len() > end);
        }
        let (folders, single): (Vec<_>, Vec<_>) = parts.into_iter().partition(|(key, _)| key.ends_with('/'));
        folders.into_iter().chain(single).collect()
    } else {
        let mut found: Vec<_> = below().filter(|key| search.matches(&Name(&key[prefix.len()..]))).collect();
        found.sort_by_key(|key| search.distance(&key[prefix.len()..]));
        found.into_iter().map(|key| (key.as_str(), 0)).collect()
    };
    let shown_rows: Vec<_> = all.iter().skip(offset).take(limit).copied().collect();
    let mut entries = read(api, ask, shown_rows.iter().map(|(key, _)| *key).filter(|key| !key.ends_with('/'))).await?;
    let rows = shown_rows.into_iter().map(|(key, keys)| Row { key, keys, entry: entries.remove(key) }).collect();
    Ok(shown(ask, &Page { total: below().count(), matched: all.len(), rows }, &reply.meta))
}

/// Returns what is known about keys besides their values. Keys that cannot be read are left out.
async fn read(
    api: &Api,
    ask: &ApiRequest,
    keys: impl Iterator<Item = &str>,
) -> std::result::Result<HashMap<String, Entry>, HttpError> {
    let options = options_at_once(api, ask)?;
    let get = |key: &str| TxnOp {
        kv: Some(TxnKvOp { verb: "get".into(), dir_ent: DirEntry { key: key.into(), ..DirEntry::default() } }),
        ..TxnOp::default()
    };
    let mut ops: Vec<TxnOp> = keys.map(get).collect();
    let mut entries = HashMap::new();
    while !ops.is_empty() {
        let mut some = ops.split_off(ops.len().saturating_sub(AT_ONCE));
        let request =
            TxnReadRequest { datacenter: api.datacenter(ask), ops: Some(some.clone()), options: options.clone() };
        let reply: TxnReadReply = api.rpc.call("Txn.Read", &request).await?;
        let found = reply.results.unwrap_or_default().into_iter().filter_map(|result| result.kv);
        entries.extend(found.map(|entry| {
            let size = entry.value.as_ref().map_or(0, |value| value.0.len());
            let (flags, session, modify_index) = (entry.flags, entry.session.clone(), entry.modify_index);
            (entry.key.clone(), Entry { size, flags, session, modify_index, modify_time: entry.modify_time })
        }));
        // If one key was deleted or may not be read, the whole transaction fails. So read the others again.
        let failed: HashSet<i64> = reply.errors.iter().flatten().map(|error| error.op_index).collect();
        let (asked, mut at) = (some.len(), 0..);
        some.retain(|_| at.next().is_none_or(|at| !failed.contains(&at)));
        if some.len() < asked {
            ops.extend(some);
        }
    }
    Ok(entries)
}
