//! The Unix socket for clients, and its file.
//!
//! Invariant: the only files that are ever removed are this node's own socket, and a socket on which no process
//! listens. No client can connect before the file has its permissions. An accepted connection has the type of a TCP
//! stream, because it is read, written and polled by the same system calls, and so no request pays for a distinction.

use std::fs::{self, File, Permissions, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::Path;
use std::time::Duration;

use rustix::fs::{Access, access};
use socket2::{Domain, SockAddr, Socket, Type};

use crate::config::LISTEN_BACKLOG;
use annulus_machine::clock::pause;
use annulus_machine::sockets::{TcpListener, TcpStream};
use annulus_protocol::message::address::SocketPath;
use annulus_protocol::node::UnixConfig;

/// How often a starting node tries to lock the directory of its Unix socket, and the pause after each attempt.
const SOCKET_LOCK_ATTEMPTS: u32 = 100;

/// See [`SOCKET_LOCK_ATTEMPTS`].
const SOCKET_LOCK_PAUSE: Duration = Duration::from_millis(2);

/// A listening socket. Its file is removed when it is dropped.
pub struct UnixListener {
    path: SocketPath,
    /// The device and the inode of the file. No other file gets them while the socket is open.
    identity: (u64, u64),
    socket: Socket,
    /// The same socket, to register it with a poll.
    pub(crate) source: TcpListener,
}

impl UnixListener {
    /// Listens at the path, in the place of a socket that a killed process has left behind.
    ///
    /// # Errors
    /// As [`try_path`], or another error of the operating system.
    pub fn bind(UnixConfig { path, permissions }: UnixConfig) -> io::Result<Self> {
        let _lock = lock(directory_of(path.as_ref()));
        if try_path(path)? {
            fs::remove_file(path)?;
        }
        let socket = new_socket()?;
        let source = TcpListener::from_std(socket.try_clone()?.into());
        socket.bind(&SockAddr::unix(path)?)?;
        let listener = Self { path, identity: identity_of(path)?, socket, source };
        fs::set_permissions(path, Permissions::from_mode(permissions))?;
        listener.socket.listen(LISTEN_BACKLOG)?;
        Ok(listener)
    }

    /// Accepts a connection, if one waits.
    pub fn accept(&self) -> io::Result<TcpStream> {
        let (socket, _) = self.socket.accept4(libc::SOCK_NONBLOCK | libc::SOCK_CLOEXEC)?;
        Ok(TcpStream::from_std(socket.into()))
    }
}

impl Drop for UnixListener {
    fn drop(&mut self) {
        // An operator may have removed the file, and another process may have made its own.
        if identity_of(self.path).is_ok_and(|found| found == self.identity)
            && let Err(error) = fs::remove_file(self.path)
        {
            tracing::warn!("cannot remove the socket {}: {error}", self.path);
        }
    }
}

/// Checks that a node can listen at the path, and changes nothing. Returns whether a stale socket is there.
///
/// # Errors
/// The directory is missing or not writable, another file is there, or a process listens there. The text says what to
/// do.
pub fn try_path(path: SocketPath) -> io::Result<bool> {
    let directory = directory_of(path.as_ref());
    access(directory, Access::WRITE_OK | Access::EXEC_OK).map_err(io::Error::from).map_err(|error| {
        let why =
            format!("{}: {error}; make it a directory that this user can write to", directory.display());
        io::Error::new(error.kind(), why)
    })?;
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Ok(found) if !found.file_type().is_socket() => {
            return Err(io::Error::new(
                ErrorKind::AlreadyExists,
                "a file that is no socket is there; move it away",
            ));
        }
        Err(error) => return Err(error),
        Ok(_) => {}
    }
    match new_socket()?.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(true),
        // Its node has just stopped.
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) if error.kind() != ErrorKind::WouldBlock => {
            let why = format!("a socket is there that may be in use: {error}; remove it if it is not");
            Err(io::Error::new(error.kind(), why))
        }
        _ => Err(io::Error::new(ErrorKind::AddrInUse, "another process listens there; stop that process")),
    }
}

fn new_socket() -> io::Result<Socket> {
    Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn identity_of(path: SocketPath) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|file| (file.dev(), file.ino()))
}

/// Keeps out other nodes that start at the same moment, which would take a socket that does not listen yet for a stale
/// one. A node holds this lock for microseconds, so one that stays is another program's, and is ignored.
fn lock(directory: &Path) -> Option<File> {
    let directory = File::open(directory).ok()?;
    for _ in 0..SOCKET_LOCK_ATTEMPTS {
        match directory.try_lock() {
            Err(TryLockError::WouldBlock) => pause(SOCKET_LOCK_PAUSE),
            locked => return locked.ok().map(|()| directory),
        }
    }
    None
}
