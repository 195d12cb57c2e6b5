//! Formats the effective settings for `troupemq config check`, by walking the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Display, Write};

use crate::redact;
use crate::schema::rule::Kind;
use crate::schema::{Rule, Schema, Section, View, path};
use crate::settings::{Secret, Settings};

/// The width of the name column.
const NAME_WIDTH: usize = 48;
/// Printed in place of a secret.
pub(crate) const MASK: &str = "***";

/// A group that is described so if it is absent takes one line, because the defaults of its
/// elements have no effect.
const OFF: &str = "off";

/// Settings whose default has changed, and the names under which nodes compare them. An older node
/// does not know these names, so an upgrade with an unchanged file reports no difference.
const CHANGED_DEFAULTS: &[(&str, &str)] = &[(
    "mqtt/receive-maximum/server-receive-maximum",
    "mqtt/receive-maximum",
)];

/// Formats the settings, one per line, with the names of `config.xml`. Secrets appear as `***`.
pub fn render(settings: &Settings) -> String {
    let mut out = Summary::default();
    for section in Schema::builtin().sections() {
        if let Some(printer) = section.printer {
            printer(settings, &mut out);
        }
        section
            .rules
            .iter()
            .for_each(|rule| out.rule(section, rule, settings));
    }
    for group in &settings.declared_shared_subscriptions {
        out.heading("declared-shared-subscriptions");
        out.line("subscription", group.full());
    }
    out.text
}

/// Returns the names and values of the settings that should be equal on every node of a cluster,
/// because a client may connect to any of them.
///
/// Nodes of different releases compare these strings, so existing ones must never change. A name
/// that only one node knows is ignored.
pub fn must_agree(settings: &Settings) -> Vec<(String, String)> {
    let mut out = Summary::default();
    for section in Schema::builtin()
        .sections()
        .iter()
        .filter(|section| section.cluster_wide)
    {
        for rule in section.rules.iter().filter(|rule| !rule.per_node) {
            match rule.compared {
                Some(value) => {
                    out.select(&path::join(section.base, &rule.path), rule.unit);
                    out.value(value(settings));
                }
                None => out.rule(section, rule, settings),
            }
        }
    }
    settings
        .topic_access
        .print_for_comparison(&settings.listeners, &mut out);
    settings.shared_subscriptions.print_for_comparison(&mut out);
    let is_limited = !settings.mqtt.queues.is_unlimited;
    out.heading("mqtt");
    out.line("queued-messages/has-limit", is_limited);
    for (name, _) in &mut out.pairs {
        if let Some((_, renamed)) = CHANGED_DEFAULTS.iter().find(|(printed, _)| printed == name) {
            (*renamed).clone_into(name);
        }
    }
    out.pairs
}

/// Returns the word for `value` in the table of a [`Rule::choice`].
pub(crate) fn word<T: PartialEq>(choices: &[(&'static str, T)], value: &T) -> &'static str {
    choices
        .iter()
        .find(|(_, choice)| choice == value)
        .map_or("", |(word, _)| word)
}

/// The line of one setting.
pub(crate) fn line(name: &str, value: impl Display) -> String {
    format!("  {name:<NAME_WIDTH$} {value}\n")
}

/// The values that the output does not show in full, by heading/name.
pub(crate) type Masked = BTreeMap<String, Vec<Secret>>;

/// The output under construction.
#[derive(Default)]
pub(crate) struct Summary {
    text: String,
    /// Each line as (heading/name, value).
    pairs: Vec<(String, String)>,
    masked: Masked,
    heading: String,
    /// The name and unit of the rule being printed.
    name: String,
    unit: &'static str,
}

impl Summary {
    /// Starts a new heading, unless it is the current one.
    pub(crate) fn heading(&mut self, name: &str) {
        if self.heading != name {
            name.clone_into(&mut self.heading);
            // Writing to a string cannot fail.
            _ = writeln!(self.text, "{name}");
        }
    }

    pub(crate) fn line(&mut self, name: &str, value: impl Display) {
        self.text.push_str(&line(name, &value));
        self.pairs
            .push((format!("{}/{name}", self.heading), value.to_string()));
    }

    /// Prints values on one line, sorted and without duplicates.
    pub(crate) fn set(&mut self, name: &str, values: impl IntoIterator<Item = String>) {
        let values = Vec::from_iter(BTreeSet::from_iter(values));
        self.line(
            name,
            if values.is_empty() {
                "none".to_owned()
            } else {
                values.join(", ")
            },
        );
    }

    /// Prints a value of the current rule.
    pub(crate) fn value(&mut self, value: impl Display) {
        match self.unit {
            "" => self.value_without_unit(value),
            unit => self.value_without_unit(format_args!("{value} {unit}")),
        }
    }

    pub(crate) fn value_without_unit(&mut self, value: impl Display) {
        self.line(&self.name.clone(), value);
    }

    /// Prints a value of the current rule indented under the previous line, without its path.
    pub(crate) fn detail(&mut self, value: impl Display) {
        self.name = format!("  {}", path::name(&self.name));
        self.value(value);
    }

    /// Prints a value from the file, without the secret that it may contain.
    fn written_value(&mut self, rule: &Rule, value: String) {
        match rule.kind {
            Kind::Secret => self.value(MASK),
            _ if rule.is_url => self.value(redact::url(&value)),
            _ => return self.value(value),
        }
        let name = format!("{}/{}", self.heading, self.name);
        self.masked
            .entry(name)
            .or_default()
            .push(Secret::new(value));
    }

    pub(crate) fn take_masked(&mut self) -> Masked {
        std::mem::take(&mut self.masked)
    }

    /// Prints the effective value of each element of a group that `is_shown` selects.
    pub(crate) fn group(&mut self, group: &View<'_>, is_shown: &dyn Fn(&Rule) -> bool) {
        self.select(group.path(), "");
        for rule in group
            .schema()
            .children_of(group.path())
            .filter(|rule| is_shown(rule))
        {
            let name = path::name(&rule.path);
            for element in if rule.repeated {
                group.all(name)
            } else {
                vec![group.at(name)]
            } {
                self.select(&rule.path, rule.unit);
                match (&rule.kind, element.effective()) {
                    (Kind::Group, _)
                        if !element.exists() && rule.absent.as_deref() == Some(OFF) =>
                    {
                        self.value(OFF)
                    }
                    (Kind::Group, _) => self.group(&element, is_shown),
                    (Kind::Any, _) => {}
                    (Kind::Marker, _) => self.value(element.exists()),
                    (_, Some(value)) => self.written_value(rule, value),
                    (_, None) => self.value_without_unit(rule.absent.as_deref().unwrap_or("none")),
                }
            }
        }
    }

    /// Prints an extension's file under one heading, without the groups that it does not contain.
    pub(crate) fn extension_file(&mut self, folder: &str, root: &View<'_>) {
        self.heading(folder);
        self.line("file", root.report().file());
        self.present_elements(root);
    }

    fn present_elements(&mut self, group: &View<'_>) {
        for rule in group.schema().children_of(group.path()) {
            let name = path::name(&rule.path);
            for element in if rule.repeated {
                group.all(name)
            } else {
                vec![group.at(name)]
            } {
                self.name = rule.path.clone();
                self.unit = rule.unit;
                match (&rule.kind, element.effective()) {
                    (Kind::Group, _) if element.exists() => self.present_elements(&element),
                    (Kind::Marker, _) if element.exists() => self.value(true),
                    (Kind::Group | Kind::Marker | Kind::Any, _) | (_, None) => {}
                    (_, Some(value)) => self.written_value(rule, value),
                }
            }
        }
    }

    pub(crate) fn into_text(self) -> String {
        self.text
    }

    fn rule(&mut self, section: &Section, rule: &Rule, settings: &Settings) {
        if let Some(printer) = &rule.printer {
            self.select(&path::join(section.base, &rule.path), rule.unit);
            printer(settings, self);
        }
    }

    /// Makes the element at `path` the current one. Its top-level element is the heading.
    fn select(&mut self, path: &str, unit: &'static str) {
        let (heading, name) = path.split_once('/').unwrap_or((path, ""));
        self.heading(heading);
        self.name = name.to_owned();
        self.unit = unit;
    }
}
