//! Logs a warning about the members once it has lasted, so that nodes have time to connect.

use std::time::Duration;

use tokio::time::Instant;

const DELAY: Duration = Duration::from_secs(10);

/// Each new text is logged once.
#[derive(Default)]
pub(super) struct LastingWarning {
    current: Option<String>,
    log_at: Option<Instant>,
}

impl LastingWarning {
    /// Takes the present warning. Returns it when it is time to log it.
    pub(super) fn due(&mut self, latest: Option<String>) -> Option<&str> {
        if latest != self.current {
            self.current = latest;
            self.log_at = Some(Instant::now() + DELAY);
        }
        self.log_at.take_if(|at| *at <= Instant::now())?;
        self.current.as_deref()
    }
}
