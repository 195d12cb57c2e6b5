//! TCP proxies between nodes that can be cut like a cable: connections stay open, but no data
//! passes. They can also record and damage data.

use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, tcp};
use tokio::sync::watch;

use super::config::Config;
use super::permit::Weight;
use super::trio::Trio;

/// [`WiredTrio::damage`] changes reads of at least this size, which only a large payload causes.
pub(crate) const FRAGILE_BYTES: usize = 12_000;

/// What all wires of a cluster do with the bytes that they forward.
#[derive(Default)]
struct Tap {
    damage: AtomicUsize,
    capture: Mutex<Option<Vec<u8>>>,
}

impl Tap {
    fn pass(&self, bytes: &mut [u8]) {
        if let Some(capture) = &mut *self.capture.lock().expect("no panic") {
            capture.extend_from_slice(bytes);
        }
        let take = |left: usize| left.checked_sub(1);
        if bytes.len() >= FRAGILE_BYTES
            && self
                .damage
                .try_update(Ordering::Relaxed, Ordering::Relaxed, take)
                .is_ok()
        {
            bytes[FRAGILE_BYTES / 2] ^= 1;
        }
    }
}

/// Forwards traffic from one node to another, unless it is cut.
pub(crate) struct Wire {
    port: u16,
    cut: watch::Sender<bool>,
}

impl Wire {
    async fn to(port: u16, tap: Arc<Tap>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .expect("a port");
        let own = listener.local_addr().expect("an address").port();
        let target = SocketAddr::V4(SocketAddrV4::new(Ipv4Addr::LOCALHOST, port));
        let cut = watch::Sender::new(false);
        let is_cut = cut.subscribe();
        tokio::spawn(async move {
            while let Ok((from, _)) = listener.accept().await {
                tokio::spawn(forward(from, target, is_cut.clone(), Arc::clone(&tap)));
            }
        });
        Self { port: own, cut }
    }
}

async fn forward(
    from: TcpStream,
    target: SocketAddr,
    is_cut: watch::Receiver<bool>,
    tap: Arc<Tap>,
) {
    whole(&is_cut).await;
    let Ok(to) = TcpStream::connect(target).await else {
        return;
    };
    let (from_read, from_write) = from.into_split();
    let (to_read, to_write) = to.into_split();
    tokio::select! {
        () = pump(from_read, to_write, is_cut.clone(), &tap) => {}
        () = pump(to_read, from_write, is_cut, &tap) => {}
    }
}

async fn whole(is_cut: &watch::Receiver<bool>) {
    _ = is_cut.clone().wait_for(|cut| !cut).await;
}

async fn pump(
    mut from: tcp::OwnedReadHalf,
    mut to: tcp::OwnedWriteHalf,
    is_cut: watch::Receiver<bool>,
    tap: &Tap,
) {
    let mut buffer = vec![0; 16 * 1024];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        whole(&is_cut).await;
        tap.pass(&mut buffer[..count]);
        if to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

/// Three nodes that reach each other only through wires.
pub(crate) struct WiredTrio {
    pub trio: Trio,
    /// `wires[a][b]` carries the connections that `a` opens to `b`.
    wires: Vec<Vec<Wire>>,
    tap: Arc<Tap>,
}

impl WiredTrio {
    /// Three nodes with wires between them, started and ready.
    pub(crate) async fn ready(weight: Weight, shape: impl Fn(&mut Config)) -> Self {
        let mut trio = Trio::new(weight, shape);
        let ports: Vec<u16> = trio
            .nodes
            .iter()
            .map(|node| node.config.cluster.as_ref().expect("a cluster").port)
            .collect();
        let mut wires = Vec::new();
        let tap = Arc::default();
        for node in &mut trio.nodes {
            let mut row = Vec::new();
            for port in &ports {
                row.push(Wire::to(*port, Arc::clone(&tap)).await);
            }
            let cluster = node.config.cluster.as_mut().expect("a cluster");
            cluster.all_ports = row.iter().map(|wire| wire.port).collect();
            // Advertise a closed port, so that peers cannot bypass the wires.
            cluster.external_port = Some(1);
            wires.push(row);
        }
        trio.start_all();
        Self { trio, wires, tap }
    }

    /// Flips a bit in the next `count` large payloads on any wire. Returns how many of the previous
    /// count were left.
    pub(crate) fn damage(&self, count: usize) -> usize {
        self.tap.damage.swap(count, Ordering::Relaxed)
    }

    /// Starts to record the bytes on all wires. Returns those since the previous call.
    pub(crate) fn capture(&self) -> Vec<u8> {
        let mut capture = self.tap.capture.lock().expect("no panic");
        capture.replace(Vec::new()).unwrap_or_default()
    }

    /// Cuts or restores the link between two nodes.
    pub(crate) fn set_cut(&self, a: usize, b: usize, cut: bool) {
        self.wires[a][b].cut.send_replace(cut);
        self.wires[b][a].cut.send_replace(cut);
    }

    /// Cuts or restores both links of a node.
    pub(crate) fn set_alone(&self, node: usize, cut: bool) {
        (0..3)
            .filter(|other| *other != node)
            .for_each(|other| self.set_cut(node, other, cut));
    }
}
