//! The hardware: an ESP32-C3 or ESP32-C6 with at least 4 MB of flash, on Wi-Fi.

use agent_core::{agent::Command, checks::Health, local::CheckDef, time};
use agent_embedded::{
    Handle, Paced, Pulse, SOCKETS, Text,
    provision::Settings,
    report::{self, Report, Reset},
    update::Chip as _,
};
pub use agent_esp32::{Esp32 as Chip, Flash, STATE};
use embassy_executor::Spawner;
use embassy_futures::select::{Either, select};
use embassy_net::{Stack, StackResources};
use embassy_time::{Duration, Timer, with_timeout};
use esp_hal::{
    gpio::{Input, InputConfig, Pull},
    interrupt::software::SoftwareInterruptControl,
    peripherals::WIFI,
    ram,
    rng::Rng,
    rtc_cntl::{Rtc, Rwdt},
    timer::timg::TimerGroup,
};
use esp_println as _; // carries the log lines
use esp_radio::wifi::{self, AuthenticationMethod, Interface, WifiController, sta::StationConfig};
use static_cell::StaticCell;

esp_bootloader_esp_idf::esp_app_desc!();

/// What the firmware uses of the board.
pub struct Parts {
    pub chip: Chip,
    pub watchdog: Watchdog,
    pub network: Network,
    /// GPIO3. Do not take GPIO9: if that is low at a reset, the chip waits for a download and does not start.
    pub door: Input<'static>,
}

/// The chip's watchdog, which runs.
pub struct Watchdog(Rwdt);

/// The radio, before it has started.
pub struct Network(WIFI<'static>);

/// Starts the chip and its watchdog.
pub fn start() -> Parts {
    let chip = Chip::start();
    let p = esp_hal::init(Default::default());
    // The heap is for the radio's library. It consists of the RAM that only the boot loader has used, and 36 KB more.
    esp_alloc::heap_allocator!(#[ram(reclaimed)] size: 64 * 1024);
    esp_alloc::heap_allocator!(size: 36 * 1024);
    esp_rtos::start(TimerGroup::new(p.TIMG0).timer0, SoftwareInterruptControl::new(p.SW_INTERRUPT).software_interrupt0);
    let mut watchdog = Rtc::new(p.LPWR).rwdt;
    agent_esp32::start_watchdog(&mut watchdog, 30);
    let door = Input::new(p.GPIO3, InputConfig::default().with_pull(Pull::Up));
    Parts { chip, watchdog: Watchdog(watchdog), network: Network(p.WIFI), door }
}

/// Returns random bytes. They are only random while the radio is on.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    Rng::new().read(&mut bytes);
    bytes
}

impl Network {
    /// Joins the Wi-Fi network of the settings, and waits for an address. Returns the stack and the MAC address.
    pub async fn connect(self, spawner: Spawner, settings: &Settings<'_>) -> (Stack<'static>, [u8; 6]) {
        // Add one for each socket of your own.
        static RESOURCES: StaticCell<StackResources<{ SOCKETS + 4 }>> = StaticCell::new();
        agent_esp32::reset_radio();
        let (mut radio, interfaces) = wifi::new(self.0, Default::default()).expect("the radio starts");
        let (name, password) = (settings.wifi.name, settings.wifi.password);
        let protection =
            if password.is_empty() { AuthenticationMethod::None } else { AuthenticationMethod::Wpa2Personal };
        let station =
            StationConfig::default().with_ssid(name).with_password(password.into()).with_auth_method(protection);
        radio.set_config(&wifi::Config::Station(station)).expect("the settings have a Wi-Fi network");
        spawner.spawn(join(radio).expect("started once"));
        let mac = interfaces.station.mac_address();
        let (resources, seed) = (RESOURCES.init_with(StackResources::new), u64::from_le_bytes(random()));
        let (stack, runner) =
            embassy_net::new(Paced::new(interfaces.station), settings.network.into(), resources, seed);
        spawner.spawn(network(runner).expect("started once"));
        stack.wait_config_up().await;
        (stack, mac)
    }
}

/// Joins the network again whenever the connection is lost. `agent_embedded::wifi` also copes with radios that hang.
#[embassy_executor::task]
async fn join(mut radio: WifiController<'static>) -> ! {
    loop {
        if let Ok(Ok(_)) = with_timeout(Duration::from_secs(30), radio.connect_async()).await {
            let _ = radio.wait_for_disconnect_async().await;
        }
        Timer::after_secs(5).await;
    }
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Interface<'static>>>) -> ! {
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
        self.0.feed();
    }
}

/// Feeds the watchdog while the agent and the network work. Reports the uptime and the last reset to `lictor device list`.
#[embassy_executor::task]
pub async fn guard(mut watchdog: Watchdog, lictor: Handle, stack: Stack<'static>, reset: Reset) {
    const CHECK: CheckDef<'static> = CheckDef::ttl(report::CHECK, time::Duration::from_secs(30));
    lictor.command(Command::RegisterCheck(&CHECK)).expect("there is room for eight");
    let mut pulse = Pulse::of_radio();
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
