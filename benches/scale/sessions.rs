//! Creates the stored sessions, and checks that a node has them.

use std::net::SocketAddr;
use std::num::NonZeroU16;
use std::ops::Range;
use std::thread;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{sleep, timeout};
use troupemq::load::{self, Client, Session, Target, TargetPlan};
use troupemq::mqtt::QoS;

use crate::common::nodes::Trio;
use crate::{Bench, Failure};

const EXPIRY_S: u32 = 86_400;
/// Clients that are connected at a time. Many of them let the nodes batch their commands.
const CONCURRENT: usize = 1_500;
const TRIES: usize = 10;
const RETRY: Duration = Duration::from_millis(200);
/// Sessions that a check resumes, and how many of them at a time.
const SAMPLE: usize = 1_000;
const SAMPLE_CONCURRENT: usize = 100;
const COUNT_WITHIN: Duration = Duration::from_secs(10);
const MESSAGE_WITHIN: Duration = Duration::from_secs(30);

pub fn target(servers: &[SocketAddr]) -> Result<Target, Failure> {
    let servers = servers.iter().map(ToString::to_string).collect();
    Ok(Target::find(&TargetPlan { servers, keep_alive: 0, ..TargetPlan::default() })?)
}

fn client_id(number: usize) -> String {
    format!("device-{number:08}")
}

fn topic(number: usize) -> String {
    format!("devices/{number:08}/commands")
}

/// Creates an offline session with one subscription for each number.
pub async fn store(servers: &[SocketAddr], numbers: Range<usize>) -> Result<(), Failure> {
    load::raise_file_limit(CONCURRENT)?;
    let target = target(servers)?;
    stream::iter(numbers).map(Ok).try_for_each_concurrent(CONCURRENT, |number| store_one(&target, number)).await
}

async fn store_one(target: &Target, number: usize) -> Result<(), Failure> {
    let id = client_id(number);
    let mut tries = 1;
    loop {
        let stored = async {
            let mut client = Client::open(target, number, &id, &Session::kept(EXPIRY_S)).await?;
            client.subscribe(&topic(number), QoS::AtLeastOnce).await
        };
        match stored.await {
            Ok(()) => return Ok(()),
            Err(error) if tries == TRIES => return Err(format!("cannot store {id}: {error}").into()),
            Err(_) => sleep(RETRY).await,
        }
        tries += 1;
    }
}

/// Counts the cluster's sessions, and resumes an evenly spaced sample of them on `node`.
pub fn check(bench: &mut Bench, node: usize, size: usize, what: &str) -> Result<(), Failure> {
    let target = target(&[bench.trio.nodes[node].mqtt])?;
    let sample = stream::iter((0..size).step_by(size.div_ceil(SAMPLE)));
    let resumed = sample.map(|number| resume(&target, number)).buffer_unordered(SAMPLE_CONCURRENT).try_collect();
    let resumed: Vec<bool> = bench.runtime.block_on(resumed)?;
    let intact = resumed.iter().filter(|is_intact| **is_intact).count();
    let counted = count(&bench.trio, size);
    let value = format!("{counted:.0} counted; {intact} of {} resumed and got a message", resumed.len());
    bench.add(what, value, Some(("all".to_owned(), counted >= size as f64 && intact == resumed.len())));
    Ok(())
}

/// Each leader counts its own shards, so the sum is too low while leadership moves.
fn count(trio: &Trio, expected: usize) -> f64 {
    let began = Instant::now();
    loop {
        let counted = trio.sum("com_hivemq_sessions_overall_current");
        if counted >= expected as f64 || began.elapsed() > COUNT_WITHIN {
            return counted;
        }
        thread::sleep(RETRY);
    }
}

/// Whether the session is present and its stored subscription delivers a message.
async fn resume(target: &Target, number: usize) -> Result<bool, Failure> {
    let mut client = Client::open(target, number, &client_id(number), &Session::kept(EXPIRY_S)).await?;
    if !client.session_present {
        return Ok(false);
    }
    client.publish(&topic(number), NonZeroU16::MIN, b"check").await?;
    let Ok(message) = timeout(MESSAGE_WITHIN, client.message()).await else { return Ok(false) };
    message?;
    client.disconnect().await?;
    Ok(true)
}
