//! The hardware: an ESP32-C3 or ESP32-C6 with at least 4 MB of flash, on Wi-Fi.

use agent_embedded::{
    Guard, Handle, Paced, SOCKETS, crash,
    provision::{MoreSettings, Settings, Wifi},
    report::Reset,
    update::Panic,
    vitals::{self, PaintedStack},
};
use agent_esp32::Station;
pub use agent_esp32::{Esp32 as Chip, Flash, STATE};
use embassy_executor::Spawner;
use embassy_net::{Stack, StackResources};
use embassy_sync::{blocking_mutex::raw::CriticalSectionRawMutex, signal::Signal};
use embassy_time::Timer;
use esp_hal::{
    gpio::{Input, InputConfig, Pull},
    interrupt::software::SoftwareInterruptControl,
    peripherals::WIFI,
    ram,
    rng::Rng,
    rtc_cntl::{Rtc, Rwdt},
    timer::timg::TimerGroup,
};
use esp_radio::wifi::{self, Interface};
use static_cell::StaticCell;

esp_bootloader_esp_idf::esp_app_desc!();

// Log lines go to espflash, and the latest ones stay in RAM for `lictor device logs`.
agent_embedded::log_ring! { bytes: 4096, section: ".noinit", code: __stext..__etext, output: espflash }

/// Nothing arrives, although the radio has a link.
static REJOIN: Signal<CriticalSectionRawMutex, ()> = Signal::new();

/// What the firmware uses of the board.
pub struct Parts {
    pub chip: Chip,
    pub guard: Guard<Watchdog>,
    pub network: Network,
    /// GPIO1. Do not take GPIO9: if that is low at a reset, the chip waits for a download and does not start.
    pub door: Input<'static>,
}

/// The chip's watchdog, which runs.
pub struct Watchdog(Rwdt);

/// The radio, before it has started.
pub struct Network(WIFI<'static>);

/// The radio, while it runs.
pub struct Card {
    pub mac: [u8; 6],
}

/// Starts the chip and its watchdog.
pub fn start(spawner: Spawner) -> Parts {
    let chip = Chip::start();
    let p = esp_hal::init(Default::default());
    // The heap is for the radio's library. It consists of the RAM that only the boot loader has used, and 36 KB more.
    esp_alloc::heap_allocator!(#[ram(reclaimed)] size: 64 * 1024);
    esp_alloc::heap_allocator!(size: 36 * 1024);
    esp_rtos::start(TimerGroup::new(p.TIMG0).timer0, SoftwareInterruptControl::new(p.SW_INTERRUPT).software_interrupt0);
    let mut watchdog = Rtc::new(p.LPWR).rwdt;
    agent_esp32::start_watchdog_with_alarm(&mut watchdog, 30);
    spawner.spawn(measure(agent_esp32::paint_stack()).expect("started once"));
    // On a XIAO ESP32-C6, add `agent_esp32::use_xiao_antenna(p.GPIO3, p.GPIO14)`, or the radio only reaches a few metres.
    let door = Input::new(p.GPIO1, InputConfig::default().with_pull(Pull::Up));
    Parts { chip, guard: Guard::for_wifi(Watchdog(watchdog)), network: Network(p.WIFI), door }
}

/// Returns random bytes. They are only random while the radio is on.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    Rng::new().read(&mut bytes);
    bytes
}

impl Network {
    /// Joins a Wi-Fi network of the settings, and waits for an address.
    pub async fn connect(
        self,
        spawner: Spawner,
        settings: &Settings<'static>,
        more: MoreSettings<'static>,
    ) -> (Stack<'static>, Card) {
        // Add one for each socket of your own.
        static RESOURCES: StaticCell<StackResources<{ SOCKETS + 4 }>> = StaticCell::new();
        agent_esp32::reset_radio();
        let (radio, interfaces) = wifi::new(self.0, Default::default()).expect("the radio starts");
        let station = Station::new(radio, settings.wifi, more.country).expect("the settings have a Wi-Fi network");
        spawner.spawn(join(station, [settings.wifi, more.second_wifi]).expect("started once"));
        let mac = interfaces.station.mac_address();
        let (resources, seed) = (RESOURCES.init_with(StackResources::new), u64::from_le_bytes(random()));
        let (stack, runner) =
            embassy_net::new(Paced::new(interfaces.station), settings.stack_config(mac), resources, seed);
        spawner.spawn(network(runner).expect("started once"));
        stack.wait_config_up().await;
        (stack, Card { mac })
    }
}

/// Joins the network that leads to a server, logs why that fails, and joins again whenever the connection is lost or nothing arrives.
#[embassy_executor::task]
async fn join(mut station: Station, networks: [Wifi<'static>; 2]) -> ! {
    agent_embedded::wifi::stay_connected_to(&mut station, networks, async || REJOIN.wait().await, |_dbm| ()).await
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Interface<'static>>>) -> ! {
    runner.run().await
}

/// Reports the depth of the stack and the least free heap as readings. The signal is one already.
#[embassy_executor::task]
async fn measure(stack: PaintedStack) -> ! {
    loop {
        vitals::note_used_stack(stack.deepest());
        let heap = esp_alloc::HEAP.stats();
        vitals::note_free_heap(heap.size.saturating_sub(heap.max_usage));
        // With a battery, add `vitals::set_battery(percent)`.
        Timer::after_secs(30).await;
    }
}

impl agent_embedded::Watchdog for Watchdog {
    fn feed(&mut self) {
        self.0.feed();
    }
}

/// Feeds the watchdog while the agent and the network work, and recovers the radio if it hangs. Reports the uptime and the last
/// reset to `lictor device list`.
#[embassy_executor::task]
pub async fn watch(
    guard: Guard<Watchdog>,
    lictor: Handle,
    stack: Stack<'static>,
    _card: Card,
    reset: Reset,
    panic: Option<Panic>,
) -> ! {
    guard.run(lictor, stack, reset, panic, async || REJOIN.signal(())).await
}

/// Restarts the board, which then reports the backtrace of the panic or fault. If that happens again and again, the previous release
/// returns.
#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    crash::panicked::<Chip>(info)
}
