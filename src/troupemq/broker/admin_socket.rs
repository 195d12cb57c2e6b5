//! The admin socket: a Unix socket in the data directory that serves the REST API. Anyone who can
//! open it is an operator, so it has mode 0600.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use troupemq_http::rest::{LocalApi, LocalServer};

use crate::socket;

/// How long a stopping node waits for pending responses.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// Dropping it closes the socket and removes its file.
pub(super) struct OpenSocket {
    server: LocalServer,
    directory: PathBuf,
}

impl OpenSocket {
    /// A failure is only logged, because the node can serve clients without the socket.
    pub(super) fn open(directory: &Path, api: LocalApi) -> Option<Self> {
        let open = || -> io::Result<Self> {
            // With in-memory persistence, the directory may not exist yet.
            std::fs::create_dir_all(directory)?;
            Ok(Self {
                server: api.serve(socket::bind(directory)?)?,
                directory: directory.to_owned(),
            })
        };
        open()
            .inspect_err(|error| {
                tracing::warn!(
                    %error,
                    "cannot open the admin socket in the data directory; `troupemq cluster` cannot reach this node"
                );
            })
            .ok()
    }

    pub(super) async fn finish(self) {
        let _ = tokio::time::timeout(FINISH_TIMEOUT, self.server.finish()).await;
    }
}

impl Drop for OpenSocket {
    fn drop(&mut self) {
        socket::remove(&self.directory);
    }
}
