//! Types that several families of methods share: bytes, durations, and the common parts of reads.

use std::{fmt, time::Duration};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

use super::{Nanos, is_zero};
use crate::{text::is_uuid, time::unix_now};

/// Go's `[]byte`: raw on the RPC port, base64 in JSON.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ByteString(pub Vec<u8>);

impl Serialize for ByteString {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&BASE64.encode(&self.0))
        } else {
            serializer.serialize_bytes(&self.0)
        }
    }
}

impl<'de> Deserialize<'de> for ByteString {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            return crate::text::decode_base64(text).map(ByteString).map_err(de::Error::custom);
        }
        struct Raw;
        impl<'de> de::Visitor<'de> for Raw {
            type Value = ByteString;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<ByteString, E> {
                Ok(ByteString(bytes.to_vec()))
            }

            fn visit_str<E>(self, text: &str) -> Result<ByteString, E> {
                Ok(ByteString(text.as_bytes().to_vec()))
            }
        }
        deserializer.deserialize_bytes(Raw)
    }
}

impl From<Vec<u8>> for ByteString {
    fn from(bytes: Vec<u8>) -> Self {
        ByteString(bytes)
    }
}

impl From<&str> for ByteString {
    fn from(text: &str) -> Self {
        ByteString(text.as_bytes().to_vec())
    }
}

/// Go's `time.Time` in UTC: 15 bytes on the RPC port (rpc.md §4), RFC 3339 in JSON. The default is Go's zero time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct GoTime {
    /// Seconds since the year 1.
    seconds: i64,
    nanos: u32,
}

/// Go's zero time.
const ZERO: &str = "0001-01-01T00:00:00Z";

impl GoTime {
    /// Seconds from the year 1 to 1970.
    const UNIX: i64 = 62_135_596_800;
    /// Nanoseconds in a second.
    const SECOND: i64 = 1_000_000_000;
    /// Version of the binary form.
    const VERSION: u8 = 1;
    /// The binary form marks UTC with an offset of -1.
    const UTC: [u8; 2] = [0xff, 0xff];

    /// Converts a time since the Unix epoch.
    pub fn from_unix(since: Duration) -> Self {
        let seconds = i64::try_from(since.as_secs()).unwrap_or(i64::MAX - Self::UNIX);
        GoTime { seconds: seconds + Self::UNIX, nanos: since.subsec_nanos() }
    }

    /// The current time by the system's clock.
    pub fn now() -> Self {
        GoTime::from_unix(unix_now())
    }

    /// Returns the time that is later by `span`, or earlier if `span` is negative.
    pub fn plus(self, Nanos(span): Nanos) -> Self {
        let nanos = i64::from(self.nanos) + span % Self::SECOND;
        GoTime {
            seconds: self.seconds.saturating_add(span / Self::SECOND + nanos.div_euclid(Self::SECOND)),
            nanos: nanos.rem_euclid(Self::SECOND) as u32,
        }
    }

    /// Returns the time that passed since `earlier`. The result is negative if `earlier` is the later one.
    pub fn since(self, earlier: GoTime) -> Nanos {
        let seconds = self.seconds.saturating_sub(earlier.seconds).saturating_mul(Self::SECOND);
        Nanos(seconds.saturating_add(i64::from(self.nanos) - i64::from(earlier.nanos)))
    }

    fn emit(self) -> [u8; 15] {
        let mut out = [Self::VERSION; 15];
        out[1..9].copy_from_slice(&self.seconds.to_be_bytes());
        out[9..13].copy_from_slice(&self.nanos.to_be_bytes());
        out[13..].copy_from_slice(&Self::UTC);
        out
    }

    fn parse(bytes: &[u8]) -> Option<Self> {
        let [Self::VERSION, seconds @ .., _, _, _, _, _, _] = bytes else { return None };
        let nanos = bytes.get(9..13)?.try_into().ok()?;
        Some(GoTime { seconds: i64::from_be_bytes(seconds.try_into().ok()?), nanos: u32::from_be_bytes(nanos) })
    }

    /// Reads RFC 3339 with any offset from UTC, or Go's zero time, which Go's clients send for a time that is not set.
    pub fn parse_rfc3339(text: &str) -> Option<Self> {
        if text == ZERO {
            return Some(GoTime::default());
        }
        let (local, offset) = match text.strip_suffix(['Z', 'z']) {
            Some(local) => (local, 0),
            None => {
                let (local, offset) = text.split_at_checked(text.len().checked_sub("+00:00".len())?)?;
                let (hours, minutes) = offset.get(1..)?.split_once(':')?;
                let minutes = i64::from(hours.parse::<u8>().ok()?) * 60 + i64::from(minutes.parse::<u8>().ok()?);
                match offset.as_bytes()[0] {
                    b'+' => (local, minutes),
                    b'-' => (local, -minutes),
                    _ => return None,
                }
            }
        };
        // humantime ignores or refuses offsets, and an offset must not remain in the text.
        if local.contains(['+', 'Z']) {
            return None;
        }
        let time = humantime::parse_rfc3339_weak(local).ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
        Some(GoTime::from_unix(time).plus(Nanos(-offset * 60 * Self::SECOND)))
    }

    fn rfc3339(self) -> String {
        let since = u64::try_from(self.seconds.saturating_sub(Self::UNIX)).ok();
        // humantime cannot write later years.
        const YEAR_10000: u64 = 253_402_300_800;
        let since = since.filter(|seconds| *seconds < YEAR_10000);
        let time = since.and_then(|seconds| std::time::UNIX_EPOCH.checked_add(Duration::new(seconds, self.nanos)));
        match time {
            // This is Go's zero time. Other times before 1970 or after 9999 do not occur here.
            None => ZERO.to_owned(),
            // Go writes no zeros at the end of a fraction.
            Some(time) if self.nanos > 0 => {
                let text = humantime::format_rfc3339_nanos(time).to_string();
                format!("{}Z", text.trim_end_matches('Z').trim_end_matches('0'))
            }
            Some(time) => humantime::format_rfc3339_seconds(time).to_string(),
        }
    }
}

/// RFC 3339 in UTC.
impl fmt::Display for GoTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.rfc3339())
    }
}

impl Serialize for GoTime {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.serialize_str(&self.rfc3339())
        } else {
            serializer.serialize_bytes(&self.emit())
        }
    }
}

impl<'de> Deserialize<'de> for GoTime {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = String::deserialize(deserializer)?;
            return GoTime::parse_rfc3339(&text).ok_or_else(|| {
                de::Error::custom(format!("{text:?} is not a time after 1970 as in \"2006-01-02T15:04:05Z\""))
            });
        }
        let ByteString(bytes) = ByteString::deserialize(deserializer)?;
        GoTime::parse(&bytes).ok_or_else(|| de::Error::custom("not Go's binary time"))
    }
}

/// The id of an ACL token that does not reveal its secret: a UUID. The default stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccessorId(u128);

impl AccessorId {
    /// Parses a UUID. Returns the default for any other text.
    pub fn parse(text: &str) -> Self {
        let digits = text.replace('-', "");
        AccessorId(if is_uuid(text) { u128::from_str_radix(&digits, 16).unwrap_or_default() } else { 0 })
    }
}

impl fmt::Display for AccessorId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let AccessorId(id) = self;
        let part = |shift: u32, digits: u32| (id >> shift) & ((1 << (4 * digits)) - 1);
        write!(
            f,
            "{:08x}-{:04x}-{:04x}-{:04x}-{:012x}",
            part(96, 8),
            part(80, 4),
            part(64, 4),
            part(48, 4),
            part(0, 12)
        )
    }
}

impl Serialize for AccessorId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.to_string())
    }
}

impl<'de> Deserialize<'de> for AccessorId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(AccessorId::parse(&String::deserialize(deserializer)?))
    }
}

/// The options of a read, flattened into its request (rpc.md §5). The fields `UseCache`, `MaxAge`, `MustRevalidate` and
/// `StaleIfError` are neither sent nor stored. Only an agent's own cache uses them, and servers ignore them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryOptions {
    /// Secret of the ACL token.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "nil_is_zero")]
    pub token: String,
    /// Block until the index of the result is greater than this. 0 means an immediate answer.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "nil_is_zero")]
    pub min_query_index: u64,
    /// Maximum time to block. 0 means the server's default.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "nil_is_zero")]
    pub max_query_time: Nanos,
    /// Whether any server may answer from its own state, which may be stale.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "nil_is_zero")]
    pub allow_stale: bool,
    /// Whether the leader must first make sure that it still leads.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "nil_is_zero")]
    pub require_consistent: bool,
    /// With `allow_stale`: maximum age of the result. If it is older, the leader is asked.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "nil_is_zero")]
    pub max_stale_duration: Nanos,
    /// Boolean expression that the results must satisfy.
    #[serde(skip_serializing_if = "is_zero", deserialize_with = "nil_is_zero")]
    pub filter: String,
}

impl QueryOptions {
    /// Whether the request has a token. Others must not learn that something is hidden from them.
    pub fn has_token(&self) -> bool {
        !matches!(self.token.as_str(), "" | "anonymous")
    }
}

/// Reads nil as zero. Our decoder usually does this, but flattened fields go through serde's own buffer, which does
/// not.
pub(super) fn nil_is_zero<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// Metadata of an indexed reply, flattened into it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QueryMeta {
    /// The raft index at which the result last changed. It is never 0 if the read can block.
    #[serde(deserialize_with = "nil_is_zero")]
    pub index: u64,
    /// Time since the answering server last heard from the leader.
    #[serde(deserialize_with = "nil_is_zero")]
    pub last_contact: Nanos,
    /// Whether the answering server knows a leader.
    #[serde(deserialize_with = "nil_is_zero")]
    pub known_leader: bool,
    /// Empty on the wire. The HTTP API fills it in.
    #[serde(deserialize_with = "nil_is_zero")]
    pub consistency_level: String,
    /// Whether the token may not see some of the results. It is never set for requests without a token.
    #[serde(rename = "ResultsFilteredByACLs", skip_serializing_if = "is_zero", deserialize_with = "nil_is_zero")]
    pub is_partial: bool,
}

/// Where a request comes from. The reply is sorted by distance from there, unless all fields are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct QuerySource {
    /// Datacenter.
    pub datacenter: String,
    /// Network segment.
    pub segment: String,
    /// Node name.
    pub node: String,
    /// Address.
    pub ip: String,
}

/// Arguments of reads that only need the datacenter: `Status.*`, `Session.List`, `Catalog.ListDatacenters`, …
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DcRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Only nodes with all of this metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node_meta_filters: Option<super::Map<String>>,
    /// Where the request comes from.
    #[serde(skip_serializing_if = "is_zero")]
    pub source: QuerySource,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// Arguments of reads about one node: `Catalog.NodeServices`, `Health.NodeChecks`, `Session.NodeSessions`,
/// `Coordinate.Node`, …
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct NodeRequest {
    /// Datacenter.
    pub datacenter: String,
    /// Node name.
    pub node: String,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// Arguments or a reply without fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Empty {}
