//! A thread pool with a bounded queue for slow computations such as password hashes, so that they
//! do not block an arbiter.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};
use tokio::sync::oneshot;

use crate::auth::{Answer, Computation};

/// The most computations that may wait.
const QUEUED_MAX: usize = 1024;
/// A computation that has waited this long is dropped. It is well below the time limit of a login,
/// so that a queue that stays full does not spend its threads on answers that come too late.
const WAIT_MAX: Duration = Duration::from_secs(20);

struct Job {
    computation: Computation,
    answer: oneshot::Sender<Answer>,
    expires: Instant,
}

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<Job>,
    closed: bool,
}

type Shared = Arc<(Mutex<JobQueue>, Condvar)>;

/// The thread pool. After it is dropped, the threads finish the queue and exit.
pub(super) struct Pool(Shared);

impl Pool {
    /// Starts one thread per two cores, so that a flood of logins leaves CPU for connected clients.
    pub(super) fn start() -> std::io::Result<Self> {
        let shared = Shared::default();
        let pool = Self(Arc::clone(&shared));
        let threads = thread::available_parallelism().map_or(1, usize::from).div_ceil(2);
        for number in 0..threads {
            let shared = Arc::clone(&shared);
            thread::Builder::new().name(format!("login-{number}")).spawn(move || work(&shared))?;
        }
        Ok(pool)
    }

    /// Queues a computation, or returns `None` if the queue is full. The sender is dropped if the
    /// computation waits too long or panics.
    pub(super) fn run(&self, computation: Computation) -> Option<oneshot::Receiver<Answer>> {
        self.run_before(Instant::now() + WAIT_MAX, computation)
    }

    fn run_before(&self, expires: Instant, computation: Computation) -> Option<oneshot::Receiver<Answer>> {
        let (queue, wake) = &*self.0;
        let (answer, receiver) = oneshot::channel();
        {
            let mut queue = queue.lock();
            if queue.jobs.len() >= QUEUED_MAX {
                return None;
            }
            queue.jobs.push_back(Job { computation, answer, expires });
        }
        wake.notify_one();
        Some(receiver)
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        let (queue, wake) = &*self.0;
        queue.lock().closed = true;
        wake.notify_all();
    }
}

fn work(shared: &Shared) {
    let (queue, wake) = &**shared;
    loop {
        let job = {
            let mut queue = queue.lock();
            loop {
                match queue.jobs.pop_front() {
                    Some(job) => break job,
                    None if queue.closed => return,
                    None => wake.wait(&mut queue),
                }
            }
        };
        // Skip the jobs of clients that have disconnected or waited too long.
        if job.answer.is_closed() || Instant::now() >= job.expires {
            continue;
        }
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

    #[test]
    fn what_does_not_fit_into_the_line_is_not_taken_and_the_rest_is_answered() {
        let pool = Pool::start().unwrap();
        let blocker = Arc::new(Mutex::new(()));
        let held = blocker.lock();
        let waits = || {
            let blocker = Arc::clone(&blocker);
            let computation: Computation = Box::new(move || {
                drop(blocker.lock());
                refuse()
            });
            pool.run(computation)
        };
        let mut taken = Vec::new();
        // Jobs that threads have taken are no longer in the queue.
        let threads = thread::available_parallelism().map_or(1, usize::from);
        while let Some(receiver) = waits() {
            taken.push(receiver);
            assert!(taken.len() <= QUEUED_MAX + threads);
        }
        assert!(taken.len() >= QUEUED_MAX);
        drop(held);
        for receiver in taken {
            assert!(matches!(receiver.blocking_recv(), Ok(Answer::Decided(Verdict::Refuse(Refusal::CREDENTIALS)))));
        }
    }

    #[test]
    fn a_computation_that_waited_too_long_is_dropped() {
        let pool = Pool::start().unwrap();
        assert!(pool.run_before(Instant::now(), Box::new(refuse)).unwrap().blocking_recv().is_err());
    }

    #[test]
    fn a_computation_that_panics_costs_its_own_answer() {
        let pool = Pool::start().unwrap();
        let threads = thread::available_parallelism().map_or(1, usize::from);
        for _ in 0..threads * 2 {
            assert!(pool.run(Box::new(|| panic!("a test"))).unwrap().blocking_recv().is_err());
        }
        assert!(pool.run(Box::new(refuse)).unwrap().blocking_recv().is_ok());
    }
}
