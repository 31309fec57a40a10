//! `cargo xtask hardware-test`: nine steps with one board, in a secure cluster whose keys are thrown away. The tests `esp32`,
//! `hardware` and `nucleo` run them on an emulated ESP32-C3, Pico W and Nucleo. [`ota`] has what other tests of
//! such boards share.

mod emulated;
mod monitor;
pub mod ota;
mod real;
mod report;
mod steps;

use std::{path::Path, time::Instant};

pub use emulated::{Emulated, PICO_PIN};
pub use real::RealBoard;
pub use report::{Outcome, Report};

use crate::{Result, cluster::Cluster};

/// A board under test, and whoever handles it.
pub trait Bench {
    /// The kind of board, such as `esp32-c3`.
    fn kind(&self) -> &'static str;

    /// The name and the password of the Wi-Fi network, for a board with a radio.
    fn wifi(&self) -> Option<(&str, &str)>;

    /// Writes `firmware` and the settings in the file `image`, and starts the board. Returns what the tool says about the chip.
    ///
    /// # Errors
    /// The board cannot be written.
    fn flash(&mut self, cluster: &Cluster, firmware: &'static Path, image: &Path) -> Result<Vec<String>>;

    /// The log so far. `None`: it cannot be read.
    fn log(&self) -> Option<String>;

    /// Announces that the power must be cut in a moment.
    ///
    /// # Errors
    /// Nobody confirms it.
    fn prepare_power_cut(&mut self) -> Result<()>;

    /// Has the power cut, and restored a moment later.
    ///
    /// # Errors
    /// That is not possible.
    fn cut_power(&mut self) -> Result<()>;

    /// Makes the board's service fail from outside, for example by a button, or ends that.
    ///
    /// # Errors
    /// That is not possible.
    fn disturb(&mut self, is_on: bool) -> Result<()>;
}

/// Runs the steps, and prints the result of each. The board must be able to reach the one server of `cluster`.
///
/// # Errors
/// The firmware or the settings cannot be made. A step that fails is in the report.
pub fn run(bench: &mut dyn Bench, cluster: &Cluster) -> Result<Report> {
    let mut run = steps::Run::prepare(bench, cluster)?;
    let mut report = Report::new(run.bench.kind(), run.secrets.clone());
    for (number, step) in (1..).zip(&steps::STEPS) {
        let start = Instant::now();
        let outcome = if report.has_failed() {
            Outcome::Skipped("an earlier step has failed".to_owned())
        } else {
            println!("\n==> {number}. {}", step.title);
            (step.run)(&mut run).unwrap_or_else(|why| Outcome::Failed {
                why: why.to_string(),
                advice: step.advice,
                log: run.bench.log().unwrap_or_default(),
            })
        };
        println!("{}", report.add(step.title, outcome, start.elapsed()));
    }
    report.facts.append(&mut run.facts);
    Ok(report)
}
