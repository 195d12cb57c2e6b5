//! Backup and restore of a running cluster, with HiveMQ's routes.
//!
//! A backup is one file on the node that made or received it. Every node answers for all files, and
//! passes a restore or download on to the node that has the file.

mod access;
mod channel_index;
mod channels;
mod copy;
mod error;
mod export;
mod file;
mod folder;
#[cfg(any(test, feature = "fuzzing"))]
pub mod fuzz;
pub mod in_memory;
mod job;
mod large_items;
pub mod model;
mod positions;
mod queued;
mod record;
mod report;
mod restore;
pub(crate) mod routes;
mod schedule;
mod service;
mod skews;
mod source;
mod space;

use actix_web::web::Data;
use troupemq_server::service::ServiceContext;
use utoipa::OpenApi;

pub use self::copy::copy_verified;
pub use self::schedule::ScheduleSettings;
use crate::rest::Module;

/// Serves the other nodes' requests, starts the schedule, and returns the routes.
pub fn start(context: &ServiceContext) -> Module {
    let backups = Data::from(service::Backups::start(context));
    let scheduler = Data::new(schedule::Scheduler::start(context, &backups));
    Module::new(routes::Document::openapi(), move |config| {
        routes::configure(config.app_data(backups.clone()).app_data(scheduler.clone()))
    })
}
