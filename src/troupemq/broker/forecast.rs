//! Samples the largest stored queues, and passes their forecasts to the API, a gauge and the log.
//!
//! Every node does this from its own replicas, so no failover interrupts it.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use troupemq_admin::service::replace_file;
use troupemq_core::forecast::{Forecast, History, Limit, QUEUES_MAX, Receiver, Urgency};
use troupemq_core::signal::shortage::Shortage;

use crate::actor::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::Cluster;
use crate::cluster::blocking::blocking;
use crate::cluster::clock::sleep_aligned;
use crate::consumer::connector_of;
use crate::replica::{QueueOwner, ShardId, consumer};

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
const SAVE_INTERVAL_MS: u64 = 300_000;
/// The queues that are reported. Deleting one makes room for all.
const FORECASTS_MAX: usize = 3;
/// A warning is repeated after this time.
const REPEAT_MS: u64 = 3_600_000;
/// The log says that a warning has ended once it has been absent for this long.
const SETTLE_MS: u64 = 60_000;

/// The file that keeps the history across a restart.
pub(super) fn file_in(data: &Path) -> PathBuf {
    data.join("admin").join("queue-history.json")
}

/// Samples until the future is dropped.
pub(super) async fn run(node: Arc<ServerContext>, cluster: Cluster, file: Option<PathBuf>) {
    let path = file.clone();
    let loaded = blocking(move || load(&path?)).await;
    let mut history = loaded.ok().flatten().unwrap_or_default();
    let mut log = Log::default();
    let mut saved_ms = None::<u64>;
    let mut now_ms = clock::now().mono_ms;
    loop {
        sleep_aligned(SAMPLE_INTERVAL).await;
        let before_ms = std::mem::replace(&mut now_ms, clock::now().mono_ms);
        // A replica that is being filled lacks its queues, and their history must not end.
        if cluster.is_stale() || !cluster.has_caught_up() {
            continue;
        }
        let elapsed_ms = now_ms.saturating_sub(before_ms);
        let forecasts = sample(&node, &cluster, &mut history, elapsed_ms);
        publish(&node, &forecasts);
        let has_warned = log.update(forecasts.first(), now_ms);
        // A node without a forecast writes nothing, except once to say so.
        let is_due = match saved_ms {
            Some(at_ms) => has_warned || now_ms.saturating_sub(at_ms) >= SAVE_INTERVAL_MS,
            None => !forecasts.is_empty(),
        };
        if let Some(path) = file.as_ref().filter(|_| is_due) {
            saved_ms = (!forecasts.is_empty()).then_some(now_ms);
            let (path, history) = (path.clone(), history.clone());
            let _stopping = blocking(move || save(&path, &history)).await;
        }
    }
}

/// Adds a sample to the history. Returns the forecasts, earliest first.
fn sample(
    node: &ServerContext,
    cluster: &Cluster,
    history: &mut History<QueueOwner>,
    elapsed_ms: u64,
) -> Vec<Forecast> {
    let mut largest: Vec<_> = (0..cluster.shards())
        .filter_map(|shard| cluster.read(ShardId(shard), |it| it.largest_queues(QUEUES_MAX)))
        .flatten()
        .collect();
    largest.sort_by_key(|(_, bytes)| Reverse(*bytes));
    let others = largest.into_iter().map(|(owner, _)| owner);
    // One session stands for all that share the backlog of a filter.
    let mut names = BTreeSet::new();
    let queues: Vec<_> = (history.queues().cloned().chain(others))
        .filter_map(|owner| {
            let space = node.queue_space(&owner).filter(|it| it.bytes > 0)?;
            let receiver = backlog_of(node, cluster, &owner).or_else(|| receiver(&owner))?;
            let is_new = names.insert((receiver.kind(), receiver.name().to_owned()));
            is_new.then_some((owner, space, receiver))
        })
        .collect();
    let sizes: Vec<_> = (queues.iter())
        .map(|(owner, space, _)| (owner.clone(), space.bytes))
        .collect();
    let shards = cluster.local_shards().iter();
    history.sample(elapsed_ms, shards.map(|it| it.stored_bytes()).sum(), &sizes);

    let mut found = Vec::new();
    for (owner, space, receiver) in queues {
        let limit = if space.shortage == Shortage::QueueBytes {
            Limit::Fixed(space.full_bytes)
        } else {
            Limit::Room(space.full_bytes)
        };
        let full_in_s = if space.bytes > space.full_bytes {
            Some(0)
        } else {
            (history.full_in_ms(&owner, limit)).map(|ms| ms.div_ceil(1000).max(1))
        };
        if let Some(full_in_s) = full_in_s {
            let forecast = Forecast {
                receiver,
                full_in_s,
            };
            found.push((forecast, space.bytes));
        }
    }
    found.sort_by_key(|(forecast, bytes)| (forecast.full_in_s, Reverse(*bytes)));
    let earliest = found.into_iter().take(FORECASTS_MAX);
    earliest.map(|(forecast, _)| forecast).collect()
}

/// The backlog that an offline session shares with others, if that is most of its queue.
fn backlog_of(node: &ServerContext, cluster: &Cluster, owner: &QueueOwner) -> Option<Receiver> {
    let QueueOwner::Session(client) = owner else {
        return None;
    };
    let shard = node.shard_of(client);
    // An idle shard has no entry that would advance its time.
    let replica = cluster.local_shards().get(usize::from(shard.0))?;
    let now_ms = replica.clock.measured_ms().unwrap_or(0);
    cluster.read(shard, |state| {
        let (filter, sessions, bytes) = state.shared_filter(client)?;
        let is_offline = state.stored_session(client)?.connection.is_none();
        let is_most = bytes > state.queue_bytes(owner) / 2;
        (is_offline && is_most && sessions > 1).then(|| Receiver::Backlog {
            filter: filter.to_string(),
            offline_s: state.offline_ms(client, now_ms) / 1000,
        })
    })?
}

/// `None` for an internal queue that no command can name.
fn receiver(owner: &QueueOwner) -> Option<Receiver> {
    let client = match owner {
        QueueOwner::Session(client) => client,
        QueueOwner::Backlog(_) => return None,
        QueueOwner::Group(group) => {
            return (!consumer::is_internal(&group.share))
                .then(|| Receiver::SharedSubscription(group.full().to_string()));
        }
    };
    if !consumer::is_internal(client) {
        return Some(Receiver::Session(client.to_string()));
    }
    let name = consumer::name_of(client)?;
    Some(match connector_of(name) {
        Some(connector) => Receiver::DeadLetters(connector.to_owned()),
        None => Receiver::Connector(name.to_owned()),
    })
}

fn publish(node: &ServerContext, forecasts: &[Forecast]) {
    let series = forecasts.iter().map(|forecast| {
        let receiver = &forecast.receiver;
        let labels = [
            receiver.kind().to_owned(),
            receiver.short_name().to_owned(),
            receiver.short_command(),
        ];
        (labels, forecast.full_in_s)
    });
    node.metrics.forecasts.set(series.collect());
    *node.queue_forecasts.write() = forecasts.to_vec();
}

/// The last warning in the log.
#[derive(Default)]
struct Log {
    last: Option<(Forecast, u64)>,
    /// When there was last a reason for a warning.
    seen_ms: u64,
}

impl Log {
    /// Logs the earliest forecast if that is due. Returns whether it was.
    fn update(&mut self, earliest: Option<&Forecast>, now_ms: u64) -> bool {
        let Some(forecast) = earliest.filter(|it| it.urgency() >= Urgency::Warning) else {
            if now_ms.saturating_sub(self.seen_ms) >= SETTLE_MS && self.last.take().is_some() {
                tracing::info!("no queue is expected to be full within seven days");
            }
            return false;
        };
        self.seen_ms = now_ms;
        let is_due = self.last.as_ref().is_none_or(|(last, at_ms)| {
            let is_same = last.receiver.name() == forecast.receiver.name();
            let interval_ms = if is_same { REPEAT_MS } else { SETTLE_MS };
            forecast.urgency() > last.urgency() || now_ms.saturating_sub(*at_ms) >= interval_ms
        });
        if is_due {
            let is_critical = forecast.urgency() >= Urgency::Critical;
            let prefix = if is_critical { "critical: " } else { "" };
            tracing::warn!("{prefix}{forecast}");
            self.last = Some((forecast.clone(), now_ms));
        }
        is_due
    }
}

/// The file is only informative, so no error stops the node.
fn load(path: &Path) -> Option<History<QueueOwner>> {
    let read = std::fs::read(path).and_then(|json| Ok(serde_json::from_slice(&json)?));
    let is_absent = read
        .as_ref()
        .is_err_and(|it| it.kind() == ErrorKind::NotFound);
    if let (Err(error), false) = (&read, is_absent) {
        let file = path.display();
        tracing::warn!(%file, %error, "cannot read the history of the queues; starting a new one");
    }
    read.ok()
}

fn save(path: &Path, history: &History<QueueOwner>) {
    let json = serde_json::to_vec(history).map_err(std::io::Error::from);
    if let Err(error) = json.and_then(|json| replace_file(path, &json)) {
        let file = path.display();
        tracing::warn!(%file, %error, "cannot save the history of the queues");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_survives_in_its_file_and_a_damaged_file_is_ignored() {
        let data = tempfile::tempdir().unwrap();
        let path = file_in(data.path());
        assert_eq!(load(&path), None);
        let mut history = History::default();
        history.sample(2_000, 9, &[(QueueOwner::Session("old".into()), 7)]);
        save(&path, &history);
        assert_eq!(
            std::fs::read_to_string(&path).unwrap(),
            r#"{"now_ms":2000,"stored":[[2000,9]],"queues":[[{"Session":"old"},[[2000,7]]]]}"#
        );
        assert_eq!(load(&path), Some(history));
        std::fs::write(&path, "{").unwrap();
        assert_eq!(load(&path), None);
    }

    #[test]
    fn connectors_and_their_dead_letters_have_the_names_of_the_commands() {
        let named = |name: &str| receiver(&QueueOwner::Session(consumer::client_id(name)));
        assert_eq!(named("kafka"), Some(Receiver::Connector("kafka".into())));
        assert_eq!(
            named(&crate::consumer::dead_letter_queue("kafka")),
            Some(Receiver::DeadLetters("kafka".into()))
        );
        let live = QueueOwner::Session(consumer::live_client_id(1));
        assert_eq!(receiver(&live), None);
    }

    #[test]
    fn a_warning_is_logged_when_it_becomes_more_urgent_and_then_hourly() {
        let mut log = Log::default();
        let steps = [
            (0, Some(700_000), false),
            (2, Some(600_000), true),
            (4, None, false),
            (6, Some(590_000), false),
            (8, Some(20_000), true),
            (10, Some(0), true),
            (12, Some(5), false),
            (3_609, Some(0), false),
            (3_610, Some(0), true),
            (3_700, None, false),
            (3_702, Some(600_000), true),
        ];
        for (second, full_in_s, is_logged) in steps {
            let forecast = full_in_s.map(|full_in_s| Forecast {
                receiver: Receiver::Session("old".into()),
                full_in_s,
            });
            let logged = log.update(forecast.as_ref(), second * 1000);
            assert_eq!(logged, is_logged, "at {second} s");
        }
    }
}
