//! Starts the `$SYS` topics.

use crate::service::{ServiceContext, StartError};

pub(super) fn start(_context: &ServiceContext) -> Result<(), StartError> {
    Ok(())
}
