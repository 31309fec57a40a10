//! The update keys in a record. A release can replace the everyday key of a board, so the record follows what the board reports.
//!
//! A board only reports how its keys begin, and is not trusted. So the whole key must be known from elsewhere, and a key that was
//! replaced never returns in this way.

use std::path::Path;

use agent_embedded::update::{KeyId, Metadata};

use super::{
    Record,
    edit::Edit,
    registry::{Board, Registry},
    store::Store,
};
use crate::cli::device::{
    cluster::signing_key::{self, SigningKey},
    error::Error,
    image::settings::Input,
    ota::{key::PublicKey, rotations::Rotations},
};

/// The name under which replaced keys are noted.
pub(super) const KEY: &str = "update_key";

impl Record {
    /// Returns the update keys of its settings, the everyday key first.
    pub fn update_keys(&self) -> Vec<PublicKey> {
        self.settings
            .iter()
            .flat_map(|settings| &settings.update_keys)
            .filter_map(|text| PublicKey::parse(text))
            .collect()
    }

    /// Pending and displaced settings get the keys too, unless they have others on purpose.
    fn set_update_keys(&mut self, keys: &[PublicKey]) {
        let Some(settings) = &mut self.settings else { return };
        let texts: Vec<String> = keys.iter().map(PublicKey::to_string).collect();
        let mut others: Vec<&mut Input> = self.displaced.iter_mut().map(|it| &mut it.draft.settings).collect();
        if let Some(pending) = &mut self.pending {
            others.push(&mut pending.settings);
            others.extend(pending.with_earlier.as_mut().map(|draft| &mut draft.settings));
        }
        for other in others.into_iter().filter(|other| other.update_keys == settings.update_keys) {
            other.update_keys.clone_from(&texts);
        }
        settings.update_keys = texts;
    }
}

impl Registry {
    /// Gives the record the keys that its board reports. If one of them is unknown, it notes that instead.
    pub(super) fn follow_keys(&mut self, board: &mut Board) -> Result<(), Error> {
        let record = &board.record;
        let Some(metadata) = self.nodes.update_metadata(&record.name) else { return Ok(()) };
        let (own, reported) = (record.update_keys(), reported_keys(&metadata));
        let agrees = own.iter().map(PublicKey::id).eq(reported.iter().copied().map(Some));
        if agrees || reported.is_empty() || record.current_settings().is_none() {
            return Ok(());
        }
        let pending = record.pending.iter().flat_map(|pending| &pending.settings.update_keys);
        let pending: Vec<PublicKey> = pending.filter_map(|text| PublicKey::parse(text)).collect();
        let mut known = [own.as_slice(), &pending].concat();
        known.extend(self.given_key);
        // Only a board that needs the cluster's key is refused if its file is damaged.
        known.extend(self.signing_key().ok().flatten().map(|key| key.public));
        known.extend(self.rotations()?.next_keys());
        let mut keys = Vec::new();
        for id in reported {
            // After a restore, the catalog has what the board reported in the past.
            if record.was_replaced(KEY, &id.to_string()) {
                return Ok(());
            }
            match known.iter().find(|key| key.id() == Some(id)) {
                Some(key) => keys.push(*key),
                None => {
                    board.unknown_key = Some(id);
                    return Ok(());
                }
            }
        }
        // The emergency key is for a board that lies, so only the user's own image takes it from a spare.
        if keys.len() == 1 && keys != pending {
            keys.extend(own.get(1).filter(|emergency| **emergency != keys[0]).copied());
        }
        board.record.set_update_keys(&keys);
        Ok(())
    }

    /// Returns the `edit` with the keys that its words stand for. A board that `is_new` gets the cluster's key by default.
    pub(super) fn choose_keys(&mut self, edit: &Edit, is_new: bool) -> Result<Edit, Error> {
        let mut edit = edit.clone();
        if is_new
            && !edit.names_keys()
            && let Some(key) = self.signing_key()?
        {
            if let Some(next) = self.successor_of(&[key.public], |_| false)? {
                return Err(Error::RetiredSigningKey { next });
            }
            edit.update_keys.push(key.public.to_string());
        }
        for word in edit.update_keys.iter_mut().filter(|word| *word == signing_key::WORD) {
            *word = self.signing_key()?.ok_or(Error::NoSigningKey)?.public.to_string();
        }
        Ok(edit)
    }

    /// Refuses to give a spare the key of a board that has missed a rotation.
    pub(super) fn check_not_retired(&mut self, record: &Record) -> Result<(), Error> {
        let keys = record.update_keys();
        let was_its_own = |key: &PublicKey| key.id().is_some_and(|id| record.was_replaced(KEY, &id.to_string()));
        match self.successor_of(&keys, was_its_own)? {
            Some(next) => Err(Error::MissedRotation { name: record.name.clone(), own: keys[0], next }),
            None => Ok(()),
        }
    }

    /// Returns the key that other boards have got in place of one of `keys`, in a rollout to all boards of a kind.
    fn successor_of(
        &mut self,
        keys: &[PublicKey],
        is_older: impl Fn(&PublicKey) -> bool,
    ) -> Result<Option<PublicKey>, Error> {
        if keys.is_empty() {
            return Ok(None);
        }
        let mut successors = self.rotations()?.successors_of(keys).into_iter();
        Ok(successors.find(|next| !is_older(next) && self.nodes.has_everyday_key(next.id())))
    }

    fn signing_key(&self) -> Result<Option<SigningKey>, Error> {
        self.access.directory.as_deref().map_or(Ok(None), SigningKey::read)
    }

    fn rotations(&mut self) -> Result<&Rotations, Error> {
        let rotations = match self.rotations.take() {
            Some(known) => known,
            None => Rotations::read(&self.access.client)?,
        };
        Ok(self.rotations.insert(rotations))
    }
}

/// Gives the `next` key of a release to the record of a board, if the board reports it. It makes no request to the cluster.
pub fn note_rotation(directory: &Path, name: &str, metadata: &Metadata, next: PublicKey) -> Result<(), Error> {
    if reported_keys(metadata).first().copied() != next.id() {
        return Ok(());
    }
    Store::lock(directory)?.change(name, |record| {
        let emergency = record.update_keys().into_iter().skip(1);
        record.set_update_keys(&[next].into_iter().chain(emergency).collect::<Vec<_>>());
    })
}

/// Returns how the keys of a board begin. Those of a trial do not count.
pub fn reported_keys(metadata: &Metadata) -> Vec<KeyId> {
    if metadata.status.is_trial() {
        return Vec::new();
    }
    [metadata.everyday_key, metadata.emergency_key].into_iter().flatten().collect()
}
