//! The file of the admin socket, and of the socket of `troupemq local`: its location, its
//! permissions, and the removal of a stale one.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};

use socket2::{Domain, SockAddr, Socket, Type};

/// Name of the socket file in the data directory.
pub(crate) const FILE_NAME: &str = "admin.sock";
/// Allows only the node's user and root.
const MODE: u32 = 0o600;
/// Maximum length of a socket path: `sun_path` without its terminating zero.
const PATH_BYTES_MAX: usize = 107;
const BACKLOG: i32 = 16;

/// The socket's address. If the path is too long, it goes through a descriptor of the directory,
/// which must stay open while the address is in use.
pub(crate) struct Address {
    pub(crate) path: PathBuf,
    _directory: Option<File>,
}

impl Address {
    pub(crate) fn within(directory: &Path) -> io::Result<Self> {
        let path = directory.join(FILE_NAME);
        if path.as_os_str().as_bytes().len() <= PATH_BYTES_MAX {
            return Ok(Self {
                path,
                _directory: None,
            });
        }
        let open = File::open(directory)?;
        let path = PathBuf::from(format!("/proc/self/fd/{}", open.as_raw_fd())).join(FILE_NAME);
        Ok(Self {
            path,
            _directory: Some(open),
        })
    }
}

/// Binds the socket, replacing a stale file left by a killed process. Fails with `AddrInUse` if
/// another process is listening.
pub(crate) fn bind(directory: &Path) -> io::Result<UnixListener> {
    let address = Address::within(directory)?;
    match UnixStream::connect(&address.path) {
        Ok(_) => return Err(io::ErrorKind::AddrInUse.into()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(_) => fs::remove_file(&address.path)?,
    }
    // Set the mode before `bind` creates the file, so that no other user can connect in between.
    let socket = File::from(OwnedFd::from(Socket::new(
        Domain::UNIX,
        Type::STREAM,
        None,
    )?));
    socket.set_permissions(Permissions::from_mode(MODE))?;
    let socket = Socket::from(OwnedFd::from(socket));
    socket.bind(&SockAddr::unix(&address.path)?)?;
    // For systems where the mode of an unbound socket has no effect.
    fs::set_permissions(&address.path, Permissions::from_mode(MODE))?;
    socket.listen(BACKLOG)?;
    Ok(OwnedFd::from(socket).into())
}

pub(crate) fn connect(directory: &Path) -> io::Result<UnixStream> {
    UnixStream::connect(Address::within(directory)?.path)
}

/// Removes the file of a closed socket.
pub(crate) fn remove(directory: &Path) {
    let _ = fs::remove_file(directory.join(FILE_NAME));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_is_its_users_alone_and_replaces_only_a_stale_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        drop(UnixListener::bind(&path).unwrap());
        let _open = bind(directory.path()).unwrap();
        assert_eq!(
            fs::metadata(&path).unwrap().permissions().mode() & 0o777,
            0o600
        );
        assert_eq!(
            bind(directory.path()).unwrap_err().kind(),
            io::ErrorKind::AddrInUse
        );
    }

    #[test]
    fn a_directory_with_a_long_path_works() {
        let directory = tempfile::tempdir().unwrap();
        let deep = directory.path().join("d".repeat(100)).join("e".repeat(100));
        fs::create_dir_all(&deep).unwrap();
        let _open = bind(&deep).unwrap();
        connect(&deep).unwrap();
    }
}
