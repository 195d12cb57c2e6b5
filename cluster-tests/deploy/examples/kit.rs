//! Helpers shared by the stories: an example's files, a node that runs them, its users, and output
//! formatting.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tempfile::TempDir;
use troupemq_mqtt::packet::Publish;
use troupemq_mqtt::{QoS, ReasonCode};

use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::config::{self, Config};
use crate::harness::node::Node;
use crate::harness::repository;
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::{address, way};

pub(crate) fn examples() -> PathBuf {
    repository().join("config/examples")
}

/// A copy of an example, with a key and a certificate.
pub(crate) struct Files {
    directory: TempDir,
    pki: Pki,
}

impl Files {
    pub(crate) fn copy(name: &str) -> Self {
        Self::with_keys(&examples().join(name), &["conf/tls.crt", "conf/tls.key"])
    }

    /// Copies the whole folder, with the files that `tls.xml` needs.
    pub(crate) fn copy_all() -> Self {
        let files = Self::with_keys(&examples(), &["tls.crt", "tls.key"]);
        fs::copy(files.pki.path().join("ca.pem"), files.path().join("ca.crt")).expect("a file");
        files
    }

    fn with_keys(from: &Path, keys: &[&str]) -> Self {
        let directory = tempfile::Builder::new()
            .prefix("story-")
            .tempdir()
            .expect("a directory");
        copy(from, directory.path());
        let files = Self {
            directory,
            pki: Pki::new(),
        };
        for name in keys {
            fs::copy(files.pki.path().join("server.pem"), files.path().join(name)).expect("a file");
        }
        files
    }

    pub(crate) fn path(&self) -> &Path {
        self.directory.path()
    }

    pub(crate) fn conf(&self) -> PathBuf {
        self.path().join("conf")
    }
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let path = entry.expect("an entry").path();
        let target = to.join(path.file_name().expect("a name"));
        if path.is_dir() {
            copy(&path, &target);
        } else {
            fs::copy(&path, &target).expect("a file");
        }
    }
}

/// A node that runs an example's files, with only the ports and addresses changed.
pub(crate) struct Story {
    files: Files,
    pub node: Node,
}

impl Story {
    pub(crate) fn start(name: &str) -> Self {
        let files = Files::copy(name);
        let config = read(&files.conf().join("config.xml"));
        let any = config
            .split("<port>")
            .map(|part| part.split_once("</port>").map_or(part, |(_, rest)| rest));
        let config = any
            .collect::<Vec<_>>()
            .join("<port>0</port>")
            .replace("0.0.0.0", "127.0.0.1");
        let declared = Some(read(
            &files.conf().join("declared-shared-subscriptions.xml"),
        ));
        let config = Config {
            files: Some(config::Files { config, declared }),
            ..Config::default()
        };
        let mut node = Node::within(&files.conf(), name, config);
        node.start();
        Self { files, node }
    }

    /// The address of a relay through which a plain client reaches the TLS listener of this kind.
    pub(crate) async fn by(&self, kind: &str) -> SocketAddr {
        way(kind, &self.files.pki, None)
            .relay(address(&self.node, kind))
            .await
    }
}

/// A user of the examples logs in with `<name>-secret`.
pub(crate) fn login(user: &str, client_id: &str) -> Options {
    Options::v5(client_id)
        .username(user)
        .password(&format!("{user}-secret"))
}

/// Subscribing to a `$` topic needs an explicit permission.
pub(crate) async fn may_not_subscribe(client: &mut Client, filters: &[&str]) {
    for filter in filters {
        assert_eq!(
            client.subscribe(filter, QoS::AtLeastOnce).await,
            ReasonCode::NotAuthorized,
            "{filter}"
        );
    }
}

/// Publishing to a `$` topic is a protocol error and closes the connection.
pub(crate) async fn may_not_publish(mut client: Client, topic: &str) {
    client
        .start_publish(publish(topic, b"forged", QoS::AtLeastOnce))
        .await
        .expect("sent");
    assert_eq!(
        client.closed().await,
        Some(ReasonCode::ProtocolError),
        "{topic}"
    );
}

/// Formats an add-on message as one line: time, topic, client, reason, payload and original user
/// properties.
pub(crate) fn line(message: &Publish, space: &str) -> String {
    let own = |name: &str| user_property(message, &format!("hmq-{space}-{name}"));
    let time = own("timestamp")
        .and_then(|at_ms| at_ms.parse().ok())
        .map_or_else(String::new, time);
    let who = own("client").or(own("shared-subscription")).unwrap_or("-");
    let why = own("reason").map_or_else(String::new, |reason| format!("  {reason}"));
    let before = message
        .properties
        .user_properties
        .iter()
        .filter(|(name, _)| !name.starts_with("hmq-"));
    let before: String = before
        .map(|(name, value)| format!("  {name}={value}"))
        .collect();
    format!(
        "{time}  {}  {}: {who}{why}  {}{before}",
        message.topic,
        own("origin").unwrap_or("-"),
        text(message)
    )
}

pub(crate) fn text(message: &Publish) -> String {
    String::from_utf8_lossy(&message.payload).into_owned()
}

/// Time of the day, UTC.
pub(crate) fn time(at_ms: u64) -> String {
    let s = at_ms / 1000;
    let ms = at_ms % 1000;
    format!(
        "{:02}:{:02}:{:02}.{ms:03}",
        s / 3600 % 24,
        s / 60 % 60,
        s % 60
    )
}

fn read(path: &Path) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
