//! Many connections through one recording proxy. The benchmark is both the clients and the broker.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::Failure;
use crate::common::environment::{Program, bench_directory};
use crate::common::proc;
use crate::common::process::Process;
use crate::common::report::Report;

const CONNECT: &[u8] = b"\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01c";
const CONNACK: &[u8] = b"\x20\x02\0\0";
const HEARTBEATS: u32 = 10;
const TIMEOUT: Duration = Duration::from_secs(20);

/// The client's socket and the broker's socket.
type Pair = [TcpStream; 2];

pub(crate) fn run(program: &Program, connections: u32, report: &mut Report) -> Result<(), Failure> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    let needed = 2 * u64::from(connections) + 100;
    if maximum.is_some_and(|maximum| maximum < needed) {
        return Err(format!(
            "{connections} connections need {needed} open files; raise `ulimit -Hn`"
        )
        .into());
    }
    setrlimit(
        Resource::Nofile,
        Rlimit {
            current: Some(needed),
            maximum,
        },
    )?;
    let broker = TcpListener::bind("127.0.0.1:0")?;
    let folder = tempfile::tempdir_in(bench_directory()?)?;
    socket2::SockRef::from(&broker).set_read_timeout(Some(TIMEOUT))?;
    let arguments = format!(
        "lab proxy --listen 127.0.0.1:0 --upstream {} --record",
        broker.local_addr()?
    );
    let mut command = Command::new(&program.path);
    command
        .args(arguments.split(' '))
        .arg(folder.path().join("lab.jsonl"))
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let proxy = Process::start(command.stdin(Stdio::null()))?;
    let mut line = String::new();
    let mut stderr = BufReader::new(proxy.child().stderr.take().unwrap());
    stderr.read_line(&mut line)?;
    let address = line
        .strip_prefix("listening on ")
        .and_then(|rest| rest.split(',').next());
    let address = address.ok_or_else(|| format!("the proxy did not start: {line}"))?;

    let mut pairs = Vec::new();
    for _ in 0..connections {
        let pair = [TcpStream::connect(address)?, broker.accept()?.0];
        pair.iter()
            .try_for_each(|socket| socket.set_read_timeout(Some(TIMEOUT)))?;
        exchange(std::slice::from_ref(&pair), CONNECT, CONNACK)?;
        pairs.push(pair);
    }
    let start = Instant::now();
    (0..HEARTBEATS).try_for_each(|_| exchange(&pairs, b"\xC0\0", b"\xD0\0"))?;
    let round = start.elapsed() / HEARTBEATS;
    let megabytes = proc::peak_bytes(proxy.pid()).map_err(|_| "the proxy has ended")? as f64 / 1e6;
    let value = format!(
        "{} ms per round, {megabytes:.0} MB of memory",
        round.as_millis()
    );
    let what = format!(
        "A heartbeat on each of {connections} proxied connections at once, traced and recorded"
    );
    // `exchange` has checked every byte.
    report.add(
        &what,
        program.name,
        value,
        Some(("no loss".to_owned(), true)),
    );
    Ok(())
}

/// Sends all requests before it reads any, and then the responses likewise.
fn exchange(pairs: &[Pair], request: &[u8], response: &[u8]) -> Result<(), Failure> {
    for (from, bytes) in [request, response].into_iter().enumerate() {
        pairs
            .iter()
            .try_for_each(|pair| (&pair[from]).write_all(bytes))?;
        let mut received = vec![0; bytes.len()];
        for pair in pairs {
            (&pair[1 - from])
                .read_exact(&mut received)
                .map_err(|error| format!("the proxy lost a packet: {error}"))?;
            if received != bytes {
                return Err("the proxy changed a packet".into());
            }
        }
    }
    Ok(())
}
