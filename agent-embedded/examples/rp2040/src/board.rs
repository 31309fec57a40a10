//! The hardware: a W5500-EVB-Pico, or a Raspberry Pi Pico with a W5500 at the same pins.

use agent_embedded::{
    Guard, Handle, Paced, SOCKETS, StatusLed, crash,
    provision::Settings,
    report::Reset,
    update::Panic,
    vitals::{self, PaintedStack},
};
pub use agent_rp2040::{Flash, Rp2040 as Chip, STATE, random};
use agent_rp2040::{
    PolledPin, RunningWatchdog as Watchdog,
    w5500::{BusMemory, SPI_HZ, SharedBus},
};
use embassy_executor::Spawner;
use embassy_futures::join::join3;
use embassy_net::{Stack, StackResources};
use embassy_net_wiznet::{Device, Runner, State, chip::W5500};
use embassy_rp::{
    bind_interrupts, dma,
    gpio::{Input, Level, Output, Pull},
    peripherals::{DMA_CH0, DMA_CH1, SPI0},
    spi::{self, Spi},
};
use embassy_time::{Delay, Timer};
use embedded_hal_bus::spi::ExclusiveDevice;
use static_cell::StaticCell;

bind_interrupts!(struct Irqs {
    DMA_IRQ_0 => dma::InterruptHandler<DMA_CH0>, dma::InterruptHandler<DMA_CH1>;
});

// Log lines go to a debug probe, and the latest ones stay in RAM for `lictor device logs`.
agent_embedded::log_ring! { bytes: 4096, section: ".uninit.log", code: __stext..__etext, output: rtt }

type Bus = ExclusiveDevice<Spi<'static, SPI0, spi::Async>, Output<'static>, Delay>;

/// What the firmware uses of the board.
pub struct Parts {
    pub chip: Chip,
    pub guard: Guard<Watchdog>,
    pub network: Network,
    /// GP25.
    pub led: Output<'static>,
    /// GP2.
    pub door: Input<'static>,
}

/// The W5500, before it has started.
pub struct Network {
    mac: [u8; 6],
    bus: Bus,
    interrupt: PolledPin,
    reset: Output<'static>,
}

/// The W5500, while it runs.
pub struct Card {
    pub mac: [u8; 6],
    bus: SharedBus<Bus>,
}

/// Starts the chip and its watchdog.
pub fn start(spawner: Spawner) -> Parts {
    let p = embassy_rp::init(Default::default());
    let guard = Guard::new(Watchdog::start_with_alarm(p.WATCHDOG));
    // SAFETY: the firmware has no heap.
    let painted = unsafe { PaintedStack::paint_cortex_m_rt() };
    spawner.spawn(measure(painted).expect("started once"));
    let mut chip = Chip::new(p.FLASH);
    let mut config = spi::Config::default();
    config.frequency = SPI_HZ;
    let bus = Spi::new(p.SPI0, p.PIN_18, p.PIN_19, p.PIN_16, p.DMA_CH0, p.DMA_CH1, Irqs, config);
    let Ok(bus) = ExclusiveDevice::new(bus, Output::new(p.PIN_17, Level::High), Delay);
    let (interrupt, reset) = (PolledPin(Input::new(p.PIN_21, Pull::Up)), Output::new(p.PIN_20, Level::High));
    let network = Network { mac: chip.mac().expect("the flash has an ID"), bus, interrupt, reset };
    Parts { chip, guard, network, led: Output::new(p.PIN_25, Level::Low), door: Input::new(p.PIN_2, Pull::Up) }
}

impl Network {
    /// Starts the network, and waits for an address.
    pub async fn connect(self, spawner: Spawner, settings: &Settings<'_>) -> (Stack<'static>, Card) {
        static CHIP: StaticCell<State<8, 8>> = StaticCell::new();
        static BUS: StaticCell<BusMemory<Bus>> = StaticCell::new();
        // Add one for each socket of your own.
        static RESOURCES: StaticCell<StackResources<{ SOCKETS + 4 }>> = StaticCell::new();
        let Network { mac, bus, interrupt, reset } = self;
        let bus = SharedBus::new(BUS.init(BusMemory::new(bus)));
        let started = embassy_net_wiznet::new(mac, CHIP.init_with(State::new), bus.clone(), interrupt, reset).await;
        let (card, runner) = started.expect("the W5500 answers");
        spawner.spawn(carry(runner).expect("started once"));
        let (resources, seed) = (RESOURCES.init_with(StackResources::new), u64::from_le_bytes(random()));
        let (stack, runner) = embassy_net::new(Paced::new(card), settings.stack_config(mac), resources, seed);
        spawner.spawn(network(runner).expect("started once"));
        stack.wait_config_up().await;
        (stack, Card { mac, bus })
    }
}

#[embassy_executor::task]
async fn carry(runner: Runner<'static, W5500, SharedBus<Bus>, PolledPin, Output<'static>>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Device<'static>>>) -> ! {
    runner.run().await
}

/// Feeds the watchdog while the agent and the network work, and recovers the W5500 if it hangs. Reports the uptime and the last
/// reset to `lictor device list`.
#[embassy_executor::task]
pub async fn watch(
    guard: Guard<Watchdog>,
    lictor: Handle,
    stack: Stack<'static>,
    card: Card,
    reset: Reset,
    panic: Option<Panic>,
) -> ! {
    guard
        .run(lictor, stack, reset, panic, async || {
            if !card.bus.restart(card.mac).await {
                defmt::error!("the W5500 does not answer");
            }
        })
        .await
}

/// Reports the depth of the stack as a reading.
#[embassy_executor::task]
async fn measure(stack: PaintedStack) -> ! {
    loop {
        vitals::note_used_stack(stack.deepest());
        // With a battery, add `vitals::set_battery(percent)`.
        Timer::after_secs(30).await;
    }
}

/// Shows on the LED whether the board is a member, and lets it flash after `lictor device identify`.
#[embassy_executor::task]
pub async fn show(mut led: Output<'static>, lictor: Handle, stack: Stack<'static>) {
    static STATUS_LED: StatusLed = StatusLed::new();
    let update = async {
        loop {
            STATUS_LED.update(lictor, stack.is_config_up());
            Timer::after_secs(1).await;
        }
    };
    join3(update, STATUS_LED.identify(lictor), STATUS_LED.show(|is_lit| led.set_level(is_lit.into()))).await;
}

/// Restarts the board, which then reports the backtrace of the panic. If that happens again and again, the previous release returns.
#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    crash::panicked::<Chip>(info)
}

/// Does the same for a fault of the processor.
#[cortex_m_rt::exception]
unsafe fn HardFault(frame: &cortex_m_rt::ExceptionFrame) -> ! {
    crash::faulted::<Chip>(frame.pc(), frame.lr(), log_ring())
}

/// Keeps the backtrace of a hang, just before the watchdog restarts the board.
#[cortex_m_rt::exception]
unsafe fn NonMaskableInt() -> ! {
    crash::hung::<Chip>()
}
