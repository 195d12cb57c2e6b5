//! Configures NATS nodes with an MQTT listener, and finds the leader of their messages.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use troupemq_load::TargetPlan;

use super::{BrokerProgram, Kind, Login, NODES, NodePlan, Security};
use crate::common::measure::poll;
use crate::common::{Failure, nats, slow_flush};

/// Every MQTT message with QoS 1 is stored in this stream before its PUBACK.
const STREAM: &str = "$MQTT_msgs";
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
const LEADER_WITHIN: Duration = Duration::from_secs(30);

pub(crate) fn has_sync_interval(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().ok());
    (numbers.next().flatten(), numbers.next().flatten()) >= (Some(2), Some(10))
}

/// Writes a node's configuration, and returns the command that starts it. With the default
/// `ack_wait`, a delivery that a killed node took with it would be repeated only after 30 s.
pub(super) fn configure(program: &BrokerProgram, plan: &NodePlan<'_>) -> Result<Command, Failure> {
    let sync = if program.kind == Kind::NatsSync {
        ", sync_interval: always"
    } else {
        ""
    };
    let data = plan.home.join("data");
    let server = nats::config_with(
        plan.index,
        plan.native[plan.index],
        plan.cluster,
        &data,
        sync,
    );
    let (users, tls) = plan.security.map(security).unwrap_or_default();
    let file = plan.home.join("nats.conf");
    fs::write(
        &file,
        format!(
            "{server}{users}mqtt {{ {tls}listen: {}, stream_replicas: {NODES}, ack_wait: \"5s\" }}\n",
            plan.mqtt
        ),
    )?;
    let mut command = slow_flush::command(&program.path, plan.slow_flush);
    command.arg("-c").arg(file);
    Ok(command)
}

/// The section of the users, and the listener's setting for TLS. Both allow a handshake as much time
/// as the clients do.
fn security(
    Security {
        keystore, logins, ..
    }: &Security,
) -> (String, String) {
    let user = |Login { name, password }: &Login| {
        format!("{{ user: {name:?}, password: {password:?} }}\n")
    };
    let users: String = logins.iter().map(user).collect();
    (
        format!("authorization {{ timeout: 20, users: [\n{users}] }}\n"),
        format!("tls {{ cert_file: {keystore:?}, key_file: {keystore:?}, timeout: 20 }}, "),
    )
}

/// The index of the node that leads [`STREAM`]. `server` speaks the NATS protocol.
pub(super) fn leader(server: SocketAddr, client: &TargetPlan) -> Result<usize, Failure> {
    let mut leader = Ok(0);
    // There is no answer during an election. The error of the last attempt says more than this.
    _ = poll("", LEADER_WITHIN, Duration::from_millis(200), || {
        leader = ask_leader(server, client);
        leader.is_ok()
    });
    leader.map_err(|error| format!("cannot find the leader of {STREAM}: {error}").into())
}

fn ask_leader(server: SocketAddr, client: &TargetPlan) -> Result<usize, Failure> {
    let mut stream = TcpStream::connect(server)?;
    stream.set_read_timeout(Some(ANSWER_WITHIN))?;
    let connect = json!({"verbose": false, "user": client.username, "pass": client.password});
    let request = format!(
        "CONNECT {connect}\r\nSUB info 1\r\nPUB $JS.API.STREAM.INFO.{STREAM} info 0\r\n\r\n"
    );
    stream.write_all(request.as_bytes())?;
    for line in BufReader::new(stream).lines() {
        let line = line?;
        if let Ok(info) = serde_json::from_str::<Value>(&line) {
            let name = info["cluster"]["leader"].as_str();
            let index = name.and_then(|name| name.strip_prefix('n')?.parse().ok());
            return Ok(index.ok_or_else(|| format!("the answer is {line}"))?);
        }
    }
    Err("the server closed the connection".into())
}
