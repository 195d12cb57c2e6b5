//! Starts the REST API and the console.

use super::Parts;
use crate::service::{ServiceContext, StartError};

pub(super) async fn start(_context: &ServiceContext, _parts: &Parts) -> Result<(), StartError> {
    Ok(())
}
