//! The web pages that may use a WebSocket listener without `<allowed-origins>`.

use super::*;
use crate::settings::AllowedOrigins;

const ANONYMOUS: &str = "<allow-anonymous><enabled>true</enabled></allow-anonymous>";
const JWT: &str =
    "<jwt><secret>0123456789abcdef0123456789abcdef</secret><audience>a</audience></jwt>";

fn origins(address: &str, inside: &str, more: &str) -> AllowedOrigins {
    let listener =
        format!("<name>w</name><port>1</port><bind-address>{address}</bind-address>{inside}");
    let xml = nest(
        "hivemq",
        &(nest("listeners/websocket-listener", &listener) + more),
    );
    let schema = Schema::new();
    let config = schema.parse(xml.as_bytes(), "c.xml", &|_| None).unwrap();
    config.loaded.settings.listeners[0].allowed_origins.clone()
}

#[test]
fn only_a_listener_that_needs_a_password_or_token_allows_other_sites() {
    let proxy = "<proxy-protocol>true</proxy-protocol><trusted-proxies><proxy>192.0.2.1</proxy>\
                 <authenticate-clients>true</authenticate-clients></trusted-proxies>";
    let certificate = nest(
        "security/authentication",
        &format!(
            "{JWT}<client-certificate><without-permissions>ALL</without-permissions></client-certificate>"
        ),
    );
    for (inside, more, is_allowed) in [
        ("", String::new(), false),
        ("", nest("security", ANONYMOUS), false),
        (
            "",
            nest("mosquitto-access/policy/allow-anonymous", "true"),
            false,
        ),
        (proxy, certificate.clone(), false),
        ("", certificate, true),
        ("", nest("security/authentication", JWT), true),
        (
            "<allowed-origins><origin>*</origin></allowed-origins>",
            String::new(),
            true,
        ),
    ] {
        let origins = origins("127.0.0.1", inside, &more);
        assert_eq!(
            origins.allows("https://other.example", "localhost", ""),
            is_allowed,
            "{inside}{more}"
        );
    }
}

#[test]
fn pages_on_loopback_and_on_the_own_host_need_no_list() {
    let listener = origins("0.0.0.0", "", &nest("security", ANONYMOUS));
    // Paho sends none.
    let user_agents = ["", "Mozilla/5.0 (X11; Linux x86_64)"];
    for (origin, host, expected) in [
        ("http://localhost:3000", "broker.example:8000", [true, true]),
        (
            "https://broker.example",
            "Broker.example:8000",
            [true, true],
        ),
        (
            "http://broker.example:8000",
            "broker.example:8000",
            [true, false],
        ),
        ("http://[2001:db8::1]", "[2001:db8::1]:8000", [true, true]),
        ("http://192.0.2.7", "192.0.2.1:8000", [false, false]),
        (
            "https://broker.example.org",
            "broker.example",
            [false, false],
        ),
        ("null", "broker.example", [false, false]),
        ("file://", "", [false, false]),
    ] {
        let allowed = user_agents.map(|it| listener.allows(origin, host, it));
        assert_eq!(allowed, expected, "{origin}");
    }
}
