//! The end of a run: a summary that fits one screen, and a file with the details.

use std::{collections::BTreeMap, fs, io, time::Duration};

use super::{
    programs::{self, Counts},
    skipped::{self, Kind, Skipped},
};
use crate::shell::{self, Result};

/// How many reasons for skipping the summary shows.
const MAX_REASONS: usize = 6;
/// How many characters of a line it shows: two lines of a small terminal.
const MAX_CHARACTERS: usize = 160;

/// Removes the file `name` of an earlier run, which would pass for the result of an interrupted one.
///
/// # Errors
/// When it exists, and cannot be removed.
pub fn remove(name: &str) -> Result<()> {
    let file = format!("{}/{name}", programs::LOGS);
    match fs::remove_file(shell::root().join(&file)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(format!("cannot remove {file}: {error}").into()),
        _ => Ok(()),
    }
}

/// Writes the details to `name` in [`programs::LOGS`], and prints the summary. The run has taken `time`, and has
/// `ended` so. `advice` says what to run next.
///
/// # Errors
/// When the details cannot be read or written.
pub fn print(name: &str, time: Duration, ended: &Result<()>, advice: Option<&str>) -> Result<()> {
    let skipped = skipped::all();
    let file = format!("{}/{name}", programs::LOGS);
    let written = write_details(&file, ended, &skipped).map_err(|error| format!("cannot write {file}: {error}").into());
    println!();
    left_out(&skipped).iter().for_each(|line| println!("{line}"));
    println!("This took {} s. The time of each step, and all that was left out: {file}", time.as_secs());
    advice.iter().for_each(|advice| println!("{advice}"));
    // Other programs look for this form.
    match programs::counts() {
        Counts { passed: 0, failed: 0, skipped: 0 } => {}
        Counts { passed, failed, skipped: 0 } => println!("{passed} passed, {failed} failed"),
        Counts { passed, failed, skipped } => println!("{passed} passed, {failed} failed, {skipped} skipped"),
    }
    written
}

/// A line for each reason for which something cannot run here, and the numbers of what is always left out.
fn left_out(skipped: &[Skipped]) -> Vec<String> {
    let mut by_reason: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for Skipped { what, why, .. } in skipped.iter().filter(|one| matches!(one.kind, Kind::Test | Kind::Step)) {
        by_reason.entry(why).or_default().push(what);
    }
    let mut lines = Vec::new();
    for (why, parts) in by_reason.iter().take(MAX_REASONS) {
        let line = match parts[..] {
            [only] => format!("Skipped: {why} ({only})"),
            _ => format!("Skipped {} times: {why}", parts.len()),
        };
        lines.push(match line.char_indices().nth(MAX_CHARACTERS) {
            Some((end, _)) => format!("{}…", &line[..end]),
            None => line,
        });
    }
    if by_reason.len() > MAX_REASONS {
        lines.push(format!("Further reasons for skipping: {}", by_reason.len() - MAX_REASONS));
    }
    let always = [
        (Kind::Manual, "Commands and examples of the manual that these tests never run"),
        (Kind::Long, "Tests that only --long runs in full"),
    ];
    for (kind, title) in always {
        let count = skipped.iter().filter(|one| one.kind == kind).count();
        if count > 0 {
            lines.push(format!("{title}: {count}"));
        }
    }
    lines
}

fn write_details(file: &str, ended: &Result<()>, skipped: &[Skipped]) -> io::Result<()> {
    let mut text = match ended {
        Ok(()) => String::from("nothing has failed\n"),
        Err(failures) => format!("failed:\n{failures}\n"),
    };
    text += "\nseconds  step (many ran beside others)\n";
    for (title, time) in shell::times() {
        text += &format!("{:>7.0}  {title}\n", time.as_secs_f32());
    }
    for kind in skipped.chunk_by(|one, next| one.kind == next.kind) {
        text += match kind[0].kind {
            Kind::Test => "\ntests that cannot run here:\n",
            Kind::Step => "\nsteps that cannot run here:\n",
            Kind::Manual => "\nparts of the manual that were not followed:\n",
            Kind::Long => "\nleft to --long:\n",
        };
        text.extend(kind.iter().map(|Skipped { what, why, .. }| format!("    {what}: {why}\n")));
    }
    text += &figures()?;
    fs::create_dir_all(shell::root().join(programs::LOGS))?;
    fs::write(shell::root().join(file), text)
}

/// What tests have measured, because the output of tests that pass is not shown.
fn figures() -> io::Result<String> {
    let Ok(entries) = fs::read_dir(shell::root().join("target/figures")) else { return Ok(String::new()) };
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.sort();
    let figures = files.iter().map(fs::read_to_string).collect::<io::Result<String>>()?;
    Ok(format!("\nthe latest figures of this clone's tests:\n{figures}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(notes: &str) -> Vec<String> {
        left_out(&Vec::from_iter(Skipped::parse(notes).unwrap()))
    }

    #[test]
    fn a_reason_is_named_once() {
        let notes = "test a: no Consul\ntest b: no Consul\nstep c: no npm\nmanual d: an example\nlong e: short\n";
        let expected = [
            "Skipped 2 times: no Consul",
            "Skipped: no npm (c)",
            "Commands and examples of the manual that these tests never run: 1",
            "Tests that only --long runs in full: 1",
        ];
        assert_eq!(lines(notes), expected);
    }

    #[test]
    fn any_number_of_reasons_fits_one_screen() {
        let notes: String = (0..200).map(|number| format!("test t{number}: {number} {}\n", "é".repeat(500))).collect();
        let lines = lines(&notes);
        assert_eq!(lines[MAX_REASONS..], ["Further reasons for skipping: 194"]);
        assert!(lines.iter().all(|line| line.chars().count() <= MAX_CHARACTERS + 1));
    }
}
