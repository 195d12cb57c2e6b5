//! Tests of TLS between nodes.

use std::assert_matches;

use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::rustls::crypto::aws_lc_rs::cipher_suite::TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256;

use super::*;
use crate::config::tls::fixture::{Ca, Identity, node_settings, put};
use crate::protocol::version::{ENCRYPTED_LINKS, VERSION_MAX, VERSION_MIN};
use crate::transport::frame::Class;
use crate::transport::handshake::Introduction;
use crate::transport::{Transport, link, server};

/// What a node of 0.6.0 without certificates answers to a TLS handshake.
const NO_TLS_ALERT: [u8; 7] = [21, 3, 3, 0, 2, 2, 71];

type Dialed = Result<(Stream, Introduction), HandshakeError>;
type Accepted = Result<(Stream, Introduction, Class), HandshakeError>;

struct Rig {
    directory: TempDir,
    ca: Ca,
}

impl Rig {
    fn new() -> Self {
        Self {
            directory: TempDir::new().unwrap(),
            ca: Ca::new("ca"),
        }
    }

    fn settings(&self, name: &str, identity: &Identity) -> NodeTlsSettings {
        node_settings(self.directory.path(), name, identity, &self.ca)
    }

    /// A node whose certificate is for its name.
    fn node(&self, name: &str) -> Arc<Transport> {
        node(name, Some(self.settings(name, &self.ca.node(&[name], 1))))
    }

    /// One that is in the middle of a change.
    fn optional(&self, name: &str) -> Arc<Transport> {
        node(
            name,
            Some(NodeTlsSettings {
                optional: true,
                ..self.settings(name, &self.ca.node(&[name], 1))
            }),
        )
    }
}

fn node(name: &str, tls: Option<NodeTlsSettings>) -> Arc<Transport> {
    let tls = tls.map(|settings| Tls::load(settings, name).unwrap());
    Transport::new(
        name,
        &format!("{name}:7000"),
        1,
        1,
        "secret",
        Duration::from_secs(60),
        tls,
    )
}

/// The names in the certificate that the other end has shown.
fn peer_names(stream: &Stream) -> Option<Vec<String>> {
    let Stream::Tls(stream) = stream else {
        return None;
    };
    Some(names::of(stream.get_ref().1.peer_certificates()?.first()?))
}

async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

/// One node dials another. Gives what became of the last connection at the acceptor: a dialer may
/// dial again.
async fn meet(dialer: &Transport, acceptor: &Transport) -> (Dialed, Accepted) {
    let (listener, address) = listener().await;
    let mut dialing = std::pin::pin!(link::connect(dialer, &address, Class::Consensus));
    let mut dialed = None;
    let mut accepted = None;
    loop {
        let accepting = async {
            let (stream, _) = listener.accept().await.unwrap();
            server::meet(acceptor, Stream::Tcp(stream)).await
        };
        let mut accepting = std::pin::pin!(accepting);
        loop {
            tokio::select! {
                biased;
                met = &mut accepting => {
                    accepted = Some(met);
                    break;
                }
                met = &mut dialing, if dialed.is_none() => dialed = Some(met),
                // It dials no more, and nothing it dialed is left.
                () = std::future::ready(()), if dialed.is_some() && accepted.is_some() => {
                    return (dialed.unwrap(), accepted.unwrap());
                }
            }
        }
    }
}

#[tokio::test]
async fn nodes_with_certificates_meet_and_everything_passes_both_ways() {
    let rig = Rig::new();
    let (dialed, accepted) = meet(&rig.node("a"), &rig.node("b")).await;
    let (dialed, who) = dialed.unwrap();
    let (accepted, dialer, class) = accepted.unwrap();
    assert_eq!(
        (who.name.as_str(), dialer.name.as_str(), class),
        ("b", "a", Class::Consensus)
    );
    assert!(who.is_encrypted && dialer.is_encrypted);
    assert_eq!(peer_names(&dialed), Some(vec!["b".to_owned()]));

    // More than all buffers hold, in both directions at a time, as links do it.
    let sent: Vec<u8> = (0..3_000_000_u32)
        .map(|n| n.to_le_bytes()[n as usize % 3])
        .collect();
    let (mut a_read, mut a_write) = dialed.into_split();
    let (mut b_read, mut b_write) = accepted.into_split();
    let mut at_a = vec![0; sent.len()];
    let mut at_b = vec![0; sent.len()];
    let write = async |to: &mut crate::env::socket::Writing| {
        to.write_all(&sent).await.unwrap();
        to.flush().await.unwrap();
    };
    let (a, b, (), ()) = tokio::join!(
        a_read.read_exact(&mut at_a),
        b_read.read_exact(&mut at_b),
        write(&mut a_write),
        write(&mut b_write)
    );
    assert!(a.is_ok() && b.is_ok() && at_a == sent && at_b == sent);
    // The end of one side is the end of the other.
    a_write.shutdown().await.unwrap();
    assert_eq!(b_read.read(&mut [0; 8]).await.unwrap(), 0);
    assert!(b_write.discard_unsent().is_ok());
}

#[tokio::test]
async fn a_node_learns_the_cluster_version_only_from_a_peer_that_it_admits() {
    let member = node("a", None);
    let empty = node("b", None);
    let stranger = Transport::new(
        "c",
        "c:7000",
        1,
        1,
        "another secret",
        Duration::from_secs(60),
        None,
    );
    stranger.set_versions(VERSION_MIN, VERSION_MIN);
    assert!(meet(&stranger, &empty).await.1.is_err());
    assert_eq!(empty.peers_cluster_version(), 0);
    for (known, expected) in [(6, 6), (7, 7), (2, 7)] {
        member.set_versions(known, VERSION_MIN);
        assert!(meet(&member, &empty).await.1.is_ok());
        assert_eq!(empty.peers_cluster_version(), expected);
    }
}

#[tokio::test]
async fn a_missing_certificate_is_named_at_both_ends() {
    both_call_it(&Fault::Missing, &node("a", None), &Rig::new().node("b")).await;
}

/// What a fault of the certificate of one end is called at each of them.
async fn both_call_it(fault: &Fault, faulty: &Transport, good: &Transport) {
    let own = |error: &HandshakeError| matches!(error, HandshakeError::OwnCertificate { fault: found } if found == fault);
    let others = |error: &HandshakeError| matches!(error, HandshakeError::Certificate { fault: found } if found == fault);
    let (dialed, accepted) = meet(faulty, good).await;
    let dialed = dialed.err().unwrap();
    let accepted = accepted.err().unwrap();
    assert!(
        own(&dialed) && others(&accepted),
        "{fault:?} dials: {dialed} | {accepted}"
    );
    let (dialed, accepted) = meet(good, faulty).await;
    let dialed = dialed.err().unwrap();
    let accepted = accepted.err().unwrap();
    assert!(
        others(&dialed) && own(&accepted),
        "{fault:?} is dialed: {dialed} | {accepted}"
    );
    assert!(
        dialed
            .to_string()
            .starts_with("the certificate of the peer ")
            && dialed.to_string().contains(fault.remedy())
    );
}

#[tokio::test]
async fn a_certificate_that_is_not_good_is_named_at_both_ends() {
    let rig = Rig::new();
    let good = rig.node("good");
    let of = |identity: &Identity| node("bad", Some(rig.settings("bad", identity)));
    both_call_it(&Fault::Expired, &of(&rig.ca.expired_node(&["bad"])), &good).await;
    // It trusts in the others' authority, and they do not in its own.
    both_call_it(
        &Fault::Untrusted,
        &of(&Ca::new("other").node(&["bad"], 1)),
        &good,
    )
    .await;
    both_call_it(
        &Fault::Untrusted,
        &of(&Ca::new("ca").node(&["bad"], 1)),
        &good,
    )
    .await;
    both_call_it(&Fault::Use, &of(&rig.ca.server()), &good).await;
    both_call_it(&Fault::Use, &of(&rig.ca.client(None, &["bad"], 1)), &good).await;

    let mut lists = rig.settings("strict", &rig.ca.node(&["strict"], 7));
    lists.files.crls = vec![put(
        rig.directory.path(),
        "crl.pem",
        rig.ca.revocation_list(&[5]),
    )];
    let strict = node("strict", Some(lists));
    assert!(meet(&good, &strict).await.0.is_ok());
    both_call_it(&Fault::Revoked, &of(&rig.ca.node(&["bad"], 5)), &strict).await;
}

#[tokio::test]
async fn a_certificate_must_match_the_announced_node_name() {
    let rig = Rig::new();
    let good = rig.node("good");
    let other = rig.settings("posing", &rig.ca.node(&["other"], 1));
    let posing = node("posing", Some(other.clone()));
    let expected = |refusal: &LinkRefusal| {
        let text = refusal.to_string();
        text.starts_with("the certificate of posing is for other; allowed: posing; ")
            && text.contains("<hostname-verification>")
    };
    let (dialed, accepted) = meet(&posing, &good).await;
    assert!(
        matches!(&dialed, Err(HandshakeError::RefusedByPeer(refusal)) if expected(refusal)),
        "{:?}",
        dialed.err()
    );
    assert!(
        matches!(&accepted, Err(HandshakeError::Refused(refusal)) if expected(refusal)),
        "{:?}",
        accepted.err()
    );
    let (dialed, _) = meet(&good, &posing).await;
    assert!(
        matches!(&dialed, Err(HandshakeError::Refused(refusal)) if expected(refusal)),
        "{:?}",
        dialed.err()
    );

    // Within the domain of the nodes, also of all of them; and any, where that is wanted.
    let lax = |settings: NodeTlsSettings| NodeTlsSettings {
        hostname_verification: false,
        ..settings
    };
    let easy = node(
        "easy",
        Some(lax(rig.settings("easy", &rig.ca.node(&["easy"], 1)))),
    );
    assert!(
        meet(&easy, &node("posing", Some(lax(other))))
            .await
            .0
            .is_ok()
    );
    let within = |name: &str, names: &[&str]| {
        let settings = rig.settings(name, &rig.ca.node(names, 1));
        node(
            name,
            Some(NodeTlsSettings {
                domains: vec!["peers".to_owned()],
                ..settings
            }),
        )
    };
    assert!(
        meet(&within("b-0", &["*.peers"]), &within("b-1", &["b-1.peers"]))
            .await
            .0
            .is_ok()
    );
    assert!(
        meet(&within("b-0", &["*.peers"]), &within("b-1", &["b-2.peers"]))
            .await
            .0
            .is_err()
    );
    assert!(
        meet(
            &within("b-0", &["*.elsewhere"]),
            &within("b-1", &["b-1.peers"])
        )
        .await
        .0
        .is_err()
    );
}

#[tokio::test]
async fn links_with_and_without_certificates_are_encrypted() {
    let rig = Rig::new();
    let anonymous = node("anonymous", None);
    let optional = rig.optional("optional");
    let mut settings = rig.settings("tls-1-2", &rig.ca.node(&["tls-1-2"], 1));
    settings.optional = true;
    settings.files.tls_1_3 = false;
    settings.files.cipher_suites = vec![TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256];
    for (a, b) in [
        (&anonymous, &node("another", None)),
        (&anonymous, &optional),
        (&anonymous, &node("tls-1-2", Some(settings))),
        (&optional, &rig.optional("another")),
        (&optional, &rig.node("strict")),
    ] {
        for (dialer, acceptor) in [(a, b), (b, a)] {
            let case = format!("{} to {}", dialer.name, acceptor.name);
            let (dialed, accepted) = meet(dialer, acceptor).await;
            let (stream, who) = dialed.expect(&case);
            assert!(
                who.is_encrypted && accepted.expect(&case).1.is_encrypted,
                "{case}"
            );
            let Stream::Tls(stream) = stream else {
                panic!("{case}")
            };
            let version = stream.get_ref().1.protocol_version();
            assert_eq!(version, Some(rustls::ProtocolVersion::TLSv1_3), "{case}");
        }
    }
}

#[tokio::test]
async fn a_certificate_that_is_optional_is_still_checked() {
    let rig = Rig::new();
    let optional = rig.optional("optional");
    let of = |identity: &Identity| node("bad", Some(rig.settings("bad", identity)));
    let expired = of(&rig.ca.expired_node(&["bad"]));
    both_call_it(&Fault::Expired, &expired, &optional).await;
    let posing = of(&rig.ca.node(&["other"], 1));
    assert!(meet(&posing, &optional).await.1.is_err());
    assert!(meet(&optional, &posing).await.0.is_err());
}

#[tokio::test]
async fn a_proxy_that_ends_tls_on_both_sides_is_refused() {
    let (dialer, acceptor) = (node("a", None), node("b", None));
    let (front, front_address) = listener().await;
    let (back, back_address) = listener().await;
    tokio::spawn(async move {
        let from = Stream::Tcp(front.accept().await.unwrap().0);
        let (mut from, _) = accept(None, from).await.unwrap();
        let to = Stream::connect(&back_address).await.unwrap();
        let (mut to, _) = dial(None, to).await.unwrap();
        tokio::io::copy_bidirectional(&mut from, &mut to).await
    });
    let (dialed, accepted) = tokio::join!(
        link::connect(&dialer, &front_address, Class::Messages),
        async { server::meet(&acceptor, Stream::Tcp(back.accept().await.unwrap().0)).await }
    );
    assert_matches!(
        dialed.err(),
        Some(HandshakeError::RefusedByPeer(LinkRefusal::Secret))
    );
    assert_matches!(
        accepted.err(),
        Some(HandshakeError::Refused(LinkRefusal::Secret))
    );
}

/// Dials a node at which every TLS handshake gets `NO_TLS_ALERT`. Returns the peer, or the refusal.
async fn dial_without_tls(
    dialer: &Transport,
    acceptor: Arc<Transport>,
) -> Result<Introduction, LinkRefusal> {
    let (listener, address) = listener().await;
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            if begins_with_tls(&stream).await.unwrap() {
                stream.write_all(&NO_TLS_ALERT).await.unwrap();
                linger::close(stream).await;
            } else {
                return server::meet(&acceptor, Stream::Tcp(stream)).await.is_ok();
            }
        }
    });
    match link::connect(dialer, &address, Class::Messages).await {
        Ok((_, who)) => Ok(who),
        Err(HandshakeError::RefusedByPeer(refusal)) => Err(refusal),
        Err(error) => panic!("{error}"),
    }
}

fn of_previous_release() -> Arc<Transport> {
    let old = node("old", None);
    old.set_versions(ENCRYPTED_LINKS - 1, ENCRYPTED_LINKS - 1);
    old
}

#[tokio::test]
async fn the_previous_release_is_dialed_in_plaintext_until_the_cluster_version_is_raised() {
    let rig = Rig::new();
    for dialer in [node("anonymous", None), rig.optional("optional")] {
        let who = dial_without_tls(&dialer, of_previous_release()).await;
        assert!(!who.unwrap().is_encrypted);
        dialer.set_versions(ENCRYPTED_LINKS, VERSION_MAX);
        let who = dial_without_tls(&dialer, of_previous_release()).await;
        assert_eq!(who, Err(LinkRefusal::Tls));
    }
    let who = dial_without_tls(&rig.node("strict"), of_previous_release()).await;
    assert_eq!(who, Err(LinkRefusal::Tls));
}

#[tokio::test]
async fn a_forged_alert_gives_two_current_nodes_no_plaintext_link() {
    let rig = Rig::new();
    for (dialer, acceptor) in [
        (node("a", None), node("b", None)),
        (rig.optional("a"), rig.optional("b")),
    ] {
        let who = dial_without_tls(&dialer, acceptor).await;
        assert_eq!(who, Err(LinkRefusal::Downgrade));
    }
}

#[tokio::test]
async fn the_previous_release_may_dial_in_plaintext_unless_certificates_are_required() {
    let rig = Rig::new();
    let old = of_previous_release();
    for (acceptor, is_met) in [
        (node("anonymous", None), true),
        (rig.optional("optional"), true),
        (rig.node("strict"), false),
    ] {
        let (listener, address) = listener().await;
        let stream = Stream::connect(&address).await.unwrap();
        let accepted = Stream::Tcp(listener.accept().await.unwrap().0);
        let (dialed, accepted) = tokio::join!(
            link::introduce(&old, stream, Class::Messages, false),
            server::meet(&acceptor, accepted)
        );
        assert_eq!(dialed.is_ok(), is_met);
        match accepted {
            Ok((_, who, _)) => assert!(is_met && !who.is_encrypted),
            Err(error) => assert_matches!(error, HandshakeError::Refused(LinkRefusal::Plain)),
        }
    }
}

#[tokio::test]
async fn a_silent_or_invalid_handshake_is_abandoned() {
    let rig = Rig::new();
    let mut settings = rig.settings("a", &rig.ca.node(&["a"], 1));
    settings.files.handshake_timeout_ms = 200;
    let tls = Tls::load(settings, "a").unwrap();
    let (listener, address) = listener().await;
    for (said, kind) in [
        (&b""[..], Some(io::ErrorKind::TimedOut)),
        (b"\x16", Some(io::ErrorKind::TimedOut)),
        (b"\x16\x03\x01", Some(io::ErrorKind::TimedOut)),
        (b"\x16\x03\x01\x00\x05\x01\xFF\xFF\xFF\xFF", None),
        (b"\x16\x03\x03\xFF\xFF\x01\x00\x00", None),
        (b"GET / HTTP/1.1\r\n\r\n", None),
    ] {
        let mut stranger = TcpStream::connect(&address).await.unwrap();
        stranger.write_all(said).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let error = accept(Some(&tls), Stream::Tcp(stream)).await.err().unwrap();
        if let Some(kind) = kind {
            assert!(
                matches!(&error, HandshakeError::Io(io) if io.kind() == kind),
                "{said:?}: {error}"
            );
        }
    }
    // The length of a plain handshake frame may resemble a TLS record header.
    let mut stranger = TcpStream::connect(&address).await.unwrap();
    stranger.write_all(&0x0316_u32.to_le_bytes()).await.unwrap();
    assert!(
        !begins_with_tls(&listener.accept().await.unwrap().0)
            .await
            .unwrap()
    );
    // A port probe is not reported as a fault.
    drop(TcpStream::connect(&address).await.unwrap());
    let error = accept(Some(&tls), Stream::Tcp(listener.accept().await.unwrap().0))
        .await
        .err()
        .unwrap();
    assert!(matches!(error, HandshakeError::Io(_)), "{error}");
    // A node that is dialed and never answers.
    let dialing = TcpStream::connect(&address).await.unwrap();
    let error = dial(Some(&tls), Stream::Tcp(dialing)).await.err().unwrap();
    assert!(
        matches!(&error, HandshakeError::Io(io) if io.kind() == io::ErrorKind::TimedOut),
        "{error}"
    );
}

#[tokio::test]
async fn changed_files_serve_new_connections_and_broken_ones_are_reported_once() {
    let rig = Rig::new();
    let a = rig.node("a");
    let b = rig.node("b");
    let names = |dialed: &Dialed| {
        dialed
            .as_ref()
            .ok()
            .and_then(|(stream, _)| peer_names(stream))
    };
    let (old, old_end) = meet(&a, &b).await;
    let mut old = old.unwrap().0;
    let mut old_end = old_end.unwrap().0;
    let tls = b.tls.as_ref().unwrap();
    assert!(tls.reload().is_none(), "nothing has changed");

    let renewed = rig.ca.node(&["b", "renewed"], 2);
    put(rig.directory.path(), "b.pem", renewed.pem());
    assert!(tls.reload().unwrap().is_ok());
    assert!(tls.reload().is_none());
    let renewed_names = Some(vec!["b".to_owned(), "renewed".to_owned()]);
    assert_eq!(names(&meet(&a, &b).await.0), renewed_names, "dialed");
    let (_, accepted) = meet(&b, &a).await;
    assert_eq!(peer_names(&accepted.unwrap().0), renewed_names, "dialing");
    old.write_all(b"x").await.unwrap();
    old.flush().await.unwrap();
    assert_eq!(
        old_end.read_u8().await.unwrap(),
        b'x',
        "what was there goes on"
    );

    // Half a change, and none.
    put(rig.directory.path(), "b.pem", renewed.certificate.pem());
    assert!(tls.reload().unwrap().is_err());
    assert!(tls.reload().is_none());
    assert_eq!(names(&meet(&a, &b).await.0), renewed_names);
    std::fs::remove_file(rig.directory.path().join("b.pem")).unwrap();
    assert!(tls.reload().unwrap().is_err());
    assert!(tls.reload().is_none());

    // Another authority, first beside the old one, then in its place.
    let other = Ca::new("other");
    let both = rig.ca.certificate.pem() + &other.certificate.pem();
    for node in ["a", "b"] {
        put(rig.directory.path(), &format!("{node}-ca.pem"), &both);
    }
    put(rig.directory.path(), "b.pem", other.node(&["b"], 1).pem());
    assert!(tls.reload().unwrap().is_ok() && a.tls.as_ref().unwrap().reload().unwrap().is_ok());
    assert!(meet(&a, &b).await.0.is_ok() && meet(&b, &a).await.0.is_ok());
    put(rig.directory.path(), "b-ca.pem", other.certificate.pem());
    assert!(tls.reload().unwrap().is_ok());
    let (dialed, accepted) = meet(&b, &a).await;
    assert!(
        matches!(
            dialed,
            Err(HandshakeError::Certificate {
                fault: Fault::Untrusted
            })
        ),
        "{:?}",
        dialed.err()
    );
    assert!(
        matches!(
            accepted,
            Err(HandshakeError::OwnCertificate {
                fault: Fault::Untrusted
            })
        ),
        "{:?}",
        accepted.err()
    );
}
