//! Tests of the submitter's failure counts and resends.

use super::*;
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
