//! A fleet loses nothing when a node of `config/cluster` is killed, frozen, restarted or upgraded.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use super::{bench, figure};
use crate::cluster::upgrade::old_program;
use crate::harness::config::Files;
use crate::harness::local_cluster::{PORTS, with_ports};
use crate::harness::permit::Weight;
use crate::harness::script::{Running, start};
use crate::harness::trio::Trio;
use crate::harness::{ports, repository, wait};
use crate::mqtt::transports::pki::Pki;

const WITHIN: Duration = Duration::from_secs(120);
const DASHBOARDS: u32 = 6;
const PUBLISHED: &str = "com_hivemq_messages_incoming_publish_count";

#[derive(Debug, Clone, Copy)]
struct Fleet {
    devices: u32,
    rate: u32,
    /// Several backends form a shared subscription.
    backends: u32,
    options: &'static str,
    /// The TLS listeners, if the clients use them.
    tls: Option<[SocketAddr; 3]>,
}

/// While its backend is on a frozen node, it sends more readings than a limit of 1,000 would hold.
const SMALL: Fleet = Fleet {
    devices: 150,
    rate: 300,
    backends: 1,
    options: "--keep-alive 4 --pause 1",
    tls: None,
};

#[derive(Debug, Clone, Copy)]
enum Fault {
    Kill,
    Freeze,
    RollingRestart,
}

mod heavy {
    use super::*;

    #[test]
    fn a_fleet_with_one_backend_loses_nothing() {
        survives_each_fault(Weight::Cluster, SMALL);
    }

    #[test]
    fn a_fleet_with_a_group_loses_nothing() {
        survives_each_fault(
            Weight::Cluster,
            Fleet {
                backends: 2,
                ..SMALL
            },
        );
    }

    #[test]
    fn pods_with_32_threads_serve_a_fleet_over_tls() {
        let fleet = Fleet {
            rate: 30,
            backends: 2,
            options: "--keep-alive 60 --command-rate 10 --handshakes 16 --connect-timeout 60",
            ..SMALL
        };
        let result = run_in_pods(Weight::Cluster, fleet, &[]);
        assert_eq!(result["ok"], true, "{}", result["faults"]);
        assert!(figure(&result, "readings") > 0.0);
    }

    #[test]
    #[ignore = "needs the program of release 0.4.0 or later in TROUPEMQ_OLD_BIN"]
    fn a_cluster_with_a_grace_period_is_upgraded_under_a_fleet() {
        let mut trio = shipped_cluster(Weight::Cluster);
        for node in &mut trio.nodes {
            node.program = Some(old_program());
        }
        trio.start_all();
        SMALL.assert_complete(&SMALL.run(&mut trio, |trio| {
            trio.nodes.iter_mut().for_each(|node| node.program = None);
            SMALL.inflict(Fault::RollingRestart, trio);
        }));
    }
}

/// After `make build`, run these with `TROUPEMQ_BIN=$PWD/target/release/troupemq cargo test
/// --workspace --test cluster-tests -- --ignored --nocapture fleet_failover::slow`.
mod slow {
    mod alone {
        use super::super::*;

        const FULL: Fleet = Fleet {
            devices: 9000,
            rate: 2000,
            backends: 1,
            options: "",
            tls: None,
        };

        #[test]
        #[ignore = "needs an optimised program in TROUPEMQ_BIN"]
        fn pods_with_32_threads_serve_nine_thousand_devices_over_tls() {
            let fleet = Fleet {
                backends: 3,
                ..FULL
            };
            fleet.assert_complete(&run_in_pods(Weight::Whole, fleet, &[Fault::Kill]));
        }

        #[test]
        #[ignore = "needs an optimised program in TROUPEMQ_BIN"]
        fn nine_thousand_devices_with_one_backend_lose_nothing() {
            survives_each_fault(Weight::Whole, FULL);
        }

        #[test]
        #[ignore = "needs an optimised program in TROUPEMQ_BIN"]
        fn nine_thousand_devices_with_a_group_lose_nothing() {
            survives_each_fault(
                Weight::Whole,
                Fleet {
                    backends: 3,
                    ..FULL
                },
            );
        }
    }
}

/// Each fault has a run of its own, because a later one could repair a wrong state.
fn survives_each_fault(weight: Weight, fleet: Fleet) {
    let mut trio = shipped_cluster(weight);
    trio.start_all();
    let results = [Fault::Kill, Fault::Freeze, Fault::RollingRestart]
        .map(|fault| fleet.run(&mut trio, |trio| fleet.inflict(fault, trio)));
    results
        .iter()
        .for_each(|result| fleet.assert_complete(result));
}

/// Runs a small fleet on a running cluster that has no other connections. The faults begin after
/// `first`.
pub(crate) fn survives_a_kill_and_a_rolling_restart(trio: &mut Trio, first: impl FnOnce(&Trio)) {
    let fleet = Fleet { rate: 75, ..SMALL };
    fleet.assert_complete(&fleet.run(trio, |trio| {
        first(trio);
        fleet.inflict(Fault::Kill, trio);
        fleet.inflict(Fault::RollingRestart, trio);
    }));
}

/// Runs a fleet over TLS on nodes with 32 arbiters and the memory budget of a pod of 1 GiB. Checks
/// that their peak memory stays within that budget.
fn run_in_pods(weight: Weight, mut fleet: Fleet, faults: &[Fault]) -> Value {
    const BUDGET_MIB: usize = 768;
    let mut trio = shipped_cluster(weight);
    let pki = Pki::new();
    let addresses = [(); 3].map(|()| SocketAddr::from(([127, 0, 0, 1], ports::reserve())));
    for (node, address) in trio.nodes.iter_mut().zip(addresses) {
        let added = format!(
            "<tls-tcp-listener><port>{}</port><bind-address>127.0.0.1</bind-address>\
             <tls><keystore><path>{}/server.pem</path></keystore></tls></tls-tcp-listener></listeners>\
             <resources><threads>32</threads><memory-budget>{BUDGET_MIB}MiB</memory-budget></resources>",
            address.port(),
            pki.path().display(),
        );
        let files = node.config.files.as_mut().expect("the node's files");
        files.config = files.config.replacen("</listeners>", &added, 1);
    }
    trio.start_all();
    fleet.tls = Some(addresses);
    let result = fleet.run(&mut trio, |trio| {
        faults.iter().for_each(|fault| fleet.inflict(*fault, trio))
    });
    for node in &trio.nodes {
        let is_last_arbiter = |name: &String| name.contains("loop_lag") && name.contains("=\"31\"");
        assert!(node.metrics().keys().any(is_last_arbiter));
        let peak_mib = node.memory_bytes().0 >> 20;
        println!("{}: peak of {peak_mib} MiB", node.name);
        assert!(peak_mib < BUDGET_MIB);
    }
    result
}

/// The nodes of `config/cluster` on free ports, not started.
pub(crate) fn shipped_cluster(weight: Weight) -> Trio {
    let mut trio = Trio::new(weight, |_| {});
    let free: HashMap<u16, u16> = PORTS
        .as_flattened()
        .iter()
        .map(|port| (*port, ports::reserve()))
        .collect();
    for (index, node) in trio.nodes.iter_mut().enumerate() {
        let path = repository().join(format!("config/cluster/{}.xml", node.name));
        let text = std::fs::read_to_string(path).expect("a file");
        let config = &mut node.config;
        [
            config.mqtt_port,
            config.websocket_port,
            config.http_port,
            ..,
        ] = PORTS.map(|ports| free[&ports[index]]);
        config.files = Some(Files {
            config: with_ports(&text, &free),
            declared: None,
        });
    }
    trio
}

/// The sum of a metric over the nodes from `first` on.
fn total(trio: &Trio, first: usize, metric: &str) -> f64 {
    trio.nodes[first..]
        .iter()
        .map(|node| node.metric(metric))
        .sum()
}

impl Fleet {
    /// Runs the fleet until `meanwhile` returns. Prints its table and returns its JSON.
    fn run(self, trio: &mut Trio, meanwhile: impl FnOnce(&mut Trio)) -> Value {
        let before = total(trio, 0, PUBLISHED);
        let running = self.start(trio);
        self.wait_readings(trio, before + f64::from(self.devices));
        meanwhile(trio);
        self.wait_readings(trio, total(trio, 0, PUBLISHED));
        let finished = running.interrupt(WITHIN);
        println!("{}", finished.stderr);
        let result: Value = serde_json::from_str(&finished.stdout).expect("JSON");
        assert_eq!(finished.code, Some(i32::from(result["ok"] != true)));
        result
    }

    fn start(self, trio: &Trio) -> Running {
        let Self {
            devices,
            rate,
            backends,
            options,
            tls,
        } = self;
        let [first, second, third] = tls.unwrap_or_else(|| [0, 1, 2].map(|index| trio.mqtt(index)));
        let tls = tls.map_or("", |_| "--tls --insecure");
        let shared = if backends > 1 { "--shared" } else { "" };
        let arguments = format!(
            "fleet --devices {devices} --rate {rate} --backends {backends} {shared} \
             --dashboards {DASHBOARDS} --duration 20m {options} {tls} {first} {second}"
        );
        start(&mut bench(third, &arguments))
    }

    /// Waits for the readings of one second beyond `published` messages.
    fn wait_readings(self, trio: &Trio, published: f64) {
        wait::until("readings flow", WITHIN, || {
            (total(trio, 0, PUBLISHED) > published + f64::from(self.rate)).then_some(())
        });
    }

    /// The first node has the first backend. All nodes serve again at the end.
    fn inflict(self, fault: Fault, trio: &mut Trio) {
        println!("{fault:?}");
        let clients = f64::from(self.devices + self.backends + DASHBOARDS + 1);
        let wait_moved = |trio: &Trio| {
            wait::until("all clients are on the other nodes", WITHIN, || {
                (total(trio, 1, "com_hivemq_networking_connections_current") >= clients)
                    .then_some(())
            });
        };
        match fault {
            Fault::Kill => {
                trio.nodes[0].kill();
                wait_moved(trio);
                trio.nodes[0].launch();
            }
            Fault::Freeze => {
                trio.nodes[0].signal(Signal::STOP);
                wait_moved(trio);
                trio.nodes[0].signal(Signal::CONT);
            }
            Fault::RollingRestart => {
                for index in 0..3 {
                    assert!(trio.nodes[index].stop().success());
                    trio.nodes[index].launch();
                    trio.wait_ready();
                }
            }
        }
        trio.wait_ready();
    }

    #[track_caller]
    fn assert_complete(self, result: &Value) {
        assert_eq!(result["ok"], true, "{}", result["faults"]);
        for key in [
            "readings_missing",
            "commands_missing",
            "events_missing",
            "states_wrong",
        ] {
            assert_eq!(figure(result, key), 0.0, "{key}");
        }
        for key in ["readings", "commands", "all_back_s"] {
            assert!(figure(result, key) > 0.0, "{key}");
        }
        assert_eq!(
            figure(result, "states"),
            f64::from(self.devices * DASHBOARDS)
        );
        assert!(figure(result, "connections_lost") >= f64::from(self.devices / 3));
    }
}
