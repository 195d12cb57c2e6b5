//! Server-sent events: `/mqtt-sse`, `/mqtt` and `/mqtt/stats`.

mod access;
mod browser;
mod cluster;
mod cluster_device_list;
mod events;
mod limits;
mod reader;

use std::net::SocketAddr;

use crate::harness::client::{Client, Options};
use crate::harness::config::Config;
use crate::harness::node::Node;

pub(crate) use reader::Reader;

const ENVELOPE: &str = "<payload-envelope>true</payload-envelope>";

/// An `<sse>` section on a free port.
pub(crate) fn section(inside: &str) -> String {
    format!("<sse><port>0</port>{inside}</sse>")
}

fn start(inside: &str) -> (Node, Reader) {
    let node = Node::ready(Config {
        more: section(inside),
        ..Config::default()
    });
    let reader = Reader::of(&node);
    (node, reader)
}

/// The address in the start banner.
pub(crate) fn address(node: &Node) -> SocketAddr {
    let line = crate::harness::wait::until(
        "the banner names the SSE port",
        crate::harness::SOON,
        || {
            node.stdout().lines().find_map(|line| {
                Some(
                    line.strip_suffix("/mqtt-sse")?
                        .split_once("://")?
                        .1
                        .to_owned(),
                )
            })
        },
    );
    line.parse().unwrap()
}

async fn publisher(node: &Node) -> Client {
    Client::connect(node.mqtt(), &Options::v5("publisher")).await
}
