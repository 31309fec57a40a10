//! The command line of the program `lictor`. The crates below it are in the folders beside `src`: see
//! docs/architecture.md.

pub mod cli;

// It is a part of `main.rs`, which has no tests of its own.
#[cfg(all(test, target_arch = "x86_64"))]
mod memcpy;
