//! Key requests from other members (gossip.md §9.5), and how the application persists the keys.
//!
//! An application that can persist keys calls [`Pool::hold_keys`]. After that, a request that changes the keys has to
//! wait. [`Event::Keys`](crate::api::Event) reports it, the application writes [`Pool::keys_wanted`] to disk, and
//! then it calls [`Pool::keys_kept`]. Only then do the keys change, and the member that sent the request gets its
//! answer. So a member that has confirmed a key still has it after a power failure.

use super::Pool;
use crate::{
    api::Asked,
    membership::keyring::{BASE64, KeyError, Keyring, MAX_KEYS, base64},
    wire::{
        crypt::Key,
        serf::{self, Query},
    },
};

/// The change that a request makes to the keyring.
type Change = fn(&mut Keyring, &[u8]) -> Result<(), KeyError>;

impl Pool<'_> {
    /// Makes all changes of the keys wait for [`Pool::keys_kept`], so that the application can persist them first.
    pub fn hold_keys(&mut self) {
        self.holds_keys = true;
    }

    /// Refuses all changes of the keys from now on. This is for a board that tries new settings: it could not persist the
    /// keys, and would be locked out after its next start.
    #[cfg(feature = "watch")]
    pub fn freeze_keys(&mut self) {
        self.has_frozen_keys = true;
    }

    /// The keys after the change that is waiting, the primary first. `None`: no change is waiting.
    pub fn keys_wanted(&self) -> Option<heapless::Vec<Key, MAX_KEYS>> {
        let (ring, _) = self.requested_keys.as_ref()?;
        heapless::Vec::from_slice(ring.keys()).ok()
    }

    /// Tells the pool that the application has persisted [`Pool::keys_wanted`], or why it could not. The waiting change
    /// is made or dropped, and the request is answered. If no change is waiting, nothing happens.
    pub fn keys_kept(&mut self, kept: Result<(), &str>) {
        let Some((ring, mut asked)) = self.requested_keys.take() else { return };
        if kept.is_ok() {
            self.keyring = ring;
        }
        let name = self.asker(&asked);
        self.say_outcome(&mut asked, &name, kept);
    }

    pub(super) fn on_key_query(&mut self, name: &str, query: &Query<'_>, asked: &mut Asked) {
        let change: Option<Change> = match name {
            "install-key" => Some(Keyring::install),
            "use-key" => Some(Keyring::use_key),
            "remove-key" => Some(Keyring::remove),
            "list-keys" => None,
            _ => return,
        };
        let asker = query.source_node;
        let outcome = match (self.is_encrypted(), serf::parse_key_request(query.payload), change) {
            (false, _, None) => Err("Keyring is empty (encryption not enabled)"),
            (false, _, Some(_)) => Err("No keyring to modify (encryption not enabled)"),
            (true, Err(_), _) => Err("key request is malformed"),
            (true, Ok(_), None) => return self.list_keys(asked, asker),
            (true, Ok(key), Some(change)) => match self.change_keys(change, key, asked) {
                Some(outcome) => outcome,
                None => return,
            },
        };
        self.say_outcome(asked, asker, outcome);
    }

    /// Changes the keys. `None`: the change waits until the application has persisted the keys.
    fn change_keys(&mut self, change: Change, key: &[u8], asked: &Asked) -> Option<Result<(), &'static str>> {
        #[cfg(feature = "watch")]
        if self.has_frozen_keys {
            return Some(Err("this board is trying new settings; try again when `device configure` has ended"));
        }
        if self.requested_keys.is_some() {
            return Some(Err("another change of the keys is under way here; try again"));
        }
        let mut ring = self.keyring.clone();
        if let Err(error) = change(&mut ring, key) {
            return Some(Err(error.as_str()));
        }
        self.keys_changed = true;
        if self.holds_keys {
            self.requested_keys = Some((ring, *asked));
            return None;
        }
        self.keyring = ring;
        Some(Ok(()))
    }

    fn list_keys(&mut self, asked: &mut Asked, asker: &str) {
        let mut texts = [[0; BASE64]; MAX_KEYS];
        let mut list: heapless::Vec<&str, MAX_KEYS> = heapless::Vec::new();
        for (key, text) in self.keyring.keys().iter().zip(&mut texts) {
            // There is room, because the keyring cannot have more keys than the list.
            let _ = list.push(base64(key, text));
        }
        let primary = list.first().unwrap_or(&"");
        self.reply(asked, asker, &|w| serf::emit_key_response(w, Some(&list), "", primary, true));
    }

    fn say_outcome(&mut self, asked: &mut Asked, asker: &str, outcome: Result<(), &str>) {
        let message = outcome.err().unwrap_or("");
        info!("key request: {}", if outcome.is_ok() { "done" } else { message });
        self.reply(asked, asker, &|w| serf::emit_key_response(w, None, message, "", outcome.is_ok()));
    }
}
