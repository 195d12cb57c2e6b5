//! Nodes whose stored state and connections approach their memory limit.

mod abandoned;
mod ageing;
mod broadcasts;
mod buffers;
mod cgroup_v2;
mod cluster_abandoned;
mod cluster_mark;
mod cluster_return;
mod downloads;
mod mark;
mod operator;
mod waiting_publishers;
mod will_bursts;
