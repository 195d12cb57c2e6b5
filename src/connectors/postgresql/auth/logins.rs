//! Decides a login from the rows of its queries.

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use bytestring::ByteString;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_postgres::Row;
use troupemq_config::rbac::Role;
use troupemq_server::actor::auth::AuthService;
use troupemq_server::actor::auth::remote::{RemoteAnswer, RemoteAuthenticator};
use troupemq_server::service::{ServiceContext, StartError};
use troupemq_session::auth::Request;
use troupemq_session::auth::foreign_hash::Hash;
use troupemq_telemetry::{RateLimited, warn_limited};

use super::LoginService;
use super::queries::{LoginConnection, PERMISSIONS_MAX};
use super::rows;
use super::settings::PostgresAuthSettings;
use crate::postgresql::connection::Connector;
use crate::postgresql::error::{Fault, TIMED_OUT};
use crate::postgresql::server::Server;
use crate::remote_login::{Backend, Decision, Grant, IsLocal, RemoteLogins};

/// An idle connection that is silent for this part of the timeout is replaced.
const SILENCE_PART: u32 = 3;
/// The memory of a permission without its topic.
const PERMISSION_BYTES: usize = 64;
const NAME_CHARS_MAX: usize = 100;

static INVALID: RateLimited = RateLimited::new(Duration::from_secs(10));

struct Authenticator(Arc<RemoteLogins<Queries>>);

impl RemoteAuthenticator for Authenticator {
    fn begin(&self, request: &Request, address: Option<&str>) -> RemoteAnswer {
        self.0.begin(request, address)
    }
}

pub(super) fn build(
    server: &Server,
    settings: &PostgresAuthSettings,
    has_successor: bool,
    is_local: IsLocal,
) -> Result<LoginService, StartError> {
    let queries = Queries {
        connector: Connector::new(server)?,
        settings: settings.clone(),
        has_successor,
        uses_client_id: settings
            .permissions_query
            .iter()
            .chain([&settings.password_query])
            .any(|query| query.contains("$2")),
        idle: Mutex::default(),
        hashing: OnceLock::new(),
        attribute_names: OnceLock::new(),
        last_hash: Mutex::default(),
    };
    let logins = RemoteLogins::new(queries, settings.limits, None, is_local)?;
    let authenticator = Arc::new(Authenticator(Arc::clone(&logins)));
    let start = move |context: &ServiceContext| {
        logins
            .backend()
            .attribute_names
            .get_or_init(|| context.config().attribute_names().to_vec());
        logins.backend().hashing.get_or_init(|| {
            context
                .node()
                .auth_service()
                .map(Arc::downgrade)
                .unwrap_or_default()
        });
        let checked = Arc::clone(&logins);
        context.spawn(
            context
                .stopping()
                .run_until_cancelled_owned(async move { checked.backend().check().await }),
        );
        logins.start(context)
    };
    Ok((authenticator, Box::new(start)))
}

struct Queries {
    connector: Connector,
    settings: PostgresAuthSettings,
    has_successor: bool,
    uses_client_id: bool,
    /// There are at most as many connections as concurrent requests.
    idle: Mutex<Vec<LoginConnection>>,
    /// Has the threads for password hashes. It owns this authenticator.
    hashing: OnceLock<Weak<AuthService>>,
    /// The columns that become attributes of the client.
    attribute_names: OnceLock<Vec<String>>,
    /// The password of an unknown user is checked against this, so that its refusal takes as long
    /// as that of a known one.
    last_hash: Mutex<Option<Hash>>,
}

impl Queries {
    async fn connect(&self) -> Result<LoginConnection, Fault> {
        LoginConnection::open(&self.connector, &self.settings).await
    }

    /// Reports a wrong URL or query at the start, before a client is refused for it.
    async fn check(&self) {
        if let Ok(Err(error)) = timeout(self.settings.limits.timeout, self.connect()).await {
            tracing::warn!(
                error = error.to_string(),
                "the queries for logins cannot run; clients that need them will be refused"
            );
        }
    }

    /// The server or a firewall may have closed a connection that was idle, so a failure on one is
    /// repeated on a new one.
    async fn query(&self, names: [&[u8]; 2]) -> Result<(Vec<Row>, Vec<Row>), Fault> {
        let idle = self.idle.lock().pop();
        if let Some(connection) = idle
            && let Ok(rows) = connection
                .query(names, self.settings.limits.timeout / SILENCE_PART)
                .await
        {
            self.idle.lock().push(connection);
            return Ok(rows);
        }
        let connection = self.connect().await?;
        let rows = connection
            .query(names, self.settings.limits.timeout)
            .await?;
        self.idle.lock().push(connection);
        Ok(rows)
    }

    async fn verify(&self, hash: Hash, password: Bytes) -> Result<bool, String> {
        let service = self
            .hashing
            .get()
            .and_then(Weak::upgrade)
            .ok_or("the node is stopping")?;
        service
            .verify_password(move || hash.verify(&password))
            .await
            .ok_or_else(|| "the threads for password hashes are overloaded".into())
    }

    /// The user's hash, the grant and its size. The error says what is wrong with the user's rows.
    fn read(&self, user: &Row, permissions: &[Row]) -> Result<(Hash, Grant, usize), String> {
        let attributes =
            rows::attributes(user, self.attribute_names.get().map_or(&[], Vec::as_slice))?;
        let attribute_bytes: usize = attributes
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        let attribute_names = rows::attribute_names(user);
        let user = rows::user(user)?;
        let hash = str::from_utf8(user.hash.bytes())
            .ok()
            .and_then(|text| Hash::parse(text, user.salt.bytes(), self.settings.pbkdf2));
        let hash = hash.ok_or(
            "the password hash is missing, has an unknown format or costs too much; use bcrypt, PBKDF2, Argon2 or SHA-2",
        )?;
        let grant = Grant {
            is_superuser: user.is_superuser,
            attributes,
            attribute_names,
            ..Grant::default()
        };
        if user.is_superuser || self.settings.permissions_query.is_none() {
            return Ok((hash, grant, attribute_bytes));
        }
        if permissions.len() > PERMISSIONS_MAX {
            return Err(format!(
                "<permissions-query> returns more than {PERMISSIONS_MAX} rows"
            ));
        }
        let bytes = attribute_bytes
            + permissions
                .iter()
                .map(|row| PERMISSION_BYTES + row.raw_size_bytes())
                .sum::<usize>();
        let permissions = permissions
            .iter()
            .map(rows::permission)
            .collect::<Result<Vec<_>, _>>();
        let permissions = permissions
            .map_err(|problem| format!("<permissions-query>: {problem}"))?
            .concat();
        Ok((
            hash,
            Grant {
                permissions: Some(Arc::new(Role::new(ByteString::new(), permissions))),
                ..grant
            },
            bytes,
        ))
    }
}

impl Backend for Queries {
    const NAME: &'static str = "postgresql-auth";
    const SYSTEM: &'static str = "PostgreSQL";
    const METRIC: &'static str = "troupemq_postgresql_auth_logins_total";

    /// The user name, the client id and the password, with NUL between them.
    fn request(&self, request: &Request, _: Option<&str>) -> Option<Vec<u8>> {
        let client_id = if self.uses_client_id {
            request.client_id.as_ref()
        } else {
            &b""[..]
        };
        let names: [&[u8]; 2] = [request.user_name.as_ref()?.as_ref(), client_id];
        // MQTT forbids NUL in them, but a caller by HTTP may send it. No row has such a name.
        let [user_name, client_id] = if names.iter().any(|name| name.contains(&0)) {
            [&b"\xff"[..]; 2]
        } else {
            names
        };
        Some(
            [
                user_name,
                client_id,
                request.password.as_deref().unwrap_or_default(),
            ]
            .join(&0),
        )
    }

    async fn ask(&self, request: &Bytes) -> Result<(Decision, usize), String> {
        let mut parts = request.splitn(3, |byte| *byte == 0);
        let [user_name, client_id, password] =
            std::array::from_fn(|_| parts.next().unwrap_or_default());
        let password = request.slice_ref(password);
        let found = timeout(
            self.settings.limits.timeout,
            Box::pin(self.query([user_name, client_id])),
        )
        .await;
        let (users, permissions) = found
            .unwrap_or(Err(TIMED_OUT))
            .map_err(|fault| fault.to_string())?;
        let read = match users.as_slice() {
            [] if self.has_successor => return Ok((Decision::Ignore, 0)),
            [] => {
                let decoy = self.last_hash.lock().clone();
                if let Some(decoy) = decoy {
                    self.verify(decoy, password).await?;
                }
                return Ok((Decision::Deny, 0));
            }
            [user] => self.read(user, &permissions),
            _ => Err("<password-query> returns more than one row".to_owned()),
        };
        match read {
            Ok((hash, grant, bytes)) => {
                *self.last_hash.lock() = Some(hash.clone());
                Ok(if self.verify(hash, password).await? {
                    (Decision::Allow(Arc::new(grant)), bytes)
                } else {
                    (Decision::Deny, 0)
                })
            }
            // Other users are not affected, so this is no failure of the database.
            Err(problem) => {
                let user_name: String = String::from_utf8_lossy(user_name)
                    .chars()
                    .take(NAME_CHARS_MAX)
                    .collect();
                warn_limited!(
                    INVALID,
                    ?user_name,
                    problem,
                    "refusing a user whose rows in PostgreSQL are invalid"
                );
                Ok((Decision::Deny, 0))
            }
        }
    }

    fn is_unrestricted_by_default(&self) -> bool {
        self.settings.allows_all
    }
}
