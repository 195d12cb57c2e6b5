//! The clients of a node that stops applying the log while its links and its serving lease stay
//! intact.

use std::time::Duration;

use rustix::process::Signal;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep};
use troupemq_mqtt::{QoS, ReasonCode};

use super::degradation::Degradation;
use super::islands::Islands;
use super::kit::{Leaders, everybody_hears_everybody, others, place_leaders, resume, texts_within};
use super::probes::acknowledged_but;
use super::shape;
use crate::harness::client::{Client, ConnectError, Options, publish};
use crate::harness::node::Node;
use crate::harness::ports;
use crate::harness::{QUIET, SOON, wait};

const LAGGING: usize = 2;
/// The rounds take longer than any timer of a catch-up.
const ROUNDS: usize = 12;
const ROUND: Duration = Duration::from_millis(750);

fn publisher(round: usize) -> Options {
    Options::v5(&format!("publisher-{round}")).persistent()
}

/// Starts a cluster in which the lagging node leads nothing.
fn cluster(test: &str) -> Option<Islands> {
    let islands = Islands::ready(test, 1, shape)?;
    place_leaders(&islands.trio, 0, &others(LAGGING));
    Some(islands)
}

fn start_lag(islands: &Islands) {
    let before = Leaders::of(&islands.trio, 0);
    islands.degrade(LAGGING, Degradation::Lag);
    assert_ne!(
        Leaders::of(&islands.trio, 0),
        before,
        "no election, so the node may not lag"
    );
}

/// Stops the process for half of the time, as a lack of CPU does.
async fn starve(node: &mut Node) {
    loop {
        for signal in [Signal::STOP, Signal::CONT] {
            node.signal(signal);
            sleep(Duration::from_millis(150)).await;
        }
    }
}

/// In each round, a client of a healthy node subscribes to a new topic, and then a client of the
/// lagging node publishes to it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lagging_node_acknowledges_nothing_with_stale_routes_and_loses_nothing() {
    let Some(mut islands) = block_in_place(|| cluster("lag-routes")) else {
        return;
    };
    let mut subscribers = Vec::new();
    let mut publishers = Vec::new();
    for node in others(LAGGING) {
        subscribers.push(
            Client::connect(
                islands.trio.mqtt(node),
                &Options::v5(&format!("at-{node}")).persistent(),
            )
            .await,
        );
    }
    for round in 0..ROUNDS {
        publishers.push(Client::connect(islands.trio.mqtt(LAGGING), &publisher(round)).await);
    }
    block_in_place(|| start_lag(&islands));
    let rounds = async {
        for (round, publisher) in publishers.iter_mut().enumerate() {
            let topic = format!("new/{round}");
            assert!(
                !subscribers[round % 2]
                    .subscribe(&topic, QoS::ExactlyOnce)
                    .await
                    .is_error()
            );
            // If the node has closed the connection, the session keeps the message for resending.
            _ = publisher
                .start_publish(publish(
                    &topic,
                    round.to_string().as_bytes(),
                    QoS::ExactlyOnce,
                ))
                .await;
            sleep(ROUND).await;
        }
    };
    tokio::select! {
        () = rounds => {}
        () = starve(&mut islands.trio.nodes[LAGGING]) => {}
    }
    islands.trio.nodes[LAGGING].signal(Signal::CONT);
    for publisher in &mut publishers {
        while publisher.step(Duration::from_millis(50)).await.is_ok() {}
    }
    let answered: Vec<_> = publishers
        .iter()
        .flat_map(|publisher| publisher.session.acknowledged.values())
        .collect();
    assert!(
        answered.is_empty(),
        "the node cannot know these subscriptions, and yet answered: {answered:?}"
    );

    islands.restore();
    block_in_place(|| islands.whole_again()).unwrap();
    for (round, old) in publishers.into_iter().enumerate() {
        let mut resumed = resume(
            &islands.trio,
            &[LAGGING],
            &publisher(round),
            old.into_session(),
        )
        .await;
        acknowledged_but(&mut resumed, 0).await.unwrap();
        assert_eq!(
            resumed.session.acknowledged.values().collect::<Vec<_>>(),
            [&ReasonCode::Success],
            "round {round}"
        );
    }
    for (first, subscriber) in subscribers.iter_mut().enumerate() {
        for round in (first..ROUNDS).step_by(2) {
            assert_eq!(subscriber.text().await, round.to_string());
        }
        assert_eq!(texts_within(subscriber, QUIET).await, [""; 0]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_stays_behind_closes_its_clients_and_refuses_new_ones_until_it_has_caught_up() {
    let Some(islands) = block_in_place(|| cluster("lag-closes")) else {
        return;
    };
    let trio = &islands.trio;
    let node = &islands.trio.nodes[LAGGING];
    let options = Options::v5("moves").persistent();
    let mut moves = Client::connect(node.mqtt(), &options).await;
    moves.subscribe("t", QoS::AtLeastOnce).await;
    let mut old = Client::connect(node.mqtt(), &Options::v3("old")).await;
    let mut healthy = Client::connect(trio.mqtt(0), &Options::v5("healthy").persistent()).await;
    block_in_place(|| start_lag(&islands));
    let began = Instant::now();
    healthy.subscribe("new", QoS::AtLeastOnce).await;
    let acknowledged = began.elapsed();
    assert_eq!(moves.closed().await, Some(ReasonCode::ServerBusy));
    println!(
        "lag: SUBACK on a healthy node after {acknowledged:?}, clients closed after {:?}",
        began.elapsed()
    );
    assert_eq!(old.closed().await, None);
    assert!(!node.is_up(), "a node that closes its clients is not ready");
    match Client::try_connect(node.mqtt(), &Options::v5("new")).await {
        Err(ConnectError::Refused(connack)) => {
            assert_eq!(connack.reason_code, ReasonCode::ServerUnavailable)
        }
        Err(ConnectError::Socket(_)) if ports::is_closed(node.mqtt()) => {}
        other => panic!(
            "the CONNECT is not refused: {:?}",
            other.map(|client| client.connack)
        ),
    }

    assert_eq!(
        healthy.publish("t", b"kept", QoS::AtLeastOnce).await,
        ReasonCode::Success
    );
    let mut moved = resume(trio, &[1], &options, moves.into_session()).await;
    assert!(moved.session_present());
    assert_eq!(moved.text().await, "kept");
    assert!(!node.is_up(), "the node still lags");

    islands.restore();
    let began = Instant::now();
    block_in_place(|| {
        wait::until("the node is ready again", 3 * SOON, || {
            node.is_up().then_some(())
        })
    });
    println!("lag: ready {:?} after its end", began.elapsed());
    everybody_hears_everybody(trio, "after-lag").await;
}
