//! Firmware for the ESP32-C3 and the ESP32-C6 on Wi-Fi: an agent whose service is a thermometer. It measures the chip's temperature.
//!
//! This file only connects the parts. The application is in `shared`, the agent in `agent-embedded`. Only the radio's
//! library uses the heap.
#![no_std]
#![no_main]

use core::panic::PanicInfo;

use agent_core::agent::REQUEST_MIN;
use agent_embedded::{
    Board, Place, crash,
    provision::Wifi,
    report::{BOARD, FIRMWARE},
    update::{self, Ota, OtaMemory, Product},
    vitals::{self, PaintedStack},
};
use agent_esp32::{Esp32, Flash, Station};
use embassy_executor::Spawner;
use embassy_time::Timer;
use esp_hal::{
    clock::CpuClock,
    gpio::{Input, InputConfig, Pull},
    interrupt::software::SoftwareInterruptControl,
    ram,
    rng::{Trng, TrngSource},
    rtc_cntl::{Rtc, Rwdt},
    system,
    timer::timg::TimerGroup,
    uart::{self, Uart},
};
use esp_radio::wifi::{self, Interface};
use shared::{
    entropy, radio, serial, settings,
    store::Store,
    thermometer::{self, Start},
    watchdog,
};
use static_cell::ConstStaticCell;

mod led;
mod own;
mod temperature;

esp_bootloader_esp_idf::esp_app_desc!();

// Log lines go to espflash, and the latest ones stay in RAM for `lictor device logs`.
agent_embedded::log_ring! { bytes: 4096, section: ".noinit", code: __stext..__etext, output: espflash }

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
/// Seconds until the board restarts because its radio did not start.
const PAUSE: u64 = 5;

#[esp_rtos::main]
async fn main(spawner: Spawner) {
    // This must stay the first line: if a new release crashes before it, the old one never returns.
    let esp = Esp32::start();
    let chip = esp_hal::init(esp_hal::Config::default().with_cpu_clock(CpuClock::max()));
    // The heap is for the radio's library. It consists of the RAM that only the boot loader has used, and 36 KB more.
    esp_alloc::heap_allocator!(#[ram(reclaimed)] size: 64 * 1024);
    esp_alloc::heap_allocator!(size: 36 * 1024);
    let interrupts = SoftwareInterruptControl::new(chip.SW_INTERRUPT);
    esp_rtos::start(TimerGroup::new(chip.TIMG0).timer0, interrupts.software_interrupt0);
    // The start of the radio may hang, so the watchdog runs before.
    let mut watchdog = Rtc::new(chip.LPWR).rwdt;
    agent_esp32::start_watchdog_with_alarm(&mut watchdog, watchdog::SECONDS.into());
    spawner.spawn(guard(watchdog).expect("started once"));
    spawner.spawn(measure(agent_esp32::paint_stack()).expect("started once"));
    spawner.spawn(led::show(chip.RMT, chip.GPIO8).expect("started once"));

    let mut ota = Ota::start(esp, &PRODUCT, OTA.take());

    // The generator is random only while the analog-to-digital converter feeds it noise, or the radio is on.
    let noise = TrngSource::new(chip.RNG, chip.ADC1);
    let Ok(generator) = Trng::try_new() else { return defmt::error!("no agent: the random number generator is off") };
    let [seed, secret] = [(); 2].map(|()| entropy::draw(|out| generator.read(out)));
    drop((generator, noise));

    #[cfg(feature = "xiao")]
    agent_esp32::use_xiao_antenna(chip.GPIO3, chip.GPIO14);
    agent_esp32::reset_radio();
    let Ok((controller, interfaces)) = wifi::new(chip.WIFI, Default::default()) else {
        defmt::error!("no agent: the radio does not start; starting again");
        Timer::after_secs(PAUSE).await;
        system::software_reset()
    };
    let card = interfaces.station;
    let board = Board { mac: card.mac_address(), seed: Some(seed), meta: META };
    let store = Store { flash: ota.flash(), keep: agent_esp32::STATE, settings: agent_esp32::SETTINGS };
    let config = uart::Config::default().with_baudrate(9600);
    let Ok(port) = Uart::new(chip.UART1, config) else { return defmt::error!("no serial port at 9600 baud") };
    let port = port.with_rx(chip.GPIO4).with_tx(chip.GPIO5).into_async();
    let settings = match settings::read(ota.settings_page()).and_then(radio::check) {
        Ok(settings) => settings,
        Err(why) => {
            // A release that cannot read the settings must not stay.
            ota.reject_trial();
            watchdog::fed_while(settings::serve(port, store, &board, why)).await;
            update::restart::<Esp32>()
        }
    };
    let (stack, runner) = thermometer::network(card, settings, &board);
    let more = ota.more_settings();
    let Ok(station) = Station::new(controller, settings.wifi, more.country) else {
        return defmt::error!("the settings have an invalid network name or password");
    };
    spawner.spawn(join(station, [settings.wifi, more.second_wifi]).expect("started once"));
    spawner.spawn(network(runner).expect("started once"));
    let start = Start { settings, board, entropy: Some(secret), reset: ota.reset_cause(), store };
    let pin = Input::new(chip.GPIO9, InputConfig::default().with_pull(Pull::Up));
    spawner.spawn(lictor(spawner, stack, start, pin, ota).expect("started once"));
    spawner.spawn(listen(port).expect("started once"));

    let Ok(mut sensor) = temperature::Sensor::new(chip.TSENS) else {
        return defmt::error!("the temperature sensor does not start");
    };
    loop {
        Timer::after_secs(1).await;
        serial::measured(i32::from(sensor.celsius()) * 10);
    }
}

#[embassy_executor::task]
async fn join(mut station: Station, networks: [Wifi<'static>; 2]) -> ! {
    radio::stay_connected(&mut station, networks).await
}

#[embassy_executor::task]
async fn network(mut runner: thermometer::Network<Interface<'static>>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn lictor(
    spawner: Spawner,
    stack: thermometer::Stack,
    start: Start<Flash>,
    pin: Input<'static>,
    ota: Ota<Esp32>,
) {
    let started = |lictor: agent_embedded::Handle| {
        lictor.use_log_ring(log_ring());
        own::start(spawner, lictor, pin);
    };
    shared::updates::run(spawner, stack, LICTOR.take(), start, ota, started).await
}

#[embassy_executor::task]
async fn listen(port: Uart<'static, esp_hal::Async>) -> ! {
    serial::listen(port).await
}

/// Reports the depth of the stack, and the least free heap.
#[embassy_executor::task]
async fn measure(stack: PaintedStack) -> ! {
    loop {
        vitals::note_used_stack(stack.deepest());
        let heap = esp_alloc::HEAP.stats();
        vitals::note_free_heap(heap.size.saturating_sub(heap.max_usage));
        Timer::after_secs(30).await;
    }
}

/// Feeds the watchdog.
#[embassy_executor::task]
async fn guard(mut watchdog: Rwdt) -> ! {
    loop {
        watchdog::works().await;
        watchdog.feed();
    }
}

/// Keeps the backtrace of a panic or a fault, then restarts, because nobody may be near to press the reset button.
#[panic_handler]
fn panic(info: &PanicInfo<'_>) -> ! {
    crash::panicked::<Esp32>(info)
}
