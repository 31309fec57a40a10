//! The firmware of `main.rs`, linked for the first slot.
#![no_std]
#![no_main]

use firmware as _;
