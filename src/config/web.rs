//! The origins and host names that a port accepts from browsers.

use std::net::IpAddr;

use url::{Host, Position, Url};

use crate::schema::{Rule, View};

/// The entry of a list of origins that stands for all origins on loopback.
pub(crate) const LOOPBACK: &str = "loopback";

/// Returns an origin in the form in which browsers send it, or `None` if the text is not one.
pub fn origin(text: &str) -> Option<String> {
    let is_origin = |url: &Url| {
        url.has_host()
            && matches!(url.path(), "" | "/")
            && url.query().is_none()
            && !text.contains('*')
    };
    Url::parse(text)
        .ok()
        .filter(is_origin)
        .map(|url| url[..Position::AfterPort].to_owned())
}

/// Whether an origin's host is `localhost` or a loopback address.
pub fn is_loopback(origin: &str) -> bool {
    Url::parse(origin).is_ok_and(|url| match url.host() {
        Some(Host::Domain(name)) => name == "localhost",
        Some(Host::Ipv4(address)) => address.is_loopback(),
        Some(Host::Ipv6(address)) => address.is_loopback(),
        None => false,
    })
}

/// Whether an origin has the host name of a `Host` header. The ports may differ.
pub(crate) fn has_host(origin: &str, header: &str) -> bool {
    match (Url::parse(origin), Url::parse(&format!("http://{header}"))) {
        (Ok(origin), Ok(own)) => origin.host_str() == own.host_str(),
        _ => false,
    }
}

/// The rule for `<allowed-hosts>` in the section of an HTTP service.
pub fn allowed_hosts_rule(description: &str, if_absent: &str) -> Rule {
    Rule::word("allowed-hosts/host", description)
        .repeated()
        .if_absent(if_absent)
}

/// Reads the `<allowed-hosts>` inside `parent`.
pub fn read_allowed_hosts(parent: &View<'_>) -> Vec<String> {
    let read = |host: &View<'_>| {
        let name = host.content()?;
        if name != "*"
            && !name
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
        {
            host.invalid("a DNS name without scheme or port, such as mqtt.example.com, or *");
        }
        Some(name.trim_end_matches('.').to_ascii_lowercase())
    };
    parent
        .at("allowed-hosts")
        .all("host")
        .iter()
        .filter_map(read)
        .collect()
}

/// Returns the name in a `Host` header, unless it is `allowed`, `localhost` or an IP address. In
/// DNS rebinding, such a name is that of another site, which has made it resolve to this node.
pub fn foreign_host(allowed: &[String], header: &str) -> Option<String> {
    let name = match header.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => header.split(':').next(),
    };
    let name = name
        .unwrap_or_default()
        .trim_end_matches('.')
        .to_ascii_lowercase();
    let is_own = allowed.iter().any(|one| one == "*" || *one == name)
        || name == "localhost"
        || name.parse::<IpAddr>().is_ok();
    (!is_own).then_some(name)
}
