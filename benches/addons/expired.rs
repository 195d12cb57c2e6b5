//! Measures the delay from a message's expiry to its arrival on `$expired`, for offline sessions
//! that queue messages with mixed expiry.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::task::LocalSet;
use troupemq_mqtt::QoS;
use troupemq_mqtt::packet::Publish;

use super::analyst::{Analyst, LIVE_S, SESSION_S};
use super::publishers::{Message, Next, Publishers};
use super::settings::{Settings, addon};
use crate::Failure;
use crate::common::client;
use crate::common::new_runtime;
use crate::common::nodes::{Shape, Trio};
use crate::common::report::{Report, Times};

const P99_GOAL_MS: f64 = 1000.0;
/// Timeout for all reports after the last message has expired.
const ALL_WITHIN: Duration = Duration::from_secs(60);

/// How often each report arrived, and how late.
#[derive(Default)]
struct Seen {
    times: Vec<u32>,
    delays: Times,
    /// From expiry to `hmq-exp-timestamp`.
    noticed: Times,
}

pub(crate) fn run(settings: &Settings, nodes: usize, report: &mut Report) -> Result<(), Failure> {
    let more = addon("expired-messages-topic", true);
    let shape = Shape {
        nodes,
        queue_max: settings.messages + 1_000,
        more: &more,
        ..Shape::default()
    };
    let trio = Trio::start_as(&settings.program, &shape)?;
    trio.wait_spread()?;
    let addresses = trio.mqtt();
    let server = addresses[nodes - 1];
    let reader = |session_s| {
        let seen = Arc::new(Mutex::new(Seen {
            times: vec![0; settings.messages],
            ..Seen::default()
        }));
        let sees = Arc::clone(&seen);
        let analyst = Analyst::start(server, session_s, Some("$expired/#"), move |message| {
            sees.lock().unwrap().take(message)
        })?;
        Ok::<_, Failure>((analyst, seen))
    };
    let readers = [
        (reader(LIVE_S)?, "session ends with its connection"),
        (reader(SESSION_S)?, "session persists"),
    ];
    let runtime = new_runtime()?;
    let began = Instant::now();
    let (filled, last) = LocalSet::new().block_on(&runtime, async {
        for number in 0..settings.sessions {
            let mut client = client::connect(
                addresses[number % nodes],
                &format!("away-{number}"),
                false,
                SESSION_S,
            )
            .await?;
            client.subscribe(&topic(number), QoS::AtLeastOnce).await?;
            client.disconnect().await?;
        }
        let filling = Instant::now();
        let last = Rc::new(Cell::new(0));
        let next = messages(settings, &last);
        Publishers::start(settings.publishers, settings.window, &addresses, &next)
            .await?
            .finish()
            .await?;
        Ok::<_, Failure>((filling.elapsed(), last.get()))
    })?;
    let all_by = Duration::from_millis(last.saturating_sub(wall_ms())) + ALL_WITHIN;
    let all_by = Instant::now() + all_by;
    let mut missing = false;
    for ((analyst, _), _) in &readers {
        missing |= analyst
            .wait_for(
                settings.messages as u64,
                all_by.saturating_duration_since(Instant::now()),
            )
            .is_none();
    }
    eprintln!(
        "      filled in {:.1} s, done after {:.1} s",
        filled.as_secs_f64(),
        began.elapsed().as_secs_f64()
    );
    let (from, to) = settings.expiry_s;
    for ((analyst, seen), name) in readers {
        analyst.finish()?;
        let seen = seen.lock().unwrap();
        let wrong = seen.times.iter().filter(|times| **times != 1).count();
        if missing || wrong > 0 {
            return Err(format!(
                "{wrong} of {} messages did not arrive exactly once at a subscriber whose {name}",
                settings.messages
            )
            .into());
        }
        let what = format!(
            "`$expired`, {} messages queued, {from} to {to} s each, {nodes} node(s): expiry to arrival at a subscriber whose {name}",
            settings.messages
        );
        report.times(&what, "TroupeMQ", &seen.delays, Some(P99_GOAL_MS));
        report.times(
            "of which, until the message left its queue",
            "TroupeMQ",
            &seen.noticed,
            None,
        );
    }
    Ok(())
}

/// Generates messages for all sessions in turn. Each contains its number and its expiry time by the
/// publisher's clock. The broker's interval starts slightly later, so delays are slightly
/// overstated. `last` is set to the latest expiry.
fn messages(settings: &Settings, last: &Rc<Cell<u64>>) -> Next {
    let draws = RefCell::new(StdRng::seed_from_u64(settings.seed));
    let number = Cell::new(0);
    let last = Rc::clone(last);
    let total = settings.messages;
    let sessions = settings.sessions;
    let payload_bytes = settings.payload_bytes;
    let (from, to) = settings.expiry_s;
    Rc::new(move || {
        let this = number.get();
        if this == total {
            return None;
        }
        number.set(this + 1);
        let expiry_s = draws.borrow_mut().random_range(from..=to);
        let expires_ms = wall_ms() + u64::from(expiry_s) * 1000;
        last.set(last.get().max(expires_ms));
        let mut payload = [this as u64, expires_ms]
            .map(u64::to_be_bytes)
            .as_flattened()
            .to_vec();
        payload.resize(payload_bytes, b'.');
        Some(Message {
            topic: topic(this % sessions),
            payload,
            expiry_s: Some(expiry_s),
        })
    })
}

impl Seen {
    fn take(&mut self, message: &Publish) -> bool {
        let number = |at: usize| {
            message
                .payload
                .get(at..at + 8)
                .and_then(|eight| <[u8; 8]>::try_from(eight).ok())
                .map(u64::from_be_bytes)
        };
        let (Some(this), Some(expires_ms)) = (number(0), number(8)) else {
            return false;
        };
        let Some(times) = usize::try_from(this)
            .ok()
            .and_then(|this| self.times.get_mut(this))
        else {
            return false;
        };
        *times += 1;
        self.delays
            .push(Duration::from_millis(wall_ms().saturating_sub(expires_ms)));
        let told = message
            .properties
            .user_properties
            .iter()
            .find(|(name, _)| name == "hmq-exp-timestamp");
        if let Some(at_ms) = told.and_then(|(_, value)| value.parse::<u64>().ok()) {
            self.noticed
                .push(Duration::from_millis(at_ms.saturating_sub(expires_ms)));
        }
        true
    }
}

fn topic(session: usize) -> String {
    format!("q/{session}")
}

fn wall_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| {
            u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
        })
}
