//! Publishing for connectors and APIs, with the order, limits and backpressure of an MQTT client.

use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use futures_util::future::BoxFuture;

use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::actor::publish::admission::{Admission, Request, admit};
use crate::actor::publish::backpressure::Offer;
use crate::actor::publish::{self, Published, sparkplug};
use crate::actor::worker::paused_reads;
use crate::cluster::{PublishSequence, SubmitError};
use crate::internal_client::InternalClient;
use crate::mqtt::{Message, Origin, QoS, ReasonCode, SubscriptionIds, topic_name};
use crate::replica::consumer;
use crate::signal::{DropReason, Receiver};

/// Why a message was not stored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// Sending the message again cannot help.
    #[error("{0}")]
    Invalid(&'static str),
    /// The disk reserve, a full queue, or the limit of retained
    /// messages.
    #[error("a storage limit of the broker is reached; try again when consumers have caught up")]
    QuotaExceeded,
    /// The message may or may not be stored.
    #[error("the node is starting, or cannot reach a majority of its cluster; try again")]
    Unavailable,
}

/// Resolves when a message is stored as durably as its QoS requires, to whether it had a
/// subscriber. Dropping it does not withdraw the message.
pub type Receipt = BoxFuture<'static, Result<bool, PublishError>>;

/// Publishes messages in order. The caller checks permissions, and bounds the number and bytes of
/// the receipts that it has not awaited.
///
/// After `Unavailable` every later message fails too, so that none overtakes the failed one. Send
/// them again through a new publisher.
pub struct Publisher {
    node: Arc<ServerContext>,
    sequence: Arc<PublishSequence>,
    /// Messages that may be sent ahead of other waiting publishers.
    turn: u32,
}

/// The origin for the messages that a connector publishes. They can be retained, and `$dead` names
/// their origin as an extension.
pub fn origin(connector: &str) -> Origin {
    Origin::Client(consumer::client_id(connector))
}

/// The name that was given to [`origin`], if a connector published the message.
pub fn source_of(message: &Message) -> Option<&str> {
    consumer::name_of(message.publisher()?)
}

/// A message without properties that arrives now.
pub fn new_message(
    topic: impl Into<ByteString>,
    payload: Bytes,
    qos: QoS,
    origin: Origin,
) -> Message {
    Message {
        topic: topic.into(),
        payload,
        qos,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms: clock::wall_ms(),
        origin,
    }
}

impl InternalClient {
    pub fn publisher(&self) -> Publisher {
        Publisher {
            node: Arc::clone(self.node()),
            sequence: Arc::default(),
            turn: 0,
        }
    }
}

impl Publisher {
    /// Waits until the receivers have room, and routes the message. The broker's maximum QoS and
    /// message expiry apply. Its origin should be `Origin::Client`, such as [`origin`] gives.
    pub async fn send(&mut self, mut message: Message) -> Result<Receipt, PublishError> {
        let node = &self.node;
        apply_settings(node, &mut message)?;
        if let Some(client) = message
            .publisher()
            .filter(|client| node.settings.prevented.is_inbound(&message.topic, client))
        {
            let receiver = Receiver::Client(client.clone());
            let qos = message.qos;
            let retain = message.retain;
            let prevented =
                publish::delivery(&Arc::new(message), qos, retain, SubscriptionIds::new());
            node.signals.dropped(
                &prevented,
                receiver,
                DropReason::ExtensionPreventedInbound,
                clock::wall_ms(),
            );
            return Ok(Box::pin(std::future::ready(Ok(false))));
        }
        let message = Arc::new(message);
        let has_certificate = sparkplug::has_certificate(node, &message);
        let published = loop {
            if self.sequence.is_broken() || !node.accepts_messages() {
                self.sequence.mark_broken();
                return Err(PublishError::Unavailable);
            }
            if node.pauses_clients() || node.memory().storing.is_exceeded() {
                tokio::time::sleep(paused_reads::PAUSE).await;
                continue;
            }
            let wait = {
                let _routing =
                    (message.retain || has_certificate).then(|| node.live.routing_retained.read());
                let matches = publish::matches(node, &message);
                let offer = Some(Offer {
                    node,
                    has_turn: self.turn > 0,
                    behind: &[],
                    now_ms: clock::wall_ms(),
                });
                match admit(
                    node,
                    &message,
                    &matches,
                    Request {
                        can_reject: true,
                        exchange: None,
                        offer,
                    },
                ) {
                    Admission::Accept(reserved) => {
                        let routed = publish::route(
                            node,
                            &message,
                            &matches,
                            reserved,
                            Some(&self.sequence),
                        );
                        break if has_certificate {
                            sparkplug::with_certificate(node, &message, routed, &self.sequence)
                        } else {
                            routed
                        };
                    }
                    Admission::Wait(wait) => wait,
                    Admission::WaitForRoom(waiting) => waiting.wait,
                    Admission::Refuse(refusal) => break Published::Done(refusal.code()),
                }
            };
            self.turn = wait.turn.await.unwrap_or(1);
        };
        self.turn = self.turn.saturating_sub(1);
        // The caller may be a loop that never has to wait.
        tokio::task::coop::consume_budget().await;
        match published {
            Published::Done(code) => Ok(Box::pin(std::future::ready(Ok(result_of(Ok(code))?)))),
            Published::Stored(stored) => {
                // A task, so that the charge ends even while the caller waits in `send`.
                let charge = node.memory().storing.charge(message.memory_bytes());
                let waiting = tokio::spawn(async move {
                    let code = stored.await;
                    drop(charge);
                    code
                });
                Ok(Box::pin(async {
                    result_of(waiting.await.unwrap_or(Err(SubmitError::Unknown)))
                }))
            }
        }
    }

    /// Sends a message and waits for its receipt.
    pub async fn publish(&mut self, message: Message) -> Result<bool, PublishError> {
        self.send(message).await?.await
    }
}

fn result_of(stored: Result<ReasonCode, SubmitError>) -> Result<bool, PublishError> {
    match stored {
        Ok(ReasonCode::QuotaExceeded) => Err(PublishError::QuotaExceeded),
        Ok(code) if !code.is_error() => Ok(code != ReasonCode::NoMatchingSubscribers),
        Ok(_) | Err(_) => Err(PublishError::Unavailable),
    }
}

/// Checks what the codec and the session machine check for a client, because subscribers would
/// otherwise get a malformed packet.
fn apply_settings(node: &ServerContext, message: &mut Message) -> Result<(), PublishError> {
    let settings = &node.settings.session;
    let is_string = |text: &ByteString| u16::try_from(text.len()).is_ok() && !text.contains('\0');
    let is_topic = |text: &ByteString| is_string(text) && topic_name::is_valid(text);
    let mut strings = message
        .user_properties
        .iter()
        .flat_map(|(name, value)| [name, value])
        .chain(&message.content_type);
    let fault = if !is_topic(&message.topic) || !message.response_topic.iter().all(is_topic) {
        "a topic must have 1 to 65,535 bytes, and no `+`, `#` or U+0000"
    } else if message.topic.len() > usize::from(settings.max_topic_length) {
        "the topic is longer than <max-topic-length>"
    } else if !strings.all(is_string)
        || message
            .correlation_data
            .as_ref()
            .is_some_and(|data| u16::try_from(data.len()).is_err())
    {
        "a property has more than 65,535 bytes, or contains U+0000"
    } else if message.payload.len() + message.topic.len() > settings.max_packet_size_bytes as usize
    {
        "the message is larger than <max-packet-size>, or than a quarter of the node's memory"
    } else if message.retain && !settings.retained_messages {
        "retained messages are turned off"
    } else {
        message.qos = message.qos.min(settings.max_qos);
        message.message_expiry_interval = message
            .message_expiry_interval
            .into_iter()
            .chain(settings.message_expiry_max_s)
            .min();
        return Ok(());
    };
    Err(PublishError::Invalid(fault))
}
