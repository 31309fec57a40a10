//! The agent's configuration. [`Keys`] has it as written, and [`Settings`] has it resolved and checked
//! (config.md §1–§5).
//!
//! ```text
//! files, flags ─parse─▶ JSON values ─schema─▶ known keys, right types ─merge─▶ one value ─read─▶ Keys ─resolve─▶ Settings
//! ```
//!
//! Lictor does not silently ignore a key that only Consul supports. The agent warns about it, or refuses to start if
//! protection would be missing. Only values that match what Lictor does anyway are accepted without a warning, such as
//! `enable_debug: false`. See `unsupported`.

pub mod duration;
pub mod load;
pub mod meta;
pub mod schema;
pub mod secret;

mod acl;
mod addresses_and_ports;
mod auto_encrypt;
mod broker;
mod connect;
pub mod definition;
mod definitions;
mod devices;
mod dns;
mod given;
mod gossip;
mod keys;
mod lan;
mod lictor;
mod limits;
mod logging;
mod node;
mod notify;
mod problems;
mod raft;
mod retry_join;
mod settings;
pub mod sockaddr;
pub mod telemetry;
mod tls;
mod ui_url;
mod unsupported;
mod validate;
mod watch;
mod web;

pub use logging::level as log_level;

pub use acl::{Acl, AclDefault, AclDown, AclTokens};
pub use addresses_and_ports::{Listen, Ports};
pub use auto_encrypt::AutoEncrypt;
pub use broker::Broker;
pub use connect::{Mesh, MeshObstacle};
pub use devices::DeviceGateway;
pub use dns::{DnsConfig, Recursor, SoaKeys};
pub use given::GivenSettings;
pub use keys::Keys;
pub use lan::Lan;
pub use limits::{Rate, RpcLimits};
pub use notify::{AlertFormat, Notify, Receiver, Webhook};
pub use settings::Settings;
pub use tls::{Tls, TlsRules, TlsVersion};
pub use ui_url::UiUrl;
pub use validate::{datacenter_name, undiscoverable};
pub use watch::RawWatch;
