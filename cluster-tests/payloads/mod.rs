//! Stored payloads, byte limits and expiry of replicated queues.
