//! Regression cases for faults that other MQTT brokers have had.
//!
//! [`CASES`] lists the cases, and [`TESTS`] maps each to its tests. A test's doc comment names its
//! case. Load cases are scaled down to run in seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

/// Every case with its expected behaviour. The numbers are stable identifiers and have gaps.
const CASES: &[(u16, &str)] = &[
    (
        2,
        "A session's queue is available from other nodes while its node is down.",
    ),
    (3, "An offline session queues new messages after a restart."),
    (6, "Disk use stays flat while queues are consumed."),
    (7, "Acknowledged messages survive a power failure."),
    (8, "Damaged files on one node do not corrupt the others."),
    (9, "Nodes that restart together elect a leader again."),
    (11, "Delivery resumes after nodes restart in turn."),
    (
        12,
        "New nodes that cannot find each other do not form separate clusters.",
    ),
    (14, "A node rejoins after a partition heals."),
    (
        16,
        "The loss of one node does not make the others refuse clients.",
    ),
    (17, "Brief outages of all links leave no lasting partition."),
    (
        18,
        "A node that returns with its old volume exchanges messages again.",
    ),
    (19, "A pod restart keeps the membership and the sessions."),
    (20, "A node that cannot join does not report ready."),
    (21, "A client id has one session while nodes restart."),
    (
        25,
        "A drain disconnects clients gradually and can be cancelled.",
    ),
    (26, "A cluster can be upgraded node by node."),
    (28, "An expired session is not resumed."),
    (
        29,
        "A resumed session has the messages acknowledged while it was offline.",
    ),
    (
        32,
        "Unknown Packet Identifiers after a crash do not close the connection.",
    ),
    (33, "Expiry does not abort a QoS 2 exchange in flight."),
    (36, "An interrupted QoS 2 exchange delivers exactly once."),
    (
        38,
        "Exceeding the Receive Maximum causes DISCONNECT 0x93, not a PUBREC error.",
    ),
    (
        39,
        "A Packet Identifier is reusable as soon as its exchange completes.",
    ),
    (40, "Overlapping QoS 2 exchanges lose no message."),
    (
        41,
        "The send quota is not carried over to the next connection.",
    ),
    (
        42,
        "A backlog respects the window and does not slow other subscribers.",
    ),
    (
        43,
        "The queue of a client that never acknowledges is bounded.",
    ),
    (45, "Queued messages keep their order across reconnects."),
    (
        47,
        "The Message Expiry Interval counts down while a message is stored.",
    ),
    (48, "An expired retained message is not delivered."),
    (
        50,
        "A message that expires behind a full window is not delivered.",
    ),
    (52, "Takeover and resume do not resend retained messages."),
    (53, "Every node serves the newest retained message."),
    (55, "Retained messages survive a rolling restart."),
    (56, "Retained messages pass between protocol versions."),
    (57, "Retained QoS 0 messages survive a restart."),
    (59, "A takeover publishes the old connection's will."),
    (
        60,
        "A takeover with session expiry 0 publishes a delayed will at once.",
    ),
    (
        62,
        "Only DISCONNECT 0x00 removes a will, and the Will Delay is respected.",
    ),
    (63, "The wills of a lost node's clients are published."),
    (
        64,
        "Quick reconnects with a delayed will keep the subscription working.",
    ),
    (
        66,
        "Members of a shared subscription keep receiving under load.",
    ),
    (69, "No message is routed to a member that has left."),
    (
        70,
        "A shared and a normal subscription each deliver one copy.",
    ),
    (
        71,
        "A shared subscription delivers a QoS 0 message at most once.",
    ),
    (72, "Former members do not reappear after nodes restart."),
    (
        74,
        "Shared subscriptions also distribute the broker's own messages.",
    ),
    (
        75,
        "A subscription is effective on every node after SUBACK.",
    ),
    (76, "A new SUBSCRIBE replaces the Subscription Identifier."),
    (
        77,
        "Every copy has its Subscription Identifier, including shared ones.",
    ),
    (
        80,
        "Overlapping filters deliver one copy in every protocol version.",
    ),
    (81, "A publisher's Topic Alias does not reach subscribers."),
    (
        83,
        "A queued message too large for its client does not block the queue.",
    ),
    (84, "The Maximum Packet Size includes the fixed header."),
    (86, "An oversized packet is refused before it is buffered."),
    (
        88,
        "Contradictory will flags and repeated properties are refused.",
    ),
    (89, "Unusual retained messages do not break subscribers."),
    (90, "A Keep Alive timeout closes the socket."),
    (93, "A WebSocket is closed when its session ends."),
    (94, "The PROXY protocol works on every listener type."),
    (96, "Renewed certificates are used without a restart."),
    (99, "Repeated failed logins do not delay other clients."),
    (100, "A connect storm with timeouts and retries converges."),
    (101, "A will needs permission for its topic."),
    (
        103,
        "A permission for a literal topic covers no other topic.",
    ),
    (
        104,
        "A connected client and a resumed session lose revoked permissions.",
    ),
    (
        106,
        "A retained topic costs little more memory than its payload.",
    ),
    (107, "Subscribers to `#` do not copy the retained messages."),
    (108, "A slow QoS 0 subscriber uses bounded memory."),
    (
        109,
        "A long backlog respects its limit and drains after a crash.",
    ),
    (111, "The process stays within a configured memory limit."),
    (
        112,
        "Fan-out does not mix up the bytes of different subscribers.",
    ),
    (
        114,
        "Every kind of disconnect produces one event with its reason.",
    ),
    (115, "The end of a session produces no further event."),
    (
        116,
        "Connections without CONNECT do not affect the client counts.",
    ),
    (117, "Gauges return to their true values after churn."),
    (
        119,
        "A filling queue is visible before messages are dropped.",
    ),
    (121, "Messages on add-on topics do not loop."),
];

enum Where {
    /// Test functions, each after the module path of its file.
    Tests(&'static [&'static str]),
    /// The reason why the case has no test.
    None(&'static str),
}
use Where::{None as NotHere, Tests};

const TESTS: &[(u16, Where)] = &[
    (
        2,
        Tests(&[
            "cluster::faults::cases::a_queue_is_had_from_the_others_while_the_node_that_served_it_is_down",
        ]),
    ),
    (
        7,
        Tests(&[
            "storage::cluster_power::when_the_power_of_all_nodes_fails_at_once_all_that_was_acknowledged_is_there",
            "storage::cluster_power::messages_acknowledged_by_two_nodes_survive_a_power_failure_of_one",
        ]),
    ),
    (
        8,
        Tests(&[
            "storage::disk::cluster_damage::a_damaged_node_reports_the_damage_does_not_vote_and_is_refilled_by_its_peers",
        ]),
    ),
    (
        9,
        Tests(&[
            "cluster::faults::cases::two_or_three_nodes_that_restart_together_keep_their_data",
        ]),
    ),
    (
        11,
        Tests(&[
            "cluster::numbered::qos_1_publishes_acknowledged_while_nodes_are_killed_all_arrive",
        ]),
    ),
    (
        12,
        Tests(&[
            "cluster::consensus::bootstrap::nodes_that_do_not_list_themselves_bootstrap_one_cluster",
            "cluster::faults::partitions::partitioned_nodes_do_not_bootstrap_separate_clusters",
        ]),
    ),
    (
        14,
        Tests(&["cluster::faults::partitions::a_node_that_was_cut_off_rejoins"]),
    ),
    (
        16,
        Tests(&[
            "cluster::faults::partitions::the_loss_of_a_node_makes_no_other_refuse_and_the_loss_of_two_makes_the_third",
        ]),
    ),
    (
        17,
        Tests(&[
            "cluster::faults::partitions::blips_of_all_links_leave_the_same_views_on_all_nodes",
        ]),
    ),
    (
        18,
        Tests(&[
            "deploy::kubernetes::cluster_pods::a_scaled_down_node_rejoins_with_its_old_volume_and_all_nodes_route",
        ]),
    ),
    (
        19,
        Tests(&[
            "deploy::kubernetes::cluster_pods::sigterm_keeps_the_membership_and_queued_messages",
        ]),
    ),
    (
        20,
        Tests(&[
            "deploy::kubernetes::cluster_pods::a_node_that_cannot_join_is_never_ready_and_becomes_so_by_itself_once_it_can",
        ]),
    ),
    (
        21,
        Tests(&[
            "deploy::kubernetes::cluster_pods::a_client_that_changes_nodes_while_they_restart_has_one_session_without_a_gap",
        ]),
    ),
    (
        25,
        Tests(&[
            "deploy::kubernetes::cluster_pods::a_drain_disconnects_clients_at_its_rate_and_can_be_cancelled",
        ]),
    ),
    // `cluster::upgrade::a_cluster_with_connectors_and_channels_is_rolled_under_load` also covers this,
    // but needs the previous release's binary. The cluster crate tests mixed versions without it.
    (
        26,
        Tests(&["cluster::upgrade::mod::directories_of_the_release_before_are_served"]),
    ),
    (
        36,
        Tests(&[
            "mqtt::delivery::failover_qos2::qos_2_is_exactly_once_in_every_phase_under_every_fault",
        ]),
    ),
    (
        45,
        Tests(&[
            "cluster::faults::cases::a_queue_keeps_its_order_for_a_client_that_goes_from_node_to_node",
        ]),
    ),
    (
        53,
        Tests(&[
            "mqtt::delivery::cluster_visibility::a_retained_message_is_found_on_every_node_from_its_puback_on",
            "mqtt::delivery::cluster_visibility::a_node_that_just_came_back_knows_the_newest_retained_message",
        ]),
    ),
    (
        55,
        Tests(&["mqtt::retained::cluster::retained_messages_stay_when_all_nodes_restart_in_turn"]),
    ),
    (
        57,
        Tests(&[
            "mqtt::retained::cluster::retained_qos_0_messages_stay_over_a_stop_and_over_a_kill_after_a_moment",
        ]),
    ),
    (
        63,
        Tests(&["mqtt::wills::failover::all_wills_of_a_node_that_is_killed_or_stopped_come_once"]),
    ),
    (
        69,
        Tests(&[
            "mqtt::shared::cluster::after_most_members_were_cut_off_all_messages_reach_those_that_are_left",
        ]),
    ),
    (
        72,
        Tests(&["mqtt::shared::cluster::no_removed_member_reappears_when_nodes_restart"]),
    ),
    (
        74,
        Tests(&["mqtt::shared::cluster::members_share_the_addon_messages_of_all_nodes"]),
    ),
    (
        75,
        Tests(&[
            "mqtt::delivery::cluster_visibility::a_publish_on_any_node_matches_after_suback_and_not_after_unsuback",
        ]),
    ),
    (
        100,
        Tests(&["cluster::faults::cases::a_storm_of_clients_that_give_up_and_retry_converges"]),
    ),
    (
        3,
        Tests(&["storage::durability::an_offline_session_takes_messages_after_a_restart"]),
    ),
    (
        6,
        Tests(&["storage::durability::consumed_messages_do_not_accumulate_on_disk"]),
    ),
    (
        28,
        Tests(&[
            "mqtt::sessions::cases::a_session_is_gone_when_its_expiry_interval_has_passed",
            "mqtt::sessions::cases::a_session_of_3_1_1_is_gone_when_the_longest_expiry_interval_has_passed",
        ]),
    ),
    (
        29,
        Tests(&[
            "mqtt::sessions::cases::a_session_that_is_present_has_the_message_that_was_acknowledged_meanwhile",
        ]),
    ),
    (
        32,
        Tests(&[
            "mqtt::sessions::takeover_cases::unknown_packet_identifiers_after_a_crash_do_not_close_the_connection",
        ]),
    ),
    (
        33,
        Tests(&["mqtt::delivery::qos2::expiry_does_not_touch_an_exchange_that_has_begun"]),
    ),
    (
        38,
        Tests(&[
            "mqtt::delivery::qos2::above_the_receive_maximum_a_publisher_is_disconnected_and_within_it_served",
        ]),
    ),
    (
        39,
        Tests(&["mqtt::delivery::qos2::an_identifier_is_free_as_soon_as_its_exchange_is_complete"]),
    ),
    (
        40,
        Tests(&[
            "mqtt::delivery::qos2::no_message_of_overlapping_exchanges_is_lost_and_each_topic_keeps_its_order",
        ]),
    ),
    (
        41,
        Tests(&["mqtt::flow::cases::the_send_quota_is_that_of_this_connection"]),
    ),
    (
        42,
        Tests(&["mqtt::flow::cases::a_slow_backlog_keeps_its_window_and_does_not_hold_up_others"]),
    ),
    (
        43,
        Tests(&[
            "mqtt::flow::cases::a_client_that_never_acknowledges_has_a_bounded_queue_and_its_drops_are_reported",
        ]),
    ),
    (
        47,
        Tests(&["mqtt::expiry::cases::the_expiry_interval_counts_down_while_a_message_is_stored"]),
    ),
    (
        48,
        Tests(&["mqtt::expiry::cases::a_retained_message_that_has_expired_is_gone"]),
    ),
    (
        50,
        Tests(&[
            "mqtt::expiry::cases::a_message_that_expires_behind_a_full_window_is_never_delivered",
        ]),
    ),
    (
        52,
        Tests(&[
            "mqtt::retained::cases::neither_takeover_nor_resume_sends_retained_messages_again",
        ]),
    ),
    (
        56,
        Tests(&[
            "mqtt::retained::cases::retained_messages_of_any_version_reach_subscribers_of_any_version",
        ]),
    ),
    (
        59,
        Tests(&["mqtt::wills::cases::a_takeover_publishes_the_will_of_the_old_connection_once"]),
    ),
    (
        60,
        Tests(&[
            "mqtt::wills::cases::a_takeover_of_a_session_without_expiry_inherits_nothing_and_its_will_comes_at_once",
        ]),
    ),
    (
        62,
        Tests(&[
            "mqtt::wills::cases::a_will_comes_after_anything_but_disconnect_0_and_not_before_its_delay",
        ]),
    ),
    (
        64,
        Tests(&[
            "mqtt::wills::cases::quick_reconnects_with_a_delayed_will_leave_a_working_subscription",
        ]),
    ),
    (
        66,
        Tests(&["mqtt::shared::cases::members_that_reconnect_under_load_stay_in_the_group"]),
    ),
    (
        70,
        Tests(&[
            "mqtt::shared::cases::a_group_gets_each_message_once_besides_a_members_own_subscription",
        ]),
    ),
    (
        71,
        Tests(&[
            "mqtt::shared::cases::qos_0_in_a_group_is_handed_out_at_most_once_however_often_members_return",
        ]),
    ),
    (
        76,
        Tests(&[
            "mqtt::delivery::subscription_identifiers::a_subscription_made_again_has_the_identifier_of_the_last_subscribe",
        ]),
    ),
    (
        77,
        Tests(&[
            "mqtt::delivery::subscription_identifiers::each_copy_has_the_identifier_of_its_subscription_and_none_where_there_is_none",
        ]),
    ),
    (
        80,
        Tests(&[
            "mqtt::delivery::overlapping::overlapping_filters_give_one_copy_in_every_version_live_and_queued",
        ]),
    ),
    (
        81,
        Tests(&[
            "mqtt::packets::topic_alias_cases::a_publishers_topic_alias_stays_with_its_connection",
        ]),
    ),
    (
        83,
        Tests(&[
            "mqtt::packets::size::a_queued_message_too_large_for_its_client_blocks_none_behind_it",
        ]),
    ),
    (
        84,
        Tests(&["mqtt::packets::size::the_fixed_header_counts_for_the_maximum_packet_size"]),
    ),
    (
        86,
        Tests(&[
            "mqtt::packets::size::a_packet_over_the_limit_is_refused_from_its_length_and_one_that_is_claimed_takes_no_memory",
        ]),
    ),
    (
        88,
        Tests(&[
            "mqtt::packets::malformed_cases::contradictory_will_flags_and_repeated_properties_are_refused",
        ]),
    ),
    (
        89,
        Tests(&["mqtt::packets::malformed_cases::strange_retained_messages_break_no_subscriber"]),
    ),
    (
        90,
        Tests(&[
            "mqtt::sessions::keep_alive_cases::a_silent_client_loses_its_socket_too_and_its_will_and_event_come_then",
        ]),
    ),
    (
        93,
        Tests(&[
            "mqtt::transports::websocket::a_flooded_web_socket_is_closed_together_with_its_session",
        ]),
    ),
    (
        94,
        Tests(&[
            "mqtt::transports::mod::every_transport_carries_mqtt_and_reports_the_client_address",
            "mqtt::transports::mod::a_proxys_health_check_that_closes_leaves_no_byte_or_log_line",
            "mqtt::transports::mod::a_listener_without_proxy_protocol_refuses_a_proxy_header",
            "mqtt::transports::mod::idle_and_incomplete_handshakes_block_no_other_client",
            "mqtt::transports::proxy_protocol::a_proxy_header_may_come_in_two_segments_late_and_with_the_first_packet",
        ]),
    ),
    (
        96,
        Tests(&[
            "mqtt::transports::certificate_rotation::certificates_and_authorities_are_swapped_under_connected_clients",
        ]),
    ),
    (
        99,
        Tests(&["access::authentication::repeated_login_failures_throttle_only_the_failing_user"]),
    ),
    (
        101,
        Tests(&[
            "access::permission_cases::a_will_that_its_client_may_not_publish_is_refused_with_its_connect",
        ]),
    ),
    (
        103,
        Tests(&["access::permission_cases::a_permission_for_a_literal_topic_is_for_no_other"]),
    ),
    (
        104,
        Tests(&[
            "access::permission_cases::a_resumed_session_loses_subscriptions_that_are_no_longer_authorized",
            "access::logins::a_connected_client_loses_revoked_rights_at_the_reload",
        ]),
    ),
    (
        106,
        Tests(&["mqtt::limits::memory_cases::a_retained_topic_costs_little_more_than_its_bytes"]),
    ),
    (
        107,
        Tests(&[
            "mqtt::limits::memory_cases::slow_subscribers_of_all_retained_messages_do_not_copy_them",
        ]),
    ),
    (
        108,
        Tests(&[
            "mqtt::limits::memory_cases::a_slow_qos_0_subscriber_is_bounded_and_its_drops_are_reported",
        ]),
    ),
    (
        109,
        Tests(&[
            "mqtt::limits::memory_cases::the_queue_of_a_long_outage_keeps_its_limit_and_drains_after_a_crash",
        ]),
    ),
    (111, NotHere("the broker has no process-wide memory limit")),
    (
        112,
        Tests(&["mqtt::delivery::payload::fan_out_to_different_subscribers_mixes_up_no_bytes"]),
    ),
    (
        114,
        Tests(&[
            "mqtt::addons::lifecycle_cases::each_end_has_one_event_with_a_reason_of_its_own",
            "mqtt::sessions::takeover::every_kind_of_disconnect_has_its_event",
            "cluster::node_loss::clients_of_a_killed_node_are_reported_once_and_resume_elsewhere",
        ]),
    ),
    (
        115,
        Tests(&[
            "mqtt::addons::lifecycle_cases::the_end_of_a_session_adds_no_event_and_takes_its_subscriptions",
        ]),
    ),
    (
        116,
        Tests(&[
            "admin::monitoring::statistics::connections_that_never_become_clients_are_not_counted_as_clients_and_end_in_time",
        ]),
    ),
    (
        117,
        Tests(&["admin::monitoring::statistics::gauges_come_back_after_churn"]),
    ),
    (
        119,
        Tests(&[
            "admin::monitoring::statistics::the_gauge_of_queued_messages_rises_before_the_first_drop",
        ]),
    ),
    (
        121,
        Tests(&["mqtt::addons::cases::messages_on_add_on_topics_do_not_loop"]),
    ),
];

#[test]
fn every_row_for_one_node_or_a_cluster_is_a_test_or_says_why_not() {
    let cases: BTreeMap<u16, &Where> = TESTS
        .iter()
        .map(|(number, place)| (*number, place))
        .collect();
    assert_eq!(cases.len(), TESTS.len(), "a case is listed twice");
    let numbers: BTreeSet<u16> = CASES.iter().map(|(number, _)| *number).collect();
    assert_eq!(cases.keys().copied().collect::<BTreeSet<u16>>(), numbers);
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    for (number, place) in cases {
        match place {
            Tests(tests) => {
                assert!(!tests.is_empty(), "case {number}");
                for test in *tests {
                    assert!(
                        is_test(root, number, test),
                        "case {number}: there is no test {test} that names the case"
                    );
                }
            }
            NotHere(reason) => assert!(!reason.is_empty(), "case {number}"),
        }
    }
}

/// Whether the test runs, and its doc comment names the case.
fn is_test(root: &Path, number: u16, test: &str) -> bool {
    let Some((module, name)) = test.rsplit_once("::") else {
        return false;
    };
    let file = module.replace("::", "/") + ".rs";
    let Ok(source) = fs::read_to_string(root.join(&file)) else {
        return false;
    };
    let lines: Vec<&str> = source.lines().map(str::trim_start).collect();
    let Some(at) = lines
        .iter()
        .position(|line| line.contains(&format!("fn {name}(")))
    else {
        return false;
    };
    let head: Vec<&str> = lines[..at]
        .iter()
        .rev()
        .take_while(|line| line.starts_with("#[") || line.starts_with("///"))
        .copied()
        .collect();
    let names_case = |line: &&str| {
        let (_, behind) = line.split_once("Case ").unwrap_or_default();
        line.starts_with("///")
            && behind
                .chars()
                .take_while(char::is_ascii_digit)
                .collect::<String>()
                == number.to_string()
    };
    head.iter().any(names_case)
        && super::source::check(&format!("cluster-tests/{file}::{name}")).is_ok()
}
