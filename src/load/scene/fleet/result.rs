//! Turns the records of a `fleet` run into figures, faults and notes.

use super::Fleet;
use super::ledger::{Audit, State};
use super::worker::WorkerResult;
use crate::measure::counters::Totals;
use crate::measure::latency::Latency;
use crate::measure::outages::Outages;
use crate::measure::units::{nanos, seconds};
use crate::report::{FigureKey, Outcome, TimesKey};
use crate::scene::report_lost_connections;
use crate::scene::verdict::{RETAINED_LIMITS, Records, Rules, UNCHECKED, Verdict};

const FULL_QUEUES: &str = "the usual cause of missing messages is a subscriber's queue that filled up; check the server's limits \
    (grace-period and max-queue-size in TroupeMQ, max_queued_messages in Mosquitto)";

/// The records at the end of the run, before the cleanup.
pub(super) struct End {
    pub(super) at_ns: u64,
    pub(super) totals: Totals,
    pub(super) outages: Outages,
}

pub(super) fn report(
    fleet: &Fleet,
    audit: &Audit,
    End {
        at_ns,
        totals,
        mut outages,
    }: End,
    parts: Vec<WorkerResult>,
    outcome: &mut Outcome,
) {
    let ledger = fleet.ledger.lock();
    let mut reconnect_times = Latency::new();
    let (mut readings, mut commands) = (Vec::new(), Vec::new());
    for part in parts {
        readings.push(part.readings);
        commands.push(part.commands);
        reconnect_times.add(part.reconnect_times);
        for (device, due_ns) in part.unanswered {
            outages.unanswered(device, due_ns, at_ns);
        }
    }
    let drain_began_ns = at_ns.saturating_sub(nanos(fleet.plan.drain));
    let watcher = fleet.plan.clients() - 1;
    let (events_missing, events_unchecked) = if outages.is_connected_since(watcher, drain_began_ns)
    {
        (audit.events_missing, 0)
    } else {
        (0, audit.events_missing)
    };
    let outages = outages.summary();
    let verify = |records| Records::verify_drained(records, Some(drain_began_ns));
    let (readings_acknowledged, readings) = (acknowledged(&readings), verify(readings));
    let (commands_acknowledged, commands) = (acknowledged(&commands), verify(commands));
    // Lost messages are reported by kind.
    let both = Verdict {
        duplicates: readings.duplicates + commands.duplicates,
        out_of_order: readings.out_of_order + commands.out_of_order,
        sessions_lost: ledger.sessions_lost,
        ..Verdict::default()
    };
    let count = |count: u64| Some(count as f64);
    let has_events = audit.events > 0;
    let figures = [
        (FigureKey::ReadingsMissing, count(readings.lost)),
        (FigureKey::CommandsMissing, count(commands.lost)),
        (
            FigureKey::EventsMissing,
            count(events_missing).filter(|_| has_events),
        ),
        (
            FigureKey::Unchecked,
            count(readings.unchecked + commands.unchecked + events_unchecked),
        ),
        (FigureKey::SessionsLost, count(both.sessions_lost)),
        (FigureKey::StatesWrong, count(audit.states_wrong)),
        (FigureKey::NotBack, count(audit.not_back)),
        (FigureKey::AllBackS, outages.longest_ns.map(seconds)),
        (FigureKey::Readings, count(readings_acknowledged)),
        (FigureKey::Commands, count(commands_acknowledged)),
        (
            FigureKey::Events,
            count(audit.events).filter(|_| has_events),
        ),
        (FigureKey::States, count(audit.states)),
        (FigureKey::Wills, count(audit.wills)),
        (FigureKey::Refused, count(totals.refused)),
        (FigureKey::Doubled, count(both.duplicates)),
        (FigureKey::OutOfOrder, count(both.out_of_order)),
    ];
    for (key, value) in figures {
        if let Some(value) = value {
            outcome.add(key, value);
        }
    }
    report_lost_connections(totals.lost, outcome);
    outcome.add_times(TimesKey::OthersLatency, outages.received);
    outcome.add_times(TimesKey::OthersAcknowledged, outages.acknowledged);
    outcome.add_times(TimesKey::CommandLatency, ledger.command_latency.times());
    outcome.add_times(TimesKey::Reconnect, reconnect_times.times());

    outcome.fault_if(readings.lost, "acknowledged readings missing");
    outcome.fault_if(commands.lost, "acknowledged commands missing");
    outcome.fault_if(events_missing, "lifecycle events missing");
    outcome.fault_if(readings.unchecked, &format!("readings {UNCHECKED}"));
    outcome.fault_if(commands.unchecked, &format!("commands {UNCHECKED}"));
    outcome.fault_if(events_unchecked, &format!("lifecycle events {UNCHECKED}"));
    report_wrong_states(audit, outcome);
    outcome.fault_if(audit.not_back, "clients not back");
    if audit.not_back == 0 {
        outcome.fault_if(audit.unsubscribed, "dashboards without a subscription");
    }
    outcome.fault_if(totals.refused, "messages refused");
    outcome.fault_if(totals.outstanding(), "messages never acknowledged");
    both.add_faults(
        Rules {
            qos: fleet.plan.qos,
            ordered: true,
        },
        outcome,
    );

    if readings.lost + commands.lost + events_missing > 0
        && audit.not_back + both.sessions_lost == 0
    {
        outcome.notes.push(FULL_QUEUES.into());
    }
    if fleet.plan.dashboards == 0 {
        outcome
            .notes
            .push("states were not checked, because there was no dashboard".into());
    }
    if !has_events {
        let reason = match &ledger.watcher_failure {
            Some(failure) => failure.to_string(),
            None => "the server published none on $client-events".into(),
        };
        outcome
            .notes
            .push(format!("lifecycle events were not checked: {reason}"));
    }
}

fn acknowledged(records: &[Records]) -> u64 {
    let streams = records.iter().flat_map(|records| records.sent.values());
    streams
        .map(|sent| sent.count - sent.uncertain.len() as u64)
        .sum()
}

fn report_wrong_states(audit: &Audit, outcome: &mut Outcome) {
    let Some((dashboard, device, state)) = audit.first_wrong else {
        return;
    };
    let shown = match state {
        State::Unknown => "no state",
        State::Online(_) => "the birth message of an earlier connection",
        State::Offline(_) => "a Will",
    };
    outcome.fault_if(
        audit.states_wrong,
        &format!("wrong states; for example, dashboard {dashboard} has {shown} for the connected device {device}"),
    );
    if state == State::Unknown {
        outcome.notes.push(RETAINED_LIMITS.into());
    }
}
