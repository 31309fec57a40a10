//! The crash reports and the vitals of the firmware. User events cause its crashes.

use super::*;

/// For each event: the text of the line that crashes, its function, and the cause.
const CRASHES: [(&str, &str, &str, &str); 3] = [
    ("test-instruction", "\"unimp\"", "run_undefined_instruction", "illegal instruction"),
    ("test-load", "NO_MEMORY.read_volatile()", "load_from_no_memory", "load access fault at 0xf0000000"),
    ("test-panic", "as a test asked", "obey", "panic"),
];

fn reports_its_vitals_and_each_crash_at_its_own_place(model: Model) -> Result<()> {
    let elf = firmware::built(model.name, &["--faulty"]);
    let tools = Tools::install_or_skip()?;
    let site = start_site()?;
    let _board = Esp32::start(&tools, model, &[elf], WIFI, NUMBER, site.cable()?, &site.provision_on_wifi(&[])?)?;
    site.is_healthy()?;
    for vital in [" rssi=-", " heap=", " stack="] {
        site.node().wait_for_output("board", vital)?;
    }

    let elf = format!("-elf={}", elf.display());
    let crash = |event: &str, backtrace: &str| {
        site.cluster.manage(&["event", &format!("-name={event}")])?;
        let caller = "… shared::thermometer::…\n… embassy_executor::raw::…";
        site.shows_crashes(&[&elf, NODE], &format!("{backtrace}\n{caller}"))?;
        site.is_healthy()
    };
    let mut rows = Vec::new();
    for (event, text, function, cause) in CRASHES {
        let place = place_of_fault(text)?;
        let title = format!("{place}: {cause}, release 0, once, …");
        crash(event, &format!("{title}\n… shared::faults::{function}…\nat …/{place}"))?;
        rows.push(format!("{place} {cause} {NODE} 1 0 …"));
    }
    let (hang, place) = ("shared::faults::hang", place_of_fault("        hang();")?);
    crash("test-hang", &format!("{hang}: hang, release 0, once, …\n… {hang}…\n… shared::faults::obey…\nat …/{place}"))?;
    site.is_healthy_with(&[("reset", "watchdog")])?;
    rows.push(format!("{hang} hang {NODE} 1 0 …"));

    // The latest crash comes first.
    rows.reverse();
    let table = site.shows_crashes(&[&elf], &rows.join("\n"))?;
    assert_eq!(table.lines().filter(|line| line.contains(NODE)).count(), rows.len(), "{table}");
    println!("{}", site.cluster.manage(&["device", "crashes", &elf, NODE])?);
    Ok(())
}

#[test]
fn a_c3_reports_its_vitals_and_each_crash_at_its_own_place() -> Result<()> {
    reports_its_vitals_and_each_crash_at_its_own_place(esp32::C3)
}

#[test]
fn a_c6_reports_its_vitals_and_each_crash_at_its_own_place() -> Result<()> {
    reports_its_vitals_and_each_crash_at_its_own_place(esp32::C6)
}
