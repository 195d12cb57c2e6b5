//! The node handshake: it identifies both nodes and proves that both know the cluster secret.
//!
//! ```text
//! dialer                                   acceptor
//!   Hello{who, class, nonce}       ->
//!                                  <-      Challenge{who, nonce} | Refused
//!   Proof{mac of both, "dialer"}   ->
//!                                  <-      Welcome{mac of both, "acceptor"} | Refused
//! ```
//!
//! The secret is never sent. The nonces bind each proof to one connection, and the role strings
//! prevent reflection. The dialer authenticates first, so an attacker who dials learns nothing
//! derived from the secret. The proofs also cover the TLS session (`channel`).

use std::io;

use hmac::{Hmac, KeyInit, Mac};
use serde::{Deserialize, Serialize};
use sha2::Sha256;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::rustls;

use crate::config::tls::Fault;
use crate::env::random;
use crate::protocol::codec::encode;
use crate::protocol::version::{VERSION_MIN, is_supported};
use crate::replica::Incarnation;

use super::channel::Channel;
use super::frame::{Class, read_handshake_frame, write_frame};

/// The `shards` of a dialer that only asks for the acceptor's number. It ends the handshake before
/// the acceptor can refuse it, and so causes no warning there.
pub(super) const SHARDS_UNKNOWN: u16 = 0;

/// A node's identity, as sent in the handshake.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Introduction {
    pub name: String,
    /// The `host:port` at which other nodes reach it.
    pub address: String,
    pub incarnation: Incarnation,
    pub cluster_id: Option<String>,
    /// Random per process. Distinguishes a node that dialed itself from another node with the same
    /// name.
    pub process: u64,
    /// Fixed at bootstrap, because it determines each client's shard.
    pub shards: u16,
    /// The negotiated protocol version. Each side computes it, so it is not sent.
    #[serde(skip)]
    pub version: u16,
    /// The cluster version that a dialer knows, which its `Hello` has as the lowest version. 0 for
    /// an acceptor.
    #[serde(skip)]
    pub cluster_version: u16,
    /// Whether the connection has TLS from this node to the peer.
    #[serde(skip)]
    pub is_encrypted: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Hello {
    version_min: u16,
    version_max: u16,
    class: Class,
    who: Introduction,
    nonce: [u8; 32],
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Challenge {
    Challenge {
        version: u16,
        who: Introduction,
        nonce: [u8; 32],
    },
    Refused(LinkRefusal),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Proof {
    mac: [u8; 32],
}

#[derive(Debug, Clone, Serialize, Deserialize)]
enum Verdict {
    Welcome { mac: [u8; 32] },
    Refused(LinkRefusal),
}

/// Why a connection is refused. Both nodes log it.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum LinkRefusal {
    #[error(
        "protocol versions {theirs_min}..={theirs_max} and {ours_min}..={ours_max} do not overlap: one node is too old for \
         this cluster; upgrade release by release, or stop all nodes and start them with the new program"
    )]
    Version {
        theirs_min: u16,
        theirs_max: u16,
        ours_min: u16,
        ours_max: u16,
    },
    #[error("the cluster secrets differ, or a proxy between the nodes ends TLS")]
    Secret,
    #[error(
        "the connecting node belongs to cluster {dialer}, but the accepting node to cluster {acceptor}"
    )]
    ClusterId { dialer: String, acceptor: String },
    #[error(
        "the name {name} is used by another running node; give every node a unique <node-name>"
    )]
    NameClash { name: String },
    #[error(
        "the connecting node has {dialer} shards, but the accepting node has {acceptor}; give all nodes the same <shards> \
         value as the nodes that have data"
    )]
    Shards { dialer: u16, acceptor: u16 },
    #[error("the node connected to itself")]
    Itself,
    // The variants below were added with TLS. They are sent only to nodes that know them, or
    // signalled by other means.
    #[error(
        "the connecting node does not use TLS, but the accepting node requires a certificate; configure \
         <cluster><transport><tcp><tls> on all nodes, or on none"
    )]
    Plain,
    #[error(
        "the connecting node requires TLS, but the accepting node runs an older release without it; upgrade that node"
    )]
    Tls,
    #[error(
        "the certificate of {name} is for {found}; allowed: {allowed}; issue a certificate with an allowed DNS name, or set \
         <hostname-verification> to false on all nodes"
    )]
    Name {
        name: String,
        found: String,
        allowed: String,
    },
    /// Sent only if the negotiated version has `ENCRYPTED_LINKS`.
    #[error(
        "the connection has no TLS, although both nodes support it; remove whatever blocks TLS between them"
    )]
    Downgrade,
}

/// Why a handshake failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("the certificate of the peer {fault}; at the peer, {}", .fault.remedy())]
    Certificate { fault: Fault },
    #[error("the peer refuses the certificate of this node: it {fault}; {}", .fault.remedy())]
    OwnCertificate { fault: Fault },
    #[error("TLS handshake failed: {0}")]
    Tls(rustls::Error),
    #[error("refused by the peer: {0}")]
    RefusedByPeer(LinkRefusal),
    #[error("refused: {0}")]
    Refused(LinkRefusal),
}

/// Runs the dialer's side. Returns the peer's identity.
pub(crate) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    channel: &Channel,
    us: Introduction,
    class: Class,
    secret: &str,
    versions: Versions,
) -> Result<Introduction, HandshakeError> {
    let hello = Hello {
        version_min: versions.min,
        version_max: versions.max,
        class,
        who: us,
        nonce: random::random(),
    };
    write_frame(stream, &hello).await?;
    let (version, who, nonce) = match read_handshake_frame(stream).await? {
        Challenge::Challenge {
            version,
            who,
            nonce,
        } => (version, who, nonce),
        Challenge::Refused(refusal) => return Err(HandshakeError::RefusedByPeer(refusal)),
    };
    if !versions.accepts(version) {
        return Err(HandshakeError::Refused(versions.refusal(version, version)));
    }
    let binding = channel
        .binding(version)
        .ok_or(HandshakeError::Refused(LinkRefusal::Downgrade))?;
    if hello.who.shards == SHARDS_UNKNOWN {
        return Err(HandshakeError::RefusedByPeer(LinkRefusal::Shards {
            dialer: SHARDS_UNKNOWN,
            acceptor: who.shards,
        }));
    }
    let transcript = transcript(&hello, version, &who, &nonce, binding)?;
    write_frame(
        stream,
        &Proof {
            mac: mac_bytes(secret, "dialer", &transcript),
        },
    )
    .await?;
    match read_handshake_frame(stream).await? {
        Verdict::Welcome { mac } if verify(secret, "acceptor", &transcript, &mac) => {
            Ok(Introduction {
                version,
                is_encrypted: channel.is_encrypted(),
                ..who
            })
        }
        Verdict::Welcome { .. } => Err(HandshakeError::Refused(LinkRefusal::Secret)),
        Verdict::Refused(refusal) => Err(HandshakeError::RefusedByPeer(refusal)),
    }
}

/// Runs the acceptor's side. Returns the peer's identity and the connection class. `admit` can
/// still refuse an authenticated peer.
pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    channel: &Channel,
    us: Introduction,
    secret: &str,
    versions: Versions,
    admit: impl FnOnce(&Introduction) -> Result<(), LinkRefusal>,
) -> Result<(Introduction, Class), HandshakeError> {
    let hello: Hello = read_handshake_frame(stream).await?;
    let Some(version) = versions.common(&hello) else {
        let refusal = versions.refusal(hello.version_min, hello.version_max);
        refuse(stream, refusal.clone()).await?;
        return Err(HandshakeError::Refused(refusal));
    };
    let Some(binding) = channel.binding(version) else {
        refuse(stream, LinkRefusal::Downgrade).await?;
        return Err(HandshakeError::Refused(LinkRefusal::Downgrade));
    };
    let nonce: [u8; 32] = random::random();
    let transcript = transcript(&hello, version, &us, &nonce, binding)?;
    write_frame(
        stream,
        &Challenge::Challenge {
            version,
            who: us,
            nonce,
        },
    )
    .await?;
    let proof: Proof = read_handshake_frame(stream).await?;
    let verdict = if verify(secret, "dialer", &transcript, &proof.mac) {
        admit(&hello.who)
    } else {
        Err(LinkRefusal::Secret)
    };
    match verdict {
        Ok(()) => {
            write_frame(
                stream,
                &Verdict::Welcome {
                    mac: mac_bytes(secret, "acceptor", &transcript),
                },
            )
            .await?;
            Ok((
                Introduction {
                    version,
                    cluster_version: hello.version_min,
                    is_encrypted: channel.is_encrypted(),
                    ..hello.who
                },
                hello.class,
            ))
        }
        Err(refusal) => {
            write_frame(stream, &Verdict::Refused(refusal.clone())).await?;
            Err(HandshakeError::Refused(refusal))
        }
    }
}

/// Refuses a dialer in place of the challenge.
pub(crate) async fn refuse<S: AsyncWrite + Unpin>(
    stream: &mut S,
    refusal: LinkRefusal,
) -> io::Result<()> {
    write_frame(stream, &Challenge::Refused(refusal)).await
}

/// The protocol versions that a node accepts, as far as this program supports them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Versions {
    /// The stored cluster version. It is sent even if it is unsupported, because the peer decides
    /// by it which formats it may write.
    pub min: u16,
    pub max: u16,
}

impl Versions {
    fn accepts(self, version: u16) -> bool {
        is_supported(version) && (self.min..=self.max).contains(&version)
    }

    /// The newest version that both nodes support.
    fn common(self, hello: &Hello) -> Option<u16> {
        let version = hello.version_max.min(self.max);
        (version >= hello.version_min && self.accepts(version)).then_some(version)
    }

    fn refusal(self, theirs_min: u16, theirs_max: u16) -> LinkRefusal {
        LinkRefusal::Version {
            theirs_min,
            theirs_max,
            ours_min: self.min.max(VERSION_MIN),
            ours_max: self.max,
        }
    }
}

fn transcript(
    hello: &Hello,
    version: u16,
    acceptor: &Introduction,
    nonce: &[u8; 32],
    binding: &[u8],
) -> io::Result<Vec<u8>> {
    let mut bytes = encode(&(hello, version, acceptor, nonce))?;
    bytes.extend(binding);
    Ok(bytes)
}

fn keyed(secret: &str, role: &str, transcript: &[u8]) -> Option<Hmac<Sha256>> {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).ok()?;
    mac.update(role.as_bytes());
    mac.update(&[0]);
    mac.update(transcript);
    Some(mac)
}

fn mac_bytes(secret: &str, role: &str, transcript: &[u8]) -> [u8; 32] {
    keyed(secret, role, transcript).map_or([0; 32], |mac| mac.finalize().into_bytes().into())
}

/// Compares in constant time.
fn verify(secret: &str, role: &str, transcript: &[u8], mac: &[u8; 32]) -> bool {
    keyed(secret, role, transcript).is_some_and(|expected| expected.verify_slice(mac).is_ok())
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;
    use crate::protocol::version::VERSION_MAX;

    static TLS: Channel = Channel::SIMULATED;
    const OLD: u16 = VERSION_MIN;
    const NEW: u16 = VERSION_MIN + 1;
    const ALL: Versions = Versions {
        min: VERSION_MIN,
        max: VERSION_MAX,
    };

    fn who(name: &str) -> Introduction {
        Introduction {
            name: name.into(),
            address: format!("{name}:1"),
            incarnation: 1,
            cluster_id: None,
            process: 1,
            shards: 6,
            version: 0,
            cluster_version: 0,
            is_encrypted: false,
        }
    }

    async fn exchange(
        dialer_secret: &str,
        acceptor_secret: &str,
        admit: Result<(), LinkRefusal>,
    ) -> (
        Result<Introduction, HandshakeError>,
        Result<(Introduction, Class), HandshakeError>,
    ) {
        let (mut a, mut b) = tokio::io::duplex(16 * 1024);
        tokio::join!(
            dial(&mut a, &TLS, who("a"), Class::Messages, dialer_secret, ALL),
            accept(&mut b, &TLS, who("b"), acceptor_secret, ALL, |_| admit),
        )
    }

    #[tokio::test]
    async fn nodes_with_one_secret_learn_each_other() {
        let (dialer, acceptor) = exchange("s", "s", Ok(())).await;
        let met = |name| Introduction {
            version: VERSION_MAX,
            is_encrypted: true,
            ..who(name)
        };
        assert_eq!(dialer.unwrap(), met("b"));
        assert_eq!(
            acceptor.unwrap(),
            (
                Introduction {
                    cluster_version: VERSION_MIN,
                    ..met("a")
                },
                Class::Messages
            )
        );
    }

    #[tokio::test]
    async fn another_secret_is_refused_with_the_reason_on_both_sides() {
        let (dialer, acceptor) = exchange("s", "t", Ok(())).await;
        assert_matches!(
            dialer,
            Err(HandshakeError::RefusedByPeer(LinkRefusal::Secret))
        );
        assert_matches!(acceptor, Err(HandshakeError::Refused(LinkRefusal::Secret)));
    }

    #[tokio::test]
    async fn a_refusal_of_the_acceptor_reaches_the_dialer() {
        let clash = LinkRefusal::NameClash { name: "a".into() };
        let (dialer, _) = exchange("s", "s", Err(clash.clone())).await;
        assert_matches!(dialer, Err(HandshakeError::RefusedByPeer(reason)) if reason == clash);
    }

    #[tokio::test]
    async fn an_acceptor_without_the_secret_cannot_pose() {
        let (mut a, mut b) = tokio::io::duplex(16 * 1024);
        let impostor = async {
            let _: Hello = read_handshake_frame(&mut b).await.unwrap();
            let challenge = Challenge::Challenge {
                version: VERSION_MAX,
                who: who("b"),
                nonce: [0; 32],
            };
            write_frame(&mut b, &challenge).await.unwrap();
            let proof: Proof = read_handshake_frame(&mut b).await.unwrap();
            write_frame(&mut b, &Verdict::Welcome { mac: proof.mac })
                .await
                .unwrap();
        };
        let (dialer, ()) = tokio::join!(
            dial(&mut a, &TLS, who("a"), Class::Consensus, "s", ALL),
            impostor
        );
        assert_matches!(dialer, Err(HandshakeError::Refused(LinkRefusal::Secret)));
    }

    fn session(binding: u8, has_certificates: bool) -> Channel {
        Channel::Tls {
            binding: [binding; 32],
            peer_names: has_certificates.then(Vec::new),
        }
    }

    #[tokio::test]
    async fn a_link_needs_one_tls_session_unless_a_node_is_of_the_previous_release() {
        const BOUND: u16 = crate::protocol::version::ENCRYPTED_LINKS;
        let (secret, downgrade) = (Some(LinkRefusal::Secret), Some(LinkRefusal::Downgrade));
        for (version, dialer, acceptor, expected) in [
            (BOUND, session(1, false), session(1, false), &None),
            (BOUND, session(1, false), session(2, false), &secret),
            (BOUND, session(1, true), session(2, true), &secret),
            (BOUND, Channel::Plain, Channel::Plain, &downgrade),
            (BOUND, Channel::Plain, session(1, false), &downgrade),
            (BOUND, session(1, false), Channel::Plain, &downgrade),
            (BOUND - 1, Channel::Plain, Channel::Plain, &None),
            // The previous release's proofs are the same with and without TLS.
            (BOUND - 1, session(1, true), Channel::Plain, &None),
            (BOUND - 1, session(1, false), Channel::Plain, &secret),
            (BOUND - 1, session(1, false), session(2, false), &secret),
        ] {
            let (mut a, mut b) = tokio::io::duplex(16 * 1024);
            let versions = Versions {
                min: VERSION_MIN,
                max: version,
            };
            let case = format!("{version} {dialer:?} {acceptor:?}");
            let (dialed, accepted) = tokio::join!(
                async move { dial(&mut a, &dialer, who("a"), Class::Messages, "s", versions).await },
                accept(&mut b, &acceptor, who("b"), "s", ALL, |_| Ok(())),
            );
            assert_eq!(accepted.is_ok(), expected.is_none(), "{case}");
            let refusal = dialed.err().map(|error| match error {
                HandshakeError::Refused(refusal) | HandshakeError::RefusedByPeer(refusal) => {
                    refusal
                }
                other => panic!("{case}: {other}"),
            });
            assert_eq!(refusal, *expected, "{case}");
        }
    }

    /// A node of the next release must compute the same proof.
    #[test]
    fn the_binding_follows_the_transcript_of_the_previous_release() {
        let hello = Hello {
            version_min: 11,
            version_max: 12,
            class: Class::Messages,
            who: who("a"),
            nonce: [1; 32],
        };
        let previous = encode(&(&hello, 12_u16, who("b"), [2_u8; 32])).unwrap();
        assert_eq!(
            transcript(&hello, 12, &who("b"), &[2; 32], &[3; 32]).unwrap(),
            [&previous[..], &[3; 32]].concat()
        );
        assert_eq!(encode(&LinkRefusal::Downgrade).unwrap(), [1, 9]);
    }

    #[test]
    fn versions_must_overlap() {
        let hello = |min, max| Hello {
            version_min: min,
            version_max: max,
            class: Class::Messages,
            who: who("a"),
            nonce: [0; 32],
        };
        assert_eq!(ALL.common(&hello(1, u16::MAX)), Some(VERSION_MAX));
        assert_eq!(ALL.common(&hello(VERSION_MAX + 1, u16::MAX)), None);
        assert_eq!(ALL.common(&hello(1, VERSION_MIN - 1)), None);
        assert_eq!(ALL.common(&hello(0, 0)), None);
        // The newest common version wins, in either role, but never one below the cluster version.
        let of = |min, max| Versions { min, max };
        let (older, newer) = (of(OLD, OLD), of(OLD, NEW + 1));
        assert_eq!(older.common(&hello(OLD, NEW + 1)), Some(OLD));
        assert_eq!(newer.common(&hello(OLD, OLD)), Some(OLD));
        assert_eq!(of(NEW, NEW + 1).common(&hello(OLD, OLD)), None);
    }

    const ON_OLD_DATA: Versions = Versions {
        min: 8,
        max: VERSION_MAX,
    };

    #[tokio::test]
    async fn a_node_on_old_data_reports_its_stored_cluster_version() {
        let (mut a, mut b) = tokio::io::duplex(16 * 1024);
        let (dialed, accepted) = tokio::join!(
            dial(&mut a, &TLS, who("a"), Class::Messages, "s", ON_OLD_DATA),
            accept(&mut b, &TLS, who("b"), "s", ON_OLD_DATA, |_| Ok(())),
        );
        assert_eq!(dialed.unwrap().version, VERSION_MAX);
        assert_eq!(accepted.unwrap().0.cluster_version, 8);
    }

    #[tokio::test]
    async fn a_node_on_old_data_refuses_the_release_of_that_data_before_it_authenticates() {
        let (mut a, mut b) = tokio::io::duplex(16 * 1024);
        let challenge = Challenge::Challenge {
            version: 8,
            who: who("b"),
            nonce: [0; 32],
        };
        write_frame(&mut b, &challenge).await.unwrap();
        let dialed = dial(&mut a, &TLS, who("a"), Class::Messages, "s", ON_OLD_DATA).await;
        let text = dialed.unwrap_err().to_string();
        assert!(
            text.contains("release by release, or stop all nodes"),
            "{text}"
        );
        drop(a);
        let hello: Hello = read_handshake_frame(&mut b).await.unwrap();
        assert!(read_handshake_frame::<Proof>(&mut b).await.is_err());
        let of_old_release = Hello {
            version_max: 8,
            ..hello
        };
        assert_eq!(ON_OLD_DATA.common(&of_old_release), None);
    }

    #[tokio::test]
    async fn both_sides_learn_the_common_version_or_that_there_is_none() {
        for (dialer, acceptor, common) in [
            ((OLD, NEW), (OLD, OLD), Some(OLD)),
            ((OLD, OLD), (OLD, NEW), Some(OLD)),
            ((2, NEW + 2), (NEW, NEW + 1), Some(NEW + 1)),
            ((OLD, OLD), (NEW, NEW), None),
        ] {
            let of = |(min, max)| Versions { min, max };
            let (mut a, mut b) = tokio::io::duplex(16 * 1024);
            let (dialed, accepted) = tokio::join!(
                dial(&mut a, &TLS, who("a"), Class::Messages, "s", of(dialer)),
                accept(&mut b, &TLS, who("b"), "s", of(acceptor), |_| Ok(())),
            );
            assert_eq!(dialed.as_ref().ok().map(|who| who.version), common);
            assert_eq!(accepted.as_ref().ok().map(|(who, _)| who.version), common);
            if common.is_none() {
                assert_matches!(
                    dialed,
                    Err(HandshakeError::RefusedByPeer(LinkRefusal::Version {
                        ours_min: NEW,
                        theirs_max: OLD,
                        ..
                    }))
                );
                assert_matches!(
                    accepted,
                    Err(HandshakeError::Refused(LinkRefusal::Version { .. }))
                );
            }
        }
    }
}
