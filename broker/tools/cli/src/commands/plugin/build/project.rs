//! Projects in Go, TypeScript and Python: their `plugin.json`, and the inputs for their compilers that follow from it.

use std::fs;
use std::io;
use std::num::NonZeroU64;
use std::path::{self, Path, PathBuf};

use dunlin_config::plugin_path::{NAME_RULE, is_valid_name};
use dunlin_config::schema::text_file::{describe_json_error, read_text};
use include_dir::{Dir, include_dir};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::error::{Context, Error, Result, bail};

static WIT: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/wit/0.1.0");

/// Grants that the SDKs of these languages have functions for. Each is also the name of an interface.
const GRANTS: [&str; 2] = ["crypto", "http"];

/// Maximum length of a plugin's version that the broker accepts.
const MAX_VERSION_BYTES: usize = 64;

/// Project that is ready for its compiler.
#[derive(Debug)]
pub(super) struct Project {
    /// Absolute path of the project.
    pub directory: PathBuf,
    /// Absolute path of `.build`, the directory for intermediate files. It contains `wit` with the world `plugin`, and
    /// `manifest.json` with the answer of `describe`.
    pub build: PathBuf,
    pub name: String,
    pub kind: Kind,
    pub grants: Vec<String>,
}

/// Kinds of plugins that the SDKs of these languages support.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Auth,
    Acl,
}

impl Kind {
    /// Returns the name in `plugin.json`, which is also that of the exported interface.
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Auth => "auth",
            Kind::Acl => "acl",
        }
    }
}

/// Content of `plugin.json`. It serializes to the plugin's manifest.
#[derive(Deserialize, Serialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with `kind`, `name` and `version`"
)]
struct PluginFile {
    #[serde(skip_serializing)]
    kind: Kind,
    name: String,
    version: String,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    grants: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<Limits>,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<Map<String, Value>>,
}

#[derive(Deserialize, Serialize)]
#[serde(
    deny_unknown_fields,
    expecting = "an object with `memory_bytes` or `deadline_ms`"
)]
struct Limits {
    #[serde(skip_serializing_if = "Option::is_none")]
    memory_bytes: Option<NonZeroU64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    deadline_ms: Option<NonZeroU64>,
}

impl Project {
    /// Reads the `plugin.json` in `directory`, and writes the inputs for the compiler to `.build`.
    ///
    /// # Errors
    /// `plugin.json` is missing or invalid, or `.build` cannot be written to.
    pub(super) fn prepare(directory: &Path) -> Result<Self> {
        let file = directory.join("plugin.json");
        let plugin = PluginFile::read(&file).context(file.display())?;
        let manifest = serde_json::to_string(&plugin)?;
        let directory = path::absolute(directory).context(directory.display())?;
        let project = Project {
            build: directory.join(".build"),
            directory,
            name: plugin.name,
            kind: plugin.kind,
            grants: plugin.grants,
        };
        let written = project.write_inputs(&manifest);
        written.with_context(|| format!("cannot write {}", project.build.display()))?;
        Ok(project)
    }

    fn write_inputs(&self, manifest: &str) -> io::Result<()> {
        let wit = self.build.join("wit");
        // Compilers read the whole directory, which must not keep files from another version of Dunlin.
        if wit.exists() {
            fs::remove_dir_all(&wit)?;
        }
        let package = wit.join("deps").join("dunlin");
        fs::create_dir_all(&package)?;
        WIT.extract(&package)?;
        fs::write(wit.join("world.wit"), self.world())?;
        fs::write(self.build.join("manifest.json"), manifest)
    }

    /// Returns the project's world in WIT. Interpreters import everything in their world, and the broker demands a grant for
    /// each import, so the world only has the interfaces that the plugin asks for.
    fn world(&self) -> String {
        let mut imports = vec!["log", "metrics", "clock"];
        if self.kind == Kind::Auth {
            imports.push("client-certificate");
        }
        let is_granted = |name: &&str| self.grants.iter().any(|grant| grant == name);
        imports.extend(GRANTS.into_iter().filter(is_granted));

        let mut world = String::from("package dunlin:project;\n\nworld plugin {\n");
        for interface in imports {
            world += &format!("    import dunlin:plugin/{interface}@0.1.0;\n");
        }
        for interface in ["plugin", self.kind.name()] {
            world += &format!("    export dunlin:plugin/{interface}@0.1.0;\n");
        }
        world + "}\n"
    }
}

impl PluginFile {
    fn read(file: &Path) -> Result<Self> {
        if !file.exists() {
            bail!(
                "file not found; create it with {}",
                r#"{"kind": "auth", "name": "my-auth", "version": "0.1.0"}"#
            );
        }
        let text = read_text(file)?;
        let parsed = serde_json::from_str::<Self>(&text);
        let plugin = parsed.map_err(|error| Error::new(describe_json_error(&text, &error)))?;
        plugin.check()?;
        Ok(plugin)
    }

    fn check(&self) -> Result<()> {
        if !is_valid_name(&self.name) {
            bail!("`name` {NAME_RULE}");
        }
        if !(1..=MAX_VERSION_BYTES).contains(&self.version.len()) {
            bail!("`version` needs 1 to {MAX_VERSION_BYTES} bytes, such as \"0.1.0\"");
        }
        for grant in &self.grants {
            if !GRANTS.contains(&grant.as_str()) {
                bail!(
                    "`grants` has {grant:?}, but the SDK of this language only uses \"crypto\" and \"http\"; remove it"
                );
            }
            if grant == "http" && self.kind == Kind::Acl {
                bail!(
                    "`grants` has \"http\", but ACL plugins cannot wait for a service; remove it, and ask the service in an \
                     auth plugin"
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tempfile::TempDir;

    use super::*;

    const ACL: &str = r#"{"kind": "acl", "name": "own", "version": "1"}"#;

    fn prepare(directory: &TempDir, plugin: impl AsRef<[u8]>) -> Result<Project> {
        fs::write(directory.path().join("plugin.json"), plugin).expect("a file");
        Project::prepare(directory.path())
    }

    fn input(project: &Project, file: &str) -> String {
        fs::read_to_string(project.build.join(file)).expect(file)
    }

    /// Returns the names of the interfaces that the project's world imports and exports.
    fn interfaces(project: &Project) -> String {
        let world = input(project, "wit/world.wit");
        let names = world.lines().filter_map(|line| line.split_once('/'));
        Vec::from_iter(names.map(|(_, name)| name.trim_end_matches("@0.1.0;"))).join(" ")
    }

    #[test]
    fn the_manifest_is_plugin_json_without_the_kind() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let manifest = json!({
            "name": "login", "version": "1", "grants": ["http"], "limits": {"deadline_ms": 5}, "schema": {"type": "object"},
        });
        let mut plugin = manifest.clone();
        plugin["kind"] = "auth".into();
        let project = prepare(&directory, plugin.to_string()).expect("valid");
        let written: Value = serde_json::from_str(&input(&project, "manifest.json")).expect("JSON");
        assert_eq!(written, manifest);
        assert_eq!(project.name, "login");
        assert_eq!(project.directory, directory.path());
    }

    #[test]
    fn the_world_follows_the_kind_and_the_grants() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let auth = r#"{"kind": "auth", "name": "a", "version": "1", "grants": ["http", "crypto", "http"]}"#;
        let project = prepare(&directory, auth).expect("valid");
        assert_eq!(
            interfaces(&project),
            "log metrics clock client-certificate crypto http plugin auth"
        );
        assert!(input(&project, "wit/deps/dunlin/auth.wit").contains("interface auth"));

        let outdated = project.build.join("wit/deps/dunlin/old.wit");
        fs::write(&outdated, "").expect("a file");
        let project = prepare(&directory, ACL).expect("valid");
        assert_eq!(interfaces(&project), "log metrics clock plugin acl");
        assert!(!outdated.exists());
    }

    #[test]
    fn files_from_windows_give_a_manifest_in_utf_8() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let text = format!("\u{FEFF}{ACL}\r\n");
        let utf_16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [text.into_bytes(), utf_16] {
            let project = prepare(&directory, bytes).expect("valid");
            let manifest = input(&project, "manifest.json");
            assert_eq!(manifest, r#"{"name":"own","version":"1"}"#);
        }
    }

    #[test]
    fn errors_name_the_file_and_the_cause() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let missing = Project::prepare(directory.path()).expect_err("no file");
        assert!(missing.to_string().contains("create it with"), "{missing}");

        let with = |member: &str| ACL.replace('}', &format!(", {member}}}"));
        for (plugin, expected) in [
            (with(""), "trailing comma at line 1"),
            (ACL.replace("acl", "filter"), "expected `auth` or `acl`"),
            (ACL.replace("kind", "type"), "unknown field `type`"),
            (ACL.replace("own", "../own"), "`name` needs"),
            (ACL.replace('1', ""), "`version` needs"),
            (with(r#""grants": ["tcp"]"#), "has \"tcp\""),
            (with(r#""grants": ["http"]"#), "ACL plugins cannot wait"),
            (with(r#""limits": {"memory": 1}"#), "`memory_bytes`"),
            (with(r#""limits": {"deadline_ms": 0}"#), "nonzero"),
            (with(r#""schema": "{}""#), "expected a map"),
        ] {
            let error = prepare(&directory, &plugin).expect_err(&plugin).to_string();
            assert!(error.contains("plugin.json: "), "{error}");
            assert!(error.contains(expected), "{plugin}: {error}");
        }
        assert!(!directory.path().join(".build").exists());
    }
}
