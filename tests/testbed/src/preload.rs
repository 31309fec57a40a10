//! Replaces functions of libc in a process, by loading a library into it (`LD_PRELOAD`). So the program under test is
//! the shipped one, and no test needs a privilege.

use std::{path::PathBuf, process::Command, sync::Arc};

use tempfile::NamedTempFile;

use crate::{Result, subject};

/// The library, and the file with which a test controls it. Clones share the file.
#[derive(Clone, Debug)]
pub struct Preload {
    library: PathBuf,
    variable: &'static str,
    file: Arc<NamedTempFile>,
}

impl Preload {
    /// The library `name` of a package. It finds the file through the environment variable `variable`.
    ///
    /// # Errors
    ///
    /// When it cannot be built.
    pub fn new(package: &'static str, name: &'static str, variable: &'static str) -> Result<Self> {
        Ok(Preload { library: subject::built(package, name)?, variable, file: Arc::new(NamedTempFile::new()?) })
    }

    /// The file that controls the library.
    pub fn file(&self) -> &NamedTempFile {
        &self.file
    }

    /// Sets the environment of a process so that it loads the library.
    pub fn apply(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &self.library).env(self.variable, self.file.path());
    }
}
