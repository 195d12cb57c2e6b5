//! Events store channels.
