//! The application: an agent that offers a thermometer as its service `thermo`.

use core::pin::pin;

use agent_core::{
    agent::{Command, Memory},
    checks::Health,
    local::{CheckDef, ServiceDef},
    serf::EVENTS,
    time::Duration,
    wire::rpc,
};
use agent_embedded::{
    Answer, Board, Handle, Limits, Liveness, Place, Probe, Probes, SOCKETS, StatusLed, Text,
    provision::Settings,
    report::{self, Reset, StartReason},
    vitals::{self, PaintedStack},
    wifi,
};
use embassy_executor::Spawner;
use embassy_net::{StackResources, driver::Driver};
use embassy_time::{Instant, Timer, with_timeout};
use embedded_storage::nor_flash::NorFlash;
use static_cell::StaticCell;

use crate::{
    entropy, events, log,
    metered::{self, Metered},
    serial,
    store::{StateKeeper, Store},
    watchdog,
};

/// The id of the board's service.
pub const SERVICE: &str = "thermo";
/// The board's service. Its checks say how warm it is, and whether the firmware's own loop runs.
const THERMOMETER: ServiceDef<'static> =
    ServiceDef { tags: &["celsius"], checks: &[TEMPERATURE, LOOP], ..ServiceDef::new(SERVICE, 8301) };
const TEMPERATURE: CheckDef<'static> = CheckDef { notes: LIMITS_TEXT, ..CheckDef::host("temperature", 0, SENSOR) };
/// Critical if the firmware's own loop has not reported for a while. Its output describes the state of the board.
const LOOP: CheckDef<'static> =
    CheckDef { notes: "its main loop reports every 10 s", ..CheckDef::ttl(report::CHECK, Duration::from_secs(30)) };
const SENSOR: Duration = Duration::from_secs(2);
/// Time between two reports, and between two log lines about a missing network.
const PAUSE: embassy_time::Duration = embassy_time::Duration::from_secs(10);
/// The first of them while the board is alone.
const SOON: embassy_time::Duration = embassy_time::Duration::from_secs(1);
/// The boards with Wi-Fi read their chip's own sensor, and the others a room's on the serial port. In a room, an idle RP2040
/// shows up to 35 °C, and an ESP32 70 °C.
const IS_IN_CHIP: bool = cfg!(feature = "radio");
/// In tenths of a degree.
const LIMITS: Limits = Limits {
    passing: (i32::MIN, if IS_IN_CHIP { 849 } else { 299 }),
    warning: (i32::MIN, if IS_IN_CHIP { 999 } else { 399 }),
    hysteresis: 5,
};
const LIMITS_TEXT: &str =
    if IS_IN_CHIP { "passes below 85 °C, critical from 100 °C" } else { "passes below 30 °C, critical from 40 °C" };
/// The key in the key-value store that the board watches.
const KEY: &str = "thermo/message";

/// What a board's LED shows.
pub static STATUS_LED: StatusLed = StatusLed::new();

/// A board's network stack.
pub type Stack = embassy_net::Stack<'static>;
/// The network stack's runner with the driver of the network card. A task of the board must run it.
pub type Network<D> = embassy_net::Runner<'static, Metered<D>>;

/// The network stack itself needs a socket for DHCP.
type Resources = StackResources<{ SOCKETS + 1 }>;

/// What the application needs to know about the board.
pub struct Start<F> {
    /// Its settings.
    pub settings: &'static Settings<'static>,
    /// Its MAC address, its seed and its node metadata.
    pub board: Board,
    /// Fresh entropy for the encrypted channel, other than the seed. `None`: the board adds it later, or has none.
    pub entropy: Option<[u8; 32]>,
    /// Why it started.
    pub reset: Reset,
    /// Where it saves its state.
    pub store: Store<F>,
    /// TLS for its RPC, if it has credentials.
    #[cfg(feature = "tls")]
    pub tls: Option<Tls>,
}

/// TLS for RPC.
#[cfg(feature = "tls")]
pub struct Tls {
    /// The connection that [`agent_embedded::tls::run`] encrypts, in a task of the board.
    pub secure: &'static agent_embedded::Secure,
    /// The server that gives the time of day.
    pub time_server: agent_core::net::SocketAddr,
}

/// Starts the network on `ethernet`. The board must spawn the tasks for the returned runner and for [`run`], because
/// tasks cannot be generic.
///
/// If this function were inlined, its temporary values would stay on the stack forever.
///
/// # Panics
/// When called twice.
#[inline(never)]
pub fn network<D: Driver>(ethernet: D, settings: &Settings<'_>, board: &Board) -> (Stack, Network<D>) {
    static RESOURCES: StaticCell<Resources> = StaticCell::new();
    let resources = RESOURCES.init_with(StackResources::new);
    // Port numbers must differ between boards and, if there is entropy, between starts.
    let [a, b, ..] = board.seed.unwrap_or_default();
    let [c, d, e, f, g, h] = board.mac;
    let ports = u64::from_le_bytes([a, b, c, d, e, f, g, h]);
    embassy_net::new(metered::wrap(ethernet), settings.stack_config(board.mac), resources, ports)
}

/// Waits for an address, starts an agent in `place` with the tasks that belong to it, and then saves the agent's state
/// whenever it changes. `own` is called once, when the agent has started: there, a board adds checks and tasks of its own.
pub async fn run<M: Memory, F: NorFlash>(
    spawner: Spawner,
    stack: Stack,
    place: &'static mut Place<M>,
    mut start: Start<F>,
    own: impl FnOnce(Handle),
) {
    while with_timeout(PAUSE, stack.wait_config_up()).await.is_err() {
        log!(warn, "no address yet: is there a cable or a Wi-Fi network, and a DHCP server?");
        // A cable may be unplugged for months, and a restart would not help.
        if cfg!(not(feature = "radio")) || Instant::MIN.elapsed() < wifi::address_timeout(start.reset) {
            watchdog::feed();
        } else {
            watchdog::starve();
        }
    }
    let mut keeper = StateKeeper::none();
    if let Some(lictor) = begin(spawner, stack, place, &mut start, &mut keeper) {
        own(lictor);
        keeper.run(lictor).await;
    }
}

/// Starts the agent. This is a separate function, so that its stack frame is gone before [`agent`] needs the stack.
#[inline(never)]
fn begin<M: Memory, F: NorFlash>(
    spawner: Spawner,
    stack: Stack,
    place: &'static mut Place<M>,
    start: &mut Start<F>,
    keeper: &mut StateKeeper<F>,
) -> Option<Handle> {
    let Start { settings, reset, .. } = *start;
    let saved = keeper.open(&mut start.store, settings);
    // Without entropy, the seed is made from the number of starts, so that nonces do not repeat. This is only possible
    // if the starts are counted in flash.
    let board = &mut start.board;
    if board.seed.is_none() && saved.epoch > 0 {
        board.seed = Some(entropy::own_seed(saved.epoch, board.mac));
    }
    let (lictor, runner) = match agent_embedded::resume(place, stack, settings, board, &saved) {
        Ok(started) => started,
        Err(why) => {
            log!(error, "no agent: {=str}", why.as_str());
            return None;
        }
    };
    let incarnation = saved.incarnation.max(1);
    lictor.with_agent(|agent| {
        let name = agent.pool().local().name;
        log!(info, "agent {=str} up, start {=u64}, incarnation {=u32}", name, saved.epoch, incarnation);
    });
    // `own` may replace it with a more exact reason, before the first report.
    lictor.set_start_reason(StartReason::Reset(reset));
    metered::begin(lictor);
    if lictor.command(Command::Register(&THERMOMETER)).is_err() {
        log!(error, "the service was refused");
        lictor.mark_incomplete();
    }
    #[cfg(feature = "tls")]
    if let Some(tls) = &start.tls {
        lictor.secure(tls.secure);
        let salt = start.board.seed.and_then(|seed| seed.last_chunk().copied()).map_or(0, u64::from_le_bytes);
        spawner.spawn(sync_time(stack, tls.time_server, salt).expect("started once"));
    }
    #[cfg(feature = "channel")]
    lictor.use_channel(start.entropy.as_ref(), crate::settings::requires_channel());
    #[cfg(feature = "mdns")]
    if settings.seeds.is_empty() {
        spawner.spawn(auto_join(stack, lictor).expect("started once"));
    }
    // Boards without memory for it or without the feature `watch` refuse this command.
    let _ = lictor.command(Command::Watch { key: KEY });
    spawner.spawn(agent(runner).expect("started once"));
    #[cfg(feature = "words")]
    spawner.spawn(crate::commands::obey(lictor).expect("started once"));
    spawner.spawn(work(lictor, stack, reset, settings.low_bandwidth).expect("started once"));
    Some(lictor)
}

#[cfg(feature = "tls")]
#[embassy_executor::task]
async fn sync_time(stack: Stack, server: agent_core::net::SocketAddr, salt: u64) -> ! {
    agent_embedded::sntp::sync_time(stack, server, salt).await
}

#[cfg(feature = "mdns")]
#[embassy_executor::task]
async fn auto_join(stack: Stack, lictor: Handle) -> ! {
    agent_embedded::discover::auto_join(stack, lictor).await
}

#[embassy_executor::task]
async fn agent(runner: agent_embedded::Runner) {
    let mut health = Health::Passing;
    let mut temperature = |output: &mut Text| {
        let tenths = serial::tenths();
        // The text never has more bytes than the output.
        let _ = output.push_str(celsius(tenths).as_str());
        health = LIMITS.evaluate(health, tenths);
        health
    };
    let mut answer = |name: &str, _: &[u8], answer: &mut Answer| {
        name == "temperature" && answer.extend_from_slice(celsius(serial::tenths()).as_str().as_bytes()).is_ok()
    };
    let mut probes: [&mut dyn Probe; _] = [&mut temperature];
    let host = Probes::new(&mut probes).on_event(&events::log).on_network_event(events::network);
    #[cfg(feature = "faulty")]
    let host = host.on_event(&crate::faults::hear);
    // If the feature for user events and queries is off, this condition keeps the code for answers out of the firmware.
    let mut host = if EVENTS { host.on_query(&mut answer) } else { host };
    agent_embedded::init_in_place(pin!(None), || runner.run(&mut host)).await
}

/// Reports the depth of the stack. Boards without a HAL need no task for that.
#[embassy_executor::task]
pub async fn measure(stack: PaintedStack) -> ! {
    loop {
        vitals::note_used_stack(stack.deepest());
        Timer::after_secs(30).await;
    }
}

fn celsius(tenths: i32) -> rpc::Text<24> {
    let mut text = rpc::Text::new(if tenths < 0 { "-" } else { "" });
    text.push_number((tenths.unsigned_abs() / 10).into());
    text.push(b".");
    text.push_number((tenths.unsigned_abs() % 10).into());
    text.push(" °C".as_bytes());
    text
}

/// In a product, this task would also do the application's own work. Here it only reports that it still runs, and
/// signals that the watchdog can be fed. If the agent no longer works, this task panics, which restarts the board at
/// once.
#[embassy_executor::task]
async fn work(lictor: Handle, stack: Stack, reset: Reset, low_bandwidth: bool) {
    let mut liveness = if cfg!(feature = "radio") { Liveness::for_wifi() } else { Liveness::default() };
    while lictor.healthy() {
        #[cfg(feature = "faulty")]
        crate::faults::obey();
        if liveness.is_alive(lictor, stack.is_link_up()) {
            watchdog::feed();
        } else {
            watchdog::starve();
        }
        #[cfg(feature = "radio")]
        if liveness.needs_network_reset(lictor) {
            crate::radio::DEAF.signal(());
        }
        #[cfg(feature = "bare")]
        vitals::note_used_stack(crate::crashes::deepest_stack());
        if metered::report(lictor, reset, low_bandwidth).is_err() {
            log!(warn, "the board's check is not registered");
        }
        // Whoever sets up the board looks at its LED.
        let is_member = cfg!(not(feature = "led")) || STATUS_LED.update(lictor, stack.is_config_up());
        Timer::after(if is_member { PAUSE } else { SOON }).await;
    }
    panic!("the agent is not healthy");
}
