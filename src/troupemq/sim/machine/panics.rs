//! Records panics, so that a failed assertion in the broker fails the run. tokio catches the panic
//! of a task, and the clients may see no more of it than a closed connection.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

thread_local! {
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Starts recording, and forgets this thread's earlier panics.
pub(crate) fn record() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            // A thread that is ending has no run to fail.
            let _ = FIRST.try_with(|first| {
                first
                    .borrow_mut()
                    .get_or_insert_with(|| info.to_string().replace('\n', " "));
            });
            previous(info);
        }));
    });
    FIRST.set(None);
}

/// The place and message of this thread's first panic since the last call.
pub(crate) fn take() -> Option<String> {
    FIRST.take()
}

#[cfg(test)]
mod tests {
    use crate::sim::world::World;
    use crate::sim::{Options, Scenario};

    #[test]
    fn a_panic_in_a_task_fails_the_run() {
        let mut world = World::new(1, Scenario::Isolation, &Options::default());
        world.start_nodes();
        world.nodes[1].spawn(&world.net, |_| async { panic!("a broken invariant") });
        world.step();
        let failure = world.oracle.failure.take().unwrap();
        assert!(failure.ends_with("a broken invariant"), "{failure}");
    }
}
