//! A remote board without gossip, for chips with 32 KB of RAM. Its service `door` is healthy while a door is shut.
//! `docs/reference/board-settings.md` says how to start it. For a product, copy this file, and replace what is below
//! "The board".
#![no_std]
#![no_main]

use core::pin::pin;

use agent_core::{
    agent::{Command, RemoteMemory},
    checks::Health,
    local::{CheckDef, ServiceDef},
    time::Duration,
};
use agent_embedded::{
    Board, Paced, Place, Probe, Probes, REMOTE_SOCKETS, RemoteBuffers, Runner, Text,
    provision::Settings,
    report::{BOARD, FIRMWARE},
};
use embassy_executor::Spawner;
use embassy_net::{Stack, StackResources};
use shared::{
    control::{self, Controls},
    entropy,
    eth::Ethernet,
    idle,
    irq::Irq,
    log::log,
    reg, settings,
};
use static_cell::{ConstStaticCell, StaticCell};

const META: &[(&str, &str)] = &[(BOARD, "door"), (FIRMWARE, env!("CARGO_PKG_VERSION"))];
const SERVICE: ServiceDef<'static> =
    ServiceDef { checks: &[CheckDef::host("door", 0, Duration::from_secs(1))], ..ServiceDef::new("door", 80) };

/// Two services and four checks, with 768 bytes for their texts.
static LICTOR: ConstStaticCell<Place<RemoteMemory<2, 4, 768>, RemoteBuffers>> =
    ConstStaticCell::new(Place::without_gossip(RemoteMemory::EMPTY));

#[cortex_m_rt::entry]
fn main() -> ! {
    start_chip();
    idle::run(spawn_tasks)
}

#[inline(never)] // its temporary values would stay on the stack forever
fn spawn_tasks(spawner: Spawner) {
    static SETTINGS: StaticCell<Settings<'static>> = StaticCell::new();
    /// One more socket is for DHCP.
    static RESOURCES: StaticCell<StackResources<{ REMOTE_SOCKETS + 1 }>> = StaticCell::new();

    let settings = &*SETTINGS.init(Settings::decode(settings::page()).unwrap_or_else(|why| stop(why.as_str())));
    let [a, b, c, d, ..] = random();
    let resources = RESOURCES.init_with(StackResources::new);
    let seed = u32::from_le_bytes([a, b, c, d]).into();
    let (stack, runner) =
        embassy_net::new(Paced::new(eth::start()), settings.stack_config(eth::mac()), resources, seed);
    spawner.spawn(network(runner).expect("started once"));
    spawner.spawn(agent(spawner, stack, settings).expect("started once"));
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Ethernet<eth::Controller>>>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn agent(spawner: Spawner, stack: Stack<'static>, settings: &'static Settings<'static>) {
    stack.wait_config_up().await;
    let runner = start_agent(spawner, stack, settings);
    let mut door = |_: &mut Text| if DOOR.read() == 0 { Health::Passing } else { Health::Critical };
    let mut probes: [&mut dyn Probe; _] = [&mut door];
    let mut host = Probes::new(&mut probes);
    agent_embedded::init_in_place(pin!(None), || runner.run_remote(&mut host)).await
}

#[inline(never)] // as above
fn start_agent(spawner: Spawner, stack: Stack<'static>, settings: &'static Settings<'static>) -> Runner<RemoteBuffers> {
    let board = Board { mac: eth::mac(), seed: Some(random()), meta: META };
    let (lictor, runner) =
        agent_embedded::start_remote(LICTOR.take(), stack, settings, &board).unwrap_or_else(|why| stop(why.as_str()));
    lictor.add_entropy(&random());
    lictor.command(Command::Register(&SERVICE)).expect("there is room for two");
    control::start(spawner, lictor, &CONTROLS);
    runner
}

fn stop(why: &str) -> ! {
    log!(error, "no agent: {=str}", why);
    idle::halt()
}

// The board. Its drivers are those of its other firmware.

#[path = "../src/clock.rs"]
#[expect(dead_code, reason = "the other firmware needs the speed for its watchdog")]
mod clock;
#[path = "../src/eth.rs"]
mod eth;
#[path = "../src/led.rs"]
mod led;
#[path = "../src/time.rs"]
mod time;

/// For `lictor device restart` and `identify`.
const CONTROLS: Controls = Controls { reset: cortex_m::peripheral::SCB::sys_reset, led: Some(led::set) };

/// The interrupt lines of the alarm and of the network.
const TIMER0: Irq = Irq(19);
const ETHERNET: Irq = Irq(42);
shared::vectors! { 43; TIMER0 => time::on_alarm, ETHERNET => eth::on_interrupt }

reg! {
    /// The pin PE3, which a shut door connects with ground: the address contains the mask.
    DOOR = 0x4002_4000 + (1 << 3 << 2);
    /// Port E: pull-up.
    PUR_E = 0x4002_4510;
    /// Port E: digital function.
    DEN_E = 0x4002_451C;
}

fn start_chip() {
    clock::start();
    time::start(cortex_m::Peripherals::take().expect("main runs once").SYST);
    PUR_E.write(1 << 3);
    DEN_E.write(1 << 3);
}

/// This chip has no random number generator, so the bytes come from QEMU's host.
fn random() -> [u8; 32] {
    entropy::of_host().unwrap_or_else(|| stop("there is no source of entropy"))
}
