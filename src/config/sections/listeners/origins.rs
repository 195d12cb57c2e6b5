//! `<allowed-origins>`: the web pages that may connect to a WebSocket listener.

use crate::schema::View;
use crate::web;

/// The values of the `Origin` header that a listener accepts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum AllowedOrigins {
    /// Every client needs a password or token, which the page of another site does not have.
    #[default]
    All,
    /// Pages on loopback, and on the host that the client connects to. In a browser, a DNS name
    /// counts only with HTTPS: another site can make its name resolve to this node, but cannot show a
    /// certificate here.
    OwnHost,
    /// The entries of `<allowed-origins>`.
    Listed(Vec<String>),
}

impl AllowedOrigins {
    /// Whether a WebSocket upgrade may have this `Origin` header, with these `Host` and `User-Agent`
    /// headers.
    pub fn allows(&self, header: &str, host: &str, user_agent: &str) -> bool {
        // Libraries such as Paho send the broker's own name as the origin. Every browser sends this
        // word, and a page cannot change the headers of a WebSocket.
        let may_be_rebound = || {
            user_agent.contains("Mozilla/")
                && !header.starts_with("https://")
                && web::foreign_host(&[], host).is_some()
        };
        let matches = |entry: &String| match entry.as_str() {
            "*" => true,
            web::LOOPBACK => web::is_loopback(header),
            entry => web::origin(header).is_some_and(|origin| origin.eq_ignore_ascii_case(entry)),
        };
        match self {
            Self::All => true,
            Self::OwnHost => {
                web::is_loopback(header) || (web::has_host(header, host) && !may_be_rebound())
            }
            Self::Listed(entries) => entries.iter().any(matches),
        }
    }

    /// Refuses the pages of other sites by default, because a client needs no password or token.
    pub(crate) fn restrict(&mut self) {
        if *self == Self::All {
            *self = Self::OwnHost;
        }
    }

    pub(super) fn read(list: &View<'_>) -> Self {
        if list.exists() {
            Self::Listed(entries(list))
        } else {
            Self::All
        }
    }
}

fn entries(list: &View<'_>) -> Vec<String> {
    let elements = list.all("origin");
    if elements.is_empty() {
        list.error(
            "found no <origin>; add one such as <origin>https://app.example.com</origin>, or remove the element",
        );
    }
    let read = |element: &View<'_>| {
        let text = element.content().unwrap_or_default();
        let origin = if text == "*" || text == web::LOOPBACK {
            Some(text.to_owned())
        } else {
            web::origin(text)
        };
        if origin.is_none() {
            element.invalid(
                "a scheme, a host and an optional port, such as https://app.example.com, or loopback, or *",
            );
        }
        origin
    };
    elements.iter().filter_map(read).collect()
}
