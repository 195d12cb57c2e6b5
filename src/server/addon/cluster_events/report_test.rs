//! Three nodes as node 1 sees them.

use super::super::record::{Gap, Head};
use super::*;

const NONE: [&str; 0] = [];

impl Shards for Vec<CutOff> {
    fn cut_offs(&self, _: NodeId, _: Incarnation) -> Vec<CutOff> {
        self.clone()
    }

    fn has_clients(&self, _: NodeId, _: Incarnation) -> bool {
        false
    }
}

#[derive(Default)]
struct Trio {
    record: Record,
    view: View,
    observer: Observer,
    notices: BTreeMap<NodeId, Notice>,
    stops: BTreeMap<NodeId, Stop>,
    cut_offs: Vec<CutOff>,
    last: Option<Event>,
}

impl Trio {
    fn new() -> Self {
        let mut trio = Self::without_record();
        assert_eq!(trio.pass(100), NONE);
        trio
    }

    fn without_record() -> Self {
        let mut trio = Self::default();
        trio.view.own = 1;
        trio.view.now_ms = 100_000;
        trio.view.has_majority = true;
        trio.view.groups = vec![GroupStatus {
            name: "0".into(),
            leader: Some(3),
            voters: vec![1, 2, 3],
            ..GroupStatus::default()
        }];
        (1..=3).for_each(|node| trio.start(node));
        trio
    }

    fn start(&mut self, id: NodeId) {
        let incarnation = self.view.now_ms;
        let firsts = &mut self.view.first_incarnations;
        firsts.entry(id).or_insert(incarnation);
        self.view.members.retain(|it| it.id != id);
        self.view.members.push(MemberStatus {
            id,
            name: format!("n{id}"),
            incarnation,
            alive: true,
            connected: true,
            ..MemberStatus::default()
        });
        let notice = self.notices.entry(id).or_default();
        notice.incarnation = incarnation;
        notice.gap.to_ms = incarnation;
        notice.dropped = (1..10).map(|id| (id, 0)).collect();
    }

    fn member(&mut self, id: NodeId) -> &mut MemberStatus {
        self.view.members.iter_mut().find(|it| it.id == id).unwrap()
    }

    fn notice(&mut self, id: NodeId) -> &mut Notice {
        self.notices.get_mut(&id).unwrap()
    }

    /// Ends a node's incarnation before it has stored a notice.
    fn lose_early(&mut self, id: NodeId) {
        self.notices.remove(&id);
        let member = self.member(id);
        (member.alive, member.connected) = (false, false);
    }

    /// Each event as its type, its node and the tolerated failures.
    fn pass(&mut self, ms: u64) -> Vec<String> {
        self.view.now_ms += ms;
        self.observer.observe(&self.view);
        let facts = Facts {
            view: &self.view,
            observer: &self.observer,
            notices: &self.notices,
            stops: &self.stops,
            shards: &self.cut_offs,
        };
        let (next, events) = advance(&self.record, facts);
        self.record = next;
        self.last = events.last().cloned();
        let shown =
            |it: &Event| format!("{} {} {}", it.kind.name(), it.node, it.tolerated_failures);
        events.iter().map(shown).collect()
    }

    /// Node 3 is lost with three clients, of which two return.
    fn after_a_crash() -> Self {
        let mut trio = Self::new();
        trio.member(3).connected = false;
        assert_eq!(trio.pass(900), NONE, "a broken link is no event");
        let mut cut_off = CutOff::default();
        (cut_off.node, cut_off.incarnation, cut_off.clients) = (3, 100_000, 3);
        (cut_off.first_ms, cut_off.last_ms) = (101_100, 101_900);
        cut_off.returned_to = [(2, 2)].into();
        cut_off.returns = [(0, 1), (400, 1)].into();
        cut_off.last_return_after_ms = 400;
        trio.cut_offs.push(cut_off);
        trio.view.groups[0].leader = Some(2);
        trio.member(3).alive = false;
        trio.notice(2).dropped.insert(1, 12);
        assert_eq!(trio.pass(1_000), ["NODE_LOST n3 0"]);
        trio
    }
}

#[test]
fn a_failover_with_a_missing_client_ends_after_a_minute_even_under_a_new_reporter() {
    let mut trio = Trio::after_a_crash();
    trio.observer = Observer::default();
    assert_eq!(trio.pass(59_999), NONE);
    assert_eq!(trio.pass(1), ["FAILOVER_ENDED n3 0"]);
    let message = trio.last.take().unwrap().message(None).unwrap();
    assert_eq!(message.topic, "$cluster-events/failover-ended/n3");
    let expected = concat!(
        r#"{"sequence":102001,"type":"FAILOVER_ENDED","node":"n3","cause":"LOST","#,
        r#""timestamp":162000,"#,
        r#""toleratedFailures":0,"failover":1,"summary":{"startedAt":101000,"clientsCutOff":3,"#,
        r#""clientsBack":2,"clientsMissing":1,"sessionsEnded":0,"medianReconnectMs":100,"#,
        r#""lastReconnectMs":500,"messagesDropped":12,"incomplete":false},"message":"The failover "#,
        r#"of n3 has ended. 2 of 3 clients came back after 0.5 s, and the cluster dropped 12 messages."}"#
    );
    assert_eq!(message.payload, expected);
    let before = trio.record.clone();
    trio.cut_offs.clear();
    assert_eq!(trio.pass(100), NONE);
    assert_eq!(trio.record, before, "the record outlives the cut-offs");
    trio.start(3);
    assert_eq!(trio.pass(100), ["NODE_BACK n3 1"]);
}

#[test]
fn each_drop_has_a_reason_even_if_an_older_release_counted_it() {
    let mut trio = Trio::after_a_crash();
    let text = r#"{"incarnation":100000,"draining_since_ms":null,"gap":{"from_ms":null,
        "to_ms":100000},"dropped":{"1":7},"drop_reasons":{"1":{"Gone":2,"Lost":5}}}"#;
    *trio.notice(1) = same_again(text);
    trio.pass(100);
    let failover = &trio.record.failovers[&1];
    let stored = serde_json::to_string(failover).unwrap();
    assert!(stored.ends_with(r#""drop_reasons":{"1":{"Gone":2,"Lost":5}}}"#));
    let expected = [("Gone", 2), ("Lost", 5), ("Unknown", 12)];
    assert_eq!(
        failover.dropped_by_reason(),
        BTreeMap::from(expected.map(|(reason, count)| (reason.to_owned(), count)))
    );
}

#[test]
fn a_failover_counts_the_sessions_of_clients_that_cannot_return_and_awaits_none_of_them() {
    let mut trio = Trio::after_a_crash();
    trio.cut_offs[0].returned_to = [(2, 3)].into();
    trio.pass(100);
    trio.cut_offs[0].sessions_ended = 6;
    assert_eq!(trio.pass(1_500), ["FAILOVER_ENDED n3 0"]);
    let sentence = trio.last.take().unwrap().sentence();
    assert!(sentence.ends_with("6 clients had no persistent session."));
}

#[test]
fn a_drain_a_stop_a_removal_and_a_join_are_told_apart() {
    let mut trio = Trio::new();
    trio.notice(2).draining_since_ms = Some(100_100);
    assert_eq!(trio.pass(100), ["NODE_DRAINED n2 1"]);
    assert_eq!(trio.pass(1_500), ["FAILOVER_ENDED n2 1"]);
    trio.notice(2).draining_since_ms = None;
    assert_eq!(trio.pass(100), ["NODE_BACK n2 1"]);
    let (incarnation, at_ms) = (100_000, trio.view.now_ms);
    trio.stops.insert(2, Stop { incarnation, at_ms });
    assert_eq!(trio.pass(100), NONE);
    trio.member(2).alive = false;
    assert_eq!(trio.pass(5_000), ["NODE_STOPPED n2 0"]);
    trio.view.members.retain(|it| it.id != 2);
    assert_eq!(trio.pass(1_500), ["NODE_LEFT n2 0", "FAILOVER_ENDED n2 0"]);
    trio.start(4);
    assert_eq!(trio.pass(100), NONE);
    trio.view.groups[0].voters = vec![1, 3, 4];
    assert_eq!(trio.pass(100), ["NODE_JOINED n4 1"]);
}

#[test]
fn a_loss_before_the_record_began_is_reported() {
    let mut trio = Trio::without_record();
    trio.lose_early(3);
    assert_eq!(trio.pass(100), NONE);
    assert_eq!(trio.pass(100), ["NODE_LOST n3 0"]);
}

#[test]
fn a_restart_before_the_record_began_is_reported() {
    let mut trio = Trio::without_record();
    let (incarnation, at_ms) = (100_000, 100_050);
    trio.stops.insert(3, Stop { incarnation, at_ms });
    trio.view.now_ms += 1_000;
    trio.start(3);
    assert_eq!(trio.pass(100), NONE);
    assert_eq!(trio.pass(100), ["NODE_STOPPED n3 0", "NODE_BACK n3 1"]);
}

#[test]
fn the_loss_of_a_new_member_without_a_notice_is_reported() {
    let mut trio = Trio::new();
    trio.start(4);
    trio.lose_early(4);
    assert_eq!(trio.pass(100), ["NODE_JOINED n4 1"]);
    assert_eq!(trio.pass(100), ["NODE_LOST n4 1"]);
}

#[test]
fn a_loss_under_a_release_without_the_record_is_not_reported_again() {
    let mut trio = Trio::without_record();
    trio.view.first_incarnations.remove(&3);
    trio.lose_early(3);
    assert_eq!([trio.pass(100), trio.pass(100)], [NONE, NONE]);
}

#[test]
fn a_fast_rolling_restart_is_reported_in_its_true_order() {
    let mut trio = Trio::after_a_crash();
    let (incarnation, at_ms) = (100_000, trio.view.now_ms);
    trio.stops.insert(2, Stop { incarnation, at_ms });
    trio.member(2).alive = false;
    assert_eq!(trio.pass(50), NONE);
    // Node 3 was ready before that stop, but its notice arrives only now.
    trio.start(3);
    assert_eq!(trio.pass(500), ["NODE_BACK n3 1", "NODE_STOPPED n2 0"]);
}

#[test]
fn a_loss_takes_nothing_from_an_earlier_freeze_and_adds_nothing_to_an_earlier_failover() {
    let mut trio = Trio::after_a_crash();
    trio.start(3);
    trio.view.silent = vec![2];
    trio.pass(100);
    trio.view.silent.clear();
    trio.pass(2_000);
    trio.member(2).connected = false;
    trio.view.groups[0].leader = Some(3);
    trio.pass(8_000);
    trio.member(2).alive = false;
    assert_eq!(trio.pass(900), ["NODE_LOST n2 0"]);
    assert_eq!(trio.record.failovers[&2].started_ms, trio.view.now_ms - 900);
    assert_eq!(trio.record.failovers[&1].leadership_regained, []);
}

#[test]
fn the_restart_of_a_drained_node_does_not_hide_the_loss_of_the_majority() {
    let mut trio = Trio::new();
    trio.member(2).draining = true;
    trio.notice(2).draining_since_ms = Some(100_100);
    trio.pass(2_000);
    trio.member(2).draining = false;
    trio.member(2).connected = false;
    trio.view.has_majority = false;
    trio.pass(100);
    let outage_ms = trio.view.now_ms;
    trio.member(2).connected = true;
    trio.view.has_majority = true;
    trio.pass(7_000);
    trio.member(2).alive = false;
    trio.pass(300);
    assert!(trio.record.failovers[&1].majority_lost);
    assert!(trio.record.head.members[&2].witnessed_ms < outage_ms);
}

#[test]
fn only_a_gap_that_all_live_nodes_share_is_an_outage() {
    let mut trio = Trio::new();
    let mut gap = |node, from_ms, to_ms| {
        let from_ms = Some(from_ms);
        trio.notice(node).gap = Gap { from_ms, to_ms };
        trio.pass(10_000)
    };
    assert_eq!(gap(1, 101_000, 103_000), NONE);
    assert_eq!(gap(2, 104_000, 108_000), NONE);
    assert_eq!(gap(3, 105_000, 109_000), NONE);
    assert_eq!(gap(1, 104_500, 108_500), ["MAJORITY_RESTORED n1 1"]);
    assert_eq!(gap(1, 104_500, 108_500), NONE);
}

#[test]
fn the_loss_of_the_node_that_was_ready_first_is_no_outage() {
    for (from_ms, after_ms) in [(None, 1_000), (Some(100_150), 3_600_000)] {
        let mut trio = Trio::new();
        for node in [1, 2] {
            trio.notice(node).gap = Gap {
                from_ms,
                to_ms: 100_200,
            };
        }
        assert_eq!(trio.pass(after_ms), NONE);
        trio.member(3).connected = false;
        trio.member(3).alive = false;
        assert_eq!(trio.pass(100), ["NODE_LOST n3 0"]);
    }
}

#[test]
fn only_the_newest_failovers_are_kept() {
    let mut trio = Trio::new();
    for _ in 0..FAILOVERS_MAX + 5 {
        trio.start(3);
        trio.pass(100);
    }
    assert!(trio.record.failovers.keys().copied().eq(6..=105));
}

/// Never change these texts. Every later release must read them.
#[test]
fn the_first_format_is_read() {
    let mut trio = Trio::after_a_crash();
    let failover = r#"{"id":1,"node":3,"name":"n3","incarnation":100000,"cause":"LOST",
        "observer":"n1","skew_ms":0,"started_ms":101000,"dead_ms":102000,"emptied_ms":102000,
        "ended_ms":null,"returned_ms":null,"removed_ms":null,"majority_lost":false,
        "leadership":[{"group":"0","to":["n2",102000]}],"leadership_regained":[],
        "clients":{"cut_off":3,"sessions_ended":0,"back":2,"back_on":{"n2":2},
        "first_cut_off_ms":101100,"last_cut_off_ms":101900,"first_back_ms":101100,
        "median_back_ms":101100,"last_back_ms":101500,"is_incomplete":false},"dropped":{"2":12}}"#;
    assert_eq!(trio.record.failovers[&1], same_again(failover));
    let head = r#"{"reporter":[1,100000],"last_event":102000,"last_failover":1,"majority_ms":100100,
        "members":{"3":{"name":"n3","incarnation":100000,"has_ended":true,"out":[1,"LOST"],
        "witnessed_ms":101000}}}"#;
    trio.record.head.members.retain(|node, _| *node == 3);
    assert_eq!(trio.record.head, same_again::<Head>(head));
    let notice = r#"{"incarnation":1,"draining_since_ms":2,"gap":{"from_ms":3,"to_ms":4},
        "dropped":{"5":6}}"#;
    assert_eq!(same_again::<Notice>(notice).gap.from_ms, Some(3));
    assert_eq!(
        same_again::<Stop>(r#"{"incarnation":1,"at_ms":2}"#).at_ms,
        2
    );
}

/// Parses a text, and checks that the value is written in the same way.
fn same_again<T: serde::Serialize + serde::de::DeserializeOwned>(text: &str) -> T {
    let value = serde_json::from_str(text).unwrap();
    let compact: String = text.split_whitespace().collect();
    assert_eq!(serde_json::to_string(&value).unwrap(), compact);
    value
}
