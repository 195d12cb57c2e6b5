//! Limits on clients, rates and memory.

mod cgroup;
mod client_rates;
mod hostile;
mod large_collections;
mod memory;
mod memory_cases;
mod memory_queues;
mod rates;
mod settings;
pub(crate) mod subscriptions;
mod unstable_clients;
