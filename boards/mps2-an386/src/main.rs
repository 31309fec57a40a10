//! Firmware for the MPS2 board with AN386: an agent whose service is a thermometer.
//!
//! This file only connects the parts. The board's drivers are in the other files, the application is in `shared`, the
//! agent in `agent-embedded`.
#![no_std]
#![no_main]

use agent_core::agent::{REQUEST_MIN, WATCH_MIN};
use agent_embedded::{
    Board, Place, Secure,
    credentials::Credentials,
    report::{BOARD, FIRMWARE, Reset},
    tls::{self, TlsBuffers},
};
use cortex_m::peripheral::{NVIC, SCB};
use embassy_executor::raw;
use embassy_sync::once_lock::OnceLock;
use shared::{
    control::Controls,
    entropy,
    eth::Ethernet,
    idle::{self, line_executor},
    irq::Irq,
    port, reg, settings,
    store::{self, HostFile, Store},
    thermometer::{Start, Tls},
    watchdog::cmsdk,
};
use static_cell::ConstStaticCell;

mod eth;
mod time;
mod uart;

use eth::Controller;
use uart::Uart0;

agent_core::lictor_memory! {
    struct Memory {
        members: 32, services: 4, checks: 8, connections: 3, queries: 4, outbox: 1024, stage: 1024, request: REQUEST_MIN,
        watch: WATCH_MIN,
    }
}

static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));

/// Node metadata for the catalog.
const META: &[(&str, &str)] = &[(BOARD, env!("CARGO_PKG_NAME")), (FIRMWARE, env!("CARGO_PKG_VERSION"))];

const CONTROLS: Controls = Controls { reset: SCB::sys_reset, led: Some(|is_lit| LEDS.write(is_lit.into())) };

reg! {
    /// The two LEDs of the FPGA.
    LEDS = 0x4002_8000;
}

/// Serial port 0: a byte arrived.
const UART0: Irq = Irq(0);
/// Timer 0 has wrapped.
const TIMER0: Irq = Irq(8);
/// Timer 1: the alarm.
const TIMER1: Irq = Irq(9);
/// Ethernet: a frame arrived.
const ETHERNET: Irq = Irq(13);
/// No device uses this line. It runs the executor of everything except TLS.
const WORK: Irq = Irq(30);

/// The registers of the watchdog.
const WATCHDOG_BASE: usize = 0x4000_8000;

shared::vectors! { 31;
    UART0 => port::on_interrupt::<Uart0>,
    TIMER0 => time::on_wrap,
    TIMER1 => time::on_alarm,
    ETHERNET => eth::on_interrupt,
    WORK => work,
}

/// Connects the sockets and the TLS task.
static SECURE: Secure = Secure::new();
/// The executor that [`work`] polls, once it exists.
static WORKER: OnceLock<Worker> = OnceLock::new();

/// The executor of everything except TLS, wrapped so that it can be in a static.
struct Worker(&'static raw::Executor);

// SAFETY: only the handler of its interrupt line polls it, and that does not interrupt itself.
unsafe impl Sync for Worker {}
// SAFETY: as above; it is created before the line is enabled.
unsafe impl Send for Worker {}

#[cortex_m_rt::entry]
fn main() -> ! {
    let mut core = cortex_m::Peripherals::take().expect("main runs once");
    // Devices interrupt the agent, and the agent interrupts TLS.
    // SAFETY: no critical section relies on priorities.
    unsafe { core.NVIC.set_priority(WORK, u8::MAX) };
    time::start();
    uart::start();
    let card = eth::start();
    let board = Board { mac: card.mac(), seed: entropy::of_host(), meta: META };
    let store = Store::new(HostFile::find(), 0);
    let (settings, store) = settings::load_or_wait::<Uart0, _>(store, board, store::restart);
    let credentials = settings::credentials();
    let tls = credentials.map(|credentials| Tls { secure: &SECURE, time_server: tls::time_server(credentials) });
    // The board does not say why it started.
    let start = Start { settings, board, entropy: entropy::of_host(), reset: Reset::Unknown, store, tls };
    let executor = line_executor::start(WORK, |spawner| {
        spawn_tasks(spawner, card, start);
        spawner.spawn(guard().expect("started once"));
    });
    let _ = WORKER.init(Worker(executor));
    NVIC::pend(WORK);
    idle::run(|spawner| {
        if let (Some(credentials), Some(seed)) = (credentials, entropy::of_host()) {
            spawner.spawn(encrypt(credentials, seed).expect("started once"));
        }
    })
}

/// The handler of the interrupt line that runs everything except TLS.
fn work() {
    if let Some(Worker(executor)) = WORKER.try_get() {
        // SAFETY: only this handler polls it, and it does not interrupt itself.
        unsafe { executor.poll() };
    }
}

shared::tasks! { agent: LICTOR, network: Ethernet<Controller>, serial: Uart0, flash: HostFile, controls: CONTROLS }

/// Feeds the watchdog.
#[embassy_executor::task]
async fn guard() -> ! {
    // SAFETY: the address is that of the board's register map.
    unsafe { cmsdk::guard::<WATCHDOG_BASE, 25_000_000>() }.await
}

/// The watchdog's interrupt.
#[unsafe(naked)]
#[unsafe(export_name = "NonMaskableInt")]
unsafe extern "C" fn on_watchdog() {
    core::arch::naked_asm!("b {}", sym cmsdk::on_interrupt::<WATCHDOG_BASE>)
}

/// Runs TLS, which computes for seconds. Everything else interrupts it.
#[embassy_executor::task]
async fn encrypt(credentials: &'static Credentials<'static>, seed: [u8; 32]) -> ! {
    static BUFFERS: ConstStaticCell<TlsBuffers> = ConstStaticCell::new(TlsBuffers::EMPTY);
    tls::run(&SECURE, credentials, seed, BUFFERS.take()).await
}
