//! The schema of `config.xml`: one [`Rule`] per element, grouped into [`Section`]s.
//!
//! Validation, defaults, the configuration reference and the output of `troupemq config check` all
//! derive from the rules. Another crate adds a top-level element by implementing [`CustomSection`].

pub(crate) mod path;
pub(crate) mod rule;
mod section;
pub(crate) mod shape;
mod unknown;
pub(crate) mod value;
mod view;

use std::any::Any;
use std::collections::{HashMap, HashSet};
use std::sync::LazyLock;

use rule::Kind;
pub use rule::Rule;
pub use section::Section;
pub use view::View;
pub(crate) use view::{Context, Endpoint};

use crate::extension_file::{Extension, ExtensionFile};
use crate::sections;

/// The settings of a top-level element that another crate defines.
///
/// The schema checks types and ranges, masks secrets, and generates the section's reference chapter
/// and `config check` output. `tests/custom_section.rs` is a complete example.
pub trait CustomSection: Any + Send + Sync + Sized {
    /// Describes the section. Its base is a new top-level element, or an element inside a built-in
    /// one.
    fn section() -> Section;

    /// Builds the settings from the section's element. Called only if the file contains it.
    ///
    /// Report problems that the rules cannot express with [`View::error`], and return any value:
    /// the result is discarded after an error.
    fn read(element: &View<'_>) -> Self;
}

type Reader = fn(&View<'_>) -> Box<dyn Any + Send + Sync>;

/// All elements that `config.xml` may contain: the built-in sections plus any custom ones.
#[derive(Clone)]
pub struct Schema {
    /// The name of the root element.
    root: &'static str,
    sections: Vec<Section>,
    /// One rule per element, with its full path. Includes the groups that paths only imply.
    rules: Vec<Rule>,
    by_path: HashMap<String, usize>,
    /// The number of leading `rules` that are built in.
    builtin_rules: usize,
    custom: Vec<(&'static str, Reader)>,
    extensions: Vec<Extension>,
}

impl Default for Schema {
    fn default() -> Self {
        Self::builtin().clone()
    }
}

impl Schema {
    /// Returns the schema of the built-in sections.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a custom section. Check the result with [`Self::mistakes`] in a test.
    #[must_use]
    pub fn with<T: CustomSection>(mut self) -> Self {
        let section = T::section();
        self.custom
            .push((section.base, |element| Box::new(T::read(element))));
        self.add(section);
        self
    }

    /// Adds the file of a built-in extension.
    #[must_use]
    pub fn with_extension<T: ExtensionFile>(mut self) -> Self {
        self.extensions.push(Extension::of::<T>());
        self
    }

    /// Lists programming errors in the rules, such as a duplicate path or a default that is out of
    /// range. A correct schema has none.
    pub fn mistakes(&self) -> Vec<String> {
        let mut found = Vec::new();
        let mut elements: HashSet<&str> = self
            .builtin_rules()
            .iter()
            .map(|rule| rule.path.as_str())
            .collect();
        for (element, _) in &self.custom {
            let is_nested = element.contains('/') && self.is_builtin(path::parent(element));
            if !is_nested
                && (element.is_empty() || element.contains('/') || !elements.insert(element))
            {
                found.push(format!("{element}: not a new top-level element"));
            }
        }
        let mut declared = HashSet::new();
        for rule in self.sections.iter().flat_map(Section::expanded) {
            let path = &rule.path;
            found.extend(rule.mistakes().map(|mistake| format!("{path}: {mistake}")));
            if !declared.insert(path.clone()) {
                found.push(format!("{path}: has two rules"));
            }
            if self
                .find(path::parent(path))
                .is_some_and(|parent| !matches!(parent.kind, Kind::Group))
            {
                found.push(format!("{path}: its parent is not a group"));
            }
            if rule.description.is_empty() && self.noticed_ancestor(path).is_none() {
                found.push(format!("{path}: has no description"));
            }
            if let Some(flag) = rule.notice.as_ref().and_then(|notice| notice.when)
                && !self
                    .find(flag)
                    .is_some_and(|flag| matches!(flag.kind, Kind::Flag))
            {
                found.push(format!("{path}: {flag} is not a flag"));
            }
        }
        for extension in &self.extensions {
            found.extend(
                extension
                    .schema
                    .mistakes()
                    .iter()
                    .map(|mistake| format!("{}: {mistake}", extension.folder)),
            );
        }
        found
    }

    pub(crate) fn builtin() -> &'static Self {
        static BUILTIN: LazyLock<Schema> = LazyLock::new(|| {
            let mut schema = Schema::empty("hivemq");
            sections::all()
                .into_iter()
                .for_each(|section| schema.add(section));
            schema.builtin_rules = schema.rules.len();
            schema
        });
        &BUILTIN
    }

    /// Returns the schema of a file other than `config.xml`.
    pub(crate) fn of_file(root: &'static str, section: Section) -> Self {
        let mut schema = Self::empty(root);
        schema.add(section);
        schema
    }

    fn empty(root: &'static str) -> Self {
        let sections = Vec::new();
        let rules = Vec::new();
        let by_path = HashMap::new();
        Self {
            root,
            sections,
            rules,
            by_path,
            builtin_rules: 0,
            custom: Vec::new(),
            extensions: Vec::new(),
        }
    }

    pub(crate) fn root(&self) -> &'static str {
        self.root
    }

    pub(crate) fn extensions(&self) -> &[Extension] {
        &self.extensions
    }

    pub(crate) fn sections(&self) -> &[Section] {
        &self.sections
    }

    pub(crate) fn rules(&self) -> &[Rule] {
        &self.rules
    }

    pub(crate) fn builtin_rules(&self) -> &[Rule] {
        self.rules.get(..self.builtin_rules).unwrap_or_default()
    }

    pub(crate) fn is_builtin(&self, path: &str) -> bool {
        self.by_path
            .get(path)
            .is_some_and(|index| *index < self.builtin_rules)
    }

    pub(crate) fn custom_readers(&self) -> impl Iterator<Item = (&'static str, Reader)> {
        self.custom.iter().copied()
    }

    pub(crate) fn find(&self, path: &str) -> Option<&Rule> {
        self.rules.get(*self.by_path.get(path)?)
    }

    /// Returns the rules of the elements allowed directly inside `parent`. "" is the root.
    pub(crate) fn children_of(&self, parent: &str) -> impl Iterator<Item = &Rule> {
        self.rules
            .iter()
            .filter(move |rule| path::parent(&rule.path) == parent)
    }

    /// Lists the elements allowed directly inside `parent`, for a message.
    fn allowed_children(&self, parent: &str) -> String {
        self.children_of(parent)
            .map(|rule| format!("<{}>", path::name(&rule.path)))
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Whether a sibling of this element holds a secret, which a user may put here by mistake.
    pub(crate) fn is_beside_secret(&self, path: &str) -> bool {
        self.children_of(path::parent(path))
            .any(|rule| matches!(rule.kind, Kind::Secret))
    }

    pub(crate) fn secret_names(&self) -> Vec<String> {
        let secrets = self
            .rules
            .iter()
            .filter(|rule| matches!(rule.kind, Kind::Secret));
        secrets
            .map(|rule| path::name(&rule.path).to_owned())
            .collect()
    }

    /// Returns the nearest enclosing element that has a notice, which covers its children too.
    pub(crate) fn noticed_ancestor(&self, path: &str) -> Option<&Rule> {
        let parent = self.find(path::parent(path))?;
        if parent.notice.is_some() {
            Some(parent)
        } else {
            self.noticed_ancestor(&parent.path)
        }
    }

    fn add(&mut self, section: Section) {
        self.imply_group(section.base);
        for rule in section.expanded() {
            self.imply_group(path::parent(&rule.path));
            match self
                .by_path
                .get(&rule.path)
                .and_then(|index| self.rules.get_mut(*index))
            {
                Some(implied) => *implied = rule,
                None => self.push(rule),
            }
        }
        self.sections.push(section);
    }

    fn imply_group(&mut self, path: &str) {
        if !path.is_empty() && !self.by_path.contains_key(path) {
            self.imply_group(path::parent(path));
            self.push(Rule::group(path, ""));
        }
    }

    fn push(&mut self, rule: Rule) {
        self.by_path.insert(rule.path.clone(), self.rules.len());
        self.rules.push(rule);
    }
}

#[cfg(test)]
#[path = "schema_test.rs"]
mod tests;
