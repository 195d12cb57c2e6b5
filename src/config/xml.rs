//! Parses XML into a tree of elements with line numbers.
//!
//! Document types are rejected, so no entities can be declared. Size, depth and element count are
//! bounded, and nothing recurses deeper than [`DEPTH_MAX`].

use std::borrow::Cow;
use std::ops::Range;

use quick_xml::errors::{Error, IllFormedError};
use quick_xml::events::{BytesRef, BytesStart, Event};
use quick_xml::{Reader, XmlVersion};

use super::diagnostic::{Report, quote};
use super::limits::{DEPTH_MAX, ELEMENTS_MAX};
use super::placeholder::Expanded;
use super::redact;

pub(super) struct Element {
    /// The name without its namespace prefix.
    pub(super) name: String,
    /// The line in the file as written, starting at 1.
    pub(super) line: u32,
    /// The column in characters, starting at 1, after placeholders are replaced.
    pub(super) column: u32,
    /// The character data, trimmed.
    pub(super) text: String,
    /// The text before trimming, if that differs.
    pub(super) untrimmed: Option<String>,
    /// Attribute names, redacted where necessary. No attribute value has a meaning.
    pub(super) attributes: Vec<String>,
    /// Whether this element or one of its ancestors holds a secret.
    secret: bool,
    /// Whether any of the text came from a placeholder.
    substituted: bool,
    name_redacted: bool,
    pub(super) children: Vec<Self>,
}

impl Element {
    pub(super) fn child(&self, name: &str) -> Option<&Self> {
        self.children.iter().find(|c| c.name == name)
    }

    /// Quotes text from this element for a message, or redacts it if it may be a secret.
    pub(super) fn quote(&self, text: &str) -> String {
        if self.secret || self.substituted {
            redact::VALUE.to_owned()
        } else {
            quote(text)
        }
    }

    pub(super) fn is_substituted(&self) -> bool {
        self.substituted
    }

    /// Returns the name for a message, redacted if necessary.
    pub(super) fn shown_name(&self) -> Cow<'_, str> {
        if self.name_redacted {
            redact::NAME.into()
        } else {
            self.name.escape_debug().to_string().into()
        }
    }
}

/// Parses `config.xml`. Returns `None` after reporting an error.
pub(super) fn parse(expanded: &Expanded, report: &Report) -> Option<Element> {
    parse_up_to(ELEMENTS_MAX, "hivemq", expanded, report)
}

/// Parses a document with another element limit. `root_name` is used only in messages.
pub(super) fn parse_up_to(
    elements_max: usize,
    root_name: &'static str,
    expanded: &Expanded,
    report: &Report,
) -> Option<Element> {
    let counted = Position::START;
    let mut parser = Parser {
        expanded,
        report,
        root_name,
        open: Vec::new(),
        root: None,
        elements: 0,
        elements_max,
        counted,
    };
    match parser.run() {
        Ok(()) => parser.root,
        Err(Malformed { at, message }) => {
            let position = Position::START.advanced(&expanded.text, at);
            let line = expanded.source_line(position.line);
            report.error(
                line,
                "",
                format!(
                    "not well-formed XML at column {}: {message}",
                    position.column
                ),
            );
            None
        }
    }
}

/// The position and description of a syntax error.
struct Malformed {
    /// The byte offset in the expanded text.
    at: usize,
    message: String,
}

/// A syntax error, in a redacted and a detailed form.
struct Fault {
    /// Contains nothing from the file.
    what: String,
    /// Quotes the offending text.
    quoted: Option<String>,
}

impl<T: Into<String>> From<T> for Fault {
    fn from(what: T) -> Self {
        Self {
            what: what.into(),
            quoted: None,
        }
    }
}

fn fault(what: impl Into<String>, quoted: String) -> Fault {
    Fault {
        what: what.into(),
        quoted: Some(quoted),
    }
}

struct Parser<'a> {
    expanded: &'a Expanded,
    report: &'a Report,
    /// The expected name of the root element.
    root_name: &'static str,
    /// The stack of unclosed elements.
    open: Vec<Element>,
    root: Option<Element>,
    elements: usize,
    elements_max: usize,
    counted: Position,
}

impl Parser<'_> {
    fn run(&mut self) -> Result<(), Malformed> {
        let text = self.expanded.text.as_str();
        let mut reader = Reader::from_str(text);
        reader.config_mut().expand_empty_elements = true;
        reader.config_mut().check_comments = true;
        loop {
            let at = position(reader.buffer_position());
            let event = reader.read_event();
            let span = at..position(reader.buffer_position()).max(at);
            self.reject_control_characters(&span)?;
            let event = event.map_err(|error| {
                let at = position(reader.error_position());
                let close = text
                    .get(at..)
                    .and_then(|rest| rest.find('>'))
                    .map_or(text.len(), |close| at + close + 1);
                let redacted = self.must_redact(&(span.start.min(at)..span.end.max(close)))
                    || self.open.last().is_some_and(|open| open.name_redacted);
                Malformed {
                    at,
                    message: self.message(syntax_fault(&error), redacted),
                }
            })?;
            let done = match event {
                Event::Start(start) => self.start(&start, &span),
                Event::End(_) => {
                    self.end();
                    Ok(())
                }
                Event::Text(t) => self.text(&t, &span),
                Event::CData(t) => self.text(&t, &span),
                Event::GeneralRef(reference) => {
                    resolve(&reference).and_then(|text| self.text(&text, &span))
                }
                Event::DocType(_) => Err(
                    "<!DOCTYPE> and entity declarations are not allowed; remove the declaration"
                        .into(),
                ),
                // With `expand_empty_elements` the reader gives Start and End instead of Empty.
                Event::Empty(_) | Event::Decl(_) | Event::Comment(_) | Event::PI(_) => Ok(()),
                Event::Eof => return self.finish(at),
            };
            done.map_err(|fault| Malformed {
                at,
                message: self.message(fault, self.must_redact(&span)),
            })?;
        }
    }

    fn reject_control_characters(&self, span: &Range<usize>) -> Result<(), Malformed> {
        let bytes = self
            .expanded
            .text
            .as_bytes()
            .get(span.clone())
            .unwrap_or_default();
        let is_control = |byte: &u8| *byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r');
        let Some((n, byte)) = bytes.iter().enumerate().find(|(_, byte)| is_control(byte)) else {
            return Ok(());
        };
        let fault = fault(
            "control character; remove it",
            format!("control character U+{byte:04X}; remove it"),
        );
        Err(Malformed {
            at: span.start + n,
            message: self.message(fault, self.must_redact(span)),
        })
    }

    /// Whether messages must not repeat this span, which follows the text parsed so far.
    fn must_redact(&self, span: &Range<usize>) -> bool {
        self.open.last().is_some_and(|open| open.secret) || self.expanded.is_substituted(span)
    }

    /// Builds a message. Text from the file reaches the parser's errors only through this function.
    fn message(&self, fault: Fault, redacted: bool) -> String {
        if !redacted {
            return fault.quoted.unwrap_or(fault.what);
        }
        let secret = self
            .open
            .iter()
            .find(|open| self.report.is_secret(&open.name));
        match secret.or(self.open.last()) {
            Some(open) => format!("in <{}>: {}", open.shown_name(), fault.what),
            None => fault.what,
        }
    }

    fn start(&mut self, start: &BytesStart<'_>, span: &Range<usize>) -> Result<(), Fault> {
        self.elements += 1;
        if self.elements > self.elements_max {
            return Err(format!("more than {} elements", self.elements_max).into());
        }
        if self.open.len() >= DEPTH_MAX {
            return Err(format!("elements nested more than {DEPTH_MAX} deep").into());
        }
        if self.open.is_empty() && self.root.is_some() {
            return Err("a second root element; everything belongs inside the first".into());
        }
        let name = start.local_name().as_ref().to_owned();
        let inside = self.open.last().is_some_and(|open| open.secret);
        let secret = inside || self.report.is_secret(&name);
        let name_span = span.start..span.start + 1 + start.name().as_ref().len();
        let name_redacted =
            inside || !redact::is_name(&name) || self.expanded.is_substituted(&name_span);
        let redact_attributes = secret || name_redacted || self.expanded.is_substituted(span);
        let mut attributes = Vec::new();
        for attribute in start.attributes() {
            let wrong = |error: &dyn std::fmt::Display| {
                let shown = if name_redacted { redact::NAME } else { &name };
                let what = format!("in the attributes of <{shown}>: invalid syntax");
                if redact_attributes {
                    what.into()
                } else {
                    fault(what, format!("in the attributes of <{name}>: {error}"))
                }
            };
            let attribute = attribute.map_err(|error| wrong(&error))?;
            attribute
                .normalized_value(XmlVersion::Implicit1_0)
                .map_err(|error| wrong(&error))?;
            let key = attribute.key.as_ref().to_owned();
            attributes.push(if redact_attributes && !is_schema_attribute(&key) {
                redact::NAME.to_owned()
            } else {
                key
            });
        }
        self.counted = self.counted.advanced(&self.expanded.text, span.start);
        let line = self.expanded.source_line(self.counted.line);
        let column = self.counted.column;
        self.open.push(Element {
            name,
            line,
            column,
            text: String::new(),
            untrimmed: None,
            attributes,
            secret,
            substituted: false,
            name_redacted,
            children: Vec::new(),
        });
        Ok(())
    }

    fn end(&mut self) {
        let Some(mut element) = self.open.pop() else {
            return;
        };
        let trimmed = element.text.trim();
        if trimmed.len() < element.text.len() {
            let trimmed = trimmed.to_owned();
            let untrimmed = std::mem::replace(&mut element.text, trimmed);
            // White space between child elements is only formatting.
            element.untrimmed = element.children.is_empty().then_some(untrimmed);
        }
        match self.open.last_mut() {
            Some(parent) => parent.children.push(element),
            None => self.root = Some(element),
        }
    }

    fn text(&mut self, text: &str, span: &Range<usize>) -> Result<(), Fault> {
        let substituted = self.expanded.is_substituted(span);
        match self.open.last_mut() {
            Some(element) => {
                element.text.push_str(text);
                element.substituted |= substituted;
            }
            None if text.trim().is_empty() => {}
            None => return Err("text outside the root element".into()),
        }
        Ok(())
    }

    fn finish(&self, at: usize) -> Result<(), Malformed> {
        let message = match (self.open.last(), &self.root) {
            (Some(open), _) => {
                format!(
                    "the file ends inside <{}>, opened at line {}, column {}",
                    open.shown_name(),
                    open.line,
                    open.column
                )
            }
            (None, None) => format!("no root element; expected <{}>", self.root_name),
            (None, Some(_)) => return Ok(()),
        };
        Err(Malformed { at, message })
    }
}

/// Resolves character references and the five predefined entities.
fn resolve(reference: &BytesRef<'_>) -> Result<String, Fault> {
    const CHARACTER: &str = "an invalid character reference";
    if let Some(c) = reference
        .resolve_char_ref()
        .map_err(|error| fault(CHARACTER, error.to_string()))?
    {
        return if c.is_control() && !matches!(c, '\t' | '\n' | '\r') {
            let quoted = format!("reference to the control character U+{:04X}", u32::from(c));
            Err(fault("reference to a control character", quoted))
        } else {
            Ok(c.to_string())
        };
    }
    let name: &str = reference;
    quick_xml::escape::resolve_predefined_entity(name)
        .map(str::to_owned)
        .ok_or_else(|| {
            const ALLOWED: &str = "allowed: &lt; &gt; &amp; &quot; &apos; and character references";
            fault(
                format!("found an entity; {ALLOWED}; write &amp; for &"),
                format!("found entity {}; {ALLOWED}", quote(&format!("&{name};"))),
            )
        })
}

/// Converts an error of the XML reader.
fn syntax_fault(error: &Error) -> Fault {
    let detail = error.to_string();
    match error {
        Error::IllFormed(IllFormedError::MismatchedEndTag { .. }) => {
            fault("an end tag that does not match the open element", detail)
        }
        Error::IllFormed(IllFormedError::UnmatchedEndTag(_)) => {
            fault("an end tag without its start tag", detail)
        }
        // These messages contain nothing from the file.
        Error::Syntax(_) | Error::IllFormed(IllFormedError::DoubleHyphenInComment) => detail.into(),
        Error::IllFormed(IllFormedError::UnclosedReference) => {
            format!("{detail}; write &amp; for &").into()
        }
        _ => fault("invalid XML syntax", detail),
    }
}

/// Whether an attribute declares a namespace or schema. Such attributes are ignored silently.
pub(super) fn is_schema_attribute(attribute: &str) -> bool {
    attribute == "xmlns" || attribute.starts_with("xmlns:") || attribute.starts_with("xsi:")
}

fn position(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// A position in a text. Lines and columns start at 1, and columns count characters.
#[derive(Clone, Copy)]
pub(super) struct Position {
    offset: usize,
    pub(super) line: u32,
    pub(super) column: u32,
}

impl Position {
    pub(super) const START: Self = Self {
        offset: 0,
        line: 1,
        column: 1,
    };

    /// Advances to the byte `offset`. Never moves backwards.
    pub(super) fn advanced(mut self, text: &str, offset: usize) -> Self {
        let bytes = text.as_bytes();
        while self.offset < offset.min(bytes.len()) {
            match bytes.get(self.offset) {
                Some(b'\n') => {
                    self.line = self.line.saturating_add(1);
                    self.column = 1;
                }
                // UTF-8 continuation bytes do not count.
                Some(byte) if byte & 0xC0 != 0x80 => self.column = self.column.saturating_add(1),
                _ => {}
            }
            self.offset += 1;
        }
        self
    }
}

#[cfg(test)]
#[path = "xml_test.rs"]
mod tests;
