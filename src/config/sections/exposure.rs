//! Checks across all sections that open ports: port conflicts and unauthenticated access.

use std::collections::HashMap;
use std::net::IpAddr;

use crate::mosquitto::MosquittoAccess;
use crate::schema::{Endpoint, View};
use crate::settings::{ClientAuthentication, ListenerSettings, SecuritySettings};

/// Checks the endpoints that the section readers have declared.
pub(crate) fn check(root: &View<'_>, security: &SecuritySettings) {
    let endpoints = root.take_endpoints();
    check_ports(root, &endpoints);
    check_anonymous(root, &endpoints, security);
    let authentication = &security.authentication;
    let policy = root.at("mosquitto-access/policy");
    if policy.exists() && authentication.file_rbac.is_some() && !authentication.may_pass() {
        policy.error(
            "has no effect, because File RBAC decides on every client; give File RBAC its own <listener-names>, or disable it",
        );
    }
}

/// Whether a listener can admit a client that sends no password or token. A browser shows its
/// certificate for the page of any site.
pub(super) fn needs_no_secret(
    security: &SecuritySettings,
    mosquitto: &MosquittoAccess,
    listener: &ListenerSettings,
) -> bool {
    let authentication = &security.authentication;
    let has_others = !authentication.others.is_empty();
    let has_certificates = listener.proxies_authenticate
        || listener
            .tls
            .as_ref()
            .is_some_and(|tls| tls.client_authentication != ClientAuthentication::None);
    let mut policies = mosquitto.policies.iter();
    let policy = policies.find(|policy| policy.covers(&listener.name));
    !authentication.has_authenticator()
        || (security.allow_anonymous && (has_others || authentication.may_pass()))
        || (has_certificates && authentication.client_certificate.is_some())
        || policy.is_some_and(|policy| policy.allow_anonymous || policy.use_identity_as_username)
}

fn check_ports(root: &View<'_>, endpoints: &[Endpoint]) {
    let mut by_port: HashMap<u16, Vec<&Endpoint>> = HashMap::new();
    for this in endpoints.iter().filter(|endpoint| endpoint.port != 0) {
        let earlier = by_port.entry(this.port).or_default();
        if let Some(other) = earlier.iter().find(|other| conflict(other, this)) {
            let found = if this.substituted || other.substituted {
                format!(
                    "found a port that line {} uses on the same address",
                    other.line
                )
            } else {
                format!(
                    "found port {} on {}, in use by line {} on {}",
                    this.port, this.address, other.line, other.address
                )
            };
            root.report().error(
                this.line,
                &this.path,
                format!("{found}; choose another port"),
            );
        }
        earlier.push(this);
    }
}

fn conflict(a: &Endpoint, b: &Endpoint) -> bool {
    let is_ipv4 = |endpoint: &Endpoint| endpoint.address.to_canonical().is_ipv4();
    let are_separate = (a.ipv6_only && is_ipv4(b)) || (b.ipv6_only && is_ipv4(a));
    !are_separate && overlap(a.address, b.address)
}

/// An unspecified address covers its whole family, and `::` covers IPv4 too.
fn overlap(a: IpAddr, b: IpAddr) -> bool {
    let covers =
        |wide: IpAddr, other: IpAddr| wide.is_unspecified() && (wide.is_ipv6() || other.is_ipv4());
    a == b || covers(a, b) || covers(b, a)
}

/// Without an authenticator the broker accepts every client, so a listener outside loopback
/// requires `allow-anonymous`. With one, anonymous clients get in only if that is set and no
/// authenticator decides.
fn check_anonymous(root: &View<'_>, endpoints: &[Endpoint], security: &SecuritySettings) {
    let allowed = security.allow_anonymous;
    let authentication = &security.authentication;
    let is_off = !authentication.has_authenticator();
    let accepts_anonymous = is_off || (allowed && authentication.may_pass());
    let open: Vec<_> = endpoints
        .iter()
        .filter(|endpoint| endpoint.serves_clients && !endpoint.address.is_loopback())
        .collect();
    let Some(first) = open.first().filter(|_| accepts_anonymous) else {
        return;
    };
    let lines = open
        .iter()
        .map(|endpoint| endpoint.line.to_string())
        .collect::<Vec<_>>()
        .join(", ");
    if allowed {
        let message = format!(
            "clients on other machines can connect without credentials (listeners on line {lines})"
        );
        root.at("security/allow-anonymous/enabled").warning(message);
    } else {
        let address = if first.substituted {
            String::new()
        } else {
            format!(" {}", first.address)
        };
        let message = format!(
            "found bind address{address}, which other machines can reach, but no authenticator (listeners on line {lines}); bind to a loopback \
             address such as 127.0.0.1, add <authentication> to <security>, or add \
             <security><allow-anonymous><enabled>true</enabled></allow-anonymous></security>"
        );
        root.report().error(first.line, &first.path, message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unspecified_addresses_overlap_with_the_addresses_they_cover() {
        let cases = [
            ("127.0.0.1", "127.0.0.1", true),
            ("127.0.0.1", "127.0.0.2", false),
            ("0.0.0.0", "127.0.0.1", true),
            ("0.0.0.0", "::1", false),
            ("::", "127.0.0.1", true),
            ("::", "::1", true),
            ("::", "0.0.0.0", true),
            ("::1", "127.0.0.1", false),
        ];
        for (a, b, expected) in cases {
            let x = a.parse().unwrap();
            let y = b.parse().unwrap();
            assert_eq!(
                (overlap(x, y), overlap(y, x)),
                (expected, expected),
                "{a} {b}"
            );
        }
    }
}
