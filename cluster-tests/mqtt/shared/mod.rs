//! Shared subscriptions.

mod backlog;
mod cases;
mod cluster;
mod cluster_acl;
mod cluster_declared;
mod cluster_lost_member;
mod cluster_member_wait;
mod cluster_repeats;
mod hashed;
mod hung_members;
mod isolation;
mod prefixes;
mod running_jobs;
mod workers;
