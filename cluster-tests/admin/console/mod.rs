//! Tests of the web console, the records behind it, and the commands that use the REST API.

mod attention;
pub(crate) mod browser;
mod cluster_events;
mod commands;
mod live;
mod mistakes;
mod queue_forecast;
mod quick_start;
mod records;
mod statements;
mod warnings;

use std::net::SocketAddr;
use std::sync::Mutex;

use serde_json::Value;

use crate::harness::config::Config;
use crate::harness::permit::Weight;
use crate::harness::trio::Trio;
use crate::harness::{http, ports};
use crate::integrations::webhook::receiver::Receiver;

const OPERATOR_TOKEN: &str = "an-operator-token-for-tests";
const VIEWER_TOKEN: &str = "a-viewer-token-for-tests";
/// Lets [`get`] read from a node whose MQTT clients must log in.
const ANONYMOUS_VIEWERS: &str = "<auth><anonymous-role>viewer</anonymous-role></auth>";

/// The operator `ann`, the viewer `vic`, and a token for each role.
fn accounts() -> String {
    format!(
        "<auth><users><user><name>ann</name><password>ann's password</password><role>operator</role></user>\
         <user><name>vic</name><password>vic's password</password><role>viewer</role></user></users>\
         <tokens><token><name>ci</name><secret>{OPERATOR_TOKEN}</secret><role>operator</role></token>\
         <token><name>wall</name><secret>{VIEWER_TOKEN}</secret><role>viewer</role></token></tokens></auth>"
    )
}

/// Adds a listener of the REST API to a configuration.
fn add_api(config: &mut Config, auth: &str) -> SocketAddr {
    let port = ports::reserve();
    config.more += &format!(
        "<rest-api><enabled>true</enabled><listeners><http><port>{port}</port><bind-address>127.0.0.1</bind-address></http>\
         </listeners>{auth}</rest-api>"
    );
    SocketAddr::from(([127, 0, 0, 1], port))
}

/// The connector `webhook-erp` for `orders/#`, whose receiver should refuse all requests.
fn failing_webhook(receiver: &Receiver) -> String {
    format!(
        "<webhooks><webhook><name>erp</name><url>{}</url><topic>orders/#</topic></webhook></webhooks>",
        receiver.url()
    )
}

/// A ready cluster, and the API addresses of its first `listeners` nodes. The others have no API.
fn trio_with_api(
    listeners: usize,
    auth: &str,
    shape: impl Fn(&mut Config),
) -> (Trio, Vec<SocketAddr>) {
    let addresses = Mutex::new(Vec::new());
    let trio = Trio::ready_with(Weight::Cluster, |config| {
        shape(config);
        let mut addresses = addresses.lock().unwrap();
        if addresses.len() < listeners {
            addresses.push(add_api(config, auth));
        }
    });
    (trio, addresses.into_inner().unwrap())
}

/// The JSON of a successful GET below `/api/v1/`.
#[track_caller]
fn get(api: SocketAddr, path: &str) -> Value {
    let (status, body) = http::get(api, &format!("/api/v1/{path}")).expect("the API answers");
    assert_eq!(status, 200, "{path}: {body}");
    serde_json::from_str(&body).expect("JSON")
}
