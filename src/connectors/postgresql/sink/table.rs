//! Inserts rows into one table, and finds those that the server refuses.

use futures_util::future::join;
use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::types::{Kind as TypeKind, ToSql, Type};
use tokio_postgres::{Client, Error, Statement};

use super::row::{Cell, Kind};
use super::settings::quoted;
use super::value::{Column, Part};
use crate::postgresql::connection::is_caused_by_row;

/// A longer text of an error is cut, because it may quote a whole value.
const ERROR_CHARS_MAX: usize = 1_000;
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
        let kinds: Vec<Kind> = types.iter().copied().map(kind_of).collect();
        let cast = |number: usize, _: &Column| {
            types
                .get(number - 1)
                .map_or_else(String::new, |it| format!("c{number}::{}.{}", quoted(it.schema()), quoted(it.name())))
        };
        let array = |number: usize, _: &Column| {
            format!("${number}::{}[]", if kinds.get(number - 1) == Some(&Kind::Bytes) { "bytea" } else { "text" })
        };
        let (casts, arrays, names) = (list(&cast), list(&array), list(&|number, _| format!("c{number}")));
        let insert = format!("{into} SELECT {casts} FROM unnest({arrays}) WITH ORDINALITY AS batch ({names}, n) ORDER BY n");
        let optional = columns.iter().position(|column| column.value == [Part::PayloadIfJson]);
        Ok(Self { insert: client.prepare(&insert).await?, single: (single, described.params().to_vec()), kinds, optional })
    }

    /// Whether the columns still have their types. This locks the table, so the answer holds until the transaction ends.
    pub(super) async fn is_current(&self, client: &Client) -> Result<bool, Error> {
        Ok(client.prepare(&self.single.0).await?.params() == self.single.1)
    }

    /// Inserts the rows in order, except for those that the server refuses. Returns their indexes and errors. It needs a transaction.
    pub(super) async fn insert(&self, client: &Client, rows: &mut [Row<'_>]) -> Result<Vec<(usize, String)>, Error> {
        let (mut refused, mut parts, mut before) = (Vec::new(), vec![rows], "SAVEPOINT batch");
        while let Some(part) = parts.pop() {
            let refusal = self.try_insert(client, before, part).await?;
            before = if refusal.is_some() { UNDO } else { "RELEASE batch; SAVEPOINT batch" };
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

    /// Sends `before` and the INSERT together. Returns the error if a row has caused one.
    async fn try_insert(&self, client: &Client, before: &str, rows: &[Row<'_>]) -> Result<Option<DbError>, Error> {
        let arrays: Vec<_> = self.kinds.iter().enumerate().map(|(column, kind)| array(rows, column, *kind)).collect();
        let parameters: Vec<&(dyn ToSql + Sync)> = arrays.iter().map(|array| &**array as &(dyn ToSql + Sync)).collect();
        let (prepared, inserted) = join(client.batch_execute(before), client.execute(&self.insert, &parameters)).await;
        prepared?;
        let Err(error) = inserted else { return Ok(None) };
        error.as_db_error().filter(|error| is_caused_by_row(error) && !rows.is_empty()).cloned().map(Some).ok_or(error)
    }
}

fn array<'a>(rows: &'a [Row<'_>], column: usize, kind: Kind) -> Box<dyn ToSql + Send + Sync + 'a> {
    let cells = rows.iter().map(|row| row.cells.get(column));
    if kind == Kind::Bytes {
        let bytes = |cell: Option<&'a Cell<'_>>| match cell? {
            Cell::Null => None,
            Cell::Text(text) => Some(text.as_bytes()),
            Cell::Bytes(bytes) => Some(&**bytes),
        };
        Box::new(cells.map(bytes).collect::<Vec<_>>())
    } else {
        Box::new(cells.map(|cell| if let Cell::Text(text) = cell? { Some(&**text) } else { None }).collect::<Vec<_>>())
    }
}

/// A cast to a domain would cut a text that is too long. The assignment to the column refuses it.
fn base_type(column: &Type) -> &Type {
    if let TypeKind::Domain(inner) = column.kind() { base_type(inner) } else { column }
}

fn kind_of(column: &Type) -> Kind {
    match *column {
        Type::BYTEA => Kind::Bytes,
        Type::JSON | Type::JSONB => Kind::Json,
        Type::INT2 | Type::INT4 | Type::INT8 => Kind::Integer,
        Type::FLOAT4 | Type::FLOAT8 | Type::NUMERIC => Kind::Number,
        _ => Kind::Other,
    }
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
