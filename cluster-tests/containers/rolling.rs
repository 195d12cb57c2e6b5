//! Tests a rolling restart under load, in StatefulSet order: highest index first, and each pod only
//! once the previous one is ready. It runs with the same image and with a new one.

use super::engine::IMAGE;
use super::load::{Load, Watcher, verify_events};
use super::pods::Pods;
use super::service::Service;
use crate::harness::permit::Weight;
use crate::harness::{SOON, repository, wait};

const PAIRS: usize = 100;
const RATE: usize = 200;
/// 2,500 pairs make 5,000 clients.
const MANY_PAIRS: usize = 2_500;
const MANY_RATE: usize = 1_000;
/// How often a client may have to reconnect.
const MOVES: usize = 2;

#[test]
fn a_rolling_restart_to_another_image_loses_nothing_and_moves_no_client_more_than_twice() {
    roll("a_rolling_restart_to_another_image_loses_nothing_and_moves_no_client_more_than_twice", PAIRS, RATE);
}

/// `TROUPEMQ_BIN` should name a release build.
#[test]
#[ignore = "a measurement, for a machine that does nothing else"]
fn a_rolling_restart_with_5000_clients() {
    roll("a_rolling_restart_with_5000_clients", MANY_PAIRS, MANY_RATE);
}

fn roll(test: &str, pairs: usize, rate: usize) {
    let Some(mut pods) = Pods::new(test, "roll", Weight::Whole) else { return };
    // The watcher's queue must hold every connect and disconnect of every client, since the watcher
    // moves too.
    let queue = 2 * (MOVES + 1) * 2 * pairs;
    pods.image = image(&pods, "first", queue);
    let next = image(&pods, "next", queue);
    pods.start_all(0..3, 3);
    println!("a new cluster: ready {:?} after the last was started", pods.wait_ready(0..3));
    let service = Service::start(&pods.places);
    let watcher = Watcher::start(service.address, "rolled-");
    let load = Load::start(service.address, "rolled-", pairs, rate, &watcher);
    let cluster = pods.cluster_id(0);
    let mut stops = Vec::new();
    for index in (0..3).rev() {
        let before = pods.address(index);
        assert_eq!(pods.terminate(index), 0, "{} ends by itself within its grace period", pods.pod(index));
        pods.start_image(index, 3, &next);
        assert_ne!(pods.address(index), before, "it comes back at another address");
        stops.push(pods.wait_ready([index]));
        assert_eq!(pods.cluster_id(index), cluster, "it is in its cluster, as a member that was never gone");
        // The pod must pass its probe before the next one stops.
        wait::until("the service sends clients to it", SOON, || service.sends_to(pods.address(index)).then_some(()));
        (0..3).for_each(|member| pods.wait_members(member, 3));
    }
    let verdict = load.verify();
    let most = verify_events(&watcher.end(), 2 * pairs, MOVES);
    println!(
        "rolled with {} clients: ready again after {stops:?}, moved at most {most} times; {} connections lost, {}",
        2 * pairs,
        verdict["figures"]["connections_lost"],
        verdict["times_ms"]
    );
}

/// Builds a separate image of the program under test, with the given queue size.
fn image(pods: &Pods, version: &str, queue: usize) -> String {
    let tag = format!("troupemq:{version}");
    let folder = tempfile::tempdir().expect("a directory");
    let config = std::fs::read_to_string(repository().join("config/container/config.xml")).expect("the image's configuration");
    let mqtt = format!("<mqtt><queued-messages><max-queue-size>{queue}</max-queue-size></queued-messages></mqtt></hivemq>");
    let config = config.replace("</hivemq>", &mqtt);
    assert!(config.contains(&mqtt), "{config}");
    std::fs::write(folder.path().join("config.xml"), config).expect("a file");
    let text = format!("FROM {IMAGE}\nLABEL org.opencontainers.image.version={version}\nCOPY config.xml /opt/hivemq/conf/\n");
    std::fs::write(folder.path().join("Dockerfile"), text).expect("a file");
    pods.engine.build_plain(&folder.path().to_string_lossy(), &tag);
    let id = |tag: &str| pods.engine.docker(&["image", "inspect", "--format", "{{.Id}}", tag]);
    assert_ne!(id(&tag), id(&pods.image));
    tag
}
