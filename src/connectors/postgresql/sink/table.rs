//! Inserts rows into one table, and finds those that the server refuses.

use futures_util::future::{join, join_all, maybe_done};
use futures_util::poll;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::types::{Kind as TypeKind, ToSql, Type};
use tokio_postgres::{Client, Error, Statement};

use super::row::{Cell, Kind};
use super::settings::quoted;
use super::value::{Column, Part};
use crate::postgresql::error::may_be_caused_by_row;

/// A longer text of an error is cut, because it may quote a whole value.
const ERROR_CHARS_MAX: usize = 1_000;
const KEEP: &str = "RELEASE batch; SAVEPOINT batch";
const UNDO: &str = "ROLLBACK TO batch";
/// Only a trigger or a rule can redirect a row, so the sum is skipped for a plain table.
const COUNT_WRITES: &str = "\
    SELECT coalesce(sum(pg_stat_get_xact_tuples_inserted(oid) + pg_stat_get_xact_tuples_updated(oid)), 0)::bigint \
    FROM pg_class WHERE relkind = 'r' AND EXISTS ( \
      SELECT FROM pg_class WHERE oid = to_regclass($1::text) AND (relhastriggers OR relhasrules OR relkind <> 'r'))";

pub(super) struct Row<'a> {
    /// The index of its message in the batch.
    pub index: usize,
    pub cells: Vec<Cell<'a>>,
}

/// The index and the error of each row that was not inserted.
#[derive(Default)]
pub(super) struct InsertOutcome {
    pub at_fault: Vec<(usize, String)>,
    /// The table may refuse every row like this one. No later row was inserted.
    pub unclear: Option<(usize, String)>,
    /// How many of the other rows were stored. A trigger can discard a row without an error.
    pub stored: u64,
}

/// Which refused rows are at fault without further evidence.
#[derive(Clone, Copy)]
pub(super) struct Blame {
    /// Those with a lower index, whatever the error.
    pub below: usize,
    /// Those that violate a constraint, even if no other row has passed it.
    pub violations: bool,
}

impl Blame {
    pub(super) const ALL: Self = Self {
        below: usize::MAX,
        violations: true,
    };
}

pub(super) struct Table {
    name: String,
    insert: Statement,
    count_writes: Statement,
    /// Only converts the values to the columns' types.
    convert: Statement,
    column_names: Vec<String>,
    /// The INSERT of one row, and the types of its parameters.
    single: (String, Vec<Type>),
    pub kinds: Vec<Kind>,
    /// A column that becomes null if the server cannot convert a row.
    optional: Option<usize>,
}

/// Creates a table unless it exists. `CREATE TABLE IF NOT EXISTS` alone would need the right to
/// create it.
pub(super) async fn create_if_missing(
    client: &Client,
    table: &str,
    definition: &str,
) -> Result<(), Error> {
    if client
        .query_one("SELECT to_regclass($1::text) IS NULL", &[&table])
        .await?
        .try_get(0)?
    {
        // The statements are one transaction. The lock keeps two sinks from creating the table at
        // once.
        let lock = "SELECT pg_advisory_xact_lock(hashtext('troupemq'))";
        client
            .batch_execute(&format!(
                "{lock}; CREATE TABLE IF NOT EXISTS {table} ({definition})"
            ))
            .await?;
    }
    Ok(())
}

impl Table {
    /// `table` is quoted. Each column is bound as one array, so one statement serves any number of
    /// rows.
    pub(super) async fn prepare(
        client: &Client,
        table: &str,
        columns: &[Column],
    ) -> Result<Self, Error> {
        let list = |item: &dyn Fn(usize, &Column) -> String| {
            (1..)
                .zip(columns)
                .map(|(number, column)| item(number, column))
                .collect::<Vec<_>>()
                .join(", ")
        };
        let into = format!(
            "INSERT INTO {table} ({})",
            list(&|_, column| quoted(&column.name))
        );
        let single = format!(
            "{into} VALUES ({})",
            list(&|number, _| format!("${number}"))
        );
        let described = client.prepare(&single).await?;
        let types: Vec<&Type> = described.params().iter().map(base_type).collect();
        let kinds: Vec<Kind> = types
            .iter()
            .zip(columns)
            .map(|(it, column)| Kind::of(it, &column.value))
            .collect();
        // The server unnests the arrays of a select list in lockstep. In FROM it would first copy
        // each into a table.
        let value = |(number, (it, kind)): (usize, (&&Type, &Kind))| {
            format!(
                "unnest(${number}::{}[])::{}.{}",
                kind.parameter_type(),
                quoted(it.schema()),
                quoted(it.name())
            )
        };
        let values: Vec<String> = (1..).zip(types.iter().zip(&kinds)).map(value).collect();
        let insert = format!("{into} SELECT {}", values.join(", "));
        let optional = columns
            .iter()
            .position(|column| column.value == [Part::PayloadIfJson]);
        let convert = format!("SELECT {} IS NULL", values.join(" IS NULL, "));
        Ok(Self {
            name: table.to_owned(),
            insert: client.prepare(&insert).await?,
            count_writes: client.prepare(COUNT_WRITES).await?,
            convert: client.prepare(&convert).await?,
            column_names: columns.iter().map(|column| column.name.clone()).collect(),
            single: (single, described.params().to_vec()),
            kinds,
            optional,
        })
    }

    /// Whether the columns still have their types. This locks the table, so the answer holds until
    /// the transaction ends.
    pub(super) async fn is_current(&self, client: &Client) -> Result<bool, Error> {
        Ok(client.prepare(&self.single.0).await?.params() == self.single.1)
    }

    /// A counter of the rows that this connection has written to any table. Only its increase
    /// within a transaction has a meaning.
    pub(super) async fn count_writes(&self, client: &Client) -> Result<u64, Error> {
        client
            .query_one(&self.count_writes, &[&self.name])
            .await?
            .try_get(0)
            .map(i64::cast_unsigned)
    }

    /// Inserts the rows in order, except for those that the server refuses. It needs a transaction.
    pub(super) async fn insert<'a>(
        &self,
        client: &Client,
        statements: impl Iterator<Item = Vec<Row<'a>>>,
        blame: Blame,
    ) -> Result<InsertOutcome, Error> {
        let mut refused = InsertOutcome::default();
        let mut left = self
            .insert_until_refusal(client, statements, &mut refused.stored)
            .await?;
        if left.is_empty() {
            return Ok(refused);
        }
        self.check_statement(client, UNDO).await?;
        let mut parts: Vec<&mut [Row<'_>]> = left.iter_mut().rev().map(Vec::as_mut_slice).collect();
        let mut before = UNDO;
        while let Some(part) = parts.pop() {
            let answer = self.execute(client, before, &self.insert, part).await?;
            before = if answer.is_err() { UNDO } else { KEEP };
            let Err(error) = answer.map(|count| refused.stored += count) else {
                continue;
            };
            let [row] = part else {
                let (first, second) = part.split_at_mut(part.len() / 2);
                parts.extend([second, first]);
                continue;
            };
            let index = row.index;
            let optional = self
                .optional
                .filter(|_| is_conversion(&error))
                .and_then(|column| row.cells.get_mut(column));
            if optional.is_some_and(|cell| std::mem::replace(cell, Cell::Null) != Cell::Null) {
                parts.push(part);
            } else if index < blame.below
                || ((blame.violations || refused.stored > 0) && self.names_rule(&error))
                || self
                    .execute(client, UNDO, &self.convert, part)
                    .await?
                    .is_err()
            {
                refused.at_fault.push((index, describe_refusal(&error)));
            } else {
                refused.unclear = Some((index, describe_refusal(&error)));
                break;
            }
        }
        self.check_statement(client, before).await?;
        Ok(refused)
    }

    /// Fails if the INSERT fails without any row, as after a type was renamed. The table's lock
    /// does not prevent that.
    async fn check_statement(&self, client: &Client, before: &str) -> Result<(), Error> {
        self.execute(client, before, &self.insert, &[])
            .await
            .map(drop)
    }

    /// Whether the error names a constraint of the table, or a column that the sink fills.
    fn names_rule(&self, error: &DbError) -> bool {
        let is_filled = self
            .column_names
            .iter()
            .any(|name| error.column() == Some(name.as_str()));
        error.where_().is_none() && (error.constraint().is_some() || is_filled)
    }

    /// Sends each statement as soon as its rows are built, so that the server does not wait for the
    /// sink. Returns the rows from the first refused statement on. The server has skipped those
    /// after it, because the transaction had failed.
    async fn insert_until_refusal<'a>(
        &self,
        client: &Client,
        statements: impl Iterator<Item = Vec<Row<'a>>>,
        stored: &mut u64,
    ) -> Result<Vec<Vec<Row<'a>>>, Error> {
        let mut attempts = Vec::new();
        for rows in statements {
            let before = if attempts.is_empty() {
                "SAVEPOINT batch"
            } else {
                KEEP
            };
            let mut attempt = Box::pin(maybe_done(async move {
                (
                    self.execute(client, before, &self.insert, &rows).await,
                    rows,
                )
            }));
            // The first poll hands the requests to the connection's task, which then needs a turn.
            _ = poll!(&mut attempt);
            attempts.push(attempt);
            tokio::task::yield_now().await;
        }
        join_all(&mut attempts).await;
        let mut left = Vec::new();
        for (answer, rows) in attempts
            .iter_mut()
            .filter_map(|attempt| attempt.as_mut().take_output())
        {
            if left.is_empty()
                && let Ok(count) = answer?
            {
                *stored += count;
            } else {
                left.push(rows);
            }
        }
        Ok(left)
    }

    /// Sends `before` and the statement together. Returns the number of rows, or the error if a row
    /// may have caused one.
    async fn execute(
        &self,
        client: &Client,
        before: &str,
        statement: &Statement,
        rows: &[Row<'_>],
    ) -> Result<Result<u64, Box<DbError>>, Error> {
        let array = |column: usize| rows.iter().map(|row| row.cells.get(column)).collect();
        let arrays: Vec<Vec<Option<&Cell<'_>>>> = (0..self.kinds.len()).map(array).collect();
        let parameters: Vec<&(dyn ToSql + Sync)> = arrays
            .iter()
            .map(|array| array as &(dyn ToSql + Sync))
            .collect();
        let (prepared, inserted) = join(
            client.batch_execute(before),
            client.execute(statement, &parameters),
        )
        .await;
        prepared?;
        match inserted {
            Ok(count) => Ok(Ok(count)),
            Err(error) => {
                let refusal = error
                    .as_db_error()
                    .filter(|error| may_be_caused_by_row(error) && !rows.is_empty())
                    .cloned();
                refusal.map(Box::new).map(Err).ok_or(error)
            }
        }
    }
}

/// A cast to a domain would cut a text that is too long. The assignment to the column refuses it.
fn base_type(column: &Type) -> &Type {
    if let TypeKind::Domain(inner) = column.kind() {
        base_type(inner)
    } else {
        column
    }
}

/// Whether a type has refused a value, as `jsonb` does with deep nesting, or a character that the
/// database's encoding lacks. A constraint's refusal does not count, because null would pass it.
fn is_conversion(error: &DbError) -> bool {
    error.code().code().starts_with("22")
        || matches!(
            *error.code(),
            SqlState::STATEMENT_TOO_COMPLEX | SqlState::FEATURE_NOT_SUPPORTED
        )
}

fn describe_refusal(error: &DbError) -> String {
    let message: String = error.message().chars().take(ERROR_CHARS_MAX).collect();
    format!("{message} (SQLSTATE {})", error.code().code())
}
