//! The project of `docs/pico-sdk.md`, built with Debian's Pico SDK, on an emulated W5500-EVB-Pico.

pub(super) mod desk;

use std::{fs, net::IpAddr, process::Command, time::Duration};

use agent_tests::{
    Result,
    c_device::{TIMEOUT, rotate_the_key, source},
    cli::{has, is_refused, output},
    faults::Load,
    hardware::ota::NUMBER,
    http::{list, text},
    pico::Pico,
    sdk::Thermo,
    subject, wait,
};
use desk::{Desk, FIRMWARE, build, cmake_without_updates, write_project};
use serde_json::json;
use smoltcp::{
    phy::ChecksumCapabilities,
    wire::{Icmpv4Packet, Icmpv4Repr, IpProtocol, Ipv4Packet, Ipv4Repr},
};

/// The host number of the gateway's router.
const ROUTER: u8 = 126;

/// `start` is the number of the board's start so far.
fn does_everything(thermo: &Thermo<'_>, board: &Pico, start: u32) -> Result<()> {
    thermo.has_started(&format!("{start} power-on"))?;
    thermo.follows_its_key()?;
    let seen = board.log.lines();
    thermo.obeys(&["identify", "-duration=2s"])?;
    board.log.wait_for_new(seen, "emulator: the LED is on", TIMEOUT);
    thermo.cluster.manage(&["device", "restart", thermo.name])?;
    thermo.has_started(&format!("{} requested", start + 1))?;
    thermo.has_logged(&["INFO the limit is 20", "-- reset --"])
}

#[test]
fn a_slow_main_loop_keeps_up_with_broadcasts() -> Result<()> {
    const RUN: &str = "return lictor_pico_run(NULL, started);";
    const OWN_LOOP: &str = "lictor_pico_start(NULL, started); for (;;) { lictor_pico_poll(0); sleep_ms(250); }";
    /// Four times as many frames as the driver passes in one turn of that loop.
    const PAUSE: Duration = Duration::from_millis(15);
    let project = write_project()?;
    let main = project.files("c")[0];
    assert!(main.contains(RUN));
    fs::write(project.path("main.c"), main.replace(RUN, OWN_LOOP))?;
    let desk = Desk::new(project)?;
    let (_, neighbour) = desk.cluster.router().switch.plug()?;
    // It has the type for local experiments, and is long so that few of them fill the chip's buffer.
    let frame = [&[0xff; 6][..], &[2, 0, 0, 0, 0, 99], &[0x88, 0xb5], &[0; 500]].concat();
    let mut broadcasts = Load::start("broadcasts", PAUSE, move |_| Ok(neighbour.send(&frame).map(drop)?));
    let _board = desk.add_kitchen()?;
    desk.thermo("kitchen").follows_its_key()?;
    broadcasts.stop()
}

/// Returns the bytes of an ICMP message.
fn icmp(message: Icmpv4Repr<'_>) -> Vec<u8> {
    let mut bytes = vec![0; message.buffer_len()];
    message.emit(&mut Icmpv4Packet::new_unchecked(&mut bytes), &ChecksumCapabilities::default());
    bytes
}

#[test]
fn a_board_sends_its_name_with_dhcp_and_answers_ping() -> Result<()> {
    const HOST_NAME_OPTION: &[u8] = b"\x0c\x07kitchen";
    let desk = Desk::new(write_project()?)?;
    let router = desk.cluster.router();
    router.switch.start_recording();
    let _board = desk.add_kitchen()?;
    assert!(router.switch.has_carried(HOST_NAME_OPTION));

    let (ident, seq_no, data) = (7, 1, b"are you there?");
    let request = icmp(Icmpv4Repr::EchoRequest { ident, seq_no, data });
    let IpAddr::V4(src_addr) = desk.cluster.network.address(ROUTER) else { return Err("the router has IPv6".into()) };
    let (dst_addr, payload_len) = (router.address_of(NUMBER), request.len());
    let header = Ipv4Repr { src_addr, dst_addr, next_header: IpProtocol::Icmp, payload_len, hop_limit: 64 };
    let mut packet = [vec![0; header.buffer_len()], request].concat();
    header.emit(&mut Ipv4Packet::new_unchecked(&mut packet), &ChecksumCapabilities::default());
    let frame = [&[0xff; 6][..], &[2, 0, 0, 0, 0, 99], &[8, 0], &packet].concat();
    let (_, neighbour) = router.switch.plug()?;
    let reply = icmp(Icmpv4Repr::EchoReply { ident, seq_no, data });
    wait::until("the answer to a ping", TIMEOUT, || {
        neighbour.send(&frame)?;
        wait::check(router.switch.has_carried(&reply), || "there is none".into())
    })
}

#[test]
fn one_firmware_joins_gossiping_remote_and_with_a_static_address() -> Result<()> {
    let desk = Desk::new(write_project()?)?;
    let Desk { project, cluster } = &desk;

    let mut with_wifi = project.start_setup(cluster, project.command("-firmware=")?, &[], &project.path(""))?;
    assert!(!with_wifi.wait(TIMEOUT)?.success());
    assert!(with_wifi.log().contains("this firmware uses Ethernet"), "{}", with_wifi.log());

    let mut board = desk.add_kitchen()?;
    let kitchen = desk.thermo("kitchen");
    does_everything(&kitchen, &board, 1)?;
    rotate_the_key(cluster)?;
    board.power_off()?;
    board.power_on()?;
    kitchen.has_started("3 power-on")?;
    board.hang_card()?;
    kitchen.follows_its_key()?;

    board.power_off()?;
    cluster.run("device remove -cluster=cluster kitchen")?;
    desk.add("-address=", &["-remote"], "hall", |uf2| {
        wait::check(uf2.len() == 16 * 512, || "it has more than one sector".into())?;
        board.copy_to_drive(uf2)
    })?;
    does_everything(&desk.thermo("hall"), &board, 4)?;

    board.power_off()?;
    cluster.run("device remove -cluster=cluster hall")?;
    // The router only serves an address that it has leased before. From now on, DHCP would give another one.
    let attic = desk.thermo("attic");
    cluster.router().gateway.renumber(NUMBER, 100);
    let network = json!({ "address": format!("{}/26", attic.address), "gateway": cluster.network.address(ROUTER) });
    let settings = json!({ "name": attic.name, "network": network });
    fs::write(cluster.path("attic.json"), settings.to_string())?;
    cluster.run("device provision -cluster=cluster -watch-key=thermo/limit -out=attic.img attic.json")?;
    cluster.run("device flash -chip=rp2040 -address=0x101ff000 -settings=attic.img -uf2=attic.uf2")?;
    board.copy_to_drive(&fs::read(cluster.path("attic.uf2"))?)?;
    attic.is_in_dns()
}

/// Makes `device identify` restart the board if its duration is 1 s, and hang otherwise.
const FAULTS: &str = r#"
#include "hardware/sync.h"
#include "hardware/watchdog.h"

static int64_t reboot(alarm_id_t alarm, void *arg) {
    watchdog_reboot(0, 0, 0);
    return 0;
}

static int64_t hang(alarm_id_t alarm, void *arg) {
    for (;;) __wfi();
    return 0;
}

/* The delay lets the board answer first. */
static void fail(unsigned seconds, void *arg) { add_alarm_in_ms(2000, seconds == 1 ? reboot : hang, NULL, true); }

static void started_with_faults(void) {
    started();
    lictor_on_identify(fail, NULL);
}
"#;

#[test]
fn a_board_with_a_watchdog_knows_why_it_has_restarted() -> Result<()> {
    let project = write_project()?;
    let files = project.files("c");
    let (callbacks, _) = files[0].split_once("int main").ok_or("the page has no main")?;
    let main = files[2].replace("started", "started_with_faults");
    fs::write(project.path("main.c"), [callbacks, FAULTS, &main].concat())?;
    let desk = Desk::new(project)?;
    let _board = desk.add_kitchen()?;
    let kitchen = desk.thermo("kitchen");
    kitchen.has_started("1 power-on")?;

    desk.cluster.manage(&["device", "restart", kitchen.name])?;
    kitchen.has_started("2 requested")?;
    kitchen.obeys(&["identify", "-duration=1s"])?;
    kitchen.has_started("3 software")?;
    kitchen.obeys(&["identify", "-duration=2s"])?;
    kitchen.has_started("4 watchdog")
}

/// Waits for the crash with this `cause`, and checks that its backtrace has these functions in a row. Each comes with the comment
/// on its line of `main.c`. Returns all callers that are certain.
fn has_crashed(desk: &Desk, cause: &str, functions: &[(&str, &str)]) -> Result<String> {
    let main = fs::read_to_string(desk.project.path("main.c"))?;
    let mut expected = Vec::new();
    for (function, comment) in functions {
        let index = main.lines().position(|line| line.ends_with(&format!("/* {comment} */"))).ok_or(*comment)?;
        expected.push(format!("{function} main.c:{}", index + 1));
    }
    let elf = desk.project.path(FIRMWARE);
    let group = wait::until(cause, TIMEOUT, || {
        let all =
            desk.cluster.manager().json(&format!("device crashes -format=json -elf={} kitchen", elf.display()))?;
        let group = list(&all["Groups"]).iter().find(|group| group["Cause"] == cause);
        Ok(group.ok_or_else(|| all.to_string())?.clone())
    })?;
    let certain = list(&group["Backtrace"]).iter().filter(|frame| frame["IsGuess"] != true);
    let frames = certain.map(|frame| {
        let file = text(frame, "File").rsplit('/').next().unwrap_or_default();
        format!("{} {file}:{}", text(frame, "Function"), frame["Line"])
    });
    let frames = frames.collect::<Vec<_>>().join("\n");
    has(&frames, &expected.join("\n"))?;
    // The place is the first of these lines, or for a hang its function.
    let has_place = expected[0].split(' ').any(|part| group["Place"] == part);
    wait::check(has_place && group["Count"] == 1, || group.to_string())?;
    Ok(frames)
}

#[test]
fn faults_panics_and_hangs_have_backtraces() -> Result<()> {
    subject::built("agent-log", "lictor-defmt")?;
    let project = write_project()?;
    let (callbacks, _) = project.files("c")[0].split_once("int main").ok_or("the page has no main")?;
    fs::write(project.path("main.c"), [callbacks, &fs::read_to_string(source("pico_crashes.c"))?].concat())?;
    let desk = Desk::new(project)?;
    let symbols = output(Command::new("arm-none-eabi-nm").arg(desk.project.path(FIRMWARE)))?;
    has(&symbols, "200000c0 B lictor_pico_crash_memory\n")?;
    let board = desk.add_kitchen()?;
    let kitchen = desk.thermo("kitchen");
    let order = |number: u8| kitchen.obeys(&["identify", &format!("-duration={number}s")]);
    kitchen.has_started("1 power-on")?;
    kitchen.node().wait_for_output("board", " heap=")?;
    kitchen.node().wait_for_output("board", " stack=")?;

    // A report from this would stay, and take the place of the next one.
    order(4)?;
    board.log.wait_for_new(0, "the watchdog was fed directly", TIMEOUT);

    order(1)?;
    kitchen.has_started("2 panic pico-sdk")?;
    let callers =
        [("read_register", "the fault"), ("measure", "the call before the fault"), ("check_bus", "the callback")];
    let frames = has_crashed(&desk, "hard fault", &callers)?;
    // The backtrace goes on through the library.
    has(&frames, "run_agent lictor_pico.c:")?;

    order(2)?;
    kitchen.has_started("3 panic pico-sdk")?;
    has_crashed(&desk, "panic", &[("move_door", "the panic"), ("main", "the main loop")])?;

    order(3)?;
    kitchen.has_started("4 watchdog")?;
    let callers =
        [("wait_for_motor", "the hang"), ("move_door", "the call before the hang"), ("main", "the main loop")];
    has_crashed(&desk, "hang", &callers)?;

    order(5)?;
    kitchen.has_started("5 software")?;
    kitchen.has_logged(&["the project's handler"])?;

    // `device setup` has kept the ELF file.
    let said = kitchen.obeys(&["crashes"])?;
    has(&said, "wait_for_motor: hang, once")
}

const OWN_HANDLER: &str = r#"
#include "hardware/watchdog.h"

void isr_hardfault(void) { watchdog_reboot(0, 0, 0); }
"#;

#[test]
fn a_project_keeps_its_own_handler_of_hard_faults() -> Result<()> {
    let project = write_project()?;
    fs::write(project.path("main.c"), [project.files("c")[0], OWN_HANDLER].concat())?;
    let desk = Desk::new(project)?;
    let mut board = desk.add_kitchen()?;
    desk.thermo("kitchen").has_started("1 power-on")?;
    board.fault()?;
    desk.thermo("kitchen").has_started("2 software")?;
    build(&desk.project, "pico -DLICTOR_CRASHES=OFF")
}

/// Occupies the gossip port until the board has had an address for one poll.
const PORT_IN_USE: &str = r#"
#include "lwip/netif.h"
#include "lwip/udp.h"

int main(void) {
    stdio_init_all();
    lictor_pico_start(NULL, started);
    struct udp_pcb *occupant = udp_new();
    udp_bind(occupant, IP_ADDR_ANY, 8301);
    while (ip4_addr_isany_val(*netif_ip4_addr(netif_default))) lictor_pico_poll(250);
    udp_remove(occupant);
    for (;;) lictor_pico_poll(250);
}
"#;

#[test]
fn a_board_joins_after_its_port_was_in_use() -> Result<()> {
    let project = write_project()?;
    let (callbacks, _) = project.files("c")[0].split_once("int main").ok_or("the page has no main")?;
    fs::write(project.path("main.c"), [callbacks, PORT_IN_USE].concat())?;
    let desk = Desk::new(project)?;
    let _board = desk.add_kitchen()?;
    desk.thermo("kitchen").has_logged(&["cannot listen on port 8301"])
}

/// Debian's SDK lacks the driver of the Wi-Fi chip.
#[test]
fn what_cannot_work_stops_the_build_with_its_reason() -> Result<()> {
    // For that chip, the SDK would download picotool.
    const PICO_2: &str = "pico2 -DPICO_NO_PICOTOOL=1";
    for (board, reason) in [(PICO_2, "works on the RP2040"), ("pico_w", "cyw43-driver or PICO_CYW43_DRIVER_PATH")] {
        is_refused(build(&write_project()?, board), reason)?;
    }
    Ok(())
}

/// Debian's SDK lacks BTstack, but has the header with the place of its storage.
#[test]
fn btstack_cannot_share_a_sector_with_the_library() -> Result<()> {
    let project = write_project()?;
    fs::write(project.path("hal_flash_bank.h"), "typedef struct bank hal_flash_bank_t;\n")?;
    let build_with = |definition: &str| {
        let lines = [
            &*cmake_without_updates(&project),
            "target_include_directories(thermo PRIVATE . ${PICO_SDK_PATH}/src/rp2_common/pico_btstack/include)",
            &format!("target_compile_definitions(thermo PRIVATE LIB_PICO_BTSTACK_FLASH_BANK=1 {definition})"),
        ];
        fs::write(project.path("CMakeLists.txt"), lines.join("\n"))?;
        build(&project, "pico")
    };
    for overlapping in ["", "PICO_FLASH_BANK_STORAGE_OFFSET=0x1fc000"] {
        is_refused(build_with(overlapping), "BTstack would erase the settings")?;
    }
    build_with("PICO_FLASH_BANK_STORAGE_OFFSET=0x1fb000")?;
    build_with("LICTOR_PICO_SETTINGS=0x1fd000")
}
