//! A relay for PostgreSQL's protocol, without TLS. It stops a chosen COMMIT, and the test decides
//! what becomes of it.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::sync::{Arc, Mutex};
use std::thread;

use super::server::{Postgres, STORED, url_of};

/// A simple query: its type, its length and its text.
const COMMIT: &[u8] = b"Q\0\0\0\x0bCOMMIT\0";

type Marker = Mutex<Option<&'static str>>;

pub(crate) struct Relay {
    pub url: String,
    marker: Arc<Marker>,
    held: Receiver<Held>,
}

/// A connection whose COMMIT the server has not got. Nothing else passes in either direction.
/// Dropping it closes both sides.
pub(crate) struct Held {
    client: TcpStream,
    server: TcpStream,
}

impl Relay {
    pub(crate) fn to(postgres: &Postgres) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = postgres.port;
        let url = url_of(listener.local_addr().unwrap().port()) + "?sslmode=disable";
        let marker = Arc::new(Marker::default());
        let (sender, held) = mpsc::channel();
        let watched = Arc::clone(&marker);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(("127.0.0.1", port)) else {
                    continue;
                };
                let marker = Arc::clone(&watched);
                let sender = sender.clone();
                thread::spawn(move || carry(Held { client, server }, &marker, &sender));
            }
        });
        Self { url, marker, held }
    }

    /// Stops the COMMIT of the next transaction that sends this text.
    pub(crate) fn stop_commit_of(&self, payload: &'static str) {
        *self.marker.lock().unwrap() = Some(payload);
    }

    #[track_caller]
    pub(crate) fn stopped(&self) -> Held {
        self.held.recv_timeout(STORED).expect("the sink commits")
    }
}

impl Held {
    /// The answer is lost.
    pub(crate) fn commit(&self) {
        (&self.server).write_all(COMMIT).unwrap();
    }

    /// The server does not notice it.
    pub(crate) fn close_client(&self) {
        _ = self.client.shutdown(Shutdown::Both);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.close_client();
        _ = self.server.shutdown(Shutdown::Both);
    }
}

fn carry(mut pair: Held, marker: &Marker, held: &Sender<Held>) -> io::Result<()> {
    pair.client.set_nodelay(true)?;
    pair.server.set_nodelay(true)?;
    let is_stopped = Arc::new(AtomicBool::new(false));
    let from = pair.server.try_clone()?;
    let to = pair.client.try_clone()?;
    let is_muted = Arc::clone(&is_stopped);
    thread::spawn(move || carry_answers(from, to, &is_muted));
    // Only the startup message has no type byte.
    pair.server.write_all(&read_message(&mut pair.client, 0)?)?;
    let mut is_chosen = false;
    loop {
        let message = read_message(&mut pair.client, 1)?;
        if is_chosen && message == COMMIT {
            is_stopped.store(true, Ordering::SeqCst);
            _ = held.send(pair);
            return Ok(());
        }
        is_chosen |= marker
            .lock()
            .unwrap()
            .take_if(|text| memchr::memmem::find(&message, text.as_bytes()).is_some())
            .is_some();
        pair.server.write_all(&message)?;
    }
}

fn carry_answers(
    mut server: TcpStream,
    mut client: TcpStream,
    is_muted: &AtomicBool,
) -> io::Result<()> {
    let mut buffer = [0; 8192];
    loop {
        let count = server.read(&mut buffer).unwrap_or(0);
        match (is_muted.load(Ordering::SeqCst), count) {
            (true, _) => return Ok(()),
            (false, 0) => return client.shutdown(Shutdown::Both),
            (false, _) => client.write_all(&buffer[..count])?,
        }
    }
}

fn read_message(from: &mut TcpStream, type_bytes: usize) -> io::Result<Vec<u8>> {
    let mut message = vec![0; type_bytes + 4];
    from.read_exact(&mut message)?;
    let length = u32::from_be_bytes(message[type_bytes..].try_into().unwrap());
    message.resize(type_bytes + length as usize, 0);
    from.read_exact(&mut message[type_bytes + 4..])?;
    Ok(message)
}
