//! Stops the process when a critical actor panics.
//!
//! Without a hub, an outbox consumer or the add-on supervisor, a node would look healthy and lose
//! messages. A restart rebuilds their state from the replicas. A panic in a client actor closes
//! only its connection.

/// Held by a critical actor. Exits the process if it is dropped during a panic.
pub(crate) struct Critical(pub &'static str);

impl Drop for Critical {
    fn drop(&mut self) {
        if std::thread::panicking() {
            tracing::error!(
                actor = self.0,
                "a critical actor panicked; stopping the node"
            );
            std::process::exit(EXIT_FAILED_ACTOR);
        }
    }
}

/// Differs from the exit status of a configuration error (2) and of a disk failure (1).
const EXIT_FAILED_ACTOR: i32 = 70;
