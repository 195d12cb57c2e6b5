//! A node with the REST API, and the backup routes.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::harness::config::Config;
use crate::harness::node::Node;
use crate::harness::script::{self, Running};
use crate::harness::{ports, program, wait};

pub(crate) const BACKUPS: &str = "/api/v1/management/backups";
pub(crate) const FILES: &str = "/api/v1/management/files/backups";
const JOB: Duration = Duration::from_secs(300);

/// Adds the REST API on a free port, and room for long queues.
pub(crate) fn with_api(config: &mut Config) {
    let listener = format!(
        "<http><port>{}</port><bind-address>127.0.0.1</bind-address></http>",
        ports::reserve()
    );
    config.more +=
        &format!("<rest-api><enabled>true</enabled><listeners>{listener}</listeners></rest-api>");
    config.mqtt += "<queued-messages><max-queue-size>1000000</max-queue-size></queued-messages>";
}

pub(crate) fn lone_node(shape: impl FnOnce(&mut Config)) -> Node {
    let mut config = Config::default();
    with_api(&mut config);
    shape(&mut config);
    Node::ready(config)
}

pub(crate) fn port_of(node: &Node) -> u16 {
    node.config
        .more
        .split_once("<http><port>")
        .unwrap()
        .1
        .split_once('<')
        .unwrap()
        .0
        .parse()
        .unwrap()
}

/// Starts `troupemq backup`.
pub(crate) fn command(node: &Node, arguments: &[&str]) -> Running {
    let url = format!("http://127.0.0.1:{}", port_of(node));
    script::start(
        Command::new(program())
            .arg("backup")
            .args(arguments)
            .args(["--url", &url]),
    )
}

/// Returns the status and the body.
pub(crate) fn request(node: &Node, method: &str, path: &str, body: &[u8]) -> (u16, Vec<u8>) {
    let port = port_of(node);
    let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(JOB)).unwrap();
    let token = node
        .api_token()
        .map(|token| format!("Authorization: Bearer {token}\r\n"))
        .unwrap_or_default();
    let headers = format!(
        "Host: 127.0.0.1:{port}\r\n{token}Connection: close\r\nContent-Type: application/octet-stream\r\nContent-Length: {}",
        body.len()
    );
    stream
        .write_all(
            &[
                format!("{method} {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes(),
                body,
            ]
            .concat(),
        )
        .unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap();
    let status = str::from_utf8(&response[9..12]).unwrap().parse().unwrap();
    (
        status,
        response.split_off(memchr::memmem::find(&response, b"\r\n\r\n").unwrap() + 4),
    )
}

#[track_caller]
pub(crate) fn json(node: &Node, method: &str, path: &str, body: &[u8], status: u16) -> Value {
    let (found, body) = request(node, method, path, body);
    assert_eq!(
        found,
        status,
        "{method} {path}: {}",
        String::from_utf8_lossy(&body)
    );
    serde_json::from_slice(&body).unwrap()
}

/// Waits for the end of a job, and returns the backup.
pub(crate) fn finished(node: &Node, id: &str) -> Value {
    wait::until("the job ends", JOB, || {
        let backup = json(node, "GET", &format!("{BACKUPS}/{id}"), b"", 200)["backup"].take();
        let is_running = backup["state"].as_str().unwrap().ends_with("IN_PROGRESS");
        assert_eq!(
            backup["progress"]["percent"].is_u64(),
            is_running,
            "{backup}"
        );
        (!is_running).then_some(backup)
    })
}

pub(crate) fn id_of(backup: &Value) -> &str {
    backup["id"].as_str().unwrap()
}

#[track_caller]
pub(crate) fn create(node: &Node) -> Value {
    let started = json(node, "POST", BACKUPS, b"", 200)["backup"].take();
    assert!(
        started["state"] == "IN_PROGRESS" && started["bytes"].is_null(),
        "{started}"
    );
    let backup = finished(node, id_of(&started));
    assert_eq!(backup["state"], "COMPLETED", "{backup}");
    backup
}

pub(crate) fn download(node: &Node, backup: &Value) -> Vec<u8> {
    let (status, file) = request(node, "GET", &format!("{FILES}/{}", id_of(backup)), b"");
    assert_eq!(
        (status, file.len() as u64),
        (200, backup["bytes"].as_u64().unwrap())
    );
    file
}

#[track_caller]
pub(crate) fn upload(node: &Node, file: &[u8]) -> Value {
    json(node, "POST", FILES, file, 200)["backup"].take()
}

pub(crate) fn start_restore(node: &Node, id: &str) {
    assert_eq!(
        json(node, "POST", &format!("{BACKUPS}/{id}"), b"", 200)["backup"]["state"],
        "RESTORE_IN_PROGRESS"
    );
}

pub(crate) fn try_restore(node: &Node, backup: &Value) -> Value {
    start_restore(node, id_of(backup));
    finished(node, id_of(backup))
}

#[track_caller]
pub(crate) fn restore(node: &Node, backup: &Value) -> Value {
    let restored = try_restore(node, backup);
    assert_eq!(restored["state"], "RESTORE_COMPLETED", "{restored}");
    restored
}
