//! `<security><authentication><postgresql>`.

use std::num::NonZeroU32;

use troupemq_config::{CustomSection, Rule, Section, View, without_permissions};
use troupemq_session::auth::foreign_hash::{DIGESTS, ITERATIONS_MAX, Pbkdf2};

use crate::postgresql::server::{self, Server};
use crate::remote_login::LoginLimits;

/// It has no `Debug`, because a URL may contain a secret.
#[derive(Clone)]
pub struct PostgresAuthSettings {
    /// `None` if the element is disabled.
    pub(super) server: Option<Server>,
    pub(super) password_query: String,
    pub(super) permissions_query: Option<String>,
    /// There is no permissions query, and each user may do everything.
    pub(super) allows_all: bool,
    pub(super) pbkdf2: Pbkdf2,
    pub(super) limits: LoginLimits,
}

const EXAMPLE: &str = "\
<security>
  <authentication>
    <postgresql>
      <url>postgresql://broker@127.0.0.1:5432/iot</url>
      <password-query>SELECT password_hash, salt FROM devices WHERE name = $1</password-query>
      <permissions-query>SELECT topic, activity FROM device_topics WHERE name = $1</permissions-query>
    </postgresql>
  </authentication>
</security>";

impl PostgresAuthSettings {
    pub fn is_enabled(&self) -> bool {
        self.server.is_some()
    }
}

impl CustomSection for PostgresAuthSettings {
    fn section() -> Section {
        let rules = [
            Rule::flag(
                "enabled",
                true,
                "Asks the database, if `<postgresql>` is present.",
            ),
            Rule::text(
                "password-query",
                "Returns the user's password hash. `$1` is the user name, and `$2` the client ID. A further column `NAME` gives \
                 `${{attr.NAME}}` its value.",
            )
            .if_absent("required"),
            Rule::text(
                "permissions-query",
                "Returns one row for each permission. It has the same parameters.",
            )
            .if_absent("`without-permissions`"),
            without_permissions::rule("without-permissions", "without `permissions-query`, unless it is a superuser"),
            Rule::choice(
                "pbkdf2-digest",
                DIGESTS,
                "The digest of a PBKDF2 hash that is stored as bare hexadecimal digits.",
            ),
            Rule::number(
                "pbkdf2-iterations",
                1..=i64::from(ITERATIONS_MAX),
                "The iterations of such a hash.",
            )
            .default(4096),
        ];
        let intro = "Queries decide on each login, and give the client's permissions. See \
                     [postgresql-logins.md](postgresql-logins.md).";
        Section::new(
            "security/authentication/postgresql",
            "Authentication by PostgreSQL",
            intro,
        )
        .rules(rules)
        .rules(LoginLimits::rules(8))
        .rules(server::rules())
        .examples(
            EXAMPLE,
            &["<security><authentication><postgresql/></authentication></security>"],
        )
    }

    fn read(section: &View<'_>) -> Self {
        let is_enabled = section.flag("enabled");
        if is_enabled && !section.at("password-query").exists() {
            section.error(
                "the element <password-query> is missing; add one such as SELECT password_hash FROM users WHERE name = $1",
            );
        }
        let [password_query, permissions_query] =
            ["password-query", "permissions-query"].map(|name| section.at(name));
        match password_query
            .content()
            .filter(|query| !query.contains("$1"))
        {
            // `$2a$` begins a bcrypt hash.
            Some(query)
                if query
                    .split("$2")
                    .skip(1)
                    .any(|rest| !rest.starts_with(char::is_alphanumeric)) =>
            {
                password_query
                    .warning(
                        "does not use $1, so a client can choose any user name; let no permission depend on the user name",
                    )
            }
            Some(_) => {
                password_query.error(
                    "does not depend on the user; write $1 where the user name belongs",
                )
            }
            None => {}
        }
        Self {
            server: is_enabled.then(|| server::read(section)).flatten(),
            password_query: password_query.content().unwrap_or_default().to_owned(),
            allows_all: is_enabled
                && !permissions_query.exists()
                && without_permissions::allows_all(section, "add <permissions-query>"),
            permissions_query: permissions_query.content().map(str::to_owned),
            pbkdf2: Pbkdf2 {
                algorithm: *section.choice("pbkdf2-digest", DIGESTS),
                iterations: NonZeroU32::new(section.get("pbkdf2-iterations"))
                    .unwrap_or(NonZeroU32::MIN),
            },
            limits: LoginLimits::read(section),
        }
    }
}
