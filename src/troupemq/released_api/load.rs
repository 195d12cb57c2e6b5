//! Public items of `troupemq::load` at commit 5cd2421.

items! { troupemq: load }
items! {
    troupemq::load: BUSY_MAX Client Common ConnectPace ConnectPlan Failure Figure FlowPlan Inbox LAG_P99_MS_MAX Mark Nobody
    Observer OfflinePlan Outcome Plan RetainedPlan STAMP_BYTES Scene Session Shape Slice Target TargetPlan Times TlsPlan
    ToolUse encode make_room parse_sources publish run show
}

fields! { troupemq::load::Client: stream inbox version session_present receive_maximum }
associated! { troupemq::load::Client: open subscribe publish message disconnect send next_packet }
fields! { troupemq::load::Common: threads handshakes progress slice client_id topic }
variants! { troupemq::load::ConnectPace: Handshakes(_), Rate(_), Burst }
fields! { troupemq::load::ConnectPlan: clients pace session_expiry_s hold keep retry }
variants! {
    troupemq::load::Failure: Plan(_), Files { needed: _, hard: _ }, Unreachable { address: _, reason: _ }, Refused { address:
    _, code: _, reason: _ }, Timeout { what: _, ms: _ }, Closed(_), Protocol(_), Local { what: _, reason: _ }
}
fields! { troupemq::load::Figure: key label unit value }
fields! {
    troupemq::load::FlowPlan: shape qos payload_bytes rate in_flight until_received session_expiry_s receive_maximum warm_up
    duration drain failover
}
associated! { troupemq::load::Inbox: for_handshake grow_to take fill }
variants! { troupemq::load::Mark: Ready, Begin, End, Filled, Connected, Held, Drained }
trait_items! { troupemq::load::Observer: at }
fields! { troupemq::load::OfflinePlan: sessions messages publishers qos payload_bytes in_flight receive_maximum drain }
fields! { troupemq::load::Outcome: scene settings figures times series faults notes interrupted tool }
associated! { troupemq::load::Outcome: is_fine figure times table json }
fields! { troupemq::load::Plan: target common scene }
associated! { troupemq::load::Plan: check clients name }
fields! {
    troupemq::load::RetainedPlan: messages publishers subscribers qos payload_bytes in_flight filter receive_maximum keep
    drain
}
variants! { troupemq::load::Scene: Connect(_), Flow(_), Retained(_), Offline(_) }
fields! { troupemq::load::Session: clean_start expiry_s receive_maximum }
associated! { troupemq::load::Session: CLEAN kept }
variants! {
    troupemq::load::Shape: Pairs { pairs: _ }, FanOut { publishers: _, subscribers: _ }, FanIn { publishers: _, subscribers: _
    }, Shared { publishers: _, members: _ }
}
associated! { troupemq::load::Shape: publishers subscribers copies }
fields! { troupemq::load::Slice: at_ms measured connects sent acknowledged received connected p50_ms p99_ms max_ms }
associated! { troupemq::load::Target: find }
fields! { troupemq::load::TargetPlan: servers version tls websocket username password keep_alive sources connect_timeout }
fields! { troupemq::load::Times: count min mean p50 p90 p99 p999 max }
fields! { troupemq::load::TlsPlan: ca_file insecure identity server_name resume }
fields! { troupemq::load::ToolUse: threads busiest lag_p99_ms }
associated! { troupemq::load::ToolUse: bottleneck }
