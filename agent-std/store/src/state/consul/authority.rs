//! The certificate authority in Consul's archives: its roots, their keys, and its configuration.

use std::{io, sync::Arc};

use agent_base::{
    ca_config::{CaConfig, PROVIDER},
    model::{CaConfiguration, CaRoot, GoTime},
    text::{pem, pem_of},
};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::Records;
use crate::{
    authority::{Authority, colons, key},
    state::tables::State,
};

pub(super) const ROOT: u8 = 13;
pub(super) const KEY: u8 = 14;
pub(super) const CONFIGURATION: u8 = 15;

/// A root as it is written.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct WrittenRoot {
    rotated_out_at: GoTime,
    #[serde(flatten)]
    root: CaRoot,
}

/// What is read of a root. All else follows from its certificate.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct RootRecord {
    active: bool,
    root_cert: String,
    rotated_out_at: GoTime,
    create_index: u64,
    modify_index: u64,
}

/// What Consul's built-in provider knows of a root.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct KeyRecord {
    #[serde(rename = "ID")]
    id: String,
    private_key: String,
    root_cert: String,
    create_index: u64,
    modify_index: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct ConfigurationRecord {
    #[serde(rename = "ClusterID")]
    cluster_id: String,
    #[serde(flatten)]
    configuration: CaConfiguration,
}

/// The records of an archive about its authority.
#[derive(Default)]
pub(super) struct Found {
    pub roots: Vec<RootRecord>,
    pub keys: Vec<KeyRecord>,
    pub configuration: Option<ConfigurationRecord>,
}

impl Found {
    /// Takes the authority over, if there is one.
    ///
    /// # Errors
    /// The servers cannot sign with it. The error names what is left out.
    pub fn load(mut self, state: &mut State, now: GoTime) -> Result<(), &'static str> {
        let Some(ConfigurationRecord { cluster_id, mut configuration }) = self.configuration else { return Ok(()) };
        if configuration.provider != PROVIDER {
            return Err("Connect CA whose key is in Vault or at AWS");
        }
        configuration.config = configuration.config.respelled();
        configuration.config.rules().map_err(|_| "Connect CA with an invalid configuration")?;
        self.roots.sort_by_key(|record| !record.active);
        let mut all = Vec::new();
        for root in &self.roots {
            let retired = Some(root.rotated_out_at).filter(|time| !root.active && *time != GoTime::default());
            let own = self.keys.iter().find(|key| retired.is_none() && key.root_cert.trim() == root.root_cert.trim());
            let key = own.map(|own| key::parse(&own.private_key)).transpose();
            let key = key.map_err(|_| "Connect CA with a key on the curve P-224 or P-521")?;
            if root.active && key.is_none() {
                return Err("Connect CA of a secondary datacenter");
            }
            let authority = Authority::of(cluster_id.clone(), &root.root_cert, key.as_ref());
            let authority = authority.map_err(|_| "Connect CA with a root certificate that cannot be used")?;
            let authority = Authority { create_index: root.create_index, retired, ..authority };
            all.push(Arc::new(match key {
                _ if root.active => authority,
                Some(_) => Authority { published: Some(now), ..authority },
                None => authority.retire(now),
            }));
        }
        if !self.roots.first().is_some_and(|record| record.active) {
            return Err("Connect CA without an active root");
        }
        let indexes = self.roots.iter().map(|record| record.modify_index);
        state.indexes.authorities = indexes.fold(configuration.modify_index, u64::max);
        state.authorities = all.into();
        state.ca_configuration = Some(Arc::new(configuration));
        Ok(())
    }
}

/// Writes the authority so that Consul goes on to sign with it.
pub(super) fn write(state: &State, out: &mut Records<'_>) -> io::Result<()> {
    let Some(active) = state.authorities.first() else { return Ok(()) };
    let configuration = state.ca_configuration();
    for (at, authority) in state.authorities.iter().enumerate() {
        let root = authority.shown(at == 0);
        if root.active || authority.published.is_some() {
            let record = KeyRecord {
                id: if root.active { id_of_key(&configuration.config) } else { root.id.clone() },
                private_key: pem_of("PRIVATE KEY", &authority.key.0),
                root_cert: pem(&authority.certificate.0),
                create_index: root.create_index,
                modify_index: root.modify_index,
            };
            out.put(KEY, &record)?;
        }
        out.put(ROOT, &WrittenRoot { rotated_out_at: authority.retired.unwrap_or_default(), root })?;
    }
    out.put(CONFIGURATION, &ConfigurationRecord { cluster_id: active.cluster.clone(), configuration })?;
    out.index("connect-ca-roots", state.authorities_index())
}

/// Returns the ID under which Consul looks for the key that signs.
fn id_of_key(config: &CaConfig) -> String {
    colons(&Sha256::digest(format!("{},{},true", config.private_key(), config.root_cert())))
}
