//! Charges the memory of the session that a CONNECT creates or resumes.

use crate::actor::client::Client;
use crate::actor::findings::RefusalCause;
use crate::actor::flow::disk_budget::Charge;
use crate::actor::flow::memory_room::{Need, ORDINARY_BYTES, REFUSAL, WILL_COPIES};
use crate::actor::mailbox::messages::Identity;
use crate::mqtt::{ProtocolVersion, ReasonCode};
use crate::replica::footprint::{message_bytes, session_bytes};
use crate::session::Registration;

impl Client {
    /// Refuses the CONNECT, and returns `None`, if the cluster has no memory for it.
    pub(super) fn reserve_session(
        &mut self,
        registration: &Registration,
        identity: &Identity,
    ) -> Option<Charge> {
        let node = self.local.node();
        let will = registration.will.as_ref();
        let will_bytes = will.map_or(0, |it| message_bytes(&it.message));
        let bytes = session_bytes(&identity.facts) + will_bytes;
        let need = || {
            let route = node.routing.client(identity.client());
            let is_known = route.is_some_and(|route| route.state().persistent);
            if identity.persistent && !is_known {
                Need::New
            } else if bytes > ORDINARY_BYTES {
                Need::Growth
            } else if is_known {
                Need::Transient
            } else {
                Need::CleanSession
            }
        };
        let room = node.memory_room();
        let peak_bytes = bytes + WILL_COPIES * will_bytes;
        let charge = room
            .admit_if_ample(Need::New, peak_bytes)
            .or_else(|| room.admit(need(), peak_bytes));
        if charge.is_none() {
            // MQTT 3 would get Not authorized in place of Quota exceeded, and might not try again.
            let code = if identity.facts.protocol == ProtocolVersion::V5 {
                ReasonCode::QuotaExceeded
            } else {
                ReasonCode::ServerUnavailable
            };
            self.machine
                .disconnect(code, REFUSAL, false, self.now, &mut self.effects);
            self.note_refused(identity.client(), RefusalCause::MemoryFull, REFUSAL, "");
        }
        charge
    }
}
