//! Submits a page of retained messages to a session's replicated queue.

use std::sync::Arc;
use std::time::Duration;

use crate::actor::context::ServerContext;
use crate::cluster::SubmitError;
use crate::replica::retained_cursor::RetainedPage;
use crate::replica::{Command, Outcome, ShardId};

/// Retry delay when the shard is overloaded.
const RETRY: Duration = Duration::from_millis(20);
/// Retry delay when the shard has no reachable leader.
const UNAVAILABLE_RETRY: Duration = Duration::from_millis(500);

/// Returns whether the page is known to be stored. If not, the connection must end, so that the
/// next one continues from the stored cursor. With `waits_for_leader`, a shard without a leader is
/// tried until the future is dropped.
pub(crate) async fn store(
    node: Arc<ServerContext>,
    shard: ShardId,
    page: RetainedPage,
    waits_for_leader: bool,
) -> bool {
    let Some(cluster) = node.cluster() else {
        return false;
    };
    let _charge = node.charge_page(&page).await;
    let command = Command::QueueRetained(Box::new(page));
    loop {
        let delay = match cluster.submit(shard, command.clone()).await {
            Ok(Outcome::Done) => return true,
            Err(SubmitError::Overloaded) => RETRY,
            Err(SubmitError::Unavailable) if waits_for_leader => UNAVAILABLE_RETRY,
            Ok(_) | Err(SubmitError::Unavailable | SubmitError::Unknown) => return false,
        };
        actix_rt::time::sleep(delay).await;
    }
}
