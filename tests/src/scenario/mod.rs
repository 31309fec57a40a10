//! Scenarios for an agent among real ones. Each scenario takes the program under test. A run with the real Consul tests
//! the scenario, and a run with Lictor tests the agent.

pub mod acls;
pub mod cli;
pub mod clones;
pub mod commands;
pub mod federation;
pub mod join;
pub mod keys;
pub mod linear;
pub mod logins;
pub mod lost_rights;
pub mod member;
pub mod mesh_answers;
pub mod mesh_authority;
pub mod mesh_denials;
pub mod mesh_trust;
pub mod mixed;
pub mod mixed_consul;
pub mod pool;
pub mod provisioning;
pub mod rejoin;
pub mod rights;
pub mod rpc;
pub mod setup_commands;
pub mod sidecars;
pub mod snapshot;
pub mod steps;
pub mod tls;
