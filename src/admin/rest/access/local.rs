//! Access to an API that has no users, tokens or single sign-on.
//!
//! Callers on loopback are operators only while MQTT needs no login either. Otherwise the node
//! keeps a token in its data directory, for scripts and the console.
//!
//! Commands do not send that token, because any local program may have taken the port. The node
//! tells them where its admin socket is, and they continue there.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use actix_web::http::StatusCode;
use actix_web::web::{self, Data, Json};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use troupemq_config::rbac::Password;
use troupemq_config::settings::{ApiAccess, ApiRole, ApiToken, ApiUser, Secret};
use utoipa::openapi::OpenApi;

use super::Access;
use crate::rest::{ApiError, Module};

/// In the data directory.
const TOKEN_FILE: &str = "api-token";
/// The title of the refusal that asks for the token. The console and its command recognize it.
pub const TOKEN_REQUIRED: &str = "Token required";
/// The token's name in the audit log. The console logs in as this user, with the token as password.
const TOKEN_NAME: &str = "(node token)";
const TOKEN_DIGITS: usize = 32;

/// The facts about a node that decide who may use an API without logins.
pub struct LocalAccess {
    data: PathBuf,
    trusts_loopback: bool,
    /// Whether a listener can have callers that are not trusted.
    needs_token: bool,
    token: OnceLock<String>,
    /// See [`LocalNode::id`].
    id: String,
    console_url: OnceLock<String>,
}

/// The node's description of itself on its admin socket.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LocalNode {
    /// A random number of this process, and the data directory. The number tells this node from one
    /// behind a tunnel that has the same path.
    pub id: String,
    /// With the token, if there is one. `None` if the API has no listener.
    pub console_link: Option<String>,
}

impl LocalNode {
    /// Below `/api/v1/`, on the admin socket only.
    pub const ROUTE: &str = "auth/local-node";
    /// Gives a caller on loopback the `id`, while the node has a token.
    pub const HEADER: &str = "troupemq-local-node";

    pub fn data_directory(id: &str) -> Option<PathBuf> {
        let path = URL_SAFE_NO_PAD.decode(id.split_once('.')?.1).ok()?;
        Some(OsString::from_vec(path).into())
    }

    /// Only the admin socket may serve this module, because its answer contains the token.
    pub fn routes() -> Module {
        Module::new(OpenApi::default(), |routes| {
            let path = format!("/api/v1/{}", Self::ROUTE);
            routes.route(&path, web::get().to(describe));
        })
    }
}

async fn describe(access: Data<Access>) -> Json<LocalNode> {
    let local = &access.local;
    let fragment = local
        .token(&access.settings())
        .map(|token| format!("#token={token}"))
        .unwrap_or_default();
    Json(LocalNode {
        id: local.id.clone(),
        console_link: (local.console_url.get()).map(|url| format!("{url}{fragment}")),
    })
}

impl LocalAccess {
    /// `listeners` has, for each listener of the API, whether it is on loopback.
    pub fn new(
        data: &Path,
        mqtt_needs_login: bool,
        mut listeners: impl Iterator<Item = bool>,
    ) -> Self {
        let data = std::path::absolute(data).unwrap_or_else(|_| data.to_owned());
        let path = URL_SAFE_NO_PAD.encode(data.as_os_str().as_bytes());
        Self {
            id: format!("{:x}.{path}", rand::random::<u64>()),
            data,
            trusts_loopback: !mqtt_needs_login,
            needs_token: listeners.any(|is_loopback| mqtt_needs_login || !is_loopback),
            token: OnceLock::new(),
            console_url: OnceLock::new(),
        }
    }

    pub(super) fn trusts_loopback(&self) -> bool {
        self.trusts_loopback
    }

    /// The first one stays.
    pub fn set_console_url(&self, url: String) {
        self.console_url.get_or_init(|| url);
    }

    pub(super) fn has_token(&self, settings: &ApiAccess) -> bool {
        self.needs_token
            && !settings.authentication
            && settings.anonymous_role != Some(ApiRole::Operator)
    }

    /// The first call that returns a token blocks.
    fn token(&self, settings: &ApiAccess) -> Option<&String> {
        self.has_token(settings)
            .then(|| self.token.get_or_init(|| read_or_create(&self.data)))
    }

    /// Makes the token a credential like those of the configuration, if the node needs one.
    pub(super) fn add_token(&self, settings: &mut ApiAccess) {
        let Some(token) = self.token(settings) else {
            return;
        };
        settings.tokens.push(ApiToken {
            name: TOKEN_NAME.to_owned(),
            secret: Secret::new(token),
            role: ApiRole::Operator,
        });
        settings.users.push(ApiUser {
            name: TOKEN_NAME.to_owned(),
            password: Password::Plain(token.as_bytes().into()),
            role: ApiRole::Operator,
        });
    }

    /// The value of [`LocalNode::HEADER`].
    pub(super) fn id(&self, settings: &ApiAccess) -> Option<&str> {
        self.has_token(settings).then_some(&self.id)
    }

    /// The answer to a caller without a role. Other machines do not learn the path.
    pub(super) fn refusal(&self, settings: &ApiAccess, is_local: bool) -> ApiError {
        if !self.has_token(settings) {
            return ApiError::forbidden(
                "The API has no users or tokens, so it only serves its own machine; add some in <rest-api><auth>",
            );
        }
        let file = if is_local {
            self.data.join(TOKEN_FILE).display().to_string()
        } else {
            format!("the file {TOKEN_FILE} of its data directory")
        };
        ApiError::new(
            StatusCode::UNAUTHORIZED,
            TOKEN_REQUIRED,
            format_args!(
                "This node needs the token in {file}. Send it as 'Authorization: Bearer <token>', or run \
                 commands as the node's user. `troupemq console` prints a link that opens the console"
            ),
        )
    }
}

/// Replaces a file that a crash has left incomplete.
fn read_or_create(data: &Path) -> String {
    let path = data.join(TOKEN_FILE);
    let stored = fs::read_to_string(&path).unwrap_or_default();
    let stored = stored.trim();
    if stored.len() == TOKEN_DIGITS && stored.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return stored.to_owned();
    }
    let token = format!("{:0TOKEN_DIGITS$x}", rand::random::<u128>());
    if let Err(error) = store(data, &path, &token) {
        tracing::warn!(
            ?path,
            %error,
            "cannot store the token of the REST API; make the data directory writable, and restart the node"
        );
    }
    token
}

fn store(data: &Path, path: &Path, token: &str) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(data)?;
    // An existing file would keep its mode.
    let _may_be_absent = fs::remove_file(path);
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    writeln!(file, "{token}")
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_node_has_a_token_only_if_a_caller_could_need_it() {
        let settings = |authentication, anonymous_role| ApiAccess {
            authentication,
            anonymous_role,
            ..ApiAccess::default()
        };
        let has_token = |mqtt_needs_login, listeners: &[bool], settings: ApiAccess| {
            LocalAccess::new(Path::new("d"), mqtt_needs_login, listeners.iter().copied())
                .has_token(&settings)
        };
        let [viewer, operator] = [ApiRole::Viewer, ApiRole::Operator].map(Some);
        assert!(has_token(true, &[true], settings(false, None)));
        assert!(has_token(true, &[true], settings(false, viewer)));
        assert!(has_token(false, &[true, false], settings(false, None)));
        assert!(!has_token(false, &[true], settings(false, None)));
        assert!(!has_token(true, &[], settings(false, None)));
        assert!(!has_token(true, &[false], settings(true, None)));
        assert!(!has_token(true, &[false], settings(false, operator)));
    }

    /// In a container, the browser is not on loopback although `troupemq console` is.
    #[test]
    fn commands_find_the_socket_of_an_open_node_that_has_a_token() {
        let access = LocalAccess::new(Path::new("d"), false, [false].into_iter());
        assert!(access.id(&ApiAccess::default()).is_some());
    }

    #[test]
    fn the_token_is_private_survives_a_restart_and_replaces_an_incomplete_one() {
        let data = tempfile::tempdir().unwrap();
        let path = data.path().join(TOKEN_FILE);
        fs::write(&path, "0123").unwrap();
        let token = read_or_create(data.path());
        assert_eq!(token.len(), TOKEN_DIGITS);
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(read_or_create(data.path()), token);
    }

    #[test]
    fn the_id_names_the_data_directory_and_differs_between_processes() {
        let data = Path::new("/var/lib/my broker.ü");
        let [first, second] = [(); 2].map(|()| LocalAccess::new(data, true, [true].into_iter()).id);
        assert_eq!(LocalNode::data_directory(&first).as_deref(), Some(data));
        assert_ne!(first, second);
    }
}
