//! A node that refuses all clients for long fails a plain TCP check, and passes it again later.

use std::net::{SocketAddr, TcpListener};

use crate::harness::client::{Client, Options};
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{SOON, http, ports, wait};

#[tokio::test]
async fn a_node_that_is_drained_or_has_no_majority_closes_its_client_ports_until_it_serves() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    let [websocket, sse, grpc] = [(); 3].map(|()| ports::reserve());
    let config = &mut trio.nodes[0].config;
    config.websocket_port = websocket;
    config.more +=
        &format!("<sse><port>{sse}</port></sse><kubemq><grpc><port>{grpc}</port></grpc></kubemq>");
    trio.start_all();
    let mqtt = trio.mqtt(0);
    let all = [mqtt.port(), websocket, grpc, sse].map(|port| SocketAddr::new(mqtt.ip(), port));
    let expect_closed = |trio: &Trio, closed: &[SocketAddr]| {
        closed.iter().copied().for_each(ports::wait_closed);
        assert!(TcpListener::bind(mqtt).is_err(), "the port stays reserved");
        let liveness = http::get(trio.nodes[0].http(), "/api/v1/health/liveness");
        assert_eq!(liveness.map(|(status, _)| status), Some(200));
    };
    let expect_open = async |trio: &Trio| {
        wait::until("the node is ready", SOON, || {
            trio.nodes[0].is_up().then_some(())
        });
        Client::connect(mqtt, &Options::v5("new")).await;
        wait::until("all ports are open", SOON, || {
            (!all.into_iter().any(ports::is_closed)).then_some(())
        });
    };

    expect_open(&trio).await;
    assert_eq!(trio.nodes[0].admin(&["drain"]).code, Some(0));
    expect_closed(&trio, &all);
    assert_eq!(trio.nodes[0].admin(&["undrain"]).code, Some(0));
    expect_open(&trio).await;

    trio.nodes[1].kill();
    trio.nodes[2].kill();
    expect_closed(&trio, &all[..3]);
    assert!(
        !ports::is_closed(all[3]),
        "SSE still tells browsers to retry"
    );
    trio.nodes[1].launch();
    trio.nodes[1].wait_ready();
    expect_open(&trio).await;
}

#[tokio::test]
async fn a_node_that_waits_long_for_its_peers_closes_its_port_until_they_start() {
    let mut trio = Trio::new(Weight::Cluster, |_| {});
    trio.nodes[0].launch();
    wait::until("the port is open", SOON, || {
        (!ports::is_closed(trio.mqtt(0))).then_some(())
    });
    ports::wait_closed(trio.mqtt(0));
    trio.nodes[1].launch();
    trio.nodes[2].launch();
    trio.nodes[0].wait_ready();
    Client::connect(trio.mqtt(0), &Options::v5("new")).await;
}
