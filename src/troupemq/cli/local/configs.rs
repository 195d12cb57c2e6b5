//! The configuration files of the three nodes, and the addresses in them.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::path::{Path, PathBuf};

use rand::seq::SliceRandom;

use super::{Error, NAMES};
use crate::broker::reachable;
use crate::cli::sections;
use crate::config::process_env;
use crate::config::settings::{HttpListenerKind, ListenerKind};

const BUILT_IN: [&str; 3] = [
    include_str!("../../../../config/cluster/node1.xml"),
    include_str!("../../../../config/cluster/node2.xml"),
    include_str!("../../../../config/cluster/node3.xml"),
];
/// node1's ports for MQTT, WebSocket, HTTP, the console and the cluster. The others have the next.
const FIRST_PORTS: [u16; 5] = [1883, 8000, 8080, 8888, 7001];
/// Below the kernel's ephemeral range, so that no client takes the port of a killed node.
const FREE_PORTS: Range<u16> = 2000..7000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Source<'a> {
    UsualPorts,
    FreePorts,
    Folder(&'a Path),
}

pub(super) struct NodeConfig {
    pub(super) file: PathBuf,
    /// The first MQTT listener without TLS or WebSocket.
    pub(super) mqtt: Option<SocketAddr>,
    pub(super) console: Option<SocketAddr>,
    /// The listeners without TLS, for the user.
    pub(super) addresses: Vec<String>,
}

/// Checks the files. The built-in ones are first written to a folder in `data`.
pub(super) fn prepare(source: Source<'_>, data: &Path) -> Result<Vec<NodeConfig>, Error> {
    let folder = if let Source::Folder(folder) = source {
        folder.to_owned()
    } else {
        let folder = data.join("generated");
        fs::create_dir_all(&folder).map_err(Error::of_path(&folder))?;
        for (name, text) in NAMES.iter().zip(built_in(source == Source::FreePorts)?) {
            let file = folder.join(format!("{name}.xml"));
            fs::write(&file, text).map_err(Error::of_path(&file))?;
        }
        folder
    };
    NAMES
        .iter()
        .map(|name| read(folder.join(format!("{name}.xml"))))
        .collect()
}

fn built_in(wants_free_ports: bool) -> Result<[String; 3], Error> {
    let is_free = |port: &u16| TcpListener::bind((Ipv4Addr::LOCALHOST, *port)).is_ok();
    let mut candidates = Vec::from_iter(FREE_PORTS);
    candidates.shuffle(&mut rand::rng());
    let mut free = candidates.into_iter().filter(is_free);
    let mut texts = BUILT_IN.map(str::to_owned);
    for usual in FIRST_PORTS.into_iter().flat_map(|first| first..first + 3) {
        if wants_free_ports {
            let port = free
                .next()
                .ok_or_else(|| Error::Failed("no port is free".to_owned()))?;
            texts =
                texts.map(|text| text.replace(&format!("port>{usual}<"), &format!("port>{port}<")));
        } else if !is_free(&usual) {
            return Err(Error::Failed(format!(
                "port {usual} is in use; stop the program that has it, or add --free-ports"
            )));
        }
    }
    Ok(texts)
}

fn read(file: PathBuf) -> Result<NodeConfig, Error> {
    let config = sections::schema()
        .load(&file, process_env)
        .map_err(Error::Config)?;
    let settings = &config.loaded.settings;
    let mut node = NodeConfig {
        file,
        mqtt: None,
        console: None,
        addresses: Vec::new(),
    };
    for listener in settings.listeners.iter().filter(|it| it.tls.is_none()) {
        let address = reachable(SocketAddr::new(listener.bind_address, listener.port));
        node.addresses.push(match &listener.kind {
            ListenerKind::Tcp => {
                node.mqtt.get_or_insert(address);
                format!("MQTT {address}")
            }
            ListenerKind::WebSocket { path, .. } => format!("WebSocket ws://{address}{path}"),
        });
    }
    for listener in &settings.http {
        let address = reachable(SocketAddr::new(listener.bind_address, listener.port));
        match listener.kind {
            HttpListenerKind::Http => node.addresses.push(format!("HTTP http://{address}/")),
            HttpListenerKind::RestApi => _ = node.console.get_or_insert(address),
            _ => {}
        }
    }
    Ok(node)
}
