//! Starts the MQTT bridges.

use crate::service::{ServiceContext, StartError};

pub(super) fn start(_context: &ServiceContext) -> Result<(), StartError> {
    Ok(())
}
