//! A lock with one holder. It is the key `<prefix>/.lock`, which the holder's session has acquired. The key and its
//! flags are the same as in Consul, so a lock of either program excludes the other one.

use std::time::Duration;

use super::{
    LockError,
    keys::{Patience, What, delete, read, write},
};
use crate::cli::{client::ClientError, http_agent::HttpAgent};

/// Flags of keys that are locks of this type.
const FLAGS: u64 = 0x2ddc_cbc0_58a5_0c18;
/// Time between attempts while the key is blocked. After a holder was lost, no session can acquire the key for some
/// time (`LockDelay`), and no event marks the end of that time.
const BLOCKED_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Acquires the lock. Returns false if `patience` has expired first.
///
/// # Errors
/// There is no answer, or the key is used for something else.
pub(super) async fn acquire(
    remote: &HttpAgent,
    key: &str,
    session: &str,
    patience: Patience,
) -> Result<bool, LockError> {
    let (mut index, mut first) = (0, true);
    loop {
        let Some(wait) = patience.left(&mut first) else { return Ok(false) };
        let (seen, found) = read(remote, What::Key(key), index, wait).await.map_err(LockError::Read)?;
        if found.iter().any(|pair| pair.flags != FLAGS) {
            return Err(LockError::Conflict("lock"));
        }
        let holder = found.first().map_or("", |pair| &pair.session);
        if holder == session {
            return Ok(true);
        }
        if !holder.is_empty() {
            index = seen;
            continue;
        }
        if write(remote, key, ("acquire", session), FLAGS, String::new()).await.map_err(LockError::Acquire)? {
            return Ok(true);
        }
        let (seen, found) = read(remote, What::Key(key), 0, Duration::ZERO).await.map_err(LockError::Read)?;
        if found.first().is_some_and(|pair| !pair.session.is_empty()) {
            index = seen;
        } else {
            index = 0;
            tokio::time::sleep(patience.left(&mut first).unwrap_or_default().min(BLOCKED_RETRY_INTERVAL)).await;
        }
    }
}

/// Returns whether the session still holds the lock, and the index of this answer.
///
/// # Errors
/// There is no answer.
pub(super) async fn holds(
    remote: &HttpAgent,
    key: &str,
    session: &str,
    index: u64,
    wait: Duration,
) -> Result<(u64, bool), ClientError> {
    let (index, found) = read(remote, What::Key(key), index, wait).await?;
    Ok((index, found.first().is_some_and(|pair| pair.session == session)))
}

/// Releases the lock.
///
/// # Errors
/// There is no answer.
pub(super) async fn release(remote: &HttpAgent, key: &str, session: &str) -> Result<(), ClientError> {
    // The answer is false if the lock was lost already.
    write(remote, key, ("release", session), FLAGS, String::new()).await?;
    Ok(())
}

/// Deletes the key, unless another session has acquired the lock. Returns false in that case.
///
/// # Errors
/// There is no answer, or the key is used for something else.
pub(super) async fn clean_up(remote: &HttpAgent, key: &str) -> Result<bool, LockError> {
    let (_, found) = read(remote, What::Key(key), 0, Duration::ZERO).await.map_err(LockError::Read)?;
    let Some(pair) = found.first() else { return Ok(true) };
    if pair.flags != FLAGS {
        return Err(LockError::Conflict("lock"));
    }
    if !pair.session.is_empty() {
        return Ok(false);
    }
    delete(remote, key, pair.modify_index).await.map_err(LockError::Remove)
}
