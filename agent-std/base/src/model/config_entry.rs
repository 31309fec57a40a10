//! `ConfigEntry.*` (rpc.md §6). Consul encodes most of these types as one msgpack byte string. In it, the kind comes
//! before the entry, so that the reader knows which type to decode. An entry of the kind `proxy-defaults` is another
//! byte string inside the first one.

use agent_core::wire::msgpack::Reader;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{DeserializeOwned, Error as _},
    ser::Error as _,
};
use serde_json::Value;

use super::{ByteString, QueryMeta, QueryOptions};
use crate::{
    config_entry::{ConfigEntry, PROXY_DEFAULTS},
    msgpack,
};

/// A change of an entry, as the raft log stores it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigEntryChange {
    /// `upsert`, `upsert-cas` or `delete`.
    pub op: String,
    /// The entry. For `delete`, only its kind and name are needed.
    pub entry: ConfigEntry,
}

/// `ConfigEntry.Apply` and `ConfigEntry.Delete`. Consul's archives contain entries in the same form.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigEntryRequest {
    /// Datacenter.
    pub datacenter: String,
    /// See [`ConfigEntryChange::op`]. Consul's agents leave it empty for a deletion.
    pub op: String,
    /// The entry.
    pub entry: ConfigEntry,
    /// Secret of the ACL token.
    pub token: String,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RequestBody<E> {
    datacenter: String,
    entry: E,
    op: String,
    token: String,
}

impl Serialize for ConfigEntryRequest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let body = RequestBody {
            datacenter: self.datacenter.clone(),
            entry: Travelling(&self.entry),
            op: self.op.clone(),
            token: self.token.clone(),
        };
        pack(serializer, |out| {
            msgpack::append(out, self.entry.kind())?;
            msgpack::append(out, &body)
        })
    }
}

impl<'de> Deserialize<'de> for ConfigEntryRequest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        unpack(deserializer, |values| {
            let (kind, RequestBody { datacenter, entry, op, token }) = values.request()?;
            Ok(ConfigEntryRequest { datacenter, op, entry: checked(&kind, entry)?, token })
        })
    }
}

impl ConfigEntryRequest {
    /// Returns the names of the fields of the entry that are lost if this msgpack is decoded.
    pub fn left_out(encoded: &[u8]) -> Vec<String> {
        let request = msgpack::from_record(encoded).and_then(|ByteString(bytes)| Values(Reader::new(&bytes)).request());
        request.map(|(kind, body)| ConfigEntry::left_out(with_kind(&kind, body.entry))).unwrap_or_default()
    }
}

/// `ConfigEntry.Get`, `.List` and `.ListAll`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ConfigEntryQuery {
    /// Datacenter.
    pub datacenter: String,
    /// Kind. In a list, an empty kind means all.
    pub kind: String,
    /// Name. The case does not matter.
    pub name: String,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// Reply to `ConfigEntry.Get`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigEntryReply {
    /// The entry, or `None` if it does not exist.
    pub entry: Option<ConfigEntry>,
    /// Metadata.
    pub meta: QueryMeta,
}

impl Serialize for ConfigEntryReply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        pack(serializer, |out| {
            msgpack::append(out, self.entry.as_ref().map_or("", ConfigEntry::kind))?;
            self.entry.iter().try_for_each(|entry| msgpack::append(out, &Travelling(entry)))?;
            msgpack::append(out, &self.meta)
        })
    }
}

impl<'de> Deserialize<'de> for ConfigEntryReply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        unpack(deserializer, |values| {
            let kind: String = values.next()?;
            let entry = if kind.is_empty() { None } else { Some(values.entry(&kind)?) };
            Ok(ConfigEntryReply { entry, meta: values.next()? })
        })
    }
}

/// Reply to `ConfigEntry.List`: the entries of one kind.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ConfigEntriesReply {
    /// The kind that was asked for.
    pub kind: String,
    /// Entries, ordered by name.
    pub entries: Vec<ConfigEntry>,
    /// Metadata.
    pub meta: QueryMeta,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ListBody<E> {
    entries: Vec<E>,
    kind: String,
    #[serde(flatten)]
    meta: QueryMeta,
}

impl Serialize for ConfigEntriesReply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let entries = self.entries.iter().map(Travelling).collect();
        let body = ListBody { entries, kind: self.kind.clone(), meta: self.meta.clone() };
        pack(serializer, |out| {
            msgpack::append(out, &self.entries.len())?;
            msgpack::append(out, &self.kind)?;
            msgpack::append(out, &body)
        })
    }
}

impl<'de> Deserialize<'de> for ConfigEntriesReply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        unpack(deserializer, |values| {
            let (_, kind): (u64, String) = (values.next()?, values.next()?);
            let (entries, meta): (Vec<Value>, _) = match kind.as_str() {
                PROXY_DEFAULTS => {
                    let ListBody { entries, meta, .. }: ListBody<ByteString> = values.next()?;
                    (entries.iter().map(|entry| msgpack::from_slice(&entry.0)).collect::<Result<_, _>>()?, meta)
                }
                _ => {
                    let ListBody { entries, meta, .. } = values.next()?;
                    (entries, meta)
                }
            };
            let entries = entries.into_iter().map(|entry| checked(&kind, entry)).collect::<Result<_, _>>()?;
            Ok(ConfigEntriesReply { kind, entries, meta })
        })
    }
}

/// Reply to `ConfigEntry.ListAll`: the entries of all kinds.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct AllConfigEntriesReply {
    /// Entries, ordered by kind and name.
    pub entries: Vec<ConfigEntry>,
    /// Metadata.
    pub meta: QueryMeta,
}

impl Serialize for AllConfigEntriesReply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        pack(serializer, |out| {
            msgpack::append(out, &self.entries.len())?;
            for entry in &self.entries {
                msgpack::append(out, entry.kind())?;
                msgpack::append(out, &Travelling(entry))?;
            }
            msgpack::append(out, &self.meta)
        })
    }
}

impl<'de> Deserialize<'de> for AllConfigEntriesReply {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        unpack(deserializer, |values| {
            let count: u64 = values.next()?;
            let entry = |_| {
                let kind: String = values.next()?;
                values.entry(&kind)
            };
            let entries = (0..count).map(entry).collect::<Result<_, msgpack::Error>>()?;
            Ok(AllConfigEntriesReply { entries, meta: values.next()? })
        })
    }
}

/// `ConfigEntry.ResolveServiceConfig`
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ServiceConfigRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Name of the service behind the proxy.
    pub name: String,
    /// Services that the proxy calls, in the form that agents before 1.8 use.
    pub upstreams: Option<Vec<String>>,
    /// The same services, in the form that agents since 1.8 use.
    #[serde(rename = "UpstreamIDs")]
    pub upstream_ids: Option<Vec<UpstreamId>>,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// The id of a service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct UpstreamId {
    /// Name of the service.
    #[serde(rename = "ID")]
    pub id: String,
}

/// Reply to `ConfigEntry.ResolveServiceConfig`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ServiceConfigReply(pub ServiceConfig);

/// Settings for a service's proxy, from the entry for all proxies and the entry for the service. Nil means that there
/// are none.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ServiceConfig {
    /// Settings of the proxy.
    pub proxy_config: Value,
    /// Settings for each service that the proxy calls, by name.
    pub upstream_configs: Option<super::Map<Value>>,
    /// The same settings, by id.
    #[serde(rename = "UpstreamIDConfigs")]
    pub upstream_id_configs: Option<Vec<UpstreamConfig>>,
    /// How the proxy reaches other datacenters.
    pub mesh_gateway: Value,
    /// Paths that are served without the mesh's TLS.
    pub expose: Value,
    /// Metadata.
    #[serde(flatten)]
    pub meta: QueryMeta,
}

/// Settings for a service that a proxy calls.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UpstreamConfig {
    /// The service.
    pub upstream: UpstreamId,
    /// Its settings.
    pub config: Value,
}

impl Serialize for ServiceConfigReply {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        pack(serializer, |out| msgpack::append(out, &self.0))
    }
}

/// An entry in the form in which it is sent.
struct Travelling<'a>(&'a ConfigEntry);

impl Serialize for Travelling<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0.kind() {
            PROXY_DEFAULTS => pack(serializer, |out| msgpack::append(out, self.0)),
            _ => self.0.serialize(serializer),
        }
    }
}

/// Encodes several values as one byte string.
fn pack<S: Serializer>(
    serializer: S,
    write: impl FnOnce(&mut Vec<u8>) -> Result<(), msgpack::Error>,
) -> Result<S::Ok, S::Error> {
    let mut bytes = Vec::new();
    write(&mut bytes).map_err(S::Error::custom)?;
    serializer.serialize_bytes(&bytes)
}

fn unpack<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    read: impl FnOnce(&mut Values<'_>) -> Result<T, msgpack::Error>,
) -> Result<T, D::Error> {
    let ByteString(bytes) = ByteString::deserialize(deserializer)?;
    read(&mut Values(Reader::new(&bytes))).map_err(D::Error::custom)
}

/// Reads the values in a byte string one after the other.
struct Values<'a>(Reader<'a>);

impl Values<'_> {
    fn next<T: DeserializeOwned>(&mut self) -> Result<T, msgpack::Error> {
        msgpack::from_request(self.0.skip()?)
    }

    /// Reads a kind, and a request with an entry of that kind.
    fn request(&mut self) -> Result<(String, RequestBody<Value>), msgpack::Error> {
        let kind: String = self.next()?;
        let body = match kind.as_str() {
            PROXY_DEFAULTS => {
                let RequestBody { datacenter, entry: ByteString(entry), op, token } = self.next()?;
                RequestBody { datacenter, entry: msgpack::from_request(&entry)?, op, token }
            }
            _ => self.next()?,
        };
        Ok((kind, body))
    }

    fn entry(&mut self, kind: &str) -> Result<ConfigEntry, msgpack::Error> {
        let entry = match kind {
            PROXY_DEFAULTS => msgpack::from_request(&self.next::<ByteString>()?.0)?,
            _ => self.next()?,
        };
        checked(kind, entry)
    }
}

fn checked(kind: &str, entry: Value) -> Result<ConfigEntry, msgpack::Error> {
    ConfigEntry::from_peer(with_kind(kind, entry)).map_err(msgpack::Error::Shape)
}

/// Uses the kind in front of the entry, because Consul's agents leave the kind inside the entry empty for a deletion.
fn with_kind(kind: &str, mut entry: Value) -> Value {
    if let Value::Object(fields) = &mut entry {
        fields.insert("Kind".into(), kind.into());
    }
    entry
}
