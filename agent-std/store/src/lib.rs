//! Keeps the state of the cluster the same on all servers: raft, and the state store.

pub mod acl_builtin;
pub mod acl_hash;
pub mod archive;
pub mod authority;
pub mod consensus;
pub mod raft;
pub mod state;
pub mod stored_gzip;
