//! The memory budget and in-memory queues.

mod cgroup;
mod queues;
mod retained;
