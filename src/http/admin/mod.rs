//! Queries and commands for the whole cluster.
