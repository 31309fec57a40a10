//! Firmware for the W5500-EVB-Pico: an agent whose service is a thermometer.
//!
//! This is embassy-rp's network example for this board, with additions. Each addition stands between a comment that
//! names it and the comment `end`: `Lictor` is the agent, `Thermometer` its service and check, and `Settings` the page
//! of flash with its settings. The firmware of the other boards does more; the code for that is in `shared`.
#![no_std]
#![no_main]

// Lictor
use agent_core::{
    agent::{Command, REQUEST_MIN},
    local::{CheckDef, ServiceDef},
    time::Duration,
};
use agent_embedded::{
    Board, Guard, Handle, Paced, Place, Probes, SOCKETS, StatusLed, crash,
    identity::SavedState,
    persist::StateStore,
    report::{self, BOARD, FIRMWARE, Reset},
    vitals::{self, PaintedStack},
};
use agent_rp2040::{
    Flash, PolledPin, Rp2040, RunningWatchdog, random,
    w5500::{BusMemory, SPI_HZ, SharedBus},
};
use static_cell::ConstStaticCell;
// end
// Updates
use agent_embedded::update::{self, Chip as _, Ota, OtaMemory, Panic, Product};
// end
// Thermometer, and settings
use agent_embedded::{
    Limits, Range,
    provision::Settings,
    serial::{self, Hello},
};
use embassy_rp::{
    adc::{self, Adc, Channel},
    peripherals::UART0,
    uart::{self, BufferedUart},
};
// end

use embassy_executor::Spawner;
use embassy_net::StackResources;
use embassy_net_wiznet::{Device, State, chip::W5500};
use embassy_rp::{
    bind_interrupts, dma,
    gpio::{Input, Level, Output, Pull},
    peripherals::{DMA_CH0, DMA_CH1, SPI0},
    spi::{self, Async, Spi},
};
use embassy_time::{Delay, Timer};
use embedded_hal_bus::spi::ExclusiveDevice;
use static_cell::StaticCell;

#[cfg(feature = "faulty")]
#[path = "../../shared/src/faults.rs"]
mod faults;

bind_interrupts!(struct Irqs {
    DMA_IRQ_0 => dma::InterruptHandler<DMA_CH0>, dma::InterruptHandler<DMA_CH1>;
    // Settings: by a serial port.
    UART0_IRQ => uart::BufferedInterruptHandler<UART0>;
    // end
});

type Bus = ExclusiveDevice<Spi<'static, SPI0, Async>, Output<'static>, Delay>;
type Chip = embassy_net_wiznet::Runner<'static, W5500, SharedBus<Bus>, PolledPin, Output<'static>>;

// Log lines go to a debug probe, and the latest ones stay in RAM for `lictor device logs`.
agent_embedded::log_ring! { bytes: 4096, section: ".uninit.log", code: __stext..__etext, output: rtt }

// Lictor: memory for the agent, and the board's service. Updates need the third connection, and `watch`.
agent_core::lictor_memory! {
    struct Memory {
        members: 64, services: 4, checks: 8, connections: 3, queries: 2, outbox: 2048, stage: 2048, request: REQUEST_MIN,
        watch: 128 + 4096,
    }
}
static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));
/// What the LED shows.
static STATUS_LED: StatusLed = StatusLed::new();
const META: &[(&str, &str)] = &[(BOARD, env!("CARGO_PKG_NAME")), (FIRMWARE, env!("CARGO_PKG_VERSION"))];
const THERMOMETER: ServiceDef<'static> = ServiceDef {
    checks: &[
        CheckDef::host("temperature", 0, Duration::from_secs(2)),
        CheckDef::ttl(report::CHECK, Duration::from_secs(30)),
    ],
    ..ServiceDef::new("thermo", 8301)
};
// end
// Thermometer: in tenths of a degree.
const LIMITS: Limits = Limits { passing: (i32::MIN, 849), warning: (i32::MIN, 999), hysteresis: 5 };
// end
// Updates
static PRODUCT: Product = Product::new(env!("CARGO_PKG_NAME"));
static OTA: ConstStaticCell<OtaMemory> = ConstStaticCell::new(OtaMemory::new());
// end

#[embassy_executor::main]
async fn main(spawner: Spawner) {
    static STATE: StaticCell<State<8, 8>> = StaticCell::new();
    // Lictor: a bus that two drivers can use, and room for the agent's sockets.
    static BUS: StaticCell<BusMemory<Bus>> = StaticCell::new();
    static RESOURCES: StaticCell<StackResources<{ SOCKETS + 1 }>> = StaticCell::new();
    // end

    let chip = embassy_rp::init(Default::default());
    // Lictor: resets the board if anything below hangs.
    let mut guard = Guard::new(RunningWatchdog::start_with_alarm(chip.WATCHDOG));
    // SAFETY: the firmware has no heap.
    let painted = unsafe { PaintedStack::paint_cortex_m_rt() };
    spawner.spawn(measure(painted).expect("started once"));
    spawner.spawn(show(Output::new(chip.PIN_25, Level::Low)).expect("started once"));
    // end
    let mut rp2040 = Rp2040::new(chip.FLASH);
    let mac = rp2040.mac().unwrap_or_else(|_| {
        defmt::warn!("the flash does not tell its id: every such board has the same MAC address");
        [2, 0, 0, 0, 0, 0]
    });
    // Updates: counts crashes, and reads the settings.
    let mut ota = Ota::start(rp2040, &PRODUCT, OTA.take());
    // end

    // Settings: a board without settings waits for them, and then restarts.
    static SETTINGS: StaticCell<Settings<'static>> = StaticCell::new();
    let settings = ota.settings();
    #[cfg(feature = "faulty")]
    let settings = settings.map(|settings| faults::spoil(settings, ota.is_on_trial()));
    let settings: &Settings<'_> = match settings {
        Ok(settings) => SETTINGS.init(settings),
        Err(why) => {
            // The longest line must fit, because the driver does not wake tasks that wait for room.
            static BUFFERS: ConstStaticCell<[[u8; 256]; 2]> = ConstStaticCell::new([[0; 256]; 2]);
            let [sent, heard] = BUFFERS.take();
            let mut config = uart::Config::default();
            config.baudrate = 9600;
            let mut port = BufferedUart::new(chip.UART0, chip.PIN_0, chip.PIN_1, Irqs, sent, heard, config);
            agent_rp2040::pull_up_serial_input(1);
            let hello = Hello { board: env!("CARGO_PKG_NAME"), firmware: env!("CARGO_PKG_VERSION"), mac, why };
            guard.feed_during(serial::serve(&mut port, ota.flash(), agent_rp2040::SETTINGS, &hello)).await;
            // The end of the last answer is still in the UART, and a reset would lose it.
            while port.busy() {}
            update::restart::<Rp2040>()
        }
    };
    // end

    // The connections between RP2040 and W5500 on this board.
    let mut config = spi::Config::default();
    config.frequency = SPI_HZ;
    let bus = Spi::new(chip.SPI0, chip.PIN_18, chip.PIN_19, chip.PIN_16, chip.DMA_CH0, chip.DMA_CH1, Irqs, config);
    let chosen = Output::new(chip.PIN_17, Level::High);
    let (interrupt, reset) = (PolledPin(Input::new(chip.PIN_21, Pull::Up)), Output::new(chip.PIN_20, Level::High));
    let Ok(bus) = ExclusiveDevice::new(bus, chosen, Delay);
    // Lictor: the chip can be started anew while its driver runs.
    let bus = SharedBus::new(BUS.init(BusMemory::new(bus)));
    // end
    let state = STATE.init_with(State::new);
    let Ok((card, runner)) = embassy_net_wiznet::new(mac, state, bus.clone(), interrupt, reset).await else {
        // It may only have started too slowly.
        defmt::error!("no agent: the W5500 does not answer; starting again");
        Timer::after_secs(5).await;
        Rp2040::reset()
    };
    spawner.spawn(carry(runner).expect("started once"));

    let resources = RESOURCES.init_with(StackResources::new);
    // Settings: whether the address comes from DHCP. Lictor: the agent reads each datagram before the next one comes.
    let (stack, runner) =
        embassy_net::new(Paced::new(card), settings.stack_config(mac), resources, u64::from_le_bytes(random()));
    // end
    spawner.spawn(network(runner).expect("started once"));
    defmt::info!("waiting for a cable and an address");
    // Updates: this release may be the reason why there is no address.
    ota.supervise(guard.feed_during(stack.wait_config_up())).await;
    // end

    // Lictor: the agent and its service.
    let board = Board { mac, seed: Some(random()), meta: META };
    let (store, saved) = match ota.flash().map(|flash| StateStore::open(flash, agent_rp2040::STATE, settings)) {
        Some(Ok((store, saved))) => (Some(store), saved),
        Some(Err(why)) => {
            defmt::error!("nothing is saved: {=str}", why.as_str());
            (None, SavedState::default())
        }
        None => (None, SavedState::default()),
    };
    let (lictor, runner) = match agent_embedded::resume(LICTOR.take(), stack, settings, &board, &saved) {
        Ok(started) => started,
        Err(why) => return defmt::error!("no agent: {=str}", why.as_str()),
    };
    lictor.use_channel(Some(&random()), ota.more_settings().require_channel);
    lictor.use_log_ring(log_ring());
    if lictor.command(Command::Register(&THERMOMETER)).is_err() {
        defmt::error!("the service was refused");
        lictor.mark_incomplete();
    }
    if let Some(store) = store {
        spawner.spawn(save(store, lictor).expect("started once"));
    }
    spawner.spawn(watch(guard, lictor, stack, mac, bus, ota.reset_cause(), ota.last_panic()).expect("started once"));
    spawner.spawn(identify(lictor).expect("started once"));
    spawner.spawn(look(lictor, stack).expect("started once"));
    // end
    // Updates
    spawner.spawn(updates(ota, lictor).expect("started once"));
    // end
    // Thermometer: the sensor in the chip.
    let mut converter = Adc::new_blocking(chip.ADC, adc::Config::default());
    let mut sensor = Channel::new_temp_sensor(chip.ADC_TEMP_SENSOR);
    let mut temperature = Range::in_tenths("°C", || converter.blocking_read(&mut sensor).map(tenths), LIMITS);
    // end
    // Lictor: the agent runs forever.
    defmt::info!("the agent runs");
    let mut probes = [&mut temperature as _];
    let host = Probes::new(&mut probes);
    #[cfg(feature = "faulty")]
    let host = host.on_event(&faults::hear);
    runner.run(&mut { host }).await
    // end
}

/// Carries frames between the W5500 and the network stack.
#[embassy_executor::task]
async fn carry(runner: Chip) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Device<'static>>>) -> ! {
    runner.run().await
}

// Lictor: resets the board when the agent or the network has stopped. Starts the W5500 anew if it seems to hang, and
// reports why the board has started.
#[embassy_executor::task]
async fn watch(
    guard: Guard<RunningWatchdog>,
    lictor: Handle,
    stack: embassy_net::Stack<'static>,
    mac: [u8; 6],
    bus: SharedBus<Bus>,
    reset: Reset,
    panic: Option<Panic>,
) -> ! {
    let restart_network = async || {
        if !bus.restart(mac).await {
            defmt::error!("the W5500 does not answer");
        }
    };
    guard.run(lictor, stack, reset, panic, restart_network).await
}

/// Tells the LED whether the board is a member.
#[embassy_executor::task]
async fn look(lictor: Handle, stack: embassy_net::Stack<'static>) -> ! {
    loop {
        #[cfg(feature = "faulty")]
        faults::obey();
        STATUS_LED.update(lictor, stack.is_config_up());
        Timer::after_secs(2).await;
    }
}

/// Reports the depth of the stack.
#[embassy_executor::task]
async fn measure(stack: PaintedStack) -> ! {
    loop {
        vitals::note_used_stack(stack.deepest());
        Timer::after_secs(30).await;
    }
}

/// Lets the LED flash after `lictor device identify`.
#[embassy_executor::task]
async fn identify(lictor: Handle) -> ! {
    STATUS_LED.identify(lictor).await
}

/// Saves what must survive a restart, whenever it changes.
#[embassy_executor::task]
async fn save(mut store: StateStore<Flash>, lictor: Handle) -> ! {
    store.run(lictor).await
}

/// Shows on the LED whether the board is a member.
#[embassy_executor::task]
async fn show(mut led: Output<'static>) -> ! {
    STATUS_LED.show(|is_lit| led.set_level(is_lit.into())).await
}
// end

// Updates
#[embassy_executor::task]
async fn updates(ota: Ota<Rp2040>, lictor: Handle) -> ! {
    ota.run(lictor).await
}
// end

// Thermometer
/// Tenths of a degree from the converter's 12 bits of 3.3 V (RP2040 data sheet 4.9.5): 27 °C at 0.706 V, one degree for
/// each 1.721 mV below.
fn tenths(reading: u16) -> i32 {
    let tenths_of_millivolts = i32::from(reading) * 33_000 / 4096;
    270 - (tenths_of_millivolts - 7060) * 1000 / 1721
}
// end

/// Logs where the panic was, then restarts, because nobody may be near to press the reset button.
#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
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
