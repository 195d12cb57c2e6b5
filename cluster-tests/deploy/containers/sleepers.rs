//! Offline sessions that show whether queued messages survive.

use std::net::SocketAddr;

use troupemq_mqtt::QoS;

use crate::harness::client::{Client, Options};

/// Offline sessions that must receive every message queued for them.
pub(crate) struct Sleepers {
    ids: Vec<String>,
    queued: usize,
}

impl Sleepers {
    /// Creates the sessions on these servers in turn, disconnects them, and queues messages for
    /// them.
    pub(crate) async fn fall_asleep(
        servers: &[SocketAddr],
        name: &str,
        sessions: usize,
        messages: usize,
    ) -> Self {
        let ids: Vec<String> = (0..sessions)
            .map(|index| format!("{name}-sleeper-{index}"))
            .collect();
        for (index, id) in ids.iter().enumerate() {
            let mut client = Client::connect(
                servers[index % servers.len()],
                &Options::v5(id).persistent(),
            )
            .await;
            client
                .subscribe(&format!("{name}/{id}"), QoS::AtLeastOnce)
                .await;
            client.disconnect().await;
        }
        let mut sleepers = Self { ids, queued: 0 };
        sleepers.queue(servers, name, messages).await;
        sleepers
    }

    /// Queues `messages` more for each session.
    pub(crate) async fn queue(&mut self, servers: &[SocketAddr], name: &str, messages: usize) {
        let mut publisher =
            Client::connect(servers[0], &Options::v5(&format!("{name}-publisher"))).await;
        for number in self.queued..self.queued + messages {
            for id in &self.ids {
                publisher
                    .publish(
                        &format!("{name}/{id}"),
                        number.to_string().as_bytes(),
                        QoS::AtLeastOnce,
                    )
                    .await;
            }
        }
        publisher.disconnect().await;
        self.queued += messages;
    }

    /// Resumes each session and asserts that it receives all its messages once, in order.
    pub(crate) async fn wake_up(self, servers: &[SocketAddr]) {
        for (index, id) in self.ids.iter().enumerate() {
            let mut client = Client::connect(
                servers[index % servers.len()],
                &Options::v5(id).persistent(),
            )
            .await;
            assert!(client.session_present(), "the session of {id} is gone");
            for number in 0..self.queued {
                assert_eq!(client.text().await, number.to_string(), "{id}");
            }
            client.nothing().await;
            client.disconnect().await;
        }
    }
}
