//! The project of `docs/esp-idf.md` with our component, on Linux. `tests/c/esp_idf` stands in for ESP-IDF.

mod build_checks;
mod updates;

use std::{
    fmt::Write as _,
    fs,
    net::{IpAddr, TcpListener},
    path::Path,
    process::Command,
    sync::LazyLock,
};

use agent_core::agent::{OUTAGE_KEY, WIFI_KEY};
use agent_embedded::provision::Ports;
use agent_tests::{
    Result,
    c_device::{NAME, TIMEOUT, source},
    cli::{has, output},
    cluster::Cluster,
    process::Process,
    sdk::{self, ARCHIVE, Partition, Project, Thermo, WIFI_PASSWORD},
    wait,
};
use serde_json::{Value, json};
use tempfile::TempDir;

/// The headers of ESP-IDF that the component and the page include.
const HEADERS: &str = "driver/gpio esp_app_desc esp_attr esp_err esp_event esp_log esp_mac esp_netif esp_ota_ops \
                       esp_partition esp_private/panic_internal esp_private/system_internal esp_random esp_system esp_timer \
                       esp_wifi freertos/FreeRTOS freertos/semphr freertos/task nvs nvs_flash riscv/rvruntime-frames soc/soc";
/// The files of the component that only `CONFIG_LICTOR_UPDATES` compiles.
const UPDATE_SOURCES: [&str; 3] = ["slots.c", "trial.c", "updates.c"];
const UPDATES_OPTION: &str = "CONFIG_LICTOR_UPDATES=y";
/// The name that the component's build gives to the page's project.
const PRODUCT: &str = "thermo-esp32c3";
/// The symbols of ESP-IDF's linker script. `_etext` exists on Linux too.
const SYMBOLS: &str =
    "-Wl,--defsym=_stext=_start,--defsym=_iram_text_start=0x40380000,--defsym=_iram_text_end=0x40390000";
const FLASH_MEGABYTES: u8 = 4;
/// Where boards have their settings that were flashed with the table of 0.3.0.
const SETTINGS: Partition = Partition::data("lictor", 0x19_0000);
const NEXT_PASSWORD: &str = "seven goats";
/// A value of `esp_reset_reason_t` in the stand-ins.
const SOFTWARE: &str = "3";

/// The program of the page, and the same without [`UPDATES_OPTION`], as ESPHome builds the component.
const PROGRAM: &str = "program";
const WITHOUT_UPDATES: &str = "without-updates";

/// The project, with both programs.
static PROJECT: LazyLock<Project> = LazyLock::new(|| build().expect("the project compiles"));

/// Returns `sdkconfig.h` with the defaults of the component, and the page's own values.
fn sdkconfig(kconfig: &str, own: &str) -> Result<String> {
    let mut header = "#define CONFIG_IDF_TARGET \"esp32c3\"\n".to_owned();
    header += "#define CONFIG_LWIP_LOCAL_HOSTNAME \"espressif\"\n";
    for option in kconfig.split("    config ").skip(1) {
        let name = format!("CONFIG_{}", option.lines().next().unwrap_or_default());
        let given = own.lines().find_map(|line| line.strip_prefix(&name)?.strip_prefix('='));
        match given.or_else(|| option.lines().find_map(|line| line.trim().strip_prefix("default "))) {
            None | Some("n") => {}
            Some("y") => writeln!(header, "#define {name} 1")?,
            Some(value) => writeln!(header, "#define {name} {value}")?,
        }
    }
    Ok(header)
}

fn build() -> Result<Project> {
    let project = Project::with_updates("esp-idf.md", None)?;
    for name in HEADERS.split(' ') {
        let path = project.path(&format!("sdk/{name}.h"));
        fs::create_dir_all(path.parent().ok_or("it is in a folder")?)?;
        fs::write(path, "#include \"esp_idf.h\"\n")?;
    }
    fs::write(project.path("thermo.c"), project.files("c")[0])?;
    let options = project.files("ini")[0];
    compile(&project, PROGRAM, options)?;
    compile(&project, WITHOUT_UPDATES, &options.replace(UPDATES_OPTION, ""))?;
    Ok(project)
}

/// Does the work of the component's `CMakeLists.txt`.
fn compile(project: &Project, program: &str, options: &str) -> Result<()> {
    let component = project.path(ARCHIVE).join("esp-idf/lictor");
    fs::write(project.path("sdk/sdkconfig.h"), sdkconfig(&fs::read_to_string(component.join("Kconfig"))?, options)?)?;
    let has_updates = options.contains(UPDATES_OPTION);

    let mut cc = Command::new("cc");
    cc.args(["-Wall", "-Werror", "-pthread", "-Wl,--wrap=bind", "-Isdk", "-o", program, "thermo.c"]);
    cc.args(["-no-pie", "-s", "-Wl,--gc-sections", SYMBOLS]).arg(format!("-DLICTOR_ESP_PRODUCT=\"{PRODUCT}\""));
    cc.arg("-I").arg(source("esp_idf")).arg("-I").arg(component.join("include"));
    cc.args([source("esp_idf/esp_idf.c"), source("esp_idf/ota.c"), component.join("port/sockets.c")]);
    for file in fs::read_dir(&component)? {
        let path = file?.path();
        let is_left_out = !has_updates && UPDATE_SOURCES.iter().any(|name| path.ends_with(name));
        if path.extension() == Some("c".as_ref()) && !is_left_out {
            cc.arg(path);
        }
    }
    let library = if has_updates { "liblictor_ota.a" } else { "liblictor.a" };
    cc.arg(project.path(ARCHIVE).join(format!("lib/linux-{}/{library}", std::env::consts::ARCH)));
    output(cc.current_dir(project.path("")))?;
    Ok(())
}

/// Returns the page's partition table.
fn partitions() -> Result<Vec<Partition>> {
    PROJECT.files("csv")[0].lines().map(parse_partition).collect()
}

fn parse_partition(line: &'static str) -> Result<Partition> {
    let fields: Vec<&str> = line.split(',').map(str::trim).collect();
    let [name, kind, subtype, offset, size] = fields[..] else {
        return Err(format!("{line:?} does not have five fields").into());
    };
    // The numbers are those of `esp_partition.h`.
    let kind = match (kind, subtype) {
        ("app", "ota_0") => [0, 0x10],
        ("app", "ota_1") => [0, 0x11],
        ("data", "ota") => [1, 0],
        ("data", "phy") => [1, 1],
        ("data", "nvs") => [1, 2],
        ("data", "undefined") => [1, 6],
        _ => return Err(format!("{line:?} has an unknown type").into()),
    };
    let number = |text: &str| u32::from_str_radix(text.trim_start_matches("0x"), 16);
    Ok(Partition { name, kind, offset: number(offset)?, size: number(size)?, flags: 0 })
}

/// Returns the directory of a board on which `idf.py flash` has written these partitions. The network `home` is in reach.
fn flashed(partitions: &[Partition]) -> Result<TempDir> {
    let board = tempfile::tempdir()?;
    fs::write(board.path().join("flash"), sdk::esp32_flash(FLASH_MEGABYTES, partitions))?;
    fs::write(board.path().join("wifi-home"), WIFI_PASSWORD)?;
    Ok(board)
}

/// Returns the directory of a board that has the project and these settings.
fn provisioned(cluster: &Cluster, settings: &Value) -> Result<TempDir> {
    fs::write(cluster.path("kitchen.json"), settings.to_string())?;
    fs::write(cluster.path("password"), WIFI_PASSWORD)?;
    let flags = "-cluster=cluster -wifi-password-file=password -watch-key=thermo/limit -out=page";
    fs::write(cluster.path("second"), if settings["second_wifi"].is_null() { "" } else { NEXT_PASSWORD })?;
    cluster.run(&format!("device provision {flags} -second-wifi-password-file=second kitchen.json"))?;
    let folder = flashed(&partitions()?)?;
    let mut flash = cluster.command("device flash -chip=esp32c3 -partition=lictor -settings=page -port=/dev/null");
    sdk::use_flash_tools(&mut flash, folder.path())?;
    output(&mut flash)?;
    Ok(folder)
}

fn start(board: &Path, lease: IpAddr, environment: &[(&str, &str)]) -> Result<Process> {
    start_program(PROGRAM, board, lease, environment)
}

fn start_program(name: &str, board: &Path, lease: IpAddr, environment: &[(&str, &str)]) -> Result<Process> {
    let mut program = Command::new(PROJECT.path(name));
    program.current_dir(board).env("LEASE", lease.to_string()).env("VERSION", "1").envs(environment.iter().copied());
    Process::start("the board", program, &board.join("log"))
}

fn joins_and_obeys(program: &str, flags: &[&str]) -> Result<()> {
    let cluster = Cluster::set_up().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = flashed(&partitions()?)?;
    let line = PROJECT.command("lictor device setup")?;
    let setup = PROJECT.start_setup(&cluster, line, &[flags, &["-port=/dev/null"]].concat(), folder.path())?;
    setup.wait_for_log("Waiting until", TIMEOUT)?;
    let board = start_program(program, folder.path(), thermo.address, &[])?;
    thermo.was_added_by(setup)?;
    thermo.has_started("1 power-on")?;
    thermo.node().wait_for_output("board", " rssi=-58 heap=123400 stack=7000")?;
    thermo.follows_its_key()?;

    thermo.obeys(&["identify", "-duration=1s"])?;
    for words in ["GPIO 8 is 1", "GPIO 8 is 0", "GPIO 8 is an input"] {
        board.wait_for_log(words, TIMEOUT)?;
    }
    cluster.manage(&["device", "restart", NAME])?;
    thermo.has_started("2 requested")?;
    thermo.has_logged(&[
        "WARN lictor-wifi: no connection: reason 201",
        "INFO thermo: the limit is 20\n",
        "-- reset --",
    ])?;
    board.wait_for_log(&format!("joining home as {NAME}: 201"), TIMEOUT)?;
    let has_unused_keys = board.log().contains("lictor: the update keys in the settings are unused");
    wait::check(has_unused_keys == (program == WITHOUT_UPDATES), || board.log())?;
    wait::check(!board.log().contains("no effect") && !board.log().contains(WIFI_PASSWORD), || board.log())
}

#[test]
fn the_project_joins_and_obeys_without_updates() -> Result<()> {
    joins_and_obeys(WITHOUT_UPDATES, &[])
}

#[test]
fn the_project_joins_and_obeys_as_a_remote_board() -> Result<()> {
    joins_and_obeys(PROGRAM, &["-remote"])
}

#[test]
fn a_board_uses_its_static_address_and_reports_why_it_has_started() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let network = json!({ "address": format!("{}/9", thermo.address), "gateway": "127.0.0.3", "dns": "127.0.0.4" });
    let settings = json!({ "name": NAME, "wifi": "home", "country": "DE", "network": network });
    let folder = provisioned(&cluster, &settings)?;

    let unused = cluster.network.address(cluster.next_host());
    let board = start_program(WITHOUT_UPDATES, folder.path(), unused, &[])?;
    thermo.has_started("1 power-on")?;
    board.wait_for_log("netmask 255.128.0.0\ngateway 127.0.0.3\nname server 127.0.0.4\ncountry DE\n", TIMEOUT)?;
    drop(board);
    for (version, reported) in [("1", "2 software"), ("2", "3 update"), ("2", "4 software")] {
        let _board =
            start_program(WITHOUT_UPDATES, folder.path(), unused, &[("RESET", SOFTWARE), ("VERSION", version)])?;
        thermo.has_started(reported)?;
    }
    reports_crash(&thermo, folder.path(), "exception", "5 panic esp-idf", "store access fault at 0x00000004")?;
    reports_crash(&thermo, folder.path(), "task-watchdog", "6 watchdog", "hang")
}

/// Starts a board that crashes in the way `kind`, and waits for its next start and its report.
fn reports_crash(thermo: &Thermo<'_>, folder: &Path, kind: &str, next_start: &str, cause: &str) -> Result<()> {
    let _board = start_program(WITHOUT_UPDATES, folder, thermo.address, &[("CRASH", kind), ("VERSION", "3")])?;
    thermo.has_started(next_start)?;
    wait::until(cause, TIMEOUT, || {
        let said = thermo.obeys(&["crashes"])?;
        let (_, backtrace) = said.split_once(&format!("0x40380100: {cause}, once")).ok_or(&*said)?;
        has(backtrace, "at 0x40380100, possible callers: 0x40380020\n")
    })
}

#[test]
#[ignore = "the quick tests have two other kinds"]
fn a_board_reports_an_abort_and_a_hang_with_interrupts_off() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = provisioned(&cluster, &json!({ "name": NAME, "wifi": "home" }))?;
    reports_crash(&thermo, folder.path(), "abort", "1 panic esp-idf", "panic")?;
    reports_crash(&thermo, folder.path(), "interrupt-watchdog", "2 watchdog", "hang")
}

#[test]
fn a_board_joins_after_a_refused_country_and_a_port_in_use() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = provisioned(&cluster, &json!({ "name": NAME, "wifi": "home", "country": "UK" }))?;
    let occupant = TcpListener::bind((thermo.address, Ports::default().gossip))?;
    let board = start(folder.path(), thermo.address, &[])?;
    board.wait_for_log("cannot listen on port", TIMEOUT)?;
    drop(occupant);
    thermo.has_started("1 power-on")?;
    thermo.has_logged(&["WARN lictor-wifi: ESP-IDF refuses the country UK"])
}

/// Returns the directory of a board that knows the networks `home` and `next`.
fn with_two_networks(cluster: &Cluster) -> Result<TempDir> {
    provisioned(cluster, &json!({ "name": NAME, "wifi": "home", "second_wifi": "next" }))
}

fn reports_cause(thermo: &Thermo<'_>, cause: &str) -> Result<()> {
    wait::until(cause, TIMEOUT, || has(&thermo.node().meta(OUTAGE_KEY)?, cause))
}

#[test]
fn a_board_follows_a_new_router() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = with_two_networks(&cluster)?;
    let board = start(folder.path(), thermo.address, &[])?;
    thermo.node().wait_for_meta(&[(WIFI_KEY, "home")])?;
    fs::write(folder.path().join("wifi-next"), NEXT_PASSWORD)?;
    fs::remove_file(folder.path().join("wifi-home"))?;
    thermo.node().wait_for_meta(&[(WIFI_KEY, "next")])?;
    wait::check(!board.log().contains("no effect") && !board.log().contains(NEXT_PASSWORD), || board.log())
}

#[test]
#[ignore = "it waits for two minutes"]
fn a_board_leaves_a_network_without_dhcp_and_says_why_it_was_away() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = with_two_networks(&cluster)?;
    let next = folder.path().join("wifi-next");
    fs::write(folder.path().join("no-dhcp-home"), "")?;
    let board = start(folder.path(), thermo.address, &[])?;
    let fails_often = |reason: &str, times: usize| {
        let count = || board.log().matches(&format!("joining next as {NAME}: {reason}")).count();
        let least = count() + times;
        wait::until("attempts to join", TIMEOUT, || wait::check(count() >= least, || board.log()))
    };
    board.wait_for_log(&format!("joining home as {NAME}: 0"), TIMEOUT)?;
    fs::write(&next, NEXT_PASSWORD)?;
    thermo.node().within(2 * TIMEOUT).wait_for_meta(&[(WIFI_KEY, "next")])?;
    reports_cause(&thermo, "no-lease")?;

    fs::remove_file(folder.path().join("wifi-home"))?;
    fs::write(&next, "another goat")?;
    fails_often("15", 6)?;
    fs::write(&next, NEXT_PASSWORD)?;
    reports_cause(&thermo, "wifi-password")?;

    fs::remove_file(&next)?;
    fails_often("201", 3)?;
    fs::write(&next, NEXT_PASSWORD)?;
    reports_cause(&thermo, "no-wifi")
}

#[test]
fn a_board_that_cannot_start_says_why() -> Result<()> {
    for (partitions, has_full_nvs, reason) in [
        (&[][..], false, "the partition \"lictor\": ESP_ERR_NOT_FOUND"),
        (&[SETTINGS], false, "the settings page is blank"),
        (&[SETTINGS], true, "nvs_flash_init: ESP_FAIL"),
    ] {
        let folder = flashed(partitions)?;
        if has_full_nvs {
            fs::write(folder.path().join("nvs-is-full"), "")?;
        }
        let mut board = start(folder.path(), [127, 0, 0, 1].into(), &[])?;
        assert!(board.wait(TIMEOUT)?.success(), "no task is left");
        assert!(board.log().contains(reason), "{}", board.log());
    }
    Ok(())
}

#[test]
fn the_partition_table_allows_updates_and_keeps_the_data_of_older_boards() -> Result<()> {
    const SLOT_ALIGNMENT: u32 = 0x1_0000;
    let table = partitions()?;
    let find = |name: &'static str| table.iter().find(|partition| partition.name == name).ok_or(name);
    let (first, second) = (find("ota_0")?, find("ota_1")?);
    assert_eq!(first.size, second.size);
    assert!(first.offset.is_multiple_of(SLOT_ALIGNMENT) && second.offset.is_multiple_of(SLOT_ALIGNMENT));
    assert_eq!(find("otadata")?.size, 0x2000);
    assert_eq!(find("lictor")?.offset, SETTINGS.offset);
    assert_eq!((find("nvs")?.offset, find("nvs")?.size), (0x9000, 0x6000));

    let mut end = 0;
    for partition in &table {
        assert!(partition.offset >= end, "{} overlaps the partition before it", partition.name);
        end = partition.offset + partition.size;
    }
    assert!(end <= u32::from(FLASH_MEGABYTES) << 20);
    let options = PROJECT.files("ini")[0];
    assert!(options.contains(&format!("CONFIG_ESPTOOLPY_FLASHSIZE_{FLASH_MEGABYTES}MB=y")));
    assert!(options.contains("CONFIG_BOOTLOADER_APP_ROLLBACK_ENABLE=y"));
    Ok(())
}
