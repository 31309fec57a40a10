//! Sockets in the file system: that of `addresses.http = "unix://…"`, with the owner and the mode that `unix_sockets`
//! gives it.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt as _, PermissionsExt as _, chown},
    path::Path,
};

use nix::unistd::{Group, User};
use tokio::net::{UnixListener, UnixSocket, UnixStream};

use crate::os::SocketFiles;

/// Whether this system has Unix sockets.
///
/// # Errors
/// Never on this system.
pub fn has_unix_sockets() -> io::Result<()> {
    Ok(())
}

/// Listens at `path`. Replaces a socket that an earlier agent has left behind. A socket that is in use is not replaced,
/// and neither is any other file. At most `backlog` connections wait to be accepted.
///
/// # Errors
/// The system's error, or the setting that is wrong.
pub async fn listen_at(path: &Path, files: &SocketFiles, backlog: u32) -> io::Result<UnixListener> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if is_socket
        && let Err(error) = UnixStream::connect(path).await
        && error.kind() == io::ErrorKind::ConnectionRefused
    {
        fs::remove_file(path)?;
    }
    let (user, group) = (owner(files)?, group(files)?);
    let socket = UnixSocket::new_stream()?;
    socket.bind(path)?;
    // Clients can connect only after `listen`, so the mode applies to all of them.
    let ready = own(path, user, group, files.mode).and_then(|()| socket.listen(backlog));
    if ready.is_err() {
        // We have created the file, and it is of no use now.
        let _ = fs::remove_file(path);
    }
    ready
}

fn own(path: &Path, user: Option<u32>, group: Option<u32>, mode: Option<u32>) -> io::Result<()> {
    if user.is_some() || group.is_some() {
        chown(path, user, group).map_err(|error| {
            let what = "changing its owner as unix_sockets says (this takes root, or a group of the agent's own)";
            io::Error::new(error.kind(), format!("{what}: {error}"))
        })?;
    }
    match mode {
        Some(mode) => fs::set_permissions(path, fs::Permissions::from_mode(mode)),
        None => Ok(()),
    }
}

/// Returns the user ID. The settings contain the ID or the name of the user.
fn owner(files: &SocketFiles) -> io::Result<Option<u32>> {
    let find = |name: &str| User::from_name(name).map(|found| found.map(|user| user.uid.as_raw()));
    number("user", files.user.as_deref(), find)
}

/// Returns the group ID. The settings contain the ID or the name of the group.
fn group(files: &SocketFiles) -> io::Result<Option<u32>> {
    let find = |name: &str| Group::from_name(name).map(|found| found.map(|group| group.gid.as_raw()));
    number("group", files.group.as_deref(), find)
}

fn number(what: &str, given: Option<&str>, find: impl Fn(&str) -> nix::Result<Option<u32>>) -> io::Result<Option<u32>> {
    let Some(name) = given else { return Ok(None) };
    if let Ok(number) = name.parse() {
        return Ok(Some(number));
    }
    let unknown =
        || io::Error::new(io::ErrorKind::NotFound, format!("unix_sockets.{what}: there is no {what} {name:?}"));
    match find(name) {
        Ok(Some(number)) => Ok(Some(number)),
        // A container may have no file with users or groups.
        Ok(None) | Err(nix::Error::ENOENT) => Err(unknown()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[tokio::test]
    async fn only_an_unused_socket_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("http.sock");
        let files = SocketFiles::default();
        drop(listen_at(&path, &files, 1).await.unwrap());
        assert!(path.exists(), "the system leaves it");
        let alive = listen_at(&path, &files, 1).await.unwrap();
        assert_eq!(listen_at(&path, &files, 1).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
        assert!(UnixStream::connect(&path).await.is_ok());
        drop(alive);

        let file = folder.path().join("file");
        fs::write(&file, "mine").unwrap();
        assert!(listen_at(&file, &files, 1).await.is_err());
        assert_eq!(fs::read_to_string(&file).unwrap(), "mine");
    }

    #[tokio::test]
    async fn the_file_is_as_configured() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("http.sock");
        let own = fs::metadata(folder.path()).unwrap();
        // Every user may set itself as the owner of its own files.
        let (user, group) = (Some(own.uid().to_string()), Some(own.gid().to_string()));
        let mut files = SocketFiles { user, group, mode: Some(0o600) };
        let listener = listen_at(&path, &files, 1).await.unwrap();
        let made = fs::metadata(&path).unwrap();
        assert_eq!((made.mode() & 0o777, made.uid(), made.gid()), (0o600, own.uid(), own.gid()));
        drop(listener);

        files.user = Some("nobody of that name".to_owned());
        let error = listen_at(&path, &files, 1).await.unwrap_err();
        assert_eq!(error.to_string(), "unix_sockets.user: there is no user \"nobody of that name\"");
        assert_eq!(owner(&SocketFiles::default()).unwrap(), None);
        files.user = Some("root".to_owned());
        assert_eq!(owner(&files).unwrap(), Some(0));
    }
}
