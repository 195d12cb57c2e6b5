//! Writes the state of the whole cluster, as this node's replicas hold it, to a backup file.

use std::fs::File;
use std::sync::Arc;

use troupemq_cluster::BackupView;
use troupemq_cluster::clock::wall_ms;
use troupemq_core::replica::backup::{Exporter, InTransit, Item, Transfers};
use troupemq_core::replica::channel::PositionExporter;
use troupemq_core::replica::{OutboxEvent, ShardId, Target};
use troupemq_mqtt::{Message, Origin, QoS};
use troupemq_server::actor::ServerContext;
use troupemq_server::actor::publish::{self, session_target};
use troupemq_storage::RequiredRelease;

use super::error::BackupError;
use super::file::{self, Summary, Writer};
use super::job::{Job, Retries};
use super::model::BackupPhase;
use super::skews::Skews;
use super::space::STEP_BYTES;
use super::{access, positions};

/// Exports into `file`. `make_room` is called with the bytes that are about to be written.
pub(super) fn run(
    job: &Job,
    file: File,
    created_at_ms: u64,
    make_room: impl Fn(u64) -> Result<(), BackupError>,
) -> Result<Summary, BackupError> {
    let retries = Retries::start();
    let BackupView {
        cut,
        shards,
        message_bytes,
    } = loop {
        match try_view(job)? {
            Some(view) => break view,
            None => job.block_on(retries.pause(BackupError::Replicas))??,
        }
    };
    let mut exporter = Exporter::new(&cut);
    cut.in_transit()
        .for_each(|in_transit| add_in_transit(&job.node, in_transit, &mut exporter));
    let mut writer = Writer::new(file, created_at_ms)?;
    let mut items = Vec::new();
    let mut readers = PositionExporter::default();
    let mut allowed_bytes = 0;
    for (shard, mut records) in (0..).map(ShardId).zip(shards) {
        let skew_ms = cut.to_wall_ms(shard).saturating_neg();
        job.block_on(Skews::record(job, shard, skew_ms))??;
        exporter.begin_shard(shard, &mut items);
        while let Some(chunk) = job.block_on(records.next())?? {
            for (key, value) in chunk {
                if writer.bytes() + value.len() as u64 > allowed_bytes {
                    let bytes = STEP_BYTES.max(value.len() as u64);
                    make_room(bytes)?;
                    allowed_bytes = writer.bytes() + bytes;
                }
                exporter.record(&key, &value, &mut items)?;
                if !value.is_empty() {
                    readers.record(shard, &key, &value)?;
                }
                write_all(&mut writer, &mut items)?;
            }
            job.advance(
                BackupPhase::Exporting,
                (writer.bytes() as f64 / message_bytes.max(1) as f64).min(0.99),
            )?;
        }
    }
    exporter.finish(&mut items);
    items.extend(job.block_on(access::ban_items(job))??);
    write_all(&mut writer, &mut items)?;
    for position in readers.finish() {
        writer.write(&positions::to_item(&position)?)?;
    }
    let origin = file::Origin {
        cluster_id: job.cluster.status().cluster_id,
        requires: RequiredRelease::of(job.cluster.cluster_version()),
    };
    Ok(writer.finish(&origin)?)
}

/// Returns `None` if the replicas were too far apart at that moment.
fn try_view(job: &Job) -> Result<Option<BackupView>, BackupError> {
    let shards = job.cluster.shards();
    let transfers = || {
        let of_shard = |shard| {
            job.cluster
                .read(ShardId(shard), |state| Transfers::of(state, shards))
        };
        (0..shards)
            .map(of_shard)
            .collect::<Option<Vec<_>>>()
            .ok_or(BackupError::Replicas)
    };
    let before = transfers()?;
    job.block_on(job.catch_up())??;
    let Some(view) = job.cluster.backup_view(&job.runtime)? else {
        return Ok(None);
    };
    job.block_on(job.catch_up())??;
    Ok((!view.cut.may_lack_transfer(&before, &transfers()?)).then_some(view))
}

fn write_all(writer: &mut Writer, items: &mut Vec<Item>) -> std::io::Result<()> {
    items.drain(..).try_for_each(|item| writer.write(&item))
}

/// Routes an outbox event to the queues that have not got it yet, as the outbox consumers would.
fn add_in_transit(node: &ServerContext, in_transit: InTransit<'_>, exporter: &mut Exporter<'_>) {
    let is_due = |key: &str| in_transit.is_due_for(node.shard_of(key), key);
    match in_transit.event {
        OutboxEvent::Returned { group, message } => {
            if is_due(&group.full()) {
                exporter.add_arriving(
                    message,
                    Target::Returned {
                        group: group.clone(),
                    },
                );
            }
        }
        OutboxEvent::AssignedFrom {
            client,
            group,
            message,
            ..
        } => {
            if is_due(client) {
                exporter.add_arriving(
                    message,
                    Target::Returned {
                        group: group.clone(),
                    },
                );
            }
        }
        OutboxEvent::Assigned {
            client,
            message,
            retain,
            subscription_ids,
        } => {
            if is_due(client) {
                let client = client.clone();
                let subscription_ids = subscription_ids.clone();
                let target = Target::Session {
                    client,
                    qos: QoS::ExactlyOnce,
                    retain: *retain,
                    subscription_ids,
                    retained_origin: false,
                    routing_ns: None,
                };
                exporter.add_arriving(message, target);
            }
        }
        OutboxEvent::Publish { message, .. } => {
            if message.retain
                && matches!(message.origin, Origin::Client(_))
                && in_transit.is_due_in(node.shard_of(&message.topic))
            {
                exporter.add_to_retain(message);
            }
            route(node, message, is_due, exporter);
        }
        OutboxEvent::Lifecycle(_) | OutboxEvent::Dropped(_) | OutboxEvent::Expired(_) => {
            if node.routing.has_dollar_filters()
                && let Some(message) = node.renderer.render_outbox(in_transit.event, wall_ms())
            {
                route(node, &message, is_due, exporter);
            }
        }
        OutboxEvent::ExpiredUnheard(_) => {}
    }
}

fn route(
    node: &ServerContext,
    message: &Arc<Message>,
    is_due: impl Fn(&str) -> bool,
    exporter: &mut Exporter<'_>,
) {
    let matches = publish::matches(node, message);
    for target in matches
        .clients
        .iter()
        .filter_map(|found| session_target(message, found))
    {
        if matches!(&target, Target::Session { client, .. } if is_due(client)) {
            exporter.add_arriving(message, target);
        }
    }
    for found in &matches.groups {
        if message.qos.min(found.qos) != QoS::AtMostOnce && is_due(&found.group.full()) {
            exporter.add_arriving(
                message,
                Target::Returned {
                    group: found.group.clone(),
                },
            );
        }
    }
}
