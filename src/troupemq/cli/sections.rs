//! The list of configuration sections that other crates add to `config.xml`.

use crate::actor::auth::built_in::BuiltInSettings;
use crate::actor::auth::state::client_rules::{ClientLimits, SessionOwnership};
use crate::actor::flow::rate_limit::RateLimitSettings;
use crate::addon::sections::{ClusterEventsSettings, PresenceSettings, SparkplugSettings};
use crate::config::Schema;
use crate::connectors::bridge::BridgeSettings;
use crate::connectors::http_auth::{HttpAuthSettings, JwksSettings};
use crate::connectors::kafka::KafkaSettings;
use crate::connectors::mongodb::MongoSettings;
use crate::connectors::postgresql::{PostgresAuthSettings, PostgresSettings};
use crate::connectors::webhook::WebhookSettings;
use crate::kubemq::settings::KubeMqSettings;
use crate::sys_topics::SysTopicsSettings;
use troupemq_admin::backup::ScheduleSettings;
use troupemq_http::sse::SseSettings;

/// Returns the schema that `start`, `config check` and `config reference` use.
///
/// To add a crate's section, append `.with::<TheSettings>()`.
pub fn schema() -> Schema {
    Schema::new()
        .with::<ScheduleSettings>()
        .with::<JwksSettings>()
        .with::<BuiltInSettings>()
        .with::<HttpAuthSettings>()
        .with::<PostgresAuthSettings>()
        .with::<SessionOwnership>()
        .with::<ClientLimits>()
        .with::<RateLimitSettings>()
        .with::<SysTopicsSettings>()
        .with::<ClusterEventsSettings>()
        .with::<PresenceSettings>()
        .with::<SparkplugSettings>()
        .with::<MongoSettings>()
        .with::<PostgresSettings>()
        .with::<SseSettings>()
        .with::<WebhookSettings>()
        .with::<KubeMqSettings>()
        .with_extension::<KafkaSettings>()
        .with_extension::<BridgeSettings>()
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use super::*;
    use crate::config::Config;
    use crate::config::settings::HttpListenerKind;

    const DEFAULT: &str = include_str!("../../../config/default.xml");

    fn parse(text: &str) -> Config {
        schema()
            .parse(text.as_bytes(), "config.xml", &|_| None)
            .unwrap()
    }

    #[test]
    fn a_copy_of_the_default_file_equals_the_built_in_configuration() {
        let (built_in, console) = schema().embedded_default_and_console().unwrap();
        let mut copy = parse(DEFAULT);
        assert_eq!(copy.loaded.warnings, []);
        let api = copy.loaded.settings.http.pop().unwrap();
        assert_eq!(api.kind, HttpListenerKind::RestApi);
        assert_eq!(console, Some(SocketAddr::new(api.bind_address, api.port)));
        assert_eq!(console, "127.0.0.1:8888".parse().ok());
        assert_eq!(copy.render(), built_in.render());
        assert!(built_in.section::<PresenceSettings>().unwrap().enabled);
    }

    /// They can be added through the node's socket.
    #[test]
    fn built_in_users_get_no_warning_without_an_operator_of_the_rest_api() {
        let users = DEFAULT.replace(
            "</hivemq>",
            "<security><authentication><built-in/></authentication></security></hivemq>",
        );
        let with_role = |role: &str| {
            let user = format!(
                "<user><name>ann</name><password>secret</password><role>{role}</role></user>"
            );
            users.replace(
                "</rest-api>",
                &format!("<auth><users>{user}</users></auth></rest-api>"),
            )
        };
        assert_eq!(parse(&users).loaded.warnings, []);
        assert_eq!(parse(&with_role("operator")).loaded.warnings, []);
        let without_api = users
            .replace("<rest-api>", "<!--")
            .replace("</rest-api>", "-->");
        assert_eq!(parse(&without_api).loaded.warnings, []);
        assert_eq!(parse(&with_role("viewer")).loaded.warnings, []);
    }

    #[test]
    fn grpc_cannot_bypass_a_mount_point_or_the_authorization_service() {
        for section in [
            "<sse><mount-point>a/</mount-point></sse>",
            "<security><authentication><http><authorize><url>http://localhost/</url></authorize></http></authentication></security>",
        ] {
            let text = DEFAULT.replace("</hivemq>", &format!("{section}</hivemq>"));
            let compared = |text: &str| crate::config::must_agree(&parse(text).loaded.settings);
            assert_ne!(compared(&text), compared(DEFAULT));
            let with_grpc = text.replace("</hivemq>", "<kubemq><grpc/></kubemq></hivemq>");
            let errors = schema()
                .parse(with_grpc.as_bytes(), "config.xml", &|_| None)
                .unwrap_err()
                .to_string();
            assert!(errors.contains("together with <kubemq><grpc>"), "{errors}");
        }
    }

    #[test]
    fn a_section_inside_a_built_in_element_prints_only_its_own_elements() {
        let jwt = "<security><authentication><jwt><secret>0123456789abcdef0123456789abcdef</secret>\
                   <audience>a</audience></jwt></authentication></security></hivemq>";
        let printed = parse(&DEFAULT.replace("</hivemq>", jwt)).render();
        assert!(printed.contains("jwt/jwks-url"), "{printed}");
        assert!(!printed.contains("jwt/secret-base64"), "{printed}");
    }

    #[test]
    fn the_rules_of_all_sections_are_consistent() {
        assert_eq!(schema().mistakes(), [""; 0]);
    }
}
