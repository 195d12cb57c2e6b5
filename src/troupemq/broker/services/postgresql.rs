//! Starts the PostgreSQL sinks.

use crate::service::{ServiceContext, StartError};

#[cfg(feature = "postgresql")]
pub(super) fn start(context: &ServiceContext) -> Result<(), StartError> {
    context.config().section().map_or(Ok(()), |settings| {
        crate::connectors::postgresql::start(context, settings)
    })
}

/// Without the feature, loading the configuration has already refused `<postgresql>`.
#[cfg(not(feature = "postgresql"))]
pub(super) fn start(_: &ServiceContext) -> Result<(), StartError> {
    Ok(())
}
