//! Firmware for the Nucleo-H743ZI: an agent whose service is a thermometer.
//!
//! This file only connects the parts. The flash driver is in `flash.rs`, the application in `shared`, the agent in
//! `agent-embedded`.
#![no_std]
#![no_main]

use core::panic::PanicInfo;

use agent_core::agent::REQUEST_MIN;
use agent_embedded::{
    Board, Place, Secure, crash,
    report::{BOARD, FIRMWARE},
    tls::{self, TlsBuffers},
    update::{self, Ota, OtaMemory, Product},
    vitals::PaintedStack,
};
use embassy_executor::{InterruptExecutor, Spawner};
use embassy_stm32::{
    Config, Peripherals, bind_interrupts,
    eth::{self, Ethernet, GenericPhy, PacketQueue, Sma},
    exti::{self, ExtiInput},
    gpio::{Level, Output, Pull, Speed},
    interrupt::{self, InterruptExt, Priority},
    mode::Async,
    peripherals::{ETH, ETH_SMA, IWDG1, RNG, USART3},
    rcc,
    rng::{self, Rng},
    uid,
    usart::{self, BufferedUart},
    wdg::IndependentWatchdog,
};
use shared::{
    entropy, reg, serial, settings,
    store::Store,
    thermometer::{self, STATUS_LED, Start, Tls},
    watchdog,
};
use static_cell::{ConstStaticCell, StaticCell};

mod flash;
mod hang;
mod own;
mod startup;
mod token;
mod updates;
mod word;

use flash::Careful;
use updates::Stm32;

bind_interrupts!(struct Irqs {
    ETH => eth::InterruptHandler;
    EXTI15_10 => exti::InterruptHandler<interrupt::typelevel::EXTI15_10>;
    RNG => rng::InterruptHandler<RNG>;
    USART3 => usart::BufferedInterruptHandler<USART3>;
});

// Log lines go to a debug probe, and the latest ones stay in RAM for `lictor device logs`.
agent_embedded::log_ring! { bytes: 4096, section: ".uninit.log", code: __stext..__etext, output: rtt }

// Updates need the third connection, and `watch`.
agent_core::lictor_memory! {
    struct Memory {
        members: 128, services: 8, checks: 16, connections: 3, queries: 4, outbox: 4096, stage: 2048, request: REQUEST_MIN,
        watch: 128 + 4096,
    }
}

static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));
static PRODUCT: Product = Product::new(env!("CARGO_PKG_NAME"));
static OTA: ConstStaticCell<OtaMemory> = ConstStaticCell::new(OtaMemory::new());

/// Node metadata for the catalog.
const META: &[(&str, &str)] = &[(BOARD, env!("CARGO_PKG_NAME")), (FIRMWARE, env!("CARGO_PKG_VERSION"))];

/// Connects the sockets and the TLS task.
static SECURE: Secure = Secure::new();
/// The executor of everything except TLS.
static WORK: InterruptExecutor = InterruptExecutor::new();

/// Runs [`WORK`] in the interrupt of HDMI's control line, which the board does not have.
#[embassy_stm32::interrupt]
fn CEC() {
    // SAFETY: nothing else calls it, and the interrupt is enabled only when the executor starts.
    unsafe { WORK.on_interrupt() }
}

type Card = Ethernet<'static, ETH, GenericPhy<Sma<'static, ETH_SMA>>>;

/// Starts everything, and then runs TLS. A handshake takes long to compute, so everything else interrupts it.
#[embassy_executor::main]
async fn main(spawner: Spawner) {
    static BUFFERS: ConstStaticCell<TlsBuffers> = ConstStaticCell::new(TlsBuffers::EMPTY);

    let mut chip = embassy_stm32::init(clocks());
    // SAFETY: the firmware has no heap.
    let painted = unsafe { PaintedStack::paint_cortex_m_rt() };
    spawner.spawn(thermometer::measure(painted).expect("started once"));
    let mut core = cortex_m::Peripherals::take().expect("main runs once");
    // Otherwise the processor waits for the flash. The data cache stays off, because Ethernet's DMA would not see through it.
    core.SCB.enable_icache();
    hang::start(core.SYST);
    let mut generator = Rng::new(chip.RNG.reborrow(), Irqs);
    let [seed, entropy, secret] = [(); 3].map(|()| entropy::draw(|out| generator.fill_bytes(out)));
    drop(generator);
    let credentials = flash::credentials();
    let tls = credentials.map(|credentials| Tls { secure: &SECURE, time_server: tls::time_server(credentials) });
    // The interrupts of all peripherals have a higher priority.
    interrupt::CEC.set_priority(Priority::P15);
    WORK.start(interrupt::CEC).spawn(work(chip, seed, entropy, tls).expect("started once"));
    if let Some(credentials) = credentials {
        tls::run(&SECURE, credentials, secret, BUFFERS.take()).await
    }
}

#[embassy_executor::task]
async fn work(chip: Peripherals, seed: [u8; 32], entropy: [u8; 32], tls: Option<Tls>) -> ! {
    static PACKETS: StaticCell<PacketQueue<4, 4>> = StaticCell::new();
    // The longest line must fit, because the driver does not wake tasks that wait for room.
    static BUFFERS: ConstStaticCell<[[u8; 256]; 2]> = ConstStaticCell::new([[0; 256]; 2]);

    // SAFETY: embassy's executor polls this task.
    let spawner = unsafe { Spawner::for_current_executor() }.await;
    // The start of the network card waits without end if the card gets no clock, so the watchdog runs before.
    let mut watchdog = IndependentWatchdog::new(chip.IWDG1, watchdog::SECONDS * 1_000_000);
    watchdog.unleash();
    spawner.spawn(guard(watchdog).expect("started once"));
    let board = Board { mac: mac(uid::uid()), seed: Some(seed), meta: META };
    let mut ota = Ota::start(Stm32(chip.FLASH), &PRODUCT, OTA.take());
    let store = Store::new(ota.flash(), word::BASE);
    // The serial port that the board's probe connects to USB.
    let mut config = usart::Config::default();
    config.baudrate = 9600;
    // The input floats while the probe has no power.
    config.rx_pull = Pull::Up;
    let [sent, heard] = BUFFERS.take();
    let port = BufferedUart::new(chip.USART3, chip.PD9, chip.PD8, sent, heard, Irqs, config)
        .expect("the clocks below allow its speed");
    let settings = match settings::read(ota.settings_page()) {
        Ok(settings) => settings,
        Err(why) => {
            watchdog::fed_while(settings::serve(port, store, &board, why)).await;
            update::restart::<Stm32>()
        }
    };
    let packets = PACKETS.init_with(PacketQueue::new);
    let card = Ethernet::new(
        packets,
        chip.ETH,
        Irqs,
        chip.PA1,
        chip.PA7,
        chip.PC4,
        chip.PC5,
        chip.PG13,
        chip.PB13,
        chip.PG11,
        board.mac,
        chip.ETH_SMA,
        chip.PA2,
        chip.PC1,
    );
    let (stack, runner) = thermometer::network(card, settings, &board);
    spawner.spawn(network(runner).expect("started once"));
    let start = Start { settings, board, entropy: Some(entropy), reset: ota.reset_cause(), store, tls };
    // The green LED.
    spawner.spawn(show(Output::new(chip.PB0, Level::Low, Speed::Low)).expect("started once"));
    let pin = ExtiInput::new(chip.PC13, chip.EXTI13, Pull::None, Irqs);
    spawner.spawn(lictor(spawner, stack, start, pin, ota).expect("started once"));
    serial::listen(port).await
}

#[embassy_executor::task]
async fn show(mut led: Output<'static>) -> ! {
    STATUS_LED.show(|is_lit| led.set_level(is_lit.into())).await
}

#[embassy_executor::task]
async fn network(mut runner: thermometer::Network<Card>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn lictor(
    spawner: Spawner,
    stack: thermometer::Stack,
    start: Start<Careful>,
    pin: ExtiInput<'static, Async>,
    ota: Ota<Stm32>,
) {
    let started = |lictor: agent_embedded::Handle| {
        lictor.use_log_ring(log_ring());
        own::start(spawner, lictor, pin);
    };
    shared::updates::run(spawner, stack, LICTOR.take(), start, ota, started).await
}

/// Feeds the watchdog, which continues to run while a debugger has stopped the processor.
#[embassy_executor::task]
async fn guard(mut watchdog: IndependentWatchdog<'static, IWDG1>) -> ! {
    loop {
        watchdog::works().await;
        watchdog.pet();
        hang::note_feeding();
    }
}

/// A MAC address made from the chip's unique id, because the board has none.
fn mac(id: [u8; 12]) -> [u8; 6] {
    let [a, b, c, d, ..] = agent_core::wire::crc::checksum(&id).to_le_bytes();
    // The second bit of the first byte marks a locally administered address, which no manufacturer has assigned.
    [0x02, id[0], a, b, c, d]
}

/// 400 MHz from the internal oscillator; 48 MHz for the random number generator.
fn clocks() -> Config {
    let mut config = Config::default();
    config.rcc.hsi = Some(rcc::HSIPrescaler::DIV1);
    config.rcc.hsi48 = Some(Default::default());
    // The I/O compensation cell needs this oscillator. It adjusts the slopes of fast pins, such as those of Ethernet.
    config.rcc.csi = true;
    config.rcc.pll1 = Some(rcc::Pll {
        source: rcc::PllSource::HSI,
        prediv: rcc::PllPreDiv::DIV4,
        mul: rcc::PllMul::MUL50,
        fracn: None,
        divp: Some(rcc::PllDiv::DIV2),
        divq: None,
        divr: None,
    });
    config.rcc.sys = rcc::Sysclk::PLL1_P;
    config.rcc.ahb_pre = rcc::AHBPrescaler::DIV2;
    config.rcc.apb1_pre = rcc::APBPrescaler::DIV2;
    config.rcc.apb2_pre = rcc::APBPrescaler::DIV2;
    config.rcc.apb3_pre = rcc::APBPrescaler::DIV2;
    config.rcc.apb4_pre = rcc::APBPrescaler::DIV2;
    config.rcc.voltage_scale = rcc::VoltageScale::Scale1;
    config
}

/// Logs where the panic was, then restarts, because nobody may be near to press the reset button.
#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    crash::panicked::<Stm32>(info)
}

/// Does the same for a fault of the processor.
#[cortex_m_rt::exception]
unsafe fn HardFault(frame: &cortex_m_rt::ExceptionFrame) -> ! {
    crash::faulted::<Stm32>(frame.pc(), frame.lr(), log_ring())
}
