//! The sessions of a shard, including durable consumers. `Sessions` owns them, and each has a
//! queue.

mod assigned;
mod assumed_sent;
mod checkpoint;
mod consumer;
mod cut_off;
mod due_wills;
mod ended_ahead;
mod ending;
mod interrupted;
mod keep_expired;
mod layout;
mod lifetime;
mod limited;

mod session;
mod shard;
mod shared_names;
mod slots;
mod subscription_set;
mod subscriptions;
mod table;
mod window;

pub use checkpoint::Checkpoint;
pub use consumer::{
    ConsumerAction, ConsumerCommand, ConsumerState, Declaration, client_id, internal_facts,
    is_internal, live_client_id, name_of, reported,
};
pub use cut_off::CutOff;
pub use due_wills::DueWill;

pub use session::{StoredSession, SubscriptionRecord, WillRecord};
pub use subscription_set::SubscriptionSet;

pub(super) use ending::{Ending, WillAction};
pub(super) use keep_expired::keep_expired_change;
pub(super) use layout::{Layout, SessionFormat, decode_session};
pub(super) use lifetime::Lifetime;
pub(super) use shard::Sessions;
pub(super) use subscriptions::SubscriptionChange;
pub(super) use table::{ScanPosition, Stored};
