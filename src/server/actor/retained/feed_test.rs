use std::cell::Cell;
use std::collections::BTreeSet;

use super::*;
use crate::actor::fixture;
use crate::replica::retained::RetainedTree;
use crate::replica::retained_cursor::RetainedRange;

const SHARDS: u16 = 3;
const QOS1: QoS = QoS::AtLeastOnce;
/// Messages with this arrival time are Wills.
const WILL_AT_MS: u64 = 99;

/// The shards, and the misses of all searches.
struct Store(Vec<RetainedTree>, Cell<usize>);

impl Store {
    /// Retains `t/0` and the following topics, all received at time 1.
    fn of(count: usize, qos: QoS) -> Self {
        let mut store = Self(vec![RetainedTree::new(); SHARDS.into()], Cell::new(0));
        (0..count).for_each(|number| store.put(message(&format!("t/{number}"), qos, 1, true)));
        store
    }

    fn put(&mut self, message: Arc<Message>) {
        let shard = self.shard_of(&message.topic);
        self.0[usize::from(shard.0)].insert(message);
    }

    /// A topic that a scan reaches last.
    fn last_topic(&self) -> String {
        self.0[2].iter().last().unwrap().topic.to_string()
    }
}

impl RetainedSource for Store {
    fn shards(&self) -> u16 {
        SHARDS
    }

    fn shard_of(&self, topic: &str) -> ShardId {
        ShardId::of(topic, SHARDS)
    }

    fn is_will(&self, message: &Message) -> bool {
        message.received_at_ms == WILL_AT_MS
    }

    fn read(
        &self,
        filter: &str,
        cursor: &RetainedCursor,
        max: usize,
    ) -> Option<(RetainedRange, usize)> {
        let tree = &self.0[usize::from(cursor.shard.0)];
        let (range, misses) = tree.search(filter, cursor.after.as_deref(), max, 1);
        self.1.update(|sum| sum + misses);
        Some((range, misses))
    }
}

fn message(topic: &str, qos: QoS, received_at_ms: u64, retain: bool) -> Arc<Message> {
    Arc::new(Message {
        topic: topic.into(),
        qos,
        received_at_ms,
        retain,
        ..Message::clone(&fixture::message(8))
    })
}

fn wanted(qos: QoS, is_durable: bool) -> Wanted {
    Wanted {
        filter: "t/+".into(),
        qos,
        identifier: None,
        is_durable,
    }
}

fn subscribed(store: &Store, wanted: Wanted, seen: &[Arc<Message>]) -> (RetainedFeed, Page) {
    let mut feed = RetainedFeed::new(0);
    let mut page = Page::default();
    feed.subscribe(wanted, seen, &mut page, store);
    (feed, page)
}

/// Everything that the feed still sends from memory, as (topic, arrival time).
fn drain(feed: &mut RetainedFeed, store: &Store) -> Vec<(String, u64)> {
    let mut sent = Vec::new();
    feed.release_updated(u64::MAX);
    while !feed.is_finished() {
        if feed.due().is_some() {
            feed.fill(&mut Page::default(), (QOS1, None), store);
        }
        assert!(feed.ready.len() <= PAGE_MESSAGES + REFILL_MESSAGES);
        sent.extend(
            feed.pop(1)
                .map(|next| (next.message.topic.to_string(), next.message.received_at_ms)),
        );
    }
    sent
}

fn times_of(sent: &[(String, u64)], topic: &str) -> Vec<u64> {
    sent.iter()
        .filter(|(of, _)| of == topic)
        .map(|(_, at_ms)| *at_ms)
        .collect()
}

#[test]
fn every_message_is_sent_once_from_at_most_a_page_and_a_half() {
    for count in [0, 1, PAGE_MESSAGES, PAGE_MESSAGES + 1, 3000] {
        let store = Store::of(count, QOS1);
        let sent = drain(&mut subscribed(&store, wanted(QOS1, false), &[]).0, &store);
        assert_eq!(
            (sent.len(), sent.iter().collect::<BTreeSet<_>>().len()),
            (count, count)
        );
    }
}

#[test]
fn a_will_that_arrives_during_a_subscribe_does_not_hide_the_stored_message() {
    let store = Store::of(1, QOS1);
    let sent = drain(
        &mut subscribed(
            &store,
            wanted(QOS1, false),
            &[message("t/0", QOS1, WILL_AT_MS, true)],
        )
        .0,
        &store,
    );
    assert_eq!(times_of(&sent, "t/0"), [1]);
}

#[test]
fn a_page_of_large_messages_ends_at_its_byte_limit() {
    let mut store = Store::of(0, QOS1);
    for number in 0..20 {
        store.put(Arc::new(Message {
            topic: format!("t/{number}").into(),
            ..Message::clone(&fixture::message(400_000))
        }));
    }
    let (mut feed, page) = subscribed(&store, wanted(QOS1, false), &[]);
    assert_eq!((page.messages, feed.due()), (3, None));
    assert_eq!(drain(&mut feed, &store).len(), 20);
}

#[test]
fn a_live_message_waits_for_the_retained_one_which_is_then_skipped() {
    for retain in [false, true] {
        let mut store = Store::of(1000, QOS1);
        let topic = store.last_topic();
        let (mut feed, _) = subscribed(&store, wanted(QOS1, false), &[]);
        assert!(!feed.holds_back(&topic));
        for at_ms in [2, 3] {
            let live = message(&topic, QOS1, at_ms, retain);
            feed.on_live(&live, &[], &store);
            if retain {
                store.put(live);
            }
        }
        assert!(feed.holds_back(&topic));
        let sent = drain(&mut feed, &store);
        assert_eq!((sent.len(), times_of(&sent, &topic)), (1000, vec![1]));
    }
}

#[test]
fn a_message_that_is_delivered_live_is_not_sent_again_as_retained() {
    let mut store = Store::of(1000, QOS1);
    let topic = store.last_topic();
    let (mut feed, _) = subscribed(&store, wanted(QOS1, false), &[]);
    let replacing = message(&topic, QOS1, 2, true);
    let new = message("t/~new", QOS1, 2, true);
    store.put(Arc::clone(&replacing));
    feed.on_live(&replacing, &[], &store);
    feed.on_live(&new, &[], &store);
    store.put(new);
    let sent = drain(&mut feed, &store);
    assert_eq!(
        (
            sent.len(),
            times_of(&sent, &topic),
            times_of(&sent, "t/~new")
        ),
        (999, vec![], vec![])
    );
}

#[test]
fn a_message_that_came_during_the_subscribe_replaces_an_older_stored_one() {
    let store = Store::of(2, QOS1);
    let seen = [
        message("t/0", QOS1, 3, true),
        message("t/0", QOS1, 2, true),
        message("other", QOS1, 2, true),
    ];
    let sent = drain(
        &mut subscribed(&store, wanted(QOS1, false), &seen).0,
        &store,
    );
    assert_eq!(sent, [("t/1".to_owned(), 1), ("t/0".to_owned(), 3)]);
}

#[test]
fn a_topic_that_was_updated_during_the_subscribe_keeps_its_place_among_the_live_messages() {
    let seen = [message("t/0", QOS1, 3, true), message("t/0", QOS1, 2, true)];
    let (mut feed, _) = subscribed(&Store::of(2, QOS1), wanted(QOS1, false), &seen);
    feed.place_updated(1, None);
    feed.place_updated(2, Some(&seen[0]));
    assert!(feed.holds_back_all(false) && !feed.holds_back_all(true));
    feed.release_updated(1);
    assert_eq!(feed.pop(1).unwrap().message.topic, "t/1");
    assert!(feed.pop(1).is_none() && !feed.holds_back_all(false) && !feed.is_finished());
    assert_eq!(
        [0, 1, 2].map(|number| feed.follows_updated(number, "t/0")),
        [false, false, true]
    );
    feed.release_updated(2);
    assert_eq!(feed.pop(1).unwrap().message.received_at_ms, 3);
    assert!(feed.is_finished());
}

#[test]
fn a_new_feed_continues_at_the_stored_cursor_and_removes_it_at_the_end() {
    let store = Store::of(1000, QOS1);
    let (_, mut page) = subscribed(&store, wanted(QOS1, true), &[]);
    let mut topics = Vec::new();
    loop {
        topics.extend(page.entries.iter().map(|entry| entry.message.topic.clone()));
        let [(_, cursor)] = &page.cursors[..] else {
            panic!("{:?}", page.cursors)
        };
        let Some(cursor) = cursor.clone() else { break };
        let mut feed = RetainedFeed::new(0);
        feed.resume(wanted(QOS1, true), cursor, &store);
        page = Page::default();
        feed.fill(&mut page, (QOS1, None), &store);
    }
    assert_eq!(
        (topics.len(), topics.iter().collect::<BTreeSet<_>>().len()),
        (1000, 1000)
    );
    assert!(
        subscribed(&Store::of(5, QOS1), wanted(QOS1, true), &[])
            .1
            .cursors
            .is_empty(),
        "one page needs no cursor"
    );
}

#[test]
fn a_stored_page_behind_a_live_entry_is_skipped_and_sent_from_memory_below_qos_2() {
    for (retain, expected) in [(false, vec![QOS1]), (true, vec![])] {
        let store = Store::of(2, QoS::ExactlyOnce);
        let (mut feed, _) = subscribed(&store, wanted(QoS::ExactlyOnce, true), &[]);
        let ahead = feed.on_live_entry(1, &message("t/1", QOS1, 2, retain), &[], &store);
        assert_eq!(
            ahead
                .iter()
                .map(|delivery| delivery.qos)
                .collect::<Vec<_>>(),
            expected
        );
        assert!(feed.is_superseded("t/1") && !feed.is_superseded("t/0"));
        ["t/0", "t/1"]
            .into_iter()
            .for_each(|topic| feed.on_retained_entry(topic));
        assert!(feed.is_finished());
    }
}

#[test]
fn live_messages_get_turns_only_once_their_queue_fills_during_a_long_scan() {
    let (mut short, _) = subscribed(&Store::of(5, QOS1), wanted(QOS1, false), &[]);
    assert!(!short.take_live_turn(true));
    let (mut long, _) = subscribed(&Store::of(1000, QOS1), wanted(QOS1, false), &[]);
    assert!(!long.take_live_turn(false) && long.take_live_turn(true));
    assert_eq!(
        (0..20).filter(|_| long.take_live_turn(false)).count(),
        usize::from(LIVE_TURNS) - 1
    );
    long.pop(1).unwrap();
    assert!(long.take_live_turn(false));
}

#[test]
fn filters_that_search_in_vain_are_spread_over_pages() {
    let store = Store::of(10, QOS1);
    let mut feed = RetainedFeed::new(0);
    let mut page = Page::default();
    for filter in (0..2000)
        .map(|number| format!("t/+/{number}"))
        .chain(["t/+".to_owned()])
    {
        feed.subscribe(
            Wanted {
                filter: filter.into(),
                ..wanted(QOS1, false)
            },
            &[],
            &mut page,
            &store,
        );
    }
    assert_eq!(store.1.take(), State::SEARCH_MISSES_MAX);
    feed.begin_turn();
    for expected in [TURN_MISSES, State::SEARCH_MISSES_MAX] {
        let mut page = Page::default();
        while feed.fill(&mut page, (QOS1, None), &store) {}
        assert!(page.has_searched_long());
        assert_eq!(store.1.take(), expected);
    }
    assert_eq!(drain(&mut feed, &store).len(), 10);
}

#[test]
fn a_live_message_changes_only_its_own_of_many_scans() {
    let store = Store::of(1000, QOS1);
    let mut feed = RetainedFeed::new(0);
    for number in 0..1000 {
        let wanted = Wanted {
            filter: format!("+/{number}").into(),
            ..wanted(QOS1, false)
        };
        feed.resume(wanted, RetainedCursor::start_of(ShardId(0)), &store);
    }
    feed.on_live(&message("t/700", QOS1, 2, false), &[], &store);
    assert_eq!(feed.size_bytes(), 1001 * DELIVERY_BYTES + SKIPPED_BYTES);
    assert!(feed.cancel("+/700") && feed.cancel("+/0"));
    assert_eq!(feed.size_bytes(), 999 * DELIVERY_BYTES);
    assert_eq!(feed.due().unwrap(), "+/1");
}

#[test]
fn a_live_copy_replaces_only_the_retained_message_for_its_own_identifier() {
    let store = Store::of(1, QOS1);
    let live = message("t/0", QOS1, 1, true);
    for (identifier, is_replaced) in [(Some(1), true), (Some(2), false), (None, false)] {
        let wanted = Wanted {
            identifier,
            ..wanted(QOS1, true)
        };
        let (mut feed, _) = subscribed(&store, wanted.clone(), &[]);
        assert!(feed.on_live_entry(1, &live, &[1], &store).is_empty());
        assert_eq!(feed.is_superseded("t/0"), is_replaced);

        let mut feed = RetainedFeed::new(0);
        feed.resume(wanted, RetainedCursor::start_of(ShardId(0)), &store);
        feed.on_live(&live, &[1], &store);
        let mut page = Page::default();
        feed.fill(&mut page, (QOS1, identifier), &store);
        assert_eq!(page.entries.is_empty(), is_replaced);
    }
}
