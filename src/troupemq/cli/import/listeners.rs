//! Converts listeners and their TLS options.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, TcpListener, ToSocketAddrs};
use std::path::Path;

use super::mount_point;
use super::output::Output;
use super::proxy;
use super::source::{self, Block, Line, Options, Source};
use super::xml::Xml;
use crate::config::Level;
use crate::config::mosquitto::split_word;
use crate::config::tls::suites;
use crate::listener::tls::lacks_intermediate;

const DEFAULT_PORT: u16 = 1883;

/// A converted listener.
pub(super) struct Listener {
    /// The name and element for each of its addresses.
    pub(super) sockets: Vec<(String, Xml)>,
    /// Whether Mosquitto opens it because the file has no listener. It then allows anonymous
    /// clients by default.
    pub(super) implicit: bool,
    pub(super) requires_certificate: bool,
    pub(super) mount_point: Option<Line>,
    /// The line that opens it, unless it is implicit.
    pub(super) head: Option<Line>,
    /// Its options, as an index into [`Source::listeners`]. `None` means
    /// [`Source::default_listener`].
    block: Option<usize>,
}

impl Listener {
    /// Returns the options that remain for the other converters.
    pub(super) fn options<'a>(&self, source: &'a mut Source) -> &'a mut Options {
        match self.block.and_then(|index| source.listeners.get_mut(index)) {
            Some(block) => &mut block.options,
            None => &mut source.default_listener,
        }
    }
}

pub(super) fn convert(source: &mut Source, output: &mut Output) -> Vec<Listener> {
    let mut listeners = Vec::new();
    let options = &mut source.default_listener;
    let port = options.take(&["port"]);
    let host = options.take(&["bind_address"]);
    if let Some(head) = port.as_ref().or(host.as_ref()) {
        let port = port
            .as_ref()
            .map_or(Some(DEFAULT_PORT), |port| port.parse("a port", output));
        let host = host.as_ref().map_or("", |host| split_word(&host.value).0);
        listeners.extend(port.and_then(|port| listener(head, port, host, None, options, output)));
    } else if source.listeners.is_empty() {
        listeners.push(local_only());
    }
    for (index, Block { head, options }) in source.listeners.iter_mut().enumerate() {
        let host = split_word(split_word(&head.value).1).0;
        let host = if host.starts_with('#') { "" } else { host };
        listeners.extend(
            head.parse("a port", output)
                .and_then(|port| listener(head, port, host, Some(index), options, output)),
        );
    }
    let mut used: Vec<String> = Vec::new();
    for (name, xml) in listeners
        .iter_mut()
        .flat_map(|listener| listener.sockets.iter_mut())
    {
        let earlier = used
            .iter()
            .filter(|other| other.as_str() == name.as_str())
            .count();
        used.push(name.clone());
        if earlier > 0 {
            *name = format!("{name}-{earlier}");
        }
        xml.set("name", name.as_str());
    }
    listeners
}

fn local_only() -> Listener {
    let sockets = loopback()
        .into_iter()
        .map(|address| socket("tcp-listener", DEFAULT_PORT, address))
        .collect();
    Listener {
        sockets,
        implicit: true,
        requires_certificate: false,
        mount_point: None,
        head: None,
        block: None,
    }
}

fn socket(element: &'static str, port: u16, address: IpAddr) -> (String, Xml) {
    let xml = Xml::with(
        element,
        [Xml::text("port", port), Xml::text("bind-address", address)],
    );
    (format!("{element}-{port}"), xml)
}

fn loopback() -> Vec<IpAddr> {
    [IpAddr::from(Ipv4Addr::LOCALHOST)]
        .into_iter()
        .chain(has_ipv6().then_some(Ipv6Addr::LOCALHOST.into()))
        .collect()
}

/// The IPv4 addresses of a network interface. There is none for an unknown name.
fn interface_addresses(name: &str) -> Vec<IpAddr> {
    let all = if_addrs::get_if_addrs().unwrap_or_default();
    all.iter()
        .filter(|interface| interface.name == name)
        .map(if_addrs::Interface::ip)
        .filter(IpAddr::is_ipv4)
        .collect()
}

fn has_ipv6() -> bool {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

/// Returns `None` for a listener that is left out.
fn listener(
    head: &Line,
    port: u16,
    host: &str,
    block: Option<usize>,
    options: &mut Options,
    output: &mut Output,
) -> Option<Listener> {
    let protocol = options
        .0
        .iter()
        .rfind(|line| line.name == "protocol")
        .map_or("mqtt", |line| split_word(&line.value).0);
    let websocket = protocol == "websockets";
    let unsupported = if port == 0 {
        Some("Unix sockets are not supported; connect these clients over TCP")
    } else if !websocket && protocol != "mqtt" {
        Some("only the protocols mqtt and websockets are supported")
    } else if options.0.iter().any(|line| line.name == "psk_hint") {
        Some("TLS with pre-shared keys is not supported; use certificates, or end TLS in a proxy")
    } else {
        None
    };
    if let Some(reason) = unsupported {
        output.skip(head, &format!("the listener is left out: {reason}"));
        options
            .0
            .drain(..)
            .for_each(|line| output.skip(&line, "its listener is left out"));
        return None;
    }
    options.take(&["protocol"]);
    let proxy_authenticates = proxy::take_authentication(options, output);
    let tls = tls(head, options, output);
    let element = match (tls.is_some(), websocket) {
        (false, false) => "tcp-listener",
        (true, false) => "tls-tcp-listener",
        (false, true) => "websocket-listener",
        (true, true) => "tls-websocket-listener",
    };
    let domain = options
        .take(&["socket_domain"])
        .map(|line| split_word(&line.value).0.to_owned())
        .unwrap_or_default();
    let proxy_protocol = options.take(&["enable_proxy_protocol"]).is_some();
    let mount_point = mount_point::take(options, output);
    let mut sockets = Vec::new();
    for address in addresses(head, host, &domain, websocket, output) {
        let (name, mut xml) = socket(element, port, address);
        // Mosquitto's IPv6 sockets accept no IPv4. Only a listener without host and domain has a
        // socket for each.
        if address == Ipv6Addr::UNSPECIFIED && (domain == "ipv6" || !host.is_empty()) {
            xml.set("ipv6-only", true);
        }
        if websocket {
            xml.set("path", "*");
        }
        if proxy_protocol {
            xml.set("proxy-protocol", true);
        }
        // Mosquitto's file does not name the proxy. The result does not load until the operator does.
        if proxy_authenticates {
            xml.set("trusted-proxies/authenticate-clients", true);
        }
        if let Some(line) = &mount_point {
            xml.set("mount-point", &line.value);
            xml.set("share-client-ids", true);
        }
        if let Some((tls, _)) = &tls {
            xml.push(tls.clone());
        }
        sockets.push((name, xml));
    }
    let requires_certificate = proxy_authenticates || tls.is_some_and(|(_, required)| required);
    Some(Listener {
        sockets,
        implicit: false,
        requires_certificate,
        mount_point,
        head: Some(head.clone()),
        block,
    })
}

/// Returns the addresses that a listener binds to, or none after reporting an error.
fn addresses(
    head: &Line,
    host: &str,
    domain: &str,
    websocket: bool,
    output: &mut Output,
) -> Vec<IpAddr> {
    if host.is_empty() {
        // `::` accepts IPv4 too.
        let both = domain == "ipv6" || (domain != "ipv4" && has_ipv6());
        return vec![if both {
            Ipv6Addr::UNSPECIFIED.into()
        } else {
            Ipv4Addr::UNSPECIFIED.into()
        }];
    }
    if let Ok(address) = host.parse::<IpAddr>() {
        return vec![address];
    }
    // Mosquitto also takes the name of an interface for a WebSocket listener.
    let mut found: Vec<IpAddr> = match (websocket, host) {
        (false, _) => Vec::new(),
        (true, "lo" | "lo0") => loopback(),
        (true, _) => interface_addresses(host),
    };
    if found.is_empty() {
        found.extend(
            (host, 0)
                .to_socket_addrs()
                .into_iter()
                .flatten()
                .map(|address| address.ip()),
        );
    }
    found.retain(|address| match address {
        IpAddr::V4(_) => domain != "ipv6",
        // A link-local address needs a zone, which `<bind-address>` cannot hold.
        IpAddr::V6(address) => domain != "ipv4" && !address.is_unicast_link_local() && has_ipv6(),
    });
    found.sort_unstable();
    found.dedup();
    if found.is_empty() {
        output.error(
            head,
            &format!("{host} cannot be resolved; write the IP address of the host or interface"),
        );
    } else {
        let list: Vec<_> = found.iter().map(IpAddr::to_string).collect();
        output.note(
            head,
            &format!(
                "listening on {}, which {host} resolves to",
                list.join(" and ")
            ),
        );
    }
    found
}

/// Returns the `<tls>` block, and whether it requires client certificates. Without a certificate,
/// the TLS options stay for `leftover`.
fn tls(head: &Line, options: &mut Options, output: &mut Output) -> Option<(Xml, bool)> {
    let (certificate, key) = match (options.take(&["certfile"]), options.take(&["keyfile"])) {
        (Some(certificate), Some(key)) => (certificate, key),
        (None, None) => return None,
        _ => {
            output.error(
                head,
                "TLS needs both certfile and keyfile; add the missing one",
            );
            return None;
        }
    };
    let mut tls = Xml::new("tls");
    // The files are not copied, so that renewed certificates are picked up.
    let chain = completed_chain(&certificate, options, output);
    let is_completed = chain.is_some();
    tls.set_some(
        "keystore/path",
        chain.or_else(|| Some(certificate.path(output)?.display().to_string())),
    );
    tls.set_some(
        "keystore/private-key-path",
        key.path(output).as_ref().map(|path| path.display()),
    );
    let required = options
        .flag("require_certificate", output)
        .unwrap_or_default();
    if required {
        let authorities = options.take_all(&["cafile", "capath"]);
        if authorities.is_empty() {
            output.error(head, "require_certificate needs cafile or capath; add one");
        }
        tls.set_some("truststore/path", truststore(&authorities, "", output));
        tls.set("truststore/require-valid-root", true);
        if let Some(line) = options.take(&["crlfile"]) {
            revocation_lists(&line, &authorities, &mut tls, output);
        }
        tls.set("client-authentication-mode", "REQUIRED");
    } else {
        for line in options.take_all(&["cafile", "capath", "crlfile"]) {
            if !(is_completed && line.name == "cafile") {
                output.skip(
                    &line,
                    "no client certificate is requested; the server's intermediate certificates belong in certfile",
                );
            }
        }
    }
    // As in Mosquitto, the time limit for CONNECT includes the handshake.
    tls.set("handshake-timeout", 0);
    minimum_version(options.take(&["tls_version"]), &mut tls, output);
    cipher_suites(options, &mut tls, output);
    Some((tls, required))
}

/// Mosquitto refuses the clients of a CA whose list has expired. With `crlfile`, it also uses the
/// lists in `cafile` and `capath`.
fn revocation_lists(crlfile: &Line, authorities: &[Line], tls: &mut Xml, output: &mut Output) {
    tls.set_some(
        "truststore/crl",
        crlfile.path(output).as_ref().map(|path| path.display()),
    );
    // A missing file is reported where its line is carried over.
    let quiet = &mut Output::default();
    for line in authorities {
        let Some(path) = line.path(quiet) else {
            continue;
        };
        let files = if path.is_dir() {
            source::files_in(&path, line, quiet)
        } else {
            vec![path.clone()]
        };
        for file in files
            .iter()
            .filter(|file| !path.is_dir() || is_hashed(file, "r"))
        {
            if quiet.read(line, file).is_some_and(|bytes| {
                String::from_utf8_lossy(&bytes).contains("-----BEGIN X509 CRL")
            }) {
                tls.set("truststore/crl", file.display());
            }
        }
    }
    tls.set("truststore/require-current-crl", true);
    output.note(
        crlfile,
        "the clients of a revoked intermediate CA are refused too; Mosquitto checks only a client's own certificate",
    );
}

/// Whether `openssl rehash` has made this link: `9d66eef0.0` for a certificate, and with the `kind`
/// `r`, `9d66eef0.r0` for a revocation list. OpenSSL uses no other file in a directory.
fn is_hashed(file: &Path, kind: &str) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let is_number = |n: &str| {
        n.strip_prefix(kind)
            .is_some_and(|n| n.parse::<u8>().is_ok())
    };
    name.split_once('.')
        .is_some_and(|(hash, n)| u32::from_str_radix(hash, 16).is_ok() && is_number(n))
}

/// Mosquitto also sends the intermediate certificates in `cafile`. If it has any for `certfile`,
/// returns the path of a file with the whole chain.
fn completed_chain(certificate: &Line, options: &Options, output: &mut Output) -> Option<String> {
    let cafile = options.0.iter().rfind(|line| line.name == "cafile")?;
    // A missing file is reported where the line is carried over.
    let quiet = &mut Output::default();
    let own_path = certificate.path(quiet)?;
    let cafile_path = cafile.path(quiet)?;
    let own = quiet.read(certificate, &own_path)?;
    let authorities = quiet.read(cafile, &cafile_path)?;
    if !lacks_intermediate(&own, &authorities) {
        return None;
    }
    // ACME clients such as Certbot keep this file current.
    let full = own_path.with_file_name("fullchain.pem");
    if quiet
        .read(certificate, &full)
        .is_some_and(|full| full.len() > own.len() && full.starts_with(&own))
    {
        output.note(
            certificate,
            &format!(
                "using {}, which also has the intermediate certificates",
                full.display()
            ),
        );
        return Some(full.display().to_string());
    }
    let name = output.add_beside_config("chain", [own, authorities].join(&b'\n'));
    let message = format!(
        "copied to conf/{name} with the intermediate certificates of cafile; renew the certificate there"
    );
    output.report(certificate.diagnostic(Level::Warning, &message));
    Some(name)
}

/// Returns the path of a trust store with the certificates of these files and directories. `conf`
/// is the path from the file that will refer to it to the folder of `config.xml`.
pub(super) fn truststore(lines: &[Line], conf: &str, output: &mut Output) -> Option<String> {
    let paths: Vec<_> = lines
        .iter()
        .filter_map(|line| Some((line, line.path(output)?)))
        .collect();
    match paths.as_slice() {
        [] => return None,
        [(_, path)] if !path.is_dir() => return Some(path.display().to_string()),
        _ => {}
    }
    let mut certificates: Vec<Vec<u8>> = Vec::new();
    for (line, path) in &paths {
        let files = if path.is_dir() {
            source::files_in(path, line, output)
        } else {
            vec![path.clone()]
        };
        certificates.extend(
            files
                .iter()
                .filter(|file| !path.is_dir() || is_hashed(file, ""))
                .filter_map(|file| output.read(line, file)),
        );
    }
    if let Some((line, _)) = paths.first().filter(|_| certificates.is_empty()) {
        output.error(
            line,
            "the directory has no hashed certificate; run `openssl rehash` on it",
        );
    }
    let name = output.add_beside_config("truststore", certificates.join(&b'\n'));
    for (line, _) in paths {
        output.note(line, &format!("its certificates are copied to conf/{name}"));
    }
    Some(format!("{conf}{name}"))
}

pub(super) fn minimum_version(line: Option<Line>, tls: &mut Xml, output: &mut Output) {
    let Some(line) = line else { return };
    match split_word(&line.value).0.to_ascii_lowercase().as_str() {
        "tlsv1.3" => tls.set("protocols/protocol", "TLSv1.3"),
        "tlsv1.2" => {}
        "tlsv1.1" | "tlsv1" => output.skip(
            &line,
            "the oldest supported version is TLS 1.2; for older devices, see docs/tls.md",
        ),
        _ => output.error(&line, "invalid value; allowed: tlsv1.2 or tlsv1.3"),
    }
}

/// Mosquitto has one list for TLS 1.2 and one for TLS 1.3. A version without a list keeps all its
/// suites.
fn cipher_suites(options: &mut Options, tls: &mut Xml, output: &mut Output) {
    let lists = [
        (options.take(&["ciphers_tls1.3"]), false),
        (options.take(&["ciphers"]), true),
    ];
    let mut enabled = Vec::new();
    for (line, is_1_2) in lists {
        let all = suites::names()
            .into_iter()
            .filter(|name| name.contains("_WITH_") == is_1_2);
        let Some(line) = line else {
            enabled.extend(all);
            continue;
        };
        let written: Vec<_> = line
            .value
            .split([':', ',', ' '])
            .filter(|name| !name.is_empty())
            .collect();
        let named: Vec<_> = all
            .clone()
            .filter(|name| {
                written.contains(&name.as_str()) || written.contains(&&*openssl_name(name))
            })
            .collect();
        if named.is_empty() {
            output.skip(
                &line,
                "it names no supported suite, so all are enabled; each uses ECDHE with AES-GCM or ChaCha20-Poly1305",
            );
            enabled.extend(all);
            continue;
        }
        if named.len() < written.len() {
            output.note(
                &line,
                &format!(
                    "only {} remain; for devices that need others, see docs/tls.md",
                    named.join(", ")
                ),
            );
        }
        enabled.extend(named);
    }
    if enabled.len() < suites::names().len() {
        tls.push(Xml::with(
            "cipher-suites",
            enabled.iter().map(|name| Xml::text("cipher-suite", name)),
        ));
    }
}

/// Converts the IANA name of a supported TLS 1.2 suite.
fn openssl_name(iana: &str) -> String {
    let name = iana
        .trim_start_matches("TLS_")
        .replace("_WITH", "")
        .replace("AES_", "AES")
        .replace("POLY1305_SHA256", "POLY1305");
    name.replace('_', "-")
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn an_interface_gives_its_ipv4_addresses() {
        let found = interface_addresses("lo");
        assert!(found.contains(&Ipv4Addr::LOCALHOST.into()) && found.iter().all(IpAddr::is_ipv4));
        assert!(interface_addresses("no-such-interface").is_empty());
    }
}
