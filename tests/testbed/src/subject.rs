//! The programs that agents of a cluster run, and how our own one is found.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
    sync::{Mutex, PoisonError},
};

use crate::{
    Result,
    peers::{program, root},
};

/// The program behind an agent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Program {
    /// The real Consul 1.8.7. As the subject of a scenario it shows that the scenario itself is right.
    Consul,
    /// Our program.
    #[default]
    Lictor,
}

impl Program {
    /// The path of the program.
    ///
    /// # Errors
    ///
    /// When it can be neither found nor built.
    pub fn program(self) -> Result<PathBuf> {
        match self {
            Program::Consul => program("consul"),
            Program::Lictor => lictor(),
        }
    }
}

/// Our program: the file that `LICTOR_BIN` names, or the one that cargo builds now.
fn lictor() -> Result<PathBuf> {
    match std::env::var_os("LICTOR_BIN") {
        Some(path) => Ok(path.into()),
        None => built("agent-std", "lictor"),
    }
}

/// The file `name` of a package, built once per process.
///
/// `LICTOR_PROGRAMS` names a directory that already has all such files. Without it, tests would wait for each other,
/// because cargo runs only one build at a time.
///
/// # Errors
///
/// When it cannot be built.
pub fn built(package: &'static str, name: &'static str) -> Result<PathBuf> {
    static BUILT: Mutex<BTreeMap<&str, PathBuf>> = Mutex::new(BTreeMap::new());
    if let Some(folder) = std::env::var_os("LICTOR_PROGRAMS") {
        let file = Path::new(&folder).join(name);
        return if file.exists() { Ok(file) } else { Err(format!("there is no {}", file.display()).into()) };
    }
    let mut built = BUILT.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(file) = built.get(name) {
        return Ok(file.clone());
    }
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    for (name, _) in std::env::vars_os() {
        // The build script of `ring` reads these, and would run again.
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    let output = command
        .args(["build", "--locked", "--message-format", "json", "--package", package])
        .current_dir(root())
        .output()?;
    if !output.status.success() {
        return Err(format!("building {name}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    let messages = messages.lines().filter_map(|line| serde_json::from_str::<serde_json::Value>(line).ok());
    let artifacts = messages.filter(|message| message["reason"] == "compiler-artifact");
    let files = artifacts.flat_map(|artifact| artifact["filenames"].as_array().cloned().unwrap_or_default());
    let file = files.filter_map(|file| file.as_str().map(PathBuf::from)).find(|file| file.ends_with(name));
    let file = std::fs::canonicalize(file.ok_or_else(|| format!("cargo built no {name}"))?)?;
    built.insert(name, file.clone());
    Ok(file)
}
