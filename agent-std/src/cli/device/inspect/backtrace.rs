//! Turns crash reports into backtraces with functions, files and lines, and finds the place of each in the source.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use agent_base::{model::BoardCrash, text::one_line};
use agent_core::crash::{Cause, Crash, MAX_CALLERS};
use agent_health::crashes::{Place, exact_place_of, report_of};
use serde::{Deserialize, Serialize};

use super::defmt::{Elf, Item};
use crate::cli::device::{cable::firmware, symbols};

/// Parts of the paths of code that only crashes because of its caller.
const RUNTIME_FILES: [&str; 6] =
    ["/library/core/", "/library/alloc/", "/library/compiler-builtins/", "/defmt-", "/newlib/", "/libgcc/"];
/// The functions through which firmware in C ends on purpose.
const ABORTS: [&str; 10] = [
    "__breakpoint",
    "panic",
    "panic_abort",
    "abort",
    "_exit",
    "__assert_func",
    "esp_system_abort",
    "_esp_error_check_failed",
    "hard_assertion_failure",
    "lictor_port_panic",
];
/// Parts of the paths of libraries. A loop that hangs may call several of their functions.
const LIBRARY_FILES: [&str; 6] =
    ["/registry/src/", "/git/checkouts/", "/src/rp2_common/", "/src/common/pico_", "/esp-idf/components/", "/IDF/"];

/// A function of a backtrace, as `lictor-defmt` prints it. What the ELF file does not say is empty, or 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Frame {
    /// Where the processor was, or the address behind the call. A function that was inlined has that of its caller.
    pub address: u32,
    pub function: String,
    pub file: String,
    pub line: u32,
    /// Whether the compiler has put it into the next function.
    pub is_inlined: bool,
    /// Whether this call may have returned before the crash.
    pub is_guess: bool,
}

impl Frame {
    fn is_in(&self, paths: &[&str]) -> bool {
        let file = self.file.replace('\\', "/");
        paths.iter().any(|path| file.contains(path))
    }

    fn is_runtime(&self) -> bool {
        self.is_in(&RUNTIME_FILES) || ABORTS.contains(&self.function.trim_start_matches("__wrap_"))
    }

    /// The name of its file and its line, in the form of a panic's place. The compiler may have merged several lines.
    fn place(&self) -> String {
        let mut parts = self.file.rsplit(['/', '\\']);
        let name = parts.next().unwrap_or_default();
        match (name, parts.find(|folder| *folder != "src")) {
            _ if self.line == 0 => self.function.clone(),
            ("mod.rs" | "lib.rs", Some(folder)) => format!("{folder}/{name}:{}", self.line),
            _ => format!("{name}:{}", self.line),
        }
    }
}

/// The backtraces of some crashes, as far as their ELF files were found.
#[derive(Default)]
pub struct Backtraces {
    /// By the bytes of their reports.
    frames: BTreeMap<Vec<u8>, Vec<Frame>>,
    /// The paths of the files that were used.
    pub used: BTreeSet<String>,
    /// Why a file that was found could not be used.
    errors: BTreeSet<String>,
}

impl Backtraces {
    /// Decodes the reports of `crashes` with the `given` files, those in the cluster `directory`, and those of the package.
    pub async fn decode(crashes: &[BoardCrash], given: &[Elf], directory: Option<&Path>) -> Self {
        let mut builds: BTreeMap<_, BTreeMap<&[u8], Crash>> = BTreeMap::new();
        for (bytes, report) in crashes.iter().filter_map(|crash| Some((&crash.report.0, report_of(crash)?))) {
            let build = (report.code().hash(), report.code().place(), report.release());
            builds.entry(build).or_default().insert(bytes, report);
        }
        let (mut found, packaged) = (Backtraces::default(), std::cell::OnceCell::new());
        for reports in builds.values() {
            let Some((code, release)) = reports.values().next().map(|it| (it.code(), it.release())) else { continue };
            let kept = || Elf::first_with(code, symbols::candidates(directory, code, release));
            if let Some(elf) = given.iter().find(|elf| elf.has(code)) {
                found.add(elf, reports).await;
            } else if let Some(elf) = kept() {
                found.add(&elf, reports).await;
            } else if let Some(elf) = packaged.get_or_init(of_package).iter().find(|elf| elf.has(code)) {
                found.add(elf, reports).await;
            }
        }
        found
    }

    async fn add(&mut self, elf: &Elf, reports: &BTreeMap<&[u8], Crash>) {
        self.used.insert(elf.path.clone());
        if !elf.has_lines() {
            self.errors.insert(format!("{} has no debug information, so it gives no files and lines", elf.path));
        }
        let lines = match elf.decode(&Vec::from_iter(reports.values().map(Item::Backtrace))).await {
            Ok(lines) => lines,
            Err(error) => {
                self.errors.insert(error);
                return;
            }
        };
        for (bytes, line) in reports.keys().zip(lines) {
            if let Ok(frames) = serde_json::from_str(&line) {
                self.frames.insert(bytes.to_vec(), without_panic_handler(frames));
            } else {
                self.errors.insert(format!("a report does not decode with {}", elf.path));
            }
        }
    }

    /// Returns the functions of a crash, the innermost first. `None`: it has no report, or no ELF file was found.
    pub fn frames(&self, crash: &BoardCrash) -> Option<&[Frame]> {
        self.frames.get(&crash.report.0).map(Vec::as_slice)
    }

    /// Returns the first of `crashes` that has a report, but no backtrace.
    pub fn first_undecoded<'a>(&self, crashes: &'a [BoardCrash]) -> Option<&'a BoardCrash> {
        crashes.iter().find(|crash| self.frames(crash).is_none() && report_of(crash).is_some())
    }

    /// Returns the lines that say why some of `crashes` lack their functions, files or lines.
    pub fn warnings(&self, crashes: &[BoardCrash]) -> Vec<String> {
        let mut warnings: Vec<_> = self.errors.iter().map(|error| format!("Warning: {error}")).collect();
        if let Some(crash) = self.first_undecoded(crashes).filter(|_| warnings.is_empty()) {
            warnings.push(format!(
                "Warning: no ELF file was found for firmware that has crashed, as on {}. For its functions and lines, give it \
                 to `device crashes` with -elf=FILE",
                one_line(&crash.node)
            ));
        }
        warnings
    }

    /// Returns where a crash has happened.
    pub fn place(&self, crash: &BoardCrash) -> Place {
        let decoded = report_of(crash).zip(self.frames(crash)).and_then(|(report, frames)| place_in(&report, frames));
        decoded.map_or_else(|| Place::of(crash), Place::in_source)
    }

    /// Returns the lines of a crash's backtrace. Without its ELF file, they only have addresses.
    pub fn lines(&self, crash: &BoardCrash) -> Vec<String> {
        let Some(report) = report_of(crash) else {
            return vec![format!("  There is no backtrace, only the reason of the start: {}", one_line(&crash.reason))];
        };
        let Some(frames) = self.frames(crash) else {
            let callers = report.callers().map(|caller| format!(" {:#010x}", caller.address));
            let kind = if report.is_scan() { "possible callers" } else { "callers" };
            return vec![format!("  at {:#010x}, {kind}:{}", report.pc(), callers.collect::<String>())];
        };
        let mut lines = Vec::new();
        for frame in frames {
            let name = if frame.function.is_empty() { "an unknown function" } else { &frame.function };
            let note = match (frame.is_guess, frame.is_inlined) {
                (true, _) => " (possible caller)",
                (false, true) => " (inlined)",
                (false, false) => "",
            };
            lines.push(one_line(&format!("  {:#010x} {name}{note}", frame.address)));
            match (frame.file.as_str(), frame.line) {
                ("", _) => {}
                (file, 0) => lines.push(one_line(&format!("             at {file}"))),
                (file, line) => lines.push(one_line(&format!("             at {file}:{line}"))),
            }
        }
        if report.callers().count() == MAX_CALLERS {
            lines.push("  The report has no room for further callers.".to_owned());
        }
        lines
    }
}

fn of_package() -> Vec<Elf> {
    let files = firmware::packaged().and_then(|folder| std::fs::read_dir(folder).ok()).into_iter().flatten().flatten();
    let programs = files.map(|file| file.path()).filter(|path| path.extension().is_some_and(|end| end == "elf"));
    programs.filter_map(|path| Elf::read(path.display().to_string()).ok()).collect()
}

/// Drops the frames from the panic handler up to Rust's `panic!`, which all panics have.
fn without_panic_handler(mut frames: Vec<Frame>) -> Vec<Frame> {
    let is_panic = |frame: &Frame| !frame.is_guess && frame.function.starts_with("core::panicking::");
    if let Some(last) = frames.iter().rposition(is_panic).filter(|last| last + 1 < frames.len()) {
        frames.drain(..=last);
    }
    frames
}

/// Returns the place of a crash in the source. `None`: the frames do not say more than the report.
fn place_in(report: &Crash, frames: &[Frame]) -> Option<String> {
    if exact_place_of(report).is_some() {
        return None;
    }
    let known = frames.iter().filter(|frame| !frame.function.is_empty() && !frame.is_runtime());
    if report.cause() != Cause::Hang {
        return known.clone().next().map(Frame::place);
    }
    let own = known.clone().find(|frame| !frame.is_guess && !frame.file.is_empty() && !frame.is_in(&LIBRARY_FILES));
    own.or(known.clone().next()).map(|frame| frame.function.clone())
}

#[cfg(test)]
mod tests {
    use agent_core::log_ring::Code;
    use agent_embedded::update::Panic;

    use super::*;

    fn frames(all: &[(&str, &str, u32)]) -> Vec<Frame> {
        let frame = |&(function, file, line): &(&str, &str, u32)| Frame {
            function: function.into(),
            file: file.into(),
            line,
            ..Frame::default()
        };
        without_panic_handler(all.iter().map(frame).collect())
    }

    fn place(cause: Cause, all: &[(&str, &str, u32)]) -> Option<String> {
        place_in(&Crash::new(cause, Code::NONE, None, 0, 0), &frames(all))
    }

    #[test]
    fn the_place_is_the_first_line_outside_of_the_runtime() {
        let fault = |all: &[_]| place(Cause::CortexM { status: 0, address: 0 }, all).unwrap();
        let copy = ("core::ptr::copy", "/rustc/1/library/core/src/ptr/mod.rs", 9);
        assert_eq!(fault(&[("", "", 0), copy, ("door::open", "C:\\door\\src\\main.rs", 83)]), "main.rs:83");
        assert_eq!(fault(&[("cyw43::run", "/registry/src/x/cyw43-0.7.0/src/lib.rs", 5)]), "cyw43-0.7.0/lib.rs:5");
        assert_eq!(fault(&[("door::open", "src/main.rs", 0)]), "door::open");
        assert_eq!(
            fault(&[("panic_abort", "panic.c", 4), ("abort", "abort.c", 5), ("work", "main/door.c", 7)]),
            "door.c:7"
        );
    }

    #[test]
    fn a_panic_keeps_the_place_of_the_compiler_unless_that_is_in_defmt() {
        let all = [
            ("agent_embedded::crash::panicked", "crash.rs", 50),
            ("core::panicking::panic_fmt", "/rustc/1/library/core/src/panicking.rs", 80),
            ("__defmt_default_panic", "/registry/src/x/defmt-1.2.0/src/lib.rs", 385),
            ("door::open", "src/main.rs", 84),
        ];
        let panic = |file| Cause::Panic(Panic::new(file, 83).encode());
        assert_eq!(frames(&all).len(), 2);
        assert_eq!(place(panic("src/main.rs"), &all), None);
        assert_eq!(place(panic("/x/defmt-1.2.0/src/lib.rs"), &all).unwrap(), "main.rs:84");
    }

    #[test]
    fn a_hang_is_in_the_first_function_of_the_product() {
        let clock = ("embassy_time::Instant::now", "/registry/src/x/embassy-time-0.5.2/src/instant.rs", 30);
        assert_eq!(place(Cause::Hang, &[clock, ("door::wait", "src/main.rs", 9)]).unwrap(), "door::wait");
        assert_eq!(place(Cause::Hang, &[clock]).unwrap(), clock.0);
    }
}
