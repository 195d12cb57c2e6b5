//! Paging through 100,000 sessions beside MQTT traffic, on one node: the time of a page at two
//! sizes, and the latency of QoS 1 messages between persistent sessions with and without paging.
//!
//! `common/environment.rs` lists the environment variables.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::common::Failure;
use crate::common::blocking_client::Client;
use crate::common::environment::{Program, pick};
use crate::common::nodes::{Shape, Trio, free_address};
use crate::common::report::{Report, Times};
use crate::common::suite::{Scene, Suite};

const THREADS: usize = 32;
/// Quiet and paging phases alternate, so that a change of the machine's load affects both.
const ROUNDS: usize = 5;
const MESSAGE_INTERVAL: Duration = Duration::from_millis(1);

pub(crate) const SUITE: Suite = Suite {
    scenes: &[Scene::new(
        "paging",
        "paging through 100,000 sessions beside MQTT traffic",
        |run| compare(run.program, run.report),
    )],
    ..Suite::new("rest", "the REST API")
};

fn compare(program: &Program, report: &mut Report) -> Result<(), Failure> {
    let (few, many, phase) = pick(
        (10_000, 100_000, Duration::from_secs(4)),
        (600, 6_000, Duration::from_millis(300)),
    );
    let address = free_address()?;
    let more = format!(
        "<rest-api><enabled>true</enabled><listeners><http><port>{}</port></http></listeners></rest-api>",
        address.port()
    );
    let trio = Trio::start_as(
        program,
        &Shape {
            nodes: 1,
            queue_max: 1_000,
            more: &more,
            ..Shape::default()
        },
    )?;
    let mqtt = trio.nodes[0].mqtt;
    let api = Api::new(address)?;

    add_sessions(mqtt, 0..few);
    let small = api.list(few, 500, 10)?;
    add_sessions(mqtt, few..many);
    let large = api.list(many, 500, 1)?;
    report.times(
        &format!("a page of 500 among {few} sessions"),
        program.name,
        &small,
        None,
    );
    report.times(
        &format!("a page of 500 among {many} sessions"),
        program.name,
        &large,
        None,
    );
    let mut ratio = |what: &str, ratio: f64| {
        report.add(
            what,
            program.name,
            format!("{ratio:.2}"),
            Some(("below 2".to_owned(), ratio < 2.0)),
        )
    };
    ratio(
        "median time of a page, large to small",
        large.at(0.5) / small.at(0.5),
    );

    let mut quiet = Times::default();
    let mut paging = Times::default();
    let mut pages = 0;
    let mut pair = [
        Client::connect(mqtt, "publisher", true),
        Client::connect(mqtt, "subscriber", true),
    ];
    pair[1].subscribe("latency");
    for _ in 0..ROUNDS {
        quiet.extend(latencies(&mut pair, phase));
        let is_over = AtomicBool::new(false);
        pages += thread::scope(|scope| {
            let lister = scope.spawn(|| {
                let mut pages = 0;
                while !is_over.load(Ordering::Relaxed) {
                    pages += api.list(many, 2500, 1)?.len();
                }
                Ok::<_, Failure>(pages)
            });
            paging.extend(latencies(&mut pair, phase));
            is_over.store(true, Ordering::Relaxed);
            lister.join().expect("the lister ends")
        })?;
    }
    ratio(
        "p99 of MQTT latency, paging to quiet",
        paging.at(0.99) / quiet.at(0.99),
    );
    report.times("publish to delivery, quiet", program.name, &quiet, None);
    report.times(
        &format!("publish to delivery, during {pages} pages of 2,500"),
        program.name,
        &paging,
        None,
    );
    Ok(())
}

fn id(number: usize) -> String {
    format!("device-{number:06}")
}

fn add_sessions(node: SocketAddr, numbers: Range<usize>) {
    thread::scope(|scope| {
        for first in 0..THREADS {
            let numbers = numbers.clone().skip(first).step_by(THREADS);
            scope.spawn(move || {
                numbers.for_each(|number| Client::connect(node, &id(number), true).disconnect())
            });
        }
    });
}

/// Sends one message at a time.
fn latencies([publisher, subscriber]: &mut [Client; 2], duration: Duration) -> Times {
    let began = Instant::now();
    let mut times = Times::default();
    while began.elapsed() < duration {
        let sent = Instant::now();
        publisher.publish("latency", &[0; 64]);
        publisher.await_acknowledgements();
        subscriber.receive(1, |_, _| times.push(sent.elapsed()));
        thread::sleep(MESSAGE_INTERVAL);
    }
    times
}

struct Api {
    client: reqwest::blocking::Client,
    address: SocketAddr,
}

impl Api {
    fn new(address: SocketAddr) -> Result<Self, Failure> {
        let _already_installed =
            tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default();
        Ok(Self {
            client: reqwest::blocking::Client::builder()
                .no_proxy()
                .tls_certs_only([])
                .build()?,
            address,
        })
    }

    /// Pages through all clients `repeats` times, checks that each session comes once, and returns
    /// the time of each page.
    fn list(&self, sessions: usize, limit: usize, repeats: usize) -> Result<Times, Failure> {
        let mut times = Times::default();
        for _ in 0..repeats {
            let mut next = Some(format!("/api/v1/mqtt/clients?limit={limit}"));
            let mut expected = 0..sessions;
            while let Some(path) = next {
                let asked = Instant::now();
                let body = self
                    .client
                    .get(format!("http://{}{path}", self.address))
                    .send()?
                    .error_for_status()?
                    .bytes()?;
                times.push(asked.elapsed());
                let page: Value = serde_json::from_slice(&body)?;
                let ids = page["items"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .filter_map(|item| item["id"].as_str());
                for listed in ids.filter(|listed| listed.starts_with("device-")) {
                    assert_eq!(Some(listed), expected.next().map(id).as_deref());
                }
                next = page["_links"]["next"].as_str().map(str::to_owned);
            }
            assert!(expected.is_empty(), "sessions {expected:?} are missing");
        }
        Ok(times)
    }
}
