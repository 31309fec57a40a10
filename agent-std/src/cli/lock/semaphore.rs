//! A lock with several holders. Every contender has a key `<prefix>/<session>`. The holders are listed in
//! `<prefix>/.lock`, which is written only if it has not changed since it was read. Keys, flags and JSON are the same
//! as in Consul, so both programs count each other's holders.

use std::{collections::BTreeMap, time::Duration};

use agent_base::model::DirEntry;
use serde::{Deserialize, Serialize};

use super::{
    LockError,
    keys::{Patience, What, delete, read, write},
};
use crate::cli::{client::ClientError, http_agent::HttpAgent};

/// Flags of keys that belong to a semaphore.
const FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;

/// The value of `.lock`.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default, rename_all = "PascalCase")]
struct Table {
    limit: u64,
    /// The holders by session.
    holders: BTreeMap<String, bool>,
}

/// Finds the table among the keys of a semaphore, and returns its index and its content. Holders whose session has
/// ended are left out. The index is 0 if there is no table yet.
fn table(key: &str, found: &[DirEntry], limit: u64) -> Result<(u64, Table), LockError> {
    let Some(pair) = found.iter().find(|pair| pair.key == key) else {
        return Ok((0, Table { limit, ..Table::default() }));
    };
    if pair.flags != FLAGS {
        return Err(LockError::Conflict("semaphore"));
    }
    let mut table: Table = match pair.value.as_ref().filter(|value| !value.0.is_empty()) {
        Some(value) => serde_json::from_slice(&value.0).map_err(|error| LockError::Read(error.into()))?,
        None => Table { limit, ..Table::default() },
    };
    table.holders.retain(|holder, _| found.iter().any(|pair| pair.session == *holder));
    Ok((pair.modify_index, table))
}

fn text(table: &Table) -> String {
    serde_json::to_string(table).expect("a table of texts is JSON")
}

fn own_key(prefix: &str, session: &str) -> String {
    format!("{prefix}{session}")
}

/// Becomes one of at most `limit` holders. Returns false if `patience` has expired first.
///
/// # Errors
/// There is no answer, the semaphore has another limit, or the keys are used for something else.
pub(super) async fn acquire(
    remote: &HttpAgent,
    (prefix, key): (&str, &str),
    session: &str,
    limit: u64,
    patience: Patience,
) -> Result<bool, LockError> {
    let own = own_key(prefix, session);
    if !write(remote, &own, ("acquire", session), FLAGS, String::new()).await.map_err(LockError::Acquire)? {
        return Err(LockError::Contender);
    }
    let (mut index, mut first) = (0, true);
    loop {
        let Some(wait) = patience.left(&mut first) else { return Ok(false) };
        let (seen, found) = read(remote, What::Prefix(prefix), index, wait).await.map_err(LockError::Read)?;
        let (at, mut table) = table(key, &found, limit)?;
        if table.limit != limit {
            return Err(LockError::Limit { theirs: table.limit, ours: limit });
        }
        if table.holders.len() as u64 >= limit {
            index = seen;
            continue;
        }
        table.holders.insert(session.to_owned(), true);
        // If another contender was faster, this write fails, and we read the table again at once.
        if write(remote, key, ("cas", &at.to_string()), FLAGS, text(&table)).await.map_err(LockError::Acquire)? {
            return Ok(true);
        }
        index = 0;
    }
}

/// Returns whether the session is still a holder, and the index of this answer.
///
/// # Errors
/// There is no answer.
pub(super) async fn holds(
    remote: &HttpAgent,
    (prefix, key): (&str, &str),
    session: &str,
    index: u64,
    wait: Duration,
) -> Result<(u64, bool), ClientError> {
    let (index, found) = read(remote, What::Prefix(prefix), index, wait).await?;
    Ok((index, table(key, &found, 0).is_ok_and(|(_, table)| table.holders.contains_key(session))))
}

/// Removes the session from the holders.
///
/// # Errors
/// There is no answer, or the keys are used for something else.
pub(super) async fn release(remote: &HttpAgent, (prefix, key): (&str, &str), session: &str) -> Result<(), LockError> {
    loop {
        let (_, found) = read(remote, What::Prefix(prefix), 0, Duration::ZERO).await.map_err(LockError::Read)?;
        let (at, mut table) = table(key, &found, 0)?;
        if table.holders.remove(session).is_none()
            || write(remote, key, ("cas", &at.to_string()), FLAGS, text(&table)).await.map_err(LockError::Remove)?
        {
            break;
        }
    }
    let own = format!("/v1/kv/{}", agent_base::url::escape_path(&own_key(prefix, session)));
    remote.delete(&own, &[]).await.map_err(LockError::Remove)?;
    Ok(())
}

/// Deletes the table if there are no holders. Returns false if there are any.
///
/// # Errors
/// There is no answer, or the key is used for something else.
pub(super) async fn clean_up(remote: &HttpAgent, (prefix, key): (&str, &str)) -> Result<bool, LockError> {
    let (_, found) = read(remote, What::Prefix(prefix), 0, Duration::ZERO).await.map_err(LockError::Read)?;
    match table(key, &found, 0)? {
        (0, _) => Ok(true),
        (_, table) if !table.holders.is_empty() => Ok(false),
        (at, _) => delete(remote, key, at).await.map_err(LockError::Remove),
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::ByteString;

    use super::*;

    #[test]
    fn holders_whose_session_has_ended_do_not_count() {
        let pair = |key: &str, session: &str, value: &str| DirEntry {
            key: key.into(),
            session: session.into(),
            value: Some(ByteString(value.into())),
            flags: FLAGS,
            modify_index: 7,
            ..DirEntry::default()
        };
        // Consul 1.8.7 writes the table like this.
        let found = [pair("s/.lock", "", r#"{"Limit":2,"Holders":{"a":true,"b":true}}"#), pair("s/b", "b", "")];
        let (at, mut read) = table("s/.lock", &found, 2).unwrap();
        assert_eq!((at, read.limit, read.holders.len()), (7, 2, 1));
        read.holders.insert("a".into(), true);
        assert_eq!(text(&read), r#"{"Limit":2,"Holders":{"a":true,"b":true}}"#);
        assert_eq!(table("t/.lock", &found, 3).unwrap().0, 0);
        let foreign = DirEntry { flags: 0, ..pair("s/.lock", "", "x") };
        assert!(matches!(table("s/.lock", &[foreign], 2), Err(LockError::Conflict("semaphore"))));
    }
}
