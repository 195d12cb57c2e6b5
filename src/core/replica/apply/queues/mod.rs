//! Commands that fill, empty and remove stored queues.

mod backlogs;
mod copies;
mod enqueue;
mod excess;
mod group;
mod refusal;
mod removal;
mod sharing;
mod unlimited;
mod waits;

#[cfg(test)]
mod assigned_test;
#[cfg(test)]
mod backlog_model_test;
#[cfg(test)]
mod backlog_test;
#[cfg(test)]
mod drop_detail_test;
#[cfg(test)]
mod dropped_targets_test;
#[cfg(test)]
mod excess_test;
#[cfg(test)]
mod grace_test;
#[cfg(test)]
mod held_test;
#[cfg(test)]
mod limits_test;
#[cfg(test)]
mod queue_test;
#[cfg(test)]
pub(super) mod removal_test;
#[cfg(test)]
mod removed_test;
