//! Users, their directories, and their programs in the background.

use std::{
    fs, io,
    os::unix::{
        fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _, fchown, lchown},
        process::CommandExt as _,
    },
    path::{Path, PathBuf},
    process::Command,
};

use rustix::process::{Pid, Signal, geteuid, kill_process, setsid};

/// The environment variable with a user's home directory, and the place for the data of programs below it.
pub const USER_DATA: (&str, &str) = ("HOME", ".local/share");

/// Whether this process has the rights of root.
pub fn is_root() -> bool {
    geteuid().is_root()
}

/// The home directory of the user with this name.
pub fn home_of(user: &str) -> Option<PathBuf> {
    nix::unistd::User::from_name(user).ok().flatten().map(|user| user.dir)
}

/// Creates a directory and its missing parents, which only their owner may enter. If root creates them in the
/// directory of a user, they belong to that user.
///
/// # Errors
/// The system's error.
pub fn create_private_dir(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    create_private_dir(parent_of(path))?;
    fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    inherit_owner(path)
}

/// Gives what root has created in the directory of a user to that user.
///
/// # Errors
/// The system's error.
pub fn inherit_owner(path: &Path) -> io::Result<()> {
    other_owner(parent_of(path)).map_or(Ok(()), |(user, group)| lchown(path, Some(user), Some(group)))
}

fn parent_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Sets the permission bits of a file.
///
/// # Errors
/// The system's error.
pub fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    fs::set_permissions(path, fs::Permissions::from_mode(mode))
}

/// Gives an open file to the user with this ID, and to a group.
///
/// # Errors
/// The system's error.
pub fn set_owner(file: &fs::File, user: u32, group: Option<u32>) -> io::Result<()> {
    fchown(file, Some(user), group)
}

/// Gives everything in a user's directory to that user, after root has written there. It follows no link.
///
/// # Errors
/// The system's error.
pub fn hand_over(folder: &Path) -> io::Result<()> {
    other_owner(folder).map_or(Ok(()), |owner| give_all(folder, owner))
}

fn give_all(folder: &Path, (user, group): (u32, u32)) -> io::Result<()> {
    let give = |entry: fs::DirEntry| {
        let found = entry.metadata()?;
        if found.uid() != user {
            lchown(entry.path(), Some(user), Some(group))?;
        }
        if found.is_dir() { give_all(&entry.path(), (user, group)) } else { Ok(()) }
    };
    for entry in fs::read_dir(folder)? {
        match entry.and_then(give) {
            // A running server deletes files.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            given => given?,
        }
    }
    Ok(())
}

/// The user and the group of `path`, if this process is root and `path` belongs to somebody else.
fn other_owner(path: &Path) -> Option<(u32, u32)> {
    let found = fs::metadata(path).ok()?;
    (is_root() && found.uid() != 0).then(|| (found.uid(), found.gid()))
}

/// Lets a program outlive this process and its terminal. It runs in `folder`, as the user who owns that.
///
/// # Errors
/// Never on this system.
pub fn detach(command: &mut Command, folder: &Path) -> io::Result<()> {
    command.current_dir(folder);
    if let Some((user, group)) = other_owner(folder) {
        command.uid(user).gid(group);
    }
    // SAFETY: `setsid` is one system call, which neither allocates nor locks.
    unsafe { command.pre_exec(|| Ok(setsid().map(drop)?)) };
    Ok(())
}

/// Asks the process with this ID to end.
///
/// # Errors
/// There is no such process, or it belongs to another user.
pub fn terminate(id: u32) -> io::Result<()> {
    let id = i32::try_from(id).ok().and_then(Pid::from_raw).ok_or(io::ErrorKind::InvalidInput)?;
    Ok(kill_process(id, Signal::TERM)?)
}

/// Whether a program accepts connections at this Unix socket.
pub fn is_listening(socket: &Path) -> bool {
    std::os::unix::net::UnixStream::connect(socket).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_root_writes_for_a_user_belongs_to_that_user() {
        let home = tempfile::tempdir().unwrap();
        let outside = tempfile::NamedTempFile::new().unwrap();
        let user = if is_root() { 4711 } else { geteuid().as_raw() };
        lchown(home.path(), Some(user), None).unwrap();
        let folder = home.path().join("a/b");
        create_private_dir(&folder).unwrap();
        fs::create_dir(folder.join("c")).unwrap();
        fs::write(folder.join("c/file"), "").unwrap();
        std::os::unix::fs::symlink(outside.path(), folder.join("link")).unwrap();
        hand_over(&folder).unwrap();
        for path in ["a", "a/b", "a/b/c", "a/b/c/file"] {
            assert_eq!(fs::metadata(home.path().join(path)).unwrap().uid(), user, "{path}");
        }
        assert_eq!(fs::metadata(&folder).unwrap().mode() & 0o777, 0o700);
        assert_eq!(fs::metadata(outside.path()).unwrap().uid(), geteuid().as_raw());
    }
}
