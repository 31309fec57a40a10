//! The hardware: a W5500-EVB-Pico, or a Raspberry Pi Pico with a W5500 at the same pins.

use agent_core::{agent::Command, checks::Health, local::CheckDef, time};
use agent_embedded::{
    Handle, Paced, Pulse, SOCKETS, Text,
    provision::Settings,
    report::{self, Report, Reset},
    update::Chip as _,
};
use agent_rp2040::PolledPin;
pub use agent_rp2040::{Flash, Rp2040 as Chip, STATE, random};
use defmt_rtt as _; // carries the log lines
use embassy_executor::Spawner;
use embassy_futures::select::{Either, select};
use embassy_net::{Stack, StackResources};
use embassy_net_wiznet::{Device, Runner, State, chip::W5500};
use embassy_rp::{
    bind_interrupts, dma,
    gpio::{Input, Level, Output, Pull},
    peripherals::{DMA_CH0, DMA_CH1, SPI0},
    spi::{self, Spi},
    watchdog,
};
use embassy_time::{Delay, Duration, Timer};
use embedded_hal_bus::spi::ExclusiveDevice;
use static_cell::StaticCell;

bind_interrupts!(struct Irqs {
    DMA_IRQ_0 => dma::InterruptHandler<DMA_CH0>, dma::InterruptHandler<DMA_CH1>;
});

type Bus = ExclusiveDevice<Spi<'static, SPI0, spi::Async>, Output<'static>, Delay>;

/// The longest time for which the chip's watchdog can wait.
const TIMEOUT: Duration = Duration::from_secs(8);

/// What the firmware uses of the board.
pub struct Parts {
    pub chip: Chip,
    pub watchdog: Watchdog,
    pub network: Network,
    /// GP2.
    pub door: Input<'static>,
}

/// The chip's watchdog, which runs.
pub struct Watchdog(watchdog::Watchdog);

/// The W5500, before it has started.
pub struct Network {
    mac: [u8; 6],
    bus: Bus,
    interrupt: PolledPin,
    reset: Output<'static>,
}

/// Starts the chip and its watchdog.
pub fn start() -> Parts {
    let p = embassy_rp::init(Default::default());
    let mut watchdog = watchdog::Watchdog::new(p.WATCHDOG);
    watchdog.start(TIMEOUT);
    let mut chip = Chip::new(p.FLASH);
    let mut config = spi::Config::default();
    config.frequency = 33_000_000;
    let bus = Spi::new(p.SPI0, p.PIN_18, p.PIN_19, p.PIN_16, p.DMA_CH0, p.DMA_CH1, Irqs, config);
    let Ok(bus) = ExclusiveDevice::new(bus, Output::new(p.PIN_17, Level::High), Delay);
    let (interrupt, reset) = (PolledPin(Input::new(p.PIN_21, Pull::Up)), Output::new(p.PIN_20, Level::High));
    let network = Network { mac: chip.mac().expect("the flash has an ID"), bus, interrupt, reset };
    Parts { chip, watchdog: Watchdog(watchdog), network, door: Input::new(p.PIN_2, Pull::Up) }
}

impl Network {
    /// Starts the network, and waits for an address. Returns the stack and the MAC address.
    pub async fn connect(self, spawner: Spawner, settings: &Settings<'_>) -> (Stack<'static>, [u8; 6]) {
        static CHIP: StaticCell<State<8, 8>> = StaticCell::new();
        // Add one for each socket of your own.
        static RESOURCES: StaticCell<StackResources<{ SOCKETS + 4 }>> = StaticCell::new();
        let Network { mac, bus, interrupt, reset } = self;
        let started = embassy_net_wiznet::new(mac, CHIP.init_with(State::new), bus, interrupt, reset).await;
        let (card, runner) = started.expect("the W5500 answers");
        spawner.spawn(carry(runner).expect("started once"));
        let (resources, seed) = (RESOURCES.init_with(StackResources::new), u64::from_le_bytes(random()));
        let (stack, runner) = embassy_net::new(Paced::new(card), settings.network.into(), resources, seed);
        spawner.spawn(network(runner).expect("started once"));
        stack.wait_config_up().await;
        (stack, mac)
    }
}

#[embassy_executor::task]
async fn carry(runner: Runner<'static, W5500, Bus, PolledPin, Output<'static>>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Device<'static>>>) -> ! {
    runner.run().await
}

impl Watchdog {
    /// Runs `future`, and feeds the watchdog meanwhile.
    pub async fn feed_during<R>(&mut self, future: impl Future<Output = R>) -> R {
        let feeding = async {
            loop {
                self.feed();
                Timer::after_secs(2).await;
            }
        };
        match select(future, feeding).await {
            Either::First(result) | Either::Second(result) => result,
        }
    }

    fn feed(&mut self) {
        self.0.feed(TIMEOUT);
    }
}

/// Feeds the watchdog while the agent and the network work. Reports the uptime and the last reset to `lictor device list`.
#[embassy_executor::task]
pub async fn guard(mut watchdog: Watchdog, lictor: Handle, stack: Stack<'static>, reset: Reset) {
    const CHECK: CheckDef<'static> = CheckDef::ttl(report::CHECK, time::Duration::from_secs(30));
    lictor.command(Command::RegisterCheck(&CHECK)).expect("there is room for eight");
    let mut pulse = Pulse::default();
    while pulse.beats(lictor, stack.is_link_up()) {
        watchdog.feed();
        let (uptime, mut output) = (agent_embedded::now().saturating_since(time::Instant::ZERO), Text::new());
        if (Report { reset, uptime, writes: None, rssi: None, hour: None }).write(&mut output).is_ok() {
            lictor.report(CHECK.id, Health::Passing, &output).expect("it was registered");
        }
        Timer::after_secs(2).await;
    }
    defmt::error!("the agent or the network has stopped: starting again");
}

/// Restarts the board. If that happens again and again, the previous release returns.
#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    defmt::error!("{}", defmt::Display2Format(info));
    Chip::reset()
}
