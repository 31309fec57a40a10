//! `cargo xtask peers`: the real agents that the tests run against. `tests/peers.sh` installs them and names their
//! versions.

use std::{
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use crate::shell::{self, Result, root};

/// The exit code of `tests/peers.sh` if it cannot download a peer.
const UNAVAILABLE: i32 = 100;

/// Runs the task.
pub fn run(args: &mut lexopt::Parser) -> Result<()> {
    if let Some(arg) = args.next()? {
        return Err(arg.unexpected().into());
    }
    println!("{}", install()?.display());
    Ok(())
}

/// The folder with the programs `consul`, `serf` and `serf-0.10`: that of `LICTOR_PEERS`, or our own, in which missing
/// programs are installed.
///
/// Our own folder is in the user's cache, so that a fresh clone does not download them again. It contains only these
/// three programs and what `tests/clients.sh` downloads, some 400 MB; nothing of this project is ever built or stored
/// there.
///
/// # Errors
///
/// When something is missing and cannot be installed.
pub fn install() -> Result<PathBuf> {
    match try_to_install()? {
        (folder, Installed::All) => Ok(folder),
        (_, Installed::NotAll) => Err("a real peer cannot be downloaded; the lines above say why".into()),
    }
}

/// As [`install`], but a peer that cannot be downloaded is no error. Its tests find the reason in the folder, and are
/// listed as skipped.
///
/// # Errors
///
/// When the script fails for another reason.
pub fn install_available() -> Result<PathBuf> {
    try_to_install().map(|(folder, _)| folder)
}

enum Installed {
    All,
    NotAll,
}

fn try_to_install() -> Result<(PathBuf, Installed)> {
    if let Some(folder) = std::env::var_os("LICTOR_PEERS") {
        // Tests run in other folders, so the path must be absolute.
        return Ok((std::path::absolute(folder).map_err(|error| format!("LICTOR_PEERS: {error}"))?, Installed::All));
    }
    let folder = cache();
    eprintln!("\n==> real peers, in {}", folder.display());
    let start = Instant::now();
    let status = script(&folder).status().map_err(|error| format!("cannot start tests/peers.sh: {error}"))?;
    shell::took("real peers", start.elapsed());
    match status.code() {
        Some(0) => Ok((folder.join("bin"), Installed::All)),
        Some(UNAVAILABLE) => Ok((folder.join("bin"), Installed::NotAll)),
        _ => Err(format!("tests/peers.sh: {status}").into()),
    }
}

fn script(folder: &Path) -> Command {
    let mut command = Command::new("bash");
    command.arg(root().join("tests/peers.sh")).arg(folder);
    command
}

/// Where the real peers are kept, for all clones of this user.
fn cache() -> PathBuf {
    let home = || std::env::home_dir().map(|home| home.join(".cache"));
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).filter(|path| path.is_absolute()).or_else(home);
    // Without a home folder, they are stored in the clone.
    cache.unwrap_or_else(|| root().join("target")).join("lictor-peers")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Functions that stand in for apt-get and dpkg-deb, because no test may depend on what Debian serves today. The system's
    /// own mirror is `$OWN`, and `$SERVED` matches the lines of a sources.list that work. A package is the line that it
    /// came from.
    const STAND_INS: &str = r#"
        apt-get() {
            local word list=
            for word; do case $word in -oDir::Etc::SourceList=*) list=${word#*=} ;; esac; done
            case " $* " in
                *' indextargets '*) [ -z "$OWN" ] || printf '%s\n' "$OWN-security" "$OWN" ;;
                *' update '*) grep -qE "$SERVED" "$list" || { echo "E: no $(cut -c12-14 "$list")."; return 100; } ;;
                *' download '*) cat "${list:-/dev/null}" >package.deb ;;
            esac
        }
        dpkg-deb() {
            mkdir -p "$3"/usr/{bin,sbin,share/keyrings}
            for file in bin/consul bin/serf share/keyrings/debian-archive-keyring.gpg; do cp "$2" "$3/usr/$file"; done
            chmod +x "$3"/usr/bin/*
            echo 'DEF_MIRROR="http://default.test"' >"$3/usr/sbin/debootstrap"
        }"#;

    /// Runs the script. Returns its exit code.
    fn install_into(folder: &Path, own: &str, served: &str) -> Option<i32> {
        let functions = folder.join("functions");
        fs::write(&functions, STAND_INS).unwrap();
        script(folder).env("BASH_ENV", functions).env("OWN", own).env("SERVED", served).output().unwrap().status.code()
    }

    fn read(folder: &Path, name: &str) -> String {
        fs::read_to_string(folder.join("bin").join(name)).unwrap_or_default()
    }

    #[test]
    fn a_release_that_has_left_the_mirror_comes_from_the_archive() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(install_into(folder.path(), "http://own.test", "own.test (bookworm|trixie)|archive"), Some(0));
        assert!(read(folder.path(), "consul").starts_with("deb http://archive."));
        assert_eq!(read(folder.path(), "serf"), "deb http://own.test bookworm main\n");
    }

    #[test]
    fn ubuntu_uses_the_default_mirror_of_debian() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(install_into(folder.path(), "", "default.test"), Some(0));
        assert_eq!(read(folder.path(), "consul"), "deb http://default.test bullseye main\n");
    }

    #[test]
    fn a_missing_peer_has_its_reason_and_blocks_no_other() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(install_into(folder.path(), "http://own.test", "bookworm|trixie"), Some(UNAVAILABLE));
        let why = read(folder.path(), "consul.missing");
        assert_eq!(why, "consul of Debian bullseye cannot be downloaded: no own. no arc.\n");
        assert_eq!(read(folder.path(), "serf-0.10"), "deb http://own.test trixie main\n");

        assert_eq!(install_into(folder.path(), "http://own.test", "bullseye"), Some(0));
        assert!(!folder.path().join("bin/consul.missing").exists());
    }
}
