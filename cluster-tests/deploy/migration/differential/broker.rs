//! Either broker, with the files that a row refers to.

use std::fs;
use std::sync::OnceLock;

use crate::deploy::migration::site::{Daemon, Site};
use crate::harness::ports::reserve;
use crate::harness::{SOON, wait};

pub(crate) const IMPORT: &str = "troupemq config import mosquitto.conf --force";

const ACL: &str = "topic #\ntopic deny jobs/secret\nuser ann\ntopic #\n";
/// Revokes `revoked.crt`, and puts the CA into the directory `cas`.
const REVOKE: &str = "printf '[ca]\\ndefault_ca=own\\n[own]\\ndatabase=index\\ncrlnumber=number\\ndefault_md=sha256\\n' > ca.cnf
    touch index; echo 01 > number
    openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key -revoke revoked.crt
    openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key -gencrl -crldays 30 -out ca.crl
    mkdir cas; cp ca.crt cas; openssl rehash cas";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Mosquitto,
    Node,
}

/// Writes `mosquitto.conf` and its files, and returns the listener's port. The rows of a table
/// share `keys`.
pub(crate) fn prepare(config: &str, keys: &OnceLock<Site>) -> (Site, u16) {
    let site = Site::new();
    let port = reserve();
    let listener = if config.contains("PORT") {
        ""
    } else {
        "listener PORT 127.0.0.1"
    };
    let anonymous = if config.contains("allow_anonymous") {
        ""
    } else {
        "allow_anonymous true"
    };
    site.put(
        "mosquitto.conf",
        format!("user root\n{listener}\n{config}\n{anonymous}\n")
            .replace("PORT", &port.to_string()),
    );
    site.put("acl", ACL);
    site.put(
        "narrow-acl",
        "topic jobs/1\ntopic jobs/end\nuser ann\ntopic #\n",
    );
    site.put("conf.d/queue.conf", "max_queued_messages 2\n");
    if config.contains("passwd") {
        site.shell("mosquitto_passwd -b -c passwd ann word");
    }
    if config.contains("certfile") {
        site.shell(&format!(
            "cp -R {} .",
            keys.get_or_init(make_keys).path(".").display()
        ));
    }
    (site, port)
}

fn make_keys() -> Site {
    let site = Site::new();
    site.make_server_keys();
    site.version_1("pump", "ca");
    site.version_1("revoked", "ca");
    site.shell(REVOKE);
    site.make_fleet();
    site
}

pub(crate) struct Broker {
    daemon: Daemon,
    kind: Kind,
    pub site: Site,
    pub port: u16,
}

impl Broker {
    pub(crate) fn start(kind: Kind, site: Site, port: u16) -> Self {
        Self {
            daemon: spawn(kind, &site),
            kind,
            site,
            port,
        }
    }

    /// Stops the broker with SIGTERM, on which Mosquitto saves its state, and starts it again.
    pub(crate) fn restart(&mut self) {
        let pid = self.daemon.pid();
        self.site.shell(&format!("kill {pid}"));
        wait::until("the broker has ended", SOON, || {
            let status =
                fs::read_to_string(format!("/proc/{pid}/status")).expect("a child process");
            (status.contains("(zombie)") && status.contains("Threads:\t1\n")).then_some(())
        });
        self.daemon = spawn(self.kind, &self.site);
    }
}

fn spawn(kind: Kind, site: &Site) -> Daemon {
    match kind {
        // Each closed connection raises the `max_connections` of Mosquitto 2.0.11 by one, so the
        // port is not probed.
        Kind::Mosquitto => {
            site.start_until_logged("mosquitto", "mosquitto -c mosquitto.conf", " running")
        }
        Kind::Node => site.start_node("troupemq-config/conf/config.xml"),
    }
}
