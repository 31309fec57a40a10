//! Chooses the seeds of simulations and other seeded tests.
//!
//! Each test has default seeds. `LICTOR_SEEDS` replaces them with a number (`7`), a list (`3,7`), or a range without its
//! end (`10..20`). A list may contain ranges. A value that a test cannot use fails it, because a replay that runs other
//! seeds would pass without having tried the failure.
//!
//! Most tests only need [`each`] or [`one`]. Tests that run seeds side by side take them from [`or`], and name a failing
//! one with [`Replay`].

use std::{env, ffi::OsString, fmt, ops::RangeInclusive, thread};

/// The environment variable with the seeds.
pub const VARIABLE: &str = "LICTOR_SEEDS";

/// Former names of [`VARIABLE`], which old notes and shell histories still have.
const FORMER_VARIABLES: [&str; 3] = ["LICTOR_SEED", "LICTOR_SIM_SEED", "LICTOR_SIM_SEEDS"];
/// The list of so many seeds takes 80 MB, and the fastest simulator needs more than a day for them.
const MAX_SEEDS: usize = 10_000_000;

/// An integer type that a test uses for its seeds.
pub trait Seed: Copy + Into<u64> + TryFrom<u64> {}

impl<T: Copy + Into<u64> + TryFrom<u64>> Seed for T {}

/// Displays the setting that replays a seed, such as `LICTOR_SEEDS=7`.
#[derive(Clone, Copy, Debug)]
pub struct Replay<T>(pub T);

impl<T: Seed> fmt::Display for Replay<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{VARIABLE}={}", self.0.into())
    }
}

/// Calls `test` with each given seed, or else with the `default` ones. If it panics, its seed is printed.
///
/// # Panics
/// As [`given`].
#[track_caller]
pub fn each<T: Seed>(default: impl IntoIterator<Item = T>, mut test: impl FnMut(T)) {
    for seed in or(default) {
        let _running = Running(seed);
        test(seed);
    }
}

/// Returns the given seeds, or else the `default` ones.
///
/// # Panics
/// As [`given`].
#[track_caller]
pub fn or<T: Seed>(default: impl IntoIterator<Item = T>) -> Vec<T> {
    given().unwrap_or_else(|| default.into_iter().collect())
}

/// Returns the given seed, or else `default`, for a test that takes only one. Prints it, so that a failure shows it.
///
/// # Panics
/// As [`given`], and when several seeds are given.
#[track_caller]
pub fn one<T: Seed>(default: T) -> T {
    let seed = unwrap(only(&or([default])));
    println!("{}", Replay(seed));
    seed
}

/// Returns the given seeds, of which there is at least one. `None`: the variable is not set.
///
/// # Panics
/// When [`try_given`] fails.
#[track_caller]
pub fn given<T: Seed>() -> Option<Vec<T>> {
    unwrap(try_given())
}

/// Like [`given`], for a program that reports its errors.
///
/// # Errors
/// When the value is malformed, has no seed, too many or one that `T` cannot hold, or a former name of the variable is set.
pub fn try_given<T: Seed>() -> Result<Option<Vec<T>>, String> {
    read(|name| env::var_os(name))
}

/// Returns `count` seeds from `first` on, for a program that also takes its seeds from flags.
///
/// # Errors
/// When these are no seeds, too many, or too large ones.
pub fn counted(first: u64, count: u64) -> Result<Vec<u64>, String> {
    let end = u128::from(first) + u128::from(count);
    parse(&format!("{first}..{end}")).map_err(|cause| format!("cannot run {count} seeds from {first} on: {cause}"))
}

/// Prints its seed if a panic drops it.
struct Running<T: Seed>(T);

impl<T: Seed> Drop for Running<T> {
    fn drop(&mut self) {
        if thread::panicking() {
            eprintln!("{} replays this failure", Replay(self.0));
        }
    }
}

/// Panics with the plain message, and at the line of the test.
#[track_caller]
fn unwrap<T>(result: Result<T, String>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error}"),
    }
}

fn only<T: Seed>(seeds: &[T]) -> Result<T, String> {
    match seeds {
        [seed] => Ok(*seed),
        _ => Err(format!("{VARIABLE} has {} seeds, but this test takes only one", seeds.len())),
    }
}

fn read<T: Seed>(environment: impl Fn(&str) -> Option<OsString>) -> Result<Option<Vec<T>>, String> {
    if let Some(former) = FORMER_VARIABLES.into_iter().find(|name| environment(name).is_some()) {
        return Err(format!("{former} is no longer read: unset it, and set {VARIABLE} to 7, 3,7 or 10..20"));
    }
    let Some(value) = environment(VARIABLE) else { return Ok(None) };
    let value = value.to_string_lossy();
    parse(&value).map(Some).map_err(|cause| format!("cannot use {VARIABLE}={value:?}: {cause}"))
}

fn parse<T: Seed>(value: &str) -> Result<Vec<T>, String> {
    let mut seeds = Vec::new();
    for part in value.split(',') {
        for seed in range(part)? {
            if seeds.len() == MAX_SEEDS {
                return Err(format!("it has more than {MAX_SEEDS} seeds"));
            }
            let too_large =
                |_| format!("{seed} is too large for this test, whose seeds are {}", std::any::type_name::<T>());
            seeds.push(T::try_from(seed).map_err(too_large)?);
        }
    }
    Ok(seeds)
}

fn range(part: &str) -> Result<RangeInclusive<u64>, String> {
    let Some((first, end)) = part.split_once("..") else {
        let seed = number(part)?;
        return Ok(seed..=seed);
    };
    let (first, end) = (number(first)?, number(end)?);
    if end <= first {
        return Err(format!("the range {part} is empty, because its end is not included"));
    }
    Ok(first..=end - 1)
}

fn number(text: &str) -> Result<u64, String> {
    text.parse().map_err(|error| format!("{text:?} is not a seed ({error}); write 7, 3,7 or 10..20"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_with<T: Seed>(variable: &str, value: &str) -> Result<Option<Vec<T>>, String> {
        read(|name| (name == variable).then(|| value.into()))
    }

    #[test]
    fn numbers_lists_and_ranges_are_read() {
        for (value, seeds) in [
            ("7", vec![7]),
            ("7,3", vec![7, 3]),
            ("10..13", vec![10, 11, 12]),
            ("0..2,9", vec![0, 1, 9]),
            ("18446744073709551615", vec![u64::MAX]),
        ] {
            assert_eq!(read_with(VARIABLE, value), Ok(Some(seeds)));
        }
        assert_eq!(read_with::<u8>(VARIABLE, "254..256"), Ok(Some(vec![254, 255])));
        assert_eq!(read_with::<u64>("OTHER", "7"), Ok(None));
    }

    #[test]
    fn an_unusable_value_is_refused_with_its_cause() {
        for (value, cause) in [
            ("", "empty string"),
            ("3,", "empty string"),
            ("3..", "empty string"),
            ("seven", "\"seven\" is not a seed"),
            ("-1", "\"-1\" is not a seed"),
            ("1..=3", "\"=3\" is not a seed"),
            ("5..5", "the range 5..5 is empty"),
            ("9..2", "the range 9..2 is empty"),
            ("18446744073709551616", "too large"),
            ("1,4294967296", "4294967296 is too large for this test, whose seeds are u32"),
            ("0..4000000000", "more than 10000000 seeds"),
        ] {
            let error = read_with::<u32>(VARIABLE, value).unwrap_err();
            assert!(error.starts_with("cannot use LICTOR_SEEDS=") && error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_former_name_is_refused_with_the_present_one() {
        for former in FORMER_VARIABLES {
            let error = read_with::<u64>(former, "7").unwrap_err();
            assert!(error.starts_with(former) && error.contains("set LICTOR_SEEDS"), "{error}");
        }
    }

    #[test]
    fn counted_seeds_have_the_same_limits() {
        assert_eq!(counted(5, 2), Ok(vec![5, 6]));
        for (first, count) in [(1, 0), (1, u64::MAX), (0, u64::MAX)] {
            assert!(counted(first, count).unwrap_err().starts_with("cannot run"));
        }
    }

    #[test]
    fn a_test_with_one_seed_refuses_several() {
        assert_eq!(only(&[7_u8]), Ok(7));
        assert_eq!(only(&[3_u8, 7]).unwrap_err(), "LICTOR_SEEDS has 2 seeds, but this test takes only one");
    }
}
