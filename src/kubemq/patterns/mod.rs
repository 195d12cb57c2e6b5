//! The operations of the five patterns, which the MQTT and gRPC front ends share.

pub mod channels;
pub mod events;
mod once;
mod pending;
pub mod queue;
mod receivers;
pub mod rpc;
pub mod store;

use std::sync::Arc;

use bytestring::ByteString;
use troupemq_server::actor::ServerContext;
use troupemq_server::consumer::{LiveLimits, LiveSubscription, Overflow, SubscribeError};
use troupemq_server::internal_client::InternalClient;
use troupemq_session::kubemq::Pattern;

use crate::settings::KubeMqSettings;
use channels::{Channels, Traffic};
use rpc::Rpc;

/// The patterns of one node.
pub(crate) struct Operations {
    pub settings: KubeMqSettings,
    pub client: InternalClient,
    pub channels: Channels,
    pub rpc: Rpc,
}

impl Operations {
    pub(crate) fn new(client: InternalClient, settings: KubeMqSettings) -> Self {
        let channels = Channels::new(Arc::clone(client.node()), settings.channels.clone());
        receivers::serve(client.node(), &channels);
        Self {
            rpc: Rpc::new(client.clone(), channels.clone(), &settings),
            settings,
            client,
            channels,
        }
    }

    pub(crate) fn node(&self) -> &Arc<ServerContext> {
        self.client.node()
    }

    /// Adds to the statistics of an events, commands or queries channel.
    pub(crate) fn count(&self, pattern: Pattern, channel: &str, traffic: Traffic) {
        self.channels.count(pattern, channel, traffic);
    }
}

/// A random id for a message or a request, in the form that KubeMQ's SDKs use.
pub(crate) fn new_id() -> ByteString {
    format!("{:032x}", rand::random::<u128>()).into()
}

/// Subscribes to a canonical filter. Of the subscribers with the same filter and a group, one gets
/// each message. A subscriber that falls `bytes_max` behind loses the newest messages.
async fn subscribe(
    client: &InternalClient,
    filter: &str,
    group: &str,
    bytes_max: usize,
) -> Result<LiveSubscription, SubscribeError> {
    // KubeMQ's `>` needs at least one token.
    let filter = filter
        .strip_suffix('#')
        .map_or_else(|| filter.to_owned(), |parent| format!("{parent}+/#"));
    let filter = if group.is_empty() {
        filter
    } else {
        format!("$share/{}/{filter}", share_name(group))
    };
    let limits = LiveLimits {
        name: "kubemq".into(),
        messages_max: usize::MAX,
        bytes_max,
        overflow: Overflow::DropNewest,
    };
    client.subscribe(&[filter], limits).await
}

/// Escapes the characters that a share name cannot have.
fn share_name(group: &str) -> String {
    let escape = |c: char| {
        if matches!(c, '/' | '+' | '#' | '%' | '\0') {
            format!("%{:02X}", u32::from(c))
        } else {
            c.to_string()
        }
    };
    group.chars().map(escape).collect()
}
