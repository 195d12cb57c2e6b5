//! One connection of a sink, and the transaction that writes a batch.
//!
//! The transaction first locks the row with the queue's position. So of two nodes that both take themselves for the leader,
//! the second waits, and then skips what the first has written. The same skip follows a COMMIT whose answer was lost.

use std::collections::BTreeMap;
use std::iter;
use std::time::Duration;

use futures_util::future::try_join3;
use tokio_postgres::{Error, Statement};
use troupemq_server::consumer::Item;

use super::row::{self, Cell};
use super::settings::{DEAD_LETTERS, POSITIONS, SinkSettings};
use super::statements::Statements;
use super::table::{Row, Table, create_if_missing};
use super::value::{Column, Part};
use crate::postgresql::connection::{Connection, Connector, describe};

/// The server ends a transaction whose node is silent for this long, so that the next leader gets the lock.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How far the time of a message that can expire may differ between nodes.
const SKEW_MS: u64 = 60_000;

const ID: &str = "id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY";
const MESSAGE: &str = "received_at timestamptz NOT NULL, topic text NOT NULL, qos smallint NOT NULL, retain boolean NOT NULL, \
                       payload bytea NOT NULL";

/// What became of a message that has no row.
#[derive(Clone)]
pub(super) enum Refusal {
    DeadLetter,
    /// The dead letters did not take it either.
    Dropped(String),
}

pub(super) struct Database {
    connection: Connection,
    columns: Vec<Column>,
    table: Table,
    begin: String,
    lock_position: Statement,
    store_position: Statement,
    read_dropped: Statement,
    store_dropped: Statement,
}

fn columns(own: impl IntoIterator<Item = (&'static str, Part)>) -> Vec<Column> {
    let message = [
        ("received_at", Part::ReceivedAt),
        ("topic", Part::Topic),
        ("qos", Part::Qos),
        ("retain", Part::Retain),
        ("payload", Part::Payload),
        ("properties", Part::Properties),
    ];
    message.into_iter().chain(own).map(|(name, part)| Column { name: name.into(), value: vec![part] }).collect()
}

/// The last three are not parts of the message, and are filled in later.
fn dead_letter_columns() -> Vec<Column> {
    columns(["sink", "delivery_id", "error"].map(|name| (name, Part::Text(String::new()))))
}

impl Database {
    /// Connects, creates the missing tables, and checks that the sink may write.
    pub(super) async fn open(connector: &Connector, settings: &SinkSettings) -> Result<Self, Error> {
        let connection = connector.connect().await?;
        let positions = "queue text PRIMARY KEY, last_position bigint NOT NULL, newest_ms bigint NOT NULL, dropped bigint[]";
        create_if_missing(&connection, POSITIONS, positions).await?;
        let columns = if settings.columns.is_empty() {
            create_if_missing(&connection, &settings.table, &format!("{ID}, {MESSAGE}, payload_json jsonb, properties jsonb"))
                .await?;
            columns([("payload_json", Part::PayloadIfJson)])
        } else {
            settings.columns.clone()
        };
        let lock_position = format!(
            "INSERT INTO {POSITIONS} AS stored (queue, last_position, newest_ms) VALUES ($1, 0, 0) \
             ON CONFLICT (queue) DO UPDATE SET last_position = stored.last_position RETURNING last_position, newest_ms"
        );
        let store_position = format!("UPDATE {POSITIONS} SET last_position = $2, newest_ms = $3 WHERE queue = $1");
        let read_dropped = format!("SELECT it FROM {POSITIONS}, unnest(dropped) AS it WHERE queue = $1 AND it BETWEEN $2 AND $3");
        // Only the messages of this batch and of one batch before it can be unacknowledged in the queue.
        let store_dropped = format!(
            "UPDATE {POSITIONS} SET dropped = $3::bigint[] || \
             ARRAY(SELECT it FROM unnest(dropped) AS it WHERE it < $2 ORDER BY it DESC LIMIT {}) WHERE queue = $1",
            settings.batch_messages_max
        );
        // A commit that is not flushed could lose an acknowledged message, and a deferred constraint would fail the whole batch.
        let begin = format!(
            "BEGIN ISOLATION LEVEL READ COMMITTED; SET CONSTRAINTS ALL IMMEDIATE; \
             SET LOCAL statement_timeout = {}; SET LOCAL idle_in_transaction_session_timeout = {}; \
             SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'",
            settings.timeout.as_millis(),
            SILENCE_MAX.as_millis()
        );
        let database = Self {
            table: Table::prepare(&connection, &settings.table, &columns).await?,
            lock_position: connection.prepare(&lock_position).await?,
            store_position: connection.prepare(&store_position).await?,
            read_dropped: connection.prepare(&read_dropped).await?,
            store_dropped: connection.prepare(&store_dropped).await?,
            begin,
            columns,
            connection,
        };
        // The server checks rights when a statement runs, not when it is prepared.
        database.connection.batch_execute("BEGIN").await?;
        database.table.insert(&database.connection, iter::once(Vec::new())).await?;
        database.connection.batch_execute("COMMIT; BEGIN").await?;
        drop(database.store_dead_letters(&settings.name, &[], &[]).await?);
        database.connection.batch_execute("COMMIT").await?;
        Ok(database)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    pub(super) async fn check(&self) -> Result<(), Error> {
        self.connection.check_connection().await
    }

    /// Writes the messages that the database does not have yet. `refusals` gets those without a row, by position, before the
    /// commit. After an error the connection must be dropped.
    pub(super) async fn write(
        &mut self,
        settings: &SinkSettings,
        batch: &[Item],
        refusals: &mut BTreeMap<u64, Refusal>,
    ) -> Result<(), Error> {
        let (Some(first), Some(last)) = (batch.first(), batch.last()) else { return Ok(()) };
        let queue = &*first.id.queue;
        // The library sends the requests in this order, without waiting for the answers.
        let ((), stored, is_current) = try_join3(
            self.connection.batch_execute(&self.begin),
            self.connection.query_one(&self.lock_position, &[&queue]),
            self.table.is_current(&self.connection),
        )
        .await?;
        if !is_current {
            self.table = Table::prepare(&self.connection, &settings.table, &self.columns).await?;
        }
        let (position, newest_ms) = (stored.try_get::<_, i64>(0)?.cast_unsigned(), stored.try_get::<_, i64>(1)?.cast_unsigned());
        let (old, new) = batch.split_at(written(batch, position, newest_ms));
        self.recall_dropped(old, refusals).await?;
        let Some(first_new) = new.first() else {
            // The row was updated, so this commit flushes the earlier one.
            return self.connection.batch_execute("COMMIT").await;
        };
        refusals.split_off(&first_new.id.position);
        let mut refused = self.insert(new).await?;
        if !refused.is_empty() {
            refused.sort_unstable();
            let dropped = self.store_dead_letters(&settings.name, new, &refused).await?;
            for (index, error) in refused {
                let dropped =
                    dropped.get(&index).map(|cause| Refusal::Dropped(format!("{error}; {DEAD_LETTERS} cannot take it: {cause}")));
                refusals.extend(new.get(index).map(|item| (item.id.position, dropped.unwrap_or(Refusal::DeadLetter))));
            }
        }
        let dropped = refusals.range(first_new.id.position..).filter(|(_, refusal)| matches!(refusal, Refusal::Dropped(_)));
        let dropped: Vec<i64> = dropped.map(|(position, _)| position.cast_signed()).collect();
        // Positions that are used again must not inherit a drop.
        if !dropped.is_empty() || first_new.id.position <= position {
            self.connection.execute(&self.store_dropped, &[&queue, &first_new.id.position.cast_signed(), &dropped]).await?;
        }
        let newest_ms = new.iter().map(|item| item.message.received_at_ms).fold(newest_ms, u64::max);
        self.connection
            .execute(&self.store_position, &[&queue, &last.id.position.cast_signed(), &newest_ms.cast_signed()])
            .await?;
        self.connection.batch_execute("COMMIT").await
    }

    /// Adds the written messages that have neither a row nor a dead letter. The node that wrote them may have stopped before
    /// it reported them.
    async fn recall_dropped(&self, written: &[Item], refusals: &mut BTreeMap<u64, Refusal>) -> Result<(), Error> {
        let (Some(first), Some(last)) = (written.first(), written.last()) else { return Ok(()) };
        let (queue, from, through) = (&*first.id.queue, first.id.position.cast_signed(), last.id.position.cast_signed());
        for row in self.connection.query(&self.read_dropped, &[&queue, &from, &through]).await? {
            let refusal = || Refusal::Dropped(format!("the row was refused, and {DEAD_LETTERS} could not take it"));
            refusals.entry(row.try_get::<_, i64>(0)?.cast_unsigned()).or_insert_with(refusal);
        }
        Ok(())
    }

    /// Returns the index and the error of each message that has no row.
    async fn insert(&self, batch: &[Item]) -> Result<Vec<(usize, String)>, Error> {
        let (mut statements, mut refused) = (Statements::new(&self.columns, &self.table.kinds, batch), Vec::new());
        while statements.start_round() {
            refused.append(&mut self.table.insert(&self.connection, &mut statements).await?);
        }
        refused.append(&mut statements.invalid);
        Ok(refused)
    }

    /// Returns the messages that the table does not take. A missing right does not fail the transaction, because it must not stop
    /// the good rows.
    async fn store_dead_letters(
        &self,
        sink: &str,
        batch: &[Item],
        refused: &[(usize, String)],
    ) -> Result<BTreeMap<usize, String>, Error> {
        self.connection.batch_execute("SAVEPOINT dead_letters").await?;
        match self.insert_dead_letters(sink, batch, refused).await {
            // Syntax error or access rule violation, and invalid schema name.
            Err(error) if error.code().is_some_and(|state| ["42", "3F"].iter().any(|class| state.code().starts_with(class))) => {
                self.connection.batch_execute("ROLLBACK TO dead_letters").await?;
                let error = describe(&error);
                if refused.is_empty() {
                    tracing::warn!(
                        sink,
                        error,
                        "{DEAD_LETTERS} is unusable, so refused rows will be dropped and reported on $dropped"
                    );
                }
                Ok(refused.iter().map(|(index, _)| (*index, error.clone())).collect())
            }
            result => result,
        }
    }

    async fn insert_dead_letters(
        &self,
        sink: &str,
        batch: &[Item],
        refused: &[(usize, String)],
    ) -> Result<BTreeMap<usize, String>, Error> {
        let (columns, mut dropped, mut rows) = (dead_letter_columns(), BTreeMap::new(), Vec::new());
        let definition =
            format!("{ID}, sink text NOT NULL, error text NOT NULL, {MESSAGE}, properties jsonb, delivery_id text NOT NULL");
        create_if_missing(&self.connection, DEAD_LETTERS, &definition).await?;
        let table = Table::prepare(&self.connection, DEAD_LETTERS, &columns).await?;
        for (index, error, item) in refused.iter().filter_map(|(index, error)| Some((*index, error, batch.get(*index)?))) {
            match row::cells(&columns, &table.kinds, &item.message) {
                Ok(mut cells) => {
                    let own = [sink.into(), item.id.to_string().into(), error.as_str().into()].map(Cell::Text);
                    cells.truncate(cells.len() - own.len());
                    cells.extend(own);
                    rows.push(Row { index, cells });
                }
                Err(problem) => _ = dropped.insert(index, problem),
            }
        }
        dropped.extend(table.insert(&self.connection, iter::once(rows)).await?);
        Ok(dropped)
    }
}

/// How many messages from the start of a batch were written before.
///
/// A broker whose data directory was replaced with an older copy uses positions again. Its messages are newer than any that the
/// database has, and must not be skipped.
fn written(batch: &[Item], position: u64, newest_ms: u64) -> usize {
    let is_written = |item: &&Item| {
        let skew_ms = if item.message.message_expiry_interval.is_some() { SKEW_MS } else { 0 };
        item.id.position <= position && item.message.received_at_ms <= newest_ms.saturating_add(skew_ms)
    };
    batch.iter().take_while(is_written).count()
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::{Message, Origin, QoS};
    use troupemq_server::consumer::{DeliveryId, new_message};

    use super::*;

    #[test]
    fn a_message_is_skipped_only_if_its_position_and_its_time_are_not_new() {
        let item = |(position, received_at_ms)| Item {
            id: DeliveryId { queue: "q".into(), position },
            message: Message { received_at_ms, ..new_message("t", "".into(), QoS::AtLeastOnce, Origin::Broker) }.into(),
        };
        let batch = [(5, 100), (7, 90), (8, 110)].map(item);
        let skipped =
            [(0, 0), (5, 100), (7, 100), (50, 110), (50, 100), (50, 99)].map(|(position, ms)| written(&batch, position, ms));
        assert_eq!(skipped, [0, 1, 2, 3, 2, 0]);
    }
}
