//! Starts KubeMQ's patterns and gRPC service.

use crate::service::{ServiceContext, StartError};

pub(super) fn start(_context: &ServiceContext) -> Result<(), StartError> {
    Ok(())
}
