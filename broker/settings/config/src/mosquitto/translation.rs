//! Settings of a mosquitto.conf that have been converted so far.

pub mod bridge;
pub mod finish;
pub mod listener;

use self::bridge::BridgeDraft;
use self::listener::ListenerDraft;
use super::lines::Line;
use crate::schema::diagnostic::Diagnostic;
use crate::schema::tree::{Node, Origin, Value};

/// Maximum number of listeners in a mosquitto.conf.
const LISTENERS_MAX: usize = 1000;

/// Part of the configuration that a directive applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Applies to the whole broker, regardless of the position in the file.
    Global,
    /// Applies to the listener above the line, or else to the default listener.
    Listener,
    /// Applies to all listeners or, with `per_listener_settings`, to the listener above the line.
    Security,
    /// Applies to the bridge above the line.
    Bridge,
}

/// Configuration that is being converted from a mosquitto.conf.
#[derive(Debug, Default)]
pub struct Translation {
    root: Node,
    errors: Vec<Diagnostic>,
    warnings: Vec<Diagnostic>,
    default_listener: ListenerDraft,
    listeners: Vec<ListenerDraft>,
    bridges: Vec<BridgeDraft>,
    per_listener: bool,
    /// First line with an access setting. `per_listener_settings` must come before it, because it
    /// changes the meaning of access settings.
    first_access_line: Option<Line>,
    /// Value of `retain_available`, which applies to all listeners.
    pub retain_available: Option<Node>,
    /// Mosquitto plugins loaded by the lines converted so far.
    pub plugins: Vec<BuiltInPlugin>,
    /// Password and ACL files of the lines converted so far.
    pub access_files: Vec<AccessFile>,
    /// Error message for the latest line that loads a plugin, if that line was refused.
    pub plugin_refusal: Option<&'static str>,
    /// Last line with the directive `persistence_file`.
    pub persistence_file: Option<Line>,
}

/// Mosquitto plugin for a password or ACL file, loaded by a line of a mosquitto.conf.
#[derive(Debug)]
pub struct BuiltInPlugin {
    /// Name by which `plugin_use` refers to the plugin. Plugins without a name apply to all
    /// listeners or, with `per_listener_settings`, to the listener above the line.
    pub name: Option<String>,
    /// Line that loads the plugin, if its directive is `global_plugin`.
    pub global_line: Option<Line>,
    /// Configuration key that replaces the plugin.
    pub key: &'static str,
    /// Password or ACL file of the plugin.
    pub file: Option<Node>,
}

/// Password or ACL file that a line puts into effect.
#[derive(Debug)]
pub struct AccessFile {
    pub line: Line,
    pub key: &'static str,
    pub file: Value,
    /// Number of the only listener that uses the file: 0 for the default listener, and from 1 for the others.
    pub listener: Option<usize>,
}

impl BuiltInPlugin {
    /// Returns Mosquitto's directive for the same kind of file: `password_file` or `acl_file`.
    pub fn directive(&self) -> &'static str {
        self.key.trim_start_matches("access.")
    }
}

impl Translation {
    /// Returns the text value of a global configuration key, if a previous line has set one.
    pub fn get_text(&self, path: &str) -> Option<String> {
        self.root.get_text(path).map(String::from)
    }

    /// Sets a global configuration key.
    pub fn set(&mut self, path: &str, value: Value, line: &Line) {
        self.root.set(path, line.node(value));
    }

    /// Sets a global configuration key to a text.
    pub fn set_text(&mut self, path: &str, text: &str, line: &Line) {
        self.set(path, Value::Text(text.into()), line);
    }

    /// Sets a global configuration key if it has no value yet.
    pub fn set_default(&mut self, path: &str, value: Value) {
        if self.root.get_path(path).is_none() {
            self.root.set(path, Node::from_value(value));
        }
    }

    /// Replaces the value of a global configuration key, and keeps its origin.
    pub fn replace_value(&mut self, path: &str, value: Value) {
        let origin = self.root.get_path(path).map(|node| node.origin.clone());
        let origin = origin.unwrap_or(Origin::Default);
        self.root.set(path, Node { value, origin });
    }

    /// Returns the table that a directive in this line changes.
    ///
    /// # Errors
    /// The directive belongs to a bridge, but the file contains no `connection` line above it.
    pub fn table(&mut self, scope: Scope, line: &Line) -> Result<&mut Node, String> {
        Ok(match scope {
            Scope::Global => &mut self.root,
            Scope::Security if !self.per_listener => &mut self.root,
            Scope::Security | Scope::Listener => &mut self.listener_for(line).node,
            Scope::Bridge => &mut self.bridge_for(line)?.node,
        })
    }

    /// Sets a key of the listener that the line belongs to.
    pub fn set_listener(&mut self, key: &str, value: Value, line: &Line) {
        self.listener_for(line).set(key, line.node(value));
    }

    /// Returns the listener that the line configures: the one above it, or else the default
    /// listener. Like in Mosquitto, each included file starts with the default listener.
    pub fn listener_for(&mut self, line: &Line) -> &mut ListenerDraft {
        let above = self.listeners.iter_mut().rfind(|one| one.applies_to(line));
        above.unwrap_or(&mut self.default_listener)
    }

    /// Returns the default listener, regardless of the current line.
    pub fn default_listener(&mut self) -> &mut ListenerDraft {
        &mut self.default_listener
    }

    /// Adds a listener to the configuration.
    ///
    /// # Errors
    /// There are too many listeners.
    pub fn add_listener(&mut self, draft: ListenerDraft) -> Result<(), String> {
        if self.listeners.len() >= LISTENERS_MAX {
            return Err(format!("there are more than {LISTENERS_MAX} listeners"));
        }
        self.listeners.push(draft);
        Ok(())
    }

    /// Adds a bridge to the configuration.
    pub fn add_bridge(&mut self, draft: BridgeDraft) {
        self.bridges.push(draft);
    }

    /// Returns the bridge that the line configures: the one above it.
    ///
    /// # Errors
    /// The file contains no `connection` line above it.
    pub fn bridge_for(&mut self, line: &Line) -> Result<&mut BridgeDraft, String> {
        let above = self.bridges.iter_mut().rfind(|one| one.file == line.file);
        above.ok_or("belongs to a bridge, but there is no connection line before it".into())
    }

    /// Sets a key of the bridge that the line configures.
    ///
    /// # Errors
    /// The file contains no `connection` line above it.
    pub fn set_bridge(&mut self, key: &str, value: Value, line: &Line) -> Result<(), String> {
        self.bridge_for(line)?.set(key, line.node(value));
        Ok(())
    }

    /// Records that the line contains an access setting, so that [`set_per_listener`](Self::set_per_listener) can
    /// refuse a later change of its scope.
    pub fn note_access_line(&mut self, line: &Line) {
        self.first_access_line.get_or_insert_with(|| line.clone());
    }

    /// Records that the line sets `key` to a password or ACL file.
    pub fn note_access_file(&mut self, scope: Scope, line: &Line, key: &'static str, file: Value) {
        let is_for_listener = scope == Scope::Listener || self.per_listener;
        let above = self.listeners.iter().rposition(|one| one.applies_to(line));
        let listener = is_for_listener.then(|| above.map_or(0, |index| index + 1));
        self.access_files.push(AccessFile {
            line: line.clone(),
            key,
            file,
            listener,
        });
    }

    /// Returns whether access settings apply only to the listener above them.
    pub fn is_per_listener(&self) -> bool {
        self.per_listener
    }

    /// Sets whether access settings apply only to the listener above them.
    ///
    /// # Errors
    /// A previous line contains an access setting, whose meaning would change.
    pub fn set_per_listener(&mut self, per_listener: bool) -> Result<(), String> {
        if let (true, Some(before)) = (per_listener != self.per_listener, &self.first_access_line) {
            return Err(format!(
                "must come before {} in line {}; move it up",
                before.name, before.number
            ));
        }
        self.per_listener = per_listener;
        Ok(())
    }

    /// Adds an error about a line of the mosquitto.conf.
    pub fn report_error(&mut self, line: &Line, text: impl Into<String>) {
        self.errors.push(line.diagnostic(text));
    }

    /// Adds a warning about a line of the mosquitto.conf.
    pub fn warn(&mut self, line: &Line, text: impl Into<String>) {
        self.warnings.push(line.diagnostic(text));
    }
}
