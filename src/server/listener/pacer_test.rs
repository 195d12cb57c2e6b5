//! Tests of the order of handshakes and other work. The clock is paused, and each step advances it.

use std::future::{pending, ready};
use std::pin::pin;

use futures_util::FutureExt;
use futures_util::future::try_join_all;
use tokio::task::{JoinHandle, yield_now};

use super::*;

const STEP: Duration = Duration::from_micros(250);

/// Takes time without yielding.
fn compute(time: Duration) {
    _ = tokio::time::advance(time).now_or_never();
}

fn spawn_paced<T: 'static>(handshake: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let mut ticket = HandshakePacer::current().ticket();
    actix_rt::spawn(async move { ticket.pace(pin!(handshake)).await })
}

/// Each handshake has one step, and returns the time of its end.
fn storm(handshakes: usize) -> Vec<JoinHandle<Instant>> {
    let handshake = || async {
        compute(STEP);
        Instant::now()
    };
    (0..handshakes).map(|_| spawn_paced(handshake())).collect()
}

/// Runs a task that computes for `work` in each pass of a storm. Returns its longest wait, and the
/// storm's duration.
async fn bystander(work: Duration) -> (Duration, Duration) {
    let began = Instant::now();
    let storm = storm(1_000);
    let task = actix_rt::spawn(async move {
        let mut longest = Duration::ZERO;
        let mut ready_since = began;
        while !storm.iter().all(JoinHandle::is_finished) {
            longest = longest.max(ready_since.elapsed());
            compute(work);
            ready_since = Instant::now();
            yield_now().await;
        }
        longest.max(ready_since.elapsed())
    });
    (task.await.unwrap(), began.elapsed())
}

#[actix_rt::test]
async fn a_storm_takes_all_spare_time_and_delays_other_tasks_only_briefly() {
    tokio::time::pause();
    let (wait, duration) = bystander(Duration::ZERO).await;
    assert!(wait <= 2 * SLICE_MIN, "{wait:?}");
    assert_eq!(duration, 1_000 * STEP);
}

#[actix_rt::test]
async fn a_busy_arbiter_gives_handshakes_about_a_quarter_of_its_time() {
    tokio::time::pause();
    let (_, duration) = bystander(Duration::from_millis(12)).await;
    assert!(
        (3_000 * STEP..5_000 * STEP).contains(&duration),
        "{duration:?}"
    );
}

#[actix_rt::test]
async fn the_oldest_goes_first_and_silent_or_cancelled_handshakes_delay_nobody() {
    tokio::time::pause();
    let began = Instant::now();
    let _silent: Vec<_> = (0..1_000).map(|_| spawn_paced(pending::<()>())).collect();
    let pacer = HandshakePacer::current();
    pacer.charge(SLICE_MIN);
    assert_eq!(pacer.ticket().pace(pin!(ready(()))).now_or_never(), None);
    let ends = try_join_all(storm(100)).await.unwrap();
    assert_eq!(
        ends,
        (1..=100)
            .map(|steps| began + steps * STEP)
            .collect::<Vec<_>>()
    );
}

#[actix_rt::test]
async fn new_connections_wait_during_a_storm_and_nothing_waits_or_runs_after_it() {
    tokio::time::pause();
    let pacer = HandshakePacer::current();
    let storm = storm(4 * WAITING_MAX);
    while pacer.waiting.borrow().len() < 3 * WAITING_MAX {
        yield_now().await;
    }
    pacer.wait_to_start(false).await;
    assert!(storm.iter().all(JoinHandle::is_finished));
    // The paused clock reaches a timer only when no task is ready.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(
        pacer.ticket().pace(pin!(ready(()))).now_or_never(),
        Some(())
    );
    assert!(!pacer.is_running.get());
}

#[actix_rt::test]
async fn a_handshake_in_many_pieces_loses_its_position() {
    tokio::time::pause();
    let began = Instant::now();
    let _in_pieces = spawn_paced(async {
        for _ in 0..1_000 {
            compute(SLICE_MIN);
            yield_now().await;
        }
    });
    let ends = try_join_all(storm(100)).await.unwrap();
    assert!(ends[99] <= began + 100 * STEP + STEPS_IN_ORDER * SLICE_MIN);
}

/// Runs a storm in which each client ends as a connect that takes 30 ms and does not grow the window.
/// Returns the most connects that were pending at a time.
async fn most_pending(is_plain: bool, has_messages: bool) -> usize {
    let pacer = HandshakePacer::current();
    let window = Rc::<ConnectWindow>::default();
    pacer.set_window(&window);
    if let Some(first) = window.begin(has_messages) {
        first.end(true);
    }
    let counts = Rc::new((Cell::new(0), Cell::new(0)));
    let mut clients = Vec::new();
    for _ in 0..300 {
        if is_plain {
            pacer.wait_to_start(true).await;
        }
        let handshake = (!is_plain).then(|| spawn_paced(async { compute(STEP) }));
        let (window, counts) = (Rc::clone(&window), Rc::clone(&counts));
        clients.push(actix_rt::spawn(async move {
            if let Some(handshake) = handshake {
                handshake.await.unwrap();
            }
            let (pending, most) = &*counts;
            let _connect = window.begin(has_messages);
            pending.set(pending.get() + 1);
            most.set(usize::max(most.get(), pending.get()));
            tokio::time::sleep(Duration::from_millis(30)).await;
            pending.set(pending.get() - 1);
        }));
    }
    try_join_all(clients).await.unwrap();
    counts.1.get()
}

#[actix_rt::test]
async fn new_connections_wait_for_the_connect_window_only_while_messages_are_stored() {
    tokio::time::pause();
    for is_plain in [false, true] {
        let limited = most_pending(is_plain, true).await;
        let unlimited = most_pending(is_plain, false).await;
        assert!(limited <= 32 && unlimited >= 100, "{limited}, {unlimited}");
    }
}

#[actix_rt::test]
async fn the_wait_for_a_turn_does_not_count_towards_a_timeout() {
    tokio::time::pause();
    let seconds = Duration::from_secs;
    let pacer = HandshakePacer::current();
    let older = pacer.ticket();
    let began = Instant::now();
    // The peer takes one second for each of its flights, and sends only two.
    let flights = Cell::new(0);
    let handshake = pin!(async {
        let deadline = crate::listener::deadline::Deadline::after(seconds(10));
        let steps = async {
            for _ in 0..2 {
                tokio::time::sleep(seconds(1)).await;
                flights.update(|count| count + 1);
            }
            pending::<()>().await;
        };
        deadline.run(steps).await
    });
    let storm = async {
        let waker = Waker::noop().clone();
        pacer.waiting.borrow_mut().insert(older.number, waker);
        tokio::time::sleep(seconds(61)).await;
        drop(older);
        pacer.start_slice(Duration::ZERO, 100);
    };
    let mut ticket = pacer.ticket();
    let (outcome, ()) = tokio::join!(biased; ticket.pace(handshake), storm);
    assert!(outcome.is_err());
    assert_eq!(flights.get(), 2);
    assert_eq!((began.elapsed() + seconds(1) / 2).as_secs(), 70);
}
