//! Public items of `troupemq::edge` at commit 5cd2421.

items! { troupemq: edge }
items! {
    troupemq::edge: ClusterHealth GroupHealth HealthSource HttpError HttpHandle ListenerHealth LoadHealth MqttHealth
    NodeHealth Status Surface Waiting health http serve
}
items! {
    troupemq::edge::health: ClusterHealth GroupHealth HealthSource ListenerHealth LoadHealth MqttHealth NodeHealth Status
    Waiting cluster_status mqtt_status
}
items! { troupemq::edge::http: HttpError HttpHandle Surface serve }

fields! { troupemq::edge::ClusterHealth: node_name cluster_id ready waiting nodes groups }
fields! { troupemq::edge::GroupHealth: name leader term last_log_index applied_index voters }
trait_items! { troupemq::edge::HealthSource: cluster mqtt draining_since_ms load }
variants! { troupemq::edge::HttpError: Bind { element: _, address: _, source: _ } }
fields! { troupemq::edge::HttpHandle: local_addr surface }
associated! { troupemq::edge::HttpHandle: stop }
fields! { troupemq::edge::ListenerHealth: name bind_address port running }
fields! { troupemq::edge::LoadHealth: level cause since_ms }
fields! { troupemq::edge::MqttHealth: listeners waiting }
fields! { troupemq::edge::NodeHealth: name address alive }
variants! { troupemq::edge::Status: Up, Down }
associated! { troupemq::edge::Status: of and text }
variants! { troupemq::edge::Surface: All, Health, Metrics { path: _ } }
fields! { troupemq::edge::Waiting: what since_ms }
