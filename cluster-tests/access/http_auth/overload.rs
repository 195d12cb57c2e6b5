//! More logins than the service can answer.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use troupemq_mqtt::ReasonCode::{ServerBusy, Success};

use super::server::Server;
use super::{code, config, login};
use crate::harness::node::Node;
use crate::harness::permit::{Weight, acquire};
use crate::harness::{SOON, wait};

/// A node that sends one request at a time.
async fn start(timeout_ms: u32) -> (Server, Node) {
    let server = Server::start(|_| (204, String::new())).await;
    let limits = format!(
        "<max-concurrent-requests>1</max-concurrent-requests><timeout-ms>{timeout_ms}</timeout-ms>"
    );
    let node = Node::ready(config(&format!(
        "<http><url>{}</url>{limits}</http>",
        server.url
    )));
    (server, node)
}

/// Sends a login and the end of the stream, and waits until the node closes the connection.
async fn give_up(address: SocketAddr, login: &[u8]) {
    let mut socket = TcpStream::connect(address).await.unwrap();
    socket.write_all(login).await.unwrap();
    socket.shutdown().await.unwrap();
    socket.read_to_end(&mut Vec::new()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn each_request_admits_a_client_and_the_other_clients_get_0x89() {
    let _permit = acquire(Weight::Node);
    let (server, node) = start(3000).await;
    server.delay(Duration::from_millis(400));
    let node = Arc::new(node);
    let mut logins = JoinSet::new();
    for number in 0..40 {
        let node = Arc::clone(&node);
        logins.spawn(async move { code(&node, login(&format!("user{number}"), "pw")).await });
    }
    let codes = logins.join_all().await;
    let sent = server.requests().len();
    assert_eq!(
        [Success, ServerBusy].map(|wanted| codes.iter().filter(|code| **code == wanted).count()),
        [sent, 40 - sent]
    );
    assert!(
        sent > 1
            && node.stderr().contains("got no turn")
            && !node.stderr().contains("the connector failed")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_service_is_not_asked_about_a_client_that_gave_up() {
    let _permit = acquire(Weight::Node);
    let (server, node) = start(14_000).await;
    server.hold(true);
    let others = async {
        wait::until_async("the first request is open", SOON, async || {
            (server.open() == 1).then_some(())
        })
        .await;
        give_up(
            node.mqtt(),
            b"\x10\x13\0\x04MQTT\x04\xC2\0\0\0\x01c\0\x01u\0\x01p",
        )
        .await;
        // This one is last, because its login leaves the queue before the connection closes.
        give_up(
            crate::integrations::sse::address(&node),
            b"GET /mqtt-sse?username=gone&password=pw HTTP/1.1\r\n\r\n",
        )
        .await;
        server.hold(false);
    };
    assert_eq!(
        tokio::join!(code(&node, login("first", "pw")), others).0,
        Success
    );
    assert_eq!(code(&node, login("last", "pw")).await, Success);
    assert_eq!(server.requests().len(), 2);
}
