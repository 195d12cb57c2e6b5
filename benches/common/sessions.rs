//! Creates stored sessions.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::sleep;
use troupemq_load::{Client, Session, Target, TargetPlan};
use troupemq_mqtt::QoS;

use super::Failure;

pub(crate) const EXPIRY_S: u32 = 86_400;
/// Clients that are connected at a time. Many of them let the nodes batch their commands.
const CONCURRENT: usize = 1_500;
const TRIES: usize = 10;
pub(crate) const RETRY: Duration = Duration::from_millis(200);

pub(crate) fn target(servers: &[SocketAddr]) -> Result<Target, Failure> {
    let servers = servers.iter().map(ToString::to_string).collect();
    Ok(Target::find(&TargetPlan {
        servers,
        keep_alive: 0,
        ..TargetPlan::default()
    })?)
}

pub(crate) fn client_id(number: usize) -> String {
    format!("device-{number:08}")
}

pub(crate) fn topic(number: usize) -> String {
    format!("devices/{number:08}/commands")
}

/// Creates an offline session with one subscription for each number.
pub(crate) async fn store(servers: &[SocketAddr], numbers: Range<usize>) -> Result<(), Failure> {
    store_subscribed(servers, numbers, topic).await
}

/// Like [`store`], with this filter for each number.
pub(crate) async fn store_subscribed(
    servers: &[SocketAddr],
    numbers: Range<usize>,
    filter: fn(usize) -> String,
) -> Result<(), Failure> {
    troupemq_load::raise_file_limit(CONCURRENT)?;
    let target = target(servers)?;
    stream::iter(numbers)
        .map(Ok)
        .try_for_each_concurrent(CONCURRENT, |number| {
            store_one(&target, number, filter(number))
        })
        .await
}

async fn store_one(target: &Target, number: usize, filter: String) -> Result<(), Failure> {
    let id = client_id(number);
    let mut tries = 1;
    loop {
        let stored = async {
            let mut client = Client::open(target, number, &id, &Session::kept(EXPIRY_S)).await?;
            client.subscribe(&filter, QoS::AtLeastOnce).await
        };
        match stored.await {
            Ok(()) => return Ok(()),
            Err(error) if tries == TRIES => {
                return Err(format!("cannot store {id}: {error}").into());
            }
            Err(_) => sleep(RETRY).await,
        }
        tries += 1;
    }
}
