//! Devices that are members of a cluster through gateways, and the broker behind which some of them are.

mod broker;
mod sleeper;
mod thing;

pub use broker::Broker;
pub use sleeper::{Firmware, Sleeper, Socket};
pub use thing::{Kind, Thing};
