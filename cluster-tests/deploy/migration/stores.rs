//! Key stores, trust stores and certificates as `keytool` and `openssl` make them.

use std::sync::Arc;

use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConnection;
use troupemq_config::settings::StoreSettings;
use troupemq_config::tls::ClientTls;

use super::site::{Site, assert_says, listener, local, tls_listener};
use crate::harness::SOON;
use crate::harness::permit::{Weight, acquire};
use crate::harness::ports::reserve;
use crate::harness::script::interop_skipped;

const REQUIRED: &str = "<client-authentication-mode>REQUIRED</client-authentication-mode>";

/// Whether `mosquitto_pub` can publish with `NAME.crt` and `NAME.key`, with TLS 1.3 and with TLS
/// 1.2.
#[track_caller]
fn accepts(site: &Site, ports: [u16; 2], name: &str) -> bool {
    let publish = |port| {
        format!(
            "mosquitto_pub -h localhost -p {port} --cafile ca.crt --cert {name}.crt --key {name}.key -t a -m 1 -q 1"
        )
    };
    let [tls_1_3, tls_1_2] = ports.map(|port| site.try_shell(&publish(port)).code == Some(0));
    assert_eq!(tls_1_3, tls_1_2, "{name}");
    tls_1_3
}

fn both_versions(ports: [u16; 2], truststore: &str) -> String {
    let block = format!("{REQUIRED}<truststore>{truststore}</truststore>");
    tls_listener(ports[0], &block)
        + &tls_listener(
            ports[1],
            &format!("{block}<protocols><protocol>TLSv1.2</protocol></protocols>"),
        )
}

fn client_tls(site: &Site, truststore: &str) -> ClientTls {
    ClientTls {
        truststore: Some(StoreSettings::at(site.path(truststore))),
        ..ClientTls::default()
    }
}

#[test]
fn jks_stores_in_the_home_folder_serve_and_verify_clients() {
    if interop_skipped("keytool") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let port = reserve();
    site.self_signed("meter");
    site.self_signed("stranger");
    site.shell(
        "jks='-storetype JKS -storepass store-word'
         keytool -genkeypair $jks -keystore broker.jks -keypass key-word -keyalg EC -groupname secp256r1 -dname CN=localhost
         keytool -exportcert $jks -keystore broker.jks -rfc -file ca.crt
         keytool -importcert $jks -keystore trust.jks -noprompt -file meter.crt
         head -c 200 broker.jks > cut.jks",
    );
    let configure = |file: &str, password: &str, key_password: &str| {
        let keystore = format!(
            "<path>{file}</path><password>{password}</password><private-key-password>{key_password}</private-key-password>"
        );
        let truststore =
            "<truststore><path>trust.jks</path><password>store-word</password></truststore>";
        site.configure(
            &listener(
                "tls-tcp-listener",
                port,
                &format!("<tls><keystore>{keystore}</keystore>{truststore}{REQUIRED}</tls>"),
            ),
            "",
        );
    };
    for (file, password, key_password, text) in [
        (
            "broker.jks",
            "wrong",
            "key-word",
            "the password is incorrect",
        ),
        (
            "broker.jks",
            "store-word",
            "wrong",
            "set <private-key-password>",
        ),
        ("cut.jks", "store-word", "key-word", "truncated or damaged"),
    ] {
        configure(file, password, key_password);
        assert_says(&site.check(), 2, &[text]);
    }
    configure("broker.jks", "store-word", "key-word");
    let _node = site.start_node("conf/config.xml");
    assert!(accepts(&site, [port; 2], "meter") && !accepts(&site, [port; 2], "stranger"));
}

#[test]
fn self_signed_and_version_1_client_certificates_need_the_trust_store() {
    if interop_skipped("openssl") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let ports = [reserve(), reserve()];
    site.make_server_keys();
    site.self_signed("meter");
    site.self_signed("stranger");
    site.version_1("pump", "ca");
    site.expired_version_1("expired", "ca");
    site.version_1("foreign", "stranger");
    // A version 1 certificate is not a CA, and a CA with the same name is not the same CA.
    site.version_1("grandchild", "pump");
    site.shell("cat pump.crt >> grandchild.crt; cp ca.crt real.crt; cp ca.key real.key");
    site.self_signed("ca");
    site.version_1("namesake", "ca");
    site.shell(
        "mv real.crt ca.crt; mv real.key ca.key; echo basicConstraints=critical,CA:TRUE > ca.ext
         openssl req -new -key stranger.key -subj /CN=middle -out middle.csr; cp stranger.key middle.key
         openssl x509 -req -in middle.csr -CA ca.crt -CAkey ca.key -extfile ca.ext -out middle.crt",
    );
    site.version_1("valve", "middle");
    site.shell("cat middle.crt >> valve.crt");
    // Each part was saved by an editor that adds a byte order mark.
    site.put(
        "trusted.pem",
        format!(
            "\u{feff}{}\u{feff}{}",
            site.read("ca.crt"),
            site.read("meter.crt").replace('\n', "\r\n")
        ),
    );
    site.configure(&both_versions(ports, "<path>trusted.pem</path>"), "");
    let _node = site.start_node("conf/config.xml");
    for name in ["meter", "pump", "valve"] {
        assert!(accepts(&site, ports, name), "{name}");
    }
    for name in ["stranger", "expired", "foreign", "grandchild", "namesake"] {
        assert!(!accepts(&site, ports, name), "{name}");
    }
}

#[test]
fn a_revoked_version_1_certificate_is_refused() {
    if interop_skipped("openssl") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let ports = [reserve(), reserve()];
    site.make_server_keys();
    site.version_1("pump", "ca");
    site.version_1("stolen", "ca");
    site.put(
        "ca.cnf",
        "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ncrlnumber=number\ndefault_md=sha256\ndefault_crl_days=30\n",
    );
    site.shell(
        ": > index; echo 01 > number; ca='openssl ca -config ca.cnf -cert ca.crt -keyfile ca.key'
         $ca -revoke stolen.crt; $ca -gencrl -out ca.crl",
    );
    site.configure(
        &both_versions(ports, "<path>ca.crt</path><crl>ca.crl</crl>"),
        "",
    );
    let _node = site.start_node("conf/config.xml");
    assert!(accepts(&site, ports, "pump") && !accepts(&site, ports, "stolen"));
}

#[tokio::test]
async fn a_version_1_server_certificate_is_served_and_verified_by_its_common_name() {
    if interop_skipped("openssl") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let port = reserve();
    site.self_signed("ca");
    site.self_signed("stranger");
    site.version_1("localhost", "ca");
    site.shell("cat localhost.crt localhost.key > server.pem");
    site.configure(&tls_listener(port, ""), "");
    let _node = site.start_node("conf/config.xml");
    site.shell(&format!(
        "mosquitto_pub -h localhost -p {port} --cafile ca.crt -t a -m 1 -q 1"
    ));
    for (truststore, host, verify_name, accepted) in [
        ("ca.crt", "localhost", true, true),
        ("localhost.crt", "localhost", true, true),
        ("ca.crt", "other", true, false),
        ("ca.crt", "other", false, true),
        ("stranger.crt", "localhost", false, false),
    ] {
        let mut tls = client_tls(&site, truststore);
        tls.hostname_verification = verify_name;
        let connector = TlsConnector::from(Arc::new(
            tls.load().expect("loaded").rustls_config().expect("built"),
        ));
        let stream = TcpStream::connect(local(port)).await.expect("connected");
        let outcome = connector
            .connect(host.try_into().expect("a name"), stream)
            .await;
        assert_eq!(
            outcome.is_ok(),
            accepted,
            "{truststore} {host}: {outcome:?}"
        );
        if let Ok(mut stream) = outcome {
            stream.shutdown().await.expect("closed");
        }
    }
}

/// Keeps a copy of the bytes that it reads.
struct Recording(std::net::TcpStream, Vec<u8>);

impl std::io::Read for Recording {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.extend(&buffer[..count]);
        Ok(count)
    }
}

impl std::io::Write for Recording {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.0.flush()
    }
}

#[test]
fn no_record_exceeds_the_configured_size() {
    use std::io::{Read, Write};

    const SIZE: usize = 512;
    const PAYLOAD: usize = 10_000;
    if interop_skipped("openssl") {
        return;
    }
    let _permit = acquire(Weight::Node);
    let site = Site::new();
    let small = reserve();
    let normal = reserve();
    site.make_server_keys();
    site.configure(
        &(tls_listener(small, &format!("<max-record-size>{SIZE}</max-record-size>"))
            + &tls_listener(normal, "")),
        "",
    );
    let _node = site.start_node("conf/config.xml");
    site.shell(&format!(
        "head -c {PAYLOAD} /dev/zero | mosquitto_pub -h localhost -p {normal} --cafile ca.crt -t a -s -r -q 1"
    ));
    let largest_record = |port, tls_1_3| {
        let mut tls = client_tls(&site, "ca.crt");
        tls.tls_1_3 = tls_1_3;
        let config = Arc::new(tls.load().expect("loaded").rustls_config().expect("built"));
        let mut connection = ClientConnection::new(config, "localhost".try_into().expect("a name"))
            .expect("a connection");
        let mut socket = Recording(
            std::net::TcpStream::connect(local(port)).expect("connected"),
            Vec::new(),
        );
        socket.0.set_read_timeout(Some(SOON)).expect("set");
        let mut stream = tokio_rustls::rustls::Stream::new(&mut connection, &mut socket);
        // CONNECT, and SUBSCRIBE to `a`.
        stream
            .write_all(b"\x10\x0D\0\x04MQTT\x04\x02\0\0\0\x01c\x82\x06\0\x01\0\x01a\0")
            .expect("sent");
        stream
            .read_exact(&mut [0; PAYLOAD])
            .expect("the retained message");
        let mut rest = socket.1.as_slice();
        let mut largest = 0;
        while let [_, _, _, high, low, body @ ..] = rest {
            let len = usize::from(u16::from_be_bytes([*high, *low]));
            largest = largest.max(len + 5);
            rest = body.get(len..).unwrap_or_default();
        }
        largest
    };
    assert_eq!(
        [largest_record(small, true), largest_record(small, false)],
        [SIZE + 22, SIZE + 29]
    );
    assert!(largest_record(normal, true) > 4 * SIZE);
}
