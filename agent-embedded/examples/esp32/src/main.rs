//! An agent on an ESP32-C3 or ESP32-C6 with Wi-Fi. Its service `door` is found by DNS while its checks pass.
#![no_std]
#![no_main]

use core::{fmt::Write as _, ops::Range};

use agent_core::{agent::Command, checks::Health, local::CheckDef, local::ServiceDef, time::Duration};
use agent_embedded::{
    Board, Handle, Level, Paced, Place, Probes, SOCKETS, Text, persist::StateStore, provision::Settings,
};
use embassy_executor::Spawner;
use embassy_net::{Config, StackResources};
use embassy_time::{Instant, Timer, with_timeout};
use esp_hal::gpio::{Input, InputConfig, Pull};
use esp_hal::{interrupt::software::SoftwareInterruptControl, rng::Rng, timer::timg::TimerGroup};
use esp_println as _; // carries the log lines
use esp_radio::wifi::{self, Interface, WifiController, sta::StationConfig};
use esp_storage::FlashStorage;
use static_cell::{ConstStaticCell, StaticCell};

esp_bootloader_esp_idf::esp_app_desc!();

/// The Wi-Fi network.
const NETWORK: &str = "my network";
const PASSWORD: &str = "my password";
/// The name of the board in the cluster, and a server.
const NAME: &str = "esp32-1";
const SERVER: &str = "192.168.1.10";
/// For a secure cluster: its gossip key, and a token with the role `lictor-board`. Calls then only go through the encrypted channel.
const GOSSIP_KEY: Option<&[u8]> = None;
const TOKEN: Option<&str> = None;
/// Where the agent saves its state: the partition `nvs` of espflash's default table.
const KEEP: Range<u32> = 0x9000..0xf000;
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

#[esp_rtos::main]
async fn main(spawner: Spawner) {
    static RESOURCES: StaticCell<StackResources<{ SOCKETS + 2 }>> = StaticCell::new();
    static SETTINGS: StaticCell<Settings<'static>> = StaticCell::new();

    let chip = esp_hal::init(Default::default());
    esp_alloc::heap_allocator!(size: 100 * 1024);
    let interrupts = SoftwareInterruptControl::new(chip.SW_INTERRUPT);
    esp_rtos::start(TimerGroup::new(chip.TIMG0).timer0, interrupts.software_interrupt0);

    let (mut radio, interfaces) = wifi::new(chip.WIFI, Default::default()).expect("the radio starts");
    let station = StationConfig::default().with_ssid(NETWORK).with_password(PASSWORD.into());
    radio.set_config(&wifi::Config::Station(station)).expect("name and password are valid");
    spawner.spawn(join(radio).expect("started once"));
    let mac = interfaces.station.mac_address();
    // While the radio is on, these numbers are random.
    let mut random = [[0; 32]; 2];
    Rng::new().read(random.as_flattened_mut());
    let [seed, entropy] = random;
    let (config, resources) = (Config::dhcpv4(Default::default()), RESOURCES.init_with(StackResources::new));
    let (stack, runner) = embassy_net::new(Paced::new(interfaces.station), config, resources, seed[0].into());
    spawner.spawn(network(runner).expect("started once"));
    stack.wait_config_up().await;

    let settings = SETTINGS.init(Settings { node_name: NAME, token: TOKEN.unwrap_or(""), ..Settings::default() });
    settings.seeds.push(SERVER).expect("there is room for four");
    settings.keys.extend(GOSSIP_KEY);
    let board = Board { mac, seed: Some(seed), ..Board::default() };
    // Counters, and gossip keys that the cluster has changed: without them, the board might not join again after a restart.
    let (store, saved) = StateStore::open(FlashStorage::new(chip.FLASH), KEEP, settings).expect("the flash works");
    let (lictor, runner) =
        agent_embedded::resume(LICTOR.take(), stack, settings, &board, &saved).expect("an address and a name");
    lictor.use_channel(Some(&entropy), TOKEN.is_some());
    spawner.spawn(keep(store, lictor).expect("started once"));
    lictor.command(Command::Register(&SERVICE)).expect("there is room for two");

    // The button BOOT connects this pin with ground.
    let mut door = Level::high(Input::new(chip.GPIO9, InputConfig::default().with_pull(Pull::Up)));
    // Any closure is a check too. This one is critical after a day, so that somebody looks.
    let mut day = |output: &mut Text| {
        let hours = Instant::now().as_secs() / 3600;
        let _ = write!(output, "runs for {hours} hours");
        if hours < 24 { Health::Passing } else { Health::Critical }
    };
    runner.run(&mut Probes::new(&mut [&mut door, &mut day])).await
}

/// Joins the network again whenever the connection is lost. `agent_embedded::wifi` does more for boards that nobody watches.
#[embassy_executor::task]
async fn join(mut radio: WifiController<'static>) -> ! {
    loop {
        if let Ok(Ok(_)) = with_timeout(embassy_time::Duration::from_secs(30), radio.connect_async()).await {
            let _ = radio.wait_for_disconnect_async().await;
        }
        Timer::after_secs(5).await;
    }
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Interface<'static>>>) -> ! {
    runner.run().await
}

#[embassy_executor::task]
async fn keep(mut store: StateStore<FlashStorage<'static>>, lictor: Handle) -> ! {
    store.run(lictor).await
}

#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    defmt::error!("{}", defmt::Display2Format(info));
    esp_hal::system::software_reset()
}
