//! The directory in which a user's commands keep what they set up.
//!
//! ```text
//! ~/.local/share/lictor/setup.json      how the server runs
//!                       cluster/        the directory of `cluster create`
//!                       backup-token
//!                       config/ data/ backups/ http.sock server.log    only without systemd
//! ```

use std::path::{Path, PathBuf};

use agent_base::{os, text::io_error_text};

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
        let chosen = context.env("XDG_DATA_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        if let Some(data) = chosen {
            return Ok(Home::within(&data));
        }
        let own = context.env(variable).map(PathBuf::from).filter(|path| path.is_absolute());
        let own = own.map(|home| Home::within(&home.join(below)));
        let caller = context.env("SUDO_USER").filter(|_| os::is_root()).and_then(|user| os::home_of(&user));
        let caller = caller.filter(|home| home.is_dir()).map(|home| Home::within(&home.join(below)));
        let is_used = |home: &&Home| home.record().exists();
        let used = [&caller, &own].into_iter().flatten().find(is_used).cloned();
        used.or(caller).or(own).ok_or_else(|| format!("{variable} is not set, so there is no place for your files"))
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
