//! Code that the boards have in common, so that a board's own files are only about its chip.
//!
//! - [`thermometer`]: the application, a service and its checks; `commands` for it
//! - [`settings`], [`serial`], [`entropy`], [`store`]: its settings, its sensor's values, its seed and its saved state
//! - `updates`: new firmware and settings over the network
//! - [`log`](mod@log), [`events`]: log lines; [`watchdog`]: when it is fed; `radio`: Wi-Fi
//! - for chips without a HAL: `tasks!`; `control`, restart and identify; `crashes`, their reports; `idle`, the executor's loop;
//!   `time`, the clock; `eth`, the network card; `port`, the serial port; `irq`, interrupts and faults of Cortex-M; [`reg`](mod@reg), registers
#![no_std]

#[cfg(feature = "words")]
pub mod commands;
#[cfg(feature = "bare")]
pub mod control;
#[cfg(feature = "bare")]
pub mod crashes;
pub mod entropy;
#[cfg(feature = "bare")]
pub mod eth;
pub mod events;
#[cfg(feature = "faulty")]
mod faults;
#[cfg(feature = "bare")]
pub mod idle;
#[cfg(all(feature = "bare", target_arch = "arm"))]
pub mod irq;
pub mod log;
#[cfg_attr(not(feature = "usage"), path = "metered_disabled.rs")]
pub mod metered;
#[cfg(feature = "bare")]
pub mod port;
#[cfg(feature = "radio")]
pub mod radio;
pub mod reg;
pub mod serial;
pub mod settings;
pub mod store;
#[cfg(feature = "bare")]
mod tasks;
pub mod thermometer;
#[cfg(feature = "bare")]
pub mod time;
#[cfg(feature = "update")]
pub mod updates;
pub mod watchdog;
