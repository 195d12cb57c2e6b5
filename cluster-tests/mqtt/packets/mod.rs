//! Legal, large and malformed packets of each protocol version.

mod cluster_large;
mod connack;
mod extremes;
mod large;
mod legal_bytes;
mod malformed;
mod malformed_cases;
mod mqtt_3_1;
mod size;
mod topic_alias;
mod topic_alias_cases;
