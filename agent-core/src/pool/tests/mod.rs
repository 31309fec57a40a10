//! Pools in a small network without losses and with a virtual clock. The simulator tests bad networks.

mod amplification;
mod conflicts;
mod hostile;
mod joining;
mod lifecycle;
mod peer_limits;
mod probing;
mod queries;
mod reap_and_reconnect;
mod reminders;
#[cfg(feature = "server")]
mod verdicts;
mod world;

use world::*;

use super::{own_record::encode_tags, *};
use crate::{
    api::{Outcome, StreamInput},
    config::Timing,
    time::Duration,
    wire::{gossip, msgpack::Writer, push_pull::Clocks, serf::Filters, tags::MAX_META},
};
