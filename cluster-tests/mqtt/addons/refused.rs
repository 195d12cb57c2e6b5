//! A message that its subscriber refuses goes to `$dropped`.

use std::fs;

use troupemq_mqtt::QoS::{AtLeastOnce, ExactlyOnce};

use crate::harness::client::{Client, Options, publish, user_property};
use crate::harness::config::Config;
use crate::harness::jobs::refuse;
use crate::harness::kit::{DROPPED, QUEUED, publisher, subscriber, wait_metric};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

const REFUSED: &str = "troupemq_deliveries_refused_total";

#[tokio::test]
async fn the_report_has_the_message_the_code_and_the_reason_string_for_every_kind_of_queue() {
    const REASON: &str = "<b>not</b> an \"image\" 128 é";
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut reports = subscriber(node.mqtt(), &Options::v5("reports"), "$dropped/#").await;
    let mut source = publisher(node.mqtt()).await;
    let mut count = 0.0;
    for (share, is_persistent) in [("", false), ("", true), ("$share/g/", false)] {
        for (qos, bytes, reason) in [
            (AtLeastOnce, 10, Some(REASON)),
            (ExactlyOnce, 10, Some(REASON)),
            (AtLeastOnce, 100_000, None),
        ] {
            count += 1.0;
            let (id, topic) = (format!("worker-{count}"), format!("jobs/{count}"));
            let filter = format!("{share}{topic}");
            let options = Options::v5(&id).manual_ack().receive_maximum(1);
            let options = if is_persistent {
                options.persistent()
            } else {
                options
            };
            let mut worker = subscriber(node.mqtt(), &options, &filter).await;
            let mut job = publish(&topic, &vec![7; bytes], qos);
            job.properties.user_properties = vec![("order".into(), "17".into())];
            source.try_publish(job.clone()).await.unwrap();
            let received = worker.message().await;
            refuse(&mut worker, &received, reason).await;

            let report = reports.message().await;
            assert_eq!(&*report.topic, format!("$dropped/{topic}"));
            assert_eq!((&report.payload, report.qos), (&job.payload, qos));
            let mut expected = vec![("order", "17")];
            if share.is_empty() {
                expected.extend([
                    ("hmq-drop-origin", "client"),
                    ("hmq-drop-client", id.as_str()),
                ]);
            } else {
                expected.extend([
                    ("hmq-drop-origin", "shared subscription"),
                    ("hmq-drop-client", id.as_str()),
                    ("hmq-drop-shared-subscription", filter.as_str()),
                ]);
            }
            expected.push(("hmq-drop-reason", "Refused By Subscriber"));
            expected.push(("troupemq-reason-code", "153"));
            expected.extend(reason.map(|text| ("troupemq-reason-string", text)));
            let properties = report.properties.user_properties.iter();
            let properties: Vec<(&str, &str)> = properties
                .map(|(name, value)| (&**name, &**value))
                .filter(|(name, _)| *name != "hmq-drop-timestamp")
                .collect();
            assert_eq!(properties, expected);

            // The refusal has freed the window.
            source.publish(&topic, b"next", AtLeastOnce).await;
            let next = worker.message().await;
            assert_eq!(next.payload, "next");
            worker.puback(&next).await;
            worker.disconnect().await;
        }
    }
    wait_metric(&node, QUEUED, |queued| queued == 0.0);
    for counter in [REFUSED, DROPPED] {
        wait_metric(&node, counter, |dropped| dropped == count);
    }
    assert_eq!(
        node.metric("com_hivemq_messages_dropped_internal_error_count"),
        0.0
    );
    wait::until("event.log has the refusals", SOON, || {
        let log = fs::read_to_string(node.data().join("log/event.log")).ok()?;
        (log.matches("reason: Refused By Subscriber.").count() == 9).then_some(())
    });
}

#[tokio::test]
async fn a_refused_report_is_counted_and_is_not_reported_again() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let mut source = publisher(node.mqtt()).await;
    let options = Options::v5("worker").manual_ack();
    let mut worker = subscriber(node.mqtt(), &options, "jobs").await;
    let mut archives = Vec::new();
    for (options, filter) in [
        (Options::v5("clean"), "$dropped/#"),
        (Options::v5("stored").persistent(), "$dropped/#"),
        (Options::v5("member"), "$share/g/$dropped/#"),
    ] {
        archives.push(subscriber(node.mqtt(), &options.manual_ack(), filter).await);
    }
    for round in 1..=2 {
        source.publish("jobs", b"bad", AtLeastOnce).await;
        let job = worker.message().await;
        refuse(&mut worker, &job, None).await;
        for archive in &mut archives {
            let report = archive.message().await;
            assert_eq!(user_property(&report, "hmq-drop-client"), Some("worker"));
            refuse(archive, &report, None).await;
        }
        wait_metric(&node, REFUSED, |refused| refused == f64::from(4 * round));
    }
    archives[0].nothing().await;
}

/// Nothing subscribes to a `$` topic when the message is sent, so the broker does not keep it.
#[tokio::test]
async fn a_message_that_a_clean_session_no_longer_has_is_reported_without_content() {
    let _permit = acquire(Weight::Node);
    let node = Node::ready(Config::default());
    let options = Options::v5("worker").manual_ack();
    let mut worker = subscriber(node.mqtt(), &options, "jobs").await;
    let mut source = publisher(node.mqtt()).await;
    source.publish("jobs", b"bad", AtLeastOnce).await;
    let job = worker.message().await;
    let mut reports =
        Client::subscribed(node.mqtt(), &Options::v5("reports"), &["$dropped/#"]).await;
    refuse(&mut worker, &job, None).await;
    let report = reports.message().await;
    assert_eq!(&*report.topic, "$dropped/troupemq-unknown");
    assert_eq!(
        ["troupemq-content-omitted", "troupemq-reason-code"].map(|it| user_property(&report, it)),
        [Some("true"), Some("153")]
    );
}
