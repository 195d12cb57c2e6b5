//! Starts the sinks, and connects each durable consumer to its database.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::timeout;
use tokio_postgres::Error;
use tokio_postgres::error::SqlState;
use troupemq_core::signal::DropReason;
use troupemq_server::consumer::{Cause, ConsumerSpec, Failure, Item, LeftOut, Sink, Skipped, Verdict, Written};
use troupemq_server::service::{ServiceContext, StartError};

use super::database::{Database, Refusal};
use super::settings::{PostgresSettings, SinkSettings};
use crate::postgresql::connection::{Connector, describe};

const KIND: &str = "postgresql";
const TIMED_OUT: &str = "PostgreSQL did not answer within <timeout-ms>";

/// Starts the sinks on this node.
pub fn start(context: &ServiceContext, settings: &PostgresSettings) -> Result<(), StartError> {
    let Some(server) = &settings.server else { return Ok(()) };
    let connector = Arc::new(Connector::new(server)?);
    for sink in &settings.sinks {
        let mut spec = ConsumerSpec::new(format!("{KIND}-{}", sink.name), KIND, &sink.filters);
        sink.queue.apply_to(&mut spec);
        (spec.batch_messages_max, spec.linger) = (sink.batch_messages_max, sink.linger);
        let (connector, settings) = (Arc::clone(&connector), Arc::clone(sink));
        context.consume(spec, move || Writer {
            connector: Arc::clone(&connector),
            settings: Arc::clone(&settings),
            database: None,
            refusals: BTreeMap::new(),
            skipped: Vec::new(),
            cause: None,
        })?;
    }
    Ok(())
}

/// It never leaves a message for later while it finishes others, so the rows keep the order of the queue.
struct Writer {
    connector: Arc<Connector>,
    settings: Arc<SinkSettings>,
    /// `None` during a call, so that one that is abandoned closes its connection.
    database: Option<Database>,
    /// By position. They outlive a failed write, whose commit may have succeeded.
    refusals: BTreeMap<u64, Refusal>,
    skipped: Vec<Skipped>,
    cause: Option<Cause>,
}

impl Writer {
    /// Without a batch, it only checks the connection.
    async fn run(&mut self, batch: &[Item]) -> Result<(), Failure> {
        let result = timeout(self.settings.timeout, Box::pin(self.try_run(batch))).await;
        let is_slow =
            result.as_ref().map_or(true, |it| it.as_ref().is_err_and(|error| error.code() == Some(&SqlState::QUERY_CANCELED)));
        self.cause = (is_slow && !batch.is_empty()).then_some(Cause::Slow);
        result.map_err(|_| Failure::new(TIMED_OUT))?.map_err(|error| Failure::new(describe(&error)))
    }

    async fn try_run(&mut self, batch: &[Item]) -> Result<(), Error> {
        let mut database = match self.database.take().filter(|database| !database.is_closed()) {
            Some(database) => database,
            None => Database::open(&self.connector, &self.settings).await?,
        };
        if batch.is_empty() {
            database.check().await?;
        }
        database.write(&self.settings, batch, &mut self.refusals).await?;
        self.database = Some(database);
        Ok(())
    }
}

impl Sink for Writer {
    async fn write(&mut self, batch: &[Item]) -> Written {
        if let Err(failure) = self.run(batch).await {
            return Written::failed(failure);
        }
        let mut written = Written::all_done(batch);
        for ((index, item), verdict) in batch.iter().enumerate().zip(&mut written.verdicts) {
            match self.refusals.remove(&item.id.position) {
                None => {}
                Some(Refusal::DeadLetter) => {
                    self.skipped.push((index, LeftOut::DeadLetter, "the row was refused; troupemq_dead_letters has the cause"))
                }
                Some(Refusal::Dropped(detail)) => *verdict = Verdict::Rejected { reason: DropReason::InternalError, detail },
            }
        }
        self.refusals.retain(|position, _| batch.last().is_none_or(|last| *position > last.id.position));
        written
    }

    async fn check(&mut self) -> Option<Result<(), Failure>> {
        Some(self.run(&[]).await)
    }

    fn take_skipped(&mut self) -> Vec<Skipped> {
        std::mem::take(&mut self.skipped)
    }

    fn take_cause(&mut self) -> Option<Cause> {
        self.cause.take()
    }
}
