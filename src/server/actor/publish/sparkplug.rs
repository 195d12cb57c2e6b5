//! Retains the births of Sparkplug edge nodes and devices, as an aware server does.

use std::sync::Arc;

use bytestring::ByteString;

use super::{Published, publish};
use crate::actor::context::ServerContext;
use crate::actor::mailbox::clock;
use crate::cluster::PublishSequence;
use crate::mqtt::{Message, QoS};
use crate::replica::{Command, ShardId, State};
use crate::signal::namespace::TOPIC_BYTES_MAX;
use crate::signal::sparkplug::{CERTIFICATES, Certificate, certificate_of, split_prefix};

/// Whether `with_certificate` retains the message.
pub(crate) fn has_certificate(node: &ServerContext, message: &Message) -> bool {
    node.is_sparkplug_aware
        && matches!(
            certificate_of(own_topic(node, message)),
            Some(Certificate::NodeBirth | Certificate::DeviceBirth)
        )
}

/// The topic without the publisher's mount point, if that leaves the topic of a certificate.
pub(crate) fn own_topic<'a>(node: &ServerContext, message: &'a Message) -> &'a str {
    if !node.has_tenants() {
        return &message.topic;
    }
    let (prefix, own) = split_prefix(&message.topic);
    // With shared client ids, only the session has the prefix.
    let has_prefix = |client: &ByteString| {
        let read = |state: &State| {
            state.stored_session(client).and_then(|it| it.mount_point()) == Some(prefix)
        };
        node.read(node.shard_of(client), read) == Some(true)
    };
    if prefix.is_empty()
        || node.tenant_of(message) == Some(prefix)
        || message.publisher().is_some_and(has_prefix)
    {
        own
    } else {
        &message.topic
    }
}

/// Publishes the certificate of a birth that was routed as `birth`. The result is the birth's, once
/// both are stored. A limit that refuses the certificate reports it on `$dropped`.
pub(crate) fn with_certificate(
    node: &ServerContext,
    message: &Message,
    birth: Published,
    sequence: &Arc<PublishSequence>,
) -> Published {
    if matches!(birth, Published::Done(code) if code.is_error()) {
        return birth;
    }
    let topic = certificate_topic(&message.topic);
    if topic.len() > TOPIC_BYTES_MAX {
        node.metrics.own.addon_topics_too_long_total.inc();
        return birth;
    }
    let certificate = Arc::new(Message {
        topic,
        retain: true,
        qos: QoS::AtMostOnce,
        ..message.clone()
    });
    let Published::Stored(certificate) = publish(node, &certificate, false, Some(sequence)) else {
        return birth;
    };
    // A single node retains a QoS 0 message without a flush, which an acknowledgement needs.
    let to_flush = (node.cluster())
        .filter(|cluster| message.qos != QoS::AtMostOnce && !cluster.has_peers())
        .map(|cluster| (cluster.clone(), certificate_shard(node, &message.topic)));
    Published::Stored(Box::pin(async move {
        let code = match birth {
            Published::Done(code) => code,
            Published::Stored(stored) => stored.await?,
        };
        certificate.await?;
        if let Some((cluster, shard)) = to_flush {
            cluster.submit(shard, Command::no_op()).await?;
        }
        Ok(code)
    }))
}

/// The client that published the last birth on a topic.
pub(crate) fn last_publisher(node: &ServerContext, birth_topic: &str) -> Option<ByteString> {
    let topic = certificate_topic(birth_topic);
    let range = node.read(node.shard_of(&topic), |state| {
        state.retained_range(&topic, None, 1, clock::wall_ms())
    })?;
    range.messages.first()?.publisher().cloned()
}

/// The shard that retains the certificate of a birth.
pub(crate) fn certificate_shard(node: &ServerContext, birth_topic: &str) -> ShardId {
    node.shard_of(&certificate_topic(birth_topic))
}

fn certificate_topic(birth_topic: &str) -> ByteString {
    format!("{CERTIFICATES}{birth_topic}").into()
}
