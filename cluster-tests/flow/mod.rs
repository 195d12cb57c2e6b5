//! Backpressure, and delivery between nodes.
