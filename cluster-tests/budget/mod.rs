//! The memory budget and in-memory queues.
