//! The interface of authenticators that wait for another service. They are implemented outside this
//! crate, which has no HTTP client.

use futures_util::future::BoxFuture;

use crate::auth::{Request, Verdict};

/// An authenticator that may have to wait for the network.
pub trait RemoteAuthenticator: Send + Sync {
    /// Starts an authentication. It runs on an arbiter, so it must not block. `address` is the
    /// client's IP address.
    fn begin(&self, request: &Request, address: Option<&str>) -> RemoteAnswer;

    /// False if it only delays or refuses logins, so that it has none to withdraw.
    fn accepts_logins(&self) -> bool {
        true
    }
}

/// A verdict, or `None` to let the next authenticator decide.
pub enum RemoteAnswer {
    Now(Option<Verdict>),
    /// The future must end within the 30 s that a login may take. It is dropped if the client
    /// disconnects.
    Later(BoxFuture<'static, Option<Verdict>>),
}
