//! Fixtures for actor tests.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::actor::auth::authorizer::{Question, RemoteAuthorizer, ServiceAnswer, Subject};
use crate::actor::context::ServerContext;
use crate::actor::context::resources::Resources;
use crate::actor::supervisor::AddonRenderer;
use crate::actor::worker::hub::Local;
use crate::addon::AddonSettings;
use crate::config::{ResourceSettings, Settings};
use crate::mqtt::{Message, Origin, QoS};
use crate::telemetry::Metrics;

/// The first arbiter of a node with the default settings and no cluster.
pub(super) fn local() -> Rc<Local> {
    local_with(&ResourceSettings::default(), |_| {})
}

/// Like [`local`], with other settings, on a machine with 1 GiB of memory.
pub(super) fn local_with(
    resources: &ResourceSettings,
    change: impl FnOnce(&mut Settings),
) -> Rc<Local> {
    Local::new(Arc::new(node(resources, change)), 0)
}

/// Like [`local`], with [`ByTopic`] as the authorization service.
pub(super) fn local_with_service() -> Rc<Local> {
    Local::new(
        Arc::new(
            node(&ResourceSettings::default(), |_| {}).with_authorizer(Some(Arc::new(ByTopic))),
        ),
        0,
    )
}

fn node(resources: &ResourceSettings, change: impl FnOnce(&mut Settings)) -> ServerContext {
    let mut settings = crate::config::embedded_default().unwrap().settings;
    change(&mut settings);
    let resources = Resources::for_memory_limit(resources, Default::default(), 1 << 30);
    let metrics = Arc::new(Metrics::new().unwrap());
    let addons = AddonSettings::new(&settings.addons, settings.mqtt.message_expiry_max_s);
    let renderer = Arc::new(AddonRenderer::new(addons, Arc::clone(&metrics)));
    let node = ServerContext::new(
        crate::settings::node(&settings, &resources),
        metrics,
        renderer,
    );
    node.with_resources(resources)
}

/// An authorization service that takes its answer from the first level of the topic. It never
/// answers about other topics.
pub(super) struct ByTopic;

impl RemoteAuthorizer for ByTopic {
    fn authorize(
        &self,
        _: &Subject,
        question: &Question,
        _: u64,
    ) -> BoxFuture<'static, ServiceAnswer> {
        Box::pin(std::future::ready(match question.topic.split('/').next() {
            Some("allow") => ServiceAnswer::Allow,
            Some("deny") => ServiceAnswer::Deny,
            Some("ignore") => ServiceAnswer::Ignore,
            Some("fail") => ServiceAnswer::Unavailable,
            _ => return Box::pin(std::future::pending()),
        }))
    }

    fn cache_ttl(&self) -> Duration {
        Duration::from_secs(60)
    }
}

pub(super) fn message(bytes: usize) -> Arc<Message> {
    Arc::new(Message {
        topic: "t".into(),
        payload: vec![0; bytes].into(),
        qos: QoS::AtMostOnce,
        retain: false,
        payload_format_indicator: None,
        content_type: None,
        response_topic: None,
        correlation_data: None,
        user_properties: Vec::new(),
        message_expiry_interval: None,
        received_at_ms: 0,
        origin: Origin::Broker,
    })
}
