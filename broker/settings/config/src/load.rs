//! Loads and checks a configuration, starting from the command line.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::managed::ManagedSettings;
use crate::request::{ConfigRequest, ConfigSource};
use crate::schema::checker::{Checker, FileChecks};
use crate::schema::diagnostic::{Diagnostic, InvalidConfig};
use crate::schema::raw_config::RawConfig;
use crate::schema::setting::{Reader, Setting};
use crate::schema::text_file::name_invisible_characters;
use crate::schema::tree::{Node, Origin, PathStep, Value};
use crate::{
    Config, ListenAddress, StoreKind, checks, default_data_dir, environment, file, mosquitto,
};

/// Valid configuration, with its warnings and the origins of its values.
#[derive(Clone, Debug, PartialEq)]
pub struct LoadedConfig {
    /// Parsed configuration.
    pub config: Config,
    /// Warnings for the operator, which do not prevent the broker from starting.
    pub warnings: Vec<Diagnostic>,
    /// Configuration files and directories that were read. The broker watches them for changes.
    pub files: Vec<PathBuf>,
    /// Place where each configuration key was written. Keys that were not written are missing.
    pub origins: BTreeMap<String, Origin>,
    /// Whether the configuration is for a failover instance, which serves the sessions of a failed
    /// node.
    pub is_failover: bool,
    /// Number that distinguishes the failover instances on one node. 0 for a regular broker.
    pub failover_number: u16,
    /// Values from which the configuration was parsed.
    pub(super) values: WrittenValues,
    /// Values of the configuration file alone.
    pub(super) file_values: WrittenValues,
    /// Managed settings that were added. A failover instance gets them within the values of its parent.
    pub managed: ManagedSettings,
    /// Configuration to which the managed settings were added. `None` if there are none.
    pub(super) local: Option<Arc<LoadedConfig>>,
}

/// Values of the configuration file, the environment and the command line. They contain secrets as text, so they are
/// never displayed.
#[derive(Clone, PartialEq)]
pub(super) struct WrittenValues(pub Node);

impl fmt::Debug for WrittenValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("WrittenValues(..)")
    }
}

impl LoadedConfig {
    /// Returns the configuration of this node's files, environment and command line, without managed settings.
    pub fn local(&self) -> &LoadedConfig {
        self.local.as_deref().unwrap_or(self)
    }

    /// Whether the configuration files set no keys at all, for example after they were saved on a
    /// full disk.
    pub fn is_blank(&self) -> bool {
        let in_a_file =
            |origin: &Origin| matches!(origin, Origin::Line { .. } | Origin::Directive { .. });
        !self.files.is_empty() && !self.origins.values().any(in_a_file)
    }
}

/// Loads and checks the configuration. Environment variables override the file, and the command
/// line overrides both. Also used for reloads, with the same request.
///
/// # Errors
/// All errors in the configuration.
pub fn load(request: &ConfigRequest) -> Result<LoadedConfig, InvalidConfig> {
    read(request, FileChecks::Required)
}

/// Loads a configuration without checking that the files named in it exist. Use it to inspect the
/// configuration of another machine or user.
///
/// # Errors
/// All errors in the configuration.
pub fn load_without_file_checks(request: &ConfigRequest) -> Result<LoadedConfig, InvalidConfig> {
    read(request, FileChecks::Skipped)
}

/// Loads a mosquitto.conf for an import, without checking that the files named in it exist. Bridges get the client IDs
/// that Mosquitto uses on this machine, because the result may run on another one.
///
/// # Errors
/// All errors in the file, including directives that Dunlin does not support.
pub fn load_mosquitto_conf(mosquitto_conf: PathBuf) -> Result<LoadedConfig, InvalidConfig> {
    let mut loaded = load_without_file_checks(&ConfigRequest {
        source: ConfigSource::Mosquitto(mosquitto_conf),
        ..ConfigRequest::default()
    })?;
    for bridge in &mut loaded.config.remote_systems.bridges {
        if let Some(name) = bridge.mosquitto_name.take() {
            bridge.remote_clientid = Some(mosquitto::default_client_id(&name));
        }
    }
    Ok(loaded)
}

/// Parses the text of a TOML configuration file.
///
/// # Errors
/// All errors in the text.
pub fn from_toml(text: &str) -> Result<LoadedConfig, InvalidConfig> {
    apply_overrides_and_parse(
        read_text(text),
        &ConfigRequest::default(),
        FileChecks::Skipped,
    )
}

/// Parses the text of a mosquitto.conf.
///
/// # Errors
/// All errors in the text. `include_dir` also causes one, because it is only supported in files.
pub fn from_mosquitto(text: &str) -> Result<LoadedConfig, InvalidConfig> {
    let raw = mosquitto::parse(&Path::new("mosquitto.conf").into(), text);
    apply_overrides_and_parse(raw, &ConfigRequest::default(), FileChecks::Skipped)
}

/// Parses a configuration that a node has already validated, and adapts it for the failover instance with this name and
/// data directory.
pub(super) fn load_for_failover_instance(
    root: Node,
    name: &str,
    data_dir: &Path,
) -> Result<LoadedConfig, InvalidConfig> {
    let mut reader = Reader::default();
    let config = Config::read(&root, &mut reader);
    let Some(mut config) = config.filter(|_| reader.errors.is_empty()) else {
        return Err(InvalidConfig(reader.errors));
    };
    config.cluster.name = Some(name.to_owned());
    config.data_dir = data_dir.to_owned();
    Ok(LoadedConfig {
        config: for_failover_instance(config),
        warnings: Vec::new(),
        files: Vec::new(),
        origins: reader.origins,
        is_failover: true,
        failover_number: 0,
        managed: ManagedSettings::default(),
        local: None,
        file_values: WrittenValues(root.clone()),
        values: WrittenValues(root),
    })
}

/// Parses the values of a configuration file that a broker has accepted earlier. `replace_paths` is called after the
/// environment and the command line are applied.
pub(super) fn load_accepted(
    root: Node,
    request: &ConfigRequest,
    replace_paths: impl FnOnce(&mut Node),
) -> Result<LoadedConfig, InvalidConfig> {
    let mut raw = RawConfig {
        root: root.clone(),
        files: request
            .source
            .path()
            .map(Path::to_owned)
            .into_iter()
            .collect(),
        ..RawConfig::default()
    };
    // The copy of a mosquitto.conf doesn't show whether its `data_dir` is a default. Use the value by which it was found.
    if let ConfigSource::Mosquitto(path) = &request.source
        && let Some(data_dir) = mosquitto::read(path, &[]).root.get("data_dir")
    {
        raw.root.set("data_dir", data_dir.clone());
    }
    apply_overrides(&mut raw, request);
    replace_paths(&mut raw.root);
    parse(raw, root, FileChecks::Skipped)
}

/// Loads as much of a configuration as possible, to find a broker whose file has become invalid. Invalid values are
/// replaced with their defaults. Also returns the errors of syntax and values.
pub fn load_leniently(request: &ConfigRequest) -> (Config, Vec<Diagnostic>) {
    let mut raw = read_raw(request);
    if let ConfigSource::Toml(path) = &request.source
        && !raw.errors.is_empty()
        && let Some(root) = file::read_despite_errors(path)
    {
        raw.root = root;
    }
    apply_overrides(&mut raw, request);
    let mut reader = Reader::default();
    let config = Config::read(&raw.root, &mut reader).unwrap_or_default();
    raw.errors.append(&mut reader.errors);
    name_invisible_characters(&mut raw.errors);
    (config, raw.errors)
}

fn read(request: &ConfigRequest, file_checks: FileChecks) -> Result<LoadedConfig, InvalidConfig> {
    apply_overrides_and_parse(read_raw(request), request, file_checks).map_err(|mut invalid| {
        name_invisible_characters(&mut invalid.0);
        invalid
    })
}

fn apply_overrides_and_parse(
    mut raw: RawConfig,
    request: &ConfigRequest,
    file_checks: FileChecks,
) -> Result<LoadedConfig, InvalidConfig> {
    if raw.defines_listeners && !request.ports.is_empty() {
        let text = "is ignored because the configuration file defines listeners";
        raw.warnings
            .push(Diagnostic::at(Origin::Argument("-p"), text));
    }
    let file_values = raw.root.clone();
    apply_overrides(&mut raw, request);
    parse(raw, file_values, file_checks)
}

/// Overrides the values of the configuration file with those of the environment and the command line, and locates the
/// data directory if none of them names it.
fn apply_overrides(RawConfig { root, errors, .. }: &mut RawConfig, request: &ConfigRequest) {
    errors.extend(environment::overlay(root, &request.variables));
    for (option, key, value) in &request.key_options {
        let value = Value::Raw(value.clone());
        set(root, key, value, Origin::Argument(option));
    }
    if request.verbose {
        let value = Value::Text("debug".into());
        set(root, "logging.level", value, Origin::Argument("-v"));
    }
    default_data_dir::apply(root, request.source.path(), &request.variables);
}

pub(super) fn parse(
    raw: RawConfig,
    file_values: Node,
    file_checks: FileChecks,
) -> Result<LoadedConfig, InvalidConfig> {
    let RawConfig {
        root,
        mut errors,
        mut warnings,
        files,
        is_mosquitto_conf,
        ..
    } = raw;
    let mut reader = Reader::default();
    // The root is always a table, so the default is never needed.
    let config = Config::read(&root, &mut reader).unwrap_or_default();
    errors.append(&mut reader.errors);
    let mut checker = Checker::new(&reader.origins, file_checks);
    checker.is_mosquitto_conf = is_mosquitto_conf;
    checks::check(&config, &mut checker);
    errors.append(&mut checker.errors);
    warnings.append(&mut checker.warnings);
    if errors.is_empty() {
        Ok(LoadedConfig {
            is_failover: false,
            failover_number: 0,
            managed: ManagedSettings::default(),
            local: None,
            values: WrittenValues(root),
            file_values: WrittenValues(file_values),
            config,
            warnings,
            files,
            origins: reader.origins,
        })
    } else {
        Err(InvalidConfig(errors))
    }
}

/// Adapts the configuration of a broker for a failover instance on the same machine. Other nodes
/// pass clients to this instance and need the settings of its listeners. So the listeners are kept,
/// but open no sockets.
fn for_failover_instance(mut config: Config) -> Config {
    for listener in &mut config.listeners {
        listener.address = ListenAddress::OfParent(Box::new(listener.address.clone()));
        listener.proxy_protocol = false;
    }
    config.pid_file = None;
    config.admin.address = None;
    config.admin.tls = None;
    // Replicated sessions are always on disk, even if the broker on this machine keeps its own
    // sessions in memory.
    config.store = StoreKind::Disk;
    config
}

fn read_raw(request: &ConfigRequest) -> RawConfig {
    let mut raw = RawConfig::default();
    match &request.source {
        ConfigSource::Defaults => {}
        ConfigSource::Mosquitto(path) => return mosquitto::read(path, &request.ports),
        ConfigSource::Embedded(text) => return read_embedded(text),
        ConfigSource::Toml(path) => {
            match file::read(path, &mut raw.warnings) {
                Ok(root) => raw.root = root,
                Err(error) => raw.errors.push(error),
            }
            raw.defines_listeners = raw.root.get("listeners").is_some();
            raw.files.push(path.clone());
        }
    }
    if !raw.defines_listeners {
        for (index, port) in request.ports.iter().enumerate() {
            let address = Value::Text(format!("[::]:{port}"));
            let path = format!("listeners.{index}.address");
            set(&mut raw.root, &path, address, Origin::Argument("-p"));
        }
    }
    raw
}

fn read_text(text: &str) -> RawConfig {
    let mut raw = RawConfig::default();
    match file::parse(&Path::new("dunlin.toml").into(), text) {
        Ok(root) => raw.root = root,
        Err(error) => raw.errors.push(error),
    }
    raw
}

/// Reads the text of [`ConfigSource::Embedded`]. Its defaults let any number of brokers run side by side.
fn read_embedded(text: &str) -> RawConfig {
    let mut raw = read_text(text);
    let has = |key| raw.root.get(key).is_some();
    let admin = raw.root.get("admin");
    let has_admin = admin.is_some_and(|admin| admin.get("address").is_some());
    let defaults = [
        (has("listeners"), "listeners.0.address", "127.0.0.1:0"),
        (has_admin, "admin.address", "off"),
        (has("store") || has("data_dir"), "store", "memory"),
    ];
    for (_, key, value) in defaults.into_iter().filter(|(is_set, ..)| !is_set) {
        set(
            &mut raw.root,
            key,
            Value::Text(value.into()),
            Origin::Default,
        );
    }
    raw
}

/// Sets the value at `path`. If the configuration file contains a value of another type on that
/// path, the error is reported when the tree is parsed.
fn set(root: &mut Node, path: &str, value: Value, origin: Origin) {
    root.insert(&PathStep::parse_path(path), Node { value, origin })
        .ok();
}
