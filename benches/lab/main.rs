//! `lab analyze` against tshark on a synthetic capture, and many connections through `lab proxy`.
//!
//! `cargo bench --bench lab -- [MEGABYTES [CONNECTIONS]]`, after `cargo build --release`.

use std::error::Error;
use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const OPEN_CONNECTIONS: u16 = 1000;
const CONNECT: &[u8] = b"\x10\x0d\0\x04MQTT\x04\x02\0\x3c\0\x01c";
const CONNACK: &[u8] = b"\x20\x02\0\0";

fn main() -> Result<()> {
    let numbers: Vec<u32> = std::env::args().filter_map(|argument| argument.parse().ok()).collect();
    let program = std::env::var("TROUPEMQ_BIN").unwrap_or_else(|_| "target/release/troupemq".to_owned());
    let folder = tempfile::tempdir()?;
    let capture = folder.path().join("capture.pcap");
    let megabytes = numbers.first().copied().unwrap_or(1000);
    let frames = write_capture(&capture, u64::from(megabytes) * 1_000_000)?;
    println!("capture: {megabytes} MB, {frames} frames, {OPEN_CONNECTIONS} open connections");
    let ours = measure("lab analyze", Command::new(&program).args(["lab", "analyze", "--json"]).arg(&capture))?;
    let tshark = measure("tshark -Y mqtt", Command::new("tshark").args(["-Y", "mqtt", "-r"]).arg(&capture))?;
    println!("lab analyze is {:.1} times as fast (goal: 5)", tshark / ours);
    proxy(&program, numbers.get(1).copied().unwrap_or(5000))
}

/// Each connection sends CONNECT, and then 256-byte publishes in turn with the others.
fn write_capture(path: &Path, bytes_min: u64) -> Result<u32> {
    let mut file = BufWriter::new(File::create(path)?);
    file.write_all(&[0xA1B2_C3D4, 0x0004_0002, 0, 0, 262_144, 101].map(u32::to_le_bytes).concat())?;
    let publish = [&b"\x30\xFD\x01\0\x09site/temp"[..], &[b'x'; 242]].concat();
    let (mut written, mut frames, mut seq) = (0, 0, 1u32);
    while written < bytes_min {
        let payload = if frames == 0 { CONNECT } else { &publish };
        let len = u16::try_from(40 + payload.len())?;
        for port in 40_000..40_000 + OPEN_CONNECTIONS {
            let record =
                [1_800_000_000 + frames / 10_000, frames % 10_000 * 100, len.into(), len.into()].map(u32::to_le_bytes).concat();
            let ip = [&[0x45, 0][..], &len.to_be_bytes(), &[0, 0, 0, 0, 64, 6, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2]].concat();
            let tcp = [
                &port.to_be_bytes()[..],
                &1883u16.to_be_bytes(),
                &seq.to_be_bytes(),
                &[0, 0, 0, 1, 0x50, 0x18, 255, 255, 0, 0, 0, 0],
            ]
            .concat();
            file.write_all(&[&record, &ip, &tcp, payload].concat())?;
            (written, frames) = (written + 16 + u64::from(len), frames + 1);
        }
        seq += u32::from(len - 40);
    }
    file.flush()?;
    Ok(frames)
}

#[expect(clippy::disallowed_methods, reason = "it samples the memory of another process")]
fn measure(name: &str, command: &mut Command) -> Result<f64> {
    let start = Instant::now();
    let mut child = command.stdout(Stdio::null()).spawn().map_err(|error| format!("cannot run {name}: {error}"))?;
    let mut peak = String::new();
    while child.try_wait()?.is_none() {
        peak = peak_memory(child.id()).unwrap_or(peak);
        std::thread::sleep(Duration::from_millis(5));
    }
    let seconds = start.elapsed().as_secs_f64();
    println!("{name}: {seconds:.2} s, peak memory {peak}");
    if child.wait()?.success() { Ok(seconds) } else { Err(format!("{name} failed").into()) }
}

fn peak_memory(pid: u32) -> Option<String> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("VmHWM:")).map(|value| value.trim().to_owned())
}

/// Plays both the clients and the broker, so that only the proxy is measured.
fn proxy(program: &str, connections: u32) -> Result<()> {
    let maximum = rustix::process::getrlimit(rustix::process::Resource::Nofile).maximum;
    rustix::process::setrlimit(rustix::process::Resource::Nofile, rustix::process::Rlimit { current: maximum, maximum })?;
    let broker = TcpListener::bind("127.0.0.1:0")?;
    let arguments = format!("lab proxy --quiet --listen 127.0.0.1:0 --upstream {}", broker.local_addr()?);
    let mut child = Command::new(program).args(arguments.split(' ')).stdin(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let mut carry = || -> Result<()> {
        let mut line = String::new();
        BufReader::new(child.stderr.as_mut().ok_or("no standard error")?).read_line(&mut line)?;
        let address = line.split([' ', ',']).nth(2).ok_or("the proxy printed no address")?;
        let (start, mut pairs) = (Instant::now(), Vec::new());
        for _ in 0..connections {
            let pair = (TcpStream::connect(address)?, broker.accept()?.0);
            exchange(&pair, CONNECT, CONNACK)?;
            pairs.push(pair);
        }
        pairs.iter().try_for_each(|pair| exchange(pair, b"\xC0\0", b"\xD0\0"))?;
        let (seconds, peak) = (start.elapsed().as_secs_f64(), peak_memory(child.id()).unwrap_or_default());
        println!(
            "lab proxy: {connections} open connections, each with a handshake and a heartbeat, in {seconds:.2} s, peak memory {peak}"
        );
        Ok(())
    };
    let result = carry();
    child.kill()?;
    child.wait()?;
    result
}

fn exchange((client, broker): &(TcpStream, TcpStream), request: &[u8], response: &[u8]) -> Result<()> {
    for (mut from, mut to, bytes) in [(client, broker, request), (broker, client, response)] {
        let mut received = vec![0; bytes.len()];
        from.write_all(bytes)?;
        to.set_read_timeout(Some(Duration::from_secs(20)))?;
        to.read_exact(&mut received)?;
        if received != bytes {
            return Err("the proxy changed the bytes".into());
        }
    }
    Ok(())
}
