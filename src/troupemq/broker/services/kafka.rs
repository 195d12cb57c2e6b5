//! Starts the Kafka bridge.

use crate::service::{ServiceContext, StartError};

pub(super) fn start(context: &ServiceContext) -> Result<(), StartError> {
    crate::connectors::kafka::start(context)
}
