//! Checks that a node has the stored sessions.

use std::num::NonZeroU16;
use std::thread;
use std::time::{Duration, Instant};

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::timeout;
use troupemq_load::{Client, Session, Target};

use super::Bench;
use crate::Failure;
use crate::common::nodes::Trio;
use crate::common::sessions::{EXPIRY_S, RETRY, client_id, target, topic};

/// Sessions that a check resumes, and how many of them at a time.
const SAMPLE: usize = 1_000;
const SAMPLE_CONCURRENT: usize = 100;
const COUNT_WITHIN: Duration = Duration::from_secs(10);
const MESSAGE_WITHIN: Duration = Duration::from_secs(30);

/// Counts the cluster's sessions, and resumes an evenly spaced sample of them on `node`.
pub(crate) fn check(
    bench: &mut Bench<'_>,
    node: usize,
    size: usize,
    what: &str,
) -> Result<(), Failure> {
    let target = target(&[bench.trio.nodes[node].mqtt])?;
    let sample = stream::iter((0..size).step_by(size.div_ceil(SAMPLE)));
    let resumed = sample
        .map(|number| resume(&target, number))
        .buffer_unordered(SAMPLE_CONCURRENT)
        .try_collect();
    let resumed: Vec<bool> = bench.runtime.block_on(resumed)?;
    let intact = resumed.iter().filter(|is_intact| **is_intact).count();
    let counted = count(&bench.trio, size);
    let value = format!(
        "{counted:.0} counted; {intact} of {} resumed and got a message",
        resumed.len()
    );
    bench.add(
        what,
        value,
        Some((
            "all".to_owned(),
            counted >= size as f64 && intact == resumed.len(),
        )),
    );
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
    let mut client =
        Client::open(target, number, &client_id(number), &Session::kept(EXPIRY_S)).await?;
    if !client.session_present {
        return Ok(false);
    }
    client
        .publish(&topic(number), NonZeroU16::MIN, b"check")
        .await?;
    let Ok(message) = timeout(MESSAGE_WITHIN, client.message()).await else {
        return Ok(false);
    };
    message?;
    client.disconnect().await?;
    Ok(true)
}
