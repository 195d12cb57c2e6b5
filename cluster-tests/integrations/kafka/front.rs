//! A proxy in front of a mock cluster with one broker. It adds what the mock lacks: TLS, SASL and a
//! size limit. It also records the requests, and can switch to another cluster.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard};

use aws_lc_rs::{digest, hmac, pbkdf2};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::servers::Mock;

pub(crate) const USER: &str = "bridge";
pub(crate) const PASSWORD: &str = "open-sesame-7";

/// In fetched records, the first byte of this text is replaced with one that is not UTF-8.
pub(crate) const GARBLED: &str = "garbled-on-the-way";

pub(crate) const PRODUCE: i16 = 0;
const FETCH: i16 = 1;
pub(crate) const METADATA: i16 = 3;
const FIND_COORDINATOR: i16 = 10;
const SASL_HANDSHAKE: i16 = 17;
pub(crate) const API_VERSIONS: i16 = 18;
pub(crate) const INIT_PRODUCER_ID: i16 = 22;
const SASL_AUTHENTICATE: i16 = 36;

pub(crate) struct Front {
    pub servers: String,
    state: Arc<Mutex<State>>,
}

pub(crate) struct State {
    pub upstream: Mock,
    pub tls: Option<Arc<ServerConfig>>,
    pub requires_login: bool,
    /// The port in metadata responses.
    pub advertised_port: u16,
    /// A Produce request above this size gets this error.
    pub limit: Option<(usize, RDKafkaRespErr)>,
    /// A request waits for as long as it is above this size.
    pub held_above: usize,
    /// The API key and the body of each request.
    pub requests: Vec<(i16, Vec<u8>)>,
    /// The mechanisms of the successful logins.
    pub logins: Vec<String>,
    sockets: Vec<TcpStream>,
}

impl Front {
    pub(crate) fn new(upstream: &Mock) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let state = Arc::new(Mutex::new(State {
            upstream: upstream.clone(),
            tls: None,
            requires_login: false,
            advertised_port: address.port(),
            limit: None,
            held_above: usize::MAX,
            requests: Vec::new(),
            logins: Vec::new(),
            sockets: Vec::new(),
        }));
        let shared = Arc::downgrade(&state);
        std::thread::spawn(move || {
            for (socket, state) in listener
                .incoming()
                .flatten()
                .map_while(|socket| Some((socket, shared.upgrade()?)))
            {
                std::thread::spawn(move || {
                    _ = accept(&socket, &state);
                    _ = socket.shutdown(Shutdown::Both);
                });
            }
        });
        Self {
            servers: address.to_string(),
            state,
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Closes all connections, and returns their number.
    pub(crate) fn disconnect(&self) -> usize {
        self.state()
            .sockets
            .drain(..)
            .filter(|socket| socket.shutdown(Shutdown::Both).is_ok())
            .count()
    }

    pub(crate) fn count(&self, key: i16) -> usize {
        self.state()
            .requests
            .iter()
            .filter(|(known, _)| *known == key)
            .count()
    }
}

fn accept(socket: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    socket.set_nodelay(true)?;
    state.lock().unwrap().sockets.push(socket.try_clone()?);
    let tls = state.lock().unwrap().tls.clone();
    match tls {
        Some(config) => serve(
            StreamOwned::new(ServerConnection::new(config).unwrap(), socket),
            state,
        ),
        None => serve(socket, state),
    }
}

/// Serves one request at a time, as Kafka does.
fn serve(mut client: impl Read + Write, state: &Mutex<State>) -> io::Result<()> {
    let mock = state.lock().unwrap().upstream.clone();
    let address: SocketAddr = mock.servers.parse().unwrap();
    let mut upstream = TcpStream::connect(address)?;
    upstream.set_nodelay(true)?;
    let mut login = Login::default();
    let mut is_admitted = !state.lock().unwrap().requires_login;
    loop {
        let request = read_frame(&mut client)?;
        let number = |at: usize| i16::from_be_bytes([request[at], request[at + 1]]);
        let key = number(0);
        let version = number(2);
        let body = &request[10 + number(8).max(0) as usize..];
        state.lock().unwrap().requests.push((key, body.to_vec()));
        while request.len() > state.lock().unwrap().held_above {
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
        let mut response = request[4..8].to_vec();
        match key {
            // UNSUPPORTED_VERSION makes the client ask again with version 0, which is easier to
            // extend.
            API_VERSIONS if version > 0 => response.extend([0, 35, 0, 0, 0, 0]),
            SASL_HANDSHAKE => {
                login.mechanism = String::from_utf8_lossy(&body[2..]).into_owned();
                response.extend([0, 0, 0, 0, 0, 0]);
            }
            SASL_AUTHENTICATE => match login.step(std::str::from_utf8(&body[4..]).unwrap()) {
                Some((answer, is_complete)) => {
                    response.extend(
                        [
                            &[0, 0, 255, 255][..],
                            &(answer.len() as u32).to_be_bytes(),
                            answer.as_bytes(),
                        ]
                        .concat(),
                    );
                    is_admitted = is_complete;
                    state
                        .lock()
                        .unwrap()
                        .logins
                        .extend(is_complete.then(|| login.mechanism.clone()));
                }
                None => {
                    let text = b"Authentication failed: Invalid username or password";
                    response.extend([&[0, 58, 0, text.len() as u8][..], text, &[0; 4]].concat());
                }
            },
            _ if key != API_VERSIONS && !is_admitted => return Ok(()),
            _ => {
                let limit = state
                    .lock()
                    .unwrap()
                    .limit
                    .filter(|(bytes, _)| key == PRODUCE && request.len() > *bytes);
                if let Some((_, error)) = limit {
                    mock.with(move |cluster| {
                        cluster.request_errors(RDKafkaApiKey::Produce, &[error])
                    });
                }
                write_frame(&mut upstream, &request)?;
                response = read_frame(&mut upstream)?;
                rewrite(
                    key,
                    &mut response,
                    address.port(),
                    state.lock().unwrap().advertised_port,
                );
            }
        }
        write_frame(&mut client, &response)?;
    }
}

fn rewrite(key: i16, response: &mut Vec<u8>, port: u16, advertised_port: u16) {
    if key == API_VERSIONS {
        let is_sasl =
            |entry: &&[u8]| [SASL_HANDSHAKE, SASL_AUTHENTICATE].contains(&i16::from(entry[1]));
        let mut entries: Vec<&[u8]> = response[10..]
            .as_chunks::<6>()
            .0
            .iter()
            .map(|entry| &entry[..])
            .filter(|entry| !is_sasl(entry))
            .collect();
        entries.extend([
            &[0, SASL_HANDSHAKE as u8, 0, 0, 0, 1][..],
            &[0, SASL_AUTHENTICATE as u8, 0, 0, 0, 0],
        ]);
        *response = [
            &response[..6],
            &(entries.len() as u32).to_be_bytes(),
            &entries.concat(),
        ]
        .concat();
    } else if key == FETCH {
        let places: Vec<usize> = memchr::memmem::find_iter(response, GARBLED).collect();
        places.into_iter().for_each(|at| response[at] = 0xff);
    } else if [METADATA, FIND_COORDINATOR].contains(&key) {
        let endpoint = [&b"127.0.0.1\0\0"[..], &port.to_be_bytes()].concat();
        if let Some(at) = memchr::memmem::find(response, &endpoint) {
            response[at + endpoint.len() - 2..][..2]
                .copy_from_slice(&advertised_port.to_be_bytes());
        }
    }
}

fn read_frame(stream: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut len = [0; 4];
    stream.read_exact(&mut len)?;
    let mut frame = vec![
        0;
        Some(u32::from_be_bytes(len) as usize)
            .filter(|len| *len < 1 << 24)
            .ok_or(io::ErrorKind::InvalidData)?
    ];
    stream.read_exact(&mut frame)?;
    Ok(frame)
}

fn write_frame(stream: &mut impl Write, frame: &[u8]) -> io::Result<()> {
    stream.write_all(&[&(frame.len() as u32).to_be_bytes(), frame].concat())?;
    stream.flush()
}

/// The server's side of PLAIN (RFC 4616) and SCRAM (RFC 5802).
#[derive(Default)]
struct Login {
    mechanism: String,
    /// The first messages of both sides.
    transcript: Option<String>,
}

impl Login {
    /// Returns the answer and whether the login is complete, or `None` to refuse it.
    fn step(&mut self, message: &str) -> Option<(String, bool)> {
        const SALT: &[u8] = b"pepper";
        let (derivation, mac) = match self.mechanism.as_str() {
            "PLAIN" => {
                return (message == format!("\0{USER}\0{PASSWORD}")).then(|| (String::new(), true));
            }
            "SCRAM-SHA-256" => (pbkdf2::PBKDF2_HMAC_SHA256, hmac::HMAC_SHA256),
            _ => (pbkdf2::PBKDF2_HMAC_SHA512, hmac::HMAC_SHA512),
        };
        let Some(transcript) = &self.transcript else {
            let bare = message.strip_prefix("n,,")?;
            let nonce = bare.strip_prefix(&format!("n={USER},r="))?;
            let challenge = format!("r={nonce}server,s={},i=4096", STANDARD.encode(SALT));
            self.transcript = Some(format!("{bare},{challenge}"));
            return Some((challenge, false));
        };
        let (without_proof, proof) = message.rsplit_once(",p=")?;
        let sign = |key: &[u8], text: &str| {
            hmac::sign(&hmac::Key::new(mac, key), text.as_bytes())
                .as_ref()
                .to_vec()
        };
        let mut salted = vec![0; mac.digest_algorithm().output_len()];
        pbkdf2::derive(
            derivation,
            NonZeroU32::new(4096)?,
            SALT,
            PASSWORD.as_bytes(),
            &mut salted,
        );
        let client_key = sign(&salted, "Client Key");
        let signed = format!("{transcript},{without_proof}");
        let signature = sign(
            digest::digest(mac.digest_algorithm(), &client_key).as_ref(),
            &signed,
        );
        let expected: Vec<u8> = client_key
            .iter()
            .zip(signature)
            .map(|(a, b)| a ^ b)
            .collect();
        (STANDARD.encode(expected) == proof).then(|| {
            (
                format!(
                    "v={}",
                    STANDARD.encode(sign(&sign(&salted, "Server Key"), &signed))
                ),
                true,
            )
        })
    }
}
