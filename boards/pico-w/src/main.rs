//! Firmware for the Raspberry Pi Pico W: an agent on Wi-Fi whose service is a thermometer. It measures the chip's
//! temperature.
//!
//! This file only connects the parts. The application is in `shared`, the agent in `agent-embedded`.
#![no_std]
#![no_main]

use core::panic::PanicInfo;

use agent_core::agent::REQUEST_MIN;
use agent_embedded::{
    Board, Place, Watchdog as _, crash,
    provision::Wifi,
    report::{BOARD, FIRMWARE},
    update::{self, Ota, OtaMemory, Product},
    vitals::PaintedStack,
};
use agent_rp2040::{Flash, Rp2040, RunningWatchdog, random};
use cyw43::{NetDriver, PowerManagementMode, SpiBus, State};
use cyw43_pio::{DEFAULT_CLOCK_DIVIDER, PioSpi};
use embassy_executor::Spawner;
use embassy_rp::{
    adc::{self, Adc, Channel},
    bind_interrupts, dma,
    gpio::{Input, Level, Output, Pull},
    peripherals::{DMA_CH0, PIO0, UART0},
    pio::{self, Pio},
    uart::{self, BufferedUart},
};
use embassy_time::{Duration, Timer, with_timeout};
use shared::{
    radio, serial, settings,
    store::Store,
    thermometer::{self, Start},
    watchdog,
};
use static_cell::{ConstStaticCell, StaticCell};

mod firmware;
mod own;
mod station;

use station::Station;

bind_interrupts!(struct Irqs {
    DMA_IRQ_0 => dma::InterruptHandler<DMA_CH0>;
    PIO0_IRQ_0 => pio::InterruptHandler<PIO0>;
    UART0_IRQ => uart::BufferedInterruptHandler<UART0>;
});

type Bus = SpiBus<Output<'static>, PioSpi<'static, PIO0, 0>>;

// Log lines go to a debug probe, and the latest ones stay in RAM for `lictor device logs`.
agent_embedded::log_ring! { bytes: 4096, section: ".uninit.log", code: __stext..__etext, output: rtt }

// Updates need the third connection, and `watch`.
agent_core::lictor_memory! {
    struct Memory {
        members: 64, services: 4, checks: 8, connections: 3, queries: 2, outbox: 2048, stage: 2048, request: REQUEST_MIN,
        watch: 128 + 4096,
    }
}

static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));
static PRODUCT: Product = Product::new(env!("CARGO_PKG_NAME"));
static OTA: ConstStaticCell<OtaMemory> = ConstStaticCell::new(OtaMemory::new());

/// Node metadata for the catalog.
const META: &[(&str, &str)] = &[(BOARD, env!("CARGO_PKG_NAME")), (FIRMWARE, env!("CARGO_PKG_VERSION"))];

/// Time between two feedings.
const STEP: Duration = Duration::from_secs(2);

#[embassy_executor::main]
async fn main(spawner: Spawner) {
    static STATE: StaticCell<State> = StaticCell::new();
    // The longest line must fit, because the driver does not wake tasks that wait for room.
    static BUFFERS: ConstStaticCell<[[u8; 256]; 2]> = ConstStaticCell::new([[0; 256]; 2]);

    let chip = embassy_rp::init(Default::default());
    // The radio's driver waits for the radio without end, and lets no other task run. So the watchdog runs before.
    spawner.spawn(guard(RunningWatchdog::start_with_alarm(chip.WATCHDOG)).expect("started once"));
    // SAFETY: the firmware has no heap.
    let painted = unsafe { PaintedStack::paint_cortex_m_rt() };
    spawner.spawn(thermometer::measure(painted).expect("started once"));
    let mut ota = Ota::start(Rp2040::new(chip.FLASH), &PRODUCT, OTA.take());
    let reset = ota.reset_cause();

    // The connections between RP2040 and CYW43439 on this board.
    let (power, select) = (Output::new(chip.PIN_23, Level::Low), Output::new(chip.PIN_25, Level::High));
    let mut pio = Pio::new(chip.PIO0, Irqs);
    let channel = dma::Channel::new(chip.DMA_CH0, Irqs);
    let (data, clock) = (chip.PIN_24, chip.PIN_29);
    let bus = PioSpi::new(&mut pio.common, pio.sm0, DEFAULT_CLOCK_DIVIDER, pio.irq0, select, data, clock, channel);
    if cfg!(not(feature = "radio")) {
        defmt::warn!("built without the radio's files: this firmware only starts in emulation");
    }
    defmt::info!("starting the radio");
    let state = STATE.init_with(State::new);
    let (card, mut control, runner) = cyw43::new(state, power, bus, firmware::PROGRAM, firmware::BOARD).await;
    spawner.spawn(carry(runner).expect("started once"));
    control.init(firmware::COUNTRIES).await;
    // While the radio sleeps, the access point keeps frames back for a tenth of a second or more, and DNS clients and the
    // service's own wait for our answers. Even `Performance` sleeps 20 ms after a frame. Staying awake costs about 35 mA.
    control.set_power_management(PowerManagementMode::None).await;

    let board = Board { mac: control.address().await, seed: Some(random()), meta: META };
    let store = Store { flash: ota.flash(), keep: agent_rp2040::STATE, settings: agent_rp2040::SETTINGS };
    let mut config = uart::Config::default();
    config.baudrate = 9600;
    let [sent, heard] = BUFFERS.take();
    let mut port = BufferedUart::new(chip.UART0, chip.PIN_0, chip.PIN_1, Irqs, sent, heard, config);
    agent_rp2040::pull_up_serial_input(1);
    let settings = match settings::read(ota.settings_page()).and_then(radio::check) {
        Ok(settings) => settings,
        Err(why) => {
            // A release that cannot read the settings must not stay.
            ota.reject_trial();
            watchdog::fed_while(settings::serve(&mut port, store, &board, why)).await;
            // The end of the last answer is still in the UART, and a reset would lose it.
            while port.busy() {}
            update::restart::<Rp2040>()
        }
    };
    let (stack, runner) = thermometer::network(card, settings, &board);
    spawner.spawn(network(runner).expect("started once"));
    let networks = [settings.wifi, ota.more_settings().second_wifi];
    spawner.spawn(join(Station::new(control, stack, settings.wifi), networks).expect("started once"));
    let entropy = Some(random());
    let start = Start { settings, board, entropy, reset, store };
    let pin = Input::new(chip.PIN_2, Pull::Up);
    spawner.spawn(lictor(spawner, stack, start, pin, ota).expect("started once"));
    spawner.spawn(listen(port).expect("started once"));

    let mut converter = Adc::new_blocking(chip.ADC, adc::Config::default());
    let mut sensor = Channel::new_temp_sensor(chip.ADC_TEMP_SENSOR);
    loop {
        if let Ok(reading) = converter.blocking_read(&mut sensor) {
            serial::measured(tenths(reading));
        }
        Timer::after_secs(1).await;
    }
}

/// Carries frames between the radio and the network stack.
#[embassy_executor::task]
async fn carry(runner: cyw43::Runner<'static, Bus>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn network(mut runner: thermometer::Network<NetDriver<'static>>) -> ! {
    radio::watch_packets(runner.run()).await
}

#[embassy_executor::task]
async fn join(mut station: Station, networks: [Wifi<'static>; 2]) -> ! {
    radio::stay_connected(&mut station, networks).await
}

#[embassy_executor::task]
async fn lictor(
    spawner: Spawner,
    stack: thermometer::Stack,
    start: Start<Flash>,
    pin: Input<'static>,
    ota: Ota<Rp2040>,
) {
    let started = |lictor: agent_embedded::Handle| {
        lictor.use_log_ring(log_ring());
        own::start(spawner, lictor, pin);
    };
    shared::updates::run(spawner, stack, LICTOR.take(), start, ota, started).await
}

#[embassy_executor::task]
async fn listen(port: BufferedUart) -> ! {
    serial::listen(port).await
}

/// Feeds the watchdog. The application reports more rarely than the chip's watchdog needs it, so each report is worth
/// several feedings.
#[embassy_executor::task]
async fn guard(mut watchdog: RunningWatchdog) -> ! {
    const WORTH: u64 = watchdog::SECONDS as u64 / STEP.as_secs();
    let mut left = WORTH;
    loop {
        left = match with_timeout(STEP, watchdog::works()).await {
            Ok(()) => WORTH,
            Err(_) => left.saturating_sub(1),
        };
        if left > 0 {
            watchdog.feed();
        }
    }
}

/// Tenths of a degree from the converter's 12 bits of 3.3 V (RP2040 data sheet 4.9.5): 27 °C at 0.706 V, one degree for
/// each 1.721 mV below.
fn tenths(reading: u16) -> i32 {
    let tenths_of_millivolts = i32::from(reading) * 33_000 / 4096;
    270 - (tenths_of_millivolts - 7060) * 1000 / 1721
}

/// Logs where the panic was, then restarts, because nobody may be near to press the reset button.
#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    crash::panicked::<Rp2040>(info)
}

/// Does the same for a fault of the processor.
#[cortex_m_rt::exception]
unsafe fn HardFault(frame: &cortex_m_rt::ExceptionFrame) -> ! {
    crash::faulted::<Rp2040>(frame.pc(), frame.lr(), log_ring())
}

/// Keeps the backtrace of a hang, just before the watchdog restarts the board.
#[cortex_m_rt::exception]
unsafe fn NonMaskableInt() -> ! {
    crash::hung::<Rp2040>()
}
