//! Routing, order, acknowledgements and the properties of delivered messages.

mod acknowledgements;
mod bursts;
mod cluster_copies;
mod cluster_properties;
mod cluster_redelivery;
mod cluster_routing;
mod cluster_visibility;
mod failover_qos2;
mod order;
mod overlapping;
mod payload;
pub(crate) mod properties;
mod qos2;
mod refusals;
mod subscription_identifiers;
