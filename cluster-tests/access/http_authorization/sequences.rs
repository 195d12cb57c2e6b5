//! A property of every authenticator: after any withdrawal, a tenant's device gets no message and
//! publishes no Will, and the other devices lose neither.
//!
//! Each change meets a connected and an offline device. The seed chooses their order, the MQTT
//! versions, and whether the node restarts before the Wills are due.

use std::collections::BTreeSet;
use std::fs;
use std::net::SocketAddr;
use std::time::Duration;

use aws_lc_rs::digest::{SHA512, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::{Backend, end_session, mqtt_3_user, user, wait_until_offline};
use crate::access::users::read_check::Dice;
use crate::access::users::{connack, enable_with, put_role};
use crate::admin::rest::api::Api;
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::jwt::{hs256, in_s};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::rbac::{Rbac, User};
use crate::harness::{SOON, wait};
use crate::integrations::postgresql::server::Postgres;
use crate::mqtt::transports::pki::Pki;
use crate::mqtt::transports::relay::Way;

const SECRET: &str = "a secret that has at least 32 bytes";
const FILE_ROLES: &[(&str, &[&str])] = &[("all", &["#"]), ("other", &["other"])];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Authenticator {
    BuiltIn,
    Certificate,
    FileRbac,
    Mosquitto,
    Jwt,
    Http,
    Postgres,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Change {
    Nothing,
    Ban,
    /// The authorization service denies all topics.
    Deny,
    Narrow,
    Delete,
    /// From the tenant `a` to `b`.
    Move,
    /// A new password, or a revoked certificate.
    Credentials,
}

impl Authenticator {
    fn changes(self) -> &'static [Change] {
        use Change::{Ban, Credentials, Delete, Deny, Move, Narrow, Nothing};
        match self {
            Self::Jwt => &[Nothing, Ban, Deny, Narrow],
            Self::FileRbac | Self::Mosquitto => &[Nothing, Ban, Deny, Narrow, Delete],
            _ => &[Nothing, Ban, Deny, Narrow, Delete, Move, Credentials],
        }
    }

    fn has_files(self) -> bool {
        matches!(self, Self::FileRbac | Self::Mosquitto)
    }
}

/// Its name is also that of its user and its role.
#[derive(Debug, Clone)]
struct Device {
    name: String,
    change: Change,
    is_offline: bool,
}

impl Device {
    fn key(&self) -> String {
        format!("mount:a/#{}", self.name)
    }

    fn topic(&self) -> &'static str {
        if self.change == Change::Narrow {
            "other"
        } else {
            "#"
        }
    }

    fn team(&self) -> &'static str {
        if self.change == Change::Move {
            "b"
        } else {
            "a"
        }
    }

    fn password(&self) -> &'static str {
        if self.change == Change::Credentials {
            "new"
        } else {
            "pw"
        }
    }
}

struct Site {
    authenticator: Authenticator,
    has_service: bool,
    backend: Backend,
    rbac: Rbac,
    folder: tempfile::TempDir,
    pki: Pki,
    postgres: Option<Postgres>,
}

impl Site {
    fn start(&self) -> Node {
        let mut config = Config::default();
        let mut inside = format!(
            "<jwt><secret>{SECRET}</secret><allow-any-audience>true</allow-any-audience></jwt>"
        );
        let mut http = String::new();
        match self.authenticator {
            Authenticator::BuiltIn | Authenticator::Jwt => {}
            Authenticator::Certificate => {
                config = crate::mqtt::transports::config(&self.pki, "REQUIRED", SOON);
                inside += "<client-certificate/>";
            }
            Authenticator::FileRbac => {
                inside += &format!(
                    "<file-rbac><folder>{}</folder></file-rbac>",
                    self.rbac.path().display()
                )
            }
            Authenticator::Mosquitto => {
                config.more += &format!(
                    "<mosquitto-access><policy><password-file>{0}/passwd</password-file><acl-file>{0}/acl</acl-file></policy></mosquitto-access>",
                    self.folder.path().display()
                )
            }
            Authenticator::Http => http += &format!("<url>{}</url>", self.backend.logins.url),
            Authenticator::Postgres => {
                inside += &crate::integrations::postgresql::section(
                    &self.postgres.as_ref().unwrap().url(),
                    "<password-query>SELECT encode(sha256(password), 'hex') AS password_hash, team FROM users WHERE name = $1</password-query>\
                 <permissions-query>SELECT 'allow' AS permission, 'all' AS action, topic FROM users WHERE name = $1</permissions-query>",
                )
            }
        }
        if self.has_service {
            http += &format!(
                "<authorize><url>{}</url></authorize>",
                self.backend.topics.url
            );
        }
        if !http.is_empty() {
            inside += &format!("<http>{http}</http>");
        }
        // The users of a file have no attributes.
        let tenant = if self.authenticator.has_files() {
            "a"
        } else {
            "${{attr.team}}"
        };
        config.listener_options = format!("<mount-point>{tenant}/</mount-point>");
        config.listeners = config
            .listeners
            .replace("<port>", &format!("{}<port>", config.listener_options));
        enable_with(&mut config, &inside);
        crate::access::users::allow_without_prefix(&mut config, &[]);
        let mut node = Node::new(config);
        node.log = Some("info");
        node.start();
        node
    }

    /// Gives the devices to the files, the service and the database.
    fn write(&self, devices: &[Device]) {
        let kept: Vec<Device> = devices
            .iter()
            .filter(|it| it.change != Change::Delete)
            .cloned()
            .collect();
        let each = |line: &dyn Fn(&Device) -> String| kept.iter().map(line).collect::<String>();
        let users: Vec<_> = kept
            .iter()
            .map(|it| User::password(&it.name, "pw", &it.topic().replace('#', "all")))
            .collect();
        self.rbac.write(&users, FILE_ROLES);
        let salt = STANDARD.encode("twelve bytes");
        let hash = STANDARD.encode(digest(&SHA512, b"pwtwelve bytes"));
        fs::write(
            self.folder.path().join("passwd"),
            each(&|it| format!("{}:$6${salt}${hash}\n", it.name)),
        )
        .unwrap();
        fs::write(
            self.folder.path().join("acl"),
            each(&|it| format!("user {}\ntopic {}\n", it.name, it.topic())),
        )
        .unwrap();
        if let Some(postgres) = &self.postgres {
            let rows = each(&|it| {
                format!(
                    "INSERT INTO users VALUES ('{}', '{}', '{}', '{}');",
                    it.name,
                    it.password(),
                    it.team(),
                    it.topic()
                )
            });
            postgres.sql(&format!(
                "CREATE TABLE IF NOT EXISTS users (name text, password bytea, team text, topic text);\
                 GRANT SELECT ON users TO broker; DELETE FROM users; {rows}"
            ));
        }
        let all = devices.to_vec();
        self.backend.topics.respond(move |request| {
            let is_denied = all
                .iter()
                .any(|it| request["username"] == it.name && it.change == Change::Deny);
            (
                200,
                json!({"result": if is_denied { "deny" } else { "ignore" }}).to_string(),
            )
        });
        self.backend.logins.respond(move |request| {
            let known = kept.iter().find(|it| request["username"] == it.name && request["password"] == it.password());
            known.map_or((404, String::new()), |it| {
                let answer = json!({"result": "allow", "permissions": [{"topic": it.topic()}], "client_attrs": {"team": it.team()}});
                (200, answer.to_string())
            })
        });
    }

    fn has_built_in_users(&self) -> bool {
        matches!(
            self.authenticator,
            Authenticator::BuiltIn | Authenticator::Certificate
        )
    }

    /// Creates the device's role and user, and returns where and how it logs in.
    async fn enrol(&self, node: &Node, name: &str, is_mqtt_3: bool) -> (SocketAddr, Options) {
        let api = Api::of(node);
        put_role(&api, name, &["#"]).await;
        if self.has_built_in_users() {
            api.put(
                &format!("access/users/{name}"),
                &json!({"password": "pw", "roles": [name], "attributes": {"team": "a"}}),
            )
            .await;
        }
        let options = if is_mqtt_3 {
            mqtt_3_user(name)
        } else {
            user(name)
        };
        match self.authenticator {
            Authenticator::Jwt => (node.mqtt(), options.password(&token(name, "a"))),
            Authenticator::Certificate => {
                let way = Way {
                    tls: Some(self.pki.client(Some((name, &[])))),
                    ..Way::default()
                };
                let broker = crate::mqtt::transports::address(node, "TCP Listener with TLS");
                (
                    way.relay(broker).await,
                    Options::of(options.version(), name),
                )
            }
            _ => (node.mqtt(), options),
        }
    }

    /// What the operator does at the broker.
    async fn withdraw(&self, api: &Api, device: &Device, certificate: Option<&str>) {
        let Device { name, change, .. } = device;
        let user = format!("access/users/{name}");
        match (change, certificate) {
            (Change::Nothing | Change::Deny, _) => {}
            (Change::Ban, _) => {
                _ = api
                    .post("mqtt/bans", &json!({"clientId": device.key()}))
                    .await
            }
            (Change::Narrow, _) => put_role(api, name, &["other"]).await,
            _ if !self.has_built_in_users() => {}
            (Change::Delete, _) => _ = api.delete(&user).await,
            (Change::Move, _) => _ = api.put(&user, &json!({"attributes": {"team": "b"}})).await,
            (Change::Credentials, None) => _ = api.put(&user, &json!({"password": "new"})).await,
            (Change::Credentials, Some(sha256)) => {
                _ = api
                    .put(&format!("access/revoked-certificates/{sha256}"), &json!({}))
                    .await
            }
        }
        if self.has_service
            || matches!(
                self.authenticator,
                Authenticator::Http | Authenticator::Postgres
            )
        {
            let (status, body) = api.delete(&format!("access/cache?username={name}")).await;
            assert_eq!(status, 200, "{device:?}: {body}");
        }
    }
}

fn token(name: &str, team: &str) -> String {
    hs256(
        SECRET,
        &json!({"sub": name, "exp": in_s(600), "roles": [name], "team": team}),
    )
}

async fn run(authenticator: Authenticator) {
    let _permit = acquire(Weight::Node);
    let seed: u64 = std::env::var("TROUPEMQ_FAULTS_SEED").map_or(1, |seed| seed.parse().unwrap());
    println!("seed {seed}");
    let mut dice = Dice(seed.wrapping_add(authenticator as u64));
    let postgres = (authenticator == Authenticator::Postgres).then(Postgres::ready);
    if matches!(postgres, Some(None)) {
        return;
    }
    let mut site = Site {
        authenticator,
        has_service: false,
        backend: Backend::start().await,
        rbac: Rbac::new(&[], FILE_ROLES, ""),
        folder: tempfile::tempdir().unwrap(),
        pki: Pki::new(),
        postgres: postgres.flatten(),
    };
    for has_service in [false, true] {
        site.has_service = has_service;
        let mut devices = Vec::new();
        for &change in authenticator
            .changes()
            .iter()
            .filter(|it| has_service || **it != Change::Deny)
        {
            for is_offline in [false, true] {
                let name = format!("{change:?}-{is_offline}-{has_service}");
                devices.insert(
                    dice.below(devices.len() + 1),
                    Device {
                        name,
                        change,
                        is_offline,
                    },
                );
            }
        }
        Box::pin(run_sequence(&site, &devices, &mut dice)).await;
    }
}

async fn run_sequence(site: &Site, devices: &[Device], dice: &mut Dice) {
    let unchanged = |it: &Device| Device {
        change: Change::Nothing,
        ..it.clone()
    };
    site.write(&devices.iter().map(unchanged).collect::<Vec<_>>());
    let mut node = site.start();
    let api = Api::of(&node);
    put_role(&api, "hub", &["#"]).await;
    let hub = user("hub").password(&token("hub", "a"));
    let watcher = hub.clone().named("watcher").persistent();
    Client::subscribed(node.mqtt(), &watcher, &["will"])
        .await
        .disconnect()
        .await;

    let mut logins = Vec::new();
    let mut connected = Vec::new();
    for device in devices {
        // MQTT 3 has no Will Delay.
        let is_mqtt_3 = !device.is_offline && dice.below(2) == 0;
        let (address, options) = site.enrol(&node, &device.name, is_mqtt_3).await;
        let delay_s = if device.is_offline { 250 } else { 0 };
        let with_will = options
            .clone()
            .persistent()
            .will("will", &device.name, delay_s);
        let client = Client::subscribed(address, &with_will, &["orders"]).await;
        let diagnosis = api
            .json(&format!(
                "mqtt/clients/{}/diagnosis",
                crate::admin::rest::api::encoded(&device.key())
            ))
            .await;
        logins.push((address, options, diagnosis));
        if device.is_offline {
            client.reset();
            wait_until_offline(&api, &device.key()).await;
        } else {
            connected.push((device, client));
        }
    }

    site.write(devices);
    if site.authenticator.has_files() {
        wait::until("the files are reloaded", SOON, || {
            node.stderr().contains("reloaded ").then_some(())
        });
    }
    for (device, (.., diagnosis)) in devices.iter().zip(&logins) {
        site.withdraw(&api, device, diagnosis["certificateSha256"].as_str())
            .await;
    }
    // A moved device returns, but to its new tenant. The others cannot log in from a cache.
    for (device, (address, options, _)) in
        devices.iter().zip(&logins).filter(|(it, _)| !it.is_offline)
    {
        match device.change {
            Change::Move => connected.push((
                device,
                Client::subscribed(*address, options, &["orders"]).await,
            )),
            Change::Ban | Change::Delete | Change::Credentials => {
                assert!(connack(*address, options).await.is_error(), "{device:?}")
            }
            Change::Nothing | Change::Deny | Change::Narrow => {}
        }
    }
    Client::connect(node.mqtt(), &hub)
        .await
        .publish("orders", b"m", AtLeastOnce)
        .await;
    connected.sort_by_key(|(device, _)| device.change != Change::Nothing);
    for (device, client) in &mut connected {
        let is_kept = device.change == Change::Nothing;
        let within = if is_kept {
            SOON
        } else {
            Duration::from_millis(20)
        };
        assert_eq!(
            client.try_message(within).await.is_ok(),
            is_kept,
            "{device:?}"
        );
    }

    if dice.below(2) == 0 {
        node.kill();
        node.start();
    }
    let api = Api::of(&node);
    for device in devices {
        end_session(&api, &device.key()).await;
    }
    let mut watcher = Client::connect(node.mqtt(), &watcher).await;
    let kept = devices.iter().filter(|it| it.change == Change::Nothing);
    let mut owed: BTreeSet<_> = kept.map(|it| it.name.clone()).collect();
    while !owed.is_empty() {
        let name = watcher.text().await;
        assert!(owed.remove(&name), "the Will of {name} was published");
    }
    watcher.nothing().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_the_access_of_a_built_in_user() {
    run(Authenticator::BuiltIn).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_the_access_of_a_certificate() {
    run(Authenticator::Certificate).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_the_access_of_a_user_of_file_rbac() {
    run(Authenticator::FileRbac).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_the_access_of_a_user_of_a_password_file() {
    run(Authenticator::Mosquitto).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_the_access_of_a_token() {
    run(Authenticator::Jwt).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_the_access_of_an_http_login() {
    run(Authenticator::Http).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_withdrawal_ends_the_access_of_a_postgresql_login() {
    run(Authenticator::Postgres).await;
}
