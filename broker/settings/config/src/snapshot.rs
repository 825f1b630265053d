//! Copy of an accepted configuration, for failover instances and for `--fallback-config`.
//!
//! Configuration files can become invalid while a broker runs. A failover instance therefore reads none of them: it
//! gets the values and the referenced files that its parent has accepted. They contain secrets, so the instance only
//! keeps them in memory.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::path::Path;

use dunlin_os::memory_file::MemoryFile;
use serde::{Deserialize, Serialize};

use crate::Config;
use crate::load::{LoadedConfig, load_accepted, load_for_failover_instance};
use crate::managed::ManagedSettings;
use crate::referenced::{MAX_REFERENCED_BYTES, plugin_files, referenced_files};
use crate::request::ConfigRequest;
use crate::schema::tree::{Node, Origin, Value};

/// Configuration keys whose values are paths of files that the broker reads.
const FILE_KEYS: [&str; 13] = [
    "acl_file",
    "authorities",
    "cases",
    "certificate",
    "client_ca",
    "crl",
    "from_file",
    "intermediates",
    "key",
    "password_file",
    "path",
    "remote_password_file",
    "secret_file",
];

/// Encoded configuration with the files that it refers to: a line of JSON, followed by the contents of the files.
#[derive(PartialEq, Eq)]
pub struct ConfigSnapshot(pub Vec<u8>);

#[derive(Deserialize, Serialize)]
struct Header {
    values: PlainValue,
    /// Path and size in bytes of each file that follows the header.
    files: Vec<(String, usize)>,
    /// Managed settings that are part of `values`.
    #[serde(default, skip_serializing_if = "ManagedSettings::is_empty")]
    managed: ManagedSettings,
}

/// Configuration value without its origin.
#[derive(Deserialize, Serialize)]
enum PlainValue {
    Text(String),
    Raw(String),
    Integer(i64),
    Bool(bool),
    List(Vec<PlainValue>),
    Table(Vec<(String, PlainValue)>),
    Literal(String),
}

impl ConfigSnapshot {
    /// Copies a configuration and reads the files that it refers to. Skips directories and unreadable files: a failover
    /// instance opens them itself.
    pub fn capture(loaded: &LoadedConfig) -> Self {
        Self::new(loaded, &loaded.values.0)
    }

    /// Like [`ConfigSnapshot::capture`], but without the values of the environment and the command line.
    pub(super) fn capture_file_values(loaded: &LoadedConfig) -> Self {
        Self::new(loaded, &loaded.file_values.0)
    }

    /// Returns a copy with the current files of one plugin or connector. `config` must be the configuration in this snapshot.
    #[must_use]
    pub fn with_plugin_files(&self, config: &Config, name: &str) -> Self {
        // The snapshot that a failover instance holds is empty.
        let Ok((mut header, earlier)) = self.decode() else {
            return ConfigSnapshot(self.0.clone());
        };
        let paths = plugin_files(config, name);
        let mut contents = Vec::new();
        for ((path, length), earlier) in header.files.iter_mut().zip(earlier) {
            let path = paths.iter().find(|own| own.to_str() == Some(path.as_str()));
            let current =
                path.and_then(|path| dunlin_os::file::read(path, MAX_REFERENCED_BYTES).ok());
            let bytes = current.as_deref().unwrap_or(earlier);
            *length = bytes.len();
            contents.extend_from_slice(bytes);
        }
        Self::encode(&header, &contents)
    }

    fn new(loaded: &LoadedConfig, values: &Node) -> Self {
        let mut paths = referenced_files(&loaded.config);
        paths.sort();
        paths.dedup();
        let (mut files, mut contents) = (Vec::new(), Vec::new());
        for path in paths.iter().filter(|path| path.is_file()) {
            if let (Some(name), Ok(bytes)) = (
                path.to_str(),
                dunlin_os::file::read(path, MAX_REFERENCED_BYTES),
            ) {
                files.push((name.to_owned(), bytes.len()));
                contents.extend(bytes);
            }
        }
        let values = PlainValue::from_node(values);
        let header = Header {
            values,
            files,
            managed: loaded.managed.clone(),
        };
        Self::encode(&header, &contents)
    }

    fn encode(header: &Header, contents: &[u8]) -> Self {
        let header = serde_json::to_vec(header);
        let header = header.expect("the header has only texts, numbers and lists");
        ConfigSnapshot([&header[..], b"\n", contents].concat())
    }

    /// Returns the header, and the content of each of its files.
    fn decode(&self) -> io::Result<(Header, Vec<&[u8]>)> {
        let mut parts = self.0.splitn(2, |byte| *byte == b'\n');
        // The error of the parser is dropped, because it can quote a secret.
        let header = serde_json::from_slice::<Header>(parts.next().unwrap_or_default());
        let header = header.map_err(|_| io::ErrorKind::InvalidData)?;
        let mut rest = parts.next().unwrap_or_default();
        let mut contents = Vec::new();
        for (_, length) in &header.files {
            let split = rest.split_at_checked(*length);
            let (bytes, after) = split.ok_or(io::ErrorKind::UnexpectedEof)?;
            contents.push(bytes);
            rest = after;
        }
        Ok((header, contents))
    }
}

/// Copies of the files that a configuration refers to, in the memory of this process. A file keeps the path of
/// its copy across reloads, so that unchanged bridges and plugins keep running.
#[derive(Default)]
pub struct FileCopies(BTreeMap<String, MemoryFile>);

impl FileCopies {
    /// Returns the configuration in `snapshot` for the failover instance with this name and data directory. Its paths
    /// refer to copies of the files, which exist as long as this value.
    ///
    /// # Errors
    /// The snapshot is incomplete, or the system has no memory for a file.
    pub fn load(
        &mut self,
        snapshot: &ConfigSnapshot,
        name: &str,
        data_dir: &Path,
    ) -> io::Result<LoadedConfig> {
        let (values, managed) = self.copy_files(snapshot)?;
        let mut root = values.into_node(&Origin::Default);
        self.replace_paths(&mut root, "");
        let loaded = load_for_failover_instance(root, name, data_dir);
        loaded
            .map(|loaded| LoadedConfig { managed, ..loaded })
            .map_err(|invalid| io::Error::other(invalid.to_string()))
    }

    /// Returns the configuration in a snapshot that was read from `file`, with the environment and the command line of
    /// `request`.
    pub(super) fn load_with(
        &mut self,
        snapshot: &ConfigSnapshot,
        request: &ConfigRequest,
        file: &Path,
    ) -> io::Result<LoadedConfig> {
        // Errors point to line 2 of the file, which contains all values. Line 1 names the format.
        let (file, line) = (file.into(), 2);
        let (values, _) = self.copy_files(snapshot)?;
        let root = values.into_node(&Origin::Line { file, line });
        let loaded = load_accepted(root, request, |root| self.replace_paths(root, ""));
        loaded.map_err(|invalid| io::Error::other(invalid.to_string()))
    }

    /// Copies the files of a snapshot, and returns its values.
    fn copy_files(
        &mut self,
        snapshot: &ConfigSnapshot,
    ) -> io::Result<(PlainValue, ManagedSettings)> {
        let (header, contents) = snapshot.decode()?;
        let is_used = |path: &String| header.files.iter().any(|(used, _)| used == path);
        self.0.retain(|path, _| is_used(path));
        for ((path, _), bytes) in header.files.into_iter().zip(contents) {
            let copy = match self.0.entry(path) {
                Entry::Occupied(copy) => copy.into_mut(),
                Entry::Vacant(copy) => copy.insert(MemoryFile::new()?),
            };
            copy.set_content(bytes)?;
        }
        Ok((header.values, header.managed))
    }

    /// Replaces the paths of copied files in the value of `key`.
    fn replace_paths(&self, node: &mut Node, key: &str) {
        match &mut node.value {
            Value::Text(path) | Value::Raw(path) if FILE_KEYS.contains(&key) => {
                if let Some(copy) = self.0.get(path) {
                    *path = copy.path().into();
                }
            }
            Value::List(list) => list.iter_mut().for_each(|it| self.replace_paths(it, key)),
            Value::Table(table) => table
                .iter_mut()
                .for_each(|(key, it)| self.replace_paths(it, key)),
            _ => {}
        }
    }
}

impl PlainValue {
    fn into_node(self, origin: &Origin) -> Node {
        let entry = |(key, value): (String, PlainValue)| (key, value.into_node(origin));
        let value = match self {
            PlainValue::Text(value) => Value::Text(value),
            PlainValue::Raw(value) => Value::Raw(value),
            PlainValue::Integer(value) => Value::Integer(value),
            PlainValue::Bool(value) => Value::Bool(value),
            PlainValue::Literal(value) => Value::Literal(value),
            PlainValue::List(list) => {
                Value::List(list.into_iter().map(|it| it.into_node(origin)).collect())
            }
            PlainValue::Table(table) => Value::Table(table.into_iter().map(entry).collect()),
        };
        let origin = origin.clone();
        Node { value, origin }
    }

    fn from_node(node: &Node) -> Self {
        let entry = |(key, node): &(String, Node)| (key.clone(), PlainValue::from_node(node));
        match &node.value {
            Value::Text(text) => PlainValue::Text(text.clone()),
            Value::Secret(secret) => PlainValue::Text(secret.reveal().to_owned()),
            Value::Raw(text) => PlainValue::Raw(text.clone()),
            Value::Integer(number) => PlainValue::Integer(*number),
            Value::Bool(flag) => PlainValue::Bool(*flag),
            Value::Literal(text) => PlainValue::Literal(text.clone()),
            Value::List(list) => PlainValue::List(list.iter().map(PlainValue::from_node).collect()),
            Value::Table(table) => PlainValue::Table(table.iter().map(entry).collect()),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::load::{from_mosquitto, from_toml};

    #[test]
    fn an_instance_gets_the_values_and_files_of_the_snapshot() {
        let directory = tempfile::tempdir().expect("a directory");
        let acl = directory.path().join("acl");
        let secret = "0123456789abcdef0123456789abcdef";
        let toml = format!(
            "access.acl_file = {acl:?}\ncluster.secret = {secret:?}\ncluster.join = [\"one:7883\"]\n"
        );
        let loaded = from_toml(&toml).expect("valid");
        assert!(!format!("{loaded:?}").contains(secret));
        let (mut copies, mut paths) = (FileCopies::default(), Vec::new());
        for rules in ["topic read first/#\n", "topic a\n"] {
            fs::write(&acl, rules).expect("written");
            let snapshot = ConfigSnapshot::capture(&loaded);
            fs::remove_file(&acl).expect("removed");
            let copy = copies.load(&snapshot, "one beside two", Path::new("replica"));
            let config = copy.expect("complete").config;
            assert_eq!(config.cluster.secret, loaded.config.cluster.secret);
            assert_eq!(config.cluster.name.as_deref(), Some("one beside two"));
            assert_eq!(config.data_dir, Path::new("replica"));
            let path = config.access.acl_file.expect("configured");
            assert_eq!(fs::read_to_string(&path).expect("a copy"), rules);
            paths.push(path);
        }
        assert_eq!(paths[0], paths[1]);
    }

    #[test]
    fn an_instance_gets_the_outbound_proxy_with_its_password() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&file, "hunter2").expect("written");
        let toml = format!(
            "[outbound_proxy]\naddress = 'proxy.test:1'\nusername = 'ada'\npassword.from_file = {:?}",
            file.path()
        );
        let loaded = from_toml(&toml).expect("valid");
        let proxy = loaded.config.outbound_proxy.resolve().expect("readable");
        let snapshot = ConfigSnapshot::capture(&loaded);
        drop(file);
        let mut copies = FileCopies::default();
        let copy = copies.load(&snapshot, "name", Path::new("replica"));
        let copied = copy.expect("complete").config.outbound_proxy.resolve();
        assert!(proxy.is_some());
        assert_eq!(copied.expect("a copy"), proxy);
    }

    #[test]
    fn a_mosquitto_conf_is_copied_too() {
        let loaded = from_mosquitto("listener 1884\nmax_queued_messages 7\n").expect("valid");
        let snapshot = ConfigSnapshot::capture(&loaded);
        let copy = FileCopies::default().load(&snapshot, "name", Path::new("replica"));
        assert_eq!(copy.expect("complete").config.limits, loaded.config.limits);
    }

    #[test]
    fn new_files_of_a_plugin_leave_the_other_files_as_they_were() {
        let directory = tempfile::tempdir().expect("a directory");
        let files = ["acl", "one.wasm", "other.wasm"].map(|name| directory.path().join(name));
        let write_all = |text: &str| {
            for file in &files {
                fs::write(file, text).expect("written");
            }
        };
        write_all("old");
        let [acl, one, other] = &files;
        let toml = format!(
            "access.acl_file = {acl:?}\n\
             plugins = [{{ name = 'one', path = {one:?} }}, {{ name = 'other', path = {other:?} }}]"
        );
        let loaded = from_toml(&toml).expect("valid");
        let snapshot = ConfigSnapshot::capture(&loaded);
        write_all("newer");
        let snapshot = snapshot.with_plugin_files(&loaded.config, "one");
        let (_, contents) = snapshot.decode().expect("complete");
        assert_eq!(contents, ["old", "newer", "old"].map(str::as_bytes));
    }
}
