//! Stored payloads, byte limits and expiry of replicated queues.

mod wall_clock;
