//! Firmware for the LM3S6965 evaluation board: an agent whose service is a thermometer.
//!
//! This file only connects the parts. The chip's drivers are in the other files, the application is in `shared`, the
//! agent in `agent-embedded`.
#![no_std]
#![no_main]

use agent_core::agent::REQUEST_MIN;
use agent_embedded::{
    Board, Place,
    report::{BOARD, FIRMWARE},
};
use embassy_executor::Spawner;
use shared::{
    control::Controls, entropy, eth::Ethernet, idle, irq::Irq, port, settings, store::Store, thermometer::Start,
    watchdog::cmsdk,
};
use static_cell::ConstStaticCell;

#[cfg(feature = "buttons")]
mod button;
mod clock;
#[cfg(feature = "door")]
mod door;
mod eth;
mod flash;
mod led;
#[cfg(feature = "channel")]
mod noise;
mod reset;
mod time;
mod uart;

use eth::Controller;
use flash::Flash;
use uart::Uart0;

#[cfg(feature = "tiny")]
agent_core::lictor_memory! {
    struct Memory {
        members: 16, services: 2, checks: 4, connections: 2, queries: 1,
        names: 1024, text: 768, outbox: 768, stage: 768, request: REQUEST_MIN,
    }
}
#[cfg(not(feature = "tiny"))]
agent_core::lictor_memory! {
    struct Memory {
        members: 32, services: 4, checks: 8, connections: 2, queries: 1,
        names: 1440, text: 1280, outbox: 1024, stage: 1024, request: REQUEST_MIN,
    }
}

static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));

/// Node metadata for the catalog.
const META: &[(&str, &str)] = &[(BOARD, env!("CARGO_PKG_NAME")), (FIRMWARE, env!("CARGO_PKG_VERSION"))];

const CONTROLS: Controls = Controls { reset: cortex_m::peripheral::SCB::sys_reset, led: Some(led::set) };

/// GPIO ports: a button has changed.
const PORT_E: Irq = Irq(4);
const PORT_F: Irq = Irq(30);
/// Serial port 0: something arrived.
const UART0: Irq = Irq(5);
/// The watchdog: it was not fed.
const WATCHDOG: Irq = Irq(18);
/// Timer 0 half A: the alarm.
const TIMER0: Irq = Irq(19);
/// Ethernet: a frame arrived.
const ETHERNET: Irq = Irq(42);

shared::vectors! { 43;
    UART0 => port::on_interrupt::<Uart0>,
    TIMER0 => time::on_alarm,
    ETHERNET => on_frame,
    PORT_E => on_edge,
    PORT_F => on_edge;
    WATCHDOG => cmsdk::on_interrupt::<WATCHDOG_BASE>
}

/// The registers of the watchdog.
const WATCHDOG_BASE: usize = 0x4000_0000;

fn on_edge() {
    #[cfg(feature = "buttons")]
    button::on_edge();
}

fn on_frame() {
    #[cfg(feature = "channel")]
    noise::on_frame();
    eth::on_interrupt();
}

#[cortex_m_rt::entry]
fn main() -> ! {
    clock::start();
    let core = cortex_m::Peripherals::take().expect("main runs once");
    time::start(core.SYST);
    uart::start();
    #[cfg(feature = "channel")]
    noise::start();
    idle::run(start)
}

/// Starts the tasks. If this were inlined, its temporary values would stay on the stack forever.
#[inline(never)]
fn start(spawner: Spawner) {
    let board = Board { mac: eth::mac(), seed: entropy::of_host(), meta: META };
    let (settings, store) = settings::load_or_wait::<Uart0, _>(Store::new(Flash::find(), 0), board, flash::restart);
    let start = Start { settings, board, entropy: entropy::of_host(), reset: reset::cause(), store };
    spawn_tasks(spawner, eth::start(), start);
    spawner.spawn(guard().expect("started once"));
    #[cfg(feature = "buttons")]
    spawner.spawn(buttons().expect("started once"));
}

shared::tasks! { agent: LICTOR, network: Ethernet<Controller>, serial: Uart0, flash: Flash, controls: CONTROLS, own: own }

/// Starts the board's own tasks, once the agent runs.
fn own(_spawner: Spawner, _lictor: agent_embedded::Handle) {
    #[cfg(feature = "channel")]
    _spawner.spawn(noise::gather(_lictor).expect("started once"));
    #[cfg(feature = "door")]
    door::start(_spawner, _lictor);
}

/// Feeds the watchdog.
#[embassy_executor::task]
async fn guard() -> ! {
    WATCHDOG.enable();
    // SAFETY: the address is that of the chip's register map.
    unsafe { cmsdk::guard::<WATCHDOG_BASE, { clock::HZ }>() }.await
}

#[cfg(feature = "buttons")]
#[embassy_executor::task]
async fn buttons() -> ! {
    button::watch().await
}
