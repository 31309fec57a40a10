//! The project updates itself under the real `lictor device update`. `tests/c/esp_idf/ota.c` is its boot loader.

use std::{fs, path::Path};

use agent_tests::{
    Result,
    c_device::{NAME, TIMEOUT},
    cli::is_refused,
    cluster::Cluster,
    process::Process,
    sdk::Thermo,
};
use serde_json::json;
use tempfile::TempDir;

use super::{PRODUCT, PROGRAM, PROJECT, partitions, provisioned, start};

/// Returns what `idf.py build` would make: the headers of an application for the ESP32-C3, and then the program with its marks.
fn image(version: &str) -> Result<Vec<u8>> {
    const DESCRIPTION_MAGIC: u32 = 0xabcd_5432;
    const ESP32_C3: u8 = 5;
    let mut image = vec![0; 288];
    image[0] = 0xe9;
    image[12] = ESP32_C3;
    image[32..36].copy_from_slice(&DESCRIPTION_MAGIC.to_le_bytes());
    image[48..][..version.len()].copy_from_slice(version.as_bytes());
    image.extend(fs::read(PROJECT.path(PROGRAM))?);
    Ok(image)
}

/// Returns the directory of a board that has the cluster's update key, and the version `first` in `ota_0`.
fn with_first_release(cluster: &Cluster) -> Result<TempDir> {
    cluster.run("device key -cluster=cluster")?;
    let folder = provisioned(cluster, &json!({ "name": NAME, "wifi": "home" }))?;
    let slot = partitions()?.into_iter().find(|partition| partition.name == "ota_0").ok_or("ota_0 is missing")?;
    write_flash(folder.path(), slot.offset as usize, &image("first")?)?;
    Ok(folder)
}

fn write_flash(board: &Path, offset: usize, bytes: &[u8]) -> Result<()> {
    let mut flash = fs::read(board.join("flash"))?;
    flash[offset..][..bytes.len()].copy_from_slice(bytes);
    Ok(fs::write(board.join("flash"), flash)?)
}

fn start_healthy(thermo: &Thermo<'_>, board: &Path) -> Result<Process> {
    let process = start(board, thermo.address, &[])?;
    thermo.has_started("1 power-on")?;
    Ok(process)
}

/// Runs the page's command for a build with this version.
fn update(cluster: &Cluster, version: &str) -> Result<String> {
    let mut words: Vec<&str> = PROJECT.command("lictor device update")?.split(' ').skip(1).collect();
    let file = words.pop().ok_or("the command is empty")?;
    fs::create_dir_all(cluster.path("build"))?;
    fs::write(cluster.path(file), image(version)?)?;
    words.extend(["-cluster=cluster", "-watch=1s", file]);
    cluster.run(&words)
}

fn runs(thermo: &Thermo<'_>, version: &str, result: &str) -> Result<()> {
    thermo.node().wait_for_meta(&[("board", PRODUCT), ("firmware", version), ("update", result)])
}

#[test]
fn a_good_release_stays_until_it_is_in_a_crash_loop() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = with_first_release(&cluster)?;
    let board = start_healthy(&thermo, folder.path())?;
    update(&cluster, "second")?;
    // One restart begins the trial, and one follows the confirmation.
    thermo.has_started("3 update")?;
    thermo.node().wait_for_meta(&[("firmware", "second"), ("release", "1")])?;
    drop(board);

    let board = start(folder.path(), thermo.address, &[("CRASH", &"restart ".repeat(6))])?;
    thermo.has_started("4 software")?;
    thermo.node().wait_for_meta(&[("firmware", "second")])?;
    drop(board);

    let _board = start(folder.path(), thermo.address, &[("CRASH", &"abort ".repeat(5))])?;
    thermo.node().wait_for_meta(&[("firmware", "first")])
}

#[test]
fn a_release_that_crashes_or_hangs_rolls_back() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = with_first_release(&cluster)?;
    let _board = start_healthy(&thermo, folder.path())?;

    is_refused(update(&cluster, "crashes"), "store access fault at 0x00000004")?;
    thermo.has_started("2 panic esp-idf")?;
    runs(&thermo, "first", "1 returned")?;

    is_refused(update(&cluster, "hangs"), "It has release 0 again")?;
    thermo.has_started("3 update")?;
    runs(&thermo, "first", "2 returned")
}

#[test]
fn a_boot_loader_without_rollback_stops_the_rollout() -> Result<()> {
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = with_first_release(&cluster)?;
    fs::write(folder.path().join("no-rollback"), "")?;
    let _board = start_healthy(&thermo, folder.path())?;
    is_refused(update(&cluster, "second"), "cannot roll back")?;
    runs(&thermo, "first", "1 refused: cannot roll back")
}

#[test]
fn a_board_whose_table_lacks_a_slot_runs_without_updates() -> Result<()> {
    const TABLE: usize = 0x8000;
    const ENTRY: usize = 32;
    let cluster = Cluster::secure().start()?;
    let thermo = Thermo::on_next_host(&cluster);
    let folder = with_first_release(&cluster)?;
    let index = partitions()?.iter().position(|partition| partition.name == "ota_1").ok_or("ota_1 is missing")?;
    write_flash(folder.path(), TABLE + index * ENTRY, &[0xff; ENTRY])?;
    let board = start_healthy(&thermo, folder.path())?;
    board.wait_for_log("no updates until `idf.py flash`: the partitions ota_0, ota_1 and otadata", TIMEOUT)
}
