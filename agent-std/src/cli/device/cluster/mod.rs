//! What the cluster has for boards: their tokens, policies and nodes, and the settings that they take from it.

pub(crate) mod admit;
pub(crate) mod board_acls;
pub(crate) mod cluster_settings;
pub(crate) mod nodes;
pub(crate) mod policy;
pub(crate) mod remote;
pub(crate) mod signing_key;
