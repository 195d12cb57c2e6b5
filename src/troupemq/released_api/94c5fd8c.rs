//! The public items that commit 94c5fd8c has in addition to those of f9ac5ac6.

fields! { troupemq_config::mosquitto::Policy: reload_on_sighup_only }
fields! { troupemq_config::settings::ApiAccess: trusted_proxies }
fields! { troupemq_config::settings::MembershipPolicy: zone }

open_variants! { troupemq_core::fault_injection::ChannelFault: SentEventsForgotten }
associated! { troupemq_core::replica::channel::Pattern: is_rpc }

fields! { troupemq_server::consumer::ConsumerSpec: keep_expired }

items! { troupemq_http::backup::model: ItemKind LeftOut LeftOutReason }

fields! { troupemq_http::backup::model::Backup: left_out }
fields! { troupemq_http::backup::model::BackupCounts: access_items }
open_variants! {
    troupemq_http::backup::model::ItemKind: Session, Subscription, QueuedMessage, RetainedMessage, Will, Channel, ChannelMessage,
    PacketIdentifier, RetainedDelivery, StorePosition, User, Role, RevokedCertificate, Ban
}
fields! { troupemq_http::backup::model::LeftOut: kind reason detail count names }
open_variants! {
    troupemq_http::backup::model::LeftOutReason: Superseded, NoSession, NoMember, QueueFull, StoreFull, ChannelDeleted,
    TooManyGroups, OldClusterVersion
}

open_variants! {
    troupemq::cli::remote::RemoteCommand: User(_), Role(_), Certificate(_), Subscriptions(_), Shared(_), Connector(_), Channel(_),
    Trace(_), Undelivered(_), Audit(_), LogLevel(_), Diagnostics(_)
}
