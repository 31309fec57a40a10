//! The directory in which a user's commands keep what they set up.
//!
//! ```text
//! ~/.local/share/lictor/setup.json      how the server runs
//!                       cluster/        the directory of `cluster create`
//!                       config/ data/ backups/ http.sock server.log    only without systemd
//! ```

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use agent_base::{os, text::io_error_text};
use clap::ArgMatches;

use super::server::Server;
use crate::cli::{cluster::folder, context::Context};

/// The directory. It may not exist yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::cli) struct Home {
    pub path: PathBuf,
}

impl Home {
    /// Returns the directory of this user. Under `sudo`, that is the user who has called it, unless only root has one.
    ///
    /// # Errors
    /// The environment names no home directory.
    pub fn find(context: &Context<'_>) -> Result<Self, String> {
        let (variable, below) = os::USER_DATA;
        let absolute = |name| context.env(name).map(PathBuf::from).filter(|path| path.is_absolute());
        let chosen = absolute("XDG_DATA_HOME").map(|data| Home::within(&data));
        let caller = context.env("SUDO_USER").filter(|_| os::is_root()).and_then(|user| home_of(&user));
        let users = [caller, absolute(variable)].map(|home| Some(Home::within(&home?.join(below))));
        // `sudo` drops XDG_DATA_HOME, so the files may be in the usual place although it is set.
        let all: Vec<Home> = [chosen].into_iter().chain(users).flatten().collect();
        let found = all.iter().find(|home| home.record().exists()).or(all.first());
        found.cloned().ok_or_else(|| format!("{variable} is not set, so there is no place for your files"))
    }

    fn within(data: &Path) -> Self {
        Home { path: data.join("lictor") }
    }

    /// Creates the directory, or one below it.
    ///
    /// # Errors
    /// The text names the directory.
    pub fn create(path: &Path) -> Result<(), String> {
        os::create_private_dir(path)
            .map_err(|error| format!("Error creating {}: {}", path.display(), io_error_text(&error)))
    }

    /// Gives the user what a command has written here under `sudo`.
    pub fn hand_over(context: &mut Context<'_>) {
        let Ok(home) = Home::find(context) else { return };
        if let Err(error) = os::hand_over(&home.path) {
            let (path, why) = (home.path.display(), io_error_text(&error));
            context.complain(&format!("Warning: some files in {path} still belong to root: {why}"));
        }
    }

    pub fn record(&self) -> PathBuf {
        self.path.join("setup.json")
    }

    pub fn cluster(&self) -> PathBuf {
        self.path.join(folder::DEFAULT)
    }
}

/// Returns the cluster directory that a flag names. `cluster` is that of `setup`, unless the current directory has one.
pub(in crate::cli) fn cluster_directory(context: &Context<'_>, given: &str) -> PathBuf {
    let given = PathBuf::from(given);
    let is_here = given.join(folder::GOSSIP_KEY).exists() || !folder::machines(&given).is_empty();
    if given != Path::new(folder::DEFAULT) || is_here {
        return given;
    }
    let own = Home::find(context).ok().filter(|home| home.record().exists());
    own.map_or(given, |home| home.cluster())
}

/// Refuses to take the directory of `setup` for `given` if the command names an agent, which would get its management token.
///
/// # Errors
/// The text says how to name that directory, and another one.
pub(in crate::cli) fn check_agent(context: &Context<'_>, matches: &ArgMatches, given: &str) -> Result<(), String> {
    let found = cluster_directory(context, given);
    if found == Path::new(given) || !Server::is_bypassed(context, matches) {
        return Ok(());
    }
    Err(format!(
        "-http-addr or CONSUL_HTTP_ADDR names an agent, which does not get your management token unless you ask for it. \
         Remove that setting to use your own server. Or name the cluster directory: {}, or ./cluster for another cluster",
        found.display()
    ))
}

/// The static program only reads `/etc/passwd`, which lacks the users of a directory service.
fn home_of(user: &str) -> Option<PathBuf> {
    let from_service = || {
        let entry = Command::new("getent").args(["passwd", "--", user]).output().ok()?;
        Some(PathBuf::from(String::from_utf8(entry.stdout).ok()?.split(':').nth(5)?))
    };
    os::home_of(user).or_else(from_service).filter(|home| home.is_dir())
}
