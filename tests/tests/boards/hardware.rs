//! The steps of `cargo xtask hardware-test`, on an emulated Pico W.

use agent_tests::{
    Result,
    cluster::Cluster,
    hardware::{self, Emulated, ota::WIFI},
    pico,
};

#[test]
fn an_emulated_board_passes_all_steps() -> Result<()> {
    pico::install()?;
    let cluster = Cluster::secure().slow_boards().router().start()?;
    let report = hardware::run(&mut Emulated::PicoW(None), &cluster)?;
    let text = report.to_string();
    println!("{text}");
    assert_eq!(report.passed(), 9);
    assert_eq!([WIFI.name, WIFI.password, &cluster.token].map(|secret| text.contains(secret)), [false; 3]);
    Ok(())
}
