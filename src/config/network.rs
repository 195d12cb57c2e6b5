//! Ranges of IP addresses, and the `<trusted-proxies>` that list them.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;

use crate::schema::{Rule, View};

/// An IP address, or a range of them such as `10.0.0.0/8`.
///
/// Unlike [`IpNet`], it may be written without a prefix length, and an IPv4-mapped IPv6 address
/// counts as its IPv4 address. A listener on `::` reports IPv4 clients in that form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Network(IpNet);

impl Network {
    /// The rule for `<trusted-proxies>` in the section of an HTTP service.
    pub fn trusted_proxies_rule() -> Rule {
        Rule::text(
            "trusted-proxies/proxy",
            "A proxy that may report a client's address in `X-Forwarded-For`.",
        )
        .format("an IP address, or a range such as `10.0.0.0/8`")
        .repeated()
        .if_absent("the client's address is that of the connection")
    }

    /// Reads the `<trusted-proxies>` inside `parent`.
    pub fn read_trusted_proxies(parent: &View<'_>) -> Vec<Self> {
        let proxies = parent.at("trusted-proxies");
        if proxies.exists() && proxies.all("proxy").is_empty() {
            proxies.error("found no <proxy>; add the address of each proxy");
        }
        let mut networks = Vec::new();
        for proxy in proxies.all("proxy") {
            match proxy.content().map(str::parse::<Self>) {
                Some(Ok(network)) => networks.push(network),
                Some(Err(())) => proxy.invalid("an IP address, or a range such as 10.0.0.0/8"),
                None => {}
            }
        }
        networks
    }

    /// The range of `prefix_len` bits that contains `address`, or else only that address.
    pub fn around(address: IpAddr, prefix_len: u8) -> Self {
        let address = address.to_canonical();
        Self(IpNet::new(address, prefix_len).map_or(address.into(), |range| range.trunc()))
    }

    pub fn prefix_len(&self) -> u8 {
        self.0.prefix_len()
    }

    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

impl FromStr for Network {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        // The parser of `IpNet` would accept octets with leading zeros.
        let (address, prefix_len) = text.split_once('/').unzip();
        let address: IpAddr = address.unwrap_or(text).parse().map_err(drop)?;
        let address = address.to_canonical();
        let range = match prefix_len {
            Some(len) => IpNet::new(address, len.parse().map_err(drop)?).map_err(drop)?,
            None => address.into(),
        };
        Ok(Self(range.trunc()))
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.prefix_len() == self.0.max_prefix_len() {
            self.0.addr().fmt(f)
        } else {
            self.0.fmt(f)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_network_contains_the_addresses_with_its_prefix() {
        for (network, address, contained) in [
            ("10.0.0.0/8", "10.200.1.1", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("10.0.0.0/8", "::ffff:10.0.0.1", true),
            ("192.0.2.7", "192.0.2.7", true),
            ("192.0.2.7", "192.0.2.6", false),
            ("0.0.0.0/0", "203.0.113.1", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/32", "2001:db8:1::1", true),
            ("2001:db8::/32", "2001:db9::1", false),
        ] {
            assert_eq!(
                network
                    .parse::<Network>()
                    .unwrap()
                    .contains(address.parse().unwrap()),
                contained,
                "{network} {address}"
            );
        }
        for invalid in [
            "",
            "proxy.example",
            "10.0.0.0/33",
            "10.0.0.0/",
            "::/129",
            "10.0.0.1:80",
        ] {
            assert!(invalid.parse::<Network>().is_err(), "{invalid}");
        }
    }

    /// A ban is stored under this text.
    #[test]
    fn a_network_has_one_spelling() {
        for (written, shown) in [
            ("10.1.2.3/8", "10.0.0.0/8"),
            ("10.1.2.3/32", "10.1.2.3"),
            ("::ffff:10.1.2.3", "10.1.2.3"),
            ("::ffff:10.1.2.3/16", "10.1.0.0/16"),
            ("2001:DB8:0::1/64", "2001:db8::/64"),
        ] {
            assert_eq!(written.parse::<Network>().unwrap().to_string(), shown);
        }
        let around = Network::around("10.1.2.3".parse().unwrap(), 64);
        assert_eq!(around.to_string(), "10.1.2.3");
        // Some tools read a leading zero as octal.
        assert!("010.0.0.0/8".parse::<Network>().is_err());
    }
}
