//! Waits for a condition, with a time limit, instead of sleeping for a fixed time.

use std::{
    thread,
    time::{Duration, Instant},
};

use crate::Result;

/// Time between two looks. It is short compared to everything that agents do, and long compared to the cost of a
/// look.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Calls `look` again and again until it succeeds.
///
/// # Errors
///
/// When `limit` has passed. The message says `what` was waited for, and what the last look saw instead.
pub fn until<T>(what: &str, limit: Duration, mut look: impl FnMut() -> Result<T>) -> Result<T> {
    let deadline = Instant::now() + limit;
    loop {
        match look() {
            Ok(found) => return Ok(found),
            Err(error) if Instant::now() >= deadline => {
                return Err(format!("waited {} s for {what}: {error}", limit.as_secs()).into());
            }
            Err(_) => thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Works like [`until`], for a state that an operator may have to correct. While `differences` finds any, they are
/// passed to `mend` every ten seconds.
///
/// # Errors
///
/// As for [`until`], or the last error of `mend`.
pub fn until_mended<W>(
    world: &mut W,
    what: &str,
    limit: Duration,
    differences: impl Fn(&W) -> Vec<String>,
    mut mend: impl FnMut(&mut W, &[String]) -> Result<()>,
) -> Result<()> {
    const AGAIN: Duration = Duration::from_secs(10);
    let mut mended = Instant::now();
    until(what, limit, || {
        let differ = differences(world);
        if !differ.is_empty() && mended.elapsed() > AGAIN {
            mend(world, &differ)?;
            mended = Instant::now();
        }
        check(differ.is_empty(), || format!("{differ:?}"))
    })
}

/// Calls `look` again and again for `span`, and fails as soon as a look fails. The longer the span is, the longer are
/// the pauses between two looks, up to a second.
///
/// # Errors
///
/// The error of the first look that fails, with the time until then.
pub fn holds(what: &str, span: Duration, mut look: impl FnMut() -> Result<()>) -> Result<()> {
    let (start, pause) = (Instant::now(), (span / 300).clamp(POLL_INTERVAL, Duration::from_secs(1)));
    while start.elapsed() < span {
        look().map_err(|error| format!("{what} stopped after {:.1} s: {error}", start.elapsed().as_secs_f32()))?;
        thread::sleep(pause);
    }
    Ok(())
}

/// Returns `Ok` if `condition` is true, and otherwise `seen` as an error.
pub fn check(condition: bool, seen: impl FnOnce() -> String) -> Result<()> {
    if condition { Ok(()) } else { Err(seen().into()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn until_returns_what_was_found_and_tells_what_was_seen() {
        let mut looks = 0;
        let third = until("the third look", Duration::from_secs(5), || {
            looks += 1;
            check(looks == 3, || format!("look {looks}")).map(|()| looks)
        });
        assert_eq!(third.unwrap(), 3);
        let error = until("nothing", Duration::ZERO, || check(false, || "a wall".into())).unwrap_err().to_string();
        assert!(error.contains("nothing") && error.contains("a wall"), "{error}");
    }

    #[test]
    fn holds_fails_at_the_first_bad_look() {
        let mut looks = 0;
        let result = holds("calm", Duration::from_secs(5), || {
            looks += 1;
            check(looks < 3, || "storm".into())
        });
        assert!(result.unwrap_err().to_string().contains("storm"));
        assert_eq!(looks, 3);
    }
}
