//! Several boards are changed and updated like one, in the cluster of `lictor setup`. They are the stand-ins of `board_histories`.

use std::{fs, time::Duration};

use agent_embedded::provision::{MoreSettings, Settings};
use agent_tests::{
    Result,
    cli::{has, is_refused},
    cluster::Cluster,
    process::Process,
    releases::write_bytes_as_firmware,
    wait,
};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::Value;

use super::board_histories::hardware::Hardware;

const TIMEOUT: Duration = Duration::from_secs(180);
const TABLE: &str = "name,site,remote,wifi,wifi_password,meta.room\n\
                     b1,acme,yes,barn,twelve hens,attic\n\
                     b2,acme,yes,barn,twelve hens,cellar\n\
                     b3,acme,yes,barn,twelve hens,attic\n\
                     b4,bolt,yes,,,attic\n";

struct Fleet {
    boards: Vec<Hardware>,
    cluster: Cluster,
}

impl Fleet {
    fn start() -> Result<Self> {
        let cluster = Cluster::set_up().start()?;
        fs::write(cluster.path("boards.csv"), TABLE)?;
        fs::write(cluster.path("password"), "thirteen geese\n \n")?;
        has(&cluster.run("device provision -heartbeat=15m -each=boards.csv -out=boards")?, "added: 4, skipped: 0")?;
        let mut boards = Vec::new();
        for number in 1..=4 {
            let mut board = Hardware::new(number);
            board.image = fs::read(cluster.path(&format!("boards/b{number}.img")))?;
            board.power_on(&cluster)?;
            boards.push(board);
        }
        Ok(Fleet { boards, cluster })
    }

    /// Lets the boards obey until a command ends, or until it has printed `until`. Then it is killed.
    fn play(&mut self, line: &str, until: Option<&str>) -> Result<(bool, String)> {
        let log = tempfile::NamedTempFile::new_in(self.cluster.path(""))?.keep()?.1;
        let mut process = Process::start(line, self.cluster.command(&format!("{line} -watch=0s")), &log)?;
        wait::until("the end of the command", TIMEOUT, || {
            self.boards.iter_mut().try_for_each(|board| board.obey(&self.cluster))?;
            let is_over = process.check_running().is_err() || until.is_some_and(|text| process.log().contains(text));
            wait::check(is_over, || process.log())
        })?;
        if until.is_some() {
            process.kill()?;
            let session = self.cluster.get("/v1/session/list")?[0]["ID"].as_str().ok_or("it has no lock")?.to_owned();
            self.cluster.request("PUT", &format!("/v1/session/destroy/{session}"), "")?;
            return Ok((false, process.log()));
        }
        Ok((process.wait(TIMEOUT)?.success(), process.log()))
    }

    /// Runs a command that must end as `is_success` says, and print all `parts`.
    fn run(&mut self, line: &str, is_success: bool, parts: &[&str]) -> Result<()> {
        let (has_succeeded, said) = self.play(line, None)?;
        wait::check(has_succeeded == is_success, || format!("{line}: {said}"))?;
        parts.iter().try_for_each(|part| has(&said, part))
    }

    fn show(&self, name: &str) -> Result<Value> {
        self.cluster.cli().json(&["device", "show", "-format=json", name])
    }

    fn networks(&self) -> Vec<&str> {
        self.boards.iter().map(|board| board.settings().wifi.name).collect()
    }

    /// Returns both networks in the flash of a board, with their passwords.
    fn both_networks(&self, index: usize) -> Result<String> {
        let board = &self.boards[index];
        let (first, second) = (board.settings().wifi, MoreSettings::decode(&board.image)?.second_wifi);
        Ok(format!("{}/{} {}/{}", first.name, first.password, second.name, second.password))
    }

    /// Restarts a board with firmware that uses two networks. `format` is that of its other slot.
    fn join(&mut self, index: usize, wifi: &'static str, format: u8) -> Result<()> {
        let board = &mut self.boards[index];
        board.wifi = Some(wifi);
        board.set_format(format);
        board.power_on(&self.cluster)
    }

    fn write_firmware(&self, version: &str) -> Result<()> {
        let mark = format!("lictor product: {:\0<20}", "pico-w");
        write_bytes_as_firmware(&self.cluster.path("firmware"), format!("{mark}{version}").as_bytes())
    }

    /// Returns the everyday key in an image, in base64.
    fn key_in(&self, path: &str) -> Result<Option<String>> {
        let image = fs::read(self.cluster.path(path))?;
        Ok(MoreSettings::decode(&image)?.update_keys.first().map(|key| BASE64_STANDARD.encode(key)))
    }
}

#[test]
fn a_site_gets_a_network_in_groups_and_a_rollback_leaves_the_records() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let shown = fleet.show("b1")?;
    assert_eq!(["model", "address", "health"].map(|field| &shown[field]), ["pico-w", "192.168.1.10", "passing"]);
    let set = "device set -site=acme -wifi=shed -wifi-password-file=password -most=2";
    fleet.run(&format!("{set} -dry-run"), true, &["Selected 3 boards: b1, b2, b3\nGroup 1: b1\nGroup 2: b2, b3"])?;
    fleet.boards[0].rejects = true;
    fleet.run(set, false, &["0 of 3 boards have the new settings; failed: 1, left out: 2"])?;
    assert_eq!(Vec::from_iter(fleet.boards.iter().map(|board| board.tried.len())), [1, 0, 0, 0]);
    for name in ["b1", "b2"] {
        let shown = fleet.show(name)?;
        assert!(shown["wifi"] == "barn" && shown["pending"].is_null(), "{shown}");
    }

    // The record of a board that is done survives the death of the command.
    fleet.boards[0].rejects = false;
    fleet.play(set, Some("b1: has kept"))?;
    assert_eq!(fleet.show("b1")?["wifi"], "shed");
    assert_eq!(fleet.show("b3")?["pending"]["settings"]["wifi"], "shed");
    fleet.boards.iter_mut().try_for_each(|board| board.power_on(&fleet.cluster))?;
    fleet.run(set, true, &["have the settings already: b1\n", "All boards have the new settings: 2 of 2"])?;
    assert_eq!(fleet.networks(), ["shed", "shed", "shed", ""]);
    assert_eq!(fleet.boards[2].settings().wifi.password, "thirteen geese");

    // The table of the installation undoes nothing, nor do its images.
    has(&fleet.cluster.run("device provision -each=boards.csv -out=boards")?, "b1 exists, and keeps its own wifi")?;
    fleet.run("device configure -each=boards.csv boards -dry-run", true, &["b1.img is older", "Group 1: b4\n"])?;
    has(
        &fleet.cluster.run("device provision -keep-token -each=boards.csv -out=boards")?,
        "keeps: wifi, wifi_password",
    )?;
    assert_eq!(Settings::decode(&fs::read(fleet.cluster.path("boards/b1.img"))?)?.wifi.name, "shed");
    Ok(())
}

#[test]
fn all_boards_get_a_new_password_at_once_and_one_failure_strands_no_other() -> Result<()> {
    let mut fleet = Fleet::start()?;
    fleet.boards[1].rejects = true;
    let parts = ["b4 has no Wi-Fi network", "Group 1: 3 of 3", "2 of 3 boards have the new settings; failed: 1"];
    fleet.run("device set -all -wifi-password-file=password", false, &parts)?;
    let passwords = fleet.boards.iter().map(|board| board.settings().wifi.password);
    assert_eq!(Vec::from_iter(passwords), ["thirteen geese", "twelve hens", "thirteen geese", ""]);
    Ok(())
}

const ADD_SHED: &str = "device set -all -second-wifi=shed -second-wifi-password-file=password";

#[test]
fn boards_get_the_next_network_if_they_can_use_it_and_lose_the_old_one_once() -> Result<()> {
    let mut fleet = Fleet::start()?;
    fleet.join(0, "barn", 9)?;
    fleet.join(1, "barn", 8)?;
    fleet.boards[2].set_format(9);
    fleet.boards[2].power_on(&fleet.cluster)?;
    let parts = [
        "b4 has no Wi-Fi network",
        "Sign firmware of Lictor 0.5",
        "b3 cannot take the new settings: its firmware would not",
    ];
    fleet.run(ADD_SHED, false, &parts)?;
    assert_eq!(Vec::from_iter(fleet.boards.iter().map(|board| board.tried.len())), [1, 0, 0, 0]);
    assert_eq!(fleet.both_networks(0)?, "barn/twelve hens shed/thirteen geese");
    fleet.join(1, "barn", 9)?;
    fleet.join(2, "barn", 9)?;
    fleet.run(ADD_SHED, true, &["2 of 2"])?;

    fleet.join(0, "shed", 9)?;
    fleet.join(2, "\x1b[2Jshed", 9)?;
    let listed = fleet.cluster.run("device list")?;
    assert!(listed.contains("Wi-Fi") && listed.contains("[2Jshed") && !listed.contains('\x1b'), "{listed}");
    let shown = fleet.show("b1")?;
    assert_eq!(["wifi", "second_wifi", "wifi_in_use"].map(|field| &shown[field]), ["barn", "shed", "shed"]);
    is_refused(fleet.cluster.run("device set b1 -unset=wifi"), "-remove-wifi")?;
    let (_, said) = fleet.play("device set -all -remove-wifi=barn -dry-run", None)?;
    assert!(said.contains("b2 uses the Wi-Fi network \"barn\"") && !said.contains("b1 uses"), "{said}");

    fleet.boards[0].rejects = true;
    fleet.run("device set b1 -remove-wifi=barn", false, &["keeps its old settings"])?;
    fleet.boards[0].rejects = false;
    fleet.run("device set b1 -node-meta=room:hall", true, &[])?;
    assert_eq!(fleet.both_networks(0)?, "barn/twelve hens shed/thirteen geese");
    fleet.run("device set b1 -remove-wifi=barn", true, &[])?;
    fleet.run("device set -all -remove-wifi=barn", true, &["b1 has no Wi-Fi network \"barn\"", "2 of 2"])?;
    for index in 0..3 {
        assert_eq!(fleet.both_networks(index)?, "shed/thirteen geese /");
    }
    Ok(())
}

#[test]
fn only_the_password_of_the_network_in_use_goes_to_all_boards_at_once() -> Result<()> {
    let mut fleet = Fleet::start()?;
    (0..3).try_for_each(|index| fleet.join(index, "barn", 9))?;
    fleet.run(ADD_SHED, true, &[])?;
    fs::write(fleet.cluster.path("other"), "fourteen ducks")?;
    for (used, flag, is_at_once) in [
        ("barn", "wifi", true),
        ("barn", "second-wifi", false),
        ("shed", "wifi=barn -wifi", false),
        ("shed", "second-wifi", true),
    ] {
        (0..3).try_for_each(|index| fleet.join(index, used, 9))?;
        let (_, said) = fleet.play(&format!("device set -site=acme -{flag}-password-file=other -dry-run"), None)?;
        assert_eq!(said.contains("all boards get it at once"), is_at_once, "{used}, {flag}: {said}");
    }
    for command in ["set b1", "set -site=acme", "set b1 -out=b1.img", "provision -keep-token -out=b1.img b1"] {
        let command = command.replacen(' ', " -wifi-password-file=other ", 1);
        is_refused(fleet.cluster.run(&format!("device {command}")), "b1 uses its second Wi-Fi network")?;
    }
    fleet.run("device set b1 -wifi=barn -wifi=shed", false, &["-wifi takes one network", "-second-wifi"])?;
    fs::write(fleet.cluster.path("empty"), "")?;
    fleet.run("device set -site=acme -second-wifi-password-file=empty", false, &["also name it with -second-wifi"])?;

    fleet.cluster.run("device set b1 -second-wifi-password-file=other -out=b1.img")?;
    let shown = fleet.show("b1")?;
    assert_eq!(shown["pending"]["settings"]["second_wifi_password"], "(another one)");
    assert!(!["hens", "geese", "ducks"].iter().any(|secret| shown.to_string().contains(secret)), "{shown}");
    fleet.run("device set b1 -node-meta=room:hall -pending", true, &[])?;
    assert_eq!(fleet.both_networks(0)?, "barn/twelve hens shed/fourteen ducks");
    Ok(())
}

#[test]
fn settings_in_a_file_are_only_sent_if_they_are_named() -> Result<()> {
    let mut fleet = Fleet::start()?;
    has(&fleet.cluster.run("device set b1 -wifi=shed -out=b1.img")?, "are pending")?;
    has(&fleet.cluster.run("device show b1")?, "Pending, only written to a file")?;
    has(&fleet.cluster.run("device set b2 -wifi=shed -out=b2.img")?, "are pending")?;
    fleet.run("device set b1 -node-meta=room:hall", true, &["leaves them out: wifi"])?;
    fleet.run("device set b2 nobody -pending", false, &["1 of 2 boards", "nobody: There is no board"])?;
    assert_eq!(fleet.networks(), ["barn", "shed", "barn", ""]);
    assert!(fleet.show("b1")?["pending"].is_null());
    Ok(())
}

#[test]
fn settings_that_a_file_leaves_out_can_be_named_afterwards_and_flashed_ones_confirmed() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let wifi_in = |fleet: &Fleet, path: &str| -> Result<String> {
        let image = fs::read(fleet.cluster.path(path))?;
        let wifi = Settings::decode(&image)?.wifi;
        Ok(format!("{}/{}", wifi.name, wifi.password))
    };
    for (name, verb) in [("b1", "set -node-meta=room:hall"), ("b2", "replace -force")] {
        fleet.cluster.run(&format!("device set {name} -wifi=shed -wifi-password-file=password -out=first.img"))?;
        let second = format!("device {verb} {name} -out=second.img");
        has(&fleet.cluster.manage(&second)?, "leaves them out: wifi, wifi_password")?;
        assert_eq!(wifi_in(&fleet, "second.img")?, "barn/twelve hens");
        let said = fleet.cluster.manage(&format!("{second} -pending"))?;
        assert!(!said.contains("password stays"), "{said}");
        assert_eq!(wifi_in(&fleet, "second.img")?, "shed/thirteen geese");
    }

    // The board may run with the file, and only reject what is added to it.
    fleet.boards.truncate(1);
    fleet.boards[0].rejects = true;
    fleet.run("device set b1 -pending -node-meta=room:roof", false, &["keeps its old settings"])?;
    assert_eq!(fleet.show("b1")?["pending"]["settings"]["node_meta.room"], "hall");

    is_refused(fleet.cluster.run("device set b1 -flashed -wifi=barn"), "only confirms")?;
    has(&fleet.cluster.run("device set -site=acme -flashed")?, "no pending file to confirm: b2, b3")?;
    let shown = fleet.show("b1")?;
    assert!(shown["wifi"] == "shed" && shown["pending"].is_null(), "{shown}");

    // The newest file counts, also if it only repeats the confirmed settings.
    fleet.cluster.run("device set b3 -wifi=typo -out=first.img")?;
    fleet.cluster.run("device set b3 -out=second.img")?;
    has(&fleet.cluster.manage("device set b3 -flashed")?, "are discarded: wifi")?;
    assert_eq!(fleet.show("b3")?["wifi"], "barn");

    fleet.cluster.run("device set b3 -wifi=shed -wifi-password-file=password -out=first.img")?;
    has(&fleet.cluster.manage("device set b3 -pending -wifi=loft -out=second.img")?, "password stays")?;
    Ok(())
}

#[test]
fn a_copy_of_the_confirmed_settings_does_not_outdate_the_image_of_a_table() -> Result<()> {
    let mut fleet = Fleet::start()?;
    fs::write(fleet.cluster.path("b1.csv"), "name,remote,meta.room\nb1,yes,hall\n")?;
    fleet.cluster.run("device provision -keep-token -each=b1.csv -out=boards")?;
    fleet.cluster.run("device set b1 -out=copy.img")?;
    fleet.boards[0].rejects = true;
    // A rollback of the copy says nothing about the settings that it leaves out.
    fleet.run("device configure copy.img", false, &["0 of 1"])?;
    assert_eq!(fleet.show("b1")?["pending"]["settings"]["node_meta.room"], "hall");

    fleet.run("device configure -each=b1.csv boards", false, &["0 of 1 boards have the new settings; failed: 1"])?;
    let shown = fleet.show("b1")?;
    assert!(shown["node_meta"]["room"] == "attic" && shown["pending"].is_null(), "{shown}");
    Ok(())
}

#[test]
fn a_board_that_rejects_its_newest_image_has_joined_with_the_one_before() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let mut board = Hardware::new(5);
    fleet.cluster.run("device provision -remote -wifi=barn -wifi-password-file=password -out=first.img b5")?;
    fleet.cluster.run("device set b5 -wifi=shed -out=second.img")?;
    board.image = fs::read(fleet.cluster.path("first.img"))?;
    board.rejects = true;
    board.power_on(&fleet.cluster)?;
    fleet.boards.push(board);
    fleet.run("device configure second.img", false, &["0 of 1", "has the earlier wifi again"])?;
    assert_eq!(fleet.show("b5")?["wifi"], "barn");
    fleet.cluster.run("device set b5 -flashed")?;
    assert_eq!(fleet.show("b5")?["wifi"], "shed");
    Ok(())
}

#[test]
fn commands_for_many_boards_can_be_repeated_and_old_ones_move_no_board_back() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let unset = "-unset=node_meta.room";
    fleet.run(&format!("device set b1 {unset}"), true, &["1 of 1"])?;
    fleet.run(&format!("device set b1 b2 {unset}"), true, &["b1 has no node_meta.room", "settings: 1 of 1"])?;
    is_refused(fleet.cluster.run("device set nobody -site=acme -dry-run"), "There is no board")?;

    fs::write(fleet.cluster.path("acme.csv"), "name,remote\nb3,yes\n")?;
    fleet.cluster.run("device set b3 -site=bolt")?;
    let said = fleet.cluster.manage("device provision -keep-token -site=acme -each=acme.csv -out=boards")?;
    has(&said, "do not get all of their rows, because those have former settings: b3")?;
    assert_eq!(fleet.show("b3")?["site"], "bolt");
    fs::write(fleet.cluster.path("own.csv"), "name,remote\nown,yes\n")?;
    fleet.cluster.run("device provision -no-site -each=own.csv -out=boards")?;
    fleet.cluster.run("device set own -site=bolt")?;
    fleet.cluster.run("device provision -keep-token -no-site -each=own.csv -out=boards")?;
    assert_eq!(fleet.show("own")?["site"], "bolt");
    has(&fleet.cluster.manage("device provision -service=mqtt -each=acme.csv -out=boards")?, "keeps its own rules")?;

    fleet.cluster.run("device provision -remote -wifi=office -site=acme -out=off.img off")?;
    is_refused(fleet.cluster.run("device set off -node-meta=room:hall"), "off has not joined")?;
    fleet.run("device set b2 -wifi=office", true, &["1 of 1"])?;
    let dry_run = "device set -site=acme -wifi-password-file=password -dry-run";
    let said = fleet.play(dry_run, None)?.1;
    has(&said, "need the cable once the router has the new password: off\n")?;
    has(&said, r#"several networks: "barn" (b1), "office" (b2)"#)?;
    fs::write(fleet.cluster.path("empty"), "\n")?;
    is_refused(fleet.cluster.run("device set -site=acme -wifi-password-file=empty"), "password is empty")
}

#[test]
fn a_selection_gets_new_tokens_and_is_only_removed_after_a_yes() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let tokens = |fleet: &Fleet| Vec::from_iter(fleet.boards.iter().map(|board| board.settings().token.to_owned()));
    let valid = |fleet: &Fleet, tokens: &[String]| {
        let is_valid = |token| fleet.cluster.server().http.with_token(token).get("/v1/acl/token/self").is_ok();
        Vec::from_iter(tokens.iter().map(String::as_str).map(is_valid))
    };
    let old = tokens(&fleet);
    fleet.boards[2].rejects = true;
    fleet.run("device rotate -site=acme -where=room=attic", false, &["Selected 2 boards: b1, b3", "1 of 2"])?;
    assert_eq!(valid(&fleet, &old), [false, true, true, true]);
    assert_eq!(fleet.show("b3")?["state"], "its token is valid");

    for (line, why) in [
        ("remove -site=acme", "confirm the selection with -yes"),
        ("remove -site=moon -yes", "select no board"),
        ("remove -site= -yes", "-site is empty"),
        ("remove b1 -site=acme", "cannot be used with names"),
        ("set -all -site=acme", "name them"),
        ("set b1 b2 -cable", "for one NAME"),
    ] {
        is_refused(fleet.cluster.run(&format!("device {line}")), why)?;
    }
    // A board without a node still has its token.
    fleet.cluster.put("/v1/catalog/deregister", &serde_json::json!({"Node": "b2"}))?;
    has(&fleet.cluster.run("device remove -site=acme -yes")?, "Selected 3 boards")?;
    assert_eq!(valid(&fleet, &tokens(&fleet)), [false, false, false, true]);
    has(&fleet.cluster.run("device provision -each=boards.csv -out=boards")?, "Boards added: 0, skipped: 4")
}

#[test]
fn firmware_is_signed_with_the_next_number_and_a_new_key_reaches_the_records() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let update = "device update -canary=4";
    fleet.write_firmware("first")?;
    for firmware in ["firmware", "firmware/default.elf"] {
        fleet.run(&format!("{update} {firmware}"), true, &["All boards have release 1: 4 of 4"])?;
    }

    // The command dies during the rotation. Then b3 gets the key from a computer without the cluster directory, and b4 misses it.
    let old = fleet.cluster.run("device key")?.trim().to_owned();
    let next = fleet.cluster.run("device key -out=next.key")?.trim().to_owned();
    fleet.cluster.run("device provision -remote -out=stock.img stock")?;
    let away = fleet.boards.split_off(2);
    fleet.play("device update -canary=2 -most=2 -next-key=next.key firmware", Some("Group 2"))?;
    fleet.boards.extend(away.into_iter().take(1));
    fleet.boards.iter_mut().try_for_each(|board| board.power_on(&fleet.cluster))?;
    fs::copy(fleet.cluster.path("cluster/signing-key"), fleet.cluster.path("old.key"))?;
    let token = fleet.cluster.request("PUT", "/v1/acl/token", r#"{"Policies": [{"Name": "global-management"}]}"#)?;
    let elsewhere =
        format!("-http-addr={} -token={}", fleet.cluster.server().http.address(), token["SecretID"].as_str().unwrap());
    fleet.run(
        &format!("{update} {elsewhere} -key=old.key -next-key=next.key -node=b3 firmware"),
        true,
        &["release 2"],
    )?;
    fleet.cluster.run("device replace b3 -force -out=spare.img")?;
    assert_eq!(fleet.key_in("spare.img")?.as_ref(), Some(&next));
    is_refused(fleet.cluster.run("device replace b4 -force -out=spare.img"), &format!("-update-key={next}"))?;
    is_refused(fleet.cluster.run("device set stock -out=stock.img"), &format!("-update-key={next}"))?;
    is_refused(fleet.cluster.run("device provision -out=new.img new"), "`device key -use`")?;
    is_refused(fleet.cluster.run("device rotate b1"), "signing key is not a key of b1")?;

    // The next key stays on another computer.
    has(&fleet.cluster.run(&format!("device key -use={next}"))?, "Move it off this machine")?;
    is_refused(fleet.cluster.run("device rotate b1"), "kept elsewhere")?;
    fleet.boards.truncate(2);
    fleet.run("device rotate b1 -key=next.key", true, &["Deleted the old token of b1"])?;
    for (name, flag, key) in
        [("new", "", Some(next)), ("own", &format!("-update-key={old}"), Some(old)), ("bare", "-update-key=none", None)]
    {
        fleet.cluster.run(&format!("device provision {flag} -out=new.img {name}"))?;
        assert_eq!(fleet.key_in("new.img")?, key);
    }
    Ok(())
}

#[test]
fn a_board_is_right_about_its_key_but_cannot_invent_one() -> Result<()> {
    let mut fleet = Fleet::start()?;
    let next = fleet.cluster.run("device key -out=next.key")?.trim().to_owned();
    fleet.write_firmware("first")?;
    fleet.cluster.run(
        "device sign -board=pico-w -release=7 -key=cluster/signing-key -next-key=next.key -out=7.update firmware",
    )?;
    let path = fleet.cluster.path("cluster/boards.d/b1/board.json");
    let before = fs::read(&path)?;
    fleet.run("device update -node=b1 7.update", true, &["1 of 1"])?;
    assert_ne!(fs::read(&path)?, before);

    // Version 0.4.0 has noted the key neither in the record nor in the store.
    fs::write(&path, before)?;
    fleet.cluster.request("DELETE", "/v1/kv/lictor/updates/?recurse", "")?;
    assert_eq!(fleet.show("b1")?["reported_keys"][0], format!("{}…", &next[..8]));
    is_refused(fleet.cluster.run("device replace b1 -force -out=spare.img"), "reports an update key")?;
    fleet.run("device set b1 -key=next.key", true, &["1 of 1"])?;
    assert_eq!(fleet.show("b1")?["update_keys"][0], next);

    // A board that hides its emergency key does not take it from its spare.
    let path = fleet.cluster.path("cluster/boards.d/b2/board.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&path)?)?;
    record["settings"]["update_keys"].as_array_mut().ok_or("it has no keys")?.push(next.into());
    fs::write(&path, record.to_string())?;
    fleet.cluster.run("device replace b2 -force -out=spare.img")?;
    assert_eq!(MoreSettings::decode(&fs::read(fleet.cluster.path("spare.img"))?)?.update_keys.len(), 2);
    Ok(())
}

#[test]
fn a_table_mixes_both_modes_and_no_flag_overrules_it() -> Result<()> {
    let cluster = Cluster::set_up().start()?;
    fs::write(cluster.path("boards.csv"), "name;remote;heartbeat;meta.room\npump;x;10m;attic\nfan;;;\n")?;
    let provision = |flag: &str| cluster.run(&format!("device provision {flag} -each=boards.csv -out=boards"));
    for flag in ["-remote=false", "-heartbeat=1m", "-node-meta=room:hall"] {
        is_refused(provision(flag), "contradicts the column")?;
    }
    provision("-node-meta=room:attic")?;
    for (name, heartbeat) in [("pump", Some(600)), ("fan", None)] {
        let image = fs::read(cluster.path(&format!("boards/{name}.img")))?;
        assert_eq!(Settings::decode(&image)?.ports.heartbeat_secs(), heartbeat);
    }
    has(&cluster.run("device show fan")?, "Pending, until the board first joins")?;

    // A forgotten -remote costs no setting.
    cluster.run("device provision -keep-token -out=pump.img pump")?;
    cluster.run("device provision -keep-token -remote -out=pump.img pump")?;
    has(&cluster.run("device show pump.img")?, "600s")
}

#[test]
fn remote_boards_that_only_know_one_of_three_servers_are_named() -> Result<()> {
    let cluster = Cluster::secure().servers(3).start()?;
    let mut boards = Vec::new();
    cluster.run("device key")?;
    for (serial, name) in [(1, "early"), (2, "late")] {
        let mut board = Hardware::new(serial);
        board.image = cluster.provision(name, &["-remote"])?;
        board.power_on(&cluster)?;
        boards.push(board);
    }
    // That is what the record has from before the growth.
    let path = cluster.path("cluster/boards.d/early/board.json");
    let mut record: Value = serde_json::from_slice(&fs::read(&path)?)?;
    record["seeds"].as_array_mut().ok_or("it has no seeds")?.truncate(1);
    fs::write(&path, record.to_string())?;
    for command in ["status", "device list"] {
        has(&cluster.manage(command)?, "only know one server, and fail while it is down: early. ")?;
    }
    let mut fleet = Fleet { boards, cluster };
    fleet.run("device set -all", true, &["have the settings already: late", "1 of 1"])?;
    let status = fleet.cluster.manage("status")?;
    wait::check(!status.contains("only know"), || status)
}
