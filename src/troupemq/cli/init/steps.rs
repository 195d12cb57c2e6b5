//! The instructions that each form prints. Every indented line is a shell command that works as it
//! is.

use std::path::Path;

use super::files::{CA_CERTIFICATE, CA_KEY, CONFIG, PASSWORD};
use super::{PASSWORD_LEN, random_text};

const LOCAL_CONSOLE: &str = "For a link that opens the web console, run `troupemq console`.";
const RENEWAL: &str = "Within two years, renew the certificates with `troupemq init renew`.";

pub(super) fn local(folder: &Path) -> String {
    let config = quoted(&folder.join(CONFIG));
    let device = first_device("-h 127.0.0.1 -p 1883");
    format!(
        "\
Start the node:
  troupemq start --config {config}

In another terminal, add a device and publish with its login:
{device}

{LOCAL_CONSOLE}"
    )
}

pub(super) fn secure(folder: &Path, hosts: &[String]) -> String {
    let [config, password, ca, ca_key] =
        [CONFIG, PASSWORD, CA_CERTIFICATE, CA_KEY].map(|name| quoted(&folder.join(name)));
    let device = first_device(&format!("-h localhost -p 8883 --cafile {ca}"));
    let host = in_url(hosts.first().map_or("localhost", String::as_str));
    format!(
        "\
Start the node:
  troupemq start --config {config}

In another terminal, log in as the operator:
  export TROUPEMQ_URL=https://localhost:8443 TROUPEMQ_CA_FILE={ca}
  export TROUPEMQ_USER=admin TROUPEMQ_PASSWORD=\"$(cat {password})\"

Then add a device and publish with its login:
{device}

Devices connect to {host}:8883, and need a copy of {ca}.
The web console is at https://{host}:8443/console/. Log in as admin.
The node reads neither {password} nor {ca_key}, so move them to a safe place afterwards.
{RENEWAL}"
    )
}

/// `host` is a name in the certificate for clients. It is `None` if the certificate is that of a
/// single node, which then becomes node1.
pub(super) fn cluster(folder: &Path, nodes: &[String], host: Option<&str>) -> String {
    let [password, ca] = [PASSWORD, CA_CERTIFICATE].map(|name| quoted(&folder.join(name)));
    let (bootstrap, advice) = match host {
        Some(_) => (
            "",
            "To keep the data of a single node, give node1 its data directory, and start all nodes with TROUPEMQ_BOOTSTRAP=manual.",
        ),
        None => (
            "TROUPEMQ_BOOTSTRAP=manual ",
            "On node1, --data must be the data directory of the single node. The others copy its data.\nTo begin without data, leave TROUPEMQ_BOOTSTRAP out of the first start.",
        ),
    };
    let starts: Vec<String> = (1..).zip(nodes).map(|(number, node): (usize, _)| {
        let own = folder.join(format!("node{number}"));
        let [own, config] = [quoted(&own), quoted(&own.join(CONFIG))];
        format!("Copy {own} to {node}, and start the node there:\n  {bootstrap}troupemq start --config {config} --data data\n")
    }).collect();
    let starts = starts.concat();
    let device = first_device(&format!(
        "-h {} -p 8883 --cafile {ca}",
        host.unwrap_or("localhost")
    ));
    let place = if host.is_some() {
        ""
    } else {
        " on one of the nodes"
    };
    let host = in_url(host.unwrap_or("localhost"));
    format!(
        "\
Open port 7000 between the nodes. They wait for each other.
{starts}
{advice}

Log in as the operator{place}:
  export TROUPEMQ_URL=https://{host}:8443 TROUPEMQ_CA_FILE={ca}
  export TROUPEMQ_USER=admin TROUPEMQ_PASSWORD=\"$(cat {password})\"

Then add a device and publish with its login:
{device}

Devices connect to port 8883 of any node, and need a copy of {ca}.
Each node has the web console, as at https://{host}:8443/console/. Log in as admin.
A node needs only its own folder. Keep the other files in a safe place.
{RENEWAL}"
    )
}

fn in_url(host: &str) -> String {
    if host.contains(':') {
        format!("[{host}]")
    } else {
        host.to_owned()
    }
}

/// The password is random, because a fixed example would become a known login on real brokers.
fn first_device(connection: &str) -> String {
    let password = random_text(PASSWORD_LEN);
    let role = "troupemq role set device --topic 'devices/${{username}}/#'";
    format!(
        "  {role}
  echo {password} | troupemq user add device-1 --role device
  mosquitto_pub {connection} -u device-1 -P {password} -q 1 -r -t devices/device-1/state -m on
  troupemq retained list"
    )
}

/// Formats a path as one word of a shell command.
pub(in crate::cli) fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    let is_plain = text
        .chars()
        .all(|it| it.is_ascii_alphanumeric() || "/._-".contains(it));
    if is_plain {
        text.into_owned()
    } else {
        format!("'{}'", text.replace('\'', r"'\''"))
    }
}
