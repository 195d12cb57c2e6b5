//! The validated settings that the rest of the broker uses. Names follow `config.xml`.
//!
//! Each section's types are defined next to its rules in `sections`, and exported here.

use std::fmt;

use crate::mosquitto::MosquittoAccess;
use crate::mqtt::GroupId;
pub use crate::network::Network;
pub use crate::sections::addons::{AddonSettings, LifecycleSettings};
pub use crate::sections::authentication::{AuthenticationSettings, CertificateName};
pub use crate::sections::cluster::membership_policy::{Bootstrap, MembershipPolicy};
pub use crate::sections::cluster::{ClusterSettings, SHARDS};
pub use crate::sections::discovery::DnsSettings;
pub use crate::sections::event_log::EventLogSettings;
pub use crate::sections::http::{HttpListenerKind, HttpListenerSettings};
pub use crate::sections::keep_alive::{KeepAlivePolicy, KeepAliveSettings};
pub use crate::sections::listeners::{
    AllowedOrigins, ConnectOverload, ListenerKind, ListenerSettings, TopicGrammar,
};
pub use crate::sections::mqtt::{MqttSettings, QueueSettings, RefuseConnections, ServerReference};
pub use crate::sections::node_tls::NodeTlsSettings;
pub use crate::sections::oidc::OidcSettings;
pub use crate::sections::persistence::PersistenceMode;
pub use crate::sections::resources::ResourceSettings;
pub use crate::sections::rest_api::{
    ApiAccess, ApiRole, ApiToken, ApiUser, HttpsListenerSettings, RestApiSettings,
};
pub use crate::sections::restrictions::{PreventedRule, PreventedSettings, RestrictionSettings};
pub use crate::sections::security::{OnDeniedPublish, SecuritySettings};
pub use crate::sections::shared_subscriptions::{SharedStrategy, SharedSubscriptionSettings};
pub use crate::sections::shutdown::ShutdownSettings;
pub use crate::sections::tls::{ClientAuthentication, StoreSettings, TlsSettings};
pub use crate::sections::topic_access::TopicAccess;
pub use crate::sections::unstable_clients::{BanSettings, UnstableClients};

/// The settings of all built-in sections.
#[derive(Debug, Clone, PartialEq)]
pub struct Settings {
    pub listeners: Vec<ListenerSettings>,
    pub mqtt: MqttSettings,
    pub security: SecuritySettings,
    pub restrictions: RestrictionSettings,
    pub persistence: PersistenceMode,
    pub cluster: ClusterSettings,
    pub shutdown: ShutdownSettings,
    pub event_log: EventLogSettings,
    pub addons: AddonSettings,
    /// Shared subscriptions that keep a queue even without members.
    pub declared_shared_subscriptions: Vec<GroupId>,
    /// The HTTP listeners for metrics and health. Empty if HTTP is off.
    pub http: Vec<HttpListenerSettings>,
    pub rest_api: RestApiSettings,
    pub resources: ResourceSettings,
    pub shared_subscriptions: SharedSubscriptionSettings,
    pub mosquitto_access: MosquittoAccess,
    pub topic_access: TopicAccess,
}

/// A password or key. `Debug` prints `***`.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Secret(String);

impl Secret {
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}
