//! The Unix socket of the single Redis, and its file.
//!
//! **Invariants**
//!
//! 1. No client can connect before the file has its permissions: they are set before `listen`.
//! 2. An existing file is replaced only if it is a socket on which no process listens.
//! 3. The node removes the file when it stops listening, unless another process has replaced it.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::UnixSocket;

/// A socket file that this process has created. Dropping it removes the file.
pub(super) struct SocketFile {
    pub(super) path: PathBuf,
    /// Device and inode.
    identity: (u64, u64),
}

fn identity(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if identity(&self.path).is_ok_and(|now| now == self.identity)
            && let Err(error) = fs::remove_file(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the Unix socket");
        }
    }
}

/// Creates the socket and its file with these permission bits. It does not listen yet.
pub(super) fn bind(path: &Path, mode: u32) -> io::Result<(UnixSocket, SocketFile)> {
    remove_if_stale(path)?;
    let socket = UnixSocket::new_stream()?;
    socket.bind(path).map_err(|error| match error.kind() {
        ErrorKind::NotFound => io::Error::other("its directory does not exist"),
        ErrorKind::InvalidInput => io::Error::other("the path is too long for a Unix socket"),
        _ => error,
    })?;
    let file = SocketFile {
        path: path.to_owned(),
        identity: identity(path)?,
    };
    fs::set_permissions(path, Permissions::from_mode(mode))?;
    Ok((socket, file))
}

/// Removes the socket file that a crashed process has left.
fn remove_if_stale(path: &Path) -> io::Result<()> {
    let Ok(existing) = fs::symlink_metadata(path) else {
        return Ok(());
    };
    if !existing.file_type().is_socket() {
        return Err(io::Error::other("the path exists and is not a socket"));
    }
    // A blocking connect would wait for a listener whose backlog is full.
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    probe.set_nonblocking(true)?;
    match probe.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => fs::remove_file(path),
        Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
        _ => Err(io::Error::other("another process is listening on it")),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    fn refusal(path: &Path) -> String {
        bind(path, 0o700).err().unwrap().to_string()
    }

    #[tokio::test]
    async fn the_file_has_its_mode_before_clients_can_connect_and_goes_with_the_node() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("redis.sock");
        let (socket, file) = bind(&path, 0o660).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().mode() & 0o777, 0o660);
        assert!(UnixStream::connect(&path).is_err());
        let _listener = socket.listen(1).unwrap();
        UnixStream::connect(&path).unwrap();
        drop(file);
        assert!(!path.exists());
    }

    #[test]
    fn only_a_stale_socket_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("redis.sock");
        let other = UnixListener::bind(&path).unwrap();
        assert_eq!(refusal(&path), "another process is listening on it");
        drop(other);
        let (_socket, file) = bind(&path, 0o700).unwrap();

        fs::remove_file(&path).unwrap();
        fs::write(&path, "data").unwrap();
        drop(file);
        assert_eq!(refusal(&path), "the path exists and is not a socket");
        assert_eq!(fs::read(&path).unwrap(), b"data");
    }

    #[test]
    fn a_bad_path_is_explained() {
        let dir = tempfile::tempdir().unwrap();
        assert!(refusal(&dir.path().join("absent/redis.sock")).contains("directory"));
        assert!(refusal(&dir.path().join("x".repeat(120))).contains("too long"));
    }
}
