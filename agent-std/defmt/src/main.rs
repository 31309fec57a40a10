//! Decodes what a board logs with defmt.
//!
//! - `lictor-defmt ELF ITEM…` prints one line for each item: `frame=HEX` or `address=HEX`. `lictor device logs` runs this.
//! - `lictor-defmt ELF` decodes the stream on standard input, as a serial port or an emulator delivers it.
//!
//! It is a separate program, and must not be built in one run of cargo with `lictor`. Its decoder enables features for all
//! crates of a build that change their results: `arbitrary_precision` of serde_json, `large-dates` of time, and all of regex.

use std::{
    error::Error,
    io::{self, Read as _, Write as _},
    process::ExitCode,
};

use addr2line::{
    Context,
    gimli::{Dwarf, EndianSlice, LittleEndian},
};
use defmt_decoder::{DecodeError, Table};
use object::{Object as _, ObjectSection as _};

type Result<T> = std::result::Result<T, Box<dyn Error>>;
type DebugInfo<'a> = Context<EndianSlice<'a, LittleEndian>>;

const USAGE: &str = "usage: lictor-defmt ELF [frame=HEX | address=HEX]...\n`lictor device logs` runs this program";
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
    let table = Table::parse(&elf).map_err(|error| failed(&error))?;
    if args.len() == 0 {
        return decode_stream(table.as_ref());
    }
    let table = table.ok_or_else(|| failed(&"it has no section .defmt: give the ELF file before it was stripped"))?;
    let debug_info = debug_info(&elf);
    for item in args {
        let line = match item.to_str().and_then(|item| item.split_once('=')) {
            Some(("frame", digits)) => match table.decode(&from_hex(digits).ok_or(USAGE)?) {
                Ok((frame, _)) => frame.display(false).to_string(),
                Err(_) => MALFORMED.to_owned(),
            },
            Some(("address", digits)) => {
                let address = u64::from_str_radix(digits, 16)?;
                let place = debug_info.as_ref().and_then(|info| place(info, address));
                format!("    at {} ({address:#x})", place.as_deref().unwrap_or("an unknown line"))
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

fn debug_info(elf: &[u8]) -> Option<DebugInfo<'_>> {
    let file = object::File::parse(elf).ok()?;
    let section = |name| file.section_by_name(name).and_then(|section| section.data().ok()).unwrap_or_default();
    let dwarf = Dwarf::load(|id| Ok::<_, ()>(EndianSlice::new(section(id.name()), LittleEndian)));
    Context::from_dwarf(dwarf.ok()?).ok()
}

/// Returns the file and line of an address. Of inlined functions, it takes the innermost one outside of Rust's own library,
/// which is the one that has called `panic!` or `unwrap`.
fn place(info: &DebugInfo<'_>, address: u64) -> Option<String> {
    let (mut frames, mut found) = (info.find_frames(address).skip_all_loads().ok()?, None);
    while let Some(frame) = frames.next().ok()? {
        let Some((file, line)) = frame.location.and_then(|it| Some((it.file?, it.line))) else { continue };
        found = Some(line.map_or_else(|| file.to_owned(), |line| format!("{file}:{line}")));
        if !file.replace('\\', "/").contains("/library/core/") {
            break;
        }
    }
    found
}
