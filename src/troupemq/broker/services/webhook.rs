//! Starts the webhooks.

use crate::connectors::webhook;
use crate::service::{ServiceContext, StartError};

pub(super) fn start(context: &ServiceContext) -> Result<(), StartError> {
    context
        .config()
        .section()
        .map_or(Ok(()), |settings| webhook::start(context, settings))
}
