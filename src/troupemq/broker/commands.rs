//! The node's status, and its implementation of the cluster commands.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::actor::ServerContext;
use crate::actor::control::drain::{self, Selection};
use crate::actor::control::flush_times;
use crate::actor::mailbox::clock::wall_ms;
use crate::cluster::{Cluster, Loss, MemberStatus, RemoveError, node_id};
use troupemq_admin::rest::model::{
    GroupReport, MemberReport, MemoryReport, QueueForecast, StatusReport, Waiting,
};
use troupemq_admin::service::{ClusterCommand, Progress};

use super::POLL;
use super::health::NodeHealth;

/// Time allowed for disconnecting clients when the node leaves the cluster.
const DRAIN: Duration = Duration::from_secs(5);

/// A message for the operator, or an error that says what to do.
type Outcome = Result<String, String>;

pub(super) struct NodeCommands {
    node: Arc<ServerContext>,
    cluster: Cluster,
    health: Arc<NodeHealth>,
    /// Allows one `leave` at a time.
    leaving: tokio::sync::Mutex<()>,
    left: watch::Sender<bool>,
    /// Whether the node listens for peers.
    is_clustered: bool,
}

impl NodeCommands {
    /// `left` is set once the node is no longer a member.
    pub(super) fn new(
        node: Arc<ServerContext>,
        cluster: Cluster,
        health: Arc<NodeHealth>,
        left: watch::Sender<bool>,
        is_clustered: bool,
    ) -> Self {
        Self {
            node,
            cluster,
            health,
            leaving: tokio::sync::Mutex::default(),
            left,
            is_clustered,
        }
    }

    pub(super) async fn run(&self, command: ClusterCommand, progress: Progress) -> Outcome {
        match command {
            ClusterCommand::Drain => self.drain(progress).await,
            ClusterCommand::Undrain => Ok(self.undrain()),
            ClusterCommand::Rebalance => Ok(self.rebalance()),
            ClusterCommand::Leave => self.leave(progress).await,
            ClusterCommand::Forget { member } => self.forget(&member, progress).await,
            ClusterCommand::TransferLeadership { to, group } => {
                self.cluster
                    .transfer_leadership(to.as_deref(), group.as_deref(), progress.changes())
                    .await
            }
            ClusterCommand::AcceptLoss => self.accept_loss(),
        }
    }

    /// Disconnects clients as for a restart. Any that remain after `DRAIN` are closed at shutdown.
    async fn close_clients(&self) {
        crate::addon::cluster_events::announce_stop(&self.cluster);
        self.health.set_draining();
        self.health.stop_listeners();
        let until = Instant::now() + DRAIN;
        let parting = tokio::time::timeout(
            DRAIN,
            drain::disconnect_clients(
                &self.node,
                Selection::All,
                until.checked_sub(DRAIN / 2),
                || true,
            ),
        );
        if parting.await.is_err() {
            tracing::warn!("some clients did not disconnect in time");
        }
        while self.node.connections.load(Ordering::Relaxed) > 0 && Instant::now() < until {
            tokio::time::sleep(POLL).await;
        }
    }

    pub(super) fn status(&self) -> StatusReport {
        let status = self.cluster.status();
        let members = self.cluster.members();
        let name = |id: u64| {
            let known = members.iter().find(|member| member.id == id);
            known.map_or_else(|| format!("{id:016x}"), |member| member.name.clone())
        };
        let names = |ids: &[u64]| {
            let mut names: Vec<String> = ids.iter().copied().map(name).collect();
            names.sort_unstable();
            names
        };
        StatusReport {
            node: status.node_name.clone(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            cluster_id: status.cluster_id,
            ready: status.ready && !self.health.is_draining(),
            waiting_for: status.waiting_for.map(|(what, since_ms)| Waiting {
                what,
                since_ms,
                for_ms: wall_ms().saturating_sub(since_ms),
            }),
            members: {
                let mut reports: Vec<MemberReport> =
                    members.iter().map(|member| self.member(member)).collect();
                reports.sort_unstable_by(|a, b| a.name.cmp(&b.name));
                reports
            },
            groups: status
                .groups
                .iter()
                .map(|group| GroupReport {
                    name: group.name.clone(),
                    leader: group.leader.map(name),
                    term: group.term,
                    voters: names(&group.voters),
                    learners: names(&group.learners),
                    last_log_index: group.last_log_index,
                    applied_index: group.applied_index,
                    lag: group.lag,
                    changing: group.changing,
                })
                .collect(),
            warnings: self
                .cluster
                .warnings()
                .into_iter()
                .chain(flush_times::warnings(&self.node))
                .chain(MemoryReport::warning(&self.node))
                .chain(
                    QueueForecast::warnings(&self.node)
                        .iter()
                        .map(ToString::to_string),
                )
                .collect(),
            ..StatusReport::default()
        }
    }

    fn undrain(&self) -> String {
        self.cluster.set_draining(false);
        self.health.end_drain();
        "the node accepts clients again; run `troupemq cluster rebalance` to move clients from busier nodes".to_owned()
    }

    /// Notifies all nodes, and does not wait for them.
    fn rebalance(&self) -> String {
        let before = self.clients_by_name();
        self.cluster.rebalance();
        format!(
            "nodes with more than their share of clients are disconnecting the excess; clients now: {before}"
        )
    }

    /// Resolves when the node is no longer a member. The process exits soon after.
    async fn leave(&self, progress: Progress) -> Outcome {
        let report = progress.changes();
        let Ok(_alone) = self.leaving.try_lock() else {
            return Err("this node is already leaving".to_owned());
        };
        // Check before changing anything.
        self.cluster
            .check_leave()
            .await
            .map_err(|error| error.to_string())?;
        report("closing listeners and clients".to_owned());
        self.close_clients().await;
        self.cluster
            .leave(&report)
            .await
            .map_err(|error| error.to_string())?;
        self.left.send_replace(true);
        let name = self.cluster.status().node_name;
        let left = self.cluster.members_left();
        Ok(format!(
            "{name} left the cluster and is stopping; {left}. Its data directory is no longer usable: to rejoin, start the node \
                 with an empty one."
        ))
    }

    async fn forget(&self, node: &str, progress: Progress) -> Outcome {
        match self
            .cluster
            .remove_member(node_id(node), progress.changes())
            .await
        {
            Ok(()) => Ok(format!(
                "{node} is no longer a member; {}",
                self.cluster.members_left()
            )),
            // An error, so that a script notices a wrong name. The member list helps after a
            // repeated command.
            Err(RemoveError::NotAMember) => {
                let mut known: Vec<String> = self
                    .cluster
                    .members()
                    .into_iter()
                    .map(|member| member.name)
                    .collect();
                known.sort_unstable();
                Err(format!(
                    "{} is not a member; the members are: {}",
                    node.escape_debug(),
                    known.join(", ")
                ))
            }
            Err(error) => Err(format!("cannot remove {node}: {error}")),
        }
    }

    fn accept_loss(&self) -> Outcome {
        let loss = self.cluster.accept_loss();
        if self.cluster.has_quarantined_data()
            && !loss.accepted.is_empty()
            && loss.hopeless.is_empty()
        {
            let text = "data loss accepted: this node deletes its damaged data and restarts; if it then stays not ready, run \
                        the command again";
            return Ok(text.to_owned());
        }
        describe_loss(&loss, || self.cluster.reachability())
    }
}

/// Describes the result of `accept-loss`, with next steps if the cluster still cannot continue.
fn describe_loss(loss: &Loss, in_reach: impl FnOnce() -> String) -> Outcome {
    let groups = |names: &[String]| counted(names.len(), "group", &names.join(", "));
    let Loss {
        accepted,
        led,
        waiting,
        hopeless,
    } = loss;
    if !accepted.is_empty() {
        let mut message = format!(
            "data loss accepted: this node now votes in {}",
            groups(accepted)
        );
        if !hopeless.is_empty() {
            message += &format!(
                "; no reachable node knows the voters of {}",
                groups(hopeless)
            );
        }
        return Ok(message);
    }
    if !hopeless.is_empty() {
        return Err(format!(
            "nothing was done: no reachable node knows the voters of {}, so the cluster cannot continue from this node. If this node \
             has only just started, run the command again. Otherwise start a node that still has its data. To restore data that \
             `storage recover` set aside, stop the node and move the contents of its set-aside-* folder back into the data \
             directory. If no node has data, stop all nodes, run `troupemq storage recover --lose-all --yes` on each, and start \
             them together to bootstrap a new, empty cluster.",
            groups(hopeless)
        ));
    }
    if !led.is_empty() {
        return Err(format!(
            "refused: {} can be refilled from a reachable leader",
            groups(led)
        ));
    }
    if !waiting.is_empty() {
        return Err(format!(
            "no loss to accept here: this node already votes in all groups; no reachable leader of {}: {}. Run accept-loss on a \
             node whose `status` says that it started without data",
            groups(waiting),
            in_reach()
        ));
    }
    Ok("nothing to do: this node already votes in all groups".to_owned())
}

/// Formats `group meta` or `groups meta, 0`.
fn counted(count: usize, what: &str, text: &str) -> String {
    format!("{what}{} {text}", if count == 1 { "" } else { "s" })
}

/// Interval at which a drain checks the number of remaining clients.
const DRAIN_POLL: Duration = Duration::from_millis(250);

/// How long a drain waits for a lost majority to return.
const NO_MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);

const NO_MAJORITY: &str = "this node reaches no majority of the members, so it cannot hand over leadership; start the other nodes.";

/// Checks that a drain can finish and that another node can serve the clients. A single-node
/// cluster may always drain.
fn check_drain(hears_majority: bool, members: &[MemberStatus], own: u64) -> Result<(), String> {
    if !hears_majority {
        return Err(format!("{NO_MAJORITY} Nothing was done."));
    }
    let mut others = members.iter().filter(|member| member.id != own).peekable();
    if others.peek().is_some()
        && !others.any(|member| member.alive && member.connected && !member.draining)
    {
        return Err("no node would take clients: all others are draining or down; run `cluster undrain` on one, or start one. Nothing was done.".to_owned());
    }
    Ok(())
}

impl NodeCommands {
    /// Resolves when the node has no clients, and leads no group that another node could lead.
    async fn drain(&self, progress: Progress) -> Outcome {
        if !self.cluster.is_draining() {
            check_drain(
                self.cluster.reaches_majority(),
                &self.cluster.members(),
                self.cluster.node(),
            )?;
            self.cluster.set_draining(true);
            self.health.begin_drain();
            tokio::spawn(drain::drain(Arc::clone(&self.node)));
        }
        let mut handed_over = std::pin::pin!(self.cluster.hand_over());
        let mut leads = true;
        let report = progress.changes();
        let mut majority_seen = Instant::now();
        loop {
            // Counts accepted clients, not sockets, because refused clients keep reconnecting.
            let clients = self.node.metrics.hivemq.connections_current.get();
            if clients == 0 && !leads {
                return Ok(
                    "drained: the node has no clients and has handed over all leadership it can; run `cluster undrain` to resume".to_owned(),
                );
            }
            if !self.cluster.is_draining() {
                return Err("the drain was ended by `cluster undrain`".to_owned());
            }
            if self.cluster.reaches_majority() {
                majority_seen = Instant::now();
            } else if majority_seen.elapsed() >= NO_MAJORITY_TIMEOUT {
                return Err(format!(
                    "{NO_MAJORITY} The node keeps draining until `cluster undrain`."
                ));
            }
            report(format!(
                "clients left: {clients}, groups led: {}",
                self.cluster.led_groups().len()
            ));
            tokio::select! {
                () = tokio::time::sleep(DRAIN_POLL) => {}
                () = &mut handed_over, if leads => leads = false,
            }
        }
    }

    fn clients_by_name(&self) -> String {
        let members = self.cluster.members();
        let name = |id| {
            members
                .iter()
                .find(|member| member.id == id)
                .map_or("?", |member| member.name.as_str())
        };
        let of: Vec<String> = self
            .cluster
            .clients_by_node()
            .into_iter()
            .map(|(id, clients)| format!("{} {clients}", name(id)))
            .collect();
        of.join(", ")
    }

    fn member(&self, member: &MemberStatus) -> MemberReport {
        MemberReport {
            name: member.name.clone(),
            address: if self.is_clustered {
                member.address.clone()
            } else {
                String::new()
            },
            incarnation: member.incarnation,
            alive: member.alive,
            connected: member.connected,
            draining: member.draining,
            version: member.version.as_ref().map(|(program, _)| program.clone()),
            protocol: member.version.as_ref().map(|(_, protocol)| *protocol),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_loss_reports_its_result_or_the_next_step() {
        let names = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>()
        };
        let loss = |accepted: &[&str], led: &[&str], waiting: &[&str], hopeless: &[&str]| Loss {
            accepted: names(accepted),
            led: names(led),
            waiting: names(waiting),
            hopeless: names(hopeless),
        };
        for (loss, done, expected) in [
            (loss(&[], &[], &[], &[]), true, "nothing to do"),
            (
                loss(&["meta", "0"], &["1"], &["2"], &[]),
                true,
                "now votes in groups meta, 0",
            ),
            (
                loss(&["meta"], &[], &[], &["0"]),
                true,
                "knows the voters of group 0",
            ),
            (loss(&[], &["1"], &[], &["meta"]), false, "--lose-all"),
            (loss(&[], &["1"], &["2"], &[]), false, "refused: group 1"),
            (loss(&[], &[], &["2"], &[]), false, "of group 2: 1 of 3"),
        ] {
            let message = describe_loss(&loss, || "1 of 3".to_owned());
            assert_eq!(message.is_ok(), done, "{loss:?}: {message:?}");
            let (Ok(text) | Err(text)) = message;
            assert!(text.contains(expected), "{loss:?}: {text}");
        }
    }

    #[test]
    fn a_drain_that_cannot_finish_or_leaves_no_serving_node_is_refused() {
        let member = |id, draining| MemberStatus {
            id,
            alive: true,
            connected: true,
            draining,
            ..MemberStatus::default()
        };
        let away = |id| MemberStatus {
            id,
            alive: false,
            ..MemberStatus::default()
        };
        for (hears, members, expected) in [
            (true, vec![member(1, false)], ""),
            (
                true,
                vec![member(1, false), member(2, true), member(3, false)],
                "",
            ),
            (
                true,
                vec![member(1, false), member(2, true), member(3, true)],
                "no node would take clients",
            ),
            (
                true,
                vec![member(1, false), member(2, true), away(3)],
                "no node would take clients",
            ),
            (
                false,
                vec![member(1, false), away(2), away(3)],
                "no majority",
            ),
        ] {
            let message = check_drain(hears, &members, 1).err().unwrap_or_default();
            assert!(
                message.contains(expected) && message.is_empty() == expected.is_empty(),
                "{members:?}: {message}"
            );
        }
    }
}
