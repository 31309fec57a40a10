//! The authorities that sign the certificates of services and agents, and their configuration.

use std::{sync::Arc, time::Duration};

use agent_base::{
    ca_config::{CaConfig, PROVIDER},
    model::{CaConfiguration, GoTime},
};
use serde::{Deserialize, Serialize};

use super::{
    Refusal,
    tables::{Change, State},
    watch::Topic,
};
use crate::authority::Authority;

/// A change of the authorities or of their configuration. The leader works it out, see [`crate::authority::rotation`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuthorityChange {
    /// The [index](State::authorities_index) of what is changed. If there was another change since, this one is refused.
    pub index: u64,
    /// The new configuration, if it changes.
    pub config: Option<CaConfig>,
    /// All authorities. The first one signs.
    pub authorities: Vec<Authority>,
}

impl Change {
    /// Stores a new authority. If two leaders have created one at the same time, only the first one is stored.
    pub fn authority(&mut self, authority: Authority) -> Result<(), Refusal> {
        let now = self.now();
        let known = &self.state.authorities;
        if known.first().is_some_and(|newest| !newest.is_due(now)) {
            return Err(Refusal::new("there is an authority for certificates of agents already"));
        }
        let next = Arc::new(Authority { create_index: self.index, ..authority });
        let valid = known.iter().filter(|known| known.ends > now).cloned();
        self.state.authorities = std::iter::once(next).chain(valid).collect();
        self.touch(Topic::Authorities);
        Ok(())
    }

    /// Replaces the authorities and their configuration.
    pub fn authorities(&mut self, change: AuthorityChange) -> Result<(), Refusal> {
        if change.index != self.state.authorities_index() {
            return Err(Refusal::new("the authority was changed at the same time: try again"));
        }
        let index = self.index;
        let created = |known: u64| if known > 0 { known } else { index };
        if let Some(config) = change.config {
            let known = self.state.ca_configuration();
            let create_index = created(known.create_index);
            self.state.ca_configuration =
                Some(Arc::new(CaConfiguration { config, create_index, modify_index: index, ..known }));
        }
        let stored = |new: Authority| Arc::new(Authority { create_index: created(new.create_index), ..new });
        self.state.authorities = change.authorities.into_iter().map(stored).collect();
        self.state.indexes.authorities = index;
        self.touch(Topic::Authorities);
        Ok(())
    }

    /// Decides which authorities the state of an archive gets. If the archive has none, the current ones stay. If it
    /// has, they are retired, so that certificates stay valid until they are renewed.
    pub(super) fn keep_authorities(&self, restored: &mut State) {
        let known = &self.state.authorities;
        if restored.authorities.is_empty() {
            restored.authorities = Arc::clone(known);
            restored.ca_configuration.clone_from(&self.state.ca_configuration);
            return;
        }
        let is_gone = |own: &&Arc<Authority>| restored.authorities.iter().all(|new| new.certificate != own.certificate);
        let retired = known.iter().filter(is_gone).map(|own| Arc::new(own.retire(self.now())));
        restored.authorities = restored.authorities.iter().cloned().chain(retired).collect();
    }

    fn now(&self) -> GoTime {
        GoTime::from_unix(Duration::from_millis(self.unix_millis))
    }
}

impl State {
    /// Whether it has intentions or a CA, which only have their effect while the service mesh is on.
    pub fn has_mesh(&self) -> bool {
        !self.authorities.is_empty() || self.intentions.len() > 0
    }

    /// Returns the authorities. The first one signs, and all of them are trusted.
    pub fn authorities(&self) -> &Arc<[Arc<Authority>]> {
        &self.authorities
    }

    /// Index of the last change of the authorities or of their configuration. A restore counts as one. All servers
    /// must find the same index, also those whose snapshot is from a version that did not store it.
    pub fn authorities_index(&self) -> u64 {
        let created = self.authorities.first().map_or(0, |active| active.create_index);
        created.max(self.indexes.authorities).max(self.indexes.restored)
    }

    /// Whether an operator, the settings or an archive have configured the authority.
    pub fn has_ca_configuration(&self) -> bool {
        self.ca_configuration.is_some()
    }

    /// Returns the configuration of the authority, with its secrets, or the default if none is stored.
    pub fn ca_configuration(&self) -> CaConfiguration {
        let index = self.authorities.first().map_or(0, |active| active.create_index);
        self.ca_configuration.as_deref().cloned().unwrap_or_else(|| CaConfiguration {
            provider: PROVIDER.to_owned(),
            config: CaConfig::default().with_defaults(),
            create_index: index,
            modify_index: index,
            ..CaConfiguration::default()
        })
    }

    /// Returns this state without the authorities and their configuration, for an archive that needs no keys.
    pub fn without_authorities(&self) -> State {
        State { authorities: Arc::default(), ca_configuration: None, ..self.clone() }
    }

    /// Adds an authority from a snapshot, which has the one that signs first.
    pub(super) fn load_authority(&mut self, authority: Authority) {
        self.authorities = self.authorities.iter().cloned().chain([Arc::new(authority)]).collect();
    }
}

#[cfg(test)]
mod tests {
    use agent_base::model::ByteString;

    use super::*;
    use crate::state::{Store, command::Outcome};

    fn authority(cluster: &str, ends: u64) -> Authority {
        Authority {
            cluster: cluster.into(),
            certificate: ByteString(vec![1, 2]),
            key: ByteString(vec![3]),
            begins: GoTime::from_unix(Duration::from_secs(1)),
            ends: GoTime::from_unix(Duration::from_secs(ends)),
            ..Authority::default()
        }
    }

    const YEAR: u64 = 365 * 86_400;

    /// The log entry and the snapshot record of the first version. Never change them: every later version must read
    /// them.
    #[test]
    fn formats_of_the_first_version_stay_readable() {
        const ENTRY: &[u8] =
            b"\x01\x0c\xde\x00\x05\xa7Cluster\xa1c\xabCertificate\xa2\x01\x02\xa3Key\xa1\x03\xa6Begins\xaf\
            \x01\x00\x00\x00\x0ew\x91\xf7\x01\x00\x00\x00\x00\xff\xff\xa4Ends\xaf\x01\x00\x00\x00\x0e\x88|\
            \xc6\x80\x00\x00\x00\x00\xff\xff";
        const RECORD: &[u8] =
            b"\x12\x00\x00\x00[\xde\x00\x06\xa7Cluster\xa1c\xabCertificate\xa2\x01\x02\xa3Key\xa1\x03\xa6Beg\
            ins\xaf\x01\x00\x00\x00\x0ew\x91\xf7\x01\x00\x00\x00\x00\xff\xff\xa4Ends\xaf\x01\x00\x00\x00\x0e\
            \x88|\xc6\x80\x00\x00\x00\x00\xff\xff\xabCreateIndex\x07";
        let store = Store::default();
        assert_eq!(authority("c", 9 * YEAR).encode().unwrap(), ENTRY);
        assert_eq!(Outcome::decode(&store.apply(7, 1000, ENTRY)).unwrap(), Outcome::default());
        let stored = Authority { create_index: 7, ..authority("c", 9 * YEAR) };
        assert_eq!(*store.state().authorities()[0], stored);
        let mut snapshot = Vec::new();
        store.state().write_snapshot(&mut snapshot).unwrap();
        assert!(snapshot.windows(RECORD.len()).any(|part| part == RECORD), "{}", snapshot.escape_ascii());
        let other = Store::default();
        other.restore(&mut &snapshot[..]).unwrap();
        assert_eq!(other.state().authorities(), store.state().authorities());
    }

    #[test]
    fn a_new_authority_is_only_accepted_near_the_end_of_the_last() {
        let store = Store::default();
        let apply = |index, years: u64, authority: Authority| {
            let answer = store.apply(index, years * YEAR * 1000, &authority.encode().unwrap());
            Outcome::decode(&answer).unwrap().error
        };
        assert_eq!(apply(1, 0, authority("a", 10 * YEAR)), "");
        assert!(apply(2, 0, authority("b", 10 * YEAR)).contains("already"));
        assert_eq!(apply(3, 9, authority("a", 19 * YEAR)), "");
        let ends = || store.state().authorities().iter().map(|known| known.create_index).collect::<Vec<_>>();
        assert_eq!(ends(), [3, 1]);
        assert_eq!(apply(4, 18, authority("a", 28 * YEAR)), "");
        assert_eq!(ends(), [4, 3]);
    }
}
