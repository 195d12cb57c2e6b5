//! Presence over HTTP: server-sent events, and the REST API's subscription.

use reqwest::{Method, Response};
use serde_json::Value;
use tokio::time::timeout;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::start;
use super::subscriber::Subscriber;
use super::table::{State, Table, sessions};
use crate::admin::rest::api::{self, Api};
use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};
use crate::integrations::sse::{self, Reader};

/// The next messages of the REST API's stream, each with its RETAIN flag.
async fn messages(response: &mut Response, count: usize) -> Vec<(State, bool)> {
    let mut text = String::new();
    while text.matches("\"topic\":").count() < count || !text.ends_with("\n\n") {
        let chunk = timeout(SOON, response.chunk())
            .await
            .expect("an event in time")
            .unwrap()
            .expect("an open stream");
        text += std::str::from_utf8(&chunk).unwrap();
    }
    let events = text
        .lines()
        .filter_map(|line| line.strip_prefix("data:"))
        .map(|data| serde_json::from_str::<Value>(data).unwrap());
    events
        .filter_map(|event| {
            Some((
                State::parse(event["payload"].as_str()?),
                event["retain"] == true,
            ))
        })
        .collect()
}

#[tokio::test]
async fn http_streams_get_a_first_part_and_then_the_changes() {
    let _permit = acquire(Weight::Node);
    let node = start(Config {
        more: sse::section("") + &api::xml(""),
        ..Config::default()
    });
    let reader = Reader::of(&node);
    let parked = Options::v5("parked").persistent();
    Client::connect(node.mqtt(), &parked)
        .await
        .disconnect()
        .await;
    let driving = Client::connect(node.mqtt(), &Options::v5("driving")).await;

    // The last value needs no stream.
    let last_value = async |id: &str| {
        let (status, last) = reader.json(&format!("/mqtt?topic=$presence/{id}")).await;
        assert_eq!(status, 200, "{last}");
        State::parse(last["payload"].as_str().unwrap()).short()
    };
    assert_eq!(last_value("driving").await, "driving connected");
    wait::until_async("the client is offline", SOON, async || {
        (last_value("parked").await == "parked offline").then_some(())
    })
    .await;
    assert_eq!(reader.status("/mqtt?topic=$presence/unknown").await, 404);

    let mut all = reader.stream("topic=$presence/%23").await;
    let first_part: Table = [all.data().await, all.data().await]
        .into_iter()
        .map(State::parse)
        .collect();
    assert_eq!(
        first_part.sessions(),
        sessions(&[("driving", true), ("parked", false)])
    );
    assert_eq!(
        all.frame().await,
        "event:presence-sync\ndata:{\"messages\":2}\n\n"
    );
    let mut one = reader.stream("topic=$presence/parked").await;
    assert_eq!(State::parse(one.data().await).short(), "parked offline");
    assert_eq!(
        one.frame().await,
        "event:presence-sync\ndata:{\"messages\":1}\n\n"
    );

    let mut rest = Api::of(&node)
        .request(Method::GET, "mqtt/subscribe?topic=$presence/%23")
        .send()
        .await
        .unwrap();
    let (states, retain): (Vec<State>, Vec<bool>) =
        messages(&mut rest, 2).await.into_iter().unzip();
    assert_eq!(
        (Table::from_iter(states).versions(), retain),
        (first_part.versions(), vec![true; 2])
    );

    let mut expect = async |change: &str| {
        let state = State::parse(all.data().await);
        let from_rest = messages(&mut rest, 1).await;
        assert_eq!(state.short(), change);
        assert_eq!(
            from_rest
                .iter()
                .map(|(state, retain)| (state.version, *retain))
                .collect::<Vec<_>>(),
            [(state.version, false)]
        );
    };
    driving.disconnect().await;
    expect("driving ended").await;
    assert_eq!(reader.status("/mqtt?topic=$presence/driving").await, 404);
    let _parked = Client::connect(node.mqtt(), &parked).await;
    expect("parked connected").await;
    assert_eq!(State::parse(one.data().await).short(), "parked connected");

    // The session that holds the streams' subscriptions is no client.
    let backend = Subscriber::start(node.mqtt(), &Options::v5("backend"), AtLeastOnce).await;
    assert_eq!(
        backend.table.sessions(),
        sessions(&[("backend", true), ("parked", true)])
    );
    expect("backend connected").await;
    one.nothing().await;
}
