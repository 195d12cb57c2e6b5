//! Tests of the submitter's failure counts and resends.

use super::*;
use crate::cluster_test::kit;
use crate::mqtt::QoS;
use crate::shard::submit::pending::PENDING_COMMANDS_MAX;
use crate::telemetry::Metrics;

fn command() -> Command {
    Command::Expire { limit: 1 }
}

fn leader() -> LeaderView {
    LeaderView {
        leader: Some(1),
        reachable: true,
        ..LeaderView::default()
    }
}

/// Scrapes twice, and returns the counts of `unavailable`, `overloaded` and `unknown`.
fn failures(submitter: &Submitter, metrics: &Metrics) -> [u64; 3] {
    submitter.failures.report(metrics);
    submitter.failures.report(metrics);
    let text = metrics.encode();
    ["unavailable", "overloaded", "unknown"].map(|cause| {
        let series = format!("troupemq_submit_failures_total{{cause=\"{cause}\"}} ");
        text.lines()
            .find_map(|line| line.strip_prefix(series.as_str()))
            .unwrap()
            .parse::<u64>()
            .unwrap()
    })
}

#[tokio::test]
async fn each_failed_command_counts_once_by_cause() {
    let submitter = Submitter::new(ShardId(0), 1, 100);
    let metrics = Metrics::new().unwrap();
    let run = || CommandRun {
        commands: vec![command(); 3],
        bytes: 0,
    };
    let sequence = || Arc::new(PublishSequence::default());
    let _applied = submitter.submit(command(), &leader(), None).unwrap();
    let _skipped = submitter.submit(command(), &leader(), None).unwrap();
    assert!(submitter.pending.lock().next_batch().is_some());
    submitter.complete(
        vec![Answer {
            node: 1,
            incarnation: 100,
            seq: 1,
            index: 1,
            outcome: Outcome::Done,
        }],
        |_, _| 2,
    );
    assert_eq!(failures(&submitter, &metrics), [0, 0, 1]);

    let _waiting = submitter.submit_run(run(), &leader(), &sequence()).unwrap();
    while submitter.pending_count() < PENDING_COMMANDS_MAX {
        submitter.submit_nowait(command()).unwrap();
    }
    assert_eq!(
        submitter.submit_nowait(command()),
        Err(SubmitError::Overloaded)
    );
    assert!(submitter.submit(command(), &leader(), None).is_err());
    assert!(submitter.submit_run(run(), &leader(), &sequence()).is_err());
    assert_eq!(failures(&submitter, &metrics), [0, 5, 1]);

    submitter.close();
    assert!(submitter.submit(command(), &leader(), None).is_err());
    assert!(submitter.submit_run(run(), &leader(), &sequence()).is_err());
    assert_eq!(failures(&submitter, &metrics), [4, 5, 4]);
}

#[tokio::test]
async fn a_dropped_batch_is_resent_although_the_submitter_is_woken_all_the_time() {
    let submitter = Arc::new(Submitter::new(ShardId(0), 1, 100));
    let (_leader, view) = watch::channel(leader());
    let (proposer, mut batches) = Proposer::new();
    tokio::spawn(Arc::clone(&submitter).run(view, proposer, None));
    submitter.submit_nowait(command()).unwrap();
    assert_eq!(batches.recv().await.unwrap().first_seq, 1);
    tokio::spawn(async move {
        loop {
            submitter.wake();
            tokio::time::sleep(RETRY).await;
        }
    });
    let resent = tokio::time::timeout(Duration::from_secs(30), batches.recv()).await;
    assert_eq!(resent.unwrap().unwrap().first_seq, 1);
}

fn retain(qos: QoS) -> Command {
    let mut command = kit::retain("t");
    if let Command::Retain { message } = &mut command {
        Arc::make_mut(message).qos = qos;
    }
    command
}

#[tokio::test]
async fn of_the_retained_messages_only_those_with_qos_0_share_a_later_flush() {
    for (qos, expected) in [(QoS::AtMostOnce, true), (QoS::AtLeastOnce, false)] {
        let submitter = Submitter::new(ShardId(0), 1, 100);
        for qos in [QoS::AtMostOnce, qos] {
            let _outcome = submitter.submit(retain(qos), &leader(), None).unwrap();
        }
        let batch = submitter.pending.lock().next_batch().unwrap();
        assert_eq!(batch.is_volatile, expected);
    }
}

#[tokio::test]
async fn a_retained_qos_0_message_outlasts_a_timeout_a_broken_sequence_and_a_full_queue() {
    let submitter = Submitter::new(ShardId(0), 1, 100);
    let sequence = Arc::new(PublishSequence::default());
    let submit = |qos| submitter.submit(retain(qos), &leader(), Some(&sequence));
    let sent = submit(QoS::AtMostOnce).unwrap();
    assert!(submitter.pending.lock().next_batch().is_some());
    let unsent = submit(QoS::AtMostOnce).unwrap();
    let give_up = || submitter.pending.lock().give_up(u64::MAX).len();
    assert_eq!((give_up(), sequence.is_broken()), (0, false));

    let _acknowledged = submit(QoS::AtLeastOnce).unwrap();
    assert_eq!((give_up(), sequence.is_broken()), (1, true));
    while submitter.submit_nowait(command()).is_ok() {}
    let late = submit(QoS::AtMostOnce).unwrap();
    assert_eq!(give_up(), 0);

    submitter.renew(101);
    for outcome in [sent, unsent, late] {
        assert_eq!(outcome.await, Ok(Err(SubmitError::Unknown)));
    }
}
