//! The requests for keys that locks use.

use std::{mem, time::Duration};

use agent_base::{model::DirEntry, url::escape_path};

use crate::cli::{
    client::ClientError,
    http_agent::{HttpAgent, index_of, succeeded},
};

/// Maximum time of a single blocking read, as in Consul.
const MAX_READ_WAIT: Duration = Duration::from_secs(15);

/// The keys to read.
#[derive(Clone, Copy)]
pub(super) enum What<'a> {
    /// A single key.
    Key(&'a str),
    /// All keys with this prefix.
    Prefix(&'a str),
}

/// Until when to wait for a lock. `None` means that there is no limit.
#[derive(Clone, Copy)]
pub(super) struct Patience(pub Option<tokio::time::Instant>);

impl Patience {
    /// Returns how long the next read may wait, or `None` if the limit has passed. The first read always takes place.
    pub fn left(self, is_first: &mut bool) -> Option<Duration> {
        let at_least = mem::take(is_first).then_some(Duration::ZERO);
        let Some(end) = self.0 else { return Some(MAX_READ_WAIT) };
        end.checked_duration_since(tokio::time::Instant::now()).map(|left| left.min(MAX_READ_WAIT)).or(at_least)
    }
}

/// Returns keys when their index is higher than `index`, or after `wait`.
///
/// # Errors
/// There is no answer, or its status is neither 200 nor 404.
pub(super) async fn read(
    remote: &HttpAgent,
    what: What<'_>,
    index: u64,
    wait: Duration,
) -> Result<(u64, Vec<DirEntry>), ClientError> {
    // If the wait is 0, servers use their default, which is several minutes.
    let (index, wait) = (index.to_string(), format!("{}ms", wait.as_millis().max(1)));
    // A lock needs the latest state, which only the leader can guarantee.
    let mut query = vec![("consistent", ""), ("index", index.as_str()), ("wait", wait.as_str())];
    let path = match what {
        What::Key(key) => escape_path(key),
        What::Prefix(prefix) => {
            query.push(("recurse", ""));
            escape_path(prefix)
        }
    };
    let answer = remote.get(&format!("/v1/kv/{path}"), &query).await?;
    let index = index_of(&answer);
    if answer.status().as_u16() == 404 {
        return Ok((index, Vec::new()));
    }
    Ok((index, serde_json::from_slice(&succeeded(answer)?)?))
}

/// Writes a key if a condition is true: `cas`, `acquire` or `release`. Returns false if it is not.
///
/// # Errors
/// There is no answer, or its status is not 200.
pub(super) async fn write(
    remote: &HttpAgent,
    key: &str,
    condition: (&str, &str),
    flags: u64,
    value: String,
) -> Result<bool, ClientError> {
    let flags = flags.to_string();
    let path = format!("/v1/kv/{}", escape_path(key));
    let answer = remote.put(&path, &[condition, ("flags", &flags)], value).await?;
    Ok(answer.trim_ascii() == b"true")
}

/// Deletes a key if it has not changed since `index`. Returns false if it has.
///
/// # Errors
/// There is no answer, or its status is not 200.
pub(super) async fn delete(remote: &HttpAgent, key: &str, index: u64) -> Result<bool, ClientError> {
    let answer = remote.delete(&format!("/v1/kv/{}", escape_path(key)), &[("cas", &index.to_string())]).await?;
    Ok(answer.trim_ascii() == b"true")
}
