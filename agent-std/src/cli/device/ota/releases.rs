//! Releases in the key-value store: their chunks, and the one that is wanted for each kind of board.

use std::collections::BTreeMap;

use agent_embedded::update::{CHUNK, ImageId, Manifest, StoreKey};
use agent_rollout::{Boards, Wanted};
use serde_json::json;

use super::{
    orders::{Cluster, Pair, delete, set},
    sign::Release,
};
use crate::cli::client::ClientError;

/// Chunks in one transaction.
const TOGETHER: usize = 32;

/// The chunks of a release that the store lacks.
pub struct Upload<'a> {
    missing: Vec<(String, &'a [u8])>,
    /// Whether the store has other bytes under this number.
    pub replaces: bool,
}

impl<'a> Upload<'a> {
    /// Compares a release with the store.
    pub async fn of(cluster: &Cluster, release: Release<'a>) -> Result<Self, ClientError> {
        let (board, number) = (release.ticket.board(), release.ticket.release());
        let stored = cluster.tree(&StoreKey::Release(board, number).to_string()).await?;
        let stored: BTreeMap<&str, Vec<u8>> = stored.iter().map(|pair| (pair.key.as_str(), pair.bytes())).collect();
        let mut upload = Upload { missing: Vec::new(), replaces: false };
        for (image, bytes) in release.images().enumerate() {
            for (index, chunk) in bytes.chunks(CHUNK).enumerate() {
                let key = StoreKey::Chunk { board, release: number, image, index }.to_string();
                let old = stored.get(key.as_str());
                if old.is_none_or(|old| old != chunk) {
                    upload.replaces |= old.is_some();
                    upload.missing.push((key, chunk));
                }
            }
        }
        Ok(upload)
    }

    /// Checks that the number of the release does not stand for other firmware. Boards would take it for the one that they have.
    ///
    /// # Errors
    /// Names a board that has other firmware with this number.
    pub fn check_number(&self, manifest: Manifest<'_>, boards: &Boards) -> Result<(), String> {
        let (number, id) = (manifest.release(), ImageId::of(manifest));
        let has_other = |metadata: agent_embedded::update::Metadata| {
            // Older firmware does not name its image.
            metadata.release == number
                && !metadata.status.is_trial()
                && metadata.image.map_or(self.replaces, |own| own != id)
        };
        match boards.iter().find(|(_, board)| board.metadata.is_some_and(has_other)) {
            Some((name, _)) => {
                Err(format!("{name} runs other firmware as release {number}. Sign this one with a new number"))
            }
            None => Ok(()),
        }
    }

    /// Writes the chunks.
    pub async fn write(&self, cluster: &mut Cluster) -> Result<(), ClientError> {
        for chunks in self.missing.chunks(TOGETHER) {
            cluster.write(&chunks.iter().map(|(key, chunk)| set(key, chunk)).collect::<Vec<_>>()).await?;
        }
        Ok(())
    }
}

/// Returns the wanted releases by kind of board.
pub async fn wanted(cluster: &Cluster) -> Result<BTreeMap<String, Wanted>, ClientError> {
    let prefix = Wanted::prefix();
    let read = |pair: &Pair| Some((pair.key.strip_prefix(&prefix)?.to_owned(), Wanted::read(&pair.bytes())?));
    Ok(cluster.tree(&prefix).await?.iter().filter_map(read).collect())
}

/// Returns the highest number that the store has for a kind of board, or 0.
pub async fn latest(cluster: &Cluster, board: &str) -> Result<u32, ClientError> {
    let wanted = wanted(cluster).await?.get(board).map_or(0, |wanted| wanted.release);
    Ok(stored(cluster, board).await?.into_iter().fold(wanted, u32::max))
}

/// Returns the numbers of the releases whose chunks are in the store.
async fn stored(cluster: &Cluster, board: &str) -> Result<Vec<u32>, ClientError> {
    let folders = cluster.names(&StoreKey::Releases(board).to_string()).await?;
    Ok(folders.iter().filter_map(|folder| folder.strip_suffix('/')?.parse().ok()).collect())
}

/// Ends a rollout that has not stopped: makes its release the `next` wanted one, if that is given, and deletes older releases
/// that are not wanted. `boards` are all of its kind.
pub async fn conclude(
    cluster: &mut Cluster,
    manifest: Manifest<'_>,
    next: Option<Wanted>,
    boards: &Boards,
) -> Result<(), ClientError> {
    let (board, number) = (manifest.board(), manifest.release());
    let mut kept = wanted(cluster).await?.get(board).map(|wanted| wanted.release);
    // Only the emergency key takes all boards back to a lower number.
    let is_run = |release: u32| boards.values().any(|board| board.metadata.is_some_and(|it| it.release == release));
    if let Some(next) = next.filter(|_| kept.is_none_or(|old| old <= number || !is_run(old))) {
        cluster.write(&[set(&(Wanted::prefix() + board), json!(next).to_string().as_bytes())]).await?;
        kept = Some(number);
    }
    for old in stored(cluster, board).await?.into_iter().filter(|old| *old < number && Some(*old) != kept) {
        cluster.write(&[delete("delete-tree", &StoreKey::Release(board, old).to_string())]).await?;
    }
    Ok(())
}
