//! Builds the XML files of an import.

use std::fmt::{Display, Write};

/// An element with either text or children.
#[derive(Debug, Clone)]
pub(super) struct Xml {
    name: &'static str,
    text: Option<String>,
    children: Vec<Self>,
}

impl Xml {
    pub(super) fn new(name: &'static str) -> Self {
        Self {
            name,
            text: None,
            children: Vec::new(),
        }
    }

    pub(super) fn text(name: &'static str, text: impl Display) -> Self {
        Self {
            text: Some(text.to_string()),
            ..Self::new(name)
        }
    }

    pub(super) fn with(name: &'static str, children: impl IntoIterator<Item = Self>) -> Self {
        Self {
            children: children.into_iter().collect(),
            ..Self::new(name)
        }
    }

    /// Appends a child, unless it is empty.
    pub(super) fn push(&mut self, child: Self) {
        if child.text.is_some() || !child.children.is_empty() {
            self.children.push(child);
        }
    }

    /// Appends a value at a path such as `mqtt/packets/max-packet-size`, reusing existing
    /// ancestors.
    pub(super) fn set(&mut self, path: &'static str, value: impl Display) {
        let Some((name, rest)) = path.split_once('/') else {
            return self.push(Self::text(path, value));
        };
        if let Some(child) = self.children.iter_mut().find(|child| child.name == name) {
            return child.set(rest, value);
        }
        let mut child = Self::new(name);
        child.set(rest, value);
        self.push(child);
    }

    /// Like [`Self::set`], if there is a value.
    pub(super) fn set_some(&mut self, path: &'static str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.set(path, value);
        }
    }

    pub(super) fn document(&self) -> String {
        let mut out = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<!-- Written by `troupemq config import`. -->\n".to_owned();
        self.write(0, &mut out);
        out
    }

    fn write(&self, depth: usize, out: &mut String) {
        let name = self.name;
        let indent = "  ".repeat(depth);
        // Writing to a string cannot fail.
        if let Some(text) = &self.text {
            _ = writeln!(out, "{indent}<{name}>{}</{name}>", escape(text));
            return;
        }
        _ = writeln!(out, "{indent}<{name}>");
        self.children
            .iter()
            .for_each(|child| child.write(depth + 1, out));
        _ = writeln!(out, "{indent}</{name}>");
    }
}

/// Whether the text has a control character that XML cannot hold, even as a character reference.
pub(super) fn has_control_character(text: &str) -> bool {
    text.contains(|c: char| c < ' ' && !matches!(c, '\t' | '\n' | '\r'))
}

/// Also escapes `${`, which would start a placeholder.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace("${", "&#36;{")
}
