//! Starts KubeMQ's patterns and gRPC service.

use crate::service::{ServiceContext, StartError};

pub(super) fn start(context: &ServiceContext) -> Result<(), StartError> {
    troupemq_kubemq::start(context)
}
