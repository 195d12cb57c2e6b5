//! Connections to a server, and the meaning of its errors (PostgreSQL manual, appendix A).

use std::error::Error as _;
use std::future::poll_fn;
use std::ops::Deref;

use tokio_postgres::error::{DbError, SqlState};
use tokio_postgres::{Client, Config, Error};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_util::task::AbortOnDropHandle;
use troupemq_server::service::StartError;

use super::server::{Server, Trust};

/// The protocol that a server requires with `sslnegotiation=direct`.
const ALPN: &[u8] = b"postgresql";

pub(super) struct Connector {
    config: Config,
    tls: MakeRustlsConnect,
}

/// Dropping it closes the socket, and the server then rolls an open transaction back.
pub(super) struct Connection {
    client: Client,
    _task: AbortOnDropHandle<()>,
}

impl Deref for Connection {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.client
    }
}

impl Connector {
    /// Blocks.
    pub(super) fn new(server: &Server) -> Result<Self, StartError> {
        let tls = server.tls.load().and_then(|material| match server.trust {
            Trust::Any => material.unverified_rustls_config(),
            Trust::Roots => material.rustls_config(),
        });
        let mut tls = tls.map_err(|error| StartError(format!("cannot set up TLS for <postgresql>: {error}")))?;
        tls.alpn_protocols = vec![ALPN.to_vec()];
        Ok(Self { config: server.config.clone(), tls: MakeRustlsConnect::new(tls) })
    }

    pub(super) async fn connect(&self) -> Result<Connection, Error> {
        let (client, mut connection) = Box::pin(self.config.connect(self.tls.clone())).await?;
        // Notices are discarded, because a trigger may send one for each row.
        let task = tokio::spawn(async move { while let Some(Ok(_)) = poll_fn(|cx| connection.poll_message(cx)).await {} });
        Ok(Connection { client, _task: AbortOnDropHandle::new(task) })
    }
}

/// Whether the data of a row has caused an error of an INSERT whose table was checked in the same transaction, so that repeating it cannot help.
pub(super) fn is_caused_by_row(error: &DbError) -> bool {
    is_row_class(error.code(), error.routine(), error.where_().is_some())
}

/// Types and triggers refuse a value with almost any code. So this lists the classes that concern the connection, the
/// transaction, the schema or the server.
fn is_row_class(state: &SqlState, routine: Option<&str>, is_in_function: bool) -> bool {
    const OTHERS: [&str; 17] =
        ["08", "25", "26", "28", "3B", "3D", "3F", "40", "42", "53", "55", "57", "58", "72", "F0", "HV", "XX"];
    let code = state.code();
    match *state {
        // A policy for rows and a missing right have the same code.
        SqlState::INSUFFICIENT_PRIVILEGE => routine == Some("ExecWithCheckOptions"),
        // `ltree` and `tsvector` report a syntax error, `regclass` a missing table, and `hstore` an internal error.
        _ if code.starts_with("42") || *state == SqlState::INTERNAL_ERROR => !is_in_function,
        _ => !OTHERS.iter().any(|class| code.starts_with(class)),
    }
}

/// The cause, and the remedy where the error names one. It has no part of the URL, except for the names that the server repeats.
pub(super) fn describe(error: &Error) -> String {
    let Some(refusal) = error.as_db_error() else {
        return error.source().map_or_else(|| format!("PostgreSQL: {error}"), |cause| format!("PostgreSQL: {error}: {cause}"));
    };
    let advice = match *refusal.code() {
        SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_COLUMN | SqlState::INVALID_SCHEMA_NAME => {
            "; create it, or correct its name in the configuration"
        }
        SqlState::INSUFFICIENT_PRIVILEGE => "; grant the right to the user in <url>",
        SqlState::INVALID_PASSWORD | SqlState::INVALID_AUTHORIZATION_SPECIFICATION | SqlState::INVALID_CATALOG_NAME => {
            "; check <url>"
        }
        SqlState::READ_ONLY_SQL_TRANSACTION => {
            "; connect to the primary, for example with target_session_attrs=read-write in <url>"
        }
        _ => "",
    };
    format!("PostgreSQL: {} (SQLSTATE {}){advice}", refusal.message(), refusal.code().code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_in_the_data_are_blamed_on_a_row() {
        let is_row = |code: &str, routine| is_row_class(&SqlState::from_code(code), routine, false);
        for code in [
            "22P02", "22021", "22P05", "22001", "23502", "23503", "23505", "23514", "44000", "54000", "P0001", "21000", "42601",
            "U0001", "42P01", "0A000",
        ] {
            assert!(is_row(code, None), "{code}");
        }
        for code in ["08006", "25006", "28P01", "40001", "40P01", "42501", "53100", "55P03", "57014", "57P01", "XX001"] {
            assert!(!is_row(code, Some("aclcheck_error")), "{code}");
        }
        assert!(is_row("42501", Some("ExecWithCheckOptions")));
        assert!(!is_row_class(&SqlState::UNDEFINED_TABLE, None, true), "a broken trigger");
    }
}
