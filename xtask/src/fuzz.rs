//! `cargo xtask fuzz MINUTES`: searches for inputs that make agent-core fail, for the same time with each target.
//!
//! A target's corpus is `agent-core/fuzz/corpus/TARGET.tar.gz`. It is unpacked into `corpus/TARGET/`, where you can also
//! add inputs by hand, extended, reduced to the smallest inputs that reach the same code, and packed again. An ordinary
//! test runs the whole corpus, so without a nightly compiler only the search is missing.

use std::{fs, path::Path, process::Command};

use crate::shell::{Result, output, root, step, step_quietly};

/// The targets, as in `agent-core/fuzz/src/lib.rs`.
const TARGETS: [&str; 6] = ["datagram", "stream", "rpc_reply", "channel_records", "dns", "operations"];
/// Longest input that is tried, in bytes. Longer ones find the same problems, only later.
const LONGEST: usize = 4096;

/// Runs the task.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    let minutes: f64 = match args.next()? {
        Some(lexopt::Arg::Value(value)) => lexopt::ValueExt::parse(&value)?,
        Some(other) => return Err(other.unexpected().into()),
        None => return Err("for how many minutes? `cargo xtask fuzz 10`".into()),
    };
    if output(Command::new("rustup").args(["run", "nightly", "rustc", "--version"])).is_none() {
        return Err("fuzzing needs a nightly compiler: rustup toolchain install nightly".into());
    }
    if output(&mut fuzz(&["--version"])).is_none() {
        return Err("fuzzing needs cargo-fuzz: cargo install --locked cargo-fuzz".into());
    }
    let seconds = (minutes * 60.0 / TARGETS.len() as f64).ceil().max(1.0);
    for target in TARGETS {
        let corpus = root().join("agent-core/fuzz/corpus").join(target);
        unpack(&corpus)?;
        let limits = [format!("-max_total_time={seconds}"), format!("-max_len={LONGEST}"), "-timeout=20".to_owned()];
        step(&format!("{target}, {seconds} s"), fuzz(&["run", target, "--"]).args(limits))?;
        shrink(target, &corpus)?;
        pack(&corpus)?;
    }
    Ok(())
}

/// Adds the inputs of the archive to the directory `corpus`.
fn unpack(corpus: &Path) -> Result<()> {
    fs::create_dir_all(corpus).map_err(|error| format!("cannot create {}: {error}", corpus.display()))?;
    step_quietly("unpacked corpus", tar(corpus).arg("--extract"))
}

/// Replaces the archive with the inputs in the directory `corpus`. The same inputs always give the same archive.
fn pack(corpus: &Path) -> Result<()> {
    let mut tar = tar(corpus);
    tar.args(["--create", "--format=gnu", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0"]);
    step_quietly("packed corpus", tar.args(["--mode=u=rwX,go=rX", "."]))
}

fn tar(corpus: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--gzip", "--file"]).arg(corpus.with_extension("tar.gz")).current_dir(corpus);
    tar
}

/// Reduces a target's corpus to inputs that together reach the same code.
fn shrink(target: &str, corpus: &Path) -> Result<()> {
    let kept = corpus.with_extension("kept");
    let failed = |error| format!("{}: {error}", kept.display());
    // Remove what an interrupted run has left.
    let _ = fs::remove_dir_all(&kept);
    fs::create_dir(&kept).map_err(failed)?;
    let mut merge = fuzz(&["run", target]);
    merge.arg(&kept).arg(corpus).args(["--", "-set_cover_merge=1", "-use_counters=0"]);
    step(&format!("smallest corpus of {target}"), &mut merge)?;
    fs::remove_dir_all(corpus).and_then(|()| fs::rename(&kept, corpus)).map_err(failed)?;
    Ok(())
}

/// A `cargo fuzz` command. The core has no unsafe code, so there is nothing for a sanitizer to watch.
fn fuzz(args: &[&str]) -> Command {
    let mut command = Command::new("rustup");
    command.args(["run", "nightly", "cargo", "fuzz"]).current_dir(root());
    match args {
        ["run", rest @ ..] => command.args(["run", "--fuzz-dir", "agent-core/fuzz", "--sanitizer", "none"]).args(rest),
        _ => command.args(args),
    };
    command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_corpus_is_packed_into_the_same_archive() {
        let folder = tempfile::tempdir().unwrap();
        let (corpus, archive) = (folder.path().join("dns"), folder.path().join("dns.tar.gz"));
        fs::create_dir(&corpus).unwrap();
        fs::write(corpus.join("input"), [0, 255]).unwrap();
        pack(&corpus).unwrap();
        let first = fs::read(&archive).unwrap();
        fs::remove_dir_all(&corpus).unwrap();
        unpack(&corpus).unwrap();
        assert_eq!(fs::read(corpus.join("input")).unwrap(), [0, 255]);
        pack(&corpus).unwrap();
        assert_eq!(fs::read(&archive).unwrap(), first);
    }

    #[test]
    fn every_target_is_listed() {
        let mut files: Vec<String> = fs::read_dir(root().join("agent-core/fuzz/fuzz_targets"))
            .expect("the targets are there")
            .map(|file| file.expect("a readable folder").path().file_stem().expect("a name").to_string_lossy().into())
            .collect();
        files.sort();
        let mut listed = TARGETS.map(str::to_owned);
        listed.sort();
        assert_eq!(files, listed);
    }
}
