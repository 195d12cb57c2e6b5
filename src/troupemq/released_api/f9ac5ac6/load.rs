//! Public items of the crate `troupemq-load` at commit f9ac5ac6.

items! {
    troupemq_load: BUSY_MAX Client Common ConnectPace ConnectPlan Failure Figure FlowPlan Inbox LAG_P99_MS_MAX Mark NoObserver
    Observer OfflinePlan Outcome PatternPlan PatternScene Plan ReplayPlan RetainedPlan STAMP_BYTES Scene Session Shape Slice
    Target TargetPlan Times TlsPlan ToolUse encode parse_sources publish raise_file_limit run run_pattern show
}

all_fields! { troupemq_load::Client: stream inbox version session_present receive_maximum }
associated! { troupemq_load::Client: open subscribe publish message disconnect send next_packet }
all_fields! { troupemq_load::Common: threads handshakes progress slice client_id topic }
all_variants! { troupemq_load::ConnectPace: Handshakes(_), Rate(_), Burst }
all_fields! { troupemq_load::ConnectPlan: clients pace session_expiry_s hold keep retry }
all_variants! {
    troupemq_load::Failure: Plan(_), Files { needed: _, hard: _ }, Unreachable { address: _, reason: _ }, Refused { address: _,
    code: _, reason: _ }, Timeout { what: _, ms: _ }, Closed(_), Protocol(_), Local { what: _, reason: _ }
}
all_fields! { troupemq_load::Figure: key label unit value }
all_fields! {
    troupemq_load::FlowPlan: shape qos payload_bytes rate in_flight until_received session_expiry_s receive_maximum warm_up
    duration drain failover
}
associated! { troupemq_load::Inbox: for_handshake grow_to take fill }
all_variants! { troupemq_load::Mark: Ready, Begin, End, Filled, Connected, Held, Drained }
all_fields! { troupemq_load::NoObserver: }
trait_items! { troupemq_load::Observer: at }
all_fields! { troupemq_load::OfflinePlan: sessions messages publishers qos payload_bytes in_flight receive_maximum drain }
all_fields! { troupemq_load::Outcome: scene settings figures times series faults notes interrupted tool }
associated! { troupemq_load::Outcome: is_fine figure times table json }
all_fields! { troupemq_load::PatternPlan: target common scene }
associated! { troupemq_load::PatternPlan: check }
open_variants! {
    troupemq_load::PatternScene: Queue { flow: _, queues: _ }, Store { flow: _ }, Rpc { flow: _, grpc: _, responders: _ },
    Replay(_)
}
associated! { troupemq_load::PatternScene: name }
all_fields! { troupemq_load::Plan: target common scene }
associated! { troupemq_load::Plan: check clients name }
all_fields! { troupemq_load::ReplayPlan: events payload_bytes in_flight grpc drain }
all_fields! {
    troupemq_load::RetainedPlan: messages publishers subscribers qos payload_bytes in_flight filter receive_maximum keep drain
}
all_variants! { troupemq_load::Scene: Connect(_), Flow(_), Retained(_), Offline(_) }
all_fields! { troupemq_load::Session: clean_start expiry_s receive_maximum }
associated! { troupemq_load::Session: CLEAN kept }
all_variants! {
    troupemq_load::Shape: Pairs { pairs: _ }, FanOut { publishers: _, subscribers: _ }, FanIn { publishers: _, subscribers: _ },
    Shared { publishers: _, members: _ }
}
associated! { troupemq_load::Shape: publishers subscribers copies }
all_fields! { troupemq_load::Slice: at_ms measured connects sent acknowledged received connected p50_ms p99_ms max_ms }
associated! { troupemq_load::Target: find }
all_fields! { troupemq_load::TargetPlan: servers version tls websocket username password keep_alive sources connect_timeout }
all_fields! { troupemq_load::Times: count min mean p50 p90 p99 p999 max }
all_fields! { troupemq_load::TlsPlan: ca_file insecure identity server_name resume }
all_fields! { troupemq_load::ToolUse: threads busiest lag_p99_ms }
associated! { troupemq_load::ToolUse: bottleneck }
