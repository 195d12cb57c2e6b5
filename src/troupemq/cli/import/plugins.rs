//! Recognises the password-file and acl-file plugins of Mosquitto 2.1.
//!
//! They read the same files as `password_file` and `acl_file`. The line that names a plugin's file
//! is moved to each scope that uses the plugin, where `access` takes it. Other plugins stay for
//! `leftover`.

use super::output::Output;
use super::source::{Line, Source};
use crate::config::mosquitto::split_word;

/// Each is the option that a plugin replaces, and part of the names of its library and of its own
/// option.
pub(super) const KINDS: [&str; 2] = ["password_file", "acl_file"];

#[derive(Default)]
pub(super) struct Plugins {
    loaded: Vec<Plugin>,
    /// Whether plugin options belong to the last of `loaded`, and not to another plugin.
    is_current: bool,
}

struct Plugin {
    head: Line,
    kind: &'static str,
    scope: Scope,
    file: Option<Line>,
}

enum Scope {
    Global,
    /// An index into [`Source::listeners`]. `None` means [`Source::default_listener`].
    Listener(Option<usize>),
    /// The listeners that have `plugin_use` with this name.
    Named(String),
}

impl Plugins {
    /// Returns whether the line belongs to one of the two plugins. `listener` is the index of the
    /// current listener.
    pub(super) fn add(
        &mut self,
        line: &Line,
        per_listener_settings: bool,
        listener: Option<usize>,
    ) -> bool {
        let (scope, path) = match line.name.as_str() {
            "plugin" | "auth_plugin" if per_listener_settings => {
                (Scope::Listener(listener), line.value.as_str())
            }
            "plugin" | "auth_plugin" | "global_plugin" => (Scope::Global, line.value.as_str()),
            "plugin_load" => {
                let (name, path) = split_word(&line.value);
                (Scope::Named(name.to_owned()), path)
            }
            _ => return self.is_current && self.add_option(line),
        };
        let library = path.rsplit(['/', '\\']).next().unwrap_or_default();
        let kind = KINDS
            .into_iter()
            .find(|kind| library.starts_with(&format!("mosquitto_{kind}.")));
        self.is_current = kind.is_some();
        self.loaded.extend(kind.map(|kind| Plugin {
            head: line.clone(),
            kind,
            scope,
            file: None,
        }));
        self.is_current
    }

    fn add_option(&mut self, line: &Line) -> bool {
        let option = line
            .name
            .strip_prefix("plugin_opt_")
            .or_else(|| line.name.strip_prefix("auth_opt_"));
        let Some(plugin) = self
            .loaded
            .last_mut()
            .filter(|plugin| option == Some(plugin.kind))
        else {
            return false;
        };
        let mut file = line.clone();
        file.name = format!("plugin_opt_{}", plugin.kind);
        plugin.file = Some(file);
        true
    }

    /// Adds the line with each plugin's file to the scopes that use the plugin.
    pub(super) fn apply(self, source: &mut Source, output: &mut Output) {
        for Plugin {
            head,
            kind,
            scope,
            file,
        } in self.loaded
        {
            let Some(file) = file else {
                output.error(
                    &head,
                    &format!("the plugin has no file; add plugin_opt_{kind} below this line"),
                );
                continue;
            };
            match scope {
                Scope::Global => source.global.0.push(file),
                Scope::Listener(index) => {
                    match index.and_then(|index| source.listeners.get_mut(index)) {
                        Some(block) => block.options.0.push(file),
                        None => source.default_listener.0.push(file),
                    }
                }
                Scope::Named(name) => {
                    let mut is_used = false;
                    let blocks = source.listeners.iter_mut().map(|block| &mut block.options);
                    for line in blocks
                        .chain([&mut source.default_listener])
                        .flat_map(|options| options.0.iter_mut())
                    {
                        if line.name == "plugin_use" && split_word(&line.value).0 == name {
                            line.clone_from(&file);
                            is_used = true;
                        }
                    }
                    if !is_used {
                        output.skip(&head, "no listener names it in plugin_use");
                    }
                }
            }
        }
    }
}
