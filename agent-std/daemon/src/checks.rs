//! The checks that the host runs for the core, and their results over a restart. The core watches TTLs itself,
//! and the driver runs scripts.

pub(crate) mod alias;
pub(crate) mod docker;
pub(crate) mod grpc;
pub(crate) mod http;
#[cfg(test)]
mod https_tests;
pub(crate) mod last_results;
pub(crate) mod probe;
mod shown_url;
pub(crate) mod trial;
