//! Checks the program for macOS and Windows. Nothing here can run the one for macOS; the test `windows` runs the other
//! one.

use super::strictness;
use crate::{
    shell::{self, Result, cargo},
    toolchain::add_target,
};

/// The systems, with the compiler's names for them.
const SYSTEMS: [(&str, &str); 2] = [("macOS", "aarch64-apple-darwin"), ("Windows", "x86_64-pc-windows-gnu")];

/// Checks whether the program compiles without warnings. Systems for which this machine can get no standard library are
/// listed as skipped.
///
/// # Errors
/// When it does not compile, or has warnings.
pub fn check() -> Result<()> {
    let mut check = cargo(&[strictness::subcommand(), "--locked", "--package", "agent-std"]);
    let mut found = Vec::new();
    for (system, target) in SYSTEMS {
        if let Err(error) = add_target(target) {
            super::skipped::impossible(&format!("the program for {system}"), &error.to_string());
            continue;
        }
        found.push(system);
        check.args(["--target", target]);
        // `ring` has parts in C. A check links nothing, so they are not needed, and neither are compilers for these
        // systems.
        let name = target.replace('-', "_");
        check.env(format!("CC_{name}"), "true").env(format!("AR_{name}"), "true");
    }
    if found.is_empty() {
        return Ok(());
    }
    strictness::deny_warnings(&mut check);
    let title = format!("the program for {}", found.join(" and "));
    shell::step_quietly(&title, &mut shell::with_priority(19, &check))
}
