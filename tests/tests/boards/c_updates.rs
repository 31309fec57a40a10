//! OTA updates of firmware in C, as programs on Linux with two files as slots, under the real `device update`.

mod site;

use std::{collections::BTreeSet, fs};

use agent_embedded::update::{Order, Ticket};
use agent_tests::{
    Result,
    c_device::TIMEOUT,
    cli::{has, is_refused},
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use rustix::process::Signal;
use site::Site;

#[test]
fn a_power_cut_in_any_callback_only_delays_the_update() -> Result<()> {
    /// One more than there are calls, from the first start to that after the confirmation.
    const BOARDS: u8 = 18;
    let site = Site::start()?;
    site.build("door", "second", "NONE")?;
    let add = |number: u8| site.add(number, &[], &[("cut", &number.to_string())]);
    let doors = (1..=BOARDS).map(add).collect::<Result<Vec<_>>>()?;
    doors.iter().try_for_each(|door| site.runs(door, "0", "first"))?;
    site.cluster.run("device key -out=next.key")?;

    let said = site.update(&format!("-canary={BOARDS} -next-key=next.key second.bin"), 0)?;
    has(&said, "its power has failed on trial")?;
    doors.iter().try_for_each(|door| site.runs(door, "1", "second"))?;
    let (last, cut) = doors.split_last().ok_or("there are boards")?;
    let mut callbacks = BTreeSet::new();
    for door in cut {
        door.says("the power fails in ")?;
        let log = door.process.log();
        callbacks.extend(log.lines().filter_map(|line| line.strip_prefix("the power fails in ")).map(str::to_owned));
    }
    assert_eq!(Vec::from_iter(callbacks), ["confirm", "read", "restart", "save", "try_idle", "write"]);
    last.says("second starts in slot 1\n")?;
    assert!(!last.process.log().contains("the power fails"), "an update has more calls than there are boards");

    // All boards have the next key, and take the next release.
    last.switch("cut", false)?;
    has(&site.update(&format!("-canary={BOARDS} -key=next.key first.bin"), 0)?, "All boards have release 2: 18 of 18")
}

#[test]
fn a_worse_release_is_rolled_back() -> Result<()> {
    let site = Site::start()?;
    let door = site.add(1, &[], &[])?;
    site.build("door", "worse", "WORSE")?;
    site.runs(&door, "0", "first")?;
    let command = site.start_update("worse.bin", "update.log")?;
    site.node(&door).wait_for_meta(&[("update", "1 trial")])?;
    is_refused(site.cluster.manage("device restart door-1"), "is on trial")?;
    command.wait_for_log(
        "its check hinge is worse than before: critical (output: \"stuck\"). It has release 0 again",
        TIMEOUT,
    )?;
    site.runs(&door, "0", "first")?;
    has(&site.cluster.manage("device list")?, "1 rolled back")?;
    site.cluster.manage("device restart door-1").map(drop)
}

#[test]
fn crashing_and_hanging_releases_are_rolled_back_on_a_remote_board() -> Result<()> {
    let site = Site::start()?;
    let door = site.add(1, &["-remote"], &[])?;
    site.runs(&door, "0", "first")?;
    for (fault, why) in [
        ("CRASHES", "it has crashed or restarted on trial. It has release 0 again"),
        ("HANGS", "it hung on trial, and its watchdog has reset it. It has release 0 again"),
        ("CRASHES_AFTER_TRIAL", "it went into a crash loop after its trial. It has release 0 again"),
    ] {
        site.build("door", fault, fault)?;
        has(&site.update(&format!("{fault}.bin"), 1)?, why)?;
        site.runs(&door, "0", "first")?;
    }
    has(&site.cluster.manager().outcome("status")?.out, "release 3 went into a crash loop, and was rolled back to 0")?;
    site.build("door", "good", "NONE")?;
    site.update("good.bin", 0)?;
    site.runs(&door, "4", "good")?;
    site.cluster.manager().wait_for("history", &["release 4"]).map(drop)
}

#[test]
fn a_wrong_key_product_or_hash_changes_nothing() -> Result<()> {
    let site = Site::start()?;
    let door = site.add(1, &[], &[])?;
    site.build("door", "second", "NONE")?;
    site.build("lamp", "lamp", "NONE")?;
    site.runs(&door, "0", "first")?;

    site.cluster.run("device key -out=other.key")?;
    has(&site.update("-key=other.key second.bin", 1)?, "refused: not signed by its keys")?;

    has(&site.update("lamp.bin", 1)?, "No board is a lamp")?;
    has(&site.update("-board=door lamp.bin", 1)?, "this is the firmware of lamp, and not of door")?;
    site.cluster.run("device sign -board=lamp -release=7 -key=cluster/signing-key -out=lamp.update lamp.bin")?;
    let release = fs::read(site.cluster.path("lamp.update"))?;
    let order = Order { keep: false, attempt: 9, ticket: Ticket::read(&release).ok_or("it has no ticket")? };
    site.cluster.manage(&["kv", "put", "-base64", "lictor/updates/door-1", &BASE64_STANDARD.encode(order.encode())])?;
    site.node(&door).wait_for_meta(&[("update", "7 refused: for another board")])?;
    site.cluster.manage("kv delete lictor/updates/door-1")?;

    door.switch("pause", true)?;
    let mut command = site.start_update("-release=8 second.bin", "update.log")?;
    door.says("the download pauses")?;
    site.cluster.request("PUT", "/v1/kv/lictor/firmware/door/8/a/0005", &"x".repeat(4096))?;
    door.switch("pause", false)?;
    assert!(!command.wait(TIMEOUT)?.success());
    has(&command.log(), "it reports: damaged")?;
    door.says("another hash")?;
    assert_eq!(door.process.log().matches(" starts in slot ").count(), 1);

    is_refused(site.cluster.run("device set door-1 -node-meta=room:hall"), "use -cable")
}

#[test]
fn an_open_valve_delays_the_restart_and_all_watches_go_on() -> Result<()> {
    let site = Site::start()?;
    let door = site.add(1, &[], &[("valve", "")])?;
    site.build("door", "second", "NONE")?;
    site.runs(&door, "0", "first")?;
    let mut command = site.start_update("second.bin", "first.log")?;
    command.wait_for_log("its firmware delays the restart", TIMEOUT)?;
    has(&site.cluster.manage("device list")?, "1 waiting to restart")?;
    for (key, value) in [("a", "open"), ("b", &*"7".repeat(513)), ("c", "ajar")] {
        site.cluster.request("PUT", &format!("/v1/kv/door/{key}"), value)?;
    }
    door.says("first has door/a is open (4 bytes)")?;
    door.says("the value of door/b has more than 512 bytes")?;
    door.says("first has door/c is ajar (4 bytes)")?;

    // An order that is withdrawn meanwhile is not carried out later.
    command.signal(Signal::INT)?;
    command.wait(TIMEOUT)?;
    door.switch("valve", false)?;
    site.node(&door).wait_for_meta(&[("update", "")])?;
    door.switch("valve", true)?;
    let mut command = site.start_update("second.bin", "second.log")?;
    site.node(&door).wait_for_meta(&[("update", "1 waiting")])?;
    assert_eq!(door.process.log().matches(" starts in slot ").count(), 1);

    door.switch("valve", false)?;
    door.says("second starts in slot 1 on trial")?;
    door.switch("valve", true)?;
    wait::check(command.wait(TIMEOUT)?.success(), || command.log())?;
    site.node(&door).wait_for_meta(&[("release", "1"), ("h", "bcdefghijklmnopqrstuvwxyz012")])?;
    assert_eq!(door.process.log().matches(" starts in slot ").count(), 2);
    door.switch("valve", false)?;
    door.says("second starts in slot 1\n")
}

#[test]
fn a_boot_loader_without_rollback_stops_the_rollout() -> Result<()> {
    let site = Site::start()?;
    let doors = [site.add(1, &[], &[("no-rollback", "")])?, site.add(2, &[], &[("no-rollback", "")])?];
    site.build("door", "second", "NONE")?;
    doors.iter().try_for_each(|door| site.runs(door, "0", "first"))?;
    let said = site.update("second.bin", 1)?;
    has(&said, "door-1: it reports: refused: cannot roll back. The release has started without being on trial")?;
    has(&said, "door-2: it got no order, because others have failed")?;
    site.runs(&doors[0], "0", "first")?;

    doors.iter().try_for_each(|door| door.switch("no-rollback", false))?;
    site.update("second.bin", 0).map(drop)
}

#[test]
fn a_board_from_the_cable_keeps_its_rotated_key_and_is_followed() -> Result<()> {
    let site = Site::start()?;
    let mut door = site.add(1, &[], &[])?;
    site.build("door", "second", "NONE")?;
    site.build("door", "by-cable", "NONE")?;
    site.runs(&door, "0", "first")?;
    site.cluster.run("device key -out=next.key")?;
    site.update("-next-key=next.key second.bin", 0)?;
    site.build("door", "third", "NONE")?;
    site.update("-key=next.key third.bin", 0)?;
    door.says("third starts in slot 0\n")?;

    site.reflash(&mut door, 1, "by-cable")?;
    site.runs(&door, "0", "by-cable")?;
    has(&site.update("-release=9 second.bin", 1)?, "refused: not signed by its keys")?;
    let _follow = site.start_update("-follow", "follow.log")?;
    site.runs(&door, "2", "third")
}
