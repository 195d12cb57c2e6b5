//! Nodes whose stored state and connections approach their memory limit.

mod abandoned;
mod ageing;
mod broadcasts;
mod buffers;
mod cgroup_v2;
mod cluster_abandoned;
mod cluster_mark;
mod cluster_return;
mod cluster_short_node;
mod cluster_uploads;
mod downloads;
mod large_input;
mod mark;
mod operator;
mod prices;
mod properties;
mod waiting_publishers;
mod will_bursts;
