//! Will rules: a will is published once if its connection ended without DISCONNECT, and never
//! otherwise. Only wills without a delay are checked, and each must have a unique payload.

use troupemq_mqtt::ReasonCode;
use troupemq_mqtt::packet::Will;

use super::life::{Connection, Lives, Outcome};
use super::{Fault, Rule};

/// A DISCONNECT may be lost if a node fails within this time of it, or if its node leaves the
/// connection open for longer, and so has not read it.
const NEAR_MS: u64 = 5_000;

pub(crate) fn check(lives: &Lives, watcher: &str, faults: &mut Vec<Fault>) {
    let Some(watching) = lives.clients.get(watcher) else {
        return;
    };
    for (id, life) in &lives.clients {
        for connection in &life.connections {
            let Some(will) = connection
                .connect
                .will
                .as_ref()
                .filter(|will| is_verified(will))
            else {
                continue;
            };
            let same = |message: &&troupemq_mqtt::packet::Publish| {
                message.topic == will.topic && message.payload == will.payload
            };
            let came = watching
                .delivered
                .iter()
                .filter(|delivered| !delivered.again)
                .map(|delivered| &delivered.message)
                .filter(same)
                .count();
            let payload = String::from_utf8_lossy(&will.payload);
            let mut fault = |rule, what: String| {
                faults.push(Fault {
                    rule,
                    what: format!("will {payload} of {id} {what}"),
                })
            };
            match expected(lives, connection) {
                _ if came > 1 => fault(Rule::Will, format!("came {came} times")),
                Expected::None if came > 0 => fault(
                    Rule::Will,
                    "came after DISCONNECT, or of a refused CONNECT".to_owned(),
                ),
                Expected::Once if came == 0 => {
                    fault(
                        Rule::WillMissing,
                        format!(
                            "has not come; its connection ended at {:?} ms",
                            connection.ended_at_ms
                        ),
                    );
                }
                _ => {}
            }
        }
    }
}

fn is_verified(will: &Will) -> bool {
    will.properties.will_delay_interval.unwrap_or(0) == 0
}

enum Expected {
    None,
    Once,
    AtMostOnce,
}

fn expected(lives: &Lives, connection: &Connection) -> Expected {
    let was_read = |at_ms: u64| {
        !lives.fault_near(at_ms, NEAR_MS)
            && connection
                .closed_at_ms
                .is_none_or(|closed| closed <= at_ms + NEAR_MS)
    };
    match (
        connection.outcome,
        connection.ended_at_ms,
        connection.said_goodbye,
    ) {
        (Outcome::Refused, ..) => Expected::None,
        (Outcome::Accepted(_), Some(at_ms), Some(ReasonCode::Success)) if was_read(at_ms) => {
            Expected::None
        }
        (Outcome::Accepted(_), Some(_), None) => Expected::Once,
        _ => Expected::AtMostOnce,
    }
}
