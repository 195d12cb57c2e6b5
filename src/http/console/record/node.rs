//! This node's listeners and settings.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use troupemq_config::settings::{ClientAuthentication, ListenerKind, ListenerSettings};
use utoipa::ToSchema;

use super::Recorder;

#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct NodeDetails {
    listeners: Vec<NodeListener>,
    /// Whether the node checks the logins of MQTT clients.
    checks_logins: bool,
    /// The settings in effect, without secrets. Empty unless the caller is an operator.
    pub settings: BTreeMap<String, String>,
}

/// An MQTT listener.
#[derive(Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "camelCase", default)]
struct NodeListener {
    name: String,
    /// `mqtt`, `mqtts`, `ws` or `wss`.
    scheme: String,
    bind_address: String,
    port: u16,
    /// Empty except for WebSocket.
    path: String,
    needs_certificate: bool,
}

impl Recorder {
    pub(crate) fn own_details(&self) -> NodeDetails {
        let config = self.context.config();
        let bound = self.sources.health.mqtt().listeners;
        let describe = |listener: &ListenerSettings| {
            let (scheme, path) = match &listener.kind {
                ListenerKind::Tcp => ("mqtt", ""),
                ListenerKind::WebSocket { path, .. } => ("ws", path.as_str()),
            };
            NodeListener {
                name: listener.name.clone(),
                scheme: format!("{scheme}{}", if listener.tls.is_some() { "s" } else { "" }),
                bind_address: listener.bind_address.to_string(),
                port: bound
                    .iter()
                    .find(|bound| bound.name == listener.name)
                    .map_or(listener.port, |bound| bound.port),
                path: path.to_owned(),
                needs_certificate: listener
                    .tls
                    .as_ref()
                    .is_some_and(|tls| tls.client_authentication == ClientAuthentication::Required),
            }
        };
        NodeDetails {
            listeners: config
                .loaded
                .settings
                .listeners
                .iter()
                .map(describe)
                .collect(),
            checks_logins: config.has_authenticator(),
            settings: self.sources.settings.borrow().clone(),
        }
    }
}
