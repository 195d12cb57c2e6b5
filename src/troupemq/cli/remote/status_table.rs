//! The text of `troupemq cluster status`.

use std::cmp::Reverse;
use std::fmt::Write as _;

use indicatif::BinaryBytes;
use troupemq_admin::rest::model::{GroupReport, MemberReport, QuorumReport, StatusReport};

pub(super) fn table(status: &StatusReport) -> String {
    let mut out = String::new();
    write_summary(&mut out, status);
    out.push('\n');
    write_members(&mut out, status);
    out.push('\n');
    write_groups(&mut out, status);
    out
}

fn write_summary(out: &mut String, status: &StatusReport) {
    let id = status.cluster_id.as_deref().unwrap_or("none yet");
    _ = writeln!(
        out,
        "node     {} (TroupeMQ {})\ncluster  {id}",
        status.node, status.version
    );
    if let Some(version) = status.cluster_version {
        _ = writeln!(out, "version  cluster version {version}");
    }
    match &status.waiting_for {
        _ if status.ready => out.push_str("ready    yes\n"),
        Some(waiting) => {
            _ = writeln!(
                out,
                "ready    no, for {} s: waiting for {}",
                waiting.for_ms / 1000,
                waiting.what
            )
        }
        None => out.push_str("ready    no\n"),
    }
    write_memory(out, status);
    if let Some(QuorumReport {
        voters,
        reachable,
        margin,
        ..
    }) = &status.quorum
    {
        _ = writeln!(
            out,
            "quorum   {reachable} of {voters} voters reachable, margin {margin}"
        );
        if status.members.len() == 2 {
            out.push_str(
                "warning  a cluster of two nodes tolerates no failure; add a third node\n",
            );
        }
    }
    status
        .warnings
        .iter()
        .for_each(|warning| _ = writeln!(out, "warning  {warning}"));
}

/// Describes the fullest member, because that one decides what the cluster refuses.
fn write_memory(out: &mut String, status: &StatusReport) {
    let fullest = status
        .memory
        .iter()
        .max_by_key(|(_, it)| (it.full, it.percent));
    let Some((name, memory)) = fullest else {
        return;
    };
    _ = writeln!(
        out,
        "memory   {} % of the mark of {}; {name} uses {} of {}",
        memory.percent,
        BinaryBytes(memory.mark),
        BinaryBytes(memory.used),
        BinaryBytes(memory.limit)
    );
    let mut parts: Vec<_> = memory
        .parts
        .iter()
        .filter(|(_, bytes)| **bytes > 0)
        .collect();
    parts.sort_by_key(|(_, bytes)| Reverse(**bytes));
    let parts: Vec<_> = parts
        .into_iter()
        .map(|(kind, bytes)| format!("{kind} {}", BinaryBytes(*bytes)))
        .collect();
    if !parts.is_empty() {
        _ = writeln!(out, "counted  {}", parts.join(", "));
    }
}

fn write_members(out: &mut String, status: &StatusReport) {
    let zones = &status.zones;
    // The last column stays blank in a cluster without zones.
    let (zone_head, no_zone) = if zones.is_empty() {
        ("", "")
    } else {
        ("ZONE", "-")
    };
    let own_delays = status.delays.get(&status.node);
    let members = status.members.iter().map(|member| {
        let round_trip = own_delays.and_then(|it| it.rtt.get(&member.name));
        let throttled = status.delays.get(&member.name).and_then(|it| it.throttled);
        [
            member.name.clone(),
            if member.address.is_empty() {
                "-".to_owned()
            } else {
                member.address.clone()
            },
            state(member).to_owned(),
            member.version.clone().unwrap_or_else(|| "-".to_owned()),
            member
                .protocol
                .map_or_else(|| "-".to_owned(), |(min, max)| format!("{min}..{max}")),
            member.incarnation.to_string(),
            status
                .flushes
                .get(&member.name)
                .map_or_else(|| "-".to_owned(), |it| format!("{:.1}ms", it.milliseconds)),
            round_trip.map_or_else(|| "-".to_owned(), |ms| format!("{ms:.1}ms")),
            throttled.map_or_else(|| "-".to_owned(), |percent| format!("{percent}%")),
            zones
                .get(&member.name)
                .map_or(no_zone, String::as_str)
                .to_owned(),
        ]
    });
    columns(
        out,
        [
            "MEMBER",
            "ADDRESS",
            "STATE",
            "VERSION",
            "PROTOCOL",
            "INCARNATION",
            "FLUSH",
            "RTT",
            "THROTTLED",
            zone_head,
        ],
        members,
    );
}

fn write_groups(out: &mut String, status: &StatusReport) {
    let groups = status.groups.iter().map(|group| {
        [
            group.name.clone(),
            group.leader.clone().unwrap_or_else(|| "none".to_owned()),
            group.term.to_string(),
            replicas(group),
            group.last_log_index.to_string(),
            group.applied_index.to_string(),
            group.lag.to_string(),
        ]
    });
    columns(
        out,
        [
            "GROUP",
            "LEADER",
            "TERM",
            "VOTERS (LEARNERS)",
            "LOG",
            "APPLIED",
            "LAG",
        ],
        groups,
    );
}

fn state(member: &MemberReport) -> &'static str {
    match (member.alive, member.connected, member.draining) {
        (true, true, true) => "draining",
        (true, true, false) => "alive",
        (true, false, _) => "unreachable",
        (false, true, _) => "starting",
        (false, false, _) => "dead",
    }
}

fn replicas(group: &GroupReport) -> String {
    if group.voters.is_empty() {
        return "unknown".to_owned();
    }
    let voters = group.voters.join(",");
    let all = if group.learners.is_empty() {
        voters
    } else {
        format!("{voters} ({})", group.learners.join(","))
    };
    if group.changing {
        format!("{all}, changing")
    } else {
        all
    }
}

fn columns<const N: usize>(
    out: &mut String,
    head: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) {
    let rows: Vec<[String; N]> = std::iter::once(head.map(str::to_owned))
        .chain(rows)
        .collect();
    let width = |column: usize| {
        rows.iter()
            .map(|row| row[column].chars().count())
            .max()
            .unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);
    for row in &rows {
        let cells: Vec<String> = row
            .iter()
            .zip(widths)
            .map(|(cell, width)| format!("{cell:<width$}"))
            .collect();
        _ = writeln!(out, "{}", cells.join("  ").trim_end());
    }
}

#[cfg(test)]
mod tests {
    use troupemq_admin::rest::model::Waiting;

    use super::*;

    #[test]
    fn the_status_table_shows_members_and_groups() {
        let member = |name: &str, alive, connected| MemberReport {
            name: name.to_owned(),
            address: format!("{name}:7000"),
            alive,
            connected,
            version: alive.then(|| "1.2.3".to_owned()),
            protocol: alive.then_some((2, 3)),
            ..MemberReport::default()
        };
        let plain = StatusReport {
            node: "node1".to_owned(),
            waiting_for: Some(Waiting {
                what: "a leader of group 0".to_owned(),
                since_ms: 0,
                for_ms: 61_000,
            }),
            members: vec![
                member("node1", true, true),
                member("a-longer-name", false, false),
            ],
            groups: vec![GroupReport {
                name: "meta".to_owned(),
                voters: vec!["node1".to_owned(), "node2".to_owned()],
                learners: vec!["node6".to_owned()],
                ..GroupReport::default()
            }],
            warnings: vec!["settings differ".to_owned()],
            quorum: Some(QuorumReport {
                voters: 2,
                reachable: 1,
                margin: -1,
                unreachable: vec!["node2".to_owned()],
            }),
            cluster_version: Some(9),
            ..StatusReport::default()
        };
        let flushes = r#"{"node1": {"milliseconds": 4.21, "utilization": 9, "saturated": false}}"#;
        let mut detailed = plain.clone();
        detailed.flushes = serde_json::from_str(flushes).unwrap();
        detailed.zones.insert("node1".to_owned(), "a".to_owned());
        let delays = r#"{"node1": {"throttled": 90, "rtt": {"a-longer-name": 10.04}}}"#;
        detailed.delays = serde_json::from_str(delays).unwrap();
        let zoned = table(&detailed);
        for end in [
            "INCARNATION  FLUSH  RTT     THROTTLED  ZONE",
            "2..3      0            4.2ms  -       90%        a",
            "-         0            -      10.0ms  -          -",
        ] {
            assert!(
                zoned.lines().any(|line| line.ends_with(end)),
                "no {end:?} in\n{zoned}"
            );
        }
        let text = table(&plain);
        for line in [
            "cluster  none yet",
            "version  cluster version 9",
            "ready    no, for 61 s: waiting for a leader of group 0",
            "quorum   1 of 2 voters reachable, margin -1",
            "warning  a cluster of two nodes tolerates no failure; add a third node",
            "warning  settings differ",
            "node1          node1:7000          alive  1.2.3    2..3      0            -      -    -",
            "a-longer-name  a-longer-name:7000  dead   -        -         0            -      -    -",
            "meta   none    0     node1,node2 (node6)  0    0        0",
        ] {
            assert!(
                text.lines().any(|found| found == line),
                "no {line:?} in\n{text}"
            );
        }
    }
}
