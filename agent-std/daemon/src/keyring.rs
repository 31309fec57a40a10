//! Gossip keys. As in Consul, they are stored in `serf/local.keyring` and, for the WAN pool, in `serf/remote.keyring`.
//! Queries change them on all members.

use std::{
    collections::HashSet,
    fs, io,
    path::{Path, PathBuf},
};

use agent_base::{
    model::{KeyringRequest, KeyringResponse, Map},
    msgpack,
    text::decode_base64,
    whole_file,
};
use agent_config::Settings;
use agent_core::{
    agent::Command,
    pool::MemberStatus,
    wire::{
        crypt::Key,
        msgpack::Writer,
        serf::{self, Filters},
    },
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Deserialize;
use tokio::sync::broadcast::error::RecvError;

use crate::driver::{CommandFailed, Handle, Machine as _, MachineKind, Notice};

const LAN: &str = "serf/local.keyring";
const WAN: &str = "serf/remote.keyring";
/// Maximum number of keys that the core can hold.
const MAX_KEYS: usize = 4;

/// Why the keys are not available. The text never contains a key.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    /// The file cannot be read or written.
    #[error("{path}: {source}; the agent needs a data_dir that it can write to")]
    Io {
        /// The file.
        path: String,
        /// The system's reason.
        source: io::Error,
    },
    /// The file is not a list of keys.
    #[error("{path}: {why}; put a JSON list of base64 keys there, or remove the file to start with `encrypt`")]
    Damaged {
        /// The file.
        path: String,
        /// What is wrong.
        why: String,
    },
    /// The file has more keys than we support. Consul's limit is higher.
    #[error(
        "{path} has {count} keys, and this agent holds at most {most}: remove those that no member uses any more from \
         the file, but keep the first one, which is the primary key",
        most = MAX_KEYS
    )]
    TooMany {
        /// The file.
        path: String,
        /// How many there are.
        count: usize,
    },
    /// The configured key is invalid.
    #[error("{0}")]
    Setting(String),
}

/// Returns the path of the pool's keyring. It is `None` if there is no data directory or if the configuration disables
/// the file.
pub fn path(config: &Settings, wan: bool) -> Option<PathBuf> {
    let file = if wan { WAN } else { LAN };
    config.data_dir.as_ref().filter(|_| !config.disable_keyring_file).map(|data_dir| data_dir.join(file))
}

/// Returns the keys to start with, the primary one first. The keys on disk take precedence over `encrypt`, which is
/// only used to create the file. After a rotation, the configured key may be obsolete.
///
/// # Errors
/// See [`KeyringError`]; nothing is overwritten.
pub fn load(config: &Settings, wan: bool) -> Result<Vec<Key>, KeyringError> {
    let configured = config.encrypt.as_ref().map(|key| key.key()).transpose().map_err(KeyringError::Setting)?;
    let Some(path) = path(config, wan) else { return Ok(configured.into_iter().collect()) };
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let keys: Vec<Key> = configured.into_iter().collect();
            if !keys.is_empty() {
                save(&path, &keys)?;
            }
            return Ok(keys);
        }
        Err(source) => return Err(KeyringError::Io { path: path.display().to_string(), source }),
    };
    let keys = parse(&text).map_err(|why| KeyringError::Damaged { path: path.display().to_string(), why })?;
    let count = keys.iter().enumerate().filter(|(at, key)| !keys[..*at].contains(key)).count();
    if count > MAX_KEYS {
        return Err(KeyringError::TooMany { path: path.display().to_string(), count });
    }
    if configured.is_some_and(|key| !keys.contains(&key)) {
        log::warn!(
            "the key of encrypt is not in {}, whose keys are used. If this agent cannot join, stop it, delete this file \
             and start it again",
            path.display()
        );
    }
    Ok(keys)
}

fn parse(text: &str) -> Result<Vec<Key>, String> {
    let texts: Vec<String> = serde_json::from_str(text).map_err(|_| "not a JSON list of texts".to_owned())?;
    if texts.is_empty() {
        return Err("an empty list".to_owned());
    }
    texts
        .iter()
        .enumerate()
        .map(|(at, text)| {
            let bytes = decode_base64(text).map_err(|_| format!("entry {at} is not base64"))?;
            Key::new(&bytes).ok_or_else(|| format!("entry {at} has {} bytes, not 16, 24 or 32", bytes.len()))
        })
        .collect()
}

/// Replaces the whole file. Other users cannot read it.
fn save(path: &Path, keys: &[Key]) -> Result<(), KeyringError> {
    let texts: Vec<String> = keys.iter().map(|key| STANDARD.encode(key.as_bytes())).collect();
    let write = || {
        fs::create_dir_all(path.parent().unwrap_or(Path::new(".")))?;
        whole_file::write(path, &serde_json::to_vec_pretty(&texts)?)
    };
    write().map_err(|source| KeyringError::Io { path: path.display().to_string(), source })
}

/// Saves each change of the keyring in the file before the change is applied and answered. Runs until the agent ends.
pub async fn follow<K: MachineKind>(handle: Handle<K>, path: PathBuf) {
    let mut notices = handle.subscribe();
    if handle.with(|machine, _| machine.hold_keys()).await.is_err() {
        return;
    }
    loop {
        let Ok(wanted) = handle.with(|machine, _| machine.pool().keys_wanted()).await else { return };
        if let Some(keys) = wanted {
            let file = path.clone();
            // Disks can be slow, and gossip must not wait for them.
            let kept = tokio::task::spawn_blocking(move || save(&file, &keys)).await;
            let kept = kept.map_err(|error| error.to_string()).and_then(|kept| kept.map_err(|error| error.to_string()));
            if let Err(error) = &kept {
                log::error!("the gossip keys stay as they are: {error}");
            }
            let answered =
                handle.with(move |machine, _| machine.keys_kept(kept.as_ref().map(|&()| ()).map_err(String::as_str)));
            if answered.await.is_err() {
                return;
            }
        }
        loop {
            match notices.recv().await {
                Ok(Notice::Keys) | Err(RecvError::Lagged(_)) => break,
                Ok(_) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }
}

/// An operation on the gossip keys of all members.
#[derive(Clone, PartialEq, Eq)]
enum Operation {
    /// Count how many members have each key.
    List,
    /// Accept this key for decryption.
    Install(Vec<u8>),
    /// Encrypt with this key.
    Use(Vec<u8>),
    /// Remove this key.
    Remove(Vec<u8>),
}

impl Operation {
    /// Parses the operation of a request, whose key is in base64.
    ///
    /// # Errors
    /// The operation is unknown, or the key is not valid base64. The text contains no part of the key.
    fn new(name: &str, key: &str) -> Result<Self, String> {
        let key = || decode_base64(key).map_err(|_| "the key is not base64; `keygen` generates a valid one".to_owned());
        match name {
            "list" => Ok(Operation::List),
            "install" => Ok(Operation::Install(key()?)),
            "use" => Ok(Operation::Use(key()?)),
            "remove" => Ok(Operation::Remove(key()?)),
            _ => Err(format!("unknown keyring operation {name:?}: use list, install, use or remove")),
        }
    }
}

/// What a member answers to a key query.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct KeyResponse {
    keys: Option<Vec<String>>,
    message: String,
    primary_key: String,
    result: bool,
}

/// Carries out a request on the pool of `handle`. The response contains any errors.
pub async fn answer<K: MachineKind>(handle: &Handle<K>, datacenter: &str, asked: &KeyringRequest) -> KeyringResponse {
    let failed = |error: String| KeyringResponse { datacenter: datacenter.to_owned(), error, ..<_>::default() };
    match Operation::new(&asked.operation, &asked.key) {
        Ok(operation) => request(handle, datacenter, &operation, asked.relay_factor)
            .await
            .unwrap_or_else(|error| failed(error.to_string())),
        Err(error) => failed(error),
    }
}

/// Sends `operation` to every member of a pool, and summarizes the answers.
///
/// # Errors
/// The query could not be sent.
async fn request<K: MachineKind>(
    handle: &Handle<K>,
    datacenter: &str,
    operation: &Operation,
    relay_factor: u8,
) -> Result<KeyringResponse, CommandFailed> {
    let (name, key) = match operation {
        Operation::List => ("_serf_list-keys", &[][..]),
        Operation::Install(key) => ("_serf_install-key", &key[..]),
        Operation::Use(key) => ("_serf_use-key", &key[..]),
        Operation::Remove(key) => ("_serf_remove-key", &key[..]),
    };
    let emit = |w: &mut Writer<'_>| serf::emit_key_request(w, key);
    let mut payload = vec![0; Writer::measure(emit)];
    emit(&mut Writer::new(&mut payload));
    let alive = |status| matches!(status, MemberStatus::Alive | MemberStatus::Leaving);
    let members: HashSet<String> = handle
        .with(move |machine, _| {
            let members = machine.pool().members().filter(|member| alive(member.status));
            members.map(|member| member.name.to_owned()).collect()
        })
        .await?;
    let nodes = members.len();
    let answers = handle
        .ask(Some(&members), move |machine, now| {
            let filters = Filters::NONE;
            machine.command(now, Command::Query { name, payload: &payload, filters, ack: false, relay_factor })
        })
        .await?;
    let (mut keys, mut primary_keys, mut messages) = (Map::new(), Map::new(), Map::new());
    let (mut failed, mut heard) = (0, 0);
    for answer in answers {
        // We ask for no acks, and other payloads are not answers to this query.
        let Some((&serf::KEY_RESPONSE, body)) = answer.payload.as_deref().and_then(<[u8]>::split_first) else {
            continue;
        };
        let Ok(response) = msgpack::from_slice::<KeyResponse>(body) else { continue };
        heard += 1;
        failed += usize::from(!response.result);
        for key in response.keys.into_iter().flatten() {
            *keys.entry(key).or_default() += 1;
        }
        if matches!(operation, Operation::List) {
            *primary_keys.entry(response.primary_key).or_default() += 1;
        }
        if !response.message.is_empty() {
            messages.insert(answer.from, response.message);
        }
    }
    let error = match (failed, heard) {
        (1.., _) => format!("{failed}/{nodes} nodes reported failure"),
        _ if heard != nodes => format!("{heard}/{nodes} nodes reported success"),
        _ => String::new(),
    };
    Ok(KeyringResponse {
        datacenter: datacenter.to_owned(),
        messages: Some(messages).filter(|all| !all.is_empty()),
        keys: Some(keys),
        primary_keys: Some(primary_keys),
        num_nodes: nodes as u64,
        error,
        ..KeyringResponse::default()
    })
}

#[cfg(test)]
mod tests {
    use agent_config::load;

    use super::*;

    #[test]
    fn keys_come_back_from_their_file() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(LAN);
        let keys = [Key::new(&[1; 32]).unwrap(), Key::new(&[2; 16]).unwrap()];
        save(&path, &keys).unwrap();
        save(&path, &keys).unwrap();
        let text = fs::read_to_string(&path).unwrap();
        assert_eq!(parse(&text).unwrap(), keys);
        use std::os::unix::fs::PermissionsExt as _;
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    }

    #[test]
    fn the_error_for_too_many_keys_says_what_to_do() {
        let folder = tempfile::tempdir().unwrap();
        let settings = serde_json::json!({ "node_name": "n", "bind_addr": "127.0.0.1", "data_dir": folder.path() });
        let value = load::parse(settings.to_string().as_bytes(), load::Format::Json).unwrap();
        let config = Settings::resolve(agent_config::load::Loaded::from_json(value).unwrap(), false).unwrap();
        let path = path(&config, false).unwrap();
        let mut keys: Vec<Key> = [1, 2, 3, 4, 1].iter().map(|&byte| Key::new(&[byte; 16]).unwrap()).collect();
        save(&path, &keys).unwrap();
        assert_eq!(super::load(&config, false).unwrap(), keys, "one twice is one");
        keys.push(Key::new(&[5; 16]).unwrap());
        save(&path, &keys).unwrap();
        let refused = super::load(&config, false).unwrap_err().to_string();
        assert!(refused.contains("local.keyring has 5 keys") && refused.contains("at most 4: remove"), "{refused}");
    }

    #[tokio::test]
    async fn a_change_is_on_disk_before_it_is_answered() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join(LAN);
        let (old, new) = (Key::new(&[1; 32]).unwrap(), Key::new(&[2; 16]).unwrap());
        let node = crate::driver::tests::start("k", Some(old)).await;
        node.handle.with(|pool, _| pool.hold_keys()).await.unwrap();
        let follower = tokio::spawn(follow(node.handle.clone(), path.clone()));
        let ask = async |operation: &str, key: &[u8]| {
            let (operation, key) = (operation.to_owned(), STANDARD.encode(key));
            answer(&node.handle, "dc1", &KeyringRequest { operation, key, ..<_>::default() }).await
        };
        let on_disk = || parse(&fs::read_to_string(&path).unwrap()).unwrap();
        let in_use = async || node.handle.with(|pool, _| pool.keys().to_vec()).await.unwrap();

        let response = ask("install", new.as_bytes()).await;
        assert_eq!((response.error.as_str(), on_disk()), ("", vec![old, new]));
        assert_eq!(in_use().await, [old, new]);
        let response = ask("use", new.as_bytes()).await;
        assert_eq!((response.error.as_str(), on_disk()), ("", vec![new, old]));

        // A directory with this name prevents the draft of the file from being written.
        fs::create_dir_all(folder.path().join(format!("{LAN}.new/taken"))).unwrap();
        let response = ask("remove", old.as_bytes()).await;
        let why = &response.messages.as_ref().unwrap()["k"];
        assert_eq!(response.error, "1/1 nodes reported failure");
        assert!(why.contains("local.keyring") && why.contains("data_dir"), "{why}");
        assert_eq!((in_use().await, on_disk()), (vec![new, old], vec![new, old]), "nothing has changed");
        fs::remove_dir_all(folder.path().join(format!("{LAN}.new"))).unwrap();
        assert_eq!((ask("remove", old.as_bytes()).await.error.as_str(), on_disk()), ("", vec![new]));
        follower.abort();
    }

    #[test]
    fn a_damaged_file_is_refused_without_showing_keys() {
        for text in ["", "[]", "{}", "[1]", "[\"AAAA\"]", "[\"@secret@\"]"] {
            let why = parse(text).unwrap_err();
            assert!(!why.contains("secret") && !why.contains("AAAA"), "{why}");
        }
    }
}
