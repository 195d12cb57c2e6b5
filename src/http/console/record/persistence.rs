//! Restores a node's own timeline entries and loss counts when it starts, and saves them and the
//! charts while it runs.

use std::sync::Arc;
use std::time::{Duration, Instant};

use troupemq_cluster::Cluster;
use troupemq_server::actor::mailbox::clock;
use troupemq_server::addon::cluster_events::PreviousRun;
use troupemq_telemetry::{RateLimited, warn_limited};

use super::Recorder;
use super::history_file::{History, HistoryFile};
use super::undelivered::Undelivered;

const READY_POLL: Duration = Duration::from_millis(50);
/// A changed timeline is saved within this time.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The shortest interval of other writes. The file's time dates an outage, so the file is touched
/// this often while clients send packets, and otherwise every `SAVE_EVERY`.
const TOUCH_EVERY: Duration = Duration::from_secs(5);
/// The interval at which the charts are saved, and counts that keep changing.
const SAVE_SECONDS: u16 = 300;
const SAVE_EVERY: Duration = Duration::from_secs(SAVE_SECONDS as u64);
/// After a quiet time, this many changes of the counts are saved without that delay.
const SAVES_BURST: u32 = 24;

static CANNOT_SAVE: RateLimited = RateLimited::new(Duration::from_secs(600));

impl Recorder {
    /// Loads the file. Returns how the node's previous run ended, if the file tells.
    pub(super) fn restore(&self) -> Option<PreviousRun> {
        let (history, ran_ms) = self
            .file
            .as_ref()?
            .load()
            .filter(|(history, _)| history.node == self.context.node().id())?;
        *self.old_failovers.lock() = history.failovers;
        let mut losses = self.losses.lock();
        losses.local.restore(history.local_losses);
        losses.replicated.restore(history.replicated_losses);
        let ended_ms = ran_ms.min(self.started_ms);
        Some(PreviousRun {
            incarnation: history.incarnation,
            has_stopped: history.has_stopped,
            ended_ms,
        })
    }

    fn history(&self, cluster: &Cluster) -> History {
        let own = cluster
            .members()
            .into_iter()
            .find(|member| member.id == cluster.node());
        let failovers = self.old_failovers.lock().clone();
        let losses = self.losses.lock();
        let [local_losses, replicated_losses] =
            [&losses.local, &losses.replicated].map(Undelivered::counts);
        let incarnation = own.map_or(0, |own| own.incarnation);
        History {
            node: cluster.node(),
            incarnation,
            has_stopped: false,
            failovers,
            local_losses,
            replicated_losses,
        }
    }
}

/// Copies the samples of a peer, and then keeps the file up to date.
pub(super) async fn run(recorder: Arc<Recorder>) {
    let (Some(cluster), stopping) = (
        recorder.context.node().cluster(),
        recorder.context.stopping(),
    ) else {
        return;
    };
    let completing = async {
        ready(cluster).await;
        recorder.adopt_samples().await;
    };
    // Until the node is ready, its outage goes on, and the file must keep the time when that began.
    let (Some(()), Some(file)) = (
        stopping.run_until_cancelled(completing).await,
        &recorder.file,
    ) else {
        return;
    };
    let mut saved = None::<History>;
    let mut written_at = None::<Instant>;
    let mut has_failed = false;
    let saves = RateLimited::with_burst(SAVE_EVERY, SAVES_BURST);
    let mut read_bytes_at_write = 0;
    let finishing = recorder.context.finishing();
    loop {
        // The queues of clean sessions are dropped late in a stop.
        let is_last = finishing.is_cancelled();
        let history = History {
            has_stopped: stopping.is_cancelled(),
            ..recorder.history(cluster)
        };
        let is_urgent = !has_failed
            && saved
                .as_ref()
                .is_none_or(|saved| saved.failovers != history.failovers);
        let is_due = |interval| written_at.is_none_or(|at| at.elapsed() >= interval);
        let saves_counts = || {
            saved.as_ref() != Some(&history)
                && (has_failed || saves.admit(Instant::now()).is_some())
        };
        let should_save =
            history.has_stopped || is_urgent || (is_due(TOUCH_EVERY) && saves_counts());
        let (read_bytes, _) = recorder.context.node().metrics.transferred_bytes();
        if should_save
            || is_due(SAVE_EVERY)
            || (read_bytes != read_bytes_at_write && is_due(TOUCH_EVERY))
        {
            let changed = should_save.then(|| history.clone());
            has_failed = !write(file.clone(), changed.clone()).await;
            saved = changed.or(saved).filter(|_| !has_failed);
            read_bytes_at_write = read_bytes;
            written_at = Some(Instant::now());
        }
        if is_last {
            return;
        }
        if history.has_stopped {
            finishing.cancelled().await;
        } else {
            stopping
                .run_until_cancelled(tokio::time::sleep(CHECK_EVERY))
                .await;
        }
    }
}

/// Fills the gaps in the week of the charts from the peers, and then keeps its file up to date.
pub(super) async fn keep_charts(recorder: Arc<Recorder>) {
    let Some(cluster) = recorder.context.node().cluster() else {
        return;
    };
    let stopping = recorder.context.stopping();
    stopping.run_until_cancelled(ready(cluster)).await;
    stopping.run_until_cancelled(recorder.adopt_week()).await;
    let Some(file) = &recorder.charts_file else {
        return;
    };
    while !stopping.is_cancelled() {
        stopping
            .run_until_cancelled(tokio::time::sleep(SAVE_EVERY))
            .await;
        if !stopping.is_cancelled()
            && !recorder
                .samples
                .lock()
                .has_recent_messages(SAVE_SECONDS.into())
        {
            continue;
        }
        let file = file.clone();
        let week = recorder.samples.lock().week();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || file.save(&week)).await {
            warn_limited!(CANNOT_SAVE, %error, "cannot save the console's charts; retrying");
        }
    }
}

async fn ready(cluster: &Cluster) {
    while !cluster.has_been_ready() {
        tokio::time::sleep(READY_POLL).await;
    }
}

/// Saves a changed history, or else touches the file. Returns whether that succeeded.
async fn write(file: HistoryFile, changed: Option<History>) -> bool {
    let writing = tokio::task::spawn_blocking(move || {
        let saved = changed.map_or(Ok(()), |history| file.save(history));
        // Also after a failure, because the node ran until now.
        saved.and(file.touch(clock::wall_ms()))
    });
    let Ok(written) = writing.await else {
        return false;
    };
    written.inspect_err(|error| warn_limited!(CANNOT_SAVE, %error, "cannot save the console's history; retrying")).is_ok()
}
