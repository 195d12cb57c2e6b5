//! The overview's entries for the stored queues that are full, or will be within seven days.

use troupemq_admin::rest::model::QueueForecast;
use troupemq_core::forecast::Forecast;
use troupemq_server::actor::context::ServerContext;

use super::record::attention::{Attention, AttentionKind};

pub(super) fn attention(node: &ServerContext) -> Vec<Attention> {
    QueueForecast::warnings(node).iter().map(entry).collect()
}

/// It lists no names, because a link after the command would look like a part of it.
fn entry(forecast: &Forecast) -> Attention {
    let mut message = forecast.to_string();
    if let Some(first) = message.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    Attention {
        kind: AttentionKind::QueuesFull,
        message,
        names: Vec::new(),
    }
}
