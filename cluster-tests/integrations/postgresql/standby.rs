//! A database that fails over to its standby, and a broker that starts from an older copy of its
//! data.

use std::net::TcpListener;
use std::process::Command;

use troupemq_mqtt::{QoS, ReasonCode};

use super::logins::authentication_at;
use super::server::{PASSWORD, Postgres, STORED};
use super::{section, sink};
use crate::access::http_auth::login;
use crate::harness::client::{Client, Options, publish};
use crate::harness::permit::{Weight, acquire};
use crate::harness::wait;
use crate::integrations::mongodb::connector::{self, logged, node_with};
use crate::integrations::mongodb::{numbers, publish_all};

#[tokio::test]
async fn sink_and_logins_pass_a_silent_host_and_rows_lost_in_a_failover_are_counted() {
    let _permit = acquire(Weight::Node);
    let Some(mut primary) = Postgres::ready() else {
        return;
    };
    let mut standby = primary.standby();
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let hosts = [
        silent.local_addr().unwrap().port(),
        standby.port,
        primary.port,
    ]
    .map(|port| format!("127.0.0.1:{port}"));
    let url = |role: &str| {
        format!(
            "postgresql://broker:{PASSWORD}@{}/postgres?target_session_attrs={role}",
            hosts.join(",")
        )
    };
    let query = "<password-query>SELECT encode(sha256('password'), 'hex') WHERE $1 = 'car' AND NOT pg_is_in_recovery()</password-query>\
                 <without-permissions>ALL</without-permissions>";
    let node = node_with(
        section(&url("primary"), &sink("t", "t", &[]))
            + &authentication_at(&url("read-write"), query),
    );
    let mut client = Client::connect(node.mqtt(), &login("car", "password")).await;
    client.publish("t", b"replicated", QoS::AtLeastOnce).await;
    standby.payloads("t", 1);

    standby.kill();
    for _ in 0..3 {
        client.publish("t", b"lost", QoS::AtLeastOnce).await;
    }
    let metric = |name: &str, more: &str| {
        node.metric(&format!(
            "troupemq_connector_{name}{{connector=\"postgresql-t\",kind=\"postgresql\"{more}}}"
        )) as u64
    };
    wait::until("the sink has committed", STORED, || {
        (metric("delivered_total", "") == 4).then_some(())
    });
    primary.kill();
    drop(silent);
    standby.start();
    standby.sql("SELECT pg_promote()");
    client.publish("t", b"later", QoS::AtLeastOnce).await;
    assert_eq!(standby.payloads("t", 2), ["replicated", "later"]);
    wait::until("the loss is logged", STORED, || {
        logged(&node, "has lost committed rows").pop()
    });
    assert_eq!(metric("left_out_total", ",reason=\"lost\""), 3);
}

#[tokio::test]
async fn a_message_that_can_expire_gets_its_row_after_a_start_from_older_data() {
    let _permit = acquire(Weight::Node);
    let Some(postgres) = Postgres::ready() else {
        return;
    };
    let mut node = node_with(section(&postgres.url(), &sink("t", "t", &[])));
    node.stop();
    let copy = node.data().with_file_name("copy");
    assert!(
        Command::new("cp")
            .arg("-a")
            .args([&node.data(), &copy])
            .status()
            .unwrap()
            .success()
    );
    node.start();
    publish_all(&node, "t", numbers(0..3)).await;
    postgres.payloads("t", 3);
    node.kill();
    std::fs::remove_dir_all(node.data()).unwrap();
    std::fs::rename(copy, node.data()).unwrap();

    node.start();
    let mut packet = publish("t", b"3", QoS::AtLeastOnce);
    packet.properties.message_expiry_interval = Some(3_600);
    let mut client = Client::connect(node.mqtt(), &Options::v5("sensor")).await;
    assert_eq!(
        client.try_publish(packet).await.unwrap(),
        ReasonCode::Success
    );
    connector::wait_for(&node, "delivered_total", 1);
    assert_eq!(postgres.payloads("t", 0), numbers(0..4));
}
