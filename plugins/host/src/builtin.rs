//! Plugins that are part of the binary. They run in the same sandbox, and need the same grants, as plugins from files.

use std::fmt;
use std::io::Read;

use flate2::bufread::GzDecoder;

use crate::PluginClass;

/// Plugin that is part of the binary.
#[derive(Clone, Copy)]
pub struct Builtin {
    /// Name after `builtin:` in the configuration.
    pub name: &'static str,
    pub class: PluginClass,
    /// One-line description that `dunlin plugin list` shows.
    pub purpose: &'static str,
    compressed: &'static [u8],
}

macro_rules! builtins {
    ($($name:literal, $class:ident, $purpose:literal;)*) => {
        &[$(Builtin {
            name: $name,
            class: PluginClass::$class,
            purpose: $purpose,
            compressed: include_bytes!(concat!(env!("OUT_DIR"), "/", $name, ".gz")),
        }),*]
    };
}

/// All built-in plugins, ordered by name.
pub static BUILTINS: &[Builtin] = builtins! {
    "acl-pattern", Acl, "Topic rules with the client's name, attributes and keys";
    "auth-http", Auth, "Log in through an HTTP service";
    "auth-jwt", Auth, "Log in with JSON Web Tokens";
    "auth-postgres", Auth, "Logins and access rules from PostgreSQL";
    "auth-redis", Auth, "Logins and access rules from Redis";
    "auth-scram", Auth, "Log in with SCRAM-SHA-256";
    "bridge-map", Bridge, "Rename, wrap and drop messages on a bridge";
    "filter-json", Filter, "Filter, trim and redact JSON payloads";
    "filter-schema", Filter, "Refuse payloads that don't match a JSON Schema";
    "influx", Connector, "Write messages to InfluxDB and VictoriaMetrics";
    "kafka", Connector, "Exchange messages with Apache Kafka";
    "postgres", Connector, "Insert messages into PostgreSQL";
    "rules", Filter, "Raise alerts, convert units and split arrays";
    "sparkplug", Filter, "Keep Sparkplug birth certificates";
};

impl Builtin {
    /// Returns the built-in plugin with this name.
    pub fn find(name: &str) -> Option<Self> {
        let found = BUILTINS.iter().find(|builtin| builtin.name == name);
        found.copied()
    }

    /// Returns the WebAssembly component.
    pub fn component(&self) -> Vec<u8> {
        let mut component = Vec::new();
        GzDecoder::new(self.compressed)
            .read_to_end(&mut component)
            .expect("the build script has compressed it");
        component
    }
}

impl PartialEq for Builtin {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for Builtin {}

impl fmt::Debug for Builtin {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("Builtin").field(&self.name).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn the_binary_contains_each_compiled_plugin() {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../dist");
        let mut names = Vec::new();
        for entry in fs::read_dir(&directory).expect("a directory") {
            let file_name = entry.expect("an entry").file_name();
            let file_name = file_name.to_str().expect("UTF-8");
            names.extend(file_name.strip_suffix(".wasm").map(String::from));
        }
        names.sort();
        let listed: Vec<&str> = BUILTINS.iter().map(|builtin| builtin.name).collect();
        assert_eq!(listed, names);
        for builtin in BUILTINS {
            let file = fs::read(directory.join(format!("{}.wasm", builtin.name)));
            assert!(builtin.component() == file.expect("a file"), "{builtin:?}");
        }
    }
}
