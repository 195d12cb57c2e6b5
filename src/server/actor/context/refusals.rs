//! Gives the listeners and the client actor the node's recorder of refusals.

use super::ServerContext;
use crate::actor::auth::refusals::Recorder;

impl ServerContext {
    pub(crate) fn refusals(&self) -> Recorder<'_> {
        Recorder {
            metrics: &self.metrics,
            events: &self.events,
            findings: &self.findings,
        }
    }
}
