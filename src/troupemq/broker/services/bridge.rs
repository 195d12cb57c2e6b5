//! Starts the MQTT bridges.

use crate::service::{ServiceContext, StartError};

pub(super) fn start(context: &ServiceContext) -> Result<(), StartError> {
    crate::connectors::bridge::start(context)
}
