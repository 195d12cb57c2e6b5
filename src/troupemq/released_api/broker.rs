//! Public items of `troupemq::broker` at commit 5cd2421.

items! { troupemq: broker }
items! { troupemq::broker: Broker BrokerError reachable }

associated! { troupemq::broker::Broker: stop start ready listeners http cluster left failure }
variants! {
    troupemq::broker::BrokerError: Storage(_), Cluster(_), Listener(_), Http(_), Metrics(_), OpenFiles(_), Runtime(_), Stopped
}
