//! Collects the losses that only one node knows, also if their reports reach no subscriber.

use parking_lot::Mutex;

use crate::actor::context::observers::Observer;
use crate::sim::clients::payload;
use troupemq_core::signal::shortage::Shortage;
use troupemq_core::signal::{Receiver, Signal};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The message was dropped or has expired for the client with this id.
    Undelivered(usize, String),
    /// The message or Will with this label was not retained for lack of disk space or memory.
    Unretained(String),
    /// The stored queue with this name has dropped a message for lack of memory.
    WithoutMemory(String),
}

#[derive(Default)]
pub(crate) struct Losses(Mutex<Vec<Loss>>);

impl Losses {
    /// The losses whose reports the node has stored or given up since the last call.
    pub(crate) fn take(&self) -> Vec<Loss> {
        std::mem::take(&mut self.0.lock())
    }
}

impl Observer for Losses {
    fn local_signal(&self, signal: &Signal) {
        self.0.lock().extend(loss_of(signal));
    }
}

fn loss_of(signal: &Signal) -> Option<Loss> {
    let (message, receiver, shortage) = match signal {
        Signal::Dropped(it) => (&it.message, &it.receiver, it.shortage()),
        Signal::Expired(it) => (&it.message, &it.receiver, None),
        Signal::Lifecycle(_) | Signal::Dead(_) => return None,
    };
    match receiver {
        Receiver::Client(name) | Receiver::SharedSubscription(name)
            if shortage == Some(Shortage::Memory) =>
        {
            Some(Loss::WithoutMemory(name.to_string()))
        }
        Receiver::Client(client) => {
            let message = payload::message_of(&message.payload)?;
            Some(Loss::Undelivered(message, client.to_string()))
        }
        Receiver::Consumer(name) if name == Receiver::RETAINED && shortage.is_some() => {
            Some(Loss::Unretained(payload::split(&message.payload).0))
        }
        _ => None,
    }
}
