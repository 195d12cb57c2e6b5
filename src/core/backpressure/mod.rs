//! Decides when publishers wait for a receiver, which is a client or a shared subscription.
//!
//! A node keeps one [`Monitor`] for each receiver that may be short of room. Its inputs are
//! messages, readings of the receiver's queue, and the releases that other nodes announce.
//!
//! | [`State`] | A QoS 1 or 2 message |
//! | --- | --- |
//! | No monitor | Is counted and routed. |
//! | `HasRoom`, `Full` | Is routed if it fits the [`Window`] and no publisher is ahead of it. Otherwise it waits. |
//! | `Slow` | The same, but it waits only if no other connected receiver keeps up. |
//! | `Released` | Is routed, and the queue may drop it. |
//! | `DroppingEarly` | Is routed if the last reading left a place for it. Otherwise this node drops it. |
//!
//! `HasRoom`, `Full` and `Slow` are *protected*. When a release ends, the last reading decides
//! among them. `auto` and `always` are values of the setting `backpressure`.
//!
//! | From | Event | To |
//! | --- | --- | --- |
//! | No monitor | Half of the window is used, or the queue has no room for a whole window. | Protected |
//! | `HasRoom` | The queue is above two thirds of the ceiling, or too full for a waiting message. | `Full` |
//! | `Full` | The queue is neither. | `HasRoom` |
//! | `HasRoom`, `Full` | With `always`, the receiver finishes fewer than 10 messages in 0.5 s. | `Slow` |
//! | `Slow` | It finishes 10 messages in 0.5 s. | `HasRoom`, `Full` |
//! | Any | It finishes no message for 2 s. | `Released(Stalled)` |
//! | Any | Its queue cannot be read for 10 s. | `Released(Stalled)` |
//! | `Released(Stalled)` | It finishes a message. | Protected |
//! | Any | With `auto`, a clean session stays below 20 messages a second for 2 s. | `Released(SlowCleanSession)` |
//! | `Released(SlowCleanSession)` | It finishes 40 messages in 2 s. | Protected |
//! | `Full` | It has delayed receivers with room for 2 s, which is its *wait allowance*. | `Released(AllowanceUsed)` |
//! | Protected | Another node announces its release, and the queue was not half empty. | `Released(AllowanceUsed)` |
//! | `Released(AllowanceUsed)` | The queue is half empty for 0.5 s, and the allowance can be renewed. | Protected |
//! | `Released(AllowanceUsed)` | It shares no message with another receiver for 10 s. | Protected |
//! | `Released` | A flood fills a long queue that discards new messages. | `DroppingEarly` |
//! | `DroppingEarly` | The flood ends, or the queue is less than half full. | `Released` |
//! | `DroppingEarly` | The release ends. | Protected |
//! | Any | Nobody waits, a whole window fits, at most half of it is used, and the allowance is unused. | No monitor |
//!
//! One reading can cause several transitions. A release lasts while any of its reasons holds, and
//! an empty queue is neither slow nor stalled. The caller discards the monitor of a receiver that
//! disconnects. `monitor_test.rs` has a test for each transition, in this order. `scenario_test.rs`
//! runs the monitors under load.

mod early_drop;
mod monitor;
mod pace;
mod reading;
mod silence;
mod wait_allowance;
mod window;

pub use monitor::{Decision, Demand, Monitor, Reason, State, Status, Verdict};
pub use reading::{Failure, Next, Plan, Reading, Request, Sample};
pub use silence::Silence;
pub use window::{FULL, Window, fraction};

#[cfg(test)]
mod model_test;
#[cfg(test)]
mod scenario_test;
