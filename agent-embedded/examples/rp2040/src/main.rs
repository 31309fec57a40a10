//! A product on an RP2040 with a W5500: settings in flash, saved state, a watchdog, the encrypted channel and OTA updates. Its service
//! `door` is found by DNS while its checks pass. `board.rs` has what depends on the hardware.
#![no_std]

mod board;

use agent_core::{
    agent::Command,
    local::{CheckDef, ServiceDef},
    time::Duration,
};
use agent_embedded::{
    Board, Handle, Level, Place, Probes,
    persist::StateStore,
    provision::Settings,
    report::{BOARD, FIRMWARE},
    update::{Ota, OtaMemory, Product},
};
use embassy_executor::Spawner;
use static_cell::{ConstStaticCell, StaticCell};

/// Boards only take releases that were signed for this name.
static PRODUCT: Product = Product::new(env!("CARGO_PKG_NAME"));
/// Node metadata. `lictor device update -node-meta` can select boards by pairs that you add.
const META: &[(&str, &str)] = &[(BOARD, env!("CARGO_PKG_NAME")), (FIRMWARE, env!("CARGO_PKG_VERSION"))];
/// The checks of the service. Each has the number of its probe at the end of `main`.
const CHECKS: &[CheckDef<'static>] = &[CheckDef::host("door", 0, Duration::from_secs(1))];
const SERVICE: ServiceDef<'static> = ServiceDef { checks: CHECKS, ..ServiceDef::new("door", 80) };

agent_core::lictor_memory! {
    struct Memory {
        members: 64, services: 4, checks: 8, connections: 3, queries: 2, outbox: 2048, stage: 2048, request: 1024,
        watch: 128 + 4096,
    }
}
static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));
static OTA: ConstStaticCell<OtaMemory> = ConstStaticCell::new(OtaMemory::new());
static SETTINGS: StaticCell<Settings<'static>> = StaticCell::new();

#[embassy_executor::main]
async fn main(spawner: Spawner) {
    let board::Parts { chip, mut guard, network, led, door } = board::start(spawner);
    let mut ota = Ota::start(chip, &PRODUCT, OTA.take());
    let settings = match ota.settings() {
        Ok(settings) => &*SETTINGS.init(settings),
        Err(why) => {
            defmt::error!("{=str}: write settings with `lictor device flash -settings`", why);
            return guard.feed_during(core::future::pending()).await;
        }
    };
    // A release on trial that finds no network is rolled back.
    let (stack, card) = ota.supervise(guard.feed_during(network.connect(spawner, settings))).await;

    // Counters, and gossip keys that the cluster has changed: without them, the board might not join again after a restart.
    let opened = ota.flash().map(|flash| StateStore::open(flash, board::STATE, settings));
    let (store, saved) = opened.and_then(|it| it.inspect_err(|why| defmt::error!("{=str}", why.as_str())).ok()).unzip();
    let board = Board { mac: card.mac, seed: Some(board::random()), meta: META };
    let (lictor, runner) = agent_embedded::resume(LICTOR.take(), stack, settings, &board, &saved.unwrap_or_default())
        .expect("the settings were checked");
    lictor.use_channel(Some(&board::random()), ota.more_settings().require_channel);
    lictor.use_log_ring(board::log_ring());
    lictor.command(Command::Register(&SERVICE)).expect("there is room for four");
    spawner.spawn(board::watch(guard, lictor, stack, card, ota.reset_cause(), ota.last_panic()).expect("started once"));
    spawner.spawn(board::show(led, lictor, stack).expect("started once"));
    spawner.spawn(save(store, lictor).expect("started once"));
    spawner.spawn(updates(ota, lictor).expect("started once"));

    // Connect the pin with ground, and its check becomes critical. Any closure that returns a `Health` is a probe too.
    let mut door = Level::high(door);
    runner.run(&mut Probes::new(&mut [&mut door])).await
}

#[embassy_executor::task]
async fn save(store: Option<StateStore<board::Flash>>, lictor: Handle) {
    if let Some(mut store) = store {
        store.run(lictor).await
    }
}

#[embassy_executor::task]
async fn updates(ota: Ota<board::Chip>, lictor: Handle) -> ! {
    ota.run(lictor).await
}
