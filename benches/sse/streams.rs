//! The growth of a node's resident memory for open streams, each of which has carried events.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::Program;
use crate::common::nodes::free_address;
use crate::common::report::Report;

const BYTES_MAX: f64 = 10.0 * 1024.0;
/// Streams that open before the first reading, so that it includes the service's own memory.
const WARM_UP: usize = 100;
const EVENTS: usize = 10;
/// Streams that are opened before their responses are read.
const BATCH: usize = 100;

pub(crate) fn run(program: &Program, count: usize, report: &mut Report) -> Result<(), Failure> {
    for (what, filters) in [("one filter", 1), ("a filter each", count)] {
        let port = free_address()?.port();
        let node = super::start(
            program,
            &format!("<sse><port>{port}</port><payload-envelope>true</payload-envelope></sse>"),
        )?;
        let mut publisher = Client::connect(node.nodes[0].mqtt, "publisher", false);
        let _warm = open(port, WARM_UP, |_| "warm".to_owned())?;
        let resident = || {
            thread::sleep(Duration::from_secs(2));
            node.resident_bytes()[0] as f64
        };
        let before = resident();
        let mut streams = open(port, count, |number| {
            format!("sensors/{}", number % filters)
        })?;
        let began = Instant::now();
        for round in 0..EVENTS {
            let payload = if round + 1 == EVENTS {
                "last".to_owned()
            } else {
                "x".repeat(100)
            };
            (0..filters).for_each(|number| {
                publisher.publish(&format!("sensors/{number}"), payload.as_bytes())
            });
        }
        publisher.await_acknowledgements();
        for stream in &mut streams {
            assert_eq!(
                read_until(stream, "\"last\"")?
                    .matches("event:mqtt-message")
                    .count(),
                EVENTS
            );
        }
        let rate = (count * EVENTS) as f64 / began.elapsed().as_secs_f64();
        let each = (resident() - before) / count as f64;
        let goal = Some(("<= 10 KiB".to_owned(), each <= BYTES_MAX));
        report.add(
            &format!("Memory per stream, {count} streams, {what}"),
            program.name,
            format!("{:.1} KiB", each / 1024.0),
            goal,
        );
        report.add(
            &format!("Events per second, {count} streams, {what}"),
            program.name,
            format!("{rate:.0}"),
            None,
        );
    }
    Ok(())
}

fn open(
    port: u16,
    count: usize,
    topic: impl Fn(usize) -> String,
) -> Result<Vec<TcpStream>, Failure> {
    let mut streams = Vec::new();
    for first in (0..count).step_by(BATCH) {
        for number in first..count.min(first + BATCH) {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
            stream.set_read_timeout(Some(Duration::from_secs(60)))?;
            stream.write_all(
                format!(
                    "GET /mqtt-sse?topic={} HTTP/1.1\r\nHost: localhost\r\n\r\n",
                    topic(number)
                )
                .as_bytes(),
            )?;
            streams.push(stream);
        }
        for stream in &mut streams[first..] {
            let head = read_until(stream, "\r\n\r\n")?;
            assert!(head.starts_with("HTTP/1.1 200"), "{head}");
        }
    }
    Ok(streams)
}

fn read_until(stream: &mut TcpStream, end: &str) -> Result<String, Failure> {
    let mut text = String::new();
    let mut buffer = [0; 4096];
    while !text.contains(end) {
        match stream.read(&mut buffer)? {
            0 => return Err("the node closed a stream".into()),
            count => text += &String::from_utf8_lossy(&buffer[..count]),
        }
    }
    Ok(text)
}
