//! The key exchange groups, and a server's choice among them.
//!
//! A server uses X25519MLKEM768 if the client offers it, and otherwise the client's first group.
//!
//! rustls would choose P-384 whenever a client lists it, and has no setting for that. Most clients
//! list it but send a key share for another group. Each of their handshakes would take one more
//! round trip, and several times the CPU. So [`Resolver`], which sees the ClientHello, hides P-384
//! from the choice that rustls makes next in the same call.

use std::cell::Cell;
use std::sync::Arc;

use tokio_rustls::rustls::crypto::aws_lc_rs::default_provider;
use tokio_rustls::rustls::crypto::aws_lc_rs::kx_group::{
    SECP256R1, SECP384R1, X25519, X25519MLKEM768,
};
use tokio_rustls::rustls::crypto::{ActiveKeyExchange, CryptoProvider, SupportedKxGroup};
use tokio_rustls::rustls::server::{ClientHello, ResolvesServerCert};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{Error, NamedGroup, ProtocolVersion};

thread_local! {
    /// Whether this thread's latest ClientHello lists a faster curve before P-384.
    static HIDES_P384: Cell<bool> = const { Cell::new(false) };
}

/// In this order, a client takes its classical key share from the hybrid one at no cost.
pub(super) fn provider() -> CryptoProvider {
    CryptoProvider {
        kx_groups: vec![X25519MLKEM768, X25519, SECP256R1, SECP384R1],
        ..default_provider()
    }
}

/// Adapts a provider for a server, whose certificate must come from a [`Resolver`].
pub(super) fn for_server(mut provider: CryptoProvider) -> Arc<CryptoProvider> {
    for group in &mut provider.kx_groups {
        if group.name() == NamedGroup::secp384r1 {
            *group = &P384IfPreferred;
        }
    }
    Arc::new(provider)
}

/// Notes the client's preferred curve, and leaves the certificate to the inner resolver.
#[derive(Debug)]
pub(super) struct Resolver(pub(super) Arc<dyn ResolvesServerCert>);

impl ResolvesServerCert for Resolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let offered = hello.named_groups().unwrap_or_default();
        HIDES_P384.set(
            offered
                .iter()
                .take_while(|group| **group != NamedGroup::secp384r1)
                .any(|group| matches!(group, NamedGroup::X25519 | NamedGroup::secp256r1)),
        );
        self.0.resolve(hello)
    }
}

#[derive(Debug)]
struct P384IfPreferred;

impl SupportedKxGroup for P384IfPreferred {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        SECP384R1.start()
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp384r1
    }

    fn usable_for_version(&self, _version: ProtocolVersion) -> bool {
        !HIDES_P384.get()
    }
}
