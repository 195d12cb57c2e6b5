//! Tests that run the simulator.

mod backpressure_test;
mod cluster_events_test;
mod grace_test;
mod low_memory_test;
mod low_space_test;
mod move_test;
mod quarantine_test;
mod resume_test;
mod shared_queue_test;
mod silence_test;
mod sim_test;
mod single_node_test;
mod skipped_values_test;
mod stale_disk_test;
pub(super) mod test_kit;
