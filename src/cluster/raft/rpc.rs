//! Raft RPCs, and their execution on the receiving node.

use bytes::Bytes;
use openraft::errors::RaftError;
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse,
    VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};

use crate::replica::NodeId;
use crate::replica::repair::Wanted;
use crate::replica::state::Record;

use super::encoding;
use super::messages::{AppendResponse, Election};
use super::snapshot::SnapshotData;
use super::transfers::Transfers;
use super::type_config::{LogId, Raft, SnapshotMeta, TypeConfig, Vote};

/// A call to a group's replica on another node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    Append(#[serde(with = "encoding")] AppendEntriesRequest<TypeConfig>),
    Vote(Election),
    PreVote(Election),
    TransferLeader(#[serde(with = "encoding")] TransferLeaderRequest<TypeConfig>),
    /// A part of a snapshot; `ordinal` counts from 0 within the transfer.
    SnapshotChunk {
        transfer: u64,
        ordinal: u32,
        #[serde(with = "raw_records")]
        records: Vec<Record>,
    },
    /// All `chunks` were acknowledged, so the receiver installs the snapshot.
    SnapshotEnd {
        transfer: u64,
        chunks: u32,
        #[serde(with = "encoding")]
        vote: Vote,
        #[serde(with = "encoding")]
        meta: SnapshotMeta,
    },
    /// Precedes the chunks of a snapshot that takes about `bytes` on disk. `ChunkTaken` accepts it.
    SnapshotOffer {
        bytes: u64,
        #[serde(with = "encoding")]
        last_log_id: Option<LogId>,
    },
    /// Asks for copies of messages that are damaged on the sender's disk.
    ReadCopies(CopyRequest),
    /// An append that only raises the commit index. The leader needs no response to it. The receiving
    /// transport passes it on as `Append`.
    CommitUpdate(#[serde(with = "encoding")] AppendEntriesRequest<TypeConfig>),
}

/// See `Request::ReadCopies`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CopyRequest {
    pub wanted: Vec<Wanted>,
    pub from: CopySource,
}

/// Where a replica looks for copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CopySource {
    State,
    /// The entries that it has not applied. See `LogSearch::new`.
    Log {
        skip: u32,
    },
}

impl Request {
    pub(crate) fn is_for_election(&self) -> bool {
        matches!(self, Self::Vote(_) | Self::PreVote(_))
    }
}

/// Serialises keys and values as byte strings. The encoding equals that of `u8` sequences, but is
/// much faster.
mod raw_records {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::replica::state::Record;

    struct Raw<'a>(&'a [u8]);

    impl Serialize for Raw<'_> {
        fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            serializer.serialize_bytes(self.0)
        }
    }

    pub(super) fn serialize<S: Serializer>(
        records: &[Record],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(records.iter().map(|(key, value)| (Raw(key), Raw(value))))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Record>, D::Error> {
        let records: Vec<(Bytes, Bytes)> = Deserialize::deserialize(deserializer)?;
        Ok(records
            .into_iter()
            .map(|(key, value)| (key.into(), value.into()))
            .collect())
    }
}

/// The answer to a call.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Response {
    Append(AppendResponse),
    Vote(#[serde(with = "encoding")] VoteResponse<TypeConfig>),
    TransferLeader(#[serde(with = "encoding")] TransferLeaderResponse<TypeConfig>),
    ChunkTaken,
    Snapshot(#[serde(with = "encoding")] SnapshotResponse<TypeConfig>),
    /// The group is not running, the replica may not vote yet, or the transfer is unknown.
    Refused(String),
    /// The replica has dropped its copy, so it takes no entries, even from the start of the log.
    NeedsSnapshot,
    /// The answers for the first of the wanted messages, and the last entry that the replica had
    /// applied afterwards.
    Copies {
        applied: u64,
        copies: Vec<MessageCopy>,
    },
}

/// What a replica has of a wanted message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum MessageCopy {
    Intact(Bytes),
    Damaged,
    Absent,
}

/// Executes a call on this node's replica.
pub(crate) async fn execute(
    raft: &Raft,
    transfers: &Transfers,
    from: NodeId,
    request: Request,
) -> Response {
    match request {
        Request::Append(rpc) | Request::CommitUpdate(rpc) => raft
            .append_entries(rpc)
            .await
            .map_or_else(refused, |result| Response::Append(result.into())),
        Request::Vote(rpc) => vote(raft, rpc).await.map_or_else(refused, Response::Vote),
        Request::PreVote(rpc) => pre_vote(raft, rpc)
            .await
            .map_or_else(refused, Response::Vote),
        Request::TransferLeader(rpc) => raft
            .handle_transfer_leader(rpc)
            .await
            .map_or_else(refused, Response::TransferLeader),
        Request::SnapshotChunk {
            transfer,
            ordinal,
            records,
        } => match transfers.take_chunk(from, transfer, ordinal, records).await {
            Ok(true) => Response::ChunkTaken,
            Ok(false) => Response::Refused("snapshot chunk out of order".to_owned()),
            Err(error) => refused(error),
        },
        Request::SnapshotOffer { bytes, .. } => {
            transfers.expect(bytes);
            Response::ChunkTaken
        }
        Request::ReadCopies(_) => refused("the node is stopping"),
        Request::SnapshotEnd {
            transfer,
            chunks,
            vote,
            meta,
        } => {
            let Some(received) = transfers.finish(from, transfer, chunks) else {
                return Response::Refused("snapshot transfer incomplete".to_owned());
            };
            let snapshot = openraft::Snapshot {
                meta,
                snapshot: SnapshotData::Received(received),
            };
            raft.install_full_snapshot(vote, snapshot)
                .await
                .map_or_else(refused, Response::Snapshot)
        }
    }
}

async fn vote(
    raft: &Raft,
    election: Election,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    let mut request = VoteRequest::new(election.vote, election.last_log_id);
    if election.leadership_transfer {
        // openraft disregards only the lease of the leader that the request names.
        request.leadership_transfer_from =
            Some(raft.with_raft_state(|state| *state.vote_ref()).await?);
    }
    raft.vote(request).await
}

/// A leader that stands again has given up its lease. openraft grants it the vote, but not the
/// pre-vote, which would delay the first election after a restart of all nodes.
async fn pre_vote(
    raft: &Raft,
    election: Election,
) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
    let mut own = raft
        .pre_vote(VoteRequest::new(election.vote, election.last_log_id))
        .await?;
    own.vote_granted |= election.vote.leader_id.node_id == own.vote.leader_id.node_id
        && election.wins_without_lease(&own);
    Ok(own)
}

fn refused(error: impl std::fmt::Display) -> Response {
    Response::Refused(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::codec::{decode, encode};

    fn record(key: u8) -> Record {
        (vec![key], vec![key])
    }

    #[test]
    fn requests_for_copies_and_their_answers_keep_their_bytes() {
        let key = || Bytes::from_static(b"k");
        let wanted = vec![
            Wanted::Entry {
                key: key(),
                with_payload: true,
            },
            Wanted::Part {
                entry: key(),
                of_message: false,
                ordinal: 7,
            },
            Wanted::ChannelMessage { key: key() },
            Wanted::Event { key: key() },
        ];
        assert_eq!(
            encode(&Request::ReadCopies(CopyRequest {
                wanted,
                from: CopySource::Log { skip: 2 }
            }))
            .unwrap(),
            b"\x01\x07\x04\x00\x01k\x01\x01\x01k\x00\x07\x02\x01k\x03\x01k\x01\x02"
        );
        let copies = vec![
            MessageCopy::Intact(key()),
            MessageCopy::Damaged,
            MessageCopy::Absent,
        ];
        assert_eq!(
            encode(&Response::Copies { applied: 9, copies }).unwrap(),
            b"\x01\x07\x09\x03\x00\x01k\x01\x02"
        );
    }

    #[test]
    fn each_kind_of_append_has_the_same_bytes_and_its_own_number() {
        let append = AppendEntriesRequest {
            vote: Vote::new(3, 7),
            prev_log_id: None,
            leader_commit: None,
            entries: Vec::new(),
        };
        let mut expected = encode(&Request::Append(append.clone())).unwrap();
        expected[1] = 8;
        assert_eq!(encode(&Request::CommitUpdate(append)).unwrap(), expected);
    }

    #[test]
    fn records_are_encoded_as_they_were_before_they_went_in_runs() {
        let records = vec![
            record(1),
            (vec![0; 300], vec![255; 70_000]),
            (Vec::new(), Vec::new()),
        ];
        let request = Request::SnapshotChunk {
            transfer: 1,
            ordinal: 2,
            records: records.clone(),
        };
        let encoded = encode(&request).unwrap();
        let by_number = encode(&(4_u32, 1_u64, 2_u32, &records)).unwrap();
        assert_eq!(encoded, by_number);
        match decode(&encoded).unwrap() {
            Request::SnapshotChunk {
                records: decoded, ..
            } => assert_eq!(decoded, records),
            other => panic!("{other:?}"),
        }
    }
}
