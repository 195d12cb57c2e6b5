use std::ops::Range;
use std::sync::Arc;

use troupemq_core::replica::command::TakeOver;
use troupemq_core::replica::{Batch, ConnectCommand, Proposal, ShardId};
use troupemq_core::signal::ConnectionFacts;
use troupemq_mqtt::ProtocolVersion;

use super::*;

const CLIENT: &str = "gateway";
const COUNT: usize = 10 * CHUNK_MAX + 5;
const CONNECTION: ConnectionRef = ConnectionRef {
    node: 1,
    incarnation: 1,
    connection: 1,
};

fn apply(state: &mut State, index: u64, command: Command) {
    let batches = vec![Batch {
        node: 1,
        incarnation: 1,
        first_seq: index,
        commands: Arc::new(vec![command]),
        is_volatile: false,
    }];
    state.apply(index, &Proposal { at_ms: 1, batches });
}

fn filters(numbers: Range<usize>) -> impl Iterator<Item = SubscriptionFilter> {
    numbers.map(|number| SubscriptionFilter {
        share: None,
        filter: format!("device/{number:05}").into(),
    })
}

/// A state with one session and its subscriptions, in two log entries.
fn gateway() -> State {
    let mut state = State::new(ShardId(0));
    let connect = ConnectCommand {
        connection: CONNECTION,
        clean_start: true,
        session_expiry_interval_s: 60,
        will: None,
        facts: Arc::new(ConnectionFacts {
            client_id: CLIENT.into(),
            client_id_assigned: false,
            client_ip: None,
            node_ip: None,
            listener_port: None,
            secure: false,
            protocol: ProtocolVersion::V5,
            username: None,
            details: Default::default(),
            connected_at_ms: 1,
        }),
        user_properties: Vec::new(),
        queue_limit: 1_000,
        discard_oldest: false,
        lifecycle: false,
        take_over: TakeOver::Any,
        is_for_owner: false,
    };
    apply(&mut state, 1, Command::Connect(Arc::new(connect)));
    let record = |filter| SubscriptionRecord {
        filter,
        options: SubscriptionOptions {
            qos: QoS::AtLeastOnce,
            no_local: false,
            retain_as_published: false,
            retain_handling: RetainHandling::Send,
        },
        identifier: None,
    };
    let subscribe = Command::Subscribe {
        client: CLIENT.into(),
        connection: CONNECTION,
        subscriptions: filters(0..COUNT).map(record).collect(),
    };
    apply(&mut state, 2, subscribe);
    state
}

fn listed(chunk: &Chunk<ClientSubscription>) -> impl Iterator<Item = String> {
    let items = chunk.found.iter();
    items.map(|(_, item)| item.subscription.topic_filter.clone())
}

fn texts(numbers: Range<usize>) -> impl Iterator<Item = String> {
    filters(numbers).map(|it| it.filter.to_string())
}

#[test]
fn only_the_first_chunk_of_a_page_steps_to_its_position() {
    let state = gateway();
    let bookmarks = Bookmarks::default();
    let mut after = Some(key(CLIENT, 9));
    let mut found = Vec::new();
    let mut steps = 0;
    while let Some(key) = after {
        let (client, position) = parts(&key);
        if bookmarks.filter_at(client, position).is_none() {
            steps += position + 1;
        }
        let chunk = chunk(&state, Some(&key), None, &bookmarks);
        found.extend(listed(&chunk));
        after = chunk.through;
    }
    assert!(found.into_iter().eq(texts(10..COUNT)));
    assert_eq!(steps, 10);
}

#[test]
fn a_chunk_continues_behind_the_last_filter_even_if_that_is_gone() {
    for removed in [0..50, 100..CHUNK_MAX] {
        let mut state = gateway();
        let bookmarks = Bookmarks::default();
        let first = chunk(&state, None, None, &bookmarks);
        let unsubscribe = Command::Unsubscribe {
            client: CLIENT.into(),
            connection: CONNECTION,
            filters: filters(removed).collect(),
        };
        apply(&mut state, 3, unsubscribe);
        let second = chunk(&state, first.through.as_deref(), None, &bookmarks);
        let both = listed(&first).chain(listed(&second));
        assert!(both.eq(texts(0..2 * CHUNK_MAX)));
    }
}
