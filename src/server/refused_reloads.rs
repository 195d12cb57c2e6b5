//! Announces the changed files that this node refused: in a gauge, and in every member's warnings.
//!
//! Only the kind of file is announced. The cause may quote the file, so it stays in the log.

use std::sync::Arc;
use std::time::Duration;

use prometheus::IntGauge;

use crate::cluster::clock::sleep_aligned;
use crate::reload;
use crate::service::{ServiceContext, StartError};

const PERIOD: Duration = Duration::from_secs(1);

/// Runs on the caller's runtime until the node stops.
///
/// # Errors
/// The gauge cannot be registered.
pub fn start(context: &ServiceContext) -> Result<(), StartError> {
    let node = Arc::clone(context.node());
    let gauge = IntGauge::new(
        "troupemq_refused_reloads",
        "The kinds of files whose last change the node refused.",
    )
    .map_err(|error| StartError(error.to_string()))?;
    node.metrics
        .register(Box::new(gauge.clone()))
        .map_err(|error| StartError(error.to_string()))?;
    tokio::spawn(context.stopping().run_until_cancelled_owned(async move {
        while let Some(cluster) = node.cluster() {
            let mut kinds = reload::refused_kinds();
            if cluster.refuses_tls_files() {
                kinds.push("the TLS files for its peers".to_owned());
            }
            gauge.set(i64::try_from(kinds.len()).unwrap_or(i64::MAX));
            cluster.set_refused_reloads(kinds);
            sleep_aligned(PERIOD).await;
        }
    }));
    Ok(())
}
