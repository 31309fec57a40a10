//! Finds the commit for `lictor version`. No crate depends on this one, so a new commit recompiles nothing else.

use std::{env, path::Path, process::Command};

fn main() {
    println!("cargo::rerun-if-env-changed=LICTOR_COMMIT");
    let commit = env::var("LICTOR_COMMIT").ok().filter(|commit| !commit.is_empty()).or_else(checked_out);
    // Another name, because `cargo run` and `cargo test` pass this variable on to the builds that they start.
    println!("cargo::rustc-env=LICTOR_REVISION={}", commit.as_deref().unwrap_or("unknown"));
}

/// `None` without git, or if the sources are not a checkout.
fn checked_out() -> Option<String> {
    let commit = git(&["rev-parse", "--short=8", "HEAD"])?;
    let branch = git(&["rev-parse", "--symbolic-full-name", "HEAD"])?;
    // A packed branch has no file, but the log changes with it. For a missing file, cargo would run this at every build.
    for name in ["HEAD", "logs/HEAD", "reftable", &branch] {
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    Some(commit)
}

fn git(args: &[&str]) -> Option<String> {
    // Unpacked sources must not get the commit of a repository around them.
    let output = Command::new("git").arg("--git-dir=../.git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
