//! A fleet of MQTT 3 devices that all wait for one full queue.

mod slow {
    mod alone {
        use std::collections::BTreeSet;

        use rustix::process::{Resource, getrlimit, setrlimit};
        use troupemq_mqtt::QoS::AtLeastOnce;

        use super::super::super::connect;
        use crate::harness::client::{Client, Options, publish};
        use crate::harness::config::Config;
        use crate::harness::kit::{CONNECTIONS, DROPPED, wait_metric};
        use crate::harness::memory_limit::MIB;
        use crate::harness::node::Node;
        use crate::harness::permit::{Weight, acquire};
        use crate::mqtt::flow::acknowledged;
        use crate::storage::unlimited::WAITING;

        const MESSAGES: usize = 3;

        /// 20,000, unless the machine allows too few open files for that.
        fn fleet_size() -> usize {
            let mut limit = getrlimit(Resource::Nofile);
            limit.current = limit.maximum;
            setrlimit(Resource::Nofile, limit).unwrap();
            limit
                .maximum
                .map_or(20_000, |it| (it as usize - 1_000).min(20_000))
        }

        #[tokio::test(flavor = "multi_thread")]
        async fn twenty_thousand_publishers_wait_on_1_gib_and_lose_nothing() {
            let _permit = acquire(Weight::Whole);
            let count = fleet_size();
            let mut node = Node::new(Config {
                more: "<resources><queue-max-bytes>1MiB</queue-max-bytes></resources>".into(),
                ..Config::default()
            });
            if !node.limit_memory(1024 * MIB) {
                return;
            }
            node.start();
            let backend = Options::v5("backend").persistent();
            let subscriber = Client::subscribed(node.mqtt(), &backend, &["readings/#"]).await;
            subscriber.disconnect().await;
            let mut devices = connect(&node, count, &Options::v3("device"), None).await;
            let filler = vec![0; 1 << 20];
            devices[0]
                .publish("readings/all", &filler, AtLeastOnce)
                .await;
            for (number, device) in devices.iter_mut().enumerate() {
                for reading in 0..MESSAGES {
                    let topic = format!("readings/{number}");
                    let packet = publish(&topic, format!("{reading:64}").as_bytes(), AtLeastOnce);
                    device.start_publish(packet).await.unwrap();
                }
            }
            wait_metric(&node, WAITING, |it| it == count as f64);
            for device in &mut devices {
                device.ping().await;
                assert_eq!(device.session.unacknowledged(), MESSAGES);
            }
            let peak_mib = node.memory_bytes().0 >> 20;
            println!("{count} publishers wait, with a peak of {peak_mib} MiB");

            let mut backend = Client::connect(node.mqtt(), &backend).await;
            assert_eq!(backend.message().await.payload, filler);
            let mut received = BTreeSet::new();
            for _ in 0..count * MESSAGES {
                assert!(received.insert(backend.line().await));
            }
            for device in &mut devices {
                acknowledged(device).await;
            }
            assert_eq!(node.metric(CONNECTIONS), (count + 1) as f64);
            assert_eq!(node.metric(DROPPED), 0.0);
            assert_eq!(node.memory_limit().oom_kills(), 0);
        }
    }
}
