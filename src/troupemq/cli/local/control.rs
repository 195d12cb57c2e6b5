//! The socket through which `troupemq local kill` and its siblings reach the running command. A
//! connection carries one request and one answer, both as JSON.

use std::fs;
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use super::{Error, NodeArgs, say};
use crate::socket;

/// Two levels down, so that `troupemq cluster` does not suggest it as a node's data directory.
const FOLDER: &str = "generated/control";
const REQUEST_BYTES_MAX: u64 = 256;
const REQUEST_WITHIN: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) enum Action {
    Kill,
    Freeze,
    Resume,
    Restart,
}

/// Sends a request, and prints its answer.
pub(super) fn request(action: Action, NodeArgs { node, data }: &NodeArgs) -> Result<(), Error> {
    let stream = socket::connect(&data.join(FOLDER)).map_err(|error| {
        let data = data.display();
        Error::Failed(match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => format!(
                "`troupemq local` is not running with the folder {data}; start it, or set --data to its folder"
            ),
            _ => format!("cannot reach `troupemq local` in {data}: {error}"),
        })
    })?;
    let call = || -> io::Result<Result<String, String>> {
        serde_json::to_writer(&stream, &(action, node))?;
        stream.shutdown(Shutdown::Write)?;
        Ok(serde_json::from_reader(&stream)?)
    };
    let answer = call().unwrap_or_else(|_| Err("`troupemq local` ended before it answered".into()));
    say(&answer.map_err(Error::Failed)?);
    Ok(())
}

pub(super) struct Listener {
    socket: UnixListener,
    folder: PathBuf,
}

impl Listener {
    pub(super) fn bind(data: &Path) -> Result<Self, Error> {
        let folder = data.join(FOLDER);
        let bind = || {
            fs::create_dir_all(&folder)?;
            let socket = socket::bind(&folder)?;
            socket.set_nonblocking(true)?;
            UnixListener::from_std(socket)
        };
        match bind() {
            Ok(socket) => Ok(Self { socket, folder }),
            Err(error) if error.kind() == ErrorKind::AddrInUse => Err(Error::Failed(format!(
                "`troupemq local` is already running with the folder {}; for a second cluster, add --free-ports and another --data",
                data.display()
            ))),
            Err(error) => Err(Error::of_path(data)(error)),
        }
    }

    /// `None` if nobody connects in time, or if the request is invalid.
    pub(super) async fn next(&self, within: Duration) -> Option<Request> {
        let (mut stream, _) = timeout(within, self.socket.accept()).await.ok()?.ok()?;
        let mut bytes = Vec::new();
        let mut limited = (&mut stream).take(REQUEST_BYTES_MAX);
        timeout(REQUEST_WITHIN, limited.read_to_end(&mut bytes))
            .await
            .ok()?
            .ok()?;
        let (action, node) = serde_json::from_slice(&bytes).ok()?;
        Some(Request {
            action,
            node,
            stream,
        })
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        socket::remove(&self.folder);
    }
}

pub(super) struct Request {
    pub(super) action: Action,
    pub(super) node: String,
    stream: UnixStream,
}

impl Request {
    pub(super) async fn answer(mut self, outcome: &Result<String, String>) {
        // The caller may have been interrupted.
        _ = self
            .stream
            .write_all(&serde_json::to_vec(outcome).unwrap_or_default())
            .await;
    }
}
