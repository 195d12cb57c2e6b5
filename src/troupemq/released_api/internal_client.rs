//! Public items of `troupemq::internal_client` at commit 5cd2421.

items! { troupemq: internal_client }
items! { troupemq::internal_client: InternalClient }

associated! { troupemq::internal_client::InternalClient: new publish signal_handled not_stored is_heard deliver_local }
