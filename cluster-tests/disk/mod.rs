//! The disk reserve, and recovery of storage.
