//! Compares the backtraces of faults at random instructions with the call stack that the emulator has seen.
//!
//! The firmware's own handler writes each report, and `lictor-defmt` decodes it. The true callers are the return addresses of the
//! calls that have not returned, also those into the boot ROM. A tail call has none. In an interrupt's handler, they end with
//! that handler.

use std::{collections::BTreeSet, path::Path, process::Command};

use agent_core::crash::{Crash, MAX_CALLERS};
use agent_tests::{cli::has, dns, hardware::ota::SERVICE, subject};
use serde_json::Value;

use super::*;

/// Instructions between two faults, on average. The start has far more, for the handshake of the channel.
const GAP_AT_START: u32 = 40_000;
const GAP_AT_WORK: u32 = 4000;
/// The number of faults that are compared, for the board's start and for its work.
const SAMPLES: usize = 2000;
/// The board has a tenth of its speed, and the machine may also be compiling.
const TIMEOUT: Duration = Duration::from_secs(600);

/// A fault of the emulator.
struct Sample {
    /// `None`: the handler has not written one.
    report: Option<Crash>,
    /// The address of the fault, and then its true callers.
    truth: Vec<u32>,
}

/// How a backtrace compares with the truth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// It has every true caller for which a report has room, and no other.
    Complete,
    /// It has only true callers, in their order, but lacks some.
    Incomplete,
    Wrong,
    NoReport,
}

impl Sample {
    fn parse(line: &str) -> Result<Self> {
        let (report, addresses) = line.split_once(' ').ok_or("a sample has addresses")?;
        let bytes = (0..report.len()).step_by(2).map(|at| u8::from_str_radix(&report[at..at + 2], 16));
        let addresses = addresses.split(' ').map(|digits| u32::from_str_radix(digits, 16));
        Ok(Sample {
            report: Crash::parse(&bytes.collect::<std::result::Result<Vec<_>, _>>()?),
            truth: addresses.collect::<std::result::Result<_, _>>()?,
        })
    }

    fn judge(&self, backtrace: &[u32]) -> Verdict {
        let mut rest = self.truth.iter();
        let has_only_true_callers = backtrace.iter().all(|address| rest.any(|truth| truth == address));
        let needed = &self.truth[..self.truth.len().min(1 + MAX_CALLERS)];
        if !has_only_true_callers || backtrace.first() != self.truth.first() {
            Verdict::Wrong
        } else if backtrace.starts_with(needed) {
            Verdict::Complete
        } else {
            Verdict::Incomplete
        }
    }
}

/// Returns the samples that the emulator has finished writing.
fn read(file: &Path) -> Result<Vec<Sample>> {
    let text = fs::read_to_string(file)?;
    text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n')).map(Sample::parse).collect()
}

/// Returns the addresses of each report's backtrace. Those of "possible callers" count too.
fn decode<'a>(elf: &Path, reports: impl Iterator<Item = &'a Crash>) -> Result<Vec<Vec<u32>>> {
    let mut decoder = Command::new(subject::built("agent-log", "lictor-defmt")?);
    decoder.arg(elf);
    for report in reports {
        let mut item = format!("backtrace=walk,{:x},{:x}", report.pc(), report.lr());
        report.callers().try_for_each(|caller| write!(item, ",{:x}:0", caller.address))?;
        decoder.arg(item);
    }
    let addresses = |line: &str| -> Result<Vec<u32>> {
        let frames: Vec<Value> = serde_json::from_str(line)?;
        let functions = frames.iter().filter(|frame| frame["IsInlined"] == false);
        functions.map(|frame| Ok(serde_json::from_value(frame["Address"].clone())?)).collect()
    };
    output(&mut decoder)?.lines().map(addresses).collect()
}

/// Checks [`SAMPLES`] of the `samples`, which are evenly spread.
fn compare(phase: &str, elf: &Path, samples: &[Sample]) -> Result<()> {
    let count = SAMPLES.min(samples.len());
    let samples: Vec<_> = (0..count).map(|index| &samples[index * samples.len() / count]).collect();
    let mut backtraces = decode(elf, samples.iter().filter_map(|sample| sample.report.as_ref()))?.into_iter();
    let mut verdicts = Vec::new();
    for sample in &samples {
        let backtrace = sample.report.as_ref().and_then(|_| backtraces.next());
        let verdict = backtrace.as_ref().map_or(Verdict::NoReport, |backtrace| sample.judge(backtrace));
        if verdict != Verdict::Complete {
            println!("{verdict:?}: {:x?}, but the truth is {:x?}", backtrace.unwrap_or_default(), sample.truth);
        }
        verdicts.push(verdict);
    }

    let [complete, incomplete, wrong, missing] =
        [Verdict::Complete, Verdict::Incomplete, Verdict::Wrong, Verdict::NoReport]
            .map(|kind| verdicts.iter().filter(|verdict| **verdict == kind).count());
    let places = samples.iter().map(|sample| sample.truth[0]).collect::<BTreeSet<_>>().len();
    let mut depths: Vec<_> = samples.iter().map(|sample| sample.truth.len() - 1).collect();
    depths.sort_unstable();
    let (median, deepest) = (depths[count / 2], depths[count - 1]);
    println!("{phase}: {count} faults at {places} addresses, with {median} callers in the median and up to {deepest}");
    println!("{phase}: {complete} complete, {incomplete} incomplete, {wrong} wrong, {missing} without a report");
    wait::check(wrong == 0, || format!("{phase}: {wrong} backtraces have a wrong caller"))?;
    wait::check(10 * complete >= 9 * count, || format!("{phase}: only {complete} of {count} are complete"))
}

#[test]
fn faults_at_random_instructions_have_their_true_callers() -> Result<()> {
    let _turn = pico::take_turn()?;
    let elf = firmware::built(pico::NAME, &[]);
    let site = Site::start(Cluster::secure().slow_boards(), NAME, &["temperature", "board"])?;
    let mut board = site.start_pico(elf, &site.provision(&[])?)?;
    let file = board.restart_traced(agent_seeds::one(1_u32))?;
    board.sample_faults(GAP_AT_START)?;
    site.is_healthy()?;
    let of_start = read(&file)?.len();
    board.sample_faults(GAP_AT_WORK)?;

    // Besides gossip and its checks, the board answers DNS and sends its log.
    let samples = wait::until("enough faults", TIMEOUT, || {
        dns::resolves(site.cluster.router().dns_of(NUMBER), SERVICE, &[site.address()])?;
        site.cluster.manage(&["device", "logs", &format!("-elf={}", elf.display()), NAME])?;
        let samples = read(&file)?;
        let count = samples.len() - of_start;
        wait::check(count >= SAMPLES, || format!("there are {count}")).map(|()| samples)
    })?;
    has(&site.cluster.manage("device crashes")?, "No crash was reported")?;
    board.power_off()?;

    let (start, work) = samples.split_at(of_start);
    let results = [compare("start", elf, start), compare("work", elf, work)];
    results.into_iter().collect()
}
