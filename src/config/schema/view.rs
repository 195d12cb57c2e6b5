//! Typed access to elements by path, for the section readers.
//!
//! `shape` has already reported invalid values, so an invalid value reads as if it were absent.

use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::str::FromStr;

use super::{Rule, Schema, path, value};
use crate::diagnostic::{Level, Report, Severity, quote};
use crate::home::Home;
use crate::limits::{FILE_PATH_LEN_MAX, NAME_LEN_MAX};
use crate::redact;
use crate::settings::Secret;
use crate::tls::TlsBlock;
use crate::xml::Element;

/// The state that all views of one document share.
pub(crate) struct Context<'a> {
    schema: &'a Schema,
    report: &'a Report,
    env: &'a dyn Fn(&str) -> Option<String>,
    home: &'a Home,
    endpoints: RefCell<Vec<Endpoint>>,
    tls_blocks: RefCell<Vec<TlsBlock>>,
}

impl<'a> Context<'a> {
    pub(crate) fn new(
        schema: &'a Schema,
        report: &'a Report,
        env: &'a dyn Fn(&str) -> Option<String>,
        home: &'a Home,
    ) -> Self {
        Self {
            schema,
            report,
            env,
            home,
            endpoints: RefCell::default(),
            tls_blocks: RefCell::default(),
        }
    }
}

/// An address that the node listens on, and the element that configures it.
pub(crate) struct Endpoint {
    pub(crate) address: IpAddr,
    /// 0 selects any free port.
    pub(crate) port: u16,
    /// Whether `::` leaves IPv4 to other sockets.
    pub(crate) ipv6_only: bool,
    /// Whether clients can connect without a certificate.
    pub(crate) serves_clients: bool,
    pub(crate) line: u32,
    pub(crate) path: String,
    /// Whether address or port may come from a placeholder, so that messages must omit them.
    pub(crate) substituted: bool,
}

/// The position of an element in the document, whether or not the file contains it.
///
/// `relative` arguments are paths below this element and must have a rule.
#[derive(Clone)]
pub struct View<'a> {
    element: Option<&'a Element>,
    document: &'a Element,
    /// The line of the element, or of its nearest ancestor in the file.
    line: u32,
    path: String,
    context: &'a Context<'a>,
}

impl<'a> View<'a> {
    /// Returns a descendant, or the first if there are several.
    pub fn at(&self, relative: &str) -> Self {
        let mut view = Self {
            path: path::join(&self.path, relative),
            ..*self
        };
        for name in relative.split('/') {
            view.element = view.element.and_then(|element| element.child(name));
            view.line = view.element.map_or(view.line, |element| element.line);
        }
        debug_assert!(view.rule().is_some(), "no rule for {}", view.path);
        view
    }

    /// Returns all children called `name`, in file order.
    pub fn all(&self, name: &str) -> Vec<Self> {
        let found = self
            .element
            .into_iter()
            .flat_map(|element| &element.children)
            .filter(|child| child.name == name);
        found
            .map(|child| Self {
                element: Some(child),
                line: child.line,
                path: path::join(&self.path, name),
                ..*self
            })
            .collect()
    }

    /// Whether the file contains this element.
    pub fn exists(&self) -> bool {
        self.element.is_some()
    }

    /// Whether the element has any child, known or not.
    pub fn has_children(&self) -> bool {
        self.element
            .is_some_and(|element| !element.children.is_empty())
    }

    /// Returns the element's text as written, or `None` if it is absent or empty.
    pub fn content(&self) -> Option<&'a str> {
        self.element
            .map(|element| element.text.as_str())
            .filter(|text| !text.is_empty())
    }

    /// Reads a boolean, or its default.
    pub fn flag(&self, relative: &str) -> bool {
        self.get(relative)
    }

    /// Reads a value that has a default. `T` must be able to hold the rule's whole range.
    pub fn get<T: FromStr + Default>(&self, relative: &str) -> T {
        let value = self.optional(relative);
        debug_assert!(
            value.is_some(),
            "{}/{relative} has no default or does not fit its type",
            self.path
        );
        value.unwrap_or_default()
    }

    /// Reads a value, or its default. `None` if there is neither, or if `T` cannot hold it.
    pub fn optional<T: FromStr>(&self, relative: &str) -> Option<T> {
        self.at(relative).effective()?.parse().ok()
    }

    /// Reads a [`Rule::choice`] with the table that the rule was built from.
    pub fn choice<T: Copy, const N: usize>(&self, relative: &str, choices: &[(&str, T); N]) -> T {
        const { assert!(N > 0) };
        let word = self.at(relative).effective().unwrap_or_default();
        choices
            .iter()
            .find(|(choice, _)| *choice == word)
            .unwrap_or(&choices[0])
            .1
    }

    /// Reads a [`Rule::secret`]. `None` if it is absent or empty.
    pub fn secret(&self, relative: &str) -> Option<Secret> {
        self.at(relative).content().map(Secret::new)
    }

    /// Reads a [`Rule::word`], or its default. Reports text that is too long or has white space.
    pub fn word(&self, relative: &str) -> Option<&'a str> {
        let view = self.at(relative);
        match view.content() {
            Some(text)
                if text.len() > NAME_LEN_MAX
                    || text.contains(|c: char| c.is_whitespace() || c.is_control()) =>
            {
                view.invalid(&format!("up to {NAME_LEN_MAX} bytes without white space"));
                view.default()
            }
            text => text.or(view.default()),
        }
    }

    /// Reads this element as a [`Rule::file`]. A relative path starts at the directory of the
    /// configuration file or, if only that has such a file, at HiveMQ's home folder.
    pub(crate) fn file(&self) -> Option<PathBuf> {
        let text = self.content().or(self.default())?;
        if text.len() <= FILE_PATH_LEN_MAX && !text.contains(char::is_control) {
            return Some(self.resolve(text));
        }
        // A key pasted in place of its path ends up here, because it contains line breaks.
        let found = if self.schema().is_beside_secret(&self.path) {
            redact::VALUE.to_owned()
        } else {
            self.quote(text)
        };
        self.error(format!(
            "found {found}; allowed: a file path of up to {FILE_PATH_LEN_MAX} bytes; correct the value"
        ));
        None
    }

    /// Reads a [`Rule::address`], or its default. Reports text that is not an IP address.
    pub fn address(&self, relative: &str) -> IpAddr {
        let view = self.at(relative);
        let text = view.content().or(view.default()).unwrap_or("localhost");
        if text == "localhost" {
            return Ipv4Addr::LOCALHOST.into();
        }
        text.trim_start_matches('[')
            .trim_end_matches(']')
            .parse()
            .unwrap_or_else(|_| {
                view.invalid("an IP address of this machine, or 0.0.0.0 for all interfaces");
                // Loopback causes no follow-up diagnostics.
                Ipv4Addr::LOCALHOST.into()
            })
    }

    /// Declares that this element opens a port, so that conflicts are reported.
    pub fn listens_on(&self, address: IpAddr, port: u16) {
        self.add_endpoint(address, port, false, false);
    }

    /// Like [`Self::listens_on`], for a port where clients log in. Outside loopback, such a port
    /// requires an authenticator or `allow-anonymous`.
    pub fn serves_clients_on(&self, address: IpAddr, port: u16) {
        self.add_endpoint(address, port, true, false);
    }

    /// Reports an error at this element. Pass text from the file through [`Self::quote`].
    pub fn error(&self, message: impl Into<String>) {
        self.report().error(self.line, &self.path, message);
    }

    /// Reports an error that fails `troupemq config check`, but neither a start nor a reload. It is
    /// for a mistake with which an earlier release starts.
    pub fn non_fatal_error(&self, message: &str) {
        let message = || message.to_owned();
        self.report()
            .add_with(Severity::NonFatalError, self.line, &self.path, message);
    }

    /// Reports a warning at this element.
    pub fn warning(&self, message: impl Into<String>) {
        self.report()
            .add(Level::Warning, self.line, &self.path, message);
    }

    /// Reports a note that needs no action.
    pub fn info(&self, message: impl Into<String>) {
        self.report()
            .add(Level::Info, self.line, &self.path, message);
    }

    /// Reports that this element's value is invalid. `allowed` describes the valid values.
    pub fn invalid(&self, allowed: &str) {
        let found = self.quote(self.content().unwrap_or_default());
        self.error(format!(
            "found {found}; allowed: {allowed}; correct the value"
        ));
    }

    /// Quotes text from this element, or redacts it if it is secret or came from a placeholder.
    pub fn quote(&self, text: &str) -> String {
        self.element
            .map_or_else(|| quote(text), |element| element.quote(text))
    }

    pub(crate) fn root(root: &'a Element, context: &'a Context<'a>) -> Self {
        Self {
            element: Some(root),
            document: root,
            line: root.line,
            path: String::new(),
            context,
        }
    }

    /// Returns the element's line, or that of its nearest ancestor in the file.
    pub(crate) fn line(&self) -> u32 {
        self.line
    }

    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    pub(crate) fn schema(&self) -> &'a Schema {
        self.context.schema
    }

    pub(crate) fn report(&self) -> &'a Report {
        self.context.report
    }

    /// Looks up an environment variable. Readers go through `sections::environment`.
    pub(crate) fn env(&self, name: &str) -> Option<String> {
        (self.context.env)(name)
    }

    pub(crate) fn take_endpoints(&self) -> Vec<Endpoint> {
        self.context.endpoints.take()
    }

    /// Declares TLS files whose expiry a running node announces.
    pub(crate) fn add_tls_block(&self, block: TlsBlock) {
        self.context.tls_blocks.borrow_mut().push(block);
    }

    pub(crate) fn take_tls_blocks(&self) -> Vec<TlsBlock> {
        self.context.tls_blocks.take()
    }

    /// Returns the normalized value if it is valid, and otherwise the default.
    pub(crate) fn effective(&self) -> Option<String> {
        let rule = self.rule()?;
        self.element
            .and_then(|element| value::normalize(&rule.kind, &element.text))
            .or_else(|| rule.default.clone())
    }

    /// Whether any of the text came from a placeholder.
    pub(crate) fn is_substituted(&self) -> bool {
        self.element.is_some_and(Element::is_substituted)
    }

    /// Removes this element's file path from `message` if the path came from a placeholder.
    pub(crate) fn redact_path(&self, message: &str) -> String {
        match self.content().filter(|_| self.is_substituted()) {
            Some(path) => message.replace(&*self.resolve(path).to_string_lossy(), redact::NAME),
            None => message.to_owned(),
        }
    }

    /// Returns the root element.
    pub(crate) fn document(&self) -> Self {
        Self::root(self.document, self.context)
    }

    pub(crate) fn home(&self) -> &'a Home {
        self.context.home
    }

    fn resolve(&self, path: &str) -> PathBuf {
        let beside = self.report().directory().join(path);
        if beside.exists() {
            return beside;
        }
        self.home()
            .folders
            .iter()
            .map(|home| home.join(path))
            .find(|path| path.is_file())
            .unwrap_or(beside)
    }

    fn rule(&self) -> Option<&'a Rule> {
        self.schema().find(&self.path)
    }

    fn default(&self) -> Option<&'a str> {
        self.rule()?.default.as_deref()
    }

    pub(crate) fn add_endpoint(
        &self,
        address: IpAddr,
        port: u16,
        serves_clients: bool,
        ipv6_only: bool,
    ) {
        let substituted = self
            .element
            .is_some_and(|element| element.children.iter().any(Element::is_substituted));
        let endpoint = Endpoint {
            address,
            port,
            ipv6_only,
            serves_clients,
            line: self.line,
            path: self.path.clone(),
            substituted,
        };
        self.context.endpoints.borrow_mut().push(endpoint);
    }
}
