//! The presence oracle. Subscribers keep tables of the clients through all faults. A client's
//! version must never fall, and at rest each table must have exactly the connected clients.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep};
use troupemq_mqtt::Packet;
use troupemq_mqtt::QoS::AtLeastOnce;

use super::workload::Workload;
use crate::cluster::faults::clients::RecordedClient;
use crate::cluster::faults::history::{Record, What};
use crate::cluster::faults::verifier::{Fault, Lives, Rule};
use crate::harness::client::{Gone, Options};
use crate::mqtt::presence::ALL;
use crate::mqtt::presence::table::{State, Table};

/// Two persistent subscribers. They only apply messages, so they must learn of each session that
/// has ended.
const STAYING: &str = "presence-staying";
const ROAMING: &str = "presence-roaming";
/// A clean subscriber that reads slowly, and starts a new table with each connection.
const SLOW: &str = "presence-slow";
const SUBSCRIBERS: [&str; 3] = [STAYING, ROAMING, SLOW];
/// The prefix of the clean clients that connect once and never return.
const VISITOR: &str = "visitor-";
const VISITORS_AT_ONCE: usize = 3;
/// With fewer visitors in a persistent table, a lost end of a session could go unnoticed.
const VISITORS_MIN: usize = 10;
const READ_PAUSE: Duration = Duration::from_millis(80);
/// The slow subscriber pings after this long without a message.
const SILENCE: Duration = Duration::from_secs(1);
const PING_TIMEOUT: Duration = Duration::from_secs(4);

pub(crate) async fn start(workload: &mut Workload, nodes: &[SocketAddr], seed: u64) {
    for (id, roam) in [(STAYING, None), (ROAMING, Some(Duration::from_secs(4)))] {
        let mut client = workload.session(id, nodes);
        client.subscribe(ALL, AtLeastOnce).await;
        workload
            .observers
            .spawn(client.receive(roam, workload.observers.stopped()));
    }
    let slow = workload.client(Options::v5(SLOW).receive_maximum(2), nodes);
    workload.observers.spawn(read_slowly(
        slow,
        workload.senders.stopped(),
        workload.observers.stopped(),
    ));
    for first in 0..VISITORS_AT_ONCE {
        let nodes = nodes.to_vec();
        let recorder = workload.recorder.clone();
        let stopped = workload.senders.stopped();
        workload.senders.spawn(async move {
            for number in (first..)
                .step_by(VISITORS_AT_ONCE)
                .take_while(|_| !*stopped.borrow())
            {
                // The keep alive ends a connection whose close was lost in a cut.
                let options = Options::v5(&format!("{VISITOR}{number}")).keep_alive(10);
                visit(RecordedClient::new(options, nodes.clone(), &recorder, seed)).await;
            }
        });
    }
}

async fn visit(mut visitor: RecordedClient) {
    visitor.client().await;
    sleep(Duration::from_millis(200 + visitor.random.below(2_500))).await;
    match visitor.random.below(2) {
        0 => visitor.drop_connection(),
        _ => visitor.disconnect().await,
    }
}

/// Pauses after each message until `hurry`.
async fn read_slowly(
    mut subscriber: RecordedClient,
    hurry: watch::Receiver<bool>,
    stop: watch::Receiver<bool>,
) {
    while !*stop.borrow() {
        let client = subscriber.client().await;
        let mut is_open = client
            .try_subscribe(ALL, AtLeastOnce)
            .await
            .is_ok_and(|code| !code.is_error());
        let mut heard = Instant::now();
        while is_open && !*stop.borrow() {
            is_open = match client.try_message(READ_PAUSE).await {
                Ok(_) => {
                    let pause = if *hurry.borrow() {
                        Duration::ZERO
                    } else {
                        READ_PAUSE
                    };
                    sleep(pause).await;
                    heard = Instant::now();
                    true
                }
                Err(Gone::Timeout) if heard.elapsed() > SILENCE => {
                    heard = Instant::now();
                    matches!(
                        tokio::time::timeout(PING_TIMEOUT, client.try_ping()).await,
                        Ok(Ok(()))
                    )
                }
                Err(gone) => gone == Gone::Timeout,
            };
        }
        subscriber.drop_connection();
    }
}

/// The violations in a history in which all clients but the presence subscribers have left.
pub(crate) fn check(records: &[Record]) -> Vec<Fault> {
    let lives = Lives::of(records);
    let mut faults = Vec::new();
    let tables = SUBSCRIBERS.map(|subscriber| replay(records, subscriber, &mut faults));
    let mut stale = |what| {
        faults.push(Fault {
            rule: Rule::PresenceStale,
            what,
        })
    };
    for (subscriber, table) in SUBSCRIBERS.iter().zip(&tables) {
        let sessions = table.sessions();
        let connected: BTreeSet<&str> = sessions
            .iter()
            .filter(|(_, connected)| **connected)
            .map(|(id, _)| id.as_str())
            .collect();
        if connected != BTreeSet::from(SUBSCRIBERS) {
            stale(format!("{subscriber} takes {connected:?} for connected"));
        }
        for id in sessions.keys().filter(|id| *id != SLOW) {
            if !lives
                .clients
                .get(id.as_str())
                .is_some_and(|life| life.keeps_session())
            {
                stale(format!(
                    "{subscriber} has not learned that the session of {id} has ended"
                ));
            }
        }
        let own = table.versions();
        let first = tables[0].versions();
        for id in own
            .keys()
            .chain(first.keys())
            .collect::<BTreeSet<_>>()
            .into_iter()
            .filter(|id| own.get(*id) != first.get(*id))
        {
            stale(format!(
                "{id} has version {:?} at {subscriber}, and {:?} at {STAYING}",
                own.get(id),
                first.get(id)
            ));
        }
    }
    faults
}

/// Returns a subscriber's last table, and checks the versions on the way.
fn replay(records: &[Record], subscriber: &str, faults: &mut Vec<Fault>) -> Table {
    let mut table = Table::default();
    let mut current = 0;
    let mut visitors = BTreeSet::new();
    let mut highest: BTreeMap<String, (u64, u32)> = BTreeMap::new();
    for Record {
        at_ms,
        connection,
        what,
        ..
    } in records
        .iter()
        .filter(|record| &*record.client == subscriber)
    {
        match what {
            What::Received(Packet::Connack(_)) => {
                current = *connection;
                if subscriber == SLOW {
                    table = Table::default();
                }
            }
            // An application does not read a connection that it has replaced.
            What::Received(Packet::Publish(message)) if *connection == current => {
                let state = State::parse(&message.payload);
                // Only a new connection may repeat a version.
                let id = &state.client_id;
                let now = (state.version, current);
                if let Some(before) = highest
                    .insert(id.clone(), now)
                    .filter(|before| *before >= now)
                {
                    let what = format!(
                        "{subscriber} got version {} of {id} at {at_ms} ms, after {}",
                        now.0, before.0
                    );
                    faults.push(Fault {
                        rule: Rule::PresenceVersion,
                        what,
                    });
                }
                visitors.extend((state.connected && id.starts_with(VISITOR)).then(|| id.clone()));
                table.apply(state);
            }
            _ => {}
        }
    }
    if subscriber != SLOW && visitors.len() < VISITORS_MIN {
        faults.push(Fault {
            rule: Rule::Traffic,
            what: format!(
                "{subscriber} saw only {} visitors connected",
                visitors.len()
            ),
        });
    }
    table
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::harness::client::publish;

    /// The subscribers see each other and some visitors. `last` has more states for one of them.
    fn rules(last: &[(&str, bool, u64)]) -> BTreeSet<Rule> {
        let mut records = Vec::new();
        for subscriber in SUBSCRIBERS {
            let options = if subscriber == SLOW {
                Options::v5(SLOW)
            } else {
                Options::v5(subscriber).persistent()
            };
            let mut record = |what| {
                records.push(Record {
                    at_ms: 0,
                    client: subscriber.into(),
                    connection: 0,
                    what,
                })
            };
            let visitors: Vec<String> = (0..VISITORS_MIN)
                .map(|number| format!("{VISITOR}{number}"))
                .collect();
            let visits = visitors
                .iter()
                .flat_map(|id| [(id.as_str(), true, 1), (id.as_str(), false, 2)]);
            let states = SUBSCRIBERS
                .map(|id| (id, true, 1))
                .into_iter()
                .chain(visits);
            record(What::Sent(options.packet()));
            for (id, connected, version) in
                states.chain(last.iter().copied().filter(|_| subscriber == ROAMING))
            {
                let json = json!({"clientId": id, "connected": connected, "version": version, "sessionEnded": !connected});
                let message = publish(
                    "$presence/id",
                    json.to_string().as_bytes(),
                    troupemq_mqtt::QoS::AtMostOnce,
                );
                record(What::Received(Packet::Publish(Box::new(message))));
            }
        }
        check(&records)
            .into_iter()
            .map(|fault| fault.rule)
            .collect()
    }

    #[test]
    fn the_oracle_finds_a_missed_end_a_missing_client_and_a_version_that_does_not_rise() {
        assert_eq!(rules(&[]), [].into());
        assert_eq!(
            rules(&[("visitor-0", true, 3)]),
            [Rule::PresenceStale].into()
        );
        assert_eq!(rules(&[(SLOW, false, 2)]), [Rule::PresenceStale].into());
        assert_eq!(
            rules(&[("visitor-0", false, 2)]),
            [Rule::PresenceVersion].into()
        );
        assert_eq!(
            rules(&[("visitor-0", false, 1)]),
            [Rule::PresenceVersion].into()
        );
    }
}
