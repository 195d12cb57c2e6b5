//! Turns on the rate limits of clients.

use crate::actor::flow::rate_limit::{RateLimitSettings, RateLimits};
use crate::service::{ServiceContext, StartError};

pub(super) fn start(context: &ServiceContext) -> Result<(), StartError> {
    let node = context.node();
    if let Some(settings) = context
        .config()
        .section::<RateLimitSettings>()
        .filter(|settings| settings.is_enabled())
    {
        let limits = RateLimits::new(settings.clone(), &node.metrics)
            .map_err(|error| StartError(error.to_string()))?;
        node.rate_limits.get_or_init(|| limits);
    }
    Ok(())
}
