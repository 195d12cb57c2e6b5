//! Operations of real devices that the comparison with other brokers does not time. Each scene
//! reports the nodes' cost as a ratio to a control of the same run.
//!
//! `common/environment.rs` lists the environment variables.

mod connection;

use std::ops::Range;

use crate::common::environment::pick;
use crate::common::nodes::{Shape, Trio, free_address};
use crate::common::suite::{Order, Run, Scene, Suite};
use crate::common::{Failure, proc};
use connection::{Connection, PUBACK, PUBLISH, SUBACK, UNSUBACK, publish, subscribe, unsubscribe};

const QUEUE_MAX: usize = 10_000;

pub(crate) const SUITE: Suite = Suite {
    scenes: &[
        Scene::new(
            "retained",
            "a burst of SUBSCRIBEs that find retained messages",
            retained,
        ),
        Scene::new("in-turn", "SUBSCRIBE and PUBLISH in turn", in_turn),
        Scene::new("large", "large messages for a persistent session", large),
        Scene::new("join", "a member joins and leaves a large group", join),
        Scene::new(
            "search",
            "a search in the subscriptions of one session",
            search,
        ),
    ],
    order: Order::ByScene,
    ..Suite::new(
        "devices",
        "bursts, large messages, large groups and large sessions",
    )
};

/// The cost of one operation on all nodes.
struct Cost {
    cpu_us: f64,
    /// The entries that one node adds to its logs.
    entries: f64,
}

fn cost(
    trio: &Trio,
    count: usize,
    work: impl FnOnce() -> Result<(), Failure>,
) -> Result<Cost, Failure> {
    let entries = || trio.sum("troupemq_raft_last_log_index") / trio.nodes.len() as f64;
    let cpu_us = || {
        let pids = trio.nodes.iter().filter_map(|node| node.pid());
        pids.map(|pid| Ok(proc::precise_cpu_time(pid)?.as_secs_f64() * 1e6))
            .sum::<Result<f64, Failure>>()
    };
    let (first_entry, first_us) = (entries(), cpu_us()?);
    work()?;
    Ok(Cost {
        cpu_us: (cpu_us()? - first_us) / count as f64,
        entries: (entries() - first_entry) / count as f64,
    })
}

fn report_cpu(run: &mut Run<'_>, what: &str, [case, control]: &[Cost; 2], max: f64) {
    let ratio = case.cpu_us / control.cpu_us;
    let value = format!(
        "{ratio:.1} ({:.0} µs to {:.0} µs)",
        case.cpu_us, control.cpu_us
    );
    run.add_goal(
        &format!("CPU, {what}"),
        value,
        &format!("at most {max}"),
        ratio <= max,
    );
}

fn report_entries(run: &mut Run<'_>, what: &str, cost: &Cost) {
    let value = format!("{:.3}", cost.entries);
    run.add_goal(
        &format!("log entries, {what}"),
        value,
        "at most 0.1",
        cost.entries <= 0.1,
    );
}

fn retained(run: &mut Run<'_>) -> Result<(), Failure> {
    let count = pick(2_000, 200);
    let trio = run.start(QUEUE_MAX, "")?;
    let address = trio.nodes[0].mqtt;
    let topic = |n| format!("config/{n}");
    let messages: Vec<_> = (0..count)
        .map(|n| publish(n, &topic(n), 64, true))
        .collect();
    Connection::open(address, "source", false)?.exchange(&messages, &[(PUBACK, count)])?;
    let burst: Vec<_> = (0..count).map(|n| subscribe(n, [topic(n)])).collect();
    let measure = |id, is_persistent| {
        let mut gateway = Connection::open(address, id, is_persistent)?;
        cost(&trio, count, || {
            gateway.exchange(&burst, &[(SUBACK, count), (PUBLISH, count)])
        })
    };
    let costs = [measure("persistent", true)?, measure("clean", false)?];
    report_entries(run, "a SUBSCRIBE that finds a retained message", &costs[0]);
    report_cpu(run, "such a SUBSCRIBE, persistent to clean", &costs, 3.0);
    Ok(())
}

fn in_turn(run: &mut Run<'_>) -> Result<(), Failure> {
    let count = pick(2_000, 200);
    let trio = run.start(QUEUE_MAX, "")?;
    let measure = |id: &str, is_sorted| {
        let pair = |n| {
            let topic = format!("{id}/{n}");
            [
                subscribe(n, [format!("{topic}/set")]),
                publish(count + n, &topic, 64, true),
            ]
        };
        let mut burst: Vec<_> = (0..count).flat_map(pair).collect();
        if is_sorted {
            burst.sort_by_key(|packet| packet[0] >> 4 == PUBLISH);
        }
        let mut hub = Connection::open(trio.nodes[0].mqtt, id, false)?;
        cost(&trio, 2 * count, || {
            hub.exchange(&burst, &[(SUBACK, count), (PUBACK, count)])
        })
    };
    let costs = [measure("in-turn", false)?, measure("sorted", true)?];
    report_entries(run, "SUBSCRIBE and PUBLISH in turn", &costs[0]);
    report_cpu(run, "in turn to all SUBSCRIBEs first", &costs, 3.0);
    Ok(())
}

fn large(run: &mut Run<'_>) -> Result<(), Failure> {
    let trio = run.start(QUEUE_MAX, "")?;
    let subscribed = |id: &str, is_persistent| {
        let mut client = Connection::open(trio.nodes[0].mqtt, id, is_persistent)?;
        client.exchange(&[subscribe(0, [id.to_owned()])], &[(SUBACK, 1)])?;
        Ok::<_, Failure>(client)
    };
    let mut source = Connection::open(trio.nodes[0].mqtt, "source", false)?;
    let mut persistent = subscribed("persistent", true)?;
    let mut clean = subscribed("clean", false)?;
    for kib in [64, 1_024, 10_240] {
        let count = (pick(102_400, 10_240) / kib).min(500);
        let mut measure = |topic, subscriber: &mut Connection| {
            let message = [publish(0, topic, kib * 1024, false)];
            cost(&trio, count, || {
                (0..count).try_for_each(|_| {
                    source.exchange(&message, &[(PUBACK, 1)])?;
                    subscriber.exchange(&[], &[(PUBLISH, 1)])
                })
            })
        };
        let costs = [
            measure("persistent", &mut persistent)?,
            measure("clean", &mut clean)?,
        ];
        report_cpu(
            run,
            &format!("a message of {kib} KiB, persistent to clean"),
            &costs,
            3.0,
        );
    }
    Ok(())
}

fn join(run: &mut Run<'_>) -> Result<(), Failure> {
    const GROUP: &str = "$share/pool/job";
    const CHANGES: usize = 200;
    let few = pick(100, 10);
    let trio = run.start(QUEUE_MAX, "")?;
    let address = trio.nodes[0].mqtt;
    let joining = [subscribe(0, [GROUP.to_owned()])];
    let mut joiner = Connection::open(address, "joiner", false)?;
    let mut members = Vec::new();
    let mut measure = |count: usize| {
        while members.len() < count {
            let mut member =
                Connection::open(address, &format!("worker-{}", members.len()), false)?;
            member.exchange(&joining, &[(SUBACK, 1)])?;
            members.push(member);
        }
        // The members leave their few messages unacknowledged. Those make the dispatcher run.
        cost(&trio, CHANGES, || {
            (0..CHANGES).try_for_each(|_| {
                joiner.exchange(&joining, &[(SUBACK, 1)])?;
                joiner.exchange(&[publish(1, "job", 64, false)], &[(PUBACK, 1)])?;
                joiner.exchange(&[unsubscribe(GROUP)], &[(UNSUBACK, 1)])
            })
        })
    };
    let small = measure(few)?;
    let costs = [measure(30 * few)?, small];
    report_cpu(
        run,
        &format!("joining {} members to {few}", 30 * few),
        &costs,
        1.5,
    );
    Ok(())
}

fn search(run: &mut Run<'_>) -> Result<(), Failure> {
    const SEARCHES: usize = 10;
    let few = pick(9_000, 1_000);
    let api = free_address()?;
    let shape = Shape {
        nodes: run.nodes,
        queue_max: QUEUE_MAX,
        rest_port: Some(api.port()),
        ..Shape::default()
    };
    let trio = Trio::start_as(run.program, &shape)?;
    let _already_installed =
        tokio_rustls::rustls::crypto::aws_lc_rs::default_provider().install_default();
    let http = reqwest::blocking::Client::builder()
        .no_proxy()
        .tls_certs_only([])
        .build()?;
    let url = format!("http://{api}/api/v1/mqtt/subscriptions?filter=device/7");
    let mut gateway = Connection::open(trio.nodes[0].mqtt, "gateway", true)?;
    let mut measure = |added: Range<usize>| {
        for first in added.step_by(1_000) {
            let filters = (first..first + 1_000).map(|n| format!("device/{n}"));
            gateway.exchange(&[subscribe(0, filters)], &[(SUBACK, 1)])?;
        }
        crate::common::measure::settle(&trio);
        cost(&trio, SEARCHES, || {
            (0..SEARCHES).try_for_each(|_| {
                let page = http.get(&url).send()?.error_for_status()?.text()?;
                assert!(page.contains("device/7"), "{page}");
                Ok(())
            })
        })
    };
    let small = measure(0..few)?;
    let costs = [measure(few..10 * few)?, small];
    report_cpu(
        run,
        &format!("a search in {} subscriptions to {few}", 10 * few),
        &costs,
        12.0,
    );
    Ok(())
}
