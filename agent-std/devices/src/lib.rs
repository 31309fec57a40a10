//! The gateway for devices that sleep, or that are too small for gossip. Each device becomes a node of the catalog,
//! with a health check, services and a DNS name. `docs/sleeping-devices.md` and `docs/mqtt-devices.md` say how to use it.
//!
//! ```text
//! devices ─ datagrams ─> run (sockets, calls) ─> Gateway (decides) ─> run ─ transactions ─> catalog
//! ```
//!
//! These rules explain most of the code:
//!
//! 1. A device promises when it reports again at the latest. Its check is critical as soon as it breaks the promise.
//! 2. Any gateway may hear a device. The catalog names the last one that did, and that one watches the promise. If it
//!    fails, all others do.
//! 3. No clocks are compared. A gateway measures a promise with its own timer. It starts anew with each report, when the
//!    gateway becomes responsible, and when it finds that another one has written the node. So a restart or a takeover can
//!    delay "critical", but never cause it.
//! 4. The catalog is only written when something changes, not for each report.
//! 5. Every write depends on the indexes of the node and of the device's record. So a gateway with an old view changes
//!    nothing.

mod catalog;
mod device;
mod gateway;
mod mqtt;
mod record;
mod run;
#[cfg(test)]
mod sim;
mod stats;
#[cfg(test)]
mod tests;

pub use catalog::{
    AREA, BROKER, CHECK, DEVICE, DISPLAY_NAME, GATEWAY, IDENTIFIER, MANUFACTURER, MODEL, MQTT, UDP, WITHIN,
};
pub use mqtt::{BrokerProblems, LOCKS, UNUSABLE, Unusable, UnusableList, read_broker, watch_abandoned};
pub use record::{KEYS, MAX_SERVICES, Record, Service, is_name};
pub use run::{Parts, run};
pub use stats::Stats;

/// The service that each gateway registers on its own node.
pub const SERVICE: &str = agent_config::DeviceGateway::SERVICE;
/// The shortest promise in seconds, and the longest: 30 days.
pub const PROMISE: std::ops::RangeInclusive<u32> = 5..=30 * 24 * 60 * 60;
