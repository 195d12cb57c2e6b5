//! Durable groups, the positions of sessions, and staged messages.

use std::assert_matches;
use std::ops::Range;

use super::*;
use crate::mqtt::QoS;
use crate::mqtt::packet::PacketId;
use crate::replica::ConnectionRef;
use crate::replica::channel::durable_group::RESUME_WAIT_MS;
use crate::replica::records::encode;
use crate::replica::testing::{connect, disconnect, filter, subscription};

const FILTER: &str = "$kubemq/filter/store/s";

/// A member of the group `g`.
struct Member {
    id: HolderId,
    received: u64,
}

impl Rig {
    fn with_events(count: usize) -> Self {
        let mut rig = Self::new();
        (0..count).for_each(|_| _ = rig.append("e", Retention::default()));
        rig
    }

    fn join_group(
        &mut self,
        group: &str,
        node: u64,
        owner: u64,
        start: Start,
    ) -> (Member, ChannelOutcome) {
        self.holders += 1;
        let member = on(node, 1, self.holders);
        let join = DurableCommand::Join {
            name: "s".into(),
            group: group.into(),
            member,
            owner,
            start,
            channels_max: 10,
        };
        (
            Member {
                id: member,
                received: 0,
            },
            self.run_from(node, join.into()),
        )
    }

    fn join(&mut self, node: u64, owner: u64, start: Start) -> Member {
        self.join_group("g", node, owner, start).0
    }

    fn take(&mut self, member: &mut Member, confirmed: u64, events_max: u32) -> Range<u64> {
        let name = "s".into();
        let group = "g".into();
        let received = member.received;
        let claim = DurableCommand::Claim {
            name,
            group,
            member: member.id,
            received,
            confirmed,
            events_max,
        };
        let ChannelOutcome::Claimed { sequences, .. } = self.run(claim.into()) else {
            panic!("not a member")
        };
        member.received += u64::from(!sequences.is_empty());
        sequences
    }

    fn take_all(&mut self, member: &mut Member) -> Vec<u64> {
        std::iter::repeat_with(|| self.take(member, 0, u32::MAX))
            .take_while(|page| !page.is_empty())
            .flatten()
            .collect()
    }

    fn leave(&mut self, group: &str, member: &Member) {
        self.run(
            DurableCommand::Leave {
                name: "s".into(),
                group: group.into(),
                member: member.id,
            }
            .into(),
        );
    }

    fn subscribe(&mut self, connection: ConnectionRef) {
        self.apply(LEADER, Command::Connect(Arc::new(connect("c", connection))));
        let subscriptions = vec![subscription(FILTER, QoS::AtLeastOnce)];
        self.apply(
            LEADER,
            Command::Subscribe {
                client: "c".into(),
                connection,
                subscriptions,
            },
        );
    }

    fn advance(&mut self, channel: ChannelId, sequence: u64) -> Option<(ChannelId, u64)> {
        let position = SessionPosition {
            store: "s".into(),
            channel,
            sequence,
            unsent: sequence,
        };
        self.run(
            DurableCommand::Advance {
                client: "c".into(),
                filter: FILTER.into(),
                position,
            }
            .into(),
        );
        self.position()
    }

    fn position(&self) -> Option<(ChannelId, u64)> {
        self.bench
            .state
            .session_position("c", FILTER)
            .map(|position| (position.channel, position.sequence))
    }

    fn stage(&mut self, connection: ConnectionRef, id: u16, body: &str) -> ChannelOutcome {
        let packet_id = PacketId::new(id).unwrap();
        let message = Some(staged(body));
        self.run(
            DurableCommand::Stage {
                client: "c".into(),
                connection,
                packet_id,
                message,
            }
            .into(),
        )
    }
}

fn staged(body: &str) -> Staged {
    Staged {
        key: queue("q"),
        content: content(body),
        retention: Retention::default(),
        delivery: Delivery::default(),
    }
}

#[test]
fn a_resuming_member_gets_exactly_its_unseen_events() {
    for is_declared_dead in [true, false] {
        let mut rig = Rig::with_events(9);
        let mut a = rig.join(1, 1, Start::First);
        let mut b = rig.join(2, 2, Start::First);
        assert_eq!(
            [
                rig.take(&mut a, 0, 3),
                rig.take(&mut b, 0, 3),
                rig.take(&mut a, 0, 1)
            ],
            [1..4, 4..7, 7..8]
        );
        if is_declared_dead {
            rig.apply(
                LEADER,
                Command::NodeDown {
                    node: 1,
                    incarnation: 1,
                },
            );
        }
        let mut a = rig.join(2, 1, Start::Sequence(3));
        assert_eq!(rig.take_all(&mut a), [3, 7, 8, 9]);
    }
}

#[test]
fn the_others_get_the_events_of_a_member_that_does_not_resume() {
    let mut rig = Rig::with_events(4);
    let mut a = rig.join(1, 1, Start::First);
    let mut b = rig.join(2, 2, Start::First);
    assert_eq!(
        [rig.take(&mut a, 0, 1), rig.take(&mut a, 1, 1)],
        [1..2, 2..3]
    );
    rig.apply(
        LEADER,
        Command::NodeDown {
            node: 1,
            incarnation: 1,
        },
    );
    assert_eq!(rig.take_all(&mut b), [3, 4]);
    rig.pass(RESUME_WAIT_MS);
    assert_eq!(rig.take_all(&mut b), [2]);
}

#[test]
fn a_group_without_members_continues_at_its_first_unconfirmed_event() {
    for start in [Start::New, Start::First, Start::Sequence(1)] {
        let mut rig = Rig::new();
        let mut a = rig.join(1, 1, start);
        (0..3).for_each(|_| _ = rig.append("e", Retention::default()));
        assert_eq!(
            [rig.take(&mut a, 0, 2), rig.take(&mut a, 1, 2)],
            [1..3, 3..4]
        );
        rig.leave("g", &a);
        rig.append("e", Retention::default());
        let mut a = rig.join(2, 1, start);
        assert_eq!(rig.take_all(&mut a), [3, 4], "{start:?}");
    }
}

#[test]
fn a_sequence_is_honoured_although_its_events_were_confirmed() {
    let mut rig = Rig::with_events(6);
    let mut a = rig.join(1, 1, Start::First);
    let mut b = rig.join(2, 2, Start::First);
    assert_eq!(
        [
            rig.take(&mut a, 0, 3),
            rig.take(&mut b, 0, 1),
            rig.take(&mut a, 1, 0)
        ],
        [1..4, 4..5, 5..5]
    );
    rig.leave("g", &a);
    let mut a = rig.join(1, 1, Start::Sequence(2));
    assert_eq!(rig.take_all(&mut a), [2, 3, 5, 6]);
}

#[test]
fn members_that_share_a_client_id_confirm_nothing_for_each_other() {
    let mut rig = Rig::with_events(4);
    let mut a = rig.join(1, 7, Start::First);
    let mut b = rig.join(1, 7, Start::First);
    assert_eq!(
        [rig.take(&mut a, 0, 2), rig.take(&mut b, 0, 1)],
        [1..3, 3..4]
    );
    rig.apply(
        LEADER,
        Command::NodeDown {
            node: 1,
            incarnation: 1,
        },
    );
    let mut a = rig.join(2, 7, Start::First);
    assert_eq!(rig.take_all(&mut a), [1, 2, 3, 4]);
    let mut b = rig.join(3, 7, Start::Sequence(4));
    rig.leave("g", &a);
    rig.pass(RESUME_WAIT_MS);
    assert_eq!(rig.take_all(&mut b), [1, 2, 3, 4]);
}

#[test]
fn a_sequence_is_honoured_between_the_joined_claims_of_another_member() {
    let mut rig = Rig::with_events(100);
    let mut a = rig.join(1, 1, Start::First);
    let mut b = rig.join(2, 2, Start::First);
    let of_a: Vec<u64> = (0..50)
        .map(|_| [&mut a, &mut b].map(|member| rig.take(member, 0, 1))[0].start)
        .collect();
    rig.take(&mut a, 50, 0);
    rig.leave("g", &a);
    let mut a = rig.join(1, 1, Start::Sequence(2));
    let again = rig.take_all(&mut a);
    assert!(
        of_a[1..].iter().all(|sequence| again.contains(sequence)),
        "{again:?}"
    );
}

#[test]
fn a_third_member_with_the_same_client_id_keeps_its_unconfirmed_events() {
    let mut rig = Rig::with_events(120);
    let mut members = [1, 2, 3].map(|node| rig.join(node, 7, Start::First));
    for _ in 0..40 {
        members
            .iter_mut()
            .for_each(|member| _ = rig.take(member, 0, 1));
    }
    // The first member has seen event 10, which lies between two joined claims of the third.
    members.iter().for_each(|member| rig.leave("g", member));
    let mut first = rig.join(1, 7, Start::Sequence(11));
    assert_eq!(rig.take_all(&mut first), Vec::from_iter(1..=120));
}

#[test]
fn a_claim_whose_outcome_was_lost_is_repeated() {
    let mut rig = Rig::with_events(4);
    let mut a = rig.join(1, 1, Start::First);
    assert_eq!(rig.take(&mut Member { ..a }, 0, 2), 1..3);
    assert_eq!(rig.take_all(&mut a), [1, 2, 3, 4]);
}

#[test]
fn a_durable_group_continues_one_of_version_6() {
    let mut rig = Rig::with_events(2);
    let old = on(1, 1, 99);
    rig.run_from(
        1,
        ChannelCommand::Join {
            name: "s".into(),
            group: "g".into(),
            member: old,
            start: Start::First,
            channels_max: 1,
        },
    );
    assert_eq!(rig.claim(old, None), 1..3);
    rig.append("e", Retention::default());
    let mut a = rig.join(2, 1, Start::New);
    assert_eq!(rig.take_all(&mut a), [1, 2, 3]);
    assert_eq!(
        rig.bench.state.group_turn(&store(), "g", old, None),
        GroupTurn::NotMember
    );
}

#[test]
fn groups_are_bounded_and_end_with_their_store() {
    let mut rig = Rig {
        restarts: false,
        ..Rig::new()
    };
    let mut kept = rig.join(1, 1, Start::New);
    for number in 1..=GROUPS_MAX {
        let (member, outcome) = rig.join_group(&number.to_string(), 1, 1, Start::New);
        assert_eq!(outcome == ChannelOutcome::Done, number < GROUPS_MAX);
        rig.leave(&number.to_string(), &member);
    }
    rig.restarts = true;
    rig.append("e", Retention::default());
    assert_eq!(rig.take_all(&mut kept), [1]);
    let groups = |rig: &Rig| {
        rig.disk
            .records()
            .keys()
            .filter(|key| key.starts_with(&[0x50, 5]))
            .count()
    };
    assert_eq!(groups(&rig), GROUPS_MAX);
    rig.run(ChannelCommand::Delete { key: store() });
    assert_eq!(groups(&rig), 0);
}

#[test]
fn a_position_moves_forward_and_ends_with_its_subscription() {
    let mut rig = Rig::new();
    let connection = on(LEADER, 1, 1);
    assert_eq!(rig.advance(1, 5), None);
    rig.subscribe(connection);
    assert_eq!(
        [rig.advance(1, 5), rig.advance(1, 3), rig.advance(2, 1)],
        [Some((1, 5)), Some((1, 5)), Some((2, 1))]
    );
    rig.apply(
        LEADER,
        Command::Unsubscribe {
            client: "c".into(),
            connection,
            filters: vec![filter(FILTER)],
        },
    );
    assert_eq!(rig.position(), None);
    rig.subscribe(on(LEADER, 1, 2));
    assert_eq!(rig.advance(1, 2), Some((1, 2)));
    rig.apply(
        LEADER,
        Command::RemoveSession {
            client: "c".into(),
            reason_code: 0,
            will: false,
        },
    );
    assert_eq!(rig.position(), None);
}

#[test]
fn positions_are_exported_and_restored() {
    let mut rig = Rig::with_events(4);
    let mut a = rig.join(1, 1, Start::First);
    assert_eq!(
        [rig.take(&mut a, 0, 2), rig.take(&mut a, 1, 1)],
        [1..3, 3..4]
    );
    rig.subscribe(on(LEADER, 1, 1));
    rig.advance(1, 2);
    let mut exporter = PositionExporter::default();
    rig.disk
        .records()
        .iter()
        .for_each(|(key, value)| exporter.record(ShardId(0), key, value).unwrap());

    let mut restored = Rig::with_events(4);
    restored.subscribe(on(LEADER, 1, 1));
    exporter
        .finish()
        .into_iter()
        .for_each(|position| _ = restored.run(position.command(1, 1).1));
    let mut a = restored.join(1, 1, Start::New);
    assert_eq!(
        (restored.take_all(&mut a), restored.position()),
        (vec![3, 4], Some((1, 2)))
    );
}

#[test]
fn a_staged_message_is_stored_once_and_in_order_with_other_transfers() {
    let mut rig = Rig::new();
    let connection = on(LEADER, 1, 1);
    rig.subscribe(connection);
    assert_matches!(
        rig.stage(connection, 7, "first"),
        ChannelOutcome::Stored { sequence: 1, .. }
    );
    assert_eq!(
        rig.stage(connection, 7, "first"),
        ChannelOutcome::Refused(ChannelRefusal::Stale)
    );
    assert_eq!(
        rig.stage(on(LEADER, 1, 2), 8, "superseded"),
        ChannelOutcome::Refused(ChannelRefusal::UnknownHolder)
    );
    rig.send_all(&["requeued"]);
    let (lease, _) = rig.receive(1, 1, 0);
    rig.settle(lease, None, Settlement::Requeue("q".into()));
    rig.stage(connection, 8, "last");
    for expected in [(1, 0), (0, 1), (1, 0)] {
        let staged = rig.bench.state.staged_messages();
        assert_eq!((staged.len(), rig.accepts().len()), expected);
        rig.move_transfers();
        for (number, message) in staged {
            let forward = ChannelCommand::from(DurableCommand::Forward {
                source: ShardId(0),
                after: number - 1,
                number,
                message,
            });
            rig.run(forward.clone());
            assert_eq!(
                rig.run(forward),
                ChannelOutcome::Refused(ChannelRefusal::Stale)
            );
            rig.run(ChannelCommand::Transferred { through: number });
        }
    }
    assert_eq!(rig.peek("q"), ["first#2/0", "requeued#3/0", "last#4/0"]);
    assert_eq!(rig.bench.state.first_transfer(), None);
}

#[test]
fn a_backup_waits_for_the_staged_message_of_an_offline_publisher() {
    let mut rig = Rig::new();
    let connection = on(LEADER, 1, 1);
    let can_back_up = |rig: &Rig| crate::replica::backup::Cut::of(&[&rig.bench.state]).is_some();
    rig.apply(
        LEADER,
        Command::Connect(Arc::new(connect("sender", connection))),
    );
    let packet_id = PacketId::MIN;
    let message = Some(staged("m"));
    rig.run(
        DurableCommand::Stage {
            client: "sender".into(),
            connection,
            packet_id,
            message,
        }
        .into(),
    );
    assert!(
        can_back_up(&rig),
        "a backup has no Packet Identifiers of a connected client"
    );
    rig.apply(LEADER, disconnect("sender", connection, false));
    assert!(!can_back_up(&rig));
    rig.run(
        DurableCommand::Forward {
            source: ShardId(0),
            after: 0,
            number: 1,
            message: staged("m"),
        }
        .into(),
    );
    assert!(can_back_up(&rig));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn the_encodings_of_version_7_never_change() {
    let name = || "s".into();
    let group = || "g".into();
    let member = on(1, 2, 3);
    let position = SessionPosition {
        store: name(),
        channel: 1,
        sequence: 2,
        unsent: 3,
    };
    let packet_id = PacketId::MIN;
    let commands = [
        DurableCommand::Join {
            name: name(),
            group: group(),
            member,
            owner: 4,
            start: Start::Sequence(5),
            channels_max: 6,
        },
        DurableCommand::Claim {
            name: name(),
            group: group(),
            member,
            received: 4,
            confirmed: 5,
            events_max: 6,
        },
        DurableCommand::Leave {
            name: name(),
            group: group(),
            member,
        },
        DurableCommand::RestoreGroup {
            name: name(),
            group: group(),
            sequence: 4,
        },
        DurableCommand::Advance {
            client: "c".into(),
            filter: "f".into(),
            position,
        },
        DurableCommand::Stage {
            client: "c".into(),
            connection: member,
            packet_id,
            message: None,
        },
        DurableCommand::Forward {
            source: ShardId(1),
            after: 2,
            number: 3,
            message: staged("m"),
        },
    ];
    let commands = commands.map(|command| Command::from(ChannelCommand::from(command)));

    let mut encoded = commands.map(|command| hex(&encode(&command)[1..])).to_vec();

    let mut rig = Rig::with_events(4);
    let mut a = rig.join(1, 4, Start::Sequence(1));
    let mut b = rig.join(2, 5, Start::New);
    assert_eq!(
        [rig.take(&mut a, 0, 1), rig.take(&mut b, 0, 1)],
        [1..2, 2..3]
    );
    rig.leave("g", &b);
    rig.subscribe(on(LEADER, 1, 1));
    rig.advance(1, 2);
    rig.stage(on(LEADER, 1, 1), 1, "m");
    let records = rig
        .disk
        .records()
        .into_iter()
        .filter(|(key, _)| key[..] >= [0x50, 5][..]);
    encoded.extend(records.flat_map(|(key, value)| [hex(&key), hex(&value)]));
    let expected = [
        "1e0400 00 00 0163 00 0d 0100 0173 0167 010203 04 0305 06 00000000",
        "1e0400 00 00 0163 00 0c 0101 0173 0167 010203 040506 00000000",
        "1e0400 00 00 0163 00 09 0102 0173 0167 010203 00000000",
        "1e0400 00 00 00 00 07 0103 0173 0167 04 00000000",
        "1e0400 00 00 00 00 0b 0104 0163 0166 0173 010203 00000000",
        "1e0400 00 00 00 00 09 0105 0163 010203 01 00 00000000",
        "1e0400 0171 00 00 00 1f 0106 010203 02 0171 00 0673656e646572 00 01016b0176 016d 000000 00000000 00000000",
        "5005 0000000000000001 67",
        "01 03 0101 01 010101 040101000101020100010102 01 01 fc40420f00 0500000102030100010203 01 00 01020102 fc40420f00",
        "5006 0000000000000001 63 246b7562656d712f66696c7465722f73746f72652f73",
        "01 0173 010202",
        "5007 0000000000000001",
        "01 02 0171 00 0673656e646572 00 01016b0176 016d 000000 00000000",
    ];
    assert_eq!(encoded, expected.map(|spaced| spaced.replace(' ', "")));
}
