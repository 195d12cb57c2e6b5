//! The public items that commit d861e295 has in addition to those of 7343710e.

fields! { troupemq_config::settings::MembershipPolicy: majority_wait }
