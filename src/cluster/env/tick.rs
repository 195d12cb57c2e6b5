//! The tick of a runtime, which ends the pauses of all its periodic polls with one wake-up.
//!
//! tokio's timer wheel wakes a thread twice for a pause of more than 64 ms, and each new timer can
//! cost a system call. So one `timerfd` serves the deadlines that are multiples of `TICK`. Other
//! deadlines use tokio's timer, and so do runtimes without a tick, such as the simulator's.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use rustix::fd::OwnedFd;
use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::io::unix::AsyncFd;
use tokio::runtime::{Handle, Id};
use tokio::sync::Notify;
use tokio::sync::futures::OwnedNotified;
use tokio::time::{self, Instant};

use super::clock::{origin, phase};

/// The period of a poll that runs on an idle node should be a multiple of this.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// The tasks of one runtime that wait for a tick, by its time.
type Waiters = Mutex<BTreeMap<Instant, Arc<Notify>>>;

static RUNTIMES: RwLock<Vec<(Id, Arc<Waiters>)>> = RwLock::new(Vec::new());

/// Removes a tick from `RUNTIMES` when its runtime ends.
struct Registration(Arc<Waiters>);

impl Drop for Registration {
    fn drop(&mut self) {
        RUNTIMES
            .write()
            .retain(|(_, waiters)| !Arc::ptr_eq(waiters, &self.0));
    }
}

/// Gives the current runtime a tick for the rest of its life. Its clock must not be paused.
pub fn start_tick() {
    let timer = match new_timer() {
        Ok(timer) => timer,
        Err(error) => {
            tracing::debug!(%error, "cannot create a timer; polls use the runtime's timer");
            return;
        }
    };
    // The first call sets the origin, which must precede every tick.
    origin();
    let waiters = Arc::<Waiters>::default();
    let id = Handle::current().id();
    RUNTIMES.write().push((id, Arc::clone(&waiters)));
    tokio::spawn(run(timer, Registration(waiters)));
}

/// Like tokio's `sleep_until`, for a deadline from `clock::aligned_deadline`.
pub async fn sleep_until_aligned(deadline: Instant) {
    match subscribe(deadline) {
        Some(tick) => tick.await,
        None => time::sleep_until(deadline).await,
    }
}

/// `None` unless the current runtime will tick at `deadline`.
fn subscribe(deadline: Instant) -> Option<OwnedNotified> {
    let current = Handle::try_current().ok()?.id();
    let runtimes = RUNTIMES.read();
    let (_, waiters) = runtimes.iter().find(|(id, _)| *id == current)?;
    let mut waiters = waiters.lock();
    // The time is read under the lock, here and in `take_due`, so that no tick is missed.
    let is_tick = phase(deadline, TICK).is_zero() && Instant::now() < deadline;
    is_tick.then(|| Arc::clone(waiters.entry(deadline).or_default()).notified_owned())
}

async fn run(timer: AsyncFd<OwnedFd>, registration: Registration) {
    loop {
        let (due, next) = take_due(&registration.0);
        due.into_values().for_each(|tick| tick.notify_waiters());
        if wait_until(&timer, next).await.is_err() {
            time::sleep_until(next).await;
        }
    }
}

/// Removes the waiters that are due, and returns them with the time of the next tick.
fn take_due(waiters: &Waiters) -> (BTreeMap<Instant, Arc<Notify>>, Instant) {
    let mut waiters = waiters.lock();
    let now = Instant::now();
    let next = now + TICK.saturating_sub(phase(now, TICK));
    let later = waiters.split_off(&next);
    (std::mem::replace(&mut *waiters, later), next)
}

fn new_timer() -> io::Result<AsyncFd<OwnedFd>> {
    let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
    let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
    #[allow(
        deprecated,
        reason = "the replacement is unsafe; the hazard does not apply to an OwnedFd"
    )]
    let timer = AsyncFd::with_interest(timer, tokio::io::Interest::READABLE)?;
    Ok(timer)
}

/// Setting the timer also resets its count of expirations, so it is never read.
async fn wait_until(timer: &AsyncFd<OwnedFd>, deadline: Instant) -> io::Result<()> {
    let pause = deadline.saturating_duration_since(Instant::now());
    let once = Itimerspec {
        it_interval: Timespec::default(),
        // A value of zero would stop the timer.
        it_value: Timespec {
            tv_sec: 0,
            tv_nsec: pause.subsec_nanos().max(1).into(),
        },
    };
    timerfd_settime(timer.get_ref(), TimerfdTimerFlags::empty(), &once)?;
    timer.readable().await?.clear_ready();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use tokio::runtime::Builder;

    use super::*;

    fn next_tick() -> Instant {
        origin();
        take_due(&Waiters::default()).1
    }

    #[test]
    fn the_polls_of_a_runtime_wake_its_thread_once_per_tick_and_never_early() {
        const TICKS: u32 = 10;
        let wake_ups = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&wake_ups);
        let runtime = Builder::new_current_thread()
            .enable_all()
            .on_thread_unpark(move || _ = counter.fetch_add(1, Ordering::Relaxed))
            .build()
            .unwrap();
        runtime.block_on(async {
            start_tick();
            let first = next_tick();
            let polls = [1, 1, 3].map(|step| {
                tokio::spawn(async move {
                    for deadline in (0..TICKS).step_by(step).map(|tick| first + TICK * tick) {
                        sleep_until_aligned(deadline).await;
                        assert!(Instant::now() >= deadline);
                    }
                })
            });
            for poll in polls {
                poll.await.unwrap();
            }
        });
        // tokio's timer takes two for each tick.
        let wake_ups = wake_ups.load(Ordering::Relaxed);
        assert!(wake_ups < TICKS * 3 / 2, "{wake_ups}");
    }

    #[tokio::test]
    async fn only_a_future_tick_of_the_current_runtime_is_waited_for() {
        let later = next_tick() + TICK * 1_000;
        assert!(subscribe(later).is_none(), "the tick is not started");
        start_tick();
        assert!(subscribe(later).is_some());
        assert!(subscribe(later + TICK / 2).is_none());
        assert!(subscribe(next_tick() - TICK).is_none());
    }
}
