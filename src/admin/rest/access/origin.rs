//! Stops requests that a browser sends on behalf of another site: cross-site requests, and DNS
//! rebinding, in which the other site's name comes to resolve to this node.

use actix_web::http::header::{HeaderMap, ORIGIN};
use troupemq_config::settings::ApiAccess;
use troupemq_config::web;
use url::Url;

use crate::rest::ApiError;

/// Refuses a DNS name that is not known to be ours.
pub(super) fn check_host(
    settings: &ApiAccess,
    host: Option<&str>,
    listens_on_loopback: bool,
) -> Result<(), ApiError> {
    let Some(name) = host.and_then(|host| web::foreign_host(&settings.allowed_hosts, host)) else {
        return Ok(());
    };
    if console_url(settings).is_some_and(|url| url.host_str() == Some(name.as_str())) {
        return Ok(());
    }
    // A rebound page has no credentials, and such a listener has names that only its operator
    // knows.
    let needs_credentials = settings.authentication && settings.anonymous_role.is_none();
    if settings.allowed_hosts.is_empty() && needs_credentials && !listens_on_loopback {
        return Ok(());
    }
    let remedy = "add it to <rest-api><allowed-hosts>, or use an IP address";
    Err(ApiError::forbidden(format_args!(
        "The host name '{name}' is not allowed; {remedy}"
    )))
}

/// Refuses a request from a page of another origin. Programs other than browsers send neither
/// header.
pub(super) fn check_site(
    settings: &ApiAccess,
    host: Option<&str>,
    headers: &HeaderMap,
) -> Result<(), ApiError> {
    let is_own = match (headers.get("sec-fetch-site"), headers.get(ORIGIN)) {
        (Some(site), _) => site == "same-origin" || site == "none",
        // Browsers send `Sec-Fetch-Site` only over HTTPS and to loopback.
        (None, Some(origin)) => origin
            .to_str()
            .ok()
            .and_then(|origin| origin.split_once("://"))
            .is_some_and(|(_, authority)| {
                // A proxy may have replaced the host.
                host.is_some_and(|host| host.eq_ignore_ascii_case(authority))
                    || settings
                        .allowed_hosts
                        .iter()
                        .any(|allowed| allowed == authority)
                    || console_url(settings).is_some_and(|url| url.authority() == authority)
            }),
        (None, None) => true,
    };
    if is_own {
        Ok(())
    } else {
        Err(ApiError::forbidden(
            "Requests from pages of other sites are not allowed",
        ))
    }
}

fn console_url(settings: &ApiAccess) -> Option<&Url> {
    settings.oidc.as_ref()?.console_url.as_ref()
}

#[cfg(test)]
mod tests {
    use actix_web::http::header::{HeaderName, HeaderValue};

    use super::*;

    fn settings(authentication: bool, hosts: &[&str]) -> ApiAccess {
        ApiAccess {
            authentication,
            allowed_hosts: hosts.iter().map(ToString::to_string).collect(),
            ..ApiAccess::default()
        }
    }

    #[test]
    fn unknown_names_pass_only_where_credentials_protect_a_public_listener() {
        let passes = |settings: &ApiAccess, host, loopback| {
            check_host(settings, Some(host), loopback).is_ok()
        };
        for host in ["localhost:8888", "127.0.0.1", "[::1]:8888", "192.0.2.3:80"] {
            assert!(passes(&settings(false, &[]), host, true), "{host}");
        }
        for host in [
            "other.example",
            "localhost.other.example",
            "127.0.0.1.other.example:8888",
        ] {
            assert!(
                !passes(&settings(false, &[]), host, false)
                    && !passes(&settings(true, &[]), host, true),
                "{host}"
            );
            assert!(
                !passes(&settings(true, &["mq.example"]), host, false),
                "{host}"
            );
            assert!(
                passes(&settings(true, &[]), host, false)
                    && passes(&settings(false, &["*"]), host, true),
                "{host}"
            );
        }
        assert!(passes(
            &settings(false, &["mq.example"]),
            "MQ.example.:443",
            true
        ));
    }

    #[test]
    fn another_origin_is_refused_even_on_the_same_host() {
        let passes = |name, value| {
            let mut headers = HeaderMap::new();
            headers.insert(
                HeaderName::from_static(name),
                HeaderValue::from_static(value),
            );
            check_site(
                &settings(true, &["mq.example", "*"]),
                Some("localhost:8888"),
                &headers,
            )
            .is_ok()
        };
        assert!(
            passes("origin", "http://localhost:8888") && passes("origin", "https://mq.example")
        );
        for origin in [
            "http://localhost:3000",
            "http://mq.example:81",
            "http://other.example",
            "null",
        ] {
            assert!(!passes("origin", origin), "{origin}");
        }
        assert_eq!(
            ["same-origin", "same-site", "cross-site"].map(|site| passes("sec-fetch-site", site)),
            [true, false, false]
        );
    }
}
