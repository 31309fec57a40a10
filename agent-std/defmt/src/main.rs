//! Decodes what a board logs with defmt, and its backtraces.
//!
//! - `lictor-defmt ELF ITEM…` prints one line for each item: `frame=HEX`, `address=HEX`, or `backtrace=REPORT`, whose line is
//!   JSON. `lictor device logs` and `crashes` run this.
//! - `lictor-defmt ELF` decodes the stream on standard input, as a serial port or an emulator delivers it.
//!
//! It is a separate program, and must not be built in one run of cargo with `lictor`. Its decoder enables features for all
//! crates of a build that change their results: `arbitrary_precision` of serde_json, `large-dates` of time, and all of regex.

mod source;
mod unwind;

use std::{
    error::Error,
    io::{self, Read as _, Write as _},
    process::ExitCode,
};

use defmt_decoder::{DecodeError, Table};
use serde_json::{Value, json};

use crate::{
    source::{Function, Source},
    unwind::{Report, Tables},
};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const USAGE: &str = "usage: lictor-defmt ELF [frame=HEX | address=HEX | backtrace=REPORT]...\n\
                     `lictor device logs` and `crashes` run this program";
const MALFORMED: &str = "-- a line that does not decode --";

fn main() -> ExitCode {
    match run() {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("lictor-defmt: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run() -> Result<()> {
    let mut args = std::env::args_os().skip(1);
    let path = args.next().filter(|path| !["-h", "-help", "--help"].iter().any(|flag| path == flag)).ok_or(USAGE)?;
    let failed = |error: &dyn std::fmt::Display| format!("{}: {error}", path.to_string_lossy());
    let elf = std::fs::read(&path).map_err(|error| failed(&error))?;
    // A backtrace needs no table of log lines, so it does not fail with that.
    let table = Table::parse(&elf).map_err(|error| failed(&error));
    if args.len() == 0 {
        return decode_stream(table?.as_ref());
    }
    let no_table = || failed(&"it has no section .defmt: give the ELF file before it was stripped");
    let file = object::File::parse(&*elf).map_err(|error| failed(&error))?;
    let (source, tables) = (Source::new(&file), Tables::new(&file));
    for item in args {
        let line = match item.to_str().and_then(|item| item.split_once('=')) {
            Some(("frame", digits)) => {
                let table = table.as_ref().map_err(String::clone)?;
                match table.as_ref().ok_or_else(no_table)?.decode(&from_hex(digits).ok_or(USAGE)?) {
                    Ok((frame, _)) => frame.display(false).to_string(),
                    Err(_) => MALFORMED.to_owned(),
                }
            }
            Some(("address", digits)) => {
                let address = u64::from_str_radix(digits, 16)?;
                format!("    at {} ({address:#x})", source.place(address).as_deref().unwrap_or("an unknown line"))
            }
            Some(("backtrace", report)) => {
                backtrace(&Report::parse(report).ok_or(USAGE)?, &source, &tables).to_string()
            }
            _ => return Err(USAGE.into()),
        };
        writeln!(io::stdout(), "{}", line.replace(['\n', '\r'], " "))?;
    }
    Ok(())
}

fn decode_stream(table: Option<&Table>) -> Result<()> {
    let (mut input, mut output) = (io::stdin().lock(), io::stdout().lock());
    let Some(table) = table else {
        // Firmware without log lines writes nothing, and must not be stopped by a closed pipe.
        io::copy(&mut input, &mut io::sink())?;
        return Ok(());
    };
    let mut decoder = table.new_stream_decoder();
    let mut buffer = [0; 1024];
    loop {
        let read = input.read(&mut buffer)?;
        if read == 0 {
            return Ok(());
        }
        decoder.received(&buffer[..read]);
        loop {
            match decoder.decode() {
                Ok(frame) => writeln!(output, "{}", frame.display(false))?,
                Err(DecodeError::UnexpectedEof) => break,
                Err(DecodeError::Malformed) => writeln!(output, "{MALFORMED}")?,
            }
        }
        output.flush()?;
    }
}

fn from_hex(digits: &str) -> Option<Vec<u8>> {
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(digits.get(at..at + 2)?, 16).ok()).collect()
}

/// Returns a list with one object for each function, the innermost first.
fn backtrace(report: &Report, source: &Source<'_>, tables: &Tables<'_>) -> Value {
    let callers = unwind::callers(report, |address| tables.code_at(address));
    let callers = callers.iter().map(|it| (it.address & !1, unwind::call_before(it.address), it.is_guess));
    let mut frames = Vec::new();
    for (address, instruction, is_guess) in [(report.pc, report.pc, false)].into_iter().chain(callers) {
        let functions = source.functions(instruction.into());
        let inlined = functions.len() - 1;
        for (index, Function { name, file, line }) in functions.into_iter().enumerate() {
            frames.push(json!({
                "Address": address, "Function": name, "File": file, "Line": line,
                "IsInlined": index < inlined, "IsGuess": is_guess,
            }));
        }
    }
    frames.into()
}
