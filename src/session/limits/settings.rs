//! The settings from `config.xml` that apply to a connection.

use bytestring::ByteString;

use super::alias_memory::AliasMemory;
use super::error::Violation;
pub use crate::config::settings::{KeepAlivePolicy, RefuseConnections};
use crate::mqtt::codec::has_discouraged;
use crate::mqtt::{QoS, ReasonCode, topic_name};

/// The settings of a connection; the same for all connections of a listener.
#[derive(Debug, Clone)]
pub struct SessionSettings {
    /// Seconds, 0 to 4,294,967,295.
    pub session_expiry_max_s: u32,
    /// Seconds; `None` = no limit (4,294,967,296 in the file).
    pub message_expiry_max_s: Option<u32>,
    /// Bytes of a whole packet, 15 to 268,435,460.
    pub max_packet_size_bytes: u32,
    pub server_receive_maximum: u16,
    pub keep_alive_policy: KeepAlivePolicy,
    /// The Keep Alive timeout as a multiple of the interval, in thousandths; at least 1,500.
    pub keep_alive_multiplier_milli: u32,
    /// Limit on inbound topic aliases; 0 disables them.
    pub topic_alias_max: u16,
    /// Limit on outbound topic aliases per client; 0 disables them.
    pub sent_topic_alias_max: u16,
    /// Shared by all connections of the node.
    pub alias_memory: AliasMemory,
    /// The Response Information, with `${{clientid}}` for the client id; `None`: clients get none.
    pub response_information: Option<ByteString>,
    pub server_reference: Option<ServerReference>,
    pub subscription_identifiers: bool,
    pub wildcard_subscriptions: bool,
    pub shared_subscriptions: bool,
    pub max_qos: QoS,
    pub retained_messages: bool,
    pub allow_empty_client_id: bool,
    pub payload_format_validation: bool,
    /// Whether control characters and non-characters make names malformed.
    pub utf8_validation: bool,
    pub allow_request_problem_information: bool,
    pub max_client_id_length: u16,
    pub max_topic_length: u16,
    /// Milliseconds from accept to CONNECT.
    pub no_connect_idle_timeout_ms: u64,
    /// Limit on messages in flight to one client; the broker uses 50.
    pub max_inflight: u16,
}

/// The server that clients are redirected to (MQTT 5 section 4.11).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerReference {
    pub reference: ByteString,
    /// Whether to redirect clients when the node shuts down.
    pub at_shutdown: bool,
    pub refuse: RefuseConnections,
}

/// Stands for the client id in the template of the Response Information.
const CLIENT_ID: &str = "${{clientid}}";

impl SessionSettings {
    /// Refuses control characters and non-characters, if UTF-8 validation is on. `what` names the
    /// field.
    pub(crate) fn check_text(&self, text: &str, what: &'static str) -> Result<(), Violation> {
        if self.utf8_validation && has_discouraged(text) {
            Err(Violation::Discouraged(what))
        } else {
            Ok(())
        }
    }

    /// A client's Response Information. `None` if it is not configured, or if the client id would
    /// make it an invalid Topic Name.
    pub(crate) fn response_information_of(&self, client_id: &str) -> Option<ByteString> {
        let template = self.response_information.as_ref()?;
        let information = template.replace(CLIENT_ID, client_id);
        topic_name::is_valid(&information).then(|| information.into())
    }

    /// The Reason Code and Server Reference for a DISCONNECT.
    pub(crate) fn redirect_disconnect(&self, code: ReasonCode) -> (ReasonCode, Option<ByteString>) {
        let Some(server) = &self.server_reference else {
            return (code, None);
        };
        match code {
            ReasonCode::ServerShuttingDown if server.at_shutdown => {
                (ReasonCode::UseAnotherServer, Some(server.reference.clone()))
            }
            ReasonCode::UseAnotherServer | ReasonCode::ServerMoved => {
                (code, Some(server.reference.clone()))
            }
            _ => (code, None),
        }
    }

    /// Whether a node that cannot serve a new client names another server.
    pub fn redirects_connects(&self) -> bool {
        self.server_reference
            .as_ref()
            .is_some_and(|to| to.refuse != RefuseConnections::Never)
    }

    /// The Reason Code and Server Reference for a refused CONNECT.
    pub(crate) fn redirect_connect(&self, code: ReasonCode) -> (ReasonCode, Option<ByteString>) {
        use ReasonCode as C;
        let unavailable = matches!(
            code,
            C::QuotaExceeded
                | C::ServerUnavailable
                | C::ServerBusy
                | C::ServerShuttingDown
                | C::ConnectionRateExceeded
        );
        match &self.server_reference {
            Some(ServerReference {
                reference,
                refuse: RefuseConnections::WhenUnavailable | RefuseConnections::Always,
                ..
            }) if unavailable => (C::UseAnotherServer, Some(reference.clone())),
            _ => self.redirect_disconnect(code),
        }
    }
}

/// The Message Expiry Interval in force, seconds: the publisher's, but not above the configured
/// maximum; `None` never expires.
pub(crate) fn capped_expiry(requested_s: Option<u32>, settings: &SessionSettings) -> Option<u32> {
    match (requested_s, settings.message_expiry_max_s) {
        (Some(requested), Some(max)) => Some(requested.min(max)),
        (requested, max) => requested.or(max),
    }
}

/// Whether validation is on and a payload marked as UTF-8 is not valid UTF-8.
pub(crate) fn breaks_payload_format(
    indicator: Option<bool>,
    payload: &[u8],
    settings: &SessionSettings,
) -> bool {
    settings.payload_format_validation
        && indicator == Some(true)
        && std::str::from_utf8(payload).is_err()
}
