//! The built-in sections of `config.xml`.
//!
//! Each file holds one section's settings type, its rules (`section`) and its reader (`read`).

pub(crate) mod addons;
pub(crate) mod authentication;
pub(crate) mod cluster;
pub(crate) mod discovery;
pub(crate) mod environment;
pub(crate) mod event_log;
mod exposure;
pub(crate) mod http;
mod ignored;
mod jwt;
pub(crate) mod keep_alive;
pub(crate) mod listeners;
pub(crate) mod mqtt;
pub(crate) mod node_tls;
pub(crate) mod oidc;
pub(crate) mod persistence;
pub(crate) mod public_secrets;
pub(crate) mod resources;
pub(crate) mod rest_api;
pub(crate) mod restrictions;
pub(crate) mod security;
pub(crate) mod shared_subscriptions;
pub(crate) mod shutdown;
pub(crate) mod tls;
mod tls_blocks;
pub(crate) mod topic_access;
pub(crate) mod unstable_clients;

use crate::mosquitto;
use crate::schema::{Section, View};
use crate::settings::{ListenerKind, Settings};

const U16_MAX: i64 = u16::MAX as i64;
const U32_MAX: i64 = u32::MAX as i64;

/// The notice for an element that is accepted only so that HiveMQ files load.
const NO_EFFECT: &str = "has no effect in this version";

/// Returns the sections in the order of the reference and of `config check`.
pub(crate) fn all() -> Vec<Section> {
    vec![
        listeners::section(),
        tls::section(),
        http::section(),
        rest_api::section(),
        oidc::section(),
        mqtt::section(),
        authentication::section(),
        jwt::section(),
        unstable_clients::section(),
        security::section(),
        restrictions::section(),
        persistence::section(),
        cluster::section(),
        node_tls::section(),
        shutdown::section(),
        event_log::section(),
        addons::section(),
        ignored::section(),
        resources::section(),
        mosquitto::section(),
        shared_subscriptions::section(),
    ]
}

/// Builds the settings. They are meaningless if the report contains an error.
pub(crate) fn read(root: &View<'_>) -> Settings {
    environment::report_ignored(root);
    let listeners = listeners::read(root);
    Settings {
        http: http::read(root),
        security: security::read(root, &listeners),
        cluster: cluster::read(&root.at("cluster")),
        mqtt: mqtt::read(&root.at("mqtt")),
        restrictions: restrictions::read(&root.at("restrictions")),
        persistence: persistence::read(root),
        shutdown: shutdown::read(&root.at("shutdown")),
        event_log: event_log::read(&root.at("event-log")),
        addons: addons::read(&root.at("mqtt-addons")),
        // `declared` reads these from a separate file.
        declared_shared_subscriptions: Vec::new(),
        rest_api: rest_api::read(root),
        resources: resources::read(&root.at("resources")),
        shared_subscriptions: shared_subscriptions::read(&root.at(shared_subscriptions::BASE)),
        topic_access: topic_access::read(root, &listeners),
        mosquitto_access: mosquitto::read(&root.at("mosquitto-access")),
        listeners,
    }
}

/// Completes and checks what depends on who may log in. An extension can change that, so this
/// follows the reading of extensions.
pub(crate) fn finish(root: &View<'_>, settings: &mut Settings) {
    let Settings {
        listeners,
        security,
        mosquitto_access,
        cluster,
        ..
    } = settings;
    exposure::check(root, security);
    if security.authentication.has_authenticator() {
        public_secrets::check(root, cluster);
    }
    for listener in &mut *listeners {
        if listener.kind != ListenerKind::Tcp
            && exposure::needs_no_secret(security, mosquitto_access, listener)
        {
            listener.allowed_origins.restrict();
        }
    }
    topic_access::warn_of_unverified_names(root, listeners, |listener| {
        security.authentication.has_authenticator() && !mosquitto_access.accepts_any_name(listener)
    });
}

#[cfg(test)]
mod sections_test;
