//! `dunlin plugin list`, `check` and `test`. The last two run plugins in the same host as the broker.

use std::path::Path;
use std::sync::Arc;

use data_encoding::HEXLOWER;
use dunlin_config::plugin_path::BUILTIN_PREFIX;
use dunlin_config::schema::text_file;
use dunlin_plugins::{
    BUILTINS, DiscardingBroker, Grants, Host, HostError, HostSettings, MAX_CASES_BYTES,
    MAX_COMPONENT_BYTES, Plugin, PluginClass, PluginSettings, inspect, parse_cases, replay,
};
use dunlin_process::logging::log_warnings_to_stderr;

use super::builtin;
use super::error::PluginError;
use super::settings::{connector_settings, plugin_settings};

fn host() -> Result<Host, HostError> {
    Host::new(HostSettings {
        code_cache: None,
        broker: Arc::new(DiscardingBroker),
    })
}

/// Returns the path, class and purpose of each built-in plugin.
///
/// # Errors
/// Only fails in builds without plugins.
pub fn list() -> Result<Vec<[String; 3]>, PluginError> {
    let rows = BUILTINS.iter().map(|builtin| {
        let path = format!("{BUILTIN_PREFIX}{}", builtin.name);
        [path, builtin.class.as_str().into(), builtin.purpose.into()]
    });
    Ok(rows.collect())
}

/// Passes the properties of the plugin with this path to `print`, line by line.
///
/// # Errors
/// The file is not a plugin that this broker can load.
pub fn check(file: &Path, print: &mut dyn FnMut(String)) -> Result<(), PluginError> {
    // Shows the message of a plugin that panics while it starts.
    log_warnings_to_stderr();
    let at = |error| PluginError::File(file.into(), Box::new(error));
    let bytes = read_component(file).map_err(at)?;
    let found = inspect(&host()?, &bytes).map_err(|error| at(PluginError::Inspect(error)))?;
    let manifest = &found.manifest;
    let list = |words: Vec<String>| {
        if words.is_empty() {
            "none".to_owned()
        } else {
            words.join(", ")
        }
    };
    print(format!("{} {}", manifest.name, manifest.version));
    print(format!("world    {} of dunlin:plugin@0.1.0", found.world));
    print(format!("imports  {}", list(found.imports.clone())));
    let granted = |need: &dunlin_plugins::GrantName| need.as_str().to_owned();
    print(format!(
        "grants   {}",
        list(found.required_grants.iter().map(granted).collect())
    ));
    if manifest.configures_topics {
        print("topics   depend on the configuration".into());
    } else if !manifest.topics.is_empty() {
        print(format!("topics   {}", manifest.topics.join(", ")));
    }
    if let Some(bytes) = manifest.limits.memory_bytes {
        print(format!("memory   asks for {} MiB", bytes.div_ceil(1 << 20)));
    }
    if let Some(ms) = manifest.limits.deadline_ms {
        print(format!("deadline asks for {ms} ms"));
    }
    print(format!("size     {} KiB", found.bytes.div_ceil(1024)));
    print(format!("sha256   {}", HEXLOWER.encode(&found.sha256)));
    let undeclared = found
        .required_grants
        .iter()
        .filter(|need| !manifest.grants.contains(need));
    let undeclared = list(undeclared.map(granted).collect());
    match undeclared.as_str() {
        "none" => Ok(()),
        missing => Err(at(PluginError::UndeclaredGrants(missing.into()))),
    }
}

/// Runs the recorded test cases of a plugin, and passes a line for each case to `print`.
///
/// # Errors
/// A test case failed, a file cannot be read, or the plugin cannot be loaded.
pub fn test(
    file: &Path,
    cases: &Path,
    config: Option<&Path>,
    settings: Option<&Path>,
    print: &mut dyn FnMut(String),
) -> Result<(), PluginError> {
    // A plugin that panics logs the message and the line. Its trap has neither.
    log_warnings_to_stderr();
    let at = |error| PluginError::File(cases.into(), Box::new(error));
    let text = text_file::read_text_up_to(cases, MAX_CASES_BYTES);
    let text = text.map_err(|error| at(error.into()))?;
    let cases = parse_cases(&text).map_err(|error| at(error.into()))?;
    let is_mapper = cases.iter().any(|case| case.is_for_mapper());
    let plugin = load(file, config, settings, is_mapper)?;
    let mut failed = 0;
    for case in &cases {
        let replayed =
            replay(&plugin, case).map_err(|error| PluginError::Case(case.name.clone(), error))?;
        let verdict = if replayed.passed { "ok    " } else { "FAILED" };
        let result = if replayed.passed {
            format!("  {}", replayed.actual)
        } else {
            format!(
                "\n       expected {}\n       got      {}",
                case.expect, replayed.actual
            )
        };
        print(format!(
            "{verdict} {:>8.1} us {:>6} KiB  {}{result}",
            replayed.elapsed.as_secs_f64() * 1e6,
            replayed.peak_memory_bytes.div_ceil(1024),
            case.name,
        ));
        failed += usize::from(!replayed.passed);
    }
    match failed {
        0 => {
            print(format!("{} cases, all as expected", cases.len()));
            Ok(())
        }
        failed => Err(at(PluginError::CasesFailed {
            failed,
            total: cases.len(),
        })),
    }
}

/// Loads a plugin with the settings in the file `table`, or with default settings and all kinds of grants if `table` is
/// `None`.
fn load(
    file: &Path,
    config: Option<&Path>,
    table: Option<&Path>,
    is_mapper: bool,
) -> Result<Plugin, PluginError> {
    let host = host()?;
    let mut wanted = match table {
        Some(table) if is_connector(&host, file) => {
            connector_settings(&dunlin_config::file::read_plugin(table)?)?
        }
        Some(table) => plugin_settings(&dunlin_config::file::read_plugin(table)?)?,
        None => PluginSettings {
            grants: Grants {
                random: true,
                crypto: true,
                broker: true,
                http: vec!["https://example.org".to_owned()],
                // The allowed host doesn't matter, because test cases only talk to their recorded servers.
                tcp: vec!["example.org:*".to_owned()],
            },
            ..PluginSettings::new(file)
        },
    };
    wanted.path = file.to_owned();
    wanted.builtin = builtin::resolve(file)?;
    wanted.is_mapper = is_mapper;
    if let Some(config) = config {
        let at = |error| PluginError::File(config.into(), Box::new(error));
        let text = text_file::read_text(config).map_err(|error| at(error.into()))?;
        wanted.config = serde_json::from_str(&text).map_err(|error| {
            let error = text_file::describe_json_error(&text, &error);
            at(PluginError::Json(error))
        })?;
    }
    Ok(host.load("test", &wanted)?)
}

/// Returns whether a file contains a connector. Errors are reported when the file is loaded.
fn is_connector(host: &Host, file: &Path) -> bool {
    let found = read_component(file)
        .ok()
        .and_then(|bytes| inspect(host, &bytes).ok());
    found.is_some_and(|found| found.class == PluginClass::Connector)
}

/// Returns the content of a file, or the built-in plugin that `path` names.
fn read_component(path: &Path) -> Result<Vec<u8>, PluginError> {
    match builtin::resolve(path)? {
        Some(builtin) => Ok(builtin.component()),
        None => dunlin_os::file::read(path, MAX_COMPONENT_BYTES)
            .map_err(|error| PluginError::Read(error.into())),
    }
}
