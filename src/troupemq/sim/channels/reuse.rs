//! A client that keeps deleting a queue and using its name again. The new queue must have its own
//! message, and none from before the deletion.

use std::collections::BTreeSet;

use super::{Process, pause};
use crate::kubemq::patterns::channels::{ChannelError, Pattern};
use crate::kubemq::patterns::queue::{Policy, Receive};

impl Process {
    pub(super) async fn reuse_a_name(self) {
        let name = format!("reused{}", self.index);
        let queues = self.channels.queues();
        let mut earlier = BTreeSet::new();
        // A deletion must also end the leases of an open transaction.
        let mut _open = None;
        while !self.ledger.lock().is_quiet {
            pause(2_000).await;
            let is_deleted = self.channels.delete(Pattern::Queues, &name).await.is_ok();
            let message = self.ledger.lock().new_content();
            let id = message.id.clone();
            if queues
                .send(&name, message, &Policy::default(), None)
                .await
                .is_err()
            {
                continue;
            }
            if is_deleted {
                let info = self.channels.info(Pattern::Queues, &name).await;
                let options = Receive {
                    messages_max: 8,
                    ..Receive::default()
                };
                let received = queues.receive(&name, options).await.ok();
                let findings = &mut self.ledger.lock().findings;
                findings.coverage.hit("channels deleted and used again");
                if matches!(
                    info.map(|it| it.messages),
                    Ok(0) | Err(ChannelError::NotFound)
                ) {
                    findings
                        .failures
                        .push(format!("the new queue {name} has lost {id}"));
                }
                let mut ids = received
                    .iter()
                    .flat_map(|it| &it.messages)
                    .map(|it| &it.content.id);
                if let Some(old) = ids.find(|id| earlier.contains(*id)) {
                    findings
                        .failures
                        .push(format!("{old} has outlived the deletion of queue {name}"));
                }
                _open = received;
            }
            earlier.insert(id);
        }
    }
}
