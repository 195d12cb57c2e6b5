//! The queue and store scenes on NATS JetStream, with file storage and a replica on every server.
//!
//! The clients speak NATS's text protocol, on one thread like those of `troupemq bench`. A message
//! is in flight until a consumer has received it, and consumers acknowledge each message.

use std::fs;
use std::net::SocketAddr;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{IN_FLIGHT, MEMBERS, PAIR_IN_FLIGHT, PAIRS, PAYLOAD_BYTES, PUBLISHERS, durations};
use crate::common::Failure;
use crate::common::environment::bench_directory;
use crate::common::nats::config;
use crate::common::new_runtime;
use crate::common::nodes::free_addresses;
use crate::common::process::Process;
use crate::common::suite::Run;

const PROGRAM: &str = "NATS JetStream";
const READY_WITHIN: Duration = Duration::from_secs(60);

struct Connection {
    stream: BufReader<TcpStream>,
    out: Vec<u8>,
}

impl Connection {
    /// Connects and subscribes. `subscription` is a subject and, optionally, a queue group.
    async fn open(address: SocketAddr, subscription: &str) -> Result<Self, Failure> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let out = format!("CONNECT {{\"verbose\":false}}\r\nSUB {subscription} 1\r\n").into_bytes();
        let mut connection = Self {
            stream: BufReader::with_capacity(64 * 1024, stream),
            out,
        };
        connection.flush().await?;
        Ok(connection)
    }

    fn publish(&mut self, subject: &str, reply: &str, payload: &[u8]) {
        self.out
            .extend_from_slice(format!("PUB {subject} {reply} {}\r\n", payload.len()).as_bytes());
        self.out.extend_from_slice(payload);
        self.out.extend_from_slice(b"\r\n");
    }

    async fn flush(&mut self) -> Result<(), Failure> {
        self.stream
            .write_all(&std::mem::take(&mut self.out))
            .await?;
        Ok(())
    }

    /// The next message's reply subject and payload. It flushes before it has to wait.
    async fn next(&mut self) -> Result<(String, Vec<u8>), Failure> {
        loop {
            if self.stream.buffer().is_empty() {
                self.flush().await?;
            }
            let mut line = String::new();
            self.stream.read_line(&mut line).await?;
            match line.split_whitespace().collect::<Vec<_>>()[..] {
                ["MSG", _, _, ref reply @ .., length] => {
                    let mut payload = vec![0; length.parse::<usize>()? + 2];
                    self.stream.read_exact(&mut payload).await?;
                    payload.truncate(payload.len() - 2);
                    return Ok((reply.concat(), payload));
                }
                ["PING"] => self.out.extend_from_slice(b"PONG\r\n"),
                [] | ["-ERR", ..] => {
                    return Err(format!("NATS ended the connection: {line}").into());
                }
                _ => {}
            }
        }
    }
}

/// Calls JetStream's API until it succeeds, because a new cluster first elects its leaders.
async fn request(address: SocketAddr, api: &str, body: &Value) -> Result<(), Failure> {
    let began = Instant::now();
    loop {
        let attempt = async {
            let mut connection = Connection::open(address, "api.reply").await?;
            connection.publish(
                &format!("$JS.API.{api}"),
                "api.reply",
                body.to_string().as_bytes(),
            );
            let reply: Value = serde_json::from_slice(&connection.next().await?.1)?;
            reply
                .get("error")
                .map_or(Ok(()), |error| Err(Failure::from(error.to_string())))
        };
        match timeout(Duration::from_secs(3), attempt).await {
            Ok(Ok(())) => return Ok(()),
            failed if began.elapsed() > READY_WITHIN => {
                return Err(format!("{api}: {failed:?}").into());
            }
            _ => sleep(Duration::from_millis(200)).await,
        }
    }
}

/// Each publisher's window, and the count of received messages.
struct Flow {
    windows: Vec<Semaphore>,
    received: AtomicU64,
}

async fn publish(
    mut connection: Connection,
    subject: String,
    number: usize,
    flow: Arc<Flow>,
) -> Result<(), Failure> {
    let inbox = format!("ack.{number}");
    let mut payload = [0; PAYLOAD_BYTES];
    payload[..size_of::<usize>()].copy_from_slice(&number.to_be_bytes());
    loop {
        let window = &flow.windows[number];
        window.acquire().await?.forget();
        let batch = 1 + window.forget_permits(usize::MAX);
        (0..batch).for_each(|_| connection.publish(&subject, &inbox, &payload));
        for _ in 0..batch {
            let (_, acknowledgement) = connection.next().await?;
            if acknowledgement.starts_with(b"{\"error\"") {
                return Err(String::from_utf8_lossy(&acknowledgement)
                    .into_owned()
                    .into());
            }
        }
    }
}

async fn consume(mut connection: Connection, flow: Arc<Flow>) -> Result<(), Failure> {
    loop {
        let (reply, payload) = connection.next().await?;
        let number = usize::from_be_bytes(*payload.first_chunk().ok_or("a foreign message")?);
        connection.publish(&reply, "", b"");
        flow.windows[number].add_permits(1);
        flow.received.fetch_add(1, Ordering::Relaxed);
    }
}

/// The clients of a scene. Publishers and consumers are spread over the streams.
struct Scene {
    name: &'static str,
    retention: &'static str,
    streams: usize,
    publishers: usize,
    consumers: usize,
    in_flight: u16,
}

/// Returns the messages received per second.
async fn measure(
    servers: &[SocketAddr],
    scene: &Scene,
    (warm_up, duration): (Duration, Duration),
) -> Result<f64, Failure> {
    let stream_of = |number: usize| format!("{}{}", scene.name, number % scene.streams);
    for stream in (0..scene.streams).map(stream_of) {
        let config = json!({"name": stream, "storage": "file", "retention": scene.retention, "num_replicas": servers.len()});
        request(servers[0], &format!("STREAM.CREATE.{stream}"), &config).await?;
        let config = json!({"durable_name": "c", "deliver_subject": format!("to.{stream}"), "deliver_group": "g",
            "ack_policy": "explicit", "max_ack_pending": 2000});
        request(
            servers[0],
            &format!("CONSUMER.DURABLE.CREATE.{stream}.c"),
            &json!({"stream_name": stream, "config": config}),
        )
        .await?;
    }
    let windows = (0..scene.publishers)
        .map(|_| Semaphore::new(scene.in_flight.into()))
        .collect();
    let flow = Arc::new(Flow {
        windows,
        received: AtomicU64::new(0),
    });
    let mut tasks = JoinSet::new();
    for number in 0..scene.consumers {
        let connection = Connection::open(
            servers[(number + 1) % servers.len()],
            &format!("to.{} g", stream_of(number)),
        )
        .await?;
        tasks.spawn(consume(connection, Arc::clone(&flow)));
    }
    // Subscriptions take a moment to reach the other servers.
    sleep(Duration::from_millis(500)).await;
    for number in 0..scene.publishers {
        let connection =
            Connection::open(servers[number % servers.len()], &format!("ack.{number}")).await?;
        tasks.spawn(publish(
            connection,
            stream_of(number),
            number,
            Arc::clone(&flow),
        ));
    }
    sleep(warm_up).await;
    let before = flow.received.load(Ordering::Relaxed);
    let began = Instant::now();
    sleep(duration).await;
    let rate =
        (flow.received.load(Ordering::Relaxed) - before) as f64 / began.elapsed().as_secs_f64();
    tasks.try_join_next().transpose()?.transpose()?;
    Ok(rate)
}

pub(crate) fn run(run: &mut Run<'_>) -> Result<(), Failure> {
    let scenes = [
        Scene {
            name: "queue",
            retention: "workqueue",
            streams: 1,
            publishers: PUBLISHERS,
            consumers: MEMBERS,
            in_flight: IN_FLIGHT,
        },
        Scene {
            name: "store",
            retention: "limits",
            streams: PAIRS,
            publishers: PAIRS,
            consumers: PAIRS,
            in_flight: PAIR_IN_FLIGHT,
        },
    ];
    for scene in scenes {
        let directory = tempfile::Builder::new()
            .prefix("nats-")
            .tempdir_in(bench_directory()?)?;
        let mut clients = free_addresses(2 * run.nodes)?;
        let routes = clients.split_off(run.nodes);
        let mut servers = Vec::new();
        for (index, client) in clients.iter().enumerate() {
            let home = directory.path().join(index.to_string());
            let file = home.with_extension("conf");
            fs::write(&file, config(index, *client, &routes, &home))?;
            // Debian installs it outside the PATH of ordinary users.
            let spawn = |program: &str| {
                Process::start(
                    Command::new(program)
                        .arg("-c")
                        .arg(&file)
                        .stdout(Stdio::null())
                        .stderr(Stdio::null()),
                )
            };
            servers.push(spawn("nats-server").or_else(|_| spawn("/usr/sbin/nats-server"))?);
        }
        let runtime = new_runtime()?;
        let rate = runtime.block_on(measure(&clients, &scene, durations()))?;
        drop(servers);
        run.add_for(PROGRAM, scene.name, format!("{rate:.0} per second"), None);
    }
    Ok(())
}
