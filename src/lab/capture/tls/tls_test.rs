//! Decrypts connections between two rustls ends.

use std::io::Write;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio_rustls::rustls::crypto::{CryptoProvider, aws_lc_rs};
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{
    self, ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection,
    SupportedCipherSuite,
};

use super::KeyLog;
use crate::capture::Flows;
use crate::capture::link::SYN;
use crate::diagnosis::{Report, TimelineLimit, Verdict};
use crate::event::SECOND;
use crate::fuzz::{CONNECT, segment};

/// The time in seconds, the sender (0 is the client), and the bytes.
type Flight = (i64, usize, Vec<u8>);

#[derive(Debug, Default)]
struct Lines(Mutex<String>);

impl rustls::KeyLog for Lines {
    fn log(&self, label: &str, random: &[u8], secret: &[u8]) {
        let [random, secret] = [random, secret].map(|bytes| {
            bytes
                .iter()
                .map(|byte| format!("{byte:02x}"))
                .collect::<String>()
        });
        self.0
            .lock()
            .push_str(&format!("# comment\r\n{label} {random} {secret}\r\n"));
    }
}

fn ends(suite: SupportedCipherSuite, lines: Arc<Lines>) -> [Connection; 2] {
    let provider = Arc::new(CryptoProvider {
        cipher_suites: vec![suite],
        ..aws_lc_rs::default_provider()
    });
    let identity = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = identity.cert.der().clone();
    let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.clone()).unwrap();
    let server = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&[suite.version()])
        .unwrap();
    let mut server = server
        .with_no_client_auth()
        .with_single_cert(vec![certificate], key)
        .unwrap();
    server.key_log = lines;
    let client = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[suite.version()])
        .unwrap();
    let client = client.with_root_certificates(roots).with_no_client_auth();
    [
        ClientConnection::new(Arc::new(client), "localhost".try_into().unwrap())
            .unwrap()
            .into(),
        ServerConnection::new(Arc::new(server)).unwrap().into(),
    ]
}

/// A heartbeat at 10 s, and the broker's `close_notify` at 25 s. Also returns the key log.
fn timeout(suite: SupportedCipherSuite) -> (Vec<Flight>, String) {
    let lines = Arc::new(Lines::default());
    let mut ends = ends(suite, Arc::clone(&lines));
    let mut flights = Vec::new();
    for (at, sender, packet) in [
        (0, 0, CONNECT),
        (0, 1, b"\x20\x03\0\0\0"),
        (10, 0, b"\xC0\0"),
        (10, 1, b"\xD0\0"),
        (25, 1, b""),
    ] {
        match at {
            10 if suite.tls13().is_some() => ends[sender].refresh_traffic_keys().unwrap(),
            25 => ends[sender].send_close_notify(),
            _ => {}
        }
        ends[sender].writer().write_all(packet).unwrap();
        while let Some(side) = ends.iter().position(|end| end.wants_write()) {
            let mut bytes = Vec::new();
            ends[side].write_tls(&mut bytes).unwrap();
            assert_eq!(
                ends[1 - side].read_tls(&mut &bytes[..]).unwrap(),
                bytes.len()
            );
            ends[1 - side].process_new_packets().unwrap();
            flights.push((at, side, bytes));
        }
    }
    (flights, lines.0.lock().clone())
}

/// The capture lacks the flight with the index `lost`.
fn report(
    flights: &[Flight],
    key_log: &str,
    segment_len: usize,
    lost: Option<usize>,
) -> Option<Report> {
    let keys = KeyLog::default();
    keys.read(key_log.as_bytes()).unwrap();
    let mut flows = Flows::new(Vec::new(), TimelineLimit { events_max: 50 }).with_keys(keys);
    let mut reports = Vec::new();
    flows.push(&segment(true, SYN, u32::MAX, &[]), 0, 1, &mut reports);
    let mut seq = [0; 2];
    for (index, (at, side, bytes)) in flights.iter().enumerate() {
        for part in bytes.chunks(segment_len) {
            if lost != Some(index) {
                flows.push(
                    &segment(*side == 0, 0, seq[*side], part),
                    at * SECOND,
                    1,
                    &mut reports,
                );
            }
            seq[*side] += part.len() as u32;
        }
    }
    flows.finish(&mut reports);
    reports.pop()
}

#[test]
fn each_cipher_suite_is_decrypted_across_segments_and_key_updates() {
    for suite in aws_lc_rs::ALL_CIPHER_SUITES
        .iter()
        .filter(|suite| suite.usable_for_signature_algorithm(rustls::SignatureAlgorithm::ECDSA))
    {
        let (flights, key_log) = timeout(*suite);
        for segment_len in [7, 1400] {
            let report = report(&flights, &key_log, segment_len, None).unwrap();
            let found = (report.verdict, report.heartbeats, report.idle_seconds);
            assert_eq!(
                found,
                (Verdict::BrokerKeepAliveTimeout, 1, Some(15.0)),
                "{suite:?}: {report}"
            );
        }
    }
}

#[test]
fn a_connection_that_stays_encrypted_has_the_reason() {
    let [(flights, key_log), (_, other_log)] = [aws_lc_rs::ALL_CIPHER_SUITES[0]; 2].map(timeout);
    let swapped = key_log
        .replace("CLIENT", "X")
        .replace("SERVER", "CLIENT")
        .replace('X', "SERVER");
    let mut ccm = flights.clone();
    // The low byte of the ServerHello's cipher suite.
    ccm[1].2[77] = 4;
    for (flights, key_log, lost, reason) in [
        (&flights[..], "", None, "--key-log"),
        (&flights[..], &other_log, None, "lacks the secrets"),
        (&flights[..], &swapped, None, "does not decrypt"),
        (
            &flights[..],
            &key_log,
            Some(flights.len() - 2),
            "lacks bytes",
        ),
        (&flights[1..2], &key_log, None, "lacks the TLS handshake"),
        (&ccm[..], &key_log, None, "0x1304 is not supported"),
    ] {
        let report = report(flights, key_log, 1400, lost).unwrap();
        assert!(
            report.verdict == Verdict::Unknown && report.summary.contains(reason),
            "{reason}: {report}"
        );
    }
}

#[test]
fn changed_record_headers_and_hellos_cause_no_panic() {
    for suite in [
        aws_lc_rs::ALL_CIPHER_SUITES[0],
        aws_lc_rs::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,
    ] {
        let (flights, key_log) = timeout(suite);
        for index in 0..flights.len() {
            for at in 0..flights[index].2.len().min(48) {
                let mut flights = flights.clone();
                flights[index].2[at] = if at % 2 == 0 { 1 } else { 0xFF };
                report(&flights, &key_log, 1400, None);
            }
        }
    }
}
