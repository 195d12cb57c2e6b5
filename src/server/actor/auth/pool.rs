//! A thread pool with a bounded queue for slow computations such as password hashes, so that they
//! do not block an arbiter.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::queue::{Impatience, LoginQueue, Ticket};
use crate::auth::{Answer, Computation};

/// The most computations that may wait. It is below the node's limit on logins in progress, which
/// leaves capacity for logins that need no computation.
const QUEUED_MAX: usize = 8192;
/// The most bytes in their credentials.
const QUEUED_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Each core gets a thread up to this number, and at least every second core does. An Argon2 hash
/// takes tens of megabytes, and a small container may see all cores of a large machine.
const THREAD_PER_CORE_MAX: usize = 8;
/// Against one busy thread of normal priority, a thread with this niceness gets a quarter of a
/// core.
#[cfg(target_os = "linux")]
const NICENESS: i32 = 5;
/// A computation that has waited this long is dropped. It is well below the time limit of a login,
/// so that a queue that stays full does not spend its threads on answers that come too late.
const WAIT_MAX: Duration = Duration::from_secs(20);

struct Job {
    computation: Computation,
    answer: oneshot::Sender<Answer>,
}

struct JobQueue {
    jobs: LoginQueue<Job>,
    impatience: Impatience,
    closed: bool,
}

impl JobQueue {
    fn pop(&mut self) -> Option<Job> {
        self.jobs.pop(self.impatience.order())
    }
}

type Shared = Arc<(Mutex<JobQueue>, Condvar)>;

/// The thread pool. After it is dropped, the threads finish the queue and exit.
pub(super) struct Pool(Shared);

impl Pool {
    /// Starts the threads at a low priority, so that connected clients get the CPU first.
    pub(super) fn start(threads_max: usize) -> std::io::Result<Self> {
        let queue = JobQueue {
            jobs: LoginQueue::new(QUEUED_MAX, QUEUED_BYTES_MAX),
            impatience: Impatience::default(),
            closed: false,
        };
        let shared = Arc::new((Mutex::new(queue), Condvar::new()));
        let pool = Self(Arc::clone(&shared));
        let cores = thread::available_parallelism().map_or(1, usize::from);
        for number in 0..thread_count(cores, has_cpu_quota(cores)).min(threads_max) {
            let shared = Arc::clone(&shared);
            thread::Builder::new()
                .name(format!("login-{number}"))
                .spawn(move || {
                    // Elsewhere, the priority is that of the whole process.
                    #[cfg(target_os = "linux")]
                    let _ = rustix::process::nice(NICENESS);
                    work(&shared);
                })?;
        }
        Ok(pool)
    }

    /// Queues a computation for the client at `address`, whose credentials have `bytes`.
    pub(super) fn run(
        &self,
        address: Option<&str>,
        bytes: usize,
        computation: Computation,
    ) -> Queued {
        let (queue, wake) = &*self.0;
        let (answer, receiver) = oneshot::channel();
        let job = Job {
            computation,
            answer,
        };
        let (ticket, _evicted) = {
            let mut queue = queue.lock();
            let order = queue.impatience.order();
            queue.jobs.push(address, job, bytes, order)
        };
        wake.notify_one();
        Queued {
            shared: Arc::clone(&self.0),
            ticket,
            receiver,
        }
    }
}

/// A computation in the pool. Dropping it frees its place in the queue.
pub(super) struct Queued {
    shared: Shared,
    ticket: Ticket,
    receiver: oneshot::Receiver<Answer>,
}

impl Queued {
    /// Returns `None` if the computation was evicted, waited too long or panicked.
    pub(super) async fn answer(mut self) -> Option<Answer> {
        if let Ok(answer) = tokio::time::timeout(WAIT_MAX, &mut self.receiver).await {
            return answer.ok();
        }
        self.withdraw();
        (&mut self.receiver).await.ok()
    }

    /// Has no effect on a computation that has started.
    fn withdraw(&self) {
        self.shared.0.lock().jobs.remove(self.ticket);
    }
}

impl Drop for Queued {
    fn drop(&mut self) {
        if matches!(self.receiver.try_recv(), Err(TryRecvError::Empty)) {
            self.shared.0.lock().impatience = Impatience::now();
        }
        self.withdraw();
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let (queue, wake) = &*self.0;
        queue.lock().closed = true;
        wake.notify_all();
    }
}

/// Priorities do not divide a CPU quota, so under one the threads get only half of the cores.
fn thread_count(cores: usize, has_quota: bool) -> usize {
    let half = cores.div_ceil(2);
    if has_quota {
        half
    } else {
        cores.min(THREAD_PER_CORE_MAX).max(half)
    }
}

/// Whether the process may run on more cores than the `available` ones that it may keep busy.
#[cfg(target_os = "linux")]
fn has_cpu_quota(available: usize) -> bool {
    rustix::thread::sched_getaffinity(None).is_ok_and(|cores| cores.count() as usize > available)
}

#[cfg(not(target_os = "linux"))]
fn has_cpu_quota(_available: usize) -> bool {
    false
}

fn work(shared: &Shared) {
    let (queue, wake) = &**shared;
    loop {
        let job = {
            let mut queue = queue.lock();
            loop {
                match queue.pop() {
                    Some(job) => break job,
                    None if queue.closed => return,
                    None => wake.wait(&mut queue),
                }
            }
        };
        // A panic loses one answer, not the thread.
        let computation = std::panic::AssertUnwindSafe(job.computation);
        if let Ok(answer) = std::panic::catch_unwind(|| { computation }.0()) {
            _ = job.answer.send(answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{Refusal, Verdict};

    fn refuse() -> Answer {
        Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS))
    }

    fn without_threads() -> Pool {
        Pool(Arc::new((
            Mutex::new(JobQueue {
                jobs: LoginQueue::new(QUEUED_MAX, QUEUED_BYTES_MAX),
                impatience: Impatience::default(),
                closed: true,
            }),
            Condvar::new(),
        )))
    }

    #[tokio::test]
    async fn an_address_that_fills_the_queue_loses_only_its_own_logins() {
        let pool = without_threads();
        let flood: Vec<_> = (0..2 * QUEUED_MAX)
            .map(|_| pool.run(Some("192.0.2.1"), 0, Box::new(refuse)))
            .collect();
        let other = pool.run(Some("192.0.2.2"), 0, Box::new(refuse));
        work(&pool.0);
        assert!(other.answer().await.is_some());
        let answers = futures_util::future::join_all(flood.into_iter().map(Queued::answer)).await;
        assert_eq!(answers.iter().flatten().count(), QUEUED_MAX - 1);
    }

    #[tokio::test(start_paused = true)]
    async fn computations_run_in_order_unless_a_client_has_given_up() {
        for (gives_up, expected) in [(false, [1, 2, 3]), (true, [3, 2, 1])] {
            let pool = without_threads();
            let (sender, ran) = std::sync::mpsc::channel();
            let _queued = [1, 2, 3].map(|number| {
                let sender = sender.clone();
                let computation = move || {
                    sender.send(number).unwrap();
                    refuse()
                };
                pool.run(None, 0, Box::new(computation))
            });
            if gives_up {
                drop(pool.run(None, 0, Box::new(refuse)));
            }
            work(&pool.0);
            assert_eq!(ran.try_iter().collect::<Vec<_>>(), expected);
        }
    }

    #[tokio::test]
    async fn a_storm_fits_into_the_queue_unless_its_credentials_are_large() {
        for (bytes, expected) in [(100, 5_000), (QUEUED_BYTES_MAX / 1_000, 1_000)] {
            let pool = without_threads();
            let storm: Vec<_> = (0..5_000)
                .map(|_| pool.run(None, bytes, Box::new(refuse)))
                .collect();
            work(&pool.0);
            let answers =
                futures_util::future::join_all(storm.into_iter().map(Queued::answer)).await;
            assert_eq!(answers.iter().flatten().count(), expected);
        }
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn only_computations_run_at_a_lower_priority() {
        let niceness = || rustix::process::getpriority_process(None).unwrap();
        let usual = niceness();
        let (sender, receiver) = oneshot::channel();
        let computation = move || {
            sender.send(niceness()).unwrap();
            refuse()
        };
        let pool = Pool::start(usize::MAX).unwrap();
        let _queued = pool.run(None, 0, Box::new(computation));
        assert_eq!(
            (receiver.await.unwrap(), niceness()),
            ((usual + NICENESS).min(19), usual)
        );
    }

    #[test]
    fn a_quota_or_a_large_machine_halves_the_threads() {
        assert_eq!(
            [1, 4, 12, 64].map(|cores| thread_count(cores, false)),
            [1, 4, 8, 32]
        );
        assert_eq!(
            [1, 4, 12, 64].map(|cores| thread_count(cores, true)),
            [1, 2, 6, 32]
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_computation_that_is_dropped_or_waited_too_long_leaves_the_queue() {
        let pool = without_threads();
        drop(pool.run(None, 0, Box::new(refuse)));
        assert!(pool.run(None, 0, Box::new(refuse)).answer().await.is_none());
        assert!(pool.0.0.lock().pop().is_none());
    }

    #[tokio::test]
    async fn a_computation_that_panics_costs_its_own_answer() {
        let pool = Pool::start(usize::MAX).unwrap();
        let threads = thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..threads * 2 {
            assert!(
                pool.run(None, 0, Box::new(|| panic!("a test")))
                    .answer()
                    .await
                    .is_none()
            );
        }
        assert!(pool.run(None, 0, Box::new(refuse)).answer().await.is_some());
    }
}
