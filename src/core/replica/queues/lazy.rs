//! The queue of a session, which is allocated only while it is in use. Most offline sessions have
//! no messages.

use std::ops::{Deref, DerefMut};
use std::sync::LazyLock;

use super::queue::{Queue, QueueId};

static UNUSED: LazyLock<Queue> = LazyLock::new(Queue::default);

/// A `Queue` that is allocated by its first mutable use. Until then it reads as an empty one.
#[derive(Debug, Clone, Default)]
pub struct LazyQueue {
    queue: Option<Box<Queue>>,
    /// The queue's fields that outlast its allocation.
    begun_seq: u64,
    id: QueueId,
}

impl LazyQueue {
    /// The number of `Queue::id`, also of a queue that is not allocated.
    pub(crate) fn number(&self) -> u64 {
        self.id.number()
    }

    pub(crate) fn into_queue(self) -> Queue {
        self.queue.map_or_else(|| UNUSED.clone(), |queue| *queue)
    }

    /// Frees the queue if it has no entries or cursors, and protects no future entries.
    pub(crate) fn free_if_unused(&mut self) {
        let unused = self.queue.take_if(|it| {
            it.entries.is_empty()
                && it.cursors.is_empty()
                && it.shielded == 0
                && it.reserved_seq == 0
        });
        if let Some(queue) = unused {
            self.begun_seq = queue.begun_seq;
        }
    }

    fn to_queue(&self) -> Queue {
        self.queue
            .as_deref()
            .map_or_else(|| unused(self.begun_seq, self.id), Queue::clone)
    }
}

fn unused(begun_seq: u64, id: QueueId) -> Queue {
    Queue {
        begun_seq,
        id,
        ..UNUSED.clone()
    }
}

impl Deref for LazyQueue {
    type Target = Queue;

    #[inline]
    fn deref(&self) -> &Queue {
        match &self.queue {
            Some(queue) => queue,
            None => &UNUSED,
        }
    }
}

impl DerefMut for LazyQueue {
    #[inline]
    fn deref_mut(&mut self) -> &mut Queue {
        self.queue
            .get_or_insert_with(|| Box::new(unused(self.begun_seq, self.id)))
    }
}

impl PartialEq for LazyQueue {
    fn eq(&self, other: &Self) -> bool {
        self.to_queue() == other.to_queue()
    }
}
