//! A property test: no packet to a tenant holds a prefix, or text that only another tenant sent.
//!
//! Two tenants act at random, mostly with equal client ids, topics and group names. Each puts its
//! own secret into everything that it sends.

use std::sync::{Arc, Mutex};

use troupemq_mqtt::QoS::{AtLeastOnce, AtMostOnce, ExactlyOnce};
use troupemq_mqtt::ReasonCode::{DisconnectWithWillMessage, Success};
use troupemq_mqtt::packet::{Publish, RetainHandling, SubscriptionOptions};

use super::{Platform, tenant};
use crate::cluster::faults::random::Random;
use crate::harness::client::{Client, Options, Seen, Tap, publish};
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

/// A tenant replaces `SECRET` in these names with its secret.
const CLIENT_IDS: [&str; 3] = ["pump", "valve", "SECRET"];
const TOPICS: &[&str] = &["a", "a/b", "a/SECRET", "SECRET/b", "/a", "1/a", "../a"];
const FILTERS: &[&str] = &[
    "#",
    "+",
    "+/+",
    "a/#",
    "$share/g/#",
    "$share/g/a/+",
    "$share/SECRET/+",
    "$share/g/$dropped/#",
    "$client-events/#",
    "$SYS/#",
];

/// Each tenant must receive packets with these texts. Only shared subscriptions have a Subscription
/// Identifier.
const COVERAGE: &[&str] = &[
    "will of",
    "retain: true",
    "subscription_identifiers: [1]",
    "session_present: true",
    "$dead/",
    "$dropped/",
    "$expired/",
    "reason_string: Some",
];

struct Tenant {
    prefix: &'static str,
    secret: &'static str,
    /// The debug form of each packet that a client has received.
    received: Arc<Mutex<Vec<String>>>,
    clients: [Option<Box<Client>>; CLIENT_IDS.len()],
    has_session: [bool; CLIENT_IDS.len()],
}

impl Tenant {
    fn new(prefix: &'static str, secret: &'static str) -> Self {
        Self {
            prefix,
            secret,
            received: Arc::default(),
            clients: Default::default(),
            has_session: Default::default(),
        }
    }

    fn login(&self, client_id: &str) -> Options {
        let received = Arc::clone(&self.received);
        let tap = Tap::new(move |seen| {
            if let Seen::Received(packet) = seen {
                received.lock().unwrap().push(format!("{packet:?}"));
            }
        });
        tenant(self.prefix, &client_id.replace("SECRET", self.secret))
            .username(self.secret)
            .persistent()
            .tapped(tap)
    }

    fn packet_with(&self, text: &str) -> Option<String> {
        self.received
            .lock()
            .unwrap()
            .iter()
            .find(|packet| packet.contains(text))
            .cloned()
    }

    /// Returns a subscriber of the reports. Causes a dead and an expired message, which random
    /// steps rarely do.
    async fn watch_reports(&self, platform: &Platform) -> Client {
        let mut watcher = platform
            .connect(
                self.login("watcher"),
                &["$dead/#", "$dropped/#", "$expired/#"],
            )
            .await;
        watcher
            .publish("late", self.secret.as_bytes(), AtLeastOnce)
            .await;
        platform
            .connect(self.login("sleeper"), &["late"])
            .await
            .disconnect()
            .await;
        let mut expiring = publish("late", self.secret.as_bytes(), AtLeastOnce);
        expiring.properties.message_expiry_interval = Some(1);
        watcher.try_publish(expiring).await.unwrap();
        watcher
    }

    async fn step(&mut self, platform: &Platform, random: &mut Random) {
        let index = random.index(CLIENT_IDS.len());
        let [topic, filter] =
            [TOPICS, FILTERS].map(|names| random.one_of(names).replace("SECRET", self.secret));
        let qos = random.one_of(&[AtMostOnce, AtLeastOnce, ExactlyOnce]);
        let Some(mut client) = self.clients[index].take() else {
            let is_clean = random.below(4) == 0;
            let options = self
                .login(CLIENT_IDS[index])
                .clean_start(is_clean)
                .maximum_packet_size(random.one_of(&[300, 3000]));
            let client = platform
                .connect(
                    options
                        .will(&topic, &format!("will of {}", self.secret), 0)
                        .retained_will(),
                    &[],
                )
                .await;
            assert_eq!(
                client.session_present(),
                self.has_session[index] && !is_clean
            );
            self.clients[index] = Some(Box::new(client));
            self.has_session[index] = true;
            return;
        };
        client.ping().await;
        match random.below(10) {
            0 => {
                client
                    .disconnect_with(random.one_of(&[Success, DisconnectWithWillMessage]))
                    .await;
                return;
            }
            1 => {
                client
                    .start_publish(publish(&format!("$SYS/{topic}"), b"", qos))
                    .await
                    .unwrap();
                client.closed().await;
                return;
            }
            2 => client.unsubscribe(&filter).await,
            3..=5 => {
                let options = SubscriptionOptions {
                    qos,
                    no_local: false,
                    retain_as_published: false,
                    retain_handling: RetainHandling::Send,
                };
                client
                    .subscribe_as(&filter, options, filter.starts_with("$share/").then_some(1))
                    .await;
            }
            _ => {
                let payload = self.secret.repeat(random.one_of(&[1, 1, 50]));
                let mut packet = Publish {
                    retain: random.below(3) == 0,
                    ..publish(&topic, payload.as_bytes(), qos)
                };
                packet.properties.response_topic = Some(self.secret.into());
                packet
                    .properties
                    .user_properties
                    .push(("from".into(), self.secret.into()));
                assert!(!client.try_publish(packet).await.unwrap().is_error());
            }
        }
        self.clients[index] = Some(client);
    }
}

async fn check(seed: u64, steps: usize) {
    println!("seed {seed}");
    let _permit = acquire(Weight::Node);
    let platform = Platform::start().await;
    let mut random = Random::new(seed);
    let mut tenants = [
        Tenant::new("prefix1/", "secret-one"),
        Tenant::new("prefix11/", "secret-two"),
    ];
    let mut watchers = Vec::new();
    for tenant in &tenants {
        watchers.push(Box::pin(tenant.watch_reports(&platform)).await);
    }
    for _ in 0..steps {
        let index = random.index(tenants.len());
        Box::pin(tenants[index].step(&platform, &mut random)).await;
        watchers[index].ping().await;
    }
    for text in COVERAGE {
        wait::until_async(
            &format!("each tenant has received {text}"),
            SOON,
            async || {
                let clients = tenants
                    .iter_mut()
                    .flat_map(|tenant| &mut tenant.clients)
                    .filter_map(Option::as_deref_mut);
                for client in clients.chain(&mut watchers) {
                    client.ping().await;
                }
                tenants
                    .iter()
                    .all(|tenant| tenant.packet_with(text).is_some())
                    .then_some(())
            },
        )
        .await;
    }
    for (tenant, other) in tenants.iter().zip(tenants.iter().rev()) {
        for text in [other.secret, "prefix1", "mount:"] {
            assert_eq!(
                tenant.packet_with(text),
                None,
                "{} has received {text}",
                tenant.prefix
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_packet_to_a_tenant_holds_what_only_another_tenant_sent() {
    check(1, 500).await;
}

mod slow {
    #[tokio::test(flavor = "multi_thread")]
    async fn tenants_are_isolated_with_more_seeds() {
        for seed in 2..6 {
            super::check(seed, 2000).await;
        }
    }
}
