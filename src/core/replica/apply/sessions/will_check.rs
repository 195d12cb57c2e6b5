//! Holds a due Will until the shard's leader has checked it. The check needs the users, the bans and
//! the authorization service, which applying a command cannot read.

use std::sync::Arc;

use bytestring::ByteString;

use crate::replica::apply::scope::Scope;
use crate::replica::due::DueKey;
use crate::replica::ids::ConnectionRef;
use crate::replica::records::Position;
use crate::replica::sessions::{DueWill, StoredSession, WillRecord};
use crate::replica::state::State;
use crate::signal::ConnectionFacts;

impl State {
    /// See `Command::CheckAllWills`.
    pub fn checks_all_wills(&self) -> bool {
        self.sessions.due_wills.checks_all
    }

    /// The due Wills after `id` that await `Command::DecideWills`, oldest first.
    pub fn wills_to_check(&self, id: Position) -> impl Iterator<Item = (Position, &DueWill)> {
        self.sessions
            .due_wills
            .after(id)
            .filter(|(_, will)| !will.is_allowed)
    }

    /// `None` while a due Will of the client waits. Otherwise an outbox position that none of its
    /// checked Wills follows.
    pub fn checked_wills_through(&self, client: &ByteString) -> Option<Position> {
        let wills = &self.sessions.due_wills;
        wills
            .first_of(client)
            .is_none()
            .then_some(wills.last_published)
    }

    /// The sessions whose Wills wait for their delay. It reads all deadlines.
    pub fn sessions_with_delayed_will(&self) -> impl Iterator<Item = &StoredSession> {
        self.due.through(u64::MAX).filter_map(|(_, key)| {
            let DueKey::Will(client) = key else {
                return None;
            };
            self.sessions.get(client)
        })
    }

    /// The sessions of a user whose client ids follow `after`, in order. The first call builds an
    /// index.
    pub fn sessions_of_user<'a>(
        &'a self,
        user: &str,
        after: Option<&str>,
    ) -> impl Iterator<Item = &'a StoredSession> + use<'a> {
        self.sessions.table.of_user(user, after)
    }

    /// The first user name after `after` that a session has. It uses the same index.
    pub fn next_session_user(&self, after: Option<&str>) -> Option<Arc<str>> {
        self.sessions.table.next_user(after)
    }
}

impl State {
    /// Publishes a due Will, unless `DueWills::to_check` has returned its facts.
    pub(super) fn will_is_due(
        &mut self,
        scope: &mut Scope,
        will: &WillRecord,
        to_check: Option<Arc<ConnectionFacts>>,
    ) {
        let Some(facts) = to_check else {
            return self.publish_will(scope, will);
        };
        let will = DueWill {
            facts,
            will: will.clone(),
            due_ms: scope.now_ms,
            is_allowed: false,
        };
        self.sessions
            .due_wills
            .add(scope.index, will, &mut self.dirty);
        scope.emit_will_due();
    }

    pub(in crate::replica::apply) fn decide_wills(
        &mut self,
        scope: &mut Scope,
        decisions: &[(Position, bool)],
    ) {
        for (id, is_allowed) in decisions {
            for will in self
                .sessions
                .due_wills
                .decide(*id, *is_allowed, &mut self.dirty)
            {
                self.publish_will(scope, &will);
                self.sessions.due_wills.last_published = self.head.outbox_last;
            }
        }
    }

    pub(in crate::replica::apply) fn record_login(
        &mut self,
        client: &ByteString,
        connection: ConnectionRef,
        login: &str,
    ) {
        if let Some(session) = self.sessions.table.current_mut(client, connection) {
            let mut facts = ConnectionFacts::clone(&session.facts);
            facts.set_login(login);
            session.set_facts(Arc::new(facts), &mut self.sessions.footprint);
            self.dirty.session(client);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::replica::command::{Command, ConnectCommand};
    use crate::replica::format::body_of;
    use crate::replica::records::{RecordKey, encode};
    use crate::replica::testing::{Bench, Disk, connect, disconnect, facts, on, will};

    /// Connects `c` with a Will, and loses the connection.
    fn lose(bench: &mut Bench, number: u64, delay_s: u32, has_login: bool) {
        let connection = on(1, 1, number);
        bench.connect(ConnectCommand {
            will: Some(will(&number.to_string(), delay_s)),
            lifecycle: false,
            ..connect("c", connection)
        });
        if has_login {
            bench.run(Command::RecordLogin {
                client: "c".into(),
                connection,
                login: "{}".into(),
            });
        }
        bench.run(disconnect("c", connection, true));
    }

    fn waiting(state: &State) -> Vec<Position> {
        state
            .wills_to_check(Position::default())
            .map(|(id, _)| id)
            .collect()
    }

    fn published(state: &State) -> Vec<String> {
        let topic = |(_, event): (Position, Arc<crate::replica::outbox::OutboxEvent>)| {
            let crate::replica::outbox::OutboxEvent::Publish { message, .. } = &*event else {
                return None;
            };
            Some(message.topic.to_string())
        };
        state
            .outbox_after(Position::default(), usize::MAX)
            .into_iter()
            .filter_map(topic)
            .collect()
    }

    #[test]
    fn checked_wills_survive_a_restart_and_are_published_once_and_in_order() {
        let mut bench = Bench::new();
        let disk = Disk::default();
        (1..=3).for_each(|number| lose(&mut bench, number, 0, true));
        let ids = waiting(&bench.state);
        disk.write(&mut bench.state);
        bench.run(Command::DecideWills(vec![(ids[2], true), (ids[1], false)]));
        disk.write(&mut bench.state);
        for state in [disk.load_whole(), bench.reloaded()] {
            assert_eq!(state.sessions.due_wills, bench.state.sessions.due_wills);
            assert_eq!(waiting(&state), ids[..1]);
            assert_eq!(state.checked_wills_through(&"c".into()), None);
            assert!(published(&state).is_empty());
        }
        for _ in 0..2 {
            bench.run(Command::DecideWills(vec![
                (ids[2], false),
                (ids[1], true),
                (ids[0], true),
            ]));
        }
        assert_eq!(published(&bench.state), ["1", "3"]);
        disk.write(&mut bench.state);
        assert_eq!(disk.load_whole().sessions.due_wills.records().count(), 0);
    }

    #[test]
    fn a_will_without_a_login_waits_only_while_all_are_checked() {
        let mut bench = Bench::new();
        for (number, checks_all) in [(1, true), (2, false)] {
            bench.run(Command::CheckAllWills(checks_all));
            assert_eq!(bench.reloaded().checks_all_wills(), checks_all);
            lose(&mut bench, number, 1, false);
            bench.pass(1_000);
        }
        assert_eq!(waiting(&bench.state).len(), 1);
        assert_eq!(published(&bench.state), ["2"]);
    }

    #[test]
    fn the_index_of_users_follows_a_session_to_its_next_user() {
        let mut bench = Bench::new();
        for (number, user) in (1..).zip(["ann", "bob", "eve"]) {
            let mut command = connect("c", on(1, 1, number));
            command.clean_start = user == "eve";
            Arc::make_mut(&mut command.facts).username = Some(user.into());
            bench.connect(command);
            let state = &bench.state;
            assert_eq!(state.next_session_user(None).as_deref(), Some(user));
            assert_eq!(state.next_session_user(Some(user)), None);
            assert_eq!(
                [None, Some("c")].map(|after| state.sessions_of_user(user, after).count()),
                [1, 0]
            );
        }
    }

    #[test]
    fn the_commands_and_records_keep_their_encoding() {
        let id = Position {
            index: 2,
            ordinal: 3,
        };
        let login = Command::RecordLogin {
            client: "c".into(),
            connection: on(1, 2, 3),
            login: "l".into(),
        };
        let commands: [(_, &[u8]); 3] = [
            (Command::CheckAllWills(true), &[1, 20, 1]),
            (Command::DecideWills(vec![(id, true)]), &[1, 21, 1, 2, 3, 1]),
            (login, &[1, 22, 1, b'c', 1, 2, 3, 1, b'l']),
        ];
        for (command, bytes) in commands {
            assert_eq!(body_of(&command), bytes);
        }
        assert_eq!(
            RecordKey::DueWill(id).encode(),
            b"\x41\0\0\0\0\0\0\0\x02\0\0\0\x03"
        );
        assert_eq!(RecordKey::ChecksAllWills.encode(), [0x42]);
        let due = DueWill {
            facts: facts("c"),
            will: will("w", 0),
            due_ms: 7,
            is_allowed: true,
        };
        assert_eq!(
            encode(&due),
            [encode(&(&due.facts, &due.will)), vec![7, 1]].concat()
        );
    }
}
