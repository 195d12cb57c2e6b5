//! Leadership, bootstrap and upgrades.
