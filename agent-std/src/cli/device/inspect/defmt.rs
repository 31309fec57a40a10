//! Matches an ELF file with a board's firmware, and decodes its log lines and backtraces through the program `lictor-defmt`.
//! `agent-std/defmt` says why that is a program of its own.

use std::{env::consts::EXE_SUFFIX, fs::File, io::ErrorKind, path::PathBuf, time::Duration};

use agent_base::text::hex;
use agent_core::{crash::Crash, log_ring::Code};
use object::{Object, ObjectSection};
use tokio::{process::Command, time::timeout};

use crate::cli::input::bounded;

const PROGRAM: &str = "lictor-defmt";
/// Maximum length of an ELF file, with its debug information: 256 MiB.
const MAX_ELF: u64 = 256 << 20;
/// Number of items for one run of the program. Their arguments fit into a command line of Windows.
const BATCH: usize = 48;
/// Timeout of one run.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The ELF file of a firmware.
pub struct Elf {
    pub path: String,
    bytes: Vec<u8>,
}

/// Something that only the ELF file explains.
#[derive(Clone, Copy, Debug)]
pub enum Item<'a> {
    Frame(&'a [u8]),
    /// An address in a backtrace.
    Address(u32),
    /// Its line is JSON.
    Backtrace(&'a Crash),
}

impl Elf {
    pub fn read(path: String) -> Result<Self, String> {
        let mut file = File::open(&path).map_err(|error| format!("Error reading {path}: {error}"))?;
        let bytes = bounded(&mut file, &path, MAX_ELF)?;
        object::File::parse(&*bytes).map_err(|error| format!("Error in {path}: not an ELF file: {error}"))?;
        Ok(Elf { path, bytes })
    }

    /// Reads the first of these files that is the firmware `code`.
    pub fn first_with(code: Code, paths: Vec<PathBuf>) -> Option<Self> {
        paths.iter().filter_map(|path| Elf::read(path.display().to_string()).ok()).find(|elf| elf.has(code))
    }

    /// Whether it has the debug information for files and lines.
    pub fn has_lines(&self) -> bool {
        crate::cli::device::symbols::has_lines(&self.bytes)
    }

    /// Whether this is the firmware that `code` identifies.
    pub fn has(&self, code: Code) -> bool {
        let (Ok(elf), (address, len)) = (object::File::parse(&*self.bytes), code.place()) else { return false };
        let mut found = elf.sections().filter_map(|section| section.data_range(address.into(), len.into()).ok()?);
        len > 0 && found.any(|bytes| Code::of(address, bytes.iter().copied()) == code)
    }

    /// Returns one line for each item.
    ///
    /// # Errors
    /// The program is missing, or cannot use this file.
    pub async fn decode(&self, items: &[Item<'_>]) -> Result<Vec<String>, String> {
        let mut lines = Vec::new();
        for batch in items.chunks(BATCH) {
            match (self.run(batch).await?, batch) {
                (Some(decoded), _) => lines.extend(decoded),
                (None, [_]) => lines.push("-- a line that does not decode --".to_owned()),
                // A damaged frame can crash the decoder, and must not hide the others.
                (None, _) => {
                    for item in batch {
                        lines.extend(Box::pin(self.decode(&[*item])).await?);
                    }
                }
            }
        }
        Ok(lines)
    }

    /// Runs the program once. `None`: it has crashed.
    async fn run(&self, items: &[Item<'_>]) -> Result<Option<Vec<String>>, String> {
        let arguments = items.iter().map(|item| match item {
            Item::Frame(bytes) => format!("frame={}", hex(bytes)),
            Item::Address(address) => format!("address={address:x}"),
            Item::Backtrace(crash) => {
                let method = if crash.is_scan() { "scan" } else { "walk" };
                let words = crash.callers().map(|caller| format!(",{:x}:{:x}", caller.address, caller.depth));
                format!("backtrace={method},{:x},{:x}{}", crash.pc(), crash.lr(), words.collect::<String>())
            }
        });
        let mut command = Command::new(program());
        let ended = timeout(TIMEOUT, command.arg(&self.path).args(arguments).kill_on_drop(true).output()).await;
        let output = match ended.map_err(|_| format!("{PROGRAM} has not ended within {} s", TIMEOUT.as_secs()))? {
            Ok(output) => output,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Err(format!(
                    "Decoding needs the program {PROGRAM}, beside this one or in PATH. Lictor's packages have it. In \
                     Lictor's source, `cargo install --locked --path agent-std/defmt` installs it"
                ));
            }
            Err(error) => return Err(format!("Error running {PROGRAM}: {error}")),
        };
        if output.status.code() == Some(1) {
            return Err(String::from_utf8_lossy(&output.stderr).trim().to_owned());
        }
        let lines: Vec<String> = String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect();
        Ok((output.status.success() && lines.len() == items.len()).then_some(lines))
    }
}

fn program() -> PathBuf {
    let beside = std::env::current_exe().map(|own| own.with_file_name(format!("{PROGRAM}{EXE_SUFFIX}")));
    beside.ok().filter(|path| path.exists()).unwrap_or_else(|| PROGRAM.into())
}
