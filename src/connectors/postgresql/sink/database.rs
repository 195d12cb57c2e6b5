//! One connection of a sink, and the transaction that writes a batch.
//!
//! The transaction first locks the row with the queue's position. So of two nodes that both take
//! themselves for the leader, the second waits, and then skips what the first has written. The same
//! skip follows a COMMIT whose answer was lost.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use std::{iter, slice};

use futures_util::future::try_join3;
use tokio_postgres::{Client, Error, Statement};
use troupemq_server::consumer::Item;

use super::committed::Committed;
use super::letter;
use super::row::{self, Cell};
use super::settings::{DEAD_LETTERS, POSITIONS, SinkSettings};
use super::statements::Statements;
use super::table::{Blame, InsertOutcome, Row, Table, create_if_missing};
use super::value::{Column, Part};
use crate::local_queue::stored_at_ms;
use crate::postgresql::connection::{Connection, Connector};
use crate::postgresql::error::{Fault, describe};

/// The server ends a transaction whose node is silent for this long, so that the next leader gets
/// the lock.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The suffix of a queue's second row of positions. It has the newest shard time of the messages
/// that can expire, whose local time differs between nodes.
const EXPIRING: &str = "/expiring";

const ID: &str = "id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY";
const MESSAGE: &str = "received_at timestamptz NOT NULL, topic text NOT NULL, qos smallint NOT NULL, retain boolean NOT NULL, \
                       payload bytea NOT NULL";

/// What became of a message that has no row.
#[derive(Clone)]
pub(super) enum RowRefusal {
    DeadLetter,
    /// The dead letters did not take it either.
    Dropped(String),
}

/// What a sink knows of its writes. It outlives a connection.
#[derive(Default)]
pub(super) struct History {
    /// The messages without a row, by position. They are added before the commit, whose answer may
    /// be lost.
    pub refusals: BTreeMap<u64, RowRefusal>,
    /// The committed messages that the database no longer has, and that are not reported yet.
    pub lost: u64,
    /// How many rows a trigger has discarded, by the last position of their transaction. They are
    /// added before the commit too.
    pub discarded: BTreeMap<u64, u64>,
    /// A row was refused, and none was stored in that transaction or since.
    is_refusing: bool,
    committed: Committed,
    /// `None` until the first write.
    queue: Option<Arc<str>>,
}

/// The index and the error of the message at which a write has stopped, because the table may
/// refuse every row.
pub(super) type Unclear = Option<(usize, String)>;

/// How far the database has got with a queue.
#[derive(Clone, Copy)]
struct Stored {
    position: u64,
    newest_ms: u64,
    /// In shard time.
    newest_expiring_ms: u64,
}

pub(super) struct Database {
    connection: Connection,
    columns: Vec<Column>,
    table: Table,
    begin: String,
    lock_position: Statement,
    store_position: Statement,
    read_position: Statement,
    store_expiring: Statement,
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
    ];
    message
        .into_iter()
        .chain(own)
        .map(|(name, part)| Column {
            name: name.into(),
            value: vec![part],
        })
        .collect()
}

/// The last four are filled in later.
fn dead_letter_columns() -> Vec<Column> {
    columns(
        ["properties", "sink", "delivery_id", "error"]
            .map(|name| (name, Part::Text("null".into()))),
    )
}

impl Database {
    /// Connects, creates the missing tables, and checks that the sink may write.
    pub(super) async fn open(
        connector: &Connector,
        settings: &SinkSettings,
    ) -> Result<Self, Fault> {
        let connection = connector.connect(settings.timeout).await?;
        let positions = "queue text PRIMARY KEY, last_position bigint NOT NULL, newest_ms bigint NOT NULL, dropped bigint[]";
        create_if_missing(&connection, POSITIONS, positions).await?;
        let columns = if settings.columns.is_empty() {
            create_if_missing(
                &connection,
                &settings.table,
                &format!("{ID}, {MESSAGE}, payload_json jsonb, properties jsonb"),
            )
            .await?;
            columns([
                ("properties", Part::Properties),
                ("payload_json", Part::PayloadIfJson),
            ])
        } else {
            settings.columns.clone()
        };
        let lock_position = format!(
            "INSERT INTO {POSITIONS} AS stored (queue, last_position, newest_ms) VALUES ($1, 0, 0) \
             ON CONFLICT (queue) DO UPDATE SET last_position = stored.last_position RETURNING last_position, newest_ms"
        );
        let store_position =
            format!("UPDATE {POSITIONS} SET last_position = $2, newest_ms = $3 WHERE queue = $1");
        let read_position =
            format!("SELECT last_position, newest_ms FROM {POSITIONS} WHERE queue = $1");
        let store_expiring = format!(
            "INSERT INTO {POSITIONS} AS stored (queue, last_position, newest_ms) VALUES ($1, 0, $2) \
             ON CONFLICT (queue) DO UPDATE SET newest_ms = greatest(stored.newest_ms, excluded.newest_ms)"
        );
        // `dropped` has the positions without a row. Those with a dead letter are negative, so that
        // older releases ignore them.
        let read_dropped = format!(
            "SELECT it FROM {POSITIONS}, unnest(dropped) AS it WHERE queue = $1 AND abs(it) BETWEEN $2 AND $3"
        );
        // Only the messages of this batch and of one batch before it can be unacknowledged in the
        // queue.
        let store_dropped = format!(
            "UPDATE {POSITIONS} SET dropped = $3::bigint[] || ARRAY(SELECT it FROM unnest(dropped) AS it \
             WHERE abs(it) < $2 AND (it > 0 OR -it >= $2 - {0}) ORDER BY abs(it) DESC LIMIT {0}) WHERE queue = $1",
            settings.batch_messages_max
        );
        // A commit that is not flushed could lose an acknowledged message, and a deferred
        // constraint would fail the whole batch.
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
            read_position: connection.prepare(&read_position).await?,
            store_expiring: connection.prepare(&store_expiring).await?,
            read_dropped: connection.prepare(&read_dropped).await?,
            store_dropped: connection.prepare(&store_dropped).await?,
            begin,
            columns,
            connection,
        };
        // The server checks rights when a statement runs, not when it is prepared.
        database.connection.batch_execute("BEGIN").await?;
        database
            .table
            .insert(&database.connection, iter::once(Vec::new()), Blame::ALL)
            .await?;
        database.connection.batch_execute("COMMIT; BEGIN").await?;
        drop(
            database
                .store_dead_letters(&settings.name, &[], &[])
                .await?,
        );
        database.connection.batch_execute("COMMIT").await?;
        Ok(database)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.connection.is_closed()
    }

    /// Checks the connection, and looks for lost rows.
    pub(super) async fn check(&self, history: &mut History) -> Result<(), Error> {
        let Some(queue) = &history.queue else {
            return self.connection.check_connection().await;
        };
        let position = self.read_position(queue, "last_position").await?;
        history.lost += history.committed.take_lost(position);
        Ok(())
    }

    /// Returns 0 if there is no such row.
    async fn read_position(&self, queue: &str, column: &str) -> Result<u64, Error> {
        let row = self
            .connection
            .query_opt(&self.read_position, &[&queue])
            .await?;
        row.map_or(Ok(0), |row| row.try_get(column).map(i64::cast_unsigned))
    }

    /// Begins a transaction.
    pub(super) async fn begin(&self) -> Result<&Client, Error> {
        self.connection.batch_execute(&self.begin).await?;
        Ok(&self.connection)
    }

    pub(super) async fn has_dead_letters(&self, sink: &str) -> Result<bool, Error> {
        let query = format!("SELECT EXISTS (SELECT FROM {DEAD_LETTERS} WHERE sink = $1)");
        self.connection
            .query_one(&query, &[&sink])
            .await?
            .try_get(0)
    }

    /// Whether the message's row would be stored. A row that a trigger discards does not show that
    /// the table works.
    pub(super) async fn probe(&self, item: &Item) -> Result<bool, Error> {
        let client = self.begin().await?;
        let refused = self.insert(slice::from_ref(item), Blame::ALL).await?;
        client.batch_execute("ROLLBACK").await?;
        Ok(refused.stored > 0)
    }

    /// Writes the messages that the database does not have yet. A refused message before the
    /// position `passed` is at fault, whatever the error. After an error the connection must be
    /// dropped.
    pub(super) async fn write(
        &mut self,
        settings: &SinkSettings,
        batch: &[Item],
        skew_ms: i64,
        passed: u64,
        history: &mut History,
    ) -> Result<Unclear, Error> {
        let Some(first) = batch.first() else {
            return Ok(None);
        };
        let stored = self.lock(settings, first).await?;
        history.lost += history.committed.take_lost(stored.position);
        let missing = first
            .id
            .position
            .saturating_sub(stored.position.saturating_add(1));
        if history.queue.replace(Arc::clone(&first.id.queue)).is_none() && missing > 0 {
            tracing::warn!(
                sink = settings.name,
                messages = missing,
                "PostgreSQL lacks messages that have left the queue; unless they expired or were discarded, it has lost their rows"
            );
        }
        let (old, new) = batch.split_at(written(batch, stored, skew_ms));
        self.recall_refusals(old, &mut history.refusals).await?;
        // One invalid message must not leave a quiet sink failing until the next arrives. A second
        // refusal needs a probe.
        let violations = new.len() == 1 && !history.is_refusing;
        let blame = Blame {
            below: new.partition_point(|item| item.id.position < passed),
            violations,
        };
        let InsertOutcome {
            at_fault,
            unclear,
            stored: rows,
        } = self.insert(new, blame).await?;
        let is_refusing =
            rows == 0 && (history.is_refusing || unclear.is_some() || !at_fault.is_empty());
        let new = unclear.as_ref().map_or(new, |(index, _)| &new[..*index]);
        history
            .discarded
            .retain(|position, _| old.last().is_some_and(|last| *position <= last.id.position));
        let discarded = ((new.len() - at_fault.len()) as u64).saturating_sub(rows);
        history
            .discarded
            .extend(new.last().map(|last| (last.id.position, discarded)));
        self.store_refusals(&settings.name, new, at_fault, stored, &mut history.refusals)
            .await?;
        self.store_position(new, stored, skew_ms).await?;
        // The position's row was updated even if no message is new, so this commit flushes an
        // earlier one.
        self.connection.batch_execute("COMMIT").await?;
        history.is_refusing = is_refusing;
        old.iter()
            .chain(new)
            .for_each(|item| history.committed.add(item.id.position));
        Ok(unclear.map(|(index, error)| (old.len() + index, error)))
    }

    /// Begins the transaction of a batch, and locks the queue's position and the table.
    async fn lock(&mut self, settings: &SinkSettings, first: &Item) -> Result<Stored, Error> {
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
        let position = stored.try_get::<_, i64>(0)?.cast_unsigned();
        let is_repeated = first.id.position <= position;
        let newest_expiring_ms = if is_repeated {
            self.read_position(&format!("{queue}{EXPIRING}"), "newest_ms")
                .await?
        } else {
            0
        };
        Ok(Stored {
            position,
            newest_ms: stored.try_get::<_, i64>(1)?.cast_unsigned(),
            newest_expiring_ms,
        })
    }

    async fn store_position(
        &self,
        new: &[Item],
        stored: Stored,
        skew_ms: i64,
    ) -> Result<(), Error> {
        let Some(last) = new.last() else {
            return Ok(());
        };
        let queue = &*last.id.queue;
        let newest_expiring_ms = new
            .iter()
            .filter_map(|item| shard_time_if_expiring(item, skew_ms))
            .max();
        if let Some(ms) = newest_expiring_ms {
            self.connection
                .execute(
                    &self.store_expiring,
                    &[&format!("{queue}{EXPIRING}"), &ms.cast_signed()],
                )
                .await?;
        }
        let newest_ms = new
            .iter()
            .map(|item| item.message.received_at_ms)
            .fold(stored.newest_ms, u64::max);
        self.connection
            .execute(
                &self.store_position,
                &[
                    &queue,
                    &last.id.position.cast_signed(),
                    &newest_ms.cast_signed(),
                ],
            )
            .await?;
        Ok(())
    }

    /// Stores the dead letters of the new messages that were refused, and their positions.
    async fn store_refusals(
        &self,
        sink: &str,
        new: &[Item],
        refused: Vec<(usize, String)>,
        stored: Stored,
        refusals: &mut BTreeMap<u64, RowRefusal>,
    ) -> Result<(), Error> {
        let Some(Item { id: first, .. }) = new.first() else {
            return Ok(());
        };
        refusals.split_off(&first.position);
        let dropped = if refused.is_empty() {
            BTreeMap::new()
        } else {
            self.store_dead_letters(sink, new, &refused).await?
        };
        let mut positions = Vec::new();
        for (index, error) in refused {
            let position = new[index].id.position;
            let detail = dropped
                .get(&index)
                .map(|cause| format!("{error}; {DEAD_LETTERS} cannot take it: {cause}"));
            positions.push(if detail.is_some() {
                position.cast_signed()
            } else {
                -position.cast_signed()
            });
            refusals.insert(
                position,
                detail.map_or(RowRefusal::DeadLetter, RowRefusal::Dropped),
            );
        }
        // Positions that are used again must not inherit a refusal.
        if !positions.is_empty() || first.position <= stored.position {
            self.connection
                .execute(
                    &self.store_dropped,
                    &[&&*first.queue, &first.position.cast_signed(), &positions],
                )
                .await?;
        }
        Ok(())
    }

    /// Adds the written messages that have no row. The node that wrote them may have stopped before
    /// it reported them.
    async fn recall_refusals(
        &self,
        written: &[Item],
        refusals: &mut BTreeMap<u64, RowRefusal>,
    ) -> Result<(), Error> {
        let (Some(first), Some(last)) = (written.first(), written.last()) else {
            return Ok(());
        };
        let queue = &*first.id.queue;
        let from = first.id.position.cast_signed();
        let through = last.id.position.cast_signed();
        for row in self
            .connection
            .query(&self.read_dropped, &[&queue, &from, &through])
            .await?
        {
            let position: i64 = row.try_get(0)?;
            refusals
                .entry(position.unsigned_abs())
                .or_insert_with(|| match position {
                    ..0 => RowRefusal::DeadLetter,
                    _ => RowRefusal::Dropped(format!(
                        "the row was refused, and {DEAD_LETTERS} could not take it"
                    )),
                });
        }
        Ok(())
    }

    /// See [`Table::insert`]. The messages at fault are in order, and precede an unclear one.
    pub(super) async fn insert(
        &self,
        batch: &[Item],
        blame: Blame,
    ) -> Result<InsertOutcome, Error> {
        let writes_before = self.table.count_writes(&self.connection).await?;
        let mut statements = Statements::new(&self.columns, &self.table.kinds, batch);
        let mut refused = InsertOutcome::default();
        while refused.unclear.is_none() && statements.start_round() {
            let mut round = self
                .table
                .insert(&self.connection, &mut statements, blame)
                .await?;
            refused.at_fault.append(&mut round.at_fault);
            refused.unclear = round.unclear;
            refused.stored += round.stored;
        }
        let end = refused
            .unclear
            .as_ref()
            .map_or(batch.len(), |(index, _)| *index);
        refused.at_fault.extend(
            statements
                .invalid
                .into_iter()
                .filter(|(index, _)| *index < end),
        );
        refused.at_fault.sort_unstable();
        let accepted = (end - refused.at_fault.len()) as u64;
        if refused.stored == 0 && accepted > 0 {
            // The server does not report the rows that a trigger has routed to other tables.
            refused.stored = self
                .table
                .count_writes(&self.connection)
                .await?
                .saturating_sub(writes_before)
                .min(accepted);
        }
        Ok(refused)
    }

    /// Returns the messages that the table does not take. A missing right does not fail the
    /// transaction, because it must not stop the good rows.
    async fn store_dead_letters(
        &self,
        sink: &str,
        batch: &[Item],
        refused: &[(usize, String)],
    ) -> Result<BTreeMap<usize, String>, Error> {
        self.connection
            .batch_execute("SAVEPOINT dead_letters")
            .await?;
        match self.insert_dead_letters(sink, batch, refused).await {
            // Syntax error or access rule violation, and invalid schema name.
            Err(error)
                if error.code().is_some_and(|state| {
                    ["42", "3F"]
                        .iter()
                        .any(|class| state.code().starts_with(class))
                }) =>
            {
                self.connection
                    .batch_execute("ROLLBACK TO dead_letters")
                    .await?;
                let error = describe(&error);
                if refused.is_empty() {
                    tracing::warn!(
                        sink,
                        error,
                        "{DEAD_LETTERS} is unusable, so refused rows will be dropped and reported on $dropped"
                    );
                }
                Ok(refused
                    .iter()
                    .map(|(index, _)| (*index, error.clone()))
                    .collect())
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
        let columns = dead_letter_columns();
        let mut dropped = BTreeMap::new();
        let mut rows = Vec::new();
        let definition = format!(
            "{ID}, sink text NOT NULL, error text NOT NULL, {MESSAGE}, properties jsonb, delivery_id text NOT NULL"
        );
        create_if_missing(&self.connection, DEAD_LETTERS, &definition).await?;
        let table = Table::prepare(&self.connection, DEAD_LETTERS, &columns).await?;
        for (index, error, item) in refused
            .iter()
            .filter_map(|(index, error)| Some((*index, error, batch.get(*index)?)))
        {
            match row::cells(&columns, &table.kinds, &item.message) {
                Ok(mut cells) => {
                    let own = [
                        sink.into(),
                        item.id.to_string().into(),
                        error.as_str().into(),
                    ]
                    .map(Cell::Text);
                    cells.truncate(cells.len() - own.len() - 1);
                    cells.push(
                        letter::properties(&item.message, &self.columns)
                            .map_or(Cell::Null, |text| Cell::Text(text.into())),
                    );
                    cells.extend(own);
                    rows.push(Row { index, cells });
                }
                Err(problem) => _ = dropped.insert(index, problem),
            }
        }
        dropped.extend(
            table
                .insert(&self.connection, iter::once(rows), Blame::ALL)
                .await?
                .at_fault,
        );
        Ok(dropped)
    }
}

/// How many messages from the start of a batch were written before.
///
/// A broker whose data directory was replaced with an older copy uses positions again. Its messages
/// are newer than any that the database has, and must not be skipped.
fn written(batch: &[Item], stored: Stored, skew_ms: i64) -> usize {
    let is_old = |item: &Item| {
        item.message.received_at_ms <= stored.newest_ms
            || shard_time_if_expiring(item, skew_ms)
                .is_some_and(|ms| ms <= stored.newest_expiring_ms)
    };
    batch
        .iter()
        .take_while(|item| item.id.position <= stored.position && is_old(item))
        .count()
}

fn shard_time_if_expiring(item: &Item, skew_ms: i64) -> Option<u64> {
    item.message
        .message_expiry_interval
        .is_some()
        .then(|| stored_at_ms(&item.message, skew_ms))
}

#[cfg(test)]
mod tests {
    use troupemq_mqtt::{Message, Origin, QoS};
    use troupemq_server::consumer::{DeliveryId, new_message};

    use super::*;

    #[test]
    fn a_message_is_skipped_only_if_its_position_and_its_time_are_not_new() {
        let item = |(position, received_at_ms)| Item {
            id: DeliveryId {
                queue: "q".into(),
                position,
            },
            message: Message {
                received_at_ms,
                ..new_message("t", "".into(), QoS::AtLeastOnce, Origin::Broker)
            }
            .into(),
        };
        let batch = [(5, 100), (7, 90), (8, 110)].map(item);
        let skipped = [(0, 0), (5, 100), (7, 100), (50, 110), (50, 100), (50, 99)].map(
            |(position, newest_ms)| {
                written(
                    &batch,
                    Stored {
                        position,
                        newest_ms,
                        newest_expiring_ms: 0,
                    },
                    0,
                )
            },
        );
        assert_eq!(skipped, [0, 1, 2, 3, 2, 0]);
    }

    #[test]
    fn a_message_that_can_expire_is_recognized_by_its_shard_time() {
        let stored = Stored {
            position: 9,
            newest_ms: 100,
            newest_expiring_ms: 100,
        };
        for (received_at_ms, skew_ms, skipped) in [
            (100, 0, 1),
            (101, 0, 0),
            (900_100, -900_000, 1),
            (900_101, -900_000, 0),
        ] {
            let message = new_message("t", "".into(), QoS::AtLeastOnce, Origin::Broker);
            let message = Message {
                received_at_ms,
                message_expiry_interval: Some(60),
                ..message
            }
            .into();
            let batch = [Item {
                id: DeliveryId {
                    queue: "q".into(),
                    position: 5,
                },
                message,
            }];
            assert_eq!(
                written(&batch, stored, skew_ms),
                skipped,
                "{received_at_ms}"
            );
        }
    }
}
