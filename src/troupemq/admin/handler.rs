//! The `Handler` trait, which `broker` implements, and progress reporting for commands.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::protocol::{Answer, Command, TEXT_BYTES_MAX};
use super::report::StatusReport;
use troupemq_http::rest::LocalApi;

/// The result of a command: a message for the operator, or an error that says what to do.
pub type Outcome = Result<String, String>;

/// Executes admin commands. Calls may be repeated and may overlap.
pub trait Handler: Send + Sync + 'static {
    /// Must return quickly, without blocking.
    fn status(&self) -> StatusReport;
    /// Takes the connections that begin with an HTTP request. `None` while the node starts.
    fn api(&self) -> Option<&LocalApi> {
        None
    }
    /// Resolves when the node has no clients and leads no group that another node could lead.
    fn drain(&self, progress: Progress) -> BoxFuture<'_, Outcome>;
    fn undrain(&self) -> Outcome;
    /// Notifies all nodes and returns without waiting for them.
    fn rebalance(&self) -> Outcome;
    /// Resolves when the node is no longer a member. The process exits soon after.
    fn leave(&self, progress: Progress) -> BoxFuture<'_, Outcome>;
    fn forget(&self, node: String, progress: Progress) -> BoxFuture<'_, Outcome>;
    fn transfer_leadership(
        &self,
        to: Option<String>,
        group: Option<String>,
        progress: Progress,
    ) -> BoxFuture<'_, Outcome>;
    fn accept_loss(&self) -> Outcome;
    fn bans(&self) -> Outcome {
        Err(NOT_SERVED.to_owned())
    }
    /// Removes the ban of a client id, an address, or both.
    fn pardon(&self, _client_id: Option<String>, _address: Option<String>) -> Outcome {
        Err(NOT_SERVED.to_owned())
    }
    fn queues(&self, _top: usize) -> Outcome {
        Err(NOT_SERVED.to_owned())
    }
    /// Runs a command in place of the three methods above, for a handler that must wait for other
    /// nodes.
    fn ask_cluster<'a>(&'a self, _command: &'a Command) -> BoxFuture<'a, Option<Outcome>> {
        Box::pin(async { None })
    }
}

const NOT_SERVED: &str = "the node is starting or stopping";

/// Executes one command.
pub async fn run(
    handler: &dyn Handler,
    command: Command,
    progress: Progress,
) -> Result<Answer, String> {
    if let Some(outcome) = handler.ask_cluster(&command).await {
        return outcome.map(Answer::Text);
    }
    let outcome = match command {
        Command::Status => return Ok(Answer::Status(Box::new(handler.status()))),
        Command::Drain => handler.drain(progress).await,
        Command::Undrain => handler.undrain(),
        Command::Rebalance => handler.rebalance(),
        Command::Leave => handler.leave(progress).await,
        Command::Forget { node } => handler.forget(node, progress).await,
        Command::AcceptLoss => handler.accept_loss(),
        Command::Bans => handler.bans(),
        Command::Pardon { client_id, address } => handler.pardon(client_id, address),
        Command::Queues { top } => handler.queues(top),
        Command::TransferLeadership { to, group } => {
            handler.transfer_leadership(to, group, progress).await
        }
    };
    outcome.map(Answer::Text)
}

/// Executes one command, and also returns its last progress lines.
pub(crate) async fn run_collecting(
    handler: &dyn Handler,
    command: Command,
) -> (Result<Answer, String>, Vec<String>) {
    let (progress, mut receiver) = Progress::new();
    let collect = async {
        let mut lines = VecDeque::new();
        while let Some(line) = receiver.recv().await {
            if lines.len() == COLLECTED_MAX {
                lines.pop_front();
            }
            lines.push_back(line);
        }
        lines.into()
    };
    tokio::join!(run(handler, command, progress), collect)
}

const COLLECTED_MAX: usize = 20;

/// Reports a command's progress to the admin client.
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
    pub fn report(&self, text: impl Into<String>) {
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
