//! Conversion between a shard's time and a node's wall clock.
//!
//! Every time in the replicated state is *shard time*, which advances steadily whatever the nodes'
//! wall clocks do. Every time in an actor is on that node's wall clock. The difference is the
//! node's *skew*, which is 0 unless a clock is or was wrong. A node adds its skew to the messages
//! that it submits, and subtracts it from the messages and events that it reads. So an interval
//! always starts and ends on the same clock.

use std::sync::Arc;

use super::command::Command;
use super::event::Event;
use super::large_payload::messages_mut;
use super::message::shift;
use super::outbox::{OutboxEvent, message_of_event_mut};
use crate::mqtt::Message;

pub use super::message::shifted;

pub(super) fn shifted_event(event: &Arc<OutboxEvent>, by_ms: i64) -> Arc<OutboxEvent> {
    if by_ms == 0 {
        return Arc::clone(event);
    }
    let mut event = OutboxEvent::clone(event);
    if let Some(message) = message_of_event_mut(&mut event) {
        *message = shifted(message, by_ms);
    }
    match &mut event {
        OutboxEvent::Lifecycle(lifecycle) => lifecycle.at_ms = shift(lifecycle.at_ms, by_ms),
        OutboxEvent::Dropped(dropped) => dropped.at_ms = shift(dropped.at_ms, by_ms),
        OutboxEvent::Expired(expired) | OutboxEvent::ExpiredUnheard(expired) => {
            expired.at_ms = shift(expired.at_ms, by_ms)
        }
        OutboxEvent::Assigned { .. }
        | OutboxEvent::AssignedFrom { .. }
        | OutboxEvent::Publish { .. }
        | OutboxEvent::Returned { .. } => {}
    }
    Arc::new(event)
}

/// Moves the times in the result of `apply` to a clock that is `by_ms` ahead of the shard's.
pub fn shift_events(events: &mut [Event], by_ms: i64) {
    if by_ms == 0 {
        return;
    }
    for event in events {
        match event {
            Event::Connected { at_ms, .. }
            | Event::SessionRemoved {
                expired_at_ms: Some(at_ms),
                ..
            } => {
                *at_ms = shift(*at_ms, by_ms);
            }
            Event::Unheard { lifecycle, .. } => lifecycle.at_ms = shift(lifecycle.at_ms, by_ms),
            Event::Removed { removal, .. } => removal.at_ms = shift(removal.at_ms, by_ms),
            Event::Outbox { event, .. } => *event = shifted_event(event, by_ms),
            Event::Disconnected { .. }
            | Event::Close { .. }
            | Event::SessionRemoved { .. }
            | Event::Subscribed { .. }
            | Event::Unsubscribed { .. }
            | Event::Queued { .. }
            | Event::GroupQueued { .. }
            | Event::GroupRemoved { .. }
            | Event::GroupDeclared { .. }
            | Event::Retained { .. }
            | Event::Waiting { .. }
            | Event::WillDue => {}
        }
    }
}

impl Command {
    /// Moves the messages that can expire to a clock that is `by_ms()` ahead. A Will is left alone,
    /// because the shard stamps it when it is due.
    pub fn shift_messages(&mut self, by_ms: impl Fn() -> i64) {
        let shift = |message: &mut Arc<Message>| {
            if message.message_expiry_interval.is_some() {
                *message = shifted(message, by_ms());
            }
        };
        // The most frequent commands need no list.
        if let Self::Enqueue { message, .. } | Self::Retain { message } = self {
            return shift(message);
        }
        messages_mut(self).into_iter().for_each(shift);
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::replica::event::Position;
    use crate::replica::testing::{
        Bench, Disk, LEADER, connect, disconnect, expiring, on, outbox_of, to_session,
    };

    #[test]
    fn a_message_lives_for_its_interval_at_any_skew() {
        for skew_ms in [-3_600_000, 0, 900_000] {
            let mut bench = Bench::new();
            let disk = Disk::default();
            bench.state = disk.load(0);
            bench.state.set_local_skew_ms(skew_ms);
            let wall_ms = shift(bench.now_ms, -skew_ms);
            bench.connect(connect("c", on(1, 1, 1)));
            bench.run(disconnect("c", on(1, 1, 1), false));
            let message = expiring("t", Some(60), wall_ms);
            let enqueue = Command::Enqueue {
                message: message.clone(),
                targets: vec![to_session("c")].into(),
            };
            for mut command in [
                enqueue,
                Command::Retain {
                    message: message.clone(),
                },
            ] {
                command.shift_messages(|| skew_ms);
                bench.run(command);
            }
            let found = bench.state.read_queue("c", 0, 1).found.remove(0);
            assert_eq!(
                (found.expires_at_ms, found.entry.unwrap().message),
                (Some(wall_ms + 60_000), Some(message.clone()))
            );
            disk.write(&mut bench.state);
            assert_eq!(
                bench
                    .state
                    .read_queue("c", 0, 1)
                    .fetch
                    .unwrap()
                    .run()
                    .unwrap()[0]
                    .message,
                Some(message.clone())
            );
            assert_eq!(
                bench.state.retained_matching("t", wall_ms + 59_999),
                [message]
            );
            assert_eq!(bench.state.retained_matching("t", wall_ms + 60_000), []);
            assert_eq!(outbox_of(&bench.pass(59_999)), [""; 0]);
            let mut events = bench.pass(1);
            shift_events(&mut events, -skew_ms);
            let Some(Event::Outbox { event, .. }) = events.pop() else {
                panic!("no report")
            };
            assert_matches!(&*event, OutboxEvent::Expired(expired) if expired.at_ms == wall_ms + 60_000);
            assert_eq!(
                bench
                    .state
                    .outbox_after(Position::default(), 10)
                    .pop()
                    .unwrap()
                    .1,
                event
            );
        }
    }

    #[test]
    fn a_skew_is_stored_until_it_is_zero() {
        let mut bench = Bench::new();
        let disk = Disk::default();
        for skew_ms in [-5_000, 7_000, 0] {
            bench.run(Command::ClockSkew { skew_ms });
            disk.write(&mut bench.state);
            assert_eq!(
                (
                    disk.load(0).clock_skew_ms(LEADER),
                    bench.reloaded().clock_skew_ms(LEADER)
                ),
                (skew_ms, skew_ms)
            );
        }
        assert_eq!(disk.records().len(), 1, "only the head is left");
    }
}
