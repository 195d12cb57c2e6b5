//! Charges the memory of the session that a CONNECT creates or resumes.

use crate::actor::client::Client;
use crate::actor::findings::RefusalCause;
use crate::actor::flow::disk_budget::Charge;
use crate::actor::flow::memory_room::{Need, ORDINARY_BYTES, REFUSAL};
use crate::actor::mailbox::messages::Identity;
use crate::mqtt::ReasonCode;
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
        let bytes =
            session_bytes(&identity.facts) + will.map_or(0, |it| message_bytes(&it.message));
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
        let charge = room
            .admit_if_ample(Need::New, bytes)
            .or_else(|| room.admit(need(), bytes));
        if charge.is_none() {
            let code = ReasonCode::QuotaExceeded;
            self.machine
                .disconnect(code, REFUSAL, false, self.now, &mut self.effects);
            self.note_refused(identity.client(), RefusalCause::MemoryFull, REFUSAL, "");
        }
        charge
    }
}
