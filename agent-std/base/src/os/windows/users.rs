//! Users and their directories. Windows has no `sudo`, and programs in the background are services there.

use std::{
    fs, io,
    path::{Path, PathBuf},
    process::Command,
};

/// The environment variable with a user's directory, and the place for the data of programs below it.
pub const USER_DATA: (&str, &str) = ("USERPROFILE", "AppData\\Local");

/// Always false.
pub fn is_root() -> bool {
    false
}

/// Always `None`.
pub fn home_of(_user: &str) -> Option<PathBuf> {
    None
}

/// Creates a directory and its missing parents. They inherit the rights of the user's profile.
///
/// # Errors
/// The system's error.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)
}

/// Has no effect.
///
/// # Errors
/// None.
pub fn hand_over(_folder: &Path) -> io::Result<()> {
    Ok(())
}

/// # Errors
/// Always.
pub fn detach(_command: &mut Command, _folder: &Path) -> io::Result<()> {
    Err(unsupported())
}

/// # Errors
/// Always.
pub fn terminate(_id: u32) -> io::Result<()> {
    Err(unsupported())
}

/// Always false.
pub fn is_listening(_socket: &Path) -> bool {
    false
}

fn unsupported() -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, "programs in the background need Linux or macOS")
}

/// Has no effect: Windows has no permission bits.
///
/// # Errors
/// None.
pub fn set_mode(_path: &Path, _mode: u32) -> io::Result<()> {
    Ok(())
}

/// Has no effect: a new file inherits the rights of its directory.
///
/// # Errors
/// None.
pub fn inherit_owner(_path: &Path) -> io::Result<()> {
    Ok(())
}

/// Has no effect, because Windows has no `sudo`.
///
/// # Errors
/// Never on this system.
pub fn set_owner(_file: &fs::File, _user: u32, _group: Option<u32>) -> io::Result<()> {
    Ok(())
}
