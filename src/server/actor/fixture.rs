//! Fixtures for actor tests.

use std::rc::Rc;
use std::sync::Arc;

use crate::actor::context::ServerContext;
use crate::actor::worker::hub::Local;
use crate::addon::AddonSettings;
use crate::addon::supervisor::AddonRenderer;
use crate::mqtt::{Message, Origin, QoS};
use crate::telemetry::Metrics;

/// The first arbiter of a node with the default settings and no cluster.
pub(super) fn local() -> Rc<Local> {
    let settings = crate::config::embedded_default().unwrap().settings;
    let metrics = Arc::new(Metrics::new().unwrap());
    let addons = AddonSettings::new(&settings.addons, settings.mqtt.message_expiry_max_s);
    let renderer = Arc::new(AddonRenderer::new(addons, Arc::clone(&metrics)));
    Local::new(Arc::new(ServerContext::new(crate::settings::node(&settings), metrics, renderer)), 0)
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
