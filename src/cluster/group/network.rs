//! openraft's network over the peer transport.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, Stream};
use futures_util::{FutureExt, StreamExt};
use openraft::entry::RaftEntry;
use openraft::errors::{
    NetworkError, RPCError, ReplicationClosed, StreamingError, Timeout, Unreachable,
};
use openraft::network::{RPCOption, RPCTypes};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{OptionalSend, RaftNetworkFactory, RaftNetworkV2};

use crate::env::blocking::blocking;
use crate::env::random;
use crate::protocol::ids::group_name;
use crate::raft::estimate::ENTRIES_IN_FLIGHT_MAX;
use crate::raft::rpc::{Request, Response};
use crate::raft::snapshot::{ChunkReader, SnapshotData};
use crate::raft::state_machine::AppliedState;
use crate::raft::transfers::Progress;
use crate::raft::type_config::{PeerNode, SnapshotMeta, TypeConfig, Vote};
use crate::replica::NodeId;
use crate::transport::{CallError, Transport};

use super::accepted_loss::LongerLog;
use super::stale_data::DataCheck;

/// Minimum timeout of an append, which may wait for a busy disk. A broken link fails it at once.
/// It also applies to a heartbeat, whose late response still renews the lease.
const APPEND_TIMEOUT_MIN: Duration = Duration::from_secs(2);
/// Installing reads the whole state, which may take very long. If the receiver dies, the broken
/// link fails the call at once.
const SNAPSHOT_INSTALL_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Timeout for sending one chunk and writing it to a busy disk. The whole transfer has no limit.
const SNAPSHOT_CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

type RpcError = RPCError<TypeConfig>;
/// Responses to a stream of appends, in request order.
type Appended<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RpcError>>;

/// Creates the RPC clients of one group. A single node has no transport and needs none.
pub(crate) struct Network {
    pub transport: Option<Arc<Transport>>,
    pub node: NodeId,
    pub group: u16,
    /// See `Group::set_may_vote`.
    pub may_vote: Arc<AtomicBool>,
    pub longer_log: Arc<LongerLog>,
    pub data_check: Arc<DataCheck>,
    /// The stored replica is damaged, and an empty one stands in for it (`membership::refill`).
    pub is_quarantined: bool,
    /// Set by `Group::start`.
    pub applied: Option<Arc<AppliedState>>,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Caller;

    async fn new_client(&mut self, target: NodeId, node: &PeerNode) -> Caller {
        if let Some(transport) = &self.transport {
            transport.ensure_peer(&node.name, &node.address);
        }
        let may_vote = Arc::clone(&self.may_vote);
        Caller {
            transport: self.transport.clone(),
            node: self.node,
            group: self.group,
            target,
            may_vote,
            longer_log: Arc::clone(&self.longer_log),
            data_check: Arc::clone(&self.data_check),
            applied: self.applied.clone(),
        }
    }
}

/// The RPC client for one peer and group.
pub(crate) struct Caller {
    transport: Option<Arc<Transport>>,
    node: NodeId,
    group: u16,
    target: NodeId,
    may_vote: Arc<AtomicBool>,
    longer_log: Arc<LongerLog>,
    data_check: Arc<DataCheck>,
    applied: Option<Arc<AppliedState>>,
}

impl Caller {
    async fn call(
        &self,
        kind: RPCTypes,
        request: Request,
        timeout: Duration,
    ) -> Result<Response, RPCError<TypeConfig>> {
        if request.is_for_election() && !self.may_vote.load(Ordering::Acquire) {
            return Err(
                Unreachable::from_string("an empty replica does not stand for election").into(),
            );
        }
        if request.is_for_election()
            && self
                .applied
                .as_ref()
                .is_some_and(|applied| applied.needs_snapshot())
        {
            return Err(Unreachable::from_string(
                "a replica without its copy does not stand for election",
            )
            .into());
        }
        if self.longer_log.blocks(&request) {
            return Err(
                Unreachable::from_string("another reachable replica has a longer log").into(),
            );
        }
        let Some(transport) = &self.transport else {
            return Err(Unreachable::from_string("no peer transport").into());
        };
        if request.is_for_election() && self.data_check.blocks(transport, self.target, true) {
            return Err(Unreachable::from_string(
                "the peers have not checked this node's data yet",
            )
            .into());
        }
        match transport
            .call(self.target, self.group, request, timeout)
            .await
        {
            Ok(Response::Refused(reason)) => Err(NetworkError::from_string(reason).into()),
            Ok(Response::NeedsSnapshot) => {
                self.applied
                    .iter()
                    .for_each(|applied| applied.is_snapshot_wanted.store(true, Ordering::Relaxed));
                Err(Unreachable::from_string("the peer needs a snapshot").into())
            }
            Ok(response) => Ok(response),
            Err(CallError::Timeout) => Err(Timeout {
                action: kind,
                id: self.node,
                target: self.target,
                timeout,
            }
            .into()),
            Err(error @ CallError::Down) => Err(Unreachable::new(&error).into()),
            Err(error) => Err(NetworkError::new(&error).into()),
        }
    }

    /// Sends an append before it returns. The future yields the response.
    fn begin_append<'s>(
        &'s self,
        rpc: AppendEntriesRequest<TypeConfig>,
        timeout: Duration,
    ) -> BoxFuture<'s, Result<AppendResult<TypeConfig>, RpcError>> {
        let prev = rpc.prev_log_id;
        let last = rpc
            .entries
            .last()
            .map_or(prev, |entry| Some(entry.log_id()));
        let request = Request::Append(rpc);
        let mut call = self.call(RPCTypes::AppendEntries, request, timeout).boxed();
        // A call queues its frame on the first poll.
        let answered = (&mut call).now_or_never();
        async move {
            let answer = match answered {
                Some(answer) => answer?,
                None => call.await?,
            };
            match answer {
                Response::Append(response) => {
                    response.into_result(prev, last).ok_or_else(wrong_answer)
                }
                _ => Err(wrong_answer()),
            }
        }
        .boxed()
    }

    /// Sends an append that only raises the commit index. If it is lost, the next append or heartbeat
    /// carries that index.
    fn update_commit(&self, rpc: AppendEntriesRequest<TypeConfig>) {
        if let Some(transport) = &self.transport {
            transport.notify(self.target, self.group, Request::CommitUpdate(rpc));
        }
    }

    /// Sends the chunks one by one, each after the previous one is acknowledged. Returns their
    /// number.
    async fn send_chunks(
        &self,
        transfer: u64,
        index: u64,
        reader: &mut ChunkReader,
    ) -> Result<u32, RPCError<TypeConfig>> {
        let mut ordinal = 0;
        let mut progress = Progress::default();
        tracing::info!(
            group = group_name(self.group),
            to = self.target,
            "sending snapshot"
        );
        loop {
            let records = match reader.next().await {
                Ok(Some(records)) => records,
                // The receiver learns of the transfer by its first chunk.
                Ok(None) if ordinal == 0 => Vec::new(),
                Ok(None) => {
                    tracing::info!(
                        group = group_name(self.group),
                        to = self.target,
                        %progress,
                        "snapshot sent; waiting for the peer to install it"
                    );
                    return Ok(ordinal);
                }
                Err(error) => {
                    if let Some(applied) = &self.applied {
                        applied
                            .unreadable_snapshots
                            .lock()
                            .insert(self.target, index);
                    }
                    return Err(NetworkError::new(&error).into());
                }
            };
            let last = records.is_empty();
            let bytes = records
                .iter()
                .map(|(key, value)| key.len() + value.len())
                .sum();
            if progress.add(records.len(), bytes) {
                tracing::info!(
                    group = group_name(self.group),
                    to = self.target,
                    %progress,
                    "sending snapshot"
                );
            }
            let request = Request::SnapshotChunk {
                transfer,
                ordinal,
                records,
            };
            match self
                .call(RPCTypes::InstallSnapshot, request, SNAPSHOT_CHUNK_TIMEOUT)
                .await?
            {
                Response::ChunkTaken => {}
                _ => return Err(wrong_answer()),
            }
            ordinal += 1;
            if last {
                return Ok(ordinal);
            }
        }
    }

    /// Lets the peer make room for the snapshot. After a refusal, openraft pauses and tries again.
    async fn offer(&self, meta: &SnapshotMeta) -> Result<(), RPCError<TypeConfig>> {
        // The snapshot would fail, and the peer might drop the last good copy to make room for it.
        if let Some(applied) = self
            .applied
            .as_ref()
            .filter(|applied| applied.store().damaged_count() > 0)
        {
            applied
                .unreadable_snapshots
                .lock()
                .insert(self.target, meta.last_log_id.map_or(0, |id| id.index()));
            return Err(Unreachable::from_string("this replica has damaged messages").into());
        }
        let Some(store) = self.applied.as_ref().map(|applied| applied.store()) else {
            return Ok(());
        };
        let bytes = blocking(move || store.snapshot_bytes())
            .await
            .map_err(|error| NetworkError::new(&error))?;
        let offer = Request::SnapshotOffer {
            bytes,
            last_log_id: meta.last_log_id,
        };
        match self
            .call(RPCTypes::InstallSnapshot, offer, SNAPSHOT_CHUNK_TIMEOUT)
            .await
        {
            Ok(Response::ChunkTaken) => Ok(()),
            Ok(_) => Err(wrong_answer()),
            Err(error) => Err(Unreachable::new(&error).into()),
        }
    }

    async fn send_snapshot(
        &self,
        vote: Vote,
        meta: SnapshotMeta,
        data: SnapshotData,
    ) -> Result<SnapshotResponse<TypeConfig>, RPCError<TypeConfig>> {
        // Random, so that it differs from any partial transfer that the receiver holds from before
        // a restart.
        let transfer = random::random::<u64>();
        let SnapshotData::Reading(mut reader) = data else {
            return Err(NetworkError::from_string("the snapshot has no records to send").into());
        };
        self.offer(&meta).await?;
        // The reader holds the log, so it must exist until the peer has installed the snapshot.
        let chunks = self
            .send_chunks(
                transfer,
                meta.last_log_id.map_or(0, |id| id.index()),
                &mut reader,
            )
            .await?;
        let end = Request::SnapshotEnd {
            transfer,
            chunks,
            vote,
            meta,
        };
        match self
            .call(RPCTypes::InstallSnapshot, end, SNAPSHOT_INSTALL_TIMEOUT)
            .await?
        {
            Response::Snapshot(response) => Ok(response),
            _ => Err(wrong_answer()),
        }
    }
}

impl RaftNetworkV2<TypeConfig> for Caller {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        self.begin_append(rpc, option.hard_ttl().max(APPEND_TIMEOUT_MIN))
            .await
    }

    /// Pipelines appends while earlier ones wait for the follower's flush. Its next flush then
    /// covers them all, and commit updates do not wait for a flush. The peer handles appends in
    /// connection order. Responses are matched by id and yielded in request order.
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Appended<'s>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let this: &'s Self = self;
        let timeout = option.hard_ttl().max(APPEND_TIMEOUT_MIN);
        let mut had_entries = false;
        let answers = input
            .filter_map(move |rpc| {
                had_entries |= !rpc.entries.is_empty();
                // openraft takes responses cumulatively, but awaits the first of a stream.
                std::future::ready(if had_entries && rpc.entries.is_empty() {
                    this.update_commit(rpc);
                    None
                } else {
                    Some(this.begin_append(rpc, timeout))
                })
            })
            .buffered(ENTRIES_IN_FLIGHT_MAX);
        let answers = stream::unfold(Some(answers.boxed()), |answers| async {
            let mut answers = answers?;
            let answer = answers.next().await?;
            // After a failure the stream ends, and openraft resends the later appends.
            let goes_on = matches!(answer, Ok(Ok(_)));
            Some((answer, goes_on.then_some(answers)))
        });
        std::future::ready(Ok(answers.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self
            .call(RPCTypes::Vote, Request::Vote(rpc.into()), option.hard_ttl())
            .await?
        {
            Response::Vote(response) => Ok(response),
            _ => Err(wrong_answer()),
        }
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self
            .call(
                RPCTypes::Vote,
                Request::PreVote(rpc.into()),
                option.hard_ttl(),
            )
            .await?
        {
            Response::Vote(response) => Ok(response),
            _ => Err(wrong_answer()),
        }
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<TypeConfig>,
        snapshot: SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        tokio::select! {
            biased;
            closed = cancel => Err(closed.into()),
            sent = self.send_snapshot(vote, snapshot.meta, snapshot.snapshot) => sent.map_err(Into::into),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self
            .call(
                RPCTypes::TransferLeader,
                Request::TransferLeader(req),
                option.hard_ttl(),
            )
            .await?
        {
            Response::TransferLeader(response) => Ok(response),
            _ => Err(wrong_answer()),
        }
    }
}

fn wrong_answer() -> RPCError<TypeConfig> {
    NetworkError::from_string("unexpected response from the peer").into()
}
