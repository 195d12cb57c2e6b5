//! Runs the handshakes of a thread's reconnecting clients one step per scheduler pass.
//!
//! Tasks run in wake order. After a server has failed, the messages of the connected clients would
//! wait behind thousands of TLS handshakes, and that wait would count as the server's latency.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use tokio::sync::Mutex;

#[derive(Default)]
pub(crate) struct Turns(Mutex<()>);

impl Turns {
    /// Polls `handshake` once in each of its turns. It needs no turn while it waits for its server.
    pub(crate) async fn run<F: Future>(&self, mut handshake: Pin<&mut F>) -> F::Output {
        loop {
            let mut turn = Some(self.0.lock().await);
            // This polls the sockets, and returns after the tasks that are ready have run.
            tokio::task::yield_now().await;
            let step = poll_fn(|cx| match turn.take() {
                Some(_turn) => handshake.as_mut().poll(cx).map(Some),
                None => Poll::Ready(None),
            });
            if let Some(output) = step.await {
                return output;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::future::pending;
    use std::pin::pin;
    use std::rc::Rc;

    use tokio::task::{LocalSet, spawn_local, yield_now};

    use super::*;

    #[tokio::test]
    async fn another_task_runs_between_the_steps_of_a_storm() {
        let turns = Rc::new(Turns::default());
        let steps = Rc::new(Cell::new(0));
        let bystander = async {
            for number in 0..100 {
                let (turns, steps) = (Rc::clone(&turns), Rc::clone(&steps));
                spawn_local(async move {
                    let handshake = pin!(async {
                        steps.set(steps.get() + 1);
                        yield_now().await;
                        steps.set(steps.get() + 1);
                        if number % 2 == 0 {
                            pending::<()>().await;
                        }
                    });
                    turns.run(handshake).await;
                });
            }
            while steps.get() < 200 {
                let before = steps.get();
                yield_now().await;
                assert!(steps.get() - before <= 2, "{before} to {}", steps.get());
            }
        };
        LocalSet::new().run_until(bystander).await;
    }
}
