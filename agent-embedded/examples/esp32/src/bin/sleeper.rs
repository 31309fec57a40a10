//! An ESP32-C3 with a battery: it wakes, reports whether a door is open, and goes back to deep sleep. It is no member, but a
//! node with a check and a DNS name. `README.md` in the folder of the examples says how to start it.
#![no_std]
#![no_main]

use agent_embedded::provision::{MAX_IMAGE, MoreSettings, Settings};
use agent_embedded::sleeping::{Device, Exchange, MAX_DATAGRAM, Memory, PORT, Progress, Report, Status};
use agent_embedded::wifi::{JoinError, Radio as _};
use agent_esp32::Station;
use embassy_executor::Spawner;
use embassy_net::udp::{PacketMetadata, UdpSocket};
use embassy_net::{Ipv4Address, Runner, Stack, StackResources};
use embassy_time::{Duration, Instant, Timer, with_deadline, with_timeout};
use embedded_storage::ReadStorage;
use esp_hal::gpio::{Input, InputConfig, Pull};
use esp_hal::rtc_cntl::{Rtc, sleep::TimerWakeupSource};
use esp_hal::{interrupt::software::SoftwareInterruptControl, timer::timg::TimerGroup};
use esp_radio::wifi::{self, Interface};
use esp_storage::FlashStorage;
use static_cell::StaticCell;

esp_bootloader_esp_idf::esp_app_desc!();

// Log lines go to espflash. Nobody can read the ring of a device that sleeps, so it is small and has no checksum of the code.
agent_embedded::log_ring! { bytes: 260, section: ".noinit", code: __stext..__stext, output: espflash }

/// The promise to report again, in seconds.
const WITHIN: u32 = 600;
/// The device does not try longer than this to report.
const AWAKE: Duration = Duration::from_secs(15);
/// After this time, the watchdog resets a device that is still awake. The start of the radio may hang, and no timer ends that.
const WATCHDOG_SECS: u64 = AWAKE.as_secs() + 5;
/// Where `lictor device flash` writes the settings: the device's name, key, network and fixed address.
const SETTINGS: u32 = 0x3f_f000;

/// What survives the sleep. This memory is empty after the battery was changed.
#[unsafe(link_section = ".rtc_fast.persistent")]
static mut MEMORY: Memory = Memory { gateway: [0; 8], count: 0, missed: 0 };

#[esp_rtos::main]
async fn main(spawner: Spawner) {
    static RESOURCES: StaticCell<StackResources<3>> = StaticCell::new();

    let chip = esp_hal::init(Default::default());
    let mut rtc = Rtc::new(chip.LPWR);
    agent_esp32::start_watchdog(&mut rtc.rwdt, WATCHDOG_SECS);
    esp_alloc::heap_allocator!(size: 100 * 1024);
    let interrupts = SoftwareInterruptControl::new(chip.SW_INTERRUPT);
    esp_rtos::start(TimerGroup::new(chip.TIMG0).timer0, interrupts.software_interrupt0);
    // The door connects this pin with ground. GPIO9 would not do: if that is low at a reset, the chip waits for a download.
    let door = Input::new(chip.GPIO1, InputConfig::default().with_pull(Pull::Up));
    let (status, text) = if door.is_low() { (Status::Passing, "door=shut") } else { (Status::Critical, "door=open") };

    let mut page = [0; MAX_IMAGE];
    FlashStorage::new(chip.FLASH).read(SETTINGS, &mut page).expect("the flash can be read");
    let settings = Settings::decode(&page).expect("the settings were written");
    let device = Device::from_settings(&settings).expect("the settings have the device's name and key");
    // SAFETY: only `main` uses this memory, and all its bytes may have any value.
    let memory = unsafe { (&raw const MEMORY).read() };
    let mut exchange = Exchange::new(device, memory, Report { status, within: WITHIN, text });

    agent_esp32::reset_radio();
    let (radio, interfaces) = wifi::new(chip.WIFI, Default::default()).expect("the radio starts");
    let country = MoreSettings::decode(&page).unwrap_or_default().country;
    let mut radio = Station::new(radio, settings.wifi, country).expect("the settings have a Wi-Fi network");
    let resources = RESOURCES.init_with(StackResources::new);
    // A fixed address in the settings saves the time and the energy that DHCP takes.
    let (stack, runner) = embassy_net::new(interfaces.station, settings.network.into(), resources, memory.count.into());
    spawner.spawn(network(runner).expect("started once"));
    let reported = with_timeout(AWAKE, report(&mut exchange, &mut radio, stack)).await;
    let is_answered = reported.unwrap_or(false);
    let sleep = exchange.finish(is_answered);
    defmt::info!("{=str}, answered: {=bool}, and now sleep for {=u32} s", text, is_answered, sleep);
    // SAFETY: as above.
    unsafe { (&raw mut MEMORY).write(exchange.memory) };
    drop(radio);
    sleep_for(rtc, sleep)
}

fn sleep_for(mut rtc: Rtc<'_>, seconds: u32) -> ! {
    // The watchdog also runs during the sleep, and would end it.
    rtc.rwdt.disable();
    rtc.sleep_deep(&[&TimerWakeupSource::new(core::time::Duration::from_secs(seconds.into()))])
}

/// Joins the network. An access point that refuses the radio may accept another power.
async fn join(radio: &mut Station) {
    let mut refusals = 0;
    loop {
        radio.set_power(Station::POWERS[refusals % Station::POWERS.len()]);
        let Err(why) = radio.join().await else { return };
        defmt::warn!("cannot join the Wi-Fi network: {=str}", why.as_str());
        refusals += usize::from(why == JoinError::Refused);
        Timer::after_millis(100).await;
    }
}

/// Joins the network and reports. Returns whether a gateway has answered.
async fn report(exchange: &mut Exchange<'_>, radio: &mut Station, stack: Stack<'_>) -> bool {
    join(radio).await;
    stack.wait_config_up().await;

    let (mut places, mut buffers) = ([[PacketMetadata::EMPTY; 2]; 2], [[0; 2 * MAX_DATAGRAM]; 2]);
    let ([a, b], [c, d]) = (&mut places, &mut buffers);
    let mut socket = UdpSocket::new(stack, a, c, b, d);
    socket.bind(0).expect("a free port");
    let mut datagram = [0; MAX_DATAGRAM];
    while let Some((len, wait)) = exchange.send(&mut datagram) {
        // If this fails, no answer arrives either, and the device tries again.
        let _ = socket.send_to(&datagram[..len], (Ipv4Address::BROADCAST, PORT)).await;
        let end = Instant::now() + Duration::from_millis(wait.into());
        while let Ok(Ok((len, _))) = with_deadline(end, socket.recv_from(&mut datagram)).await {
            match exchange.receive(&mut datagram[..len]) {
                Progress::Accepted(_settings) => return true,
                Progress::Again => break,
                Progress::Ignored => {}
            }
        }
    }
    false
}

#[embassy_executor::task]
async fn network(mut runner: Runner<'static, Interface<'static>>) -> ! {
    runner.run().await
}

/// A device that cannot work must not empty its battery either.
#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    agent_embedded::crash::log_panic(info);
    // SAFETY: nothing else runs any more.
    sleep_for(Rtc::new(unsafe { esp_hal::peripherals::LPWR::steal() }), 3600)
}
