//! Tests of the queue of pending commands.

use std::assert_matches;

use tokio::sync::oneshot::error::TryRecvError;
use tokio::sync::oneshot::{self, Receiver};

use super::*;
use crate::replica::large_payload;
use crate::shard::submit::PublishSequence;
use crate::shard::submit::run::RunCommand;
use crate::shard::submit::waiter::{RunResult, send_replies};

type Waiting = Receiver<Result<Completed, SubmitError>>;

fn command() -> Command {
    Command::Expire { limit: 1 }
}

fn pending() -> Pending {
    Pending::new(1, 100)
}

fn push(pending: &mut Pending, now_ms: u64) -> Waiting {
    let (waiter, waiting) = oneshot::channel();
    pending
        .push(
            Cut::Small(command()),
            Some(Waiter::new(waiter, None)),
            now_ms,
        )
        .unwrap();
    waiting
}

fn send(pending: &mut Pending) -> Option<(u64, usize)> {
    let batch = pending.next_batch()?;
    pending.batch_sent(batch.first_seq);
    Some((batch.first_seq, batch.commands.len()))
}

fn answer(seq: u64) -> Answer {
    Answer {
        node: 1,
        incarnation: 100,
        seq,
        index: seq + 10,
        outcome: Outcome::Done,
    }
}

#[test]
fn commands_are_numbered_from_one_in_order() {
    let mut pending = pending();
    let _a = push(&mut pending, 0);
    assert_eq!(send(&mut pending), Some((1, 1)));
    let _b = push(&mut pending, 0);
    let _c = push(&mut pending, 0);
    assert_eq!(send(&mut pending), Some((2, 2)));
    assert_eq!(send(&mut pending), None);
}

#[test]
fn a_batch_needs_no_flush_if_all_its_waiters_are_volatile() {
    let waiter = |is_volatile: bool| {
        let waiter = Waiter::new(oneshot::channel().0, None);
        if is_volatile {
            waiter.of_volatile()
        } else {
            waiter
        }
    };
    for (waiters, expected) in [
        (vec![Some(waiter(true)), Some(waiter(true))], true),
        (vec![Some(waiter(true)), Some(waiter(false))], false),
        // A command without a waiter must be durable too.
        (vec![Some(waiter(true)), None], false),
    ] {
        let mut pending = pending();
        for waiter in waiters {
            pending.push(Cut::Small(command()), waiter, 0).unwrap();
        }
        assert_eq!(pending.next_batch().unwrap().is_volatile, expected);
    }
}

#[test]
fn an_answer_reaches_its_waiter_and_frees_the_place() {
    let mut pending = pending();
    let mut a = push(&mut pending, 0);
    let mut b = push(&mut pending, 0);
    send(&mut pending);
    send_replies(pending.complete(vec![answer(1)], 1, 5));
    assert_eq!(
        a.try_recv().unwrap(),
        Ok(Completed {
            outcome: Outcome::Done,
            index: 11
        })
    );
    assert_eq!(b.try_recv(), Err(TryRecvError::Empty));
    assert_eq!(pending.len(), 2);
    send_replies(pending.complete(vec![answer(2)], 2, 6));
    assert_eq!(
        b.try_recv().unwrap(),
        Ok(Completed {
            outcome: Outcome::Done,
            index: 12
        })
    );
    assert!(pending.is_empty());
    assert_eq!(pending.progress_ms(), 6);
}

#[test]
fn answers_for_others_are_none_of_ours() {
    let mut pending = pending();
    let mut a = push(&mut pending, 0);
    send(&mut pending);
    let other_node = Answer {
        node: 2,
        ..answer(1)
    };
    let other_run = Answer {
        incarnation: 99,
        ..answer(1)
    };
    send_replies(pending.complete(vec![other_node, other_run], 0, 0));
    assert_eq!(a.try_recv(), Err(TryRecvError::Empty));
}

#[test]
fn a_rewind_sends_the_same_batches_again() {
    let mut pending = pending();
    let _a = push(&mut pending, 0);
    send(&mut pending);
    let _b = push(&mut pending, 0);
    send(&mut pending);
    let _c = push(&mut pending, 0);
    pending.rewind();
    assert_eq!(send(&mut pending), Some((1, 1)));
    send_replies(pending.complete(vec![answer(1)], 1, 0));
    assert_eq!(send(&mut pending), Some((2, 1)));
    assert_eq!(send(&mut pending), Some((3, 1)));
}

#[test]
fn a_batch_not_sent_is_given_again() {
    let mut pending = pending();
    let _a = push(&mut pending, 0);
    assert_eq!(pending.next_batch().unwrap().first_seq, 1);
    assert_eq!(send(&mut pending), Some((1, 1)));
}

#[test]
fn the_window_batches_later_commands() {
    let mut pending = pending();
    let waiting: Vec<_> = (0..WINDOW_BATCHES)
        .map(|_| {
            let waiting = push(&mut pending, 0);
            send(&mut pending);
            waiting
        })
        .collect();
    let _more: Vec<_> = (0..10).map(|_| push(&mut pending, 0)).collect();
    assert_eq!(send(&mut pending), None);
    send_replies(pending.complete(vec![answer(1)], 1, 0));
    assert_eq!(send(&mut pending), Some((waiting.len() as u64 + 1, 10)));
}

#[test]
fn a_command_skipped_by_a_snapshot_has_an_unknown_result() {
    let mut pending = pending();
    let mut a = push(&mut pending, 0);
    send(&mut pending);
    let mut b = push(&mut pending, 0);
    send_replies(pending.complete(Vec::new(), 1, 0));
    assert_eq!(a.try_recv().unwrap(), Err(SubmitError::Unknown));
    assert_eq!(b.try_recv(), Err(TryRecvError::Empty));
}

#[test]
fn a_timeout_withdraws_only_unsent_commands() {
    let mut pending = pending();
    let mut sent = push(&mut pending, 0);
    send(&mut pending);
    let mut late = push(&mut pending, 0);
    pending.push(Cut::Small(command()), None, 0).unwrap();
    let mut young = push(&mut pending, GIVE_UP_MS);
    send_replies(pending.give_up(GIVE_UP_MS - 1));
    assert_eq!(sent.try_recv(), Err(TryRecvError::Empty));
    send_replies(pending.give_up(GIVE_UP_MS));
    assert_eq!(sent.try_recv().unwrap(), Err(SubmitError::Unknown));
    assert_eq!(late.try_recv().unwrap(), Err(SubmitError::Unavailable));
    assert_eq!(young.try_recv(), Err(TryRecvError::Empty));
    pending.rewind();
    assert_eq!(send(&mut pending), Some((1, 1)));
    assert_eq!(send(&mut pending), Some((2, 2)));
}

#[test]
fn a_new_incarnation_begins_at_one_and_the_old_is_unknown() {
    let mut pending = pending();
    let mut a = push(&mut pending, 0);
    send(&mut pending);
    let mut b = push(&mut pending, 0);
    send_replies(pending.renew(101));
    assert_eq!(a.try_recv().unwrap(), Err(SubmitError::Unknown));
    assert_eq!(b.try_recv().unwrap(), Err(SubmitError::Unknown));
    let _c = push(&mut pending, 0);
    let batch = pending.next_batch().unwrap();
    assert_eq!((batch.incarnation, batch.first_seq), (101, 1));
}

#[test]
fn a_full_queue_refuses_all_but_the_end_of_connections() {
    let mut pending = pending();
    for _ in 0..PENDING_COMMANDS_MAX {
        pending.push(Cut::Small(command()), None, 0).unwrap();
    }
    assert_eq!(
        pending.push(Cut::Small(command()), None, 0),
        Err(SubmitError::Overloaded)
    );
    let disconnect = Command::Disconnect {
        client: "c".into(),
        connection: ConnectionRef {
            node: 1,
            incarnation: 100,
            connection: 1,
        },
        initiator: troupemq_core::signal::Initiator::Client,
        reason_code: None,
        will: false,
        session_expiry_interval_s: None,
        sent_seq: 0,
    };
    assert_eq!(pending.push(Cut::Small(disconnect), None, 0), Ok(()));
}

#[test]
fn batches_are_bounded() {
    let mut pending = pending();
    for _ in 0..COMMANDS_MAX + 1 {
        pending.push(Cut::Small(command()), None, 0).unwrap();
    }
    assert_eq!(send(&mut pending), Some((1, COMMANDS_MAX)));
    assert_eq!(send(&mut pending), Some((COMMANDS_MAX as u64 + 1, 1)));
}

const LARGE: usize = PART_BYTES * 4 - 1;

fn large(publisher: &str, bytes: usize) -> Cut {
    let Command::Retain { message } = crate::cluster_test::kit::retain_bytes("t", bytes) else {
        panic!("a retain")
    };
    let origin = crate::mqtt::Origin::Client(publisher.into());
    large_payload::cut(Command::Retain {
        message: Arc::new(crate::mqtt::Message {
            origin,
            ..crate::mqtt::Message::clone(&message)
        }),
    })
}

fn push_large(pending: &mut Pending, command: Cut, now_ms: u64) -> Waiting {
    let (waiter, waiting) = oneshot::channel();
    pending
        .push(command, Some(Waiter::new(waiter, None)), now_ms)
        .unwrap();
    waiting
}

/// What the next batch holds: parts by their offset, others by a word.
fn send_shown(pending: &mut Pending) -> Vec<String> {
    let Some(batch) = pending.next_batch() else {
        return Vec::new();
    };
    pending.batch_sent(batch.first_seq);
    let shown = |command: &Command| match command {
        Command::Part(part) => format!("{} of {}", part.offset, part.bytes_total),
        Command::Whole { .. } => "whole".to_owned(),
        Command::Expire { .. } => "other".to_owned(),
        Command::Retain { .. } => "small".to_owned(),
        other => panic!("{other:?}"),
    };
    batch.commands.iter().map(shown).collect()
}

#[test]
fn a_large_payload_is_sent_in_parts_and_blocks_only_its_own_publisher() {
    let mut pending = pending();
    let mut whole = push_large(&mut pending, large("p", LARGE), 0);
    let _a = push(&mut pending, 0);
    let _same = push_large(&mut pending, large("p", 10), 0);
    let _other = push_large(&mut pending, large("q", 10), 0);
    let part = |number: usize| format!("{} of {LARGE}", number * PART_BYTES);
    assert_eq!(send_shown(&mut pending), ["other", "small", &part(0)]);
    let _b = push(&mut pending, 0);
    assert_eq!(send_shown(&mut pending), ["other", &part(1)]);
    assert_eq!(send_shown(&mut pending), [part(2)]);
    assert_eq!(send_shown(&mut pending), [&part(3), "whole", "small"]);
    // Seqs 1 to 3, 4 and 5, 6, 7 to 9.
    send_replies(pending.complete(vec![answer(8)], 9, 1));
    assert_eq!(whole.try_recv().unwrap().unwrap().outcome, Outcome::Done);
    assert!(pending.is_empty());
    assert_eq!(
        (
            pending.bytes,
            pending.bulk_bytes,
            pending.bulk_publishers.len()
        ),
        (0, 0, 0)
    );
    let _c = push_large(&mut pending, large("p", 10), 2);
    assert_eq!(send_shown(&mut pending), ["small"]);
}

#[test]
fn a_full_line_of_others_does_not_keep_a_large_payload_waiting() {
    let mut pending = pending();
    let _large = push_large(&mut pending, large("p", LARGE), 0);
    for _ in 0..COMMANDS_MAX * 2 {
        pending.push(Cut::Small(command()), None, 0).unwrap();
    }
    assert_eq!(
        send_shown(&mut pending).last(),
        Some(&format!("0 of {LARGE}"))
    );
}

#[test]
fn a_large_message_follows_its_publishers_earlier_ones_and_precedes_later_commands() {
    let mut pending = pending();
    // Each fills a batch, so the payload's four parts are sent first.
    let _earlier = [(); 6].map(|()| push_large(&mut pending, large("p", BYTES_MAX * 2 / 3), 0));
    let _large = push_large(&mut pending, large("p", LARGE), 0);
    let _later = [(); 2].map(|()| push_large(&mut pending, large("q", BYTES_MAX * 2 / 3), 1));
    let mut sent = Vec::new();
    while pending.has_next() {
        sent.extend(send_shown(&mut pending));
        send_replies(pending.complete(Vec::new(), sent.len() as u64, 1));
    }
    sent.retain(|command| !command.contains(" of "));
    assert_eq!(
        sent,
        [&["small"; 6][..], &["whole", "small", "small"]].concat()
    );
}

#[test]
fn a_large_payload_times_out_only_without_progress_and_its_sent_parts_are_discarded() {
    let mut pending = pending();
    let mut whole = push_large(&mut pending, large("p", PART_BYTES * 10), 0);
    let mut behind = push_large(&mut pending, large("p", 10), 0);
    send(&mut pending);
    send_replies(pending.complete(Vec::new(), 1, GIVE_UP_MS * 3));
    send_replies(pending.give_up(GIVE_UP_MS * 3 + 1));
    assert_eq!(whole.try_recv(), Err(TryRecvError::Empty), "it moves");
    let mut next = push_large(&mut pending, large("q", LARGE), GIVE_UP_MS * 4);
    send_replies(pending.give_up(GIVE_UP_MS * 4));
    assert_eq!(whole.try_recv().unwrap(), Err(SubmitError::Unavailable));
    assert_eq!(behind.try_recv().unwrap(), Err(SubmitError::Unavailable));
    assert_eq!(next.try_recv(), Err(TryRecvError::Empty), "it is young");
    assert_eq!(
        send_shown(&mut pending),
        ["0 of 0", &format!("0 of {LARGE}")]
    );
    assert_eq!(pending.bulk_bytes, LARGE);
    send_replies(pending.renew(101));
    assert_eq!(next.try_recv().unwrap(), Err(SubmitError::Unknown));
}

#[test]
fn waiting_large_payloads_are_bounded_in_bytes() {
    let mut pending = pending();
    let payload = Bytes::from(vec![0; 200 * 1024 * 1024]);
    let push = |pending: &mut Pending| {
        let Cut::Large { command, .. } = large("p", LARGE) else {
            panic!("large")
        };
        pending.push(
            Cut::Large {
                command,
                body: payload.clone(),
            },
            None,
            0,
        )
    };
    (0..6).for_each(|_| push(&mut pending).unwrap());
    assert_eq!(push(&mut pending), Err(SubmitError::Overloaded));
    pending.push(Cut::Small(command()), None, 0).unwrap();
}

pub(crate) fn message(publisher: &str) -> Cut {
    let small = large(publisher, 10);
    assert_matches!(small, Cut::Small(_));
    small
}

fn push_in(
    pending: &mut Pending,
    command: Cut,
    sequence: &Arc<PublishSequence>,
    now_ms: u64,
) -> Result<Waiting, SubmitError> {
    let (waiter, waiting) = oneshot::channel();
    pending
        .push(
            command,
            Some(Waiter::new(waiter, Some(Arc::clone(sequence)))),
            now_ms,
        )
        .map(|()| waiting)
}

#[test]
fn a_timed_out_message_fails_all_later_messages_of_its_connection() {
    let mut pending = pending();
    let one = Arc::default();
    let other = Arc::default();
    let again = Arc::default();
    let mut first = push_in(&mut pending, message("p"), &one, 0).unwrap();
    let mut second = push_in(&mut pending, message("p"), &one, GIVE_UP_MS - 1).unwrap();
    let mut large_one = push_in(&mut pending, large("p", LARGE), &one, GIVE_UP_MS - 1).unwrap();
    let mut third = push_in(&mut pending, message("p"), &one, GIVE_UP_MS - 1).unwrap();
    let mut of_other = push_in(&mut pending, message("q"), &other, GIVE_UP_MS - 1).unwrap();
    // The client came back, and sends from the oldest on that is not acknowledged.
    let mut resent = push_in(&mut pending, message("p"), &again, GIVE_UP_MS - 1).unwrap();
    send_replies(pending.give_up(GIVE_UP_MS));
    for waiting in [&mut first, &mut second, &mut large_one, &mut third] {
        assert_eq!(waiting.try_recv().unwrap(), Err(SubmitError::Unavailable));
    }
    assert!(one.is_broken());
    assert_eq!(
        push_in(&mut pending, message("p"), &one, GIVE_UP_MS).err(),
        Some(SubmitError::Unavailable)
    );
    assert_eq!(of_other.try_recv(), Err(TryRecvError::Empty));
    assert_eq!(resent.try_recv(), Err(TryRecvError::Empty));
    assert!(!other.is_broken() && !again.is_broken());
    assert_eq!(send_shown(&mut pending), ["small", "small"]);
    assert_eq!(
        (
            pending.len(),
            pending.bulk_bytes,
            pending.bulk_publishers.len()
        ),
        (2, 0, 0)
    );
}

#[test]
fn a_publish_sequence_breaks_at_the_first_failure_of_any_kind() {
    // Unknown after it was sent, skipped by a snapshot, void with its incarnation.
    let fail: [fn(&mut Pending) -> Replies; 3] = [
        |pending| pending.give_up(GIVE_UP_MS),
        |pending| pending.complete(Vec::new(), 1, 0),
        |pending| pending.renew(101),
    ];
    for fail in fail {
        let mut pending = pending();
        let sequence = Arc::default();
        let mut waiting = push_in(&mut pending, message("p"), &sequence, 0).unwrap();
        send(&mut pending);
        let replies = fail(&mut pending);
        assert!(sequence.is_broken(), "before anything else is taken in");
        send_replies(replies);
        assert_eq!(waiting.try_recv().unwrap(), Err(SubmitError::Unknown));
        assert!(push_in(&mut pending, message("p"), &sequence, 0).is_err());
    }
    let mut pending = pending();
    let sequence = Arc::default();
    for _ in 0..PENDING_COMMANDS_MAX {
        pending.push(Cut::Small(command()), None, 0).unwrap();
    }
    assert_eq!(
        push_in(&mut pending, message("p"), &sequence, 0).err(),
        Some(SubmitError::Overloaded)
    );
    assert!(sequence.is_broken());
}

#[test]
fn a_registration_is_taken_back_only_before_it_is_sent() {
    let mut pending = pending();
    let connection = ConnectionRef {
        node: 1,
        incarnation: 100,
        connection: 7,
    };
    let connect = || Cut::Small(crate::cluster_test::kit::connect_command(connection));
    pending.push(connect(), None, 0).unwrap();
    assert!(pending.withdraw_connect(connection));
    assert!(!pending.withdraw_connect(connection));
    assert!(pending.is_empty());
    pending.push(connect(), None, 0).unwrap();
    send(&mut pending);
    assert!(!pending.withdraw_connect(connection));
}

#[test]
fn few_batches_are_on_their_way_where_they_are_large() {
    let mut pending = pending();
    let _waiting: Vec<_> = (0..WINDOW_BATCHES * COMMANDS_MAX)
        .map(|_| push(&mut pending, 0))
        .collect();
    assert_eq!(
        std::iter::from_fn(|| send(&mut pending)).count(),
        WINDOW_LARGE_BATCHES
    );
}

#[test]
fn acknowledgements_go_ahead_of_unsent_commands_even_when_the_queue_is_full() {
    let connection = ConnectionRef {
        node: 1,
        incarnation: 100,
        connection: 1,
    };
    let acknowledge = |client: &str| Command::Acknowledge {
        client: client.into(),
        connection,
        steps: Vec::new(),
    };
    let mut pending = pending();
    while pending.push(Cut::Small(command()), None, 0).is_ok() {}
    for client in ["a", "b"] {
        pending
            .push(Cut::Small(acknowledge(client)), None, 0)
            .unwrap();
    }
    assert_eq!(
        pending.next_batch().unwrap().commands[..3],
        [acknowledge("a"), acknowledge("b"), command()]
    );
}

#[test]
fn held_commands_go_with_the_next_command_or_when_the_first_is_due() {
    let mut pending = pending();
    let hold = |pending: &mut Pending, now_ms| {
        pending
            .push_held(Cut::Small(command()), None, 20, now_ms)
            .unwrap()
    };
    assert_eq!(
        [hold(&mut pending, 0), hold(&mut pending, 15)],
        [true, false]
    );
    pending.release_due(19);
    assert_eq!(send(&mut pending), None);
    pending.release_due(20);
    assert_eq!(send(&mut pending), Some((1, 2)));

    assert!(hold(&mut pending, 30));
    let _urgent = push(&mut pending, 31);
    assert!(hold(&mut pending, 32), "it is sent at once");
    pending.release_due(32);
    assert_eq!(send(&mut pending), Some((3, 3)));
}

#[test]
fn a_held_command_wakes_the_sender_only_if_its_timer_is_too_late() {
    for (timer_ms, wakes) in [(25, false), (26, true)] {
        let mut pending = pending();
        assert_eq!(pending.start_timer(timer_ms, 0), None);
        let _sent = push(&mut pending, 0);
        send(&mut pending);
        assert_eq!(pending.start_timer(timer_ms, 0), Some(timer_ms));
        assert_eq!(
            pending.push_held(Cut::Small(command()), None, 20, 5),
            Ok(wakes)
        );
        assert_eq!(pending.start_timer(100, 6), Some(19));
    }
}

fn run_of(publisher: &str, commands: usize) -> CommandRun {
    let mut run = CommandRun::default();
    for _ in 0..commands {
        let Cut::Small(command) = message(publisher) else {
            panic!("a small message")
        };
        run.push(RunCommand::new(command).unwrap());
    }
    run
}

fn push_run(
    pending: &mut Pending,
    commands: usize,
    sequence: &Arc<PublishSequence>,
    now_ms: u64,
) -> Receiver<RunResult> {
    let (sender, waiting) = oneshot::channel();
    pending
        .push_run(
            run_of("p", commands),
            Waiter::of_run(sender, commands - 1, sequence),
            now_ms,
        )
        .unwrap();
    waiting
}

#[test]
fn a_run_gets_the_positions_of_its_own_refusals() {
    let mut pending = pending();
    let sequence = Arc::default();
    pending.push(Cut::Small(command()), None, 0).unwrap();
    let mut runs = [4, 2, 1].map(|commands| push_run(&mut pending, commands, &sequence, 0));
    assert_eq!(send(&mut pending), Some((1, 8)));
    let full = ReasonCode::QuotaExceeded;
    let outcome = |seq| {
        if [1, 3, 5, 8].contains(&seq) {
            Outcome::Refused(full)
        } else {
            Outcome::Done
        }
    };
    send_replies(
        pending.complete(
            (1..=8)
                .map(|seq| Answer {
                    outcome: outcome(seq),
                    index: 9,
                    ..answer(seq)
                })
                .collect(),
            8,
            5,
        ),
    );
    let expected = [vec![(1, full), (3, full)], vec![], vec![(0, full)]];
    assert_eq!(
        runs.each_mut().map(|run| run.try_recv().unwrap()),
        expected.map(|refusals| Ok((refusals, 9)))
    );
    assert!(pending.is_empty() && !sequence.is_broken());
}

#[test]
fn a_run_is_not_split_between_batches() {
    let mut pending = pending();
    (0..COMMANDS_MAX - 2).for_each(|_| drop(push(&mut pending, 0)));
    let _run = push_run(&mut pending, 3, &Arc::default(), 0);
    assert_eq!(send(&mut pending), Some((1, COMMANDS_MAX - 2)));
    assert_eq!(send(&mut pending), Some((COMMANDS_MAX as u64 - 1, 3)));
}

#[test]
fn a_run_is_withdrawn_whole_with_the_later_runs_of_its_publisher() {
    let mut pending = pending();
    let sequence = Arc::default();
    let mut runs = [0, GIVE_UP_MS - 1].map(|at_ms| push_run(&mut pending, 3, &sequence, at_ms));
    send_replies(pending.give_up(GIVE_UP_MS));
    assert!(
        runs.iter_mut()
            .all(|run| run.try_recv() == Ok(Err(SubmitError::Unavailable)))
    );
    assert!(pending.is_empty() && sequence.is_broken());
    assert_eq!(send(&mut pending), None);
}

#[test]
fn a_run_waits_behind_a_large_payload_of_its_publisher() {
    let mut pending = pending();
    let _large = push_large(&mut pending, large("p", LARGE), 0);
    let _run = push_run(&mut pending, 3, &Arc::default(), 0);
    let mut commands = Vec::new();
    while let Some(batch) = pending.next_batch() {
        commands.extend(batch.commands.iter().cloned());
        pending.complete(Vec::new(), commands.len() as u64, 0);
    }
    assert_eq!(
        commands
            .iter()
            .position(|command| matches!(command, Command::Whole { .. })),
        Some(commands.len() - 4)
    );
    assert!(pending.is_empty());
}

#[test]
fn a_run_is_bounded_and_takes_only_small_messages() {
    let next = |bytes| match large("p", bytes) {
        Cut::Small(command) | Cut::Large { command, .. } => RunCommand::new(command),
    };
    let mut run = CommandRun::default();
    while let Some(command) = next(10).ok().filter(|command| run.takes(command)) {
        run.push(command);
    }
    assert!((16..=RUN_COMMANDS_MAX).contains(&run.commands.len()));
    assert!(
        next(BYTES_MAX / 16).is_err()
            && next(LARGE).is_err()
            && RunCommand::new(command()).is_err()
    );
}

#[test]
fn a_barrier_waits_for_the_commands_in_flight_but_not_for_acknowledgements() {
    let mut pending = pending();
    assert!(pending.barrier().is_none());
    for _ in 0..2 {
        push(&mut pending, 0);
        assert!(pending.barrier().is_none(), "a command is unsent");
        send(&mut pending);
    }
    let acknowledge = Command::Acknowledge {
        client: "a".into(),
        connection: ConnectionRef {
            node: 1,
            incarnation: 100,
            connection: 1,
        },
        steps: Vec::new(),
    };
    pending.push(Cut::Small(acknowledge), None, 0).unwrap();
    send(&mut pending);

    let mut applied = pending.barrier().unwrap();
    pending.complete(vec![answer(1)], 1, 0);
    assert_eq!(applied.try_recv(), Err(TryRecvError::Empty));
    pending.complete(vec![answer(2)], 2, 0);
    assert_eq!(applied.try_recv(), Ok(()));
}

#[test]
fn a_barrier_fails_with_its_commands() {
    let failures: [fn(&mut Pending) -> Replies; 2] = [
        |pending| pending.give_up(GIVE_UP_MS),
        |pending| pending.renew(101),
    ];
    for fail in failures {
        let mut pending = pending();
        push(&mut pending, 0);
        send(&mut pending);
        let mut applied = pending.barrier().unwrap();
        fail(&mut pending);
        assert_eq!(applied.try_recv(), Err(TryRecvError::Closed));
    }
}

#[test]
fn a_client_waits_only_for_commands_that_may_be_its_own() {
    let acknowledge = |pending: &mut Pending, client: &str| {
        let command = Command::Acknowledge {
            client: client.into(),
            connection: ConnectionRef {
                node: 1,
                incarnation: 100,
                connection: 1,
            },
            steps: Vec::new(),
        };
        pending.push(Cut::Small(command), None, 0).unwrap();
    };
    let mut pending = pending();
    for client in ["a", "b"] {
        acknowledge(&mut pending, client);
        let unsent = pending.commands_of(client);
        assert_matches!(unsent, ClientCommands::Waiting);
        assert_matches!(pending.commands_of("c"), ClientCommands::Applied);
        send(&mut pending);
    }
    let ClientCommands::InFlight(mut applied) = pending.commands_of("a") else {
        panic!("the command is in flight")
    };
    assert_eq!(applied.try_recv(), Err(TryRecvError::Empty));
    pending.complete(vec![answer(1)], 1, 0);
    assert_eq!(applied.try_recv(), Ok(()));
    assert_matches!(pending.commands_of("a"), ClientCommands::Applied);

    push(&mut pending, 0);
    let unnamed = pending.commands_of("a");
    assert_matches!(unnamed, ClientCommands::Waiting);
}
