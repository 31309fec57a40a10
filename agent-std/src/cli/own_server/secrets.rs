//! Keeps the cluster directory up to date with the gossip key, and remembers which secrets it has had.
//!
//! If a backup and the directory disagree about a secret, either may be the older one. So the file `used-secrets` has a line
//! with the SHA-256 of each management token and gossip key of the directory. One that is there, but not current, was
//! replaced, and must not return. This is a stored format.

use std::{fs, path::PathBuf};

use agent_base::text::hex;
use sha2::{Digest as _, Sha256};

use super::{control, install, server::Server};
use crate::cli::{
    cluster::{
        folder::{self, GOSSIP_KEY, MANAGEMENT},
        update,
    },
    input::credentials,
};

/// The file in the cluster directory.
const FILE: &str = "used-secrets";

/// Returns the secret in a file of the cluster directory, if that can be read.
pub(in crate::cli) fn current(server: &Server, file: &str) -> Option<String> {
    Some(fs::read_to_string(server.home.cluster().join(file)).ok()?.trim().to_owned())
}

/// Notes the secrets that the directory has now.
///
/// # Errors
/// The text names the file.
pub(in crate::cli) fn remember(server: &Server) -> Result<(), String> {
    let mut used = used(server)?;
    for line in [MANAGEMENT, GOSSIP_KEY].iter().filter_map(|file| current(server, file)).map(|secret| hash(&secret)) {
        if !used.contains(&line) {
            used.push(line);
            folder::write(&server.home.cluster().join(FILE), &(used.join("\n") + "\n"))?;
            server.hand_over()?;
        }
    }
    Ok(())
}

/// Whether the directory has had this secret, and now has another one in `file`.
///
/// # Errors
/// The text names the file that cannot be read.
pub(in crate::cli) fn is_replaced(server: &Server, file: &str, secret: &str) -> Result<bool, String> {
    Ok(current(server, file).is_some_and(|current| current != secret) && used(server)?.contains(&hash(secret)))
}

/// Writes the gossip key to the cluster directory, for all machines.
///
/// # Errors
/// The text names the file.
pub(in crate::cli) fn set_gossip_key(server: &Server, key: &str) -> Result<(), String> {
    remember(server)?;
    update::gossip_key(&server.home.cluster(), key)?;
    remember(server)
}

/// Returns the files in which the agent stores the keys of its LAN pool and its WAN pool.
pub(in crate::cli) fn keyrings(server: &Server) -> [PathBuf; 2] {
    ["serf/local.keyring", "serf/remote.keyring"].map(|name| server.data_dir().join(name))
}

/// Returns the keys in the content of a keyring, the primary one first.
pub(in crate::cli) fn keys_in(keyring: &[u8]) -> Vec<String> {
    serde_json::from_slice(keyring).unwrap_or_default()
}

/// Returns the server's keys, the primary one first.
pub(in crate::cli) fn live_keys(server: &Server) -> Vec<String> {
    let [lan, _] = keyrings(server);
    keys_in(&fs::read(lan).unwrap_or_default())
}

/// Makes a server without data take the gossip key of the directory at its next start. It may have started with an outdated
/// config file, or have the keyring of a backup from before the end of a rotation.
///
/// # Errors
/// The server cannot be stopped, or the text names a file.
pub(in crate::cli) fn reset_keyrings(server: &Server) -> Result<(), String> {
    let (keys, used) = (live_keys(server), used(server)?);
    let Some((primary, others)) = keys.split_first() else { return Ok(()) };
    if Some(primary) == current(server, GOSSIP_KEY).as_ref() && others.iter().all(|key| !used.contains(&hash(key))) {
        return Ok(());
    }
    control::pause(server)?;
    keyrings(server).iter().rev().try_for_each(|path| install::delete(path))
}

fn used(server: &Server) -> Result<Vec<String>, String> {
    let path = server.home.cluster().join(FILE);
    if !path.exists() {
        return Ok(Vec::new());
    }
    Ok(credentials(&path, &path.display().to_string())?.lines().map(str::to_owned).collect())
}

/// Returns the SHA-256 of a secret, in hex.
pub(in crate::cli) fn hash(secret: &str) -> String {
    hex(&Sha256::digest(secret))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::own_server::{home::Home, server::Runner};

    /// The first format, with the secret `abc`. Never change this text.
    const FIXTURE: &str = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad\n";

    #[test]
    fn only_a_secret_that_the_directory_has_had_is_replaced() {
        let home = tempfile::tempdir().unwrap();
        let server = Server::new(Home { path: home.path().to_owned() }, Runner::User, [10, 0, 0, 1].into());
        folder::write(&server.home.cluster().join(FILE), FIXTURE).unwrap();
        set_gossip_key(&server, "second").unwrap();
        set_gossip_key(&server, "third").unwrap();
        let replaced = ["abc", "second", "third", "later"].map(|key| is_replaced(&server, GOSSIP_KEY, key).unwrap());
        assert_eq!(replaced, [true, true, false, false]);
    }
}
