//! Inserts rows into one table, and finds those that the server refuses.

use futures_util::future::{join, join_all, maybe_done};
use futures_util::poll;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::types::{Kind as TypeKind, ToSql, Type};
use tokio_postgres::{Client, Error, Statement};

use super::row::{Cell, Kind};
use super::settings::quoted;
use super::value::{Column, Part};
use crate::postgresql::connection::is_caused_by_row;

/// A longer text of an error is cut, because it may quote a whole value.
const ERROR_CHARS_MAX: usize = 1_000;
const KEEP: &str = "RELEASE batch; SAVEPOINT batch";
const UNDO: &str = "ROLLBACK TO batch";

pub(super) struct Row<'a> {
    /// The index of its message in the batch.
    pub index: usize,
    pub cells: Vec<Cell<'a>>,
}

pub(super) struct Table {
    insert: Statement,
    /// The INSERT of one row, and the types of its parameters.
    single: (String, Vec<Type>),
    pub kinds: Vec<Kind>,
    /// A column that becomes null if the server cannot convert a row.
    optional: Option<usize>,
}

/// Creates a table unless it exists. `CREATE TABLE IF NOT EXISTS` alone would need the right to create it.
pub(super) async fn create_if_missing(client: &Client, table: &str, definition: &str) -> Result<(), Error> {
    if client.query_one("SELECT to_regclass($1::text) IS NULL", &[&table]).await?.try_get(0)? {
        // The statements are one transaction. The lock keeps two sinks from creating the table at once.
        let lock = "SELECT pg_advisory_xact_lock(hashtext('troupemq'))";
        client.batch_execute(&format!("{lock}; CREATE TABLE IF NOT EXISTS {table} ({definition})")).await?;
    }
    Ok(())
}

impl Table {
    /// `table` is quoted. Each column is bound as one array, so one statement serves any number of rows.
    pub(super) async fn prepare(client: &Client, table: &str, columns: &[Column]) -> Result<Self, Error> {
        let list = |item: &dyn Fn(usize, &Column) -> String| {
            (1..).zip(columns).map(|(number, column)| item(number, column)).collect::<Vec<_>>().join(", ")
        };
        let into = format!("INSERT INTO {table} ({})", list(&|_, column| quoted(&column.name)));
        let single = format!("{into} VALUES ({})", list(&|number, _| format!("${number}")));
        let described = client.prepare(&single).await?;
        let types: Vec<&Type> = described.params().iter().map(base_type).collect();
        let kinds: Vec<Kind> = types.iter().zip(columns).map(|(it, column)| Kind::of(it, &column.value)).collect();
        // The server unnests the arrays of a select list in lockstep. In FROM it would first copy each into a table.
        let value = |(number, (it, kind)): (usize, (&&Type, &Kind))| {
            format!("unnest(${number}::{}[])::{}.{}", kind.parameter_type(), quoted(it.schema()), quoted(it.name()))
        };
        let values: Vec<String> = (1..).zip(types.iter().zip(&kinds)).map(value).collect();
        let insert = format!("{into} SELECT {}", values.join(", "));
        let optional = columns.iter().position(|column| column.value == [Part::PayloadIfJson]);
        Ok(Self { insert: client.prepare(&insert).await?, single: (single, described.params().to_vec()), kinds, optional })
    }

    /// Whether the columns still have their types. This locks the table, so the answer holds until the transaction ends.
    pub(super) async fn is_current(&self, client: &Client) -> Result<bool, Error> {
        Ok(client.prepare(&self.single.0).await?.params() == self.single.1)
    }

    /// Inserts the rows in order, except for those that the server refuses. Returns their indexes and errors. It needs a transaction.
    pub(super) async fn insert<'a>(
        &self,
        client: &Client,
        statements: impl Iterator<Item = Vec<Row<'a>>>,
    ) -> Result<Vec<(usize, String)>, Error> {
        let mut left = self.insert_until_refusal(client, statements).await?;
        if left.is_empty() {
            return Ok(Vec::new());
        }
        let mut parts: Vec<&mut [Row<'_>]> = left.iter_mut().rev().map(Vec::as_mut_slice).collect();
        let (mut refused, mut before) = (Vec::new(), UNDO);
        while let Some(part) = parts.pop() {
            let refusal = self.try_insert(client, before, part).await?;
            before = if refusal.is_some() { UNDO } else { KEEP };
            let Some(error) = refusal else { continue };
            if let [row] = part {
                let optional = self.optional.filter(|_| is_conversion(&error)).and_then(|column| row.cells.get_mut(column));
                match optional.map(|cell| std::mem::replace(cell, Cell::Null)) {
                    None | Some(Cell::Null) => refused.push((row.index, describe_refusal(&error))),
                    Some(_) => parts.push(part),
                }
            } else {
                let (first, second) = part.split_at_mut(part.len() / 2);
                parts.extend([second, first]);
            }
        }
        if before == UNDO {
            client.batch_execute(UNDO).await?;
        }
        Ok(refused)
    }

    /// Sends each statement as soon as its rows are built, so that the server does not wait for the sink. Returns the rows from
    /// the first refused statement on. The server has skipped those after it, because the transaction had failed.
    async fn insert_until_refusal<'a>(
        &self,
        client: &Client,
        statements: impl Iterator<Item = Vec<Row<'a>>>,
    ) -> Result<Vec<Vec<Row<'a>>>, Error> {
        let mut attempts = Vec::new();
        for rows in statements {
            let before = if attempts.is_empty() { "SAVEPOINT batch" } else { KEEP };
            let mut attempt = Box::pin(maybe_done(async move { (self.try_insert(client, before, &rows).await, rows) }));
            // The first poll hands the requests to the connection's task, which then needs a turn.
            _ = poll!(&mut attempt);
            attempts.push(attempt);
            tokio::task::yield_now().await;
        }
        join_all(&mut attempts).await;
        let mut left = Vec::new();
        for (refusal, rows) in attempts.iter_mut().filter_map(|attempt| attempt.as_mut().take_output()) {
            if !left.is_empty() || refusal?.is_some() {
                left.push(rows);
            }
        }
        Ok(left)
    }

    /// Sends `before` and the INSERT together. Returns the error if a row has caused one.
    async fn try_insert(&self, client: &Client, before: &str, rows: &[Row<'_>]) -> Result<Option<DbError>, Error> {
        let array = |column: usize| rows.iter().map(|row| row.cells.get(column)).collect();
        let arrays: Vec<Vec<Option<&Cell<'_>>>> = (0..self.kinds.len()).map(array).collect();
        let parameters: Vec<&(dyn ToSql + Sync)> = arrays.iter().map(|array| array as &(dyn ToSql + Sync)).collect();
        let (prepared, inserted) = join(client.batch_execute(before), client.execute(&self.insert, &parameters)).await;
        prepared?;
        let Err(error) = inserted else { return Ok(None) };
        error.as_db_error().filter(|error| is_caused_by_row(error) && !rows.is_empty()).cloned().map(Some).ok_or(error)
    }
}

/// A cast to a domain would cut a text that is too long. The assignment to the column refuses it.
fn base_type(column: &Type) -> &Type {
    if let TypeKind::Domain(inner) = column.kind() { base_type(inner) } else { column }
}

/// Whether a type has refused a value, as `jsonb` does with deep nesting, or a character that the database's encoding lacks.
/// A constraint's refusal does not count, because null would pass it.
fn is_conversion(error: &DbError) -> bool {
    error.code().code().starts_with("22")
        || matches!(*error.code(), SqlState::STATEMENT_TOO_COMPLEX | SqlState::FEATURE_NOT_SUPPORTED)
}

fn describe_refusal(error: &DbError) -> String {
    let message: String = error.message().chars().take(ERROR_CHARS_MAX).collect();
    format!("{message} (SQLSTATE {})", error.code().code())
}
