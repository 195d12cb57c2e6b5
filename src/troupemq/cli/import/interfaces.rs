//! Finds the IPv4 addresses of a network interface in Linux's routing tables.

use std::fs;
use std::net::Ipv4Addr;

/// Returns no address for an unknown name, or on another operating system.
pub(super) fn addresses(name: &str) -> Vec<Ipv4Addr> {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    in_tables(name, &read("/proc/net/fib_trie"), &read("/proc/net/route"))
}

/// An address belongs to the interface that has the narrowest direct route to it. If several have,
/// it is left out.
fn in_tables(name: &str, trie: &str, routes: &str) -> Vec<Ipv4Addr> {
    let routes: Vec<Route<'_>> = routes.lines().filter_map(Route::direct).collect();
    let mut found = local_addresses(trie);
    found.retain(|address| {
        let matching: Vec<_> = routes
            .iter()
            .filter(|route| address.to_bits() & route.mask == route.network)
            .collect();
        let narrowest = matching.iter().map(|route| route.mask).max();
        narrowest.is_some()
            && matching
                .iter()
                .all(|route| Some(route.mask) != narrowest || route.interface == name)
    });
    found
}

/// Each address in the trie is followed by a line for each of its routes.
fn local_addresses(trie: &str) -> Vec<Ipv4Addr> {
    let mut current: Option<Ipv4Addr> = None;
    let mut found = Vec::new();
    for line in trie.lines().map(str::trim) {
        if let Some(address) = line.strip_prefix("|-- ") {
            current = address.parse().ok();
        } else if line == "/32 host LOCAL" {
            found.extend(current);
        }
    }
    found.sort_unstable();
    found.dedup();
    found
}

struct Route<'a> {
    interface: &'a str,
    network: u32,
    mask: u32,
}

impl<'a> Route<'a> {
    /// Parses a line, unless it is a default route or has a gateway.
    fn direct(line: &'a str) -> Option<Self> {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // The table prints the bytes of an address as an integer in the machine's byte order.
        let bits = |index: usize| {
            u32::from_str_radix(fields.get(index)?, 16)
                .ok()
                .map(u32::from_be)
        };
        let network = bits(1)?;
        let gateway = bits(2)?;
        let mask = bits(7)?;
        let interface = fields.first().copied()?;
        (gateway == 0 && mask != 0).then_some(Self {
            interface,
            network,
            mask,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_belongs_to_the_interface_with_the_narrowest_direct_route() {
        let local = ["127.0.0.1", "10.1.0.2", "10.9.0.2", "192.0.2.2", "10.1.0.2"];
        let trie = local
            .map(|address| format!("  |-- {address}\n     /32 host LOCAL\n"))
            .concat();
        let trie = trie + "  |-- 10.1.0.255\n     /32 link BROADCAST\n";
        let route = |(interface, network, gateway, mask): (&str, [u8; 4], [u8; 4], [u8; 4])| {
            let [network, gateway, mask] = [network, gateway, mask].map(u32::from_ne_bytes);
            format!(
                "{interface}\t{network:08X}\t{gateway:08X}\t0001\t0\t0\t0\t{mask:08X}\t0\t0\t0\n"
            )
        };
        let routes = [
            ("ppp0", [0; 4], [0; 4], [0; 4]),
            ("eth0", [10, 1, 0, 0], [0; 4], [255, 255, 255, 0]),
            ("eth0", [10, 9, 0, 0], [10, 1, 0, 1], [255, 255, 255, 0]),
            ("wg0", [10, 0, 0, 0], [0; 4], [255, 0, 0, 0]),
            ("eth1", [192, 0, 2, 0], [0; 4], [255, 255, 255, 0]),
            ("eth2", [192, 0, 2, 0], [0; 4], [255, 255, 255, 0]),
        ];
        let routes = routes.map(route).concat();
        assert_eq!(
            in_tables("eth0", &trie, &routes),
            [Ipv4Addr::new(10, 1, 0, 2)]
        );
        assert_eq!(
            in_tables("wg0", &trie, &routes),
            [Ipv4Addr::new(10, 9, 0, 2)]
        );
        for name in ["ppp0", "eth1", "eth2", "unknown"] {
            assert!(in_tables(name, &trie, &routes).is_empty(), "{name}");
        }
    }
}
