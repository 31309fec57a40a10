//! The steps of `cargo xtask hardware-test`, on an emulated Pico W.

use std::path::Path;

use agent_tests::{
    Result,
    cluster::Cluster,
    ether::Switch,
    gateway::Gateway,
    hardware::{self, Bench, Outcome},
    pico::{self, Pico},
};
use serde_json::json;

const WIFI: pico::Network = ("barn-net", "correct horse");

struct Emulated {
    board: Option<Pico>,
    switch: Switch,
}

impl Emulated {
    fn board(&mut self) -> Result<&mut Pico> {
        Ok(self.board.as_mut().ok_or("it was not flashed")?)
    }
}

impl Bench for Emulated {
    fn kind(&self) -> &'static str {
        pico::WIFI_NAME
    }

    fn wifi(&self) -> Option<(&str, &str)> {
        Some(WIFI)
    }

    fn flash(&mut self, _: &Cluster, firmware: &'static Path, image: &Path) -> Result<Vec<String>> {
        self.board = Some(Pico::start_on_wifi(firmware, WIFI, 5, self.switch.plug()?.1, &std::fs::read(image)?)?);
        Ok(vec![format!("emulated, near {}", WIFI.0)])
    }

    fn log(&self) -> Option<String> {
        self.board.as_ref().map(|board| board.log.text())
    }

    fn prepare_power_cut(&mut self) -> Result<()> {
        Ok(())
    }

    fn cut_power(&mut self) -> Result<()> {
        self.board()?.power_off()?;
        self.board()?.power_on()
    }

    fn disturb(&mut self, is_on: bool) -> Result<()> {
        self.board()?.set_pin(2, !is_on)
    }
}

#[test]
fn an_emulated_board_passes_all_steps() {
    pico::install().unwrap();
    // An emulated board may answer late if the machine is busy.
    let gossip = json!({"gossip_lan": {"probe_interval": "5s", "probe_timeout": "4s"}});
    let mut cluster = Cluster::secure().settings(gossip).start().unwrap();
    let mut bench = Emulated { board: None, switch: Switch::new(3) };
    let _gateway = Gateway::new(&bench.switch, &cluster.network).unwrap();
    let report = hardware::run(&mut bench, &cluster).unwrap();
    let text = report.to_string();
    println!("{text}");
    assert_eq!(report.steps.iter().filter(|(_, outcome, _)| matches!(outcome, Outcome::Passed(_))).count(), 9);
    assert_eq!([WIFI.0, WIFI.1, &cluster.token].map(|secret| text.contains(secret)), [false; 3]);
}
