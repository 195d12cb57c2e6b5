//! Starts the MongoDB sink.

use crate::service::{ServiceContext, StartError};

#[cfg(feature = "mongodb")]
pub(super) fn start(context: &ServiceContext) -> Result<(), StartError> {
    context.config().section().map_or(Ok(()), |settings| {
        crate::connectors::mongodb::start(context, settings)
    })
}

/// Without the feature, loading the configuration has already refused `<mongodb>`.
#[cfg(not(feature = "mongodb"))]
pub(super) fn start(_: &ServiceContext) -> Result<(), StartError> {
    Ok(())
}
