//! Definitions of services and checks, from configuration files and from the HTTP API (config.md §4).
//!
//! A definition is read in two steps: [`RawService`] is what was written, and [`Service`] is the checked result. Files
//! and the HTTP API share both. They differ only in the spelling of keys, which [`crate::schema`] has made the
//! same before the first step.

mod check;
mod mesh;
mod raw_check;
mod service;
mod sidecar;
pub(crate) mod url;
mod watched;

pub use check::{
    Check, CheckKind, CheckTls, FIRST_RUNS, NETWORK_TIMEOUT, OUTPUT_MAX_SIZE, Obstacle, Protocol, SCRIPT_TIMEOUT,
    SECOND_RUN, UnsupportedKind, first_run_step, remote_scripts_off,
};
pub use mesh::{Mesh, proxy_number, proxy_port};
pub use raw_check::{CheckError, RawCheck};
pub use service::{RawService, Service};
pub use sidecar::{owner_id, sidecar_id};
pub use watched::MAX_WATCH_TIMEOUT;
