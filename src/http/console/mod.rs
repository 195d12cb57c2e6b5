//! The web console: its pages, and the API routes for the data that only it and `troupemq top`
//! need.

mod events;
mod forecasts;
mod history;
mod live;
mod overview;
mod pages;
mod record;
mod subscribe;

use std::collections::BTreeMap;
use std::sync::Arc;

use actix_web::web::{Data, ServiceConfig};
use tokio::sync::watch;
use troupemq_server::service::ServiceContext;
use utoipa::OpenApi;

use crate::HealthSource;
pub(crate) use overview::name_order;
pub(crate) use pages::redirect;
use record::Recorder;
use troupemq_admin::rest::Module;

/// The JSON types of the console's routes.
pub mod model {
    pub use super::events::{ClientEvent, ClientEventType};
    pub use super::overview::{
        ClusterTotals, Health, NodeState, Overview, OverviewGroup, OverviewNode,
    };
    pub use super::record::attention::{Attention, AttentionKind};
    pub use super::record::samples::{ConnectRates, Rates, Reading};
    pub use super::record::timeline::{
        Failover, FailoverCause, FailoverClients, FailoverStart, LeaderChange, TimelineEntry,
    };
    pub use super::record::undelivered::{UndeliveredExample, UndeliveredKind, UndeliveredReason};
    pub use super::subscribe::{PAYLOAD_BYTES_MAX, decode_payload, encode_base64};
}

#[derive(OpenApi)]
#[openapi(paths(
    overview::get_overview,
    history::list_samples,
    history::list_failovers,
    history::list_missing_clients,
    history::list_undelivered,
    live::get_busiest,
    live::get_node,
    events::list_client_events,
    subscribe::subscribe_to_topics
))]
struct Document;

/// What only the composition root knows of a node.
pub struct Sources {
    /// The warnings about expiring TLS files.
    pub expiring: watch::Receiver<Vec<String>>,
    /// The settings in effect, without secrets.
    pub settings: watch::Receiver<BTreeMap<String, String>>,
    /// Has the ports that the listeners are bound to.
    pub health: Arc<dyn HealthSource>,
}

/// Starts the recorder and returns the routes. Without a listener, the node records nothing until
/// it hears from a node that has one.
pub fn start(context: &ServiceContext, is_listening: bool, sources: Sources) -> Module {
    let recorder = Data::from(Recorder::start(context, is_listening, sources));
    let streams = Data::new(subscribe::Streams::default());
    Module::new(Document::openapi(), move |routes: &mut ServiceConfig| {
        routes
            .app_data(recorder.clone())
            .app_data(streams.clone())
            .service(overview::get_overview)
            .service(history::list_samples)
            .service(history::list_failovers)
            .service(history::list_missing_clients)
            .service(history::list_undelivered)
            .service(live::get_busiest)
            .service(live::get_node)
            .service(events::list_client_events)
            .service(subscribe::subscribe_to_topics)
            .configure(pages::configure);
    })
}
