//! What the suites share: scene selection, settings, processes, clients, readings and the report.

pub(crate) mod blocking_client;
pub(crate) mod client;
pub(crate) mod delayed_links;
pub(crate) mod environment;
pub(crate) mod fleet;
pub(crate) mod keystore;
pub(crate) mod machine;
pub(crate) mod measure;
pub(crate) mod nats;
pub(crate) mod nodes;
pub(crate) mod proc;
pub(crate) mod process;
pub(crate) mod report;
pub(crate) mod rounds;
pub(crate) mod sessions;
pub(crate) mod sinks;
pub(crate) mod slow_flush;
pub(crate) mod suite;

use std::error::Error;
use std::io;

use tokio::runtime::{Builder, Runtime};

/// An error message for the user.
pub(crate) type Failure = Box<dyn Error + Send + Sync>;

/// A runtime on the current thread.
pub(crate) fn new_runtime() -> io::Result<Runtime> {
    Builder::new_current_thread().enable_all().build()
}
