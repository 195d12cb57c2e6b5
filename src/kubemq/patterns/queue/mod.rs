//! Queue channels.
