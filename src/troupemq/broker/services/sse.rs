//! Starts the SSE server.

use crate::listener::open_files::FileBudget;
use crate::service::{ServiceContext, StartError};
use troupemq_http::sse::{self, SseSettings};

pub(super) fn start(context: &ServiceContext, files: FileBudget) -> Result<(), StartError> {
    // Also without `<sse>`, because other nodes call it, for streams and for corrections.
    context.client().serve_retained_barrier();
    match context.config().section::<SseSettings>() {
        Some(settings) if settings.is_enabled() => sse::start(context, settings, files),
        _ => Ok(()),
    }
}
