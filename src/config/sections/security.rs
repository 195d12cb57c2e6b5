//! `<security>`: protocol-level checks. Authentication and flapping detection have their own files.

use super::{NO_EFFECT, authentication, unstable_clients};
use crate::Level;
use crate::render::word;
use crate::schema::{Rule, Section, View};
use crate::settings::{AuthenticationSettings, ListenerSettings, UnstableClients};

#[derive(Debug, Clone, PartialEq)]
pub struct SecuritySettings {
    pub allow_empty_client_id: bool,
    pub payload_format_validation: bool,
    pub utf8_validation: bool,
    pub allow_request_problem_information: bool,
    /// Whether clients without credentials are accepted on addresses other than loopback.
    pub allow_anonymous: bool,
    pub authentication: AuthenticationSettings,
    /// `None` if flapping detection is off.
    pub unstable_clients: Option<UnstableClients>,
    pub on_denied_publish: OnDeniedPublish,
}

/// What happens to a client that publishes without permission.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OnDeniedPublish {
    #[default]
    Disconnect,
    /// Only the message is refused.
    Refuse,
}

const ON_DENIED_PUBLISH: &[(&str, OnDeniedPublish); 2] = &[
    ("disconnect", OnDeniedPublish::Disconnect),
    ("refuse", OnDeniedPublish::Refuse),
];

pub(super) fn section() -> Section {
    let rules = [
        Rule::flag(
            "allow-empty-client-id/enabled",
            true,
            "Assigns an id to a client that sends none. With `false`, the client is refused.",
        )
        .prints(|s| s.security.allow_empty_client_id),
        Rule::flag(
            "payload-format-validation/enabled",
            false,
            "Rejects a payload that is marked as UTF-8 but is not valid UTF-8.",
        )
        .prints(|s| s.security.payload_format_validation),
        Rule::flag(
            "utf8-validation/enabled",
            true,
            "Treats strings with control characters or non-characters as malformed. U+0000 is always malformed.",
        )
        .prints(|s| s.security.utf8_validation),
        Rule::flag(
            "allow-request-problem-information/enabled",
            true,
            "Lets clients request reason strings and user properties. With `false`, only PUBLISH, CONNACK and DISCONNECT carry them.",
        )
        .prints(|s| s.security.allow_request_problem_information),
        Rule::group(
            "control-center-audit-log",
            "HiveMQ's audit log for the control center.",
        )
        .notice(Level::Warning, NO_EFFECT),
        Rule::flag("control-center-audit-log/enabled", true, ""),
        Rule::group(
            "rest-api-audit-log",
            "The audit log of the REST API and the web console.",
        ),
        Rule::flag(
            "rest-api-audit-log/enabled",
            true,
            "Writes changes, downloads and logins to `audit.log`, beside `event.log`.",
        ),
    ];
    let on_denied_publish = Rule::choice(
        "on-denied-publish",
        ON_DENIED_PUBLISH,
        "What happens to a client that publishes without permission. With `refuse`, it stays connected and the message is \
         discarded. An MQTT 5 client gets Not authorized (0x87) in the acknowledgement.",
    )
    .prints(|s| word(ON_DENIED_PUBLISH, &s.security.on_denied_publish));
    let users_without_prefix = [
        Rule::group(
            "users-without-prefix",
            "Refuses every other client that gets no prefix from a `mount-point`, and a `/` in an attribute that is only a part of one. \
             The list may be empty. See [tenants.md](tenants.md).",
        )
        .if_absent("required if a mount point has a placeholder"),
        Rule::text(
            "users-without-prefix/name",
            "A user that may have no prefix, and so can reach the topics of all tenants.",
        )
        .repeated()
        .if_absent("no user"),
    ];
    Section::new(
        "security",
        "Security",
        "Checks on what clients send, and limits on what they are sent.",
    )
    .rules(rules.map(Rule::hivemq))
    .rules([on_denied_publish])
    .rules(users_without_prefix)
    .examples(EXAMPLE, &[])
    .cluster_wide()
}

pub(super) fn read(root: &View<'_>, listeners: &[ListenerSettings]) -> SecuritySettings {
    let security = root.at("security");
    SecuritySettings {
        authentication: authentication::read(&security.at("authentication"), listeners),
        unstable_clients: unstable_clients::read(&security.at("unstable-clients")),
        on_denied_publish: security.choice("on-denied-publish", ON_DENIED_PUBLISH),
        allow_anonymous: authentication::allow_anonymous(&security),
        allow_empty_client_id: security.flag("allow-empty-client-id/enabled"),
        payload_format_validation: security.flag("payload-format-validation/enabled"),
        utf8_validation: security.flag("utf8-validation/enabled"),
        allow_request_problem_information: security
            .flag("allow-request-problem-information/enabled"),
    }
}

const EXAMPLE: &str = "\
<security>
  <allow-empty-client-id><enabled>false</enabled></allow-empty-client-id>
  <payload-format-validation><enabled>true</enabled></payload-format-validation>
</security>";
