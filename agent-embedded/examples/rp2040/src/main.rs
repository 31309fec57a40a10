//! An agent on a Raspberry Pi Pico with a W5500, as on WIZnet's W5500-EVB-Pico. Its service `door` is found by DNS while its
//! checks pass.
#![no_std]
#![no_main]

use core::{fmt::Write as _, ops::Range};

use agent_core::{agent::Command, checks::Health, local::CheckDef, local::ServiceDef, time::Duration};
use agent_embedded::{
    Board, Handle, Level, Paced, Place, Probes, SOCKETS, Text, persist::StateStore, provision::Settings,
};
use defmt_rtt as _; // carries the log lines
use embassy_executor::Spawner;
use embassy_net::{Config, StackResources};
use embassy_net_wiznet::{Device, Runner, State, chip::W5500};
use embassy_rp::flash::{Blocking, Flash};
use embassy_rp::gpio::{Input, Level as Pin, Output, Pull};
use embassy_rp::peripherals::{DMA_CH0, DMA_CH1, FLASH, SPI0};
use embassy_rp::{bind_interrupts, clocks::RoscRng, dma, spi, spi::Spi};
use embassy_time::{Delay, Instant};
use embedded_hal_bus::spi::ExclusiveDevice;
use static_cell::{ConstStaticCell, StaticCell};

bind_interrupts!(struct Irqs {
    DMA_IRQ_0 => dma::InterruptHandler<DMA_CH0>, dma::InterruptHandler<DMA_CH1>;
});

type Bus = ExclusiveDevice<Spi<'static, SPI0, spi::Async>, Output<'static>, Delay>;

type Storage = Flash<'static, FLASH, Blocking, { 2048 * 1024 }>;

/// The name of the board in the cluster, and a server.
const NAME: &str = "pico-1";
const SERVER: &str = "192.168.1.10";
/// For a secure cluster: its gossip key, and a token with the role `lictor-board`. Calls then only go through the encrypted channel.
const GOSSIP_KEY: Option<&[u8]> = None;
const TOKEN: Option<&str> = None;
/// Where the agent saves its state: the end of the flash, which memory.x leaves free.
const KEEP: Range<u32> = 0x1f_c000..0x20_0000;
/// What the board offers. Its checks have the numbers of their probes at the end of `main`. If one of them is critical, DNS does
/// not name the board.
const SERVICE: ServiceDef<'static> = ServiceDef {
    checks: &[CheckDef::host("door", 0, Duration::from_secs(1)), CheckDef::host("day", 1, Duration::from_secs(10))],
    ..ServiceDef::new("door", 80)
};

agent_core::lictor_memory! {
    struct Memory { members: 32, services: 2, checks: 4, connections: 2, queries: 1 }
}
static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));

#[embassy_executor::main]
async fn main(spawner: Spawner) {
    static STATE: StaticCell<State<8, 8>> = StaticCell::new();
    static RESOURCES: StaticCell<StackResources<{ SOCKETS + 2 }>> = StaticCell::new();
    static SETTINGS: StaticCell<Settings<'static>> = StaticCell::new();

    let chip = embassy_rp::init(Default::default());
    let mut config = spi::Config::default();
    config.frequency = 33_000_000;
    let bus = Spi::new(chip.SPI0, chip.PIN_18, chip.PIN_19, chip.PIN_16, chip.DMA_CH0, chip.DMA_CH1, Irqs, config);
    let bus = ExclusiveDevice::new(bus, Output::new(chip.PIN_17, Pin::High), Delay).expect("the pin exists");
    let (interrupt, reset) = (Input::new(chip.PIN_21, Pull::Up), Output::new(chip.PIN_20, Pin::High));
    // Every board in a network needs an address of its own.
    let mac = [2, 0, 0, 0, 0, 1];
    let state = STATE.init_with(State::new);
    let (card, runner) = embassy_net_wiznet::new(mac, state, bus, interrupt, reset).await.expect("the W5500 answers");
    spawner.spawn(carry(runner).expect("started once"));
    let random = |_| (0..16).fold(0, |byte, _| byte ^ RoscRng::next_u8());
    let (seed, entropy): ([u8; 32], [u8; 32]) = (core::array::from_fn(random), core::array::from_fn(random));
    let (config, resources) = (Config::dhcpv4(Default::default()), RESOURCES.init_with(StackResources::new));
    let (stack, runner) = embassy_net::new(Paced::new(card), config, resources, seed[0].into());
    spawner.spawn(network(runner).expect("started once"));
    stack.wait_config_up().await;

    let settings = SETTINGS.init(Settings { node_name: NAME, token: TOKEN.unwrap_or(""), ..Settings::default() });
    settings.seeds.push(SERVER).expect("there is room for four");
    settings.keys.extend(GOSSIP_KEY);
    let board = Board { mac, seed: Some(seed), ..Board::default() };
    // Counters, and gossip keys that the cluster has changed: without them, the board might not join again after a restart.
    let (store, saved) = StateStore::open(Storage::new_blocking(chip.FLASH), KEEP, settings).expect("the flash works");
    let (lictor, runner) =
        agent_embedded::resume(LICTOR.take(), stack, settings, &board, &saved).expect("an address and a name");
    lictor.use_channel(Some(&entropy), TOKEN.is_some());
    spawner.spawn(keep(store, lictor).expect("started once"));
    lictor.command(Command::Register(&SERVICE)).expect("there is room for two");

    // The door connects this pin with ground.
    let mut door = Level::low(Input::new(chip.PIN_2, Pull::Up));
    // Any closure is a check too. This one is critical after a day, so that somebody looks.
    let mut day = |output: &mut Text| {
        let hours = Instant::now().as_secs() / 3600;
        let _ = write!(output, "runs for {hours} hours");
        if hours < 24 { Health::Passing } else { Health::Critical }
    };
    runner.run(&mut Probes::new(&mut [&mut door, &mut day])).await
}

#[embassy_executor::task]
async fn carry(runner: Runner<'static, W5500, Bus, Input<'static>, Output<'static>>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Device<'static>>>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn keep(mut store: StateStore<Storage>, lictor: Handle) -> ! {
    store.run(lictor).await
}

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    defmt::error!("{}", defmt::Display2Format(info));
    cortex_m::peripheral::SCB::sys_reset()
}
