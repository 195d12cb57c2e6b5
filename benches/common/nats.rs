//! The configuration of a NATS server with JetStream.

use std::net::SocketAddr;
use std::path::Path;

/// `routes` has the cluster address of every server, including this one at `index`.
pub(crate) fn config(
    index: usize,
    client: SocketAddr,
    routes: &[SocketAddr],
    data: &Path,
) -> String {
    config_with(index, client, routes, data, "")
}

/// Like [`config`]. `jetstream` has further settings of that section, each after a comma.
pub(crate) fn config_with(
    index: usize,
    client: SocketAddr,
    routes: &[SocketAddr],
    data: &Path,
    jetstream: &str,
) -> String {
    let mut config = format!(
        "server_name: n{index}\nlisten: {client}\njetstream {{ store_dir: {data:?}{jetstream} }}\n"
    );
    if routes.len() > 1 {
        let urls: Vec<String> = routes
            .iter()
            .map(|route| format!("nats://{route}"))
            .collect();
        config += &format!(
            "cluster {{ name: bench, listen: {}, routes: {urls:?} }}\n",
            routes[index]
        );
    }
    config
}
