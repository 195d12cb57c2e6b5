//! Restores items that are in memory. The simulator uses this, because it has no files or threads.

use std::sync::Arc;

use futures_util::{Stream, stream};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use troupemq_core::replica::backup::{Counts, Item, Part, Shared};
use troupemq_server::actor::ServerContext;

use super::error::BackupError;
use super::job::{Job, Status};
use super::model::{BackupPhase, LeftOut};
use super::restore::{self, Source};

/// The result of a restore that has reached its end.
#[derive(Debug, Clone)]
pub struct Restored {
    pub restored: Counts,
    pub skipped: Counts,
    pub left_out: Vec<LeftOut>,
}

/// Runs on the caller's task. `is_repeated` means that an earlier restore of the items reached its
/// end.
pub async fn restore(
    node: Arc<ServerContext>,
    items: &[Item],
    is_repeated: bool,
) -> Result<Restored, String> {
    let cluster = node.cluster().ok_or("the node is starting")?.clone();
    let status = Status::start(BackupPhase::Restoring);
    let job = Job {
        node,
        cluster,
        runtime: Handle::current(),
        stop: CancellationToken::new(),
        status,
    };
    restore::run(&job, &items, is_repeated, true)
        .await
        .map_err(|error| error.to_string())?;
    let report = &job.status.lock().report;
    Ok(Restored {
        restored: report.restored,
        skipped: report.skipped,
        left_out: report.left_out(),
    })
}

impl Source for &[Item] {
    fn total(&self) -> u64 {
        let mut counts = Counts::default();
        self.iter().for_each(|item| counts.count(item));
        counts.total()
    }

    fn items(&self, part: Part) -> impl Stream<Item = Result<Item, BackupError>> {
        let of_part = self.iter().filter(move |item| item.part() == part);
        stream::iter(of_part.cloned().map(Ok))
    }

    fn shared(&self, number: u64) -> Result<Shared, BackupError> {
        let mut all = self.iter().filter_map(|item| {
            if let Item::Shared(shared) = item {
                Some(shared)
            } else {
                None
            }
        });
        usize::try_from(number)
            .ok()
            .and_then(|number| all.nth(number))
            .cloned()
            .ok_or(BackupError::Checksum)
    }
}
