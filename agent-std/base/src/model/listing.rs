//! The method `Internal.Listing`, which returns lists for the web UI. Only Lictor's servers have it.

use serde::{Deserialize, Serialize};

use super::{Map, QueryOptions, common::QueryMeta, is_zero};

/// `Internal.Listing`
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ListingRequest {
    /// Datacenter.
    pub datacenter: String,
    /// The list: `boards`, `nodes`, `services` or `overview`. Empty means `nodes`. Of the fields below, only `limit` and
    /// `by` affect `overview`.
    pub list: String,
    /// Words that must all occur; see the manual's page on the web UI.
    #[serde(skip_serializing_if = "is_zero")]
    pub search: String,
    /// Only rows with one of these statuses, separated by commas. Empty means all.
    #[serde(skip_serializing_if = "is_zero")]
    pub status: String,
    /// Only the nodes whose metadata `site` has this value, or the services that have an instance on one.
    #[serde(skip_serializing_if = "is_zero")]
    pub site: String,
    /// The number of days that the availability and the timeline of each row cover: 1, 7 or 30. With 0, rows have neither.
    #[serde(skip_serializing_if = "is_zero")]
    pub days: u64,
    /// The name of a reading that each row is to have. Servers without
    /// [`Feature::READINGS`](crate::feature::Feature::READINGS) ignore it.
    #[serde(skip_serializing_if = "is_zero")]
    pub reading: String,
    /// `Name`, `Status`, `Size`, `Signal`, `Reading` or `Availability`. A suffix `:desc` reverses the order. Empty means by status, or, with a search, first
    /// what is called like its first word.
    #[serde(skip_serializing_if = "is_zero")]
    pub sort: String,
    /// Number of rows to skip.
    pub offset: u64,
    /// Maximum number of rows. 0 means 100. For `overview`, it is that of problems, and 0 means 20.
    pub limit: u64,
    /// If this is given, `overview` has a map of all nodes and their last 24 hours. The nodes are grouped by this key of
    /// their metadata, or by their names if it is `name`. If no key of the nodes is meant, the server chooses one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
    /// Address and port of the leader, which is marked in a list of nodes.
    #[serde(skip_serializing_if = "is_zero")]
    pub leader: String,
    /// Asks for the server's findings instead of the list. Servers without
    /// [`Feature::FINDINGS_REQUESTS`](crate::feature::Feature::FINDINGS_REQUESTS) ignore it.
    #[serde(skip_serializing_if = "is_zero")]
    pub findings: bool,
    /// What the requesting agent has observed in gossip itself, by the member's name. The page shows it as problems.
    /// The servers that ignore `findings` ignore this too.
    #[serde(skip_serializing_if = "is_zero")]
    pub observed: Map<String>,
    /// Options of the read.
    #[serde(flatten)]
    pub options: QueryOptions,
}

/// The reply of `Internal.Listing` and `Internal.Plots`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct ListingReply {
    /// JSON for the web page.
    pub page: String,
    /// The server's version of Lictor. Servers of 0.1.0 send none.
    pub version: String,
    /// 1 if the page has findings. Agents of 0.1.0 discard it otherwise.
    pub model: u64,
    /// Index and freshness.
    #[serde(flatten)]
    pub meta: QueryMeta,
}
