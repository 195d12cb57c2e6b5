//! Compares a shard that shares backlogs with one that has plain queues.
//!
//! The plain shard gets each target in a command of its own, which never shares. Sequence numbers
//! may differ between them, so a step names an entry by its index.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::backlog_test::{export, peek, restore, start, trim};
use crate::mqtt::{Message, QoS, topic_filter};
use crate::replica::command::{Command, ConnectCommand, Target};
use crate::replica::event::{Event, OutboxEvent};
use crate::replica::queues::{QueueEntry, QueueStep};
use crate::replica::records::{QueueOwner, is_queue_entry};
use crate::replica::sessions::StoredSession;
use crate::replica::state::State;
use crate::replica::testing::{
    Bench, Disk, Seeded, connect, disconnect, expiring, filter, on, subscription,
};

/// `TROUPEMQ_FAULTS_SEED` sets the first one.
const SEEDS: u64 = 12;
const STEPS: usize = 300;
const SESSIONS: u64 = 30;
const FILTERS: [&str; 5] = ["a/#", "a/b", "a/+", "+/b", "c/b"];
const TOPICS: [&str; 4] = ["a/b", "a/c", "a/b/c", "c/b"];

fn client(number: u64) -> String {
    let tenant = if number < 10 { "mount:t/#" } else { "" };
    format!("{tenant}device-{number}")
}

/// What an operator or a subscriber of the add-on topics learns: the losses of each receiver.
fn losses(events: Vec<Event>) -> BTreeMap<String, (u64, QoS)> {
    let mut losses = BTreeMap::new();
    for event in events {
        let (name, count, qos) = if let Event::Removed { removal: it, .. } = event {
            (
                format!("{:?}", (it.receiver, it.reason)),
                it.messages,
                it.qos,
            )
        } else if let Event::Outbox { event, .. } = event {
            if let OutboxEvent::Expired(it) | OutboxEvent::ExpiredUnheard(it) = &*event {
                let name = format!("expired {:?}", (&it.receiver, &it.message, it.qos));
                (name, 1, it.qos)
            } else if let OutboxEvent::Dropped(it) = &*event {
                let name = format!(
                    "dropped {:?}",
                    (&it.receiver, &it.message, it.qos, it.reason)
                );
                (name, 1, it.qos)
            } else {
                continue;
            }
        } else {
            continue;
        };
        let (total, highest) = losses.entry(name).or_insert((0, qos));
        (*total, *highest) = (*total + count, qos.max(*highest));
    }
    losses
}

fn unnumbered(entries: Vec<QueueEntry>) -> Vec<QueueEntry> {
    let unnumbered = |entry| QueueEntry { seq: 0, ..entry };
    entries.into_iter().map(unnumbered).collect()
}

struct Model {
    plain: Bench,
    /// It writes its records and restarts at random.
    shared: Bench,
    disk: Disk,
    /// A replica of `shared` that keeps everything in memory.
    twin: Bench,
    draw: Seeded,
    /// Which kinds of steps this seed has.
    has_identifiers: bool,
    has_limits: bool,
    most_unread: usize,
}

impl Model {
    /// Applies the commands that `make` gives for each shard, and compares the losses.
    fn run(&mut self, make: impl Fn(&State) -> Vec<Command>) {
        let split = |command| {
            let Command::Enqueue { message, targets } = command else {
                return vec![command];
            };
            let alone = |target| Command::Enqueue {
                message: Arc::clone(&message),
                targets: vec![target].into(),
            };
            targets.queued.into_iter().map(alone).collect()
        };
        let plain = make(&self.plain.state)
            .into_iter()
            .flat_map(split)
            .collect();
        let shared = make(&self.shared.state);
        let expected = losses(self.plain.apply_from(1, 1, plain).events);
        self.twin.apply_from(1, 1, shared.clone());
        assert_eq!(
            losses(self.shared.apply_from(1, 1, shared).events),
            expected
        );
    }

    fn run_one(&mut self, command: &Command) {
        self.run(|_| vec![command.clone()]);
    }

    fn connect(&mut self, number: u64, clean_start: bool) {
        let command = ConnectCommand {
            clean_start,
            session_expiry_interval_s: self.draw.pick(&[u32::MAX, u32::MAX, u32::MAX, 200]),
            discard_oldest: self.has_limits && number.is_multiple_of(2),
            lifecycle: false,
            ..connect(&client(number), on(1, 1, number))
        };
        let window = self.draw.pick(&[1, 2, 5, 50]);
        self.run_one(&Command::connect_within(command, window));
    }

    fn subscribe(&mut self, number: u64, text: &str) {
        let mut record = subscription(text, self.draw.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce]));
        record.identifier = self
            .draw
            .pick(&[None, Some(1), Some(2)])
            .filter(|_| self.has_identifiers);
        record.options.retain_as_published = self.draw.below(2) == 0;
        self.run_one(&Command::Subscribe {
            client: client(number).into(),
            connection: crate::replica::ConnectionRef::OPERATOR,
            subscriptions: vec![record],
        });
    }

    fn message(&mut self) -> Arc<Message> {
        let interval_s = 1 + self.draw.below(80) as u32;
        let expiry_s = (self.draw.below(3) == 0).then_some(interval_s);
        let message = expiring(self.draw.pick(&TOPICS), expiry_s, self.plain.now_ms);
        let mut payload = self.plain.index.to_string().into_bytes();
        payload.resize(self.draw.pick(&[8, 8, 8, 8, 8, 8, 8, 2_000]), 0);
        Arc::new(Message {
            qos: self.draw.pick(&[QoS::AtLeastOnce, QoS::ExactlyOnce]),
            retain: self.draw.below(4) == 0,
            payload: payload.into(),
            ..Message::clone(&message)
        })
    }

    /// One copy for each Subscription Identifier, as the routing table finds them.
    fn copies(session: &StoredSession, message: &Message, retained_origin: bool) -> Vec<Target> {
        let mut copies = BTreeMap::new();
        for it in session.subscriptions.values() {
            if topic_filter::matches(&it.filter.filter, &message.topic) {
                let (qos, retain) = copies
                    .entry(it.identifier)
                    .or_insert((it.options.qos, false));
                *qos = it.options.qos.max(*qos);
                *retain |= it.options.retain_as_published;
            }
        }
        let target = |(identifier, (qos, retain)): (Option<u32>, (QoS, bool))| Target::Session {
            client: session.client.clone(),
            qos: qos.min(message.qos),
            retain: retain && message.retain,
            subscription_ids: identifier.into_iter().collect(),
            retained_origin,
            routing_ns: None,
        };
        copies.into_iter().map(target).collect()
    }

    /// Some receivers are left out, as by No Local, a permission, a late routing table or a split.
    fn publish(&mut self) {
        let message = self.message();
        let percent = self.draw.pick(&[100, 100, 100, 100, 97, 50, 5]);
        let is_retained = percent == 5 && !self.has_limits && self.draw.below(2) == 0;
        let sessions = self.plain.state.stored_sessions();
        let targets: Vec<Target> = sessions
            .filter(|_| self.draw.below(100) < percent)
            .flat_map(|session| Self::copies(session, &message, is_retained))
            .collect();
        let targets = targets.into();
        self.run_one(&Command::Enqueue { message, targets });
    }

    /// Finishes a step of an entry in the window, which the connection must be able to read.
    fn acknowledge(&mut self, number: u64) -> bool {
        let name = client(number);
        let session = self.plain.state.stored_session(&name);
        let Some(session) = session.filter(|it| it.connection.is_some() && !it.queue.is_empty())
        else {
            return false;
        };
        let window = session.window().min(session.queue.len());
        let [expected, found] = [&self.plain, &self.shared].map(|bench| {
            let read = bench.state.read_queue(&name, 0, window);
            assert_eq!(read.found.len(), window);
            let owner = QueueOwner::Session(name.as_str().into());
            let mut entries = Vec::new();
            while let Some(found) = read.found.get(entries.len()) {
                let rest = (found.seq - 1, window - entries.len());
                let fetch = || bench.state.fetch_after(owner.clone(), rest, 5_000).unwrap();
                let more = found
                    .entry
                    .clone()
                    .map_or_else(|| fetch().run().unwrap(), |it| vec![it]);
                assert_eq!(more[0].seq, found.seq);
                // The disk may still have entries that were removed.
                let is_queued =
                    |it: &QueueEntry| read.found.iter().any(|found| found.seq == it.seq);
                entries.extend(more.into_iter().filter(is_queued));
            }
            unnumbered(entries)
        });
        assert_eq!(found, expected);
        let index = self.draw.below(window as u64) as usize;
        let can_expire = |it: &Message| it.message_expiry_interval.is_some();
        let step = match (self.draw.below(8), &expected[index]) {
            (0..2, entry) if entry.message.as_deref().is_some_and(can_expire) => QueueStep::Expired,
            (_, entry) if entry.message.is_some() && entry.qos == QoS::ExactlyOnce => {
                QueueStep::Received
            }
            _ => QueueStep::Completed,
        };
        self.run(|state| {
            let queue = &state.stored_session(&name).unwrap().queue;
            vec![Command::Acknowledge {
                client: name.as_str().into(),
                connection: on(1, 1, number),
                steps: vec![(queue.entries.get(index).unwrap().seq(), step)],
            }]
        });
        true
    }

    fn disconnect(&mut self, number: u64) {
        let (name, sent) = (client(number), self.draw.below(3) as usize);
        self.run(|state| {
            let mut command = disconnect(&name, on(1, 1, number), false);
            if let (Command::Disconnect { sent_seq, .. }, Some(session)) =
                (&mut command, state.stored_session(&name))
            {
                *sent_seq = session.queue.last_possibly_sent(sent.min(session.window()));
            }
            vec![command]
        });
    }

    fn purge(&mut self, number: u64) {
        let client = bytestring::ByteString::from(client(number));
        self.run(|state| {
            let session = state.stored_session(&client);
            let seqs = session.map_or(Vec::new(), |it| it.queue.discardable(0, usize::MAX));
            let client = client.clone();
            let unread = Command::PurgeUnread {
                client: client.clone(),
                before: u64::MAX,
            };
            vec![unread, Command::Discard { client, seqs }]
        });
    }

    fn step(&mut self) {
        let number = self.draw.below(SESSIONS);
        match self.draw.below(100) {
            0..35 => self.publish(),
            35..42 => {
                let clean_start = self.draw.below(10) == 0;
                self.connect(number, clean_start);
            }
            42..62 => self.disconnect(number),
            62..74 => {
                for number in 0..SESSIONS {
                    (0..self.draw.below(6)).for_each(|_| _ = self.acknowledge(number));
                }
            }
            74..79 => {
                let text = self.draw.pick(&FILTERS);
                self.subscribe(number, text);
            }
            79 => {
                let filters = vec![filter(self.draw.pick(&FILTERS))];
                self.run_one(&Command::Unsubscribe {
                    client: client(number).into(),
                    connection: crate::replica::ConnectionRef::OPERATOR,
                    filters,
                });
            }
            80..82 => self.purge(number),
            82..84 => {
                let window = self.draw.pick(&[1, 20]);
                self.run_one(&Command::SetWindow {
                    client: client(number).into(),
                    connection: on(1, 1, number),
                    window,
                });
            }
            84..86 if self.has_limits => {
                let unlimited = self.draw.below(3) > 0;
                self.run_one(&Command::SetUnlimited(unlimited));
            }
            84..88 => self.run(State::removal_commands),
            _ => {
                let now_ms = self.plain.now_ms + self.draw.below(15_000);
                (self.plain.now_ms, self.shared.now_ms, self.twin.now_ms) =
                    (now_ms, now_ms, now_ms);
                let limit = 10_000;
                let commands = [Command::Expire { limit }, Command::ExpireUnheard { limit }];
                let command = &commands[self.draw.below(2) as usize];
                self.run_one(command);
                self.run(|state| {
                    let (through, _) = state.outbox_bounds();
                    vec![Command::TrimOutbox { through }]
                });
            }
        }
    }

    fn compare_counts(&mut self) {
        let counts = |state: &State| {
            let queues = state.stored_sessions().map(|it| &it.queue);
            let sizes = queues.map(|it| (it.len(), it.bytes(), it.retained_count));
            (state.queued_count(), sizes.collect::<Vec<_>>())
        };
        assert_eq!(counts(&self.shared.state), counts(&self.plain.state));
        let sessions = self.shared.state.stored_sessions_to_count();
        let unread = sessions.map(|it| it.queue.unread_len()).sum();
        self.most_unread = self.most_unread.max(unread);
    }

    fn compare_all(&mut self) {
        let (shared, twin) = (&self.shared.state, &self.twin.state);
        assert_eq!(shared.check_payloads(), Ok(()));
        assert_eq!(shared.digest(), twin.digest());
        let from_records = self.twin.reloaded();
        assert_eq!(from_records.sessions, twin.sessions);
        assert_eq!(from_records.due, twin.due);
        self.shared.state.allow_inline_sessions();
        self.disk.write(&mut self.shared.state);
        let restored = restore(&export(&self.shared.state, &self.disk), self.plain.now_ms);
        for name in (0..SESSIONS).map(client) {
            let mut expected = unnumbered(self.plain.state.queue_after(&name, 0, usize::MAX));
            assert_eq!(unnumbered(peek(&self.shared.state, &name)), expected);
            expected.retain(|it| {
                !(it.message.as_ref()).is_some_and(|it| it.is_expired(restored.now_ms))
            });
            let found = restored.state.queue_after(&name, 0, usize::MAX);
            assert_eq!(unnumbered(found), expected, "after a restore");
        }
    }

    fn write_or_restart(&mut self) {
        // Without this, a restart loses the times of presence.
        self.shared.state.allow_inline_sessions();
        let choice = self.draw.below(20);
        if choice < 5 {
            self.disk.write(&mut self.shared.state);
        }
        if choice == 0 {
            let before = std::mem::replace(&mut self.shared.state, self.disk.load(10_000));
            assert_eq!(
                self.shared.state.tenant_usage("t/"),
                before.tenant_usage("t/")
            );
            assert_eq!(self.shared.state.footprint(), before.footprint());
        }
    }
}

#[test]
fn backlogs_change_nothing_that_a_client_or_an_operator_sees() {
    let first: u64 = std::env::var("TROUPEMQ_FAULTS_SEED").map_or(0, |seed| seed.parse().unwrap());
    for seed in first..first + SEEDS {
        println!("seed {seed}");
        let disk = Disk::default();
        let mut model = Model {
            plain: start(None),
            shared: start(Some(&disk)),
            twin: start(None),
            disk,
            draw: Seeded::new(seed),
            has_identifiers: seed % 3 == 1,
            has_limits: seed % 4 == 2,
            most_unread: 0,
        };
        for number in 0..SESSIONS {
            model.connect(number, false);
            model.subscribe(number, FILTERS[seed as usize % 3]);
            let second = model.draw.pick(&["c/b", "c/b", "c/b", "+/b"]);
            model.subscribe(number, second);
            model.disconnect(number);
        }
        for step in 1..=STEPS {
            model.step();
            model.write_or_restart();
            model.compare_counts();
            if step % 60 == 0 {
                model.compare_all();
            }
        }
        assert!(model.most_unread > 50, "the fleet has hardly shared");
        assert_eq!(model.plain.state.backlog_counts(), (0, 0));
        for number in 0..SESSIONS {
            model.connect(number, number % 3 > 0);
            while model.acknowledge(number) {}
        }
        model.compare_counts();
        let Model {
            shared,
            plain,
            disk,
            ..
        } = &mut model;
        trim(shared);
        disk.write(&mut shared.state);
        let state = &shared.state;
        assert_eq!((state.backlog_counts(), state.queued_count()), ((0, 0), 0));
        assert_eq!(state.tenant_usage("t/").stored_bytes, 0);
        assert_eq!(
            state.replicated_footprint(),
            plain.state.replicated_footprint()
        );
        let is_left = |key: &Vec<u8>| is_queue_entry(key) || (0x0B..=0x0D).contains(&key[0]);
        assert!(!disk.records().keys().any(is_left));
    }
}
