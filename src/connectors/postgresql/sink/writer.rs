//! Starts the sinks, and connects each durable consumer to its database.

use std::sync::{Arc, OnceLock};

use tokio::time::timeout;
use troupemq_cluster::Cluster;
use troupemq_core::replica::consumer;
use troupemq_core::signal::DropReason;
use troupemq_server::consumer::{
    Cause, ConsumerSpec, DeliveryId, Failure, Item, LeftOut, Reporter, Sink, Skipped, Verdict,
    Written,
};
use troupemq_server::service::{ServiceContext, StartError};

use super::database::{Database, History, RowRefusal, Unclear};
use super::probes;
use super::replay::Replay;
use super::settings::{PostgresSettings, SinkSettings};
use crate::local_queue;
use crate::postgresql::connection::Connector;
use crate::postgresql::error::{Fault, TIMED_OUT};

const KIND: &str = "postgresql";
const LOST: &str =
    "PostgreSQL has lost committed rows, as in a failover to an asynchronous standby or a restore";

/// Starts the sinks on this node.
pub fn start(context: &ServiceContext, settings: &PostgresSettings) -> Result<(), StartError> {
    let Some(server) = &settings.server else {
        return Ok(());
    };
    let Some(cluster) = context.node().cluster() else {
        return Ok(());
    };
    let connector = Arc::new(Connector::new(server)?);
    for sink in &settings.sinks {
        let mut spec = ConsumerSpec::new(format!("{KIND}-{}", sink.name), KIND, &sink.filters);
        sink.queue.apply_to(&mut spec);
        spec.batch_messages_max = sink.batch_messages_max;
        spec.linger = sink.linger;
        let shared = Arc::new(Shared {
            name: spec.name.clone(),
            cluster: cluster.clone(),
            connector: Arc::clone(&connector),
            settings: Arc::clone(sink),
            reporter: OnceLock::new(),
        });
        let of_writers = Arc::clone(&shared);
        let consumer = context.consume(spec, move || Writer {
            shared: Arc::clone(&of_writers),
            database: None,
            history: History::default(),
            passed_probe: 0,
            skipped: Vec::new(),
            discarded: 0,
            cause: None,
        })?;
        let reporter = shared.reporter.get_or_init(|| consumer.reporter().clone());
        reporter.set_destination(format!("{}, table {}", server.destination(), sink.table));
        reporter.set_dead_letters(Arc::new(Replay {
            connector: Arc::clone(&connector),
            settings: Arc::clone(sink),
        }));
    }
    Ok(())
}

/// What all writers of one sink on this node share.
struct Shared {
    /// The connector's name.
    name: String,
    cluster: Cluster,
    connector: Arc<Connector>,
    settings: Arc<SinkSettings>,
    reporter: OnceLock<Reporter>,
}

/// It finishes only the start of a batch or all of it, so the rows keep the order of the queue.
struct Writer {
    shared: Arc<Shared>,
    /// `None` during a call, so that one that is abandoned closes its connection.
    database: Option<Database>,
    history: History,
    /// The position of the last probe that passed.
    passed_probe: u64,
    skipped: Vec<Skipped>,
    /// The rows of the last write that a trigger has discarded.
    discarded: u64,
    cause: Option<Cause>,
}

impl Writer {
    /// Without a batch, it only checks the database.
    async fn run(&mut self, batch: &[Item]) -> Result<Unclear, Failure> {
        let result = timeout(self.shared.settings.timeout, Box::pin(self.try_run(batch)))
            .await
            .unwrap_or(Err(TIMED_OUT));
        self.cause = (result.as_ref().is_err_and(Fault::is_timeout) && !batch.is_empty())
            .then_some(Cause::Slow);
        if let Some(reporter) = self.shared.reporter.get().filter(|_| self.history.lost > 0) {
            reporter.left_out(LeftOut::Lost, std::mem::take(&mut self.history.lost), LOST);
        }
        result.map_err(|fault| Failure::new(fault.to_string()))
    }

    async fn try_run(&mut self, batch: &[Item]) -> Result<Unclear, Fault> {
        let Shared {
            name,
            cluster,
            connector,
            settings,
            ..
        } = &*self.shared;
        let skew_ms = local_queue::skew_ms(cluster, local_queue::shard(cluster, name));
        let mut database = match self
            .database
            .take()
            .filter(|database| !database.is_closed())
        {
            Some(database) => database,
            None => Database::open(connector, settings).await?,
        };
        if batch.is_empty() {
            database.check(&mut self.history).await?;
        }
        let mut unclear = database
            .write(settings, batch, skew_ms, 0, &mut self.history)
            .await?;
        // The message is written again after the probe, because the table may have been repaired in
        // between.
        if let (Some((0, _)), Some(first)) = (&unclear, batch.first())
            && let Some(passed) = self.probe_after(&database, &first.id).await?
        {
            self.passed_probe = passed;
            unclear = database
                .write(settings, batch, skew_ms, passed, &mut self.history)
                .await?;
        }
        self.database = Some(database);
        Ok(unclear)
    }

    /// Returns the position of a later message whose row the table would take. It may lie beyond
    /// the batch.
    async fn probe_after(
        &self,
        database: &Database,
        refused: &DeliveryId,
    ) -> Result<Option<u64>, Fault> {
        let Shared { name, cluster, .. } = &*self.shared;
        let client = consumer::client_id(name);
        let end = cluster.read(local_queue::shard(cluster, name), |state| {
            Some(state.stored_session(&client)?.queue_head.next_seq)
        });
        for position in probes::positions(
            refused.position + 1..end.flatten().unwrap_or(0),
            self.passed_probe,
        ) {
            let Ok(Some((entries, _))) = local_queue::read(cluster, name, position - 1, 1).await
            else {
                continue;
            };
            let Some((position, message)) = entries
                .into_iter()
                .find_map(|entry| Some((entry.seq, entry.message?)))
            else {
                continue;
            };
            if database
                .probe(&Item {
                    id: DeliveryId {
                        position,
                        ..refused.clone()
                    },
                    message,
                })
                .await?
            {
                return Ok(Some(position));
            }
        }
        Ok(None)
    }
}

impl Sink for Writer {
    async fn write(&mut self, batch: &[Item]) -> Written {
        let batch = match self.run(batch).await {
            Ok(None) => batch,
            Ok(Some((0, error))) => {
                let topic = &batch[0].message.topic;
                let text = format!(
                    "PostgreSQL refuses a row, and has accepted no later one: {error} (topic {topic:?})"
                );
                return Written::failed(Failure::new(text));
            }
            Ok(Some((finished, _))) => &batch[..finished],
            Err(failure) => return Written::failed(failure),
        };
        let mut written = Written::all_done(batch);
        for ((index, item), verdict) in batch.iter().enumerate().zip(&mut written.verdicts) {
            match self.history.refusals.remove(&item.id.position) {
                None => {}
                Some(RowRefusal::DeadLetter) => self.skipped.push((
                    index,
                    LeftOut::DeadLetter,
                    "the row was refused; troupemq_dead_letters has the cause",
                )),
                Some(RowRefusal::Dropped(detail)) => {
                    *verdict = Verdict::Rejected {
                        reason: DropReason::InternalError,
                        detail,
                    }
                }
            }
        }
        self.history
            .refusals
            .retain(|position, _| batch.last().is_none_or(|last| *position > last.id.position));
        self.discarded = std::mem::take(&mut self.history.discarded)
            .into_values()
            .sum();
        if let Some(reporter) = self.shared.reporter.get().filter(|_| self.discarded > 0) {
            reporter.left_out(
                LeftOut::Excluded,
                self.discarded,
                "a trigger or a rule kept rows out of the table",
            );
        }
        written
    }

    async fn check(&mut self) -> Option<Result<(), Failure>> {
        Some(self.run(&[]).await.map(drop))
    }

    fn take_skipped(&mut self) -> Vec<Skipped> {
        std::mem::take(&mut self.skipped)
    }

    fn take_left_out(&mut self) -> u64 {
        std::mem::take(&mut self.discarded)
    }

    async fn has_dead_letters(&mut self) -> Option<bool> {
        let database = self.database.take()?;
        let settings = &self.shared.settings;
        let answer = timeout(
            settings.timeout,
            Box::pin(database.has_dead_letters(&settings.name)),
        )
        .await
        .ok()?;
        self.database = Some(database);
        answer.ok()
    }

    fn take_cause(&mut self) -> Option<Cause> {
        self.cause.take()
    }
}
