//! Keeps a tenant within its share of `stored-max-bytes` and of the disks.

use std::sync::Arc;

use troupemq_core::tenant::{self, Usage, may_take};

use super::AdmissionRefusal;
use crate::actor::context::ServerContext;
use crate::actor::context::tenant_shares::{self, pending_elsewhere};
use crate::actor::flow::tenant_pending::TenantCharge;
use crate::actor::publish::is_stored_for;
use crate::cluster::Cluster;
use crate::mqtt::{Message, QoS};
use crate::replica::large_payload::INLINE_BYTES_MAX;
use crate::routing::Matches;
use crate::signal::namespace::chain;

/// A tenant may hold this much even at `stored-max-bytes`. Another one can fill that limit with
/// messages that cannot be refused, such as Wills.
const GUARANTEED_BYTES: u64 = 64 * 1024;

/// Charges the tenant of a message that goes to this many stored `queues`, if it has one.
pub(super) fn reserve(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Message,
    matches: &Matches,
    queues: u64,
) -> Result<Option<Box<TenantCharge>>, AdmissionRefusal> {
    // A shard stores a payload once. Of the retained ones, only those that are large count.
    let is_large_retained = message.retain && message.payload.len() > INLINE_BYTES_MAX;
    let copies = queues.min(u64::from(cluster.shards())) + u64::from(is_large_retained);
    let wanted = copies * message.size_bytes() as u64;
    if wanted == 0 {
        return Ok(None);
    }
    let charge = |tenant: &str, uncounted| charge(node, cluster, tenant, wanted, uncounted);
    let mut receivers = matches
        .clients
        .iter()
        .filter(|found| is_stored_for(message, found))
        .filter_map(|found| tenant::of_key(&found.route.client));
    // Of the broker's own messages, only a report for nobody but a tenant can be left out.
    if message.publisher().is_none()
        && (chain(&message.topic).next().is_none() || (receivers.clone().count() as u64) < queues)
    {
        return Ok(None);
    }
    if let Some(tenant) = receivers.next().or_else(|| tenant::of_publisher(message)) {
        return charge(tenant, 0).map(Some);
    }
    receiving_group(node, cluster, message, matches)
        .map(|(tenant, bytes)| charge(&tenant, bytes))
        .transpose()
}

/// The tenant and the size of a shared queue that a message goes to. Its shard does not know the
/// members, so what a client without a prefix has put there is in no tenant's usage.
fn receiving_group(
    node: &ServerContext,
    cluster: &Cluster,
    message: &Message,
    matches: &Matches,
) -> Option<(Arc<str>, u64)> {
    let mut groups = matches
        .groups
        .iter()
        .filter(|found| message.qos.min(found.qos) != QoS::AtMostOnce);
    groups.find_map(|found| {
        let member = node.routing.any_member(&found.group)?;
        let tenant = tenant::of_key(&member.route.client)?;
        let bytes = cluster.read(node.shard_of_group(&found.group), |state| {
            state.group(&found.group).map_or(0, |it| it.queue.bytes())
        })?;
        Some((tenant.into(), bytes))
    })
}

fn charge(
    node: &ServerContext,
    cluster: &Cluster,
    tenant: &str,
    wanted: u64,
    uncounted: u64,
) -> Result<Box<TenantCharge>, AdmissionRefusal> {
    let (charge, pending) = node
        .limits
        .tenant_pending
        .charge(tenant, Usage::stored(wanted));
    let pending = pending.stored_bytes + pending_elsewhere(cluster, pending.stored_bytes);
    let used = node.stored_bytes();
    let held = || tenant_shares::usage(cluster, tenant).stored_bytes + uncounted;
    let is_short = |free: u64| {
        let fits = |held: u64| may_take(held + pending, wanted, free.saturating_sub(pending));
        // No tenant holds more than all together, so the shards are read only above half the limit.
        !fits(used) && !fits(held())
    };
    let max = node.resources().stored_max_bytes;
    if max.is_some_and(|max| is_short(max.saturating_sub(used)))
        && held() + pending + wanted > GUARANTEED_BYTES
    {
        tenant_shares::warn_share_used(tenant, "resources/stored-max-bytes");
        return Err(AdmissionRefusal::StoredBytes);
    }
    if node.disk.free_bytes().is_some_and(is_short) {
        tenant_shares::warn_share_used(tenant, "disk space");
        return Err(AdmissionRefusal::DiskReserve);
    }
    Ok(charge)
}
