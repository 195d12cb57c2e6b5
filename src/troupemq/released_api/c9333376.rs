//! The public items that commit c9333376 has in addition to those of 94c5fd8c.

open_variants! { troupemq_mqtt::PublishRefusal: AuthorizationUnavailable }

fields! { troupemq_config::settings::ListenerOptions: requires_current_crl requires_valid_root }

items! { troupemq_http::backup::model: RestoredUsers }
fields! { troupemq_http::backup::model::Backup: restored_users }
fields! { troupemq_http::backup::model::RestoredUsers: count names }

open_variants! { troupemq::cli::bench::PatternCommand: Report(_) }
open_variants! { troupemq::cli::program::AddedCommand: RecoverAndDelete(_), Init(_) }

/// The items behind features that were added after f9ac5ac6.
#[cfg(all(feature = "sim", feature = "fuzzing"))]
mod optional {
    items! { troupemq_http::admin::fuzz: user_import }
    items! { troupemq_http::backup::fuzz: backup }
    items! { troupemq_lab::fuzz: capture }
    items! { troupemq::fuzzing: backup capture mosquitto user_import }
    items! { troupemq::sim: nodes_for }
    open_variants! {
        troupemq::sim::Scenario: StalledDisk, SlowLink, Resets, Zones, Restore, Damage, EndingQueues, Refills
    }
}
