//! Replicated queues. `Queue` is one queue, `Queues` holds the limits and counts of all queues of a
//! shard, `Groups` owns the queues of shared subscriptions, and `Backlogs` those that sessions share.

mod backlog;
mod block;
mod cursor;
mod entries;
mod excess;
mod grace;
mod groups;
mod held;
mod lazy;
mod limits;
mod on_disk;
mod packed;
mod queue;
mod read;
mod removed;
pub(crate) mod returned;
mod shard;
mod slot;
mod tally;
mod tenants;
mod waits;

pub use cursor::DeliveryOptions;
pub use entries::Entries;
pub use groups::Group;
pub use held::Held;
pub use lazy::LazyQueue;
pub use limits::StoredLimits;
pub(crate) use on_disk::READ_ENTRIES_MAX;
pub use queue::{IN_FLIGHT_MAX, Queue, QueueHead};
pub use read::{Fetch, Found, QueueRead};
pub use slot::{QueueEntry, QueueStep, Slot};

pub(super) use backlog::{BacklogName, BacklogRecord, Backlogs};
pub(super) use cursor::Cursor;
pub(super) use excess::{Excess, Excesses};
pub(super) use grace::{GraceClock, GracePeriod};
pub(super) use groups::Groups;
pub(super) use limits::{Arrival, Bounds};
pub(super) use on_disk::{NO_MESSAGE, RESIDENT_FIRST, decode_entry};
pub(super) use queue::{ALL_ENTRIES, Pushed, RETAINED_ORIGIN_MAX};
pub(super) use read::{AHEAD_ENTRY_BYTES_MAX, QueueReader};
pub(super) use removed::STEP_ENTRIES;
pub(super) use shard::{Loss, NewEntries, Queues};
pub(super) use slot::SEQ_MAX;
pub(super) use tally::Tally;
pub(super) use waits::Waits;
