//! An agent on an STM32 with Ethernet, here a NUCLEO-H743ZI. Its service `door` is found by DNS while its checks pass.
//!
//! For another board, change the chip in Cargo.toml and in .cargo/config.toml, and the pins below. They are in the board's
//! manual, in the table about Ethernet.
#![no_std]
#![no_main]

use core::fmt::Write as _;

use agent_core::{agent::Command, checks::Health, local::CheckDef, local::ServiceDef, time::Duration};
use agent_embedded::{
    Board, Level, Paced, Place, Probes, SOCKETS, Text,
    backtrace::{Cause, CrashMemory, Recorder, Registers, cortex_m_fault},
    crash,
    provision::{Ports, Settings},
    report,
    update::Panic,
    vitals::{self, PaintedStack},
};
use embassy_executor::Spawner;
use embassy_net::StackResources;
use embassy_stm32::eth::{self, Ethernet, GenericPhy, PacketQueue, Sma};
use embassy_stm32::gpio::{Input, Pull};
use embassy_stm32::peripherals::{ETH, ETH_SMA, RNG};
use embassy_stm32::{bind_interrupts, rcc, rng, rng::Rng};
use embassy_time::Instant;
use static_cell::{ConstStaticCell, StaticCell};

bind_interrupts!(struct Irqs {
    ETH => eth::InterruptHandler;
    RNG => rng::InterruptHandler<RNG>;
});

// Log lines go to a debug probe, and the latest ones stay in RAM for `lictor device logs`.
agent_embedded::log_ring! { bytes: 4096, section: ".uninit.log", code: __stext..__etext, output: rtt }

/// The report of a crash stays here until a server has it.
#[used]
#[unsafe(link_section = ".uninit.crash")]
static CRASH: CrashMemory = CrashMemory::new();

type Card = Ethernet<'static, ETH, GenericPhy<Sma<'static, ETH_SMA>>>;

/// The name of the board in the cluster, and a server.
const NAME: &str = "nucleo-1";
const SERVER: &str = "192.168.1.10";
/// For a secure cluster: its gossip key, and a token with the role `lictor-board`. Calls then only go through the encrypted channel.
const GOSSIP_KEY: Option<&[u8]> = None;
const TOKEN: Option<&str> = None;
/// Seconds between the heartbeats of a remote board, which works behind NAT. It needs the token, no gossip key, and `SERVER` with
/// port 8300 or the servers' `board_port`.
const HEARTBEAT: Option<u16> = None;
/// What the board offers. Its checks have the numbers of their probes at the end of `main`. If one of them is critical, DNS does
/// not name the board.
const SERVICE: ServiceDef<'static> = ServiceDef {
    checks: &[CheckDef::host("door", 0, Duration::from_secs(1)), CheckDef::host("day", 1, Duration::from_secs(10))],
    ..ServiceDef::new("door", 80)
};
/// The board's own check, whose output has its readings.
const BOARD: CheckDef<'static> = CheckDef::host(report::CHECK, 2, Duration::from_secs(30));

agent_core::lictor_memory! {
    struct Memory { members: 32, services: 2, checks: 4, connections: 2, queries: 1 }
}
static LICTOR: ConstStaticCell<Place<Memory>> = ConstStaticCell::new(Place::new(Memory::new()));

#[embassy_executor::main]
async fn main(spawner: Spawner) {
    static PACKETS: StaticCell<PacketQueue<4, 4>> = StaticCell::new();
    static RESOURCES: StaticCell<StackResources<{ SOCKETS + 1 }>> = StaticCell::new();
    static SETTINGS: StaticCell<Settings<'static>> = StaticCell::new();

    // SAFETY: these are registers of the STM32H743. Before its revision V, reads from the AXI SRAM may be wrong unless only one is
    // issued at a time (erratum 2.2.9). Remove these lines for other chips.
    unsafe {
        if (0x5C00_1000 as *const u32).read_volatile() < 0x2000_0000 {
            (0x5100_8108 as *mut u32).write_volatile(1);
        }
    }
    // SAFETY: the firmware has no heap.
    let painted = unsafe { PaintedStack::paint_cortex_m_rt() };
    // The random number generator needs one of these clocks, and the Ethernet pins the other.
    let mut config = embassy_stm32::Config::default();
    (config.rcc.hsi48, config.rcc.csi) = (Some(Default::default()), true);
    config.rcc.hsi = Some(rcc::HSIPrescaler::DIV1);
    let chip = embassy_stm32::init(config);
    let mut random = [[0; 32]; 2];
    Rng::new(chip.RNG, Irqs).fill_bytes(random.as_flattened_mut());
    let [seed, entropy] = random;
    // Every board in a network needs an address of its own.
    let mac = [2, 0, 0, 0, 0, 1];
    let packets = PACKETS.init_with(PacketQueue::new);
    #[rustfmt::skip]
    let card = Ethernet::new(
        packets, chip.ETH, Irqs, chip.PA1, chip.PA7, chip.PC4, chip.PC5, chip.PG13, chip.PB13, chip.PG11, mac,
        chip.ETH_SMA, chip.PA2, chip.PC1,
    );
    let settings = SETTINGS.init(Settings { node_name: NAME, token: TOKEN.unwrap_or(""), ..Settings::default() });
    let (config, resources) = (settings.stack_config(mac), RESOURCES.init_with(StackResources::new));
    let (stack, runner) = embassy_net::new(Paced::new(card), config, resources, seed[0].into());
    spawner.spawn(network(runner).expect("started once"));
    stack.wait_config_up().await;

    settings.seeds.push(SERVER).expect("there is room for four");
    settings.keys.extend(GOSSIP_KEY);
    if let Some(seconds) = HEARTBEAT {
        settings.ports = Ports::remote(seconds).expect("10 to 900 seconds");
    }
    let board = Board { mac, seed: Some(seed), ..Board::default() };
    let (lictor, runner) =
        agent_embedded::start(LICTOR.take(), stack, settings, &board).expect("an address and a name");
    lictor.use_channel(Some(&entropy), TOKEN.is_some());
    lictor.use_log_ring(log_ring());
    lictor.report_crash(&CRASH);
    lictor.command(Command::Register(&SERVICE)).expect("there is room for two");
    lictor.command(Command::RegisterCheck(&BOARD)).expect("there is room for four");

    // The blue button connects this pin with the supply.
    let mut door = Level::low(Input::new(chip.PC13, Pull::None));
    // Any closure is a check too. This one is critical after a day, so that somebody looks.
    let mut day = |output: &mut Text| {
        let hours = Instant::now().as_secs() / 3600;
        let _ = write!(output, "runs for {hours} hours");
        if hours < 24 { Health::Passing } else { Health::Critical }
    };
    let mut readings = |output: &mut Text| {
        vitals::note_used_stack(painted.deepest());
        let _ = output.push_str(vitals::words().as_str().trim_ascii_start());
        Health::Passing
    };
    runner.run(&mut Probes::new(&mut [&mut door, &mut day, &mut readings])).await
}

#[embassy_executor::task]
async fn network(mut runner: embassy_net::Runner<'static, Paced<Card>>) -> ! {
    runner.run().await
}

/// Keeps the backtrace of a panic, logs it, and restarts the board.
#[panic_handler]
fn panic(info: &core::panic::PanicInfo<'_>) -> ! {
    cortex_m::interrupt::disable();
    let place = info.location().map_or([0; 5], |place| Panic::new(place.file(), place.line()).encode());
    Recorder::for_cortex_m_rt(&CRASH).walk(Cause::Panic(place), Registers::here());
    crash::log_panic(info);
    cortex_m::peripheral::SCB::sys_reset()
}

/// Does the same for a fault of the processor.
#[cortex_m_rt::exception]
unsafe fn HardFault(frame: &cortex_m_rt::ExceptionFrame) -> ! {
    let recorder = Recorder::for_cortex_m_rt(&CRASH);
    recorder.walk(cortex_m_fault(), recorder.interrupted().unwrap_or_default());
    crash::log_fault(frame.pc(), frame.lr(), Some(log_ring()));
    cortex_m::peripheral::SCB::sys_reset()
}
