//! `cargo xtask size`: how much of a board's flash and RAM its firmware takes.
//!
//! The default firmware of every board leaves room for the user's own program: see [`Board::flash_limit`] and
//! [`Board::ram_limit`].

use std::{
    fs,
    path::{Path, PathBuf},
};

use lexopt::prelude::*;

use super::{
    QEMU,
    boards::{BOARDS, Board, DEFAULT},
    build, read,
};
use crate::{
    elf, packages,
    shell::{Result, cargo, root, step},
};

/// The page with the table of sizes, which is between two marker lines.
const TABLE: &str = "docs/reference/rust-library.md";
const TABLE_BEGIN: &str = "<!-- written by `cargo xtask size --write` -->\n";
const TABLE_END: &str = "<!-- end -->\n";
/// A row of the table is reported as outdated if a number in it has changed by more than this. A new version of the
/// compiler usually changes more.
const TOLERANCE: u32 = 512;
/// Bytes that the firmware without gossip may take. A chip with 128 KB of flash and 32 KB of RAM keeps about a quarter free.
const REMOTE_FLASH: u32 = 100_000;
const REMOTE_RAM: u32 = 24_000;

/// Runs `cargo xtask size`: prints one line per board, and fails if one is over its limit. `--write` updates the table
/// in `docs/reference/rust-library.md`.
///
/// # Errors
/// When a board does not build, is too large, or its stack cannot be measured.
pub fn size(args: &mut lexopt::Parser) -> Result<()> {
    let mut write = false;
    while let Some(arg) = args.next()? {
        match arg {
            Long("write") => write = true,
            other => return Err(other.unexpected().into()),
        }
    }
    measure_with_each_feature(write)
}

/// Measures every set of features of every board, which takes a quarter of an hour. With `write`, updates the table.
///
/// # Errors
/// As [`size`].
pub fn measure_with_each_feature(write: bool) -> Result<()> {
    let mut rows = String::from("| firmware of | flash | RAM: statics |\n|---|---|---|\n");
    for board in BOARDS {
        // Build the default features last, so that their file is the one that stays.
        let mut measured = Vec::new();
        for &(name, features) in board.builds.iter().rev() {
            let (elf, (flash, statics)) = build_and_measure(board, features)?;
            measured.push(format!("| {}, {name} | {flash} | {statics} |\n", board.name));
            if board.product == Some(features) {
                let (code, constants) = elf::share_of(&elf, "agent-core")?;
                println!("{name}: {code} bytes of code and {constants} of constants are agent-core's");
            }
        }
        rows.extend(measured.into_iter().rev());
    }
    print!("{rows}");
    let page = String::from_utf8(read(&root().join(TABLE))?).map_err(|_| format!("{TABLE} is not text"))?;
    let (before, table, after) = split_page(&page)?;
    if write {
        fs::write(root().join(TABLE), format!("{before}{rows}{after}"))
            .map_err(|error| format!("cannot write {TABLE}: {error}"))?;
    } else if let Some(row) = first_changed(table, &rows) {
        println!("{TABLE} has another number for this row; `cargo xtask size --write` writes it anew: {row}");
    }
    measure(BOARDS.iter())
}

/// Compares the default firmware of the boards that tests run with their limits.
///
/// # Errors
/// As [`size`].
pub fn measure_tested() -> Result<()> {
    measure(BOARDS.iter().filter(|board| board.runs()))
}

fn measure(boards: impl Iterator<Item = &'static Board>) -> Result<()> {
    let mut over = Vec::new();
    for board in boards {
        let (elf, (flash, statics)) = build_and_measure(board, DEFAULT)?;
        let stack = if board.runs() { stack(board.stack_tests, &elf)? } else { 0 };
        println!(
            "{}: flash {flash} of {} bytes, and {} reserved for settings and saved state (limit {}); \
             RAM {} of {} bytes (limit {}): .data+.bss {statics}, stack high-water {}",
            board.name,
            board.flash,
            board.reserved,
            board.flash_limit(),
            statics + stack,
            board.ram.1,
            board.ram_limit(),
            if board.runs() { stack.to_string() } else { "not measured".into() },
        );
        over.extend(excess(board, flash, statics + stack));
    }
    let (elf, (flash, statics)) = build_and_measure(&BOARDS[0], super::REMOTE)?;
    let stack = stack(&["qemu_remote"], &elf)?;
    println!(
        "without gossip: flash {flash} bytes (limit {REMOTE_FLASH}); \
         RAM {} bytes (limit {REMOTE_RAM}): .data+.bss {statics}, stack high-water {stack}",
        statics + stack
    );
    if flash > REMOTE_FLASH || statics + stack > REMOTE_RAM {
        over.push("the firmware without gossip".to_owned());
    }
    if over.is_empty() {
        return Ok(());
    }
    Err(format!(
        "over the limit: {}\nthe lines above have the numbers. A quarter of the flash, and {} bytes of RAM, are for the user's own \
         program: put what is new behind a feature that is off by default, or make the default tables smaller",
        over.join(", "),
        BOARDS[0].ram.1 - BOARDS[0].ram_limit(),
    )
    .into())
}

/// Names the limits of `board` that firmware with these bytes of flash and RAM exceeds.
fn excess(board: &Board, flash: u32, ram: u32) -> Vec<String> {
    let mut over = Vec::new();
    if flash > board.flash_limit() {
        over.push(format!("the flash of {}", board.name));
    }
    // For boards that are not run, the linker has checked that the statics fit.
    if board.runs() && ram > board.ram_limit() {
        over.push(format!("the RAM of {}", board.name));
    }
    over
}

/// Splits a page into the parts before, inside and after its table.
fn split_page(page: &str) -> Result<(&str, &str, &str)> {
    let begin = page.find(TABLE_BEGIN).map(|at| at + TABLE_BEGIN.len());
    let end = begin.and_then(|begin| Some(begin + page[begin..].find(TABLE_END)?));
    let (begin, end) = begin.zip(end).ok_or_else(|| format!("{TABLE} lacks the lines around its table"))?;
    Ok((&page[..begin], &page[begin..end], &page[end..]))
}

/// The first row of `new` that is not in `old` under the same name, or in which a number has changed by more than
/// [`TOLERANCE`].
fn first_changed<'t>(old: &str, new: &'t str) -> Option<&'t str> {
    fn cells(row: &str) -> (&str, Vec<u32>) {
        let mut cells = row.trim_matches('|').split('|').map(str::trim);
        (cells.next().unwrap_or(""), cells.filter_map(|cell| cell.parse().ok()).collect())
    }
    new.lines().find(|row| {
        let (name, sizes) = cells(row);
        let known = old.lines().map(cells).find(|(known, _)| *known == name);
        known.is_none_or(|(_, known)| {
            known.len() != sizes.len() || known.iter().zip(&sizes).any(|(old, new)| new.abs_diff(*old) > TOLERANCE)
        })
    })
}

/// Builds the firmware with these features and no others. Returns its ELF file, and the bytes that it takes in flash
/// and as statics in RAM.
fn build_and_measure(board: &Board, features: &str) -> Result<(PathBuf, (u32, u32))> {
    let elf = build(board, features)?;
    let sizes = elf::sizes(&read(&elf)?, board.ram).ok_or_else(|| format!("{} is damaged", elf.display()))?;
    Ok((elf, sizes))
}

/// Bytes of stack that the tests in `modules` have seen in use. Runs these tests if there is no measurement newer than the
/// firmware.
///
/// The ELF file does not say how much stack is needed, so the tests with the most load measure it.
fn stack(modules: &[&str], elf: &Path) -> Result<u32> {
    let note = elf.with_extension("stack");
    let is_new = |path: &Path| fs::metadata(path).and_then(|meta| meta.modified()).ok();
    if is_new(&note).is_none_or(|measured| is_new(elf).is_some_and(|built| built > measured)) {
        packages::ensure(&QEMU)?;
        let mut tests = cargo(&["test", "--locked", "--package", "agent-tests", "--test", "boards", "--"]);
        step("peak of the stack", tests.args(modules))?;
    }
    let text = String::from_utf8(read(&note)?).unwrap_or_default();
    text.trim().parse().map_err(|_| format!("{} holds no number: {text:?}", note.display()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_notices_what_changed() {
        let page = format!("a\n{TABLE_BEGIN}| x | flash |\n|---|---|\n| small | 1000 |\n{TABLE_END}b\n");
        let (before, table, after) = split_page(&page).unwrap();
        assert_eq!(format!("{before}{table}{after}"), page);
        let now = |row| first_changed(table, row);
        assert_eq!(now("| x | flash |\n|---|---|\n| small | 900 |\n"), None);
        assert_eq!(now("| small | 1512 |\n"), None);
        assert_eq!(now("| small | 1513 |\n"), Some("| small | 1513 |"));
        assert_eq!(now("| other | 1 |\n"), Some("| other | 1 |"));
        assert_eq!(now("| small | 1 | 1 |\n"), Some("| small | 1 | 1 |"));
    }

    #[test]
    fn the_smallest_board_may_take_190_kb_of_flash_and_55_kb_of_ram() {
        let board = &BOARDS[0];
        assert!(board.runs(), "every test run measures it");
        assert!(excess(board, 190_000, 55_000).is_empty());
        assert_eq!(excess(board, 190_001, 55_000), ["the flash of lm3s6965evb"]);
        assert_eq!(excess(board, 190_000, 55_001), ["the RAM of lm3s6965evb"]);
    }

    #[test]
    fn a_quarter_of_the_flash_stays_free() {
        for board in &BOARDS[1..] {
            let wanted = if board.name == "nucleo-h743zi" { 448 << 10 } else { board.flash / 4 * 3 };
            assert_eq!(board.flash_limit() + board.reserved, wanted, "{}", board.name);
        }
    }
}
