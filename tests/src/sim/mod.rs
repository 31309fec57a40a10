//! Whole clusters in one process, with virtual time and a network whose faults come from a seed. The members are the
//! unchanged core.
//!
//! ```text
//! model       the simulated world: passes each event to its machine, and schedules what the machine asks for
//! clock       events in order of virtual time
//! net         the network: loss, duplicates, delay, partitions
//! tcp         connections, which can stall and break
//! pool        the core's gossip pool as a machine of the world
//! cluster     starts, stops and observes the members of a cluster
//! invariants  conditions that must hold after every step
//! churn       random clusters: each grows, is disturbed, and recovers
//! scenarios   one scenario for each kind of fault
//! device      scenarios with a device on expensive links, and on links that fail
//! rejoin      a server that restarts among devices
//! verdicts    isolated members, and how soon servers find dead ones
//! scale       scenarios with thousands of members
//! ```
//!
//! A seed determines a run completely. It can be repeated exactly, and each time it has the same
//! [`model::World::trace`].

pub mod churn;
pub mod clock;
pub mod cluster;
pub mod device;
pub mod invariants;
pub mod model;
pub mod net;
pub mod pool;
pub mod rejoin;
pub mod scale;
pub mod scenarios;
pub mod tcp;
#[cfg(test)]
mod tests;
pub mod verdicts;
