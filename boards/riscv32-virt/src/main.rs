//! Firmware for QEMU's RISC-V machine `virt`: an agent whose service is a thermometer.
//!
//! This file only connects the parts. The machine's drivers are in the other files, the application is in `shared`, the
//! agent in `agent-embedded`.
#![no_std]
#![no_main]

use core::panic::PanicInfo;

use agent_core::agent::{REQUEST_MIN, WATCH_MIN};
use agent_embedded::{
    Board, Place,
    report::{BOARD, FIRMWARE, Reset},
};
use embassy_executor::Spawner;
use shared::{
    control::Controls,
    entropy, idle, settings,
    store::{self, HostFile, Store},
    thermometer::Start,
};
use static_cell::ConstStaticCell;

mod net;
mod time;
mod trap;
mod uart;

use net::Ethernet;
use uart::Uart0;

agent_core::lictor_memory! {
    struct Memory {
        members: 32, services: 4, checks: 8, connections: 3, queries: 1,
        outbox: 1024, stage: 1024, request: REQUEST_MIN, watch: WATCH_MIN,
    }
}

static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));

/// Node metadata for the catalog.
const META: &[(&str, &str)] = &[(BOARD, env!("CARGO_PKG_NAME")), (FIRMWARE, env!("CARGO_PKG_VERSION"))];

const CONTROLS: Controls = Controls { reset: trap::reset, led: None };

#[riscv_rt::entry]
fn main() -> ! {
    shared::crashes::paint_stack();
    time::start();
    uart::start();
    idle::run(start)
}

/// Starts the tasks. If this were inlined, its temporary values would stay on the stack forever.
#[inline(never)]
fn start(spawner: Spawner) {
    let card = Ethernet::start().expect("the machine was started with a virtio network card");
    let board = Board { mac: card.mac(), seed: entropy::of_host(), meta: META };
    let store = Store::new(HostFile::find(), 0);
    let (settings, store) = settings::load_or_wait::<Uart0, _>(store, board, store::restart);
    // The machine does not say why it started.
    let start = Start { settings, board, entropy: entropy::of_host(), reset: Reset::Unknown, store };
    spawn_tasks(spawner, card, start);
}

shared::tasks! { agent: LICTOR, network: Ethernet, serial: Uart0, flash: HostFile, controls: CONTROLS }

#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    riscv::interrupt::disable();
    shared::log::panicked(info, trap::reset)
}
