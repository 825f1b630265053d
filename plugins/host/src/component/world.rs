//! Detects which WIT world of the plugin API a component implements.

use wasmtime::{Engine, component::Component};

use crate::{PluginClass, instance::imports::wasi};

/// WIT world that a component implements, and its imports.
#[derive(Debug)]
pub(crate) struct DetectedWorld {
    pub(crate) class: PluginClass,
    /// Whether the component exports the `bridge` interface, and so can map the messages of a
    /// bridge. A filter plugin may export that interface in addition to its own.
    pub(crate) can_map: bool,
    /// Names of the imported interfaces, without package and version. `wasi` stands for all
    /// interfaces of WASI.
    pub(crate) imports: Vec<String>,
}

/// Prefix of the supported versions of the plugin API. Patch versions only add interfaces.
const SUPPORTED_PREFIX: &str = "0.1.";

/// Version of the plugin API in `sdk/wit`.
const CURRENT_VERSION: &str = "0.1.0";

/// Import that componentize-py adds to each component. It has only types. Linking fails if it asks for a function.
const PYTHON_TYPES: &str = "componentize-py:init/types";

/// Detects the WIT world of a component from the names of its imports and exports. Types are
/// checked during linking.
///
/// # Errors
/// If an import or export is missing or unknown. The error names the cause and the fix.
pub(crate) fn detect(engine: &Engine, component: &Component) -> Result<DetectedWorld, String> {
    let shape = component.component_type();
    let exports: Vec<&str> = shape.exports(engine).map(|(name, _)| name).collect();
    let class = class(&exports)?;
    let mut imports: Vec<String> = Vec::new();
    let names = shape.imports(engine).map(|(name, _)| name);
    for name in names.filter(|name| *name != PYTHON_TYPES) {
        let interface = allowed_interface_of_import(class, name)?.to_owned();
        if !imports.contains(&interface) {
            imports.push(interface);
        }
    }
    let can_map = exports
        .iter()
        .any(|name| interface(name) == Ok(Some("bridge")));
    Ok(DetectedWorld {
        class,
        can_map,
        imports,
    })
}

fn class(exports: &[&str]) -> Result<PluginClass, String> {
    let mut interfaces = Vec::new();
    for name in exports.iter().filter(|name| name.starts_with("dunlin:")) {
        match interface(name)? {
            Some(interface @ ("plugin" | "auth" | "acl" | "filter" | "bridge" | "connector")) => {
                interfaces.push(interface);
            }
            _ => {
                return Err(format!(
                    "exports {name}, which dunlin:plugin@{SUPPORTED_PREFIX}x doesn't define; build \
                     the plugin with the SDK of this broker, or upgrade the broker"
                ));
            }
        }
    }
    let classes: Vec<PluginClass> = PluginClass::ALL
        .iter()
        .copied()
        .filter(|class| interfaces.contains(&class.as_str()))
        .collect();
    let class = match *classes {
        [class] | [class @ PluginClass::Filter, PluginClass::Bridge] => class,
        [] => {
            return Err(
                "not a Dunlin plugin: exports none of the interfaces auth, acl, filter, bridge and \
                 connector of dunlin:plugin@0.1.0; in Rust, export the plugin with a macro such as \
                 dunlin_sdk::acl!(MyPlugin), see guides/write-a-plugin.md in the manual"
                    .into(),
            );
        }
        [..] => {
            return Err(format!(
                "exports {}; a plugin must implement exactly one world",
                interfaces.join(", ")
            ));
        }
    };
    if interfaces.contains(&"plugin") {
        Ok(class)
    } else {
        Err(format!(
            "exports {class}, but not dunlin:plugin/plugin@0.1.0, which is required"
        ))
    }
}

fn allowed_interface_of_import(class: PluginClass, name: &str) -> Result<&str, String> {
    match interface(name)? {
        Some(interface) if class.may_import(interface) => Ok(interface),
        Some(interface @ ("http" | "tcp")) => Err(format!(
            "imports {interface}, which is only available to auth plugins and connectors, not in the world {}",
            class.world()
        )),
        Some("client-certificate") => Err(format!(
            "imports client-certificate, which is only available to auth plugins, not in the world {}",
            class.world()
        )),
        Some("metadata") => Err(format!(
            "imports metadata, which is only available to connectors, not in the world {}",
            class.world()
        )),
        _ if wasi::supported_interface(name).is_some() => Ok("wasi"),
        _ if name.starts_with("wasi:") => Err(format!(
            "imports {name}, but plugins may only import the packages cli, clocks, filesystem, io, \
             random and sockets of WASI 0.2; for network requests, use the import http or tcp of \
             dunlin:plugin, see reference/plugin-api.md in the manual"
        )),
        _ => Err(format!(
            "imports {name}, which the world {} of dunlin:plugin@{SUPPORTED_PREFIX}x doesn't define",
            class.world()
        )),
    }
}

/// Returns the name of an interface of the plugin API, such as `acl` for `dunlin:plugin/acl@0.1.0`,
/// and `None` for other interfaces.
///
/// # Errors
/// If the version of the plugin API is not supported.
fn interface(name: &str) -> Result<Option<&str>, String> {
    let qualified = name.strip_prefix("dunlin:plugin/");
    match qualified.and_then(|rest| rest.split_once('@')) {
        Some((interface, version)) if version.starts_with(SUPPORTED_PREFIX) => Ok(Some(interface)),
        Some(_) => Err(format!(
            "built against {name}, but this broker supports dunlin:plugin {CURRENT_VERSION}; build \
             the plugin with the SDK of this broker, or use a broker that supports its version"
        )),
        None => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exports_determine_the_class() {
        let both = |name: &'static str| ["dunlin:plugin/plugin@0.1.0", name];
        for (name, expected) in [
            ("dunlin:plugin/auth@0.1.0", PluginClass::Auth),
            ("dunlin:plugin/acl@0.1.7", PluginClass::Acl),
            ("dunlin:plugin/filter@0.1.0", PluginClass::Filter),
            ("dunlin:plugin/bridge@0.1.0", PluginClass::Bridge),
            ("dunlin:plugin/connector@0.1.0", PluginClass::Connector),
        ] {
            assert_eq!(class(&both(name)), Ok(expected));
            assert!(
                class(&[name])
                    .expect_err("no plugin")
                    .contains("plugin/plugin")
            );
        }
        let with_others = [&both("dunlin:plugin/acl@0.1.0")[..], &["other:thing/x"]].concat();
        assert_eq!(class(&with_others), Ok(PluginClass::Acl));
        for (exports, expected) in [
            (&[][..], "none of"),
            (&["run"], "none of"),
            (&["dunlin:plugin/plugin@0.1.0"], "none of"),
            (&["dunlin:plugin/acl@0.2.0"], "acl@0.2.0"),
            (&["dunlin:plugin/acl"], "dunlin:plugin/acl"),
            (
                &["dunlin:plugin/acl@0.1.0", "dunlin:plugin/auth@0.1.0"],
                "exactly one world",
            ),
        ] {
            let error = class(exports).expect_err(expected);
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn imports_must_be_defined_by_the_world() {
        assert_eq!(
            allowed_interface_of_import(PluginClass::Acl, "dunlin:plugin/log@0.1.0"),
            Ok("log")
        );
        assert_eq!(
            allowed_interface_of_import(PluginClass::Auth, "dunlin:plugin/http@0.1.0"),
            Ok("http")
        );
        for name in ["wasi:random/random@0.2.0", "wasi:sockets/tcp@0.2.12"] {
            assert_eq!(
                allowed_interface_of_import(PluginClass::Acl, name),
                Ok("wasi")
            );
        }
        for (name, expected) in [
            ("dunlin:plugin/http@0.1.0", "only available to auth plugins"),
            ("dunlin:plugin/tcp@0.1.0", "only available to auth plugins"),
            (
                "dunlin:plugin/metadata@0.1.0",
                "only available to connectors",
            ),
            ("dunlin:plugin/log@0.2.0", "log@0.2.0"),
            ("dunlin:plugin/files@0.1.0", "files"),
            ("wasi:http/types@0.2.6", "of WASI 0.2"),
            ("wasi:cli/environment@0.3.0", "of WASI 0.2"),
            ("wasi:cli/environment@0.2.0-rc-2023-12-05", "of WASI 0.2"),
            ("env", "env"),
        ] {
            let error = allowed_interface_of_import(PluginClass::Filter, name).expect_err(name);
            assert!(error.contains(expected), "{error}");
        }
    }
}
