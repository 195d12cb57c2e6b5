//! With default settings, a broadcast to offline sessions is stored once.

use troupemq_mqtt::QoS::AtLeastOnce;

use super::{counted_bytes, default_trio};
use crate::admin::backup::api as backup;
use crate::harness::client::{Client, Options, publish};
use crate::harness::kit::DROPPED;
use crate::harness::large::{self, LONG};
use crate::harness::numbered::{device_id, drain, leave, leave_devices, send, session};
use crate::harness::permit::Weight;
use crate::harness::records::{self, Records};
use crate::harness::trio::Trio;
use crate::harness::wait;

const TOPIC: &str = "all";

struct Fleet {
    trio: Trio,
    sessions: usize,
    broadcasts: usize,
}

impl Fleet {
    async fn leave(mut trio: Trio, sessions: usize) -> Self {
        for node in &mut trio.nodes {
            // The queues keep their default, which `with_api` replaces.
            let mqtt = std::mem::take(&mut node.config.mqtt);
            backup::with_api(&mut node.config);
            node.config.mqtt = mqtt;
        }
        trio.start_all();
        leave_devices(&trio.all_mqtt(), sessions, |_| TOPIC.to_owned()).await;
        Self {
            trio,
            sessions,
            broadcasts: 0,
        }
    }

    async fn broadcast(&mut self, count: usize) {
        let mut backend = large::connect(self.trio.mqtt(0), &Options::v5("backend")).await;
        let numbers = self.broadcasts..self.broadcasts + count;
        send(&mut backend, TOPIC, numbers, None).await;
        self.broadcasts += count;
        backend.disconnect().await;
    }

    /// The records of the last node, once it has applied all earlier commands.
    async fn records(&mut self) -> Records {
        leave(self.trio.mqtt(2), "probe", "probe").await;
        assert!(self.trio.nodes[2].stop().success());
        let records = records::stored(&self.trio.nodes[2]).remove(0);
        self.trio.nodes[2].launch();
        self.trio.wait_ready_one(2);
        records
    }

    /// This is 5 MiB for 1,000 broadcasts to 5,000 sessions.
    fn allowed_bytes(&self) -> usize {
        768 * self.sessions + 1_400 * self.broadcasts
    }

    /// The first broadcast may write a record for each session, and no later one does.
    async fn stores_once(&mut self, count: usize) {
        let counted = |trio: &Trio| {
            let kinds = ["queues", "sessions"].map(|kind| counted_bytes(&trio.nodes[0], kind));
            kinds.iter().sum::<f64>() as usize
        };
        let empty = self.records().await;
        let counted_before = counted(&self.trio);
        self.broadcast(1).await;
        let after_first = self.records().await;
        self.broadcast(count - 1).await;
        let after_all = self.records().await;

        let of_devices = |records: &Records| {
            let mut records = records.clone();
            records.retain(|key, _| memchr::memmem::find(key, b"device-").is_some());
            records
        };
        let devices = of_devices(&after_all);
        assert!(devices.len() >= self.sessions);
        assert!(
            devices == of_devices(&after_first),
            "a later broadcast has written a record of a session"
        );
        let size = |records: &Records| -> usize {
            records.iter().map(|(key, it)| key.len() + it.len()).sum()
        };
        let record_bytes = size(&after_all) - size(&empty);
        let backup = backup::create(&self.trio.nodes[0]);
        let backup_bytes = backup["bytes"].as_u64().unwrap() as usize;
        let allowed = self.allowed_bytes();
        println!("records: {record_bytes} bytes; backup: {backup_bytes} bytes");
        assert!(record_bytes.max(backup_bytes) <= allowed, "{allowed}");
        // Plain queues would count at least this much.
        let plain_bytes = 4 * self.sessions * self.broadcasts;
        let allowed = if count > 100 {
            allowed.min(plain_bytes)
        } else {
            allowed
        };
        wait::until("the broadcasts count little memory", LONG, || {
            (counted(&self.trio).saturating_sub(counted_before) <= allowed).then_some(())
        });
    }

    async fn devices_get_all(&self) {
        for (node, number) in [(1, 0), (2, self.sessions - 1)] {
            drain(self.trio.mqtt(node), &device_id(number), 0..self.broadcasts).await;
        }
        assert!(self.trio.nodes.iter().all(|it| it.metric(DROPPED) == 0.0));
    }
}

#[tokio::test]
async fn broadcasts_write_no_session_record_after_the_first_and_all_arrive() {
    let mut fleet = Fleet::leave(default_trio(Weight::Cluster), 200).await;
    fleet.stores_once(300).await;
    fleet.devices_get_all().await;
}

#[tokio::test]
async fn small_nodes_refuse_no_broadcast_for_dead_sessions() {
    refuses_none(Weight::Cluster, 100, 1_200).await;
}

#[tokio::test]
async fn the_will_of_a_connection_that_is_taken_over_follows_its_broadcasts() {
    // A node has about twenty of these in flight.
    const BROADCASTS: usize = 200;
    let fleet = Fleet::leave(default_trio(Weight::Cluster), 200).await;
    let mut watcher = Client::subscribed(fleet.trio.mqtt(2), &session("watcher"), &[TOPIC]).await;
    for new_node in [0, 1] {
        let options = Options::v3(&format!("backend-{new_node}"));
        let with_will = options.clone().will(TOPIC, "gone", 0);
        let mut old = Client::connect(fleet.trio.mqtt(0), &with_will).await;
        for number in 0..BROADCASTS {
            let packet = publish(TOPIC, number.to_string().as_bytes(), AtLeastOnce);
            old.start_publish(packet).await.unwrap();
        }
        old.ping().await;
        let _new = Client::connect(fleet.trio.mqtt(new_node), &options).await;
        for number in 0..BROADCASTS {
            assert_eq!(watcher.text().await, number.to_string(), "node {new_node}");
        }
        assert_eq!(watcher.text().await, "gone");
    }
}

async fn refuses_none(weight: Weight, sessions: usize, broadcasts: usize) {
    let mut trio = default_trio(weight);
    if !trio.limit_memory(256 * large::MIB as u64) {
        return;
    }
    let mut fleet = Fleet::leave(trio, sessions).await;
    fleet.broadcast(broadcasts).await;
    fleet.devices_get_all().await;
    fleet.trio.assert_no_oom_kills();
}

mod slow {
    mod alone {
        use super::super::super::allocated_bytes;
        use super::super::*;
        use crate::harness::node::Node;
        use crate::storage::disk::segments::bytes_in;

        #[tokio::test]
        async fn a_thousand_broadcasts_to_5_000_sessions_take_5_mib() {
            let disk_bytes = |node: &Node| bytes_in(node, "wal") + bytes_in(node, "state");
            let mut fleet = Fleet::leave(default_trio(Weight::Whole), 5_000).await;
            // This restarts the last node, so both readings find its caches empty.
            fleet.records().await;
            let memory_before = allocated_bytes(&fleet.trio.nodes[2]);
            let disk_before = disk_bytes(&fleet.trio.nodes[2]);
            fleet.stores_once(1_000).await;
            let node = &fleet.trio.nodes[2];
            wait::until("the node is at rest", 2 * LONG, || {
                let memory = (allocated_bytes(node) - memory_before) as usize;
                let disk = disk_bytes(node).saturating_sub(disk_before);
                println!("memory: {memory} bytes; disk: {disk} bytes");
                (memory.max(disk) <= 5 * large::MIB).then_some(())
            });
            fleet.devices_get_all().await;
        }

        #[tokio::test]
        async fn later_broadcasts_to_100_000_sessions_write_no_session_record() {
            let mut fleet = Fleet::leave(default_trio(Weight::Whole), 100_000).await;
            fleet.stores_once(3).await;
            fleet.devices_get_all().await;
        }

        #[tokio::test]
        async fn nodes_of_256_mib_take_20_000_broadcasts_for_5_000_dead_sessions() {
            refuses_none(Weight::Whole, 5_000, 20_000).await;
        }
    }
}
