//! The web console: its pages, and the API routes for the data that only it and `troupemq top` need.

mod events;
mod history;
mod overview;
mod pages;
mod record;
mod subscribe;

use actix_web::web::{Data, ServiceConfig};
use tokio::sync::watch;
use troupemq_server::service::ServiceContext;
use utoipa::OpenApi;

use crate::rest::Module;
pub(crate) use overview::name_order;
use record::Recorder;

/// The JSON types of the console's routes.
pub mod model {
    pub use super::events::{ClientEvent, ClientEventType};
    pub use super::overview::{ClusterTotals, Health, NodeState, Overview, OverviewGroup, OverviewNode};
    pub use super::record::samples::{Rates, Reading};
    pub use super::record::timeline::{Failover, FailoverCause, FailoverClients, LeaderChange};
    pub use super::record::undelivered::{UndeliveredExample, UndeliveredKind, UndeliveredReason};
    pub use super::subscribe::{PAYLOAD_BYTES_MAX, decode_payload, encode_base64};
}

#[derive(OpenApi)]
#[openapi(paths(
    overview::get_overview,
    history::list_samples,
    history::list_failovers,
    history::list_undelivered,
    events::list_client_events,
    subscribe::subscribe_to_topics
))]
struct Document;

/// Starts the recorder and returns the routes. Without a listener, the node records nothing until
/// it hears from a node that has one.
pub fn start(context: &ServiceContext, is_listening: bool) -> Module {
    start_with(context, is_listening, watch::channel(Vec::new()).1)
}

/// Like [`start`], and shows the warnings about expiring TLS files.
#[doc(hidden)]
pub fn start_with(context: &ServiceContext, is_listening: bool, expiring: watch::Receiver<Vec<String>>) -> Module {
    let recorder = Data::from(Recorder::start(context, is_listening, expiring));
    let streams = Data::new(subscribe::Streams::default());
    Module::new(Document::openapi(), move |routes: &mut ServiceConfig| {
        routes
            .app_data(recorder.clone())
            .app_data(streams.clone())
            .service(overview::get_overview)
            .service(history::list_samples)
            .service(history::list_failovers)
            .service(history::list_undelivered)
            .service(events::list_client_events)
            .service(subscribe::subscribe_to_topics)
            .configure(pages::configure);
    })
}
