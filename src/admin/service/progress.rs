//! The progress of a cluster command.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::mpsc;

/// A longer line is cut.
const TEXT_BYTES_MAX: usize = 4 * 1024;

/// Reports a command's progress to its caller.
#[derive(Debug, Clone)]
pub struct Progress(mpsc::Sender<String>);

/// Maximum lines buffered for a slow client. Further lines are dropped.
const WAITING_MAX: usize = 256;

impl Progress {
    pub(super) fn new() -> (Self, mpsc::Receiver<String>) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        (Self(sender), receiver)
    }

    /// Sends a progress line without blocking. The line is dropped if the client is slow or gone,
    /// and truncated if it is too long.
    fn report(&self, text: impl Into<String>) {
        let mut text = text.into();
        if text.len() > TEXT_BYTES_MAX {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
        tracing::info!(progress = text, "admin command progress");
        let _ = self.0.try_send(text);
    }

    /// Returns a reporter for polling loops. It sends a text when it changes, and the length of the
    /// wait every `REPEAT_INTERVAL` while it does not.
    pub fn changes(self) -> impl Fn(String) + Send + Sync {
        // The text, when it was sent, and the number of reminders since.
        let last_sent: Mutex<Option<(String, Instant, u32)>> = Mutex::default();
        move |text| {
            let mut last_sent = last_sent.lock();
            match last_sent.as_mut().filter(|(last, ..)| *last == text) {
                Some((_, since, reminders))
                    if since.elapsed() >= REPEAT_INTERVAL * (*reminders + 1) =>
                {
                    *reminders += 1;
                    self.report(format!(
                        "still waiting after {} s",
                        since.elapsed().as_secs()
                    ));
                }
                Some(_) => {}
                None => {
                    self.report(text.clone());
                    *last_sent = Some((text, Instant::now(), 0));
                }
            }
        }
    }
}

/// Interval between reminders while the progress line does not change.
const REPEAT_INTERVAL: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_changes_are_reported_and_a_long_line_is_cut() {
        let (progress, mut lines) = Progress::new();
        let report = progress.changes();
        for text in ["a", "a", &"é".repeat(10_000)] {
            report(text.to_owned());
        }
        let lines: Vec<String> = std::iter::from_fn(|| lines.try_recv().ok()).collect();
        assert_eq!(lines, ["a", &"é".repeat(TEXT_BYTES_MAX / 2)]);
    }

    #[test]
    fn a_caller_that_does_not_read_holds_up_no_command() {
        let (progress, lines) = Progress::new();
        (0..WAITING_MAX * 2).for_each(|number| progress.report(number.to_string()));
        assert_eq!(lines.len(), WAITING_MAX);
    }
}
