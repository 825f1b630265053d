//! `dunlin plugin new`: creates a project with a working plugin and a matching copy of the SDK, so
//! that all other dependencies are available from the usual registry of its language.

use std::fs;
use std::io;
use std::path::Path;

use include_dir::{Dir, DirEntry, include_dir};

use crate::arguments::{PluginKind, PluginLanguage};
use crate::error::{Context, Result, bail};

// `build.rs` of this crate lists the same directories.
static RUST: Sources = Sources {
    templates: include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/templates"),
    sdk: include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/src"),
};
static GO: Sources = Sources {
    templates: include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/go/templates"),
    sdk: include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/go/sdk"),
};
static TYPESCRIPT: Sources = Sources {
    templates: include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/typescript/templates"),
    sdk: include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/typescript/sdk"),
};
static PYTHON: Sources = Sources {
    templates: include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/python/templates"),
    sdk: include_dir!("$CARGO_MANIFEST_DIR/../../../sdk/python/sdk"),
};

/// Files of the Rust templates that the other languages use too.
const SHARED_FILES: [&str; 2] = ["cases.jsonl", "config.json"];

/// Manifest for the copy of the SDK in new plugins, with the same dependencies as in the workspace.
const SDK_MANIFEST: &str = r#"[package]
name = "dunlin-sdk"
description = "SDK for plugins of the Dunlin MQTT broker"
version = "0.1.0"
edition = "2024"
rust-version = "1.100"
license = "Apache-2.0"

[dependencies]
base64 = { version = "0.23", default-features = false, features = ["std"] }
data-encoding = "2.12"
flate2 = { version = "1.2", default-features = false, features = ["rust_backend"] }
percent-encoding = "2.3"
serde = { version = "1", features = ["derive"] }
serde_json = { version = "1", default-features = false, features = ["std"] }
time = { version = "0.3", default-features = false, features = ["parsing"] }

[target.'cfg(not(target_arch = "wasm32"))'.dependencies]
hmac = { version = "0.13", default-features = false }
sha2 = { version = "0.11", default-features = false }
"#;

/// Build results of a crate, which don't belong into a repository.
const GITIGNORE: &str = "/target\n/*.wasm\n/*.image.tar\n";

/// Embedded files of a language.
struct Sources {
    /// One directory for each kind of plugin that the language supports.
    templates: Dir<'static>,
    sdk: Dir<'static>,
}

/// Creates a project with a plugin of the given kind.
///
/// # Errors
/// The language doesn't support the kind, the name of the directory is invalid, or the directory is
/// not empty or cannot be written to.
pub fn create(kind: PluginKind, language: PluginLanguage, directory: &Path) -> Result<()> {
    let kind: &str = kind.into();
    let sources = match language {
        PluginLanguage::Rust => &RUST,
        PluginLanguage::Go => &GO,
        PluginLanguage::Typescript => &TYPESCRIPT,
        PluginLanguage::Python => &PYTHON,
    };
    let Some(template) = sources.templates.get_dir(kind) else {
        bail!(
            "{kind} plugins need Rust, because the other languages only support the kinds auth \
             and acl; omit --language"
        );
    };
    let name = plugin_name(directory)?;
    let in_use = fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_some());
    if in_use {
        bail!(
            "{}: the directory is not empty; use a new one",
            directory.display()
        );
    }
    let cannot = || format!("cannot write {}", directory.display());
    write(template, directory, name).with_context(cannot)?;
    let sdk = directory.join("sdk");
    if language == PluginLanguage::Rust {
        fs::write(directory.join(".gitignore"), GITIGNORE).with_context(cannot)?;
        write(&sources.sdk, &sdk.join("src"), name).with_context(cannot)?;
        return fs::write(sdk.join("Cargo.toml"), SDK_MANIFEST).with_context(cannot);
    }
    for shared in SHARED_FILES {
        let file = RUST.templates.get_file(format!("{kind}/{shared}"));
        let file = file.with_context(|| format!("template {kind} has no {shared}"))?;
        fs::write(directory.join(shared), file.contents()).with_context(cannot)?;
    }
    write(&sources.sdk, &sdk, name).with_context(cannot)
}

/// Returns the last part of a plugin's directory if it is a valid name for a plugin and a package.
fn plugin_name(directory: &Path) -> Result<&str> {
    let name = directory
        .file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default();
    let starts = name.starts_with(|first: char| first.is_ascii_lowercase());
    if !starts || !dunlin_config::plugin_path::is_valid_name(name) {
        bail!(
            "{}: the last part of the path is the name of the plugin and may only contain \
             lowercase letters, digits and \"-\", such as my-acl",
            directory.display()
        );
    }
    Ok(name)
}

/// Copies the embedded directory `from` to `to`. `name` is the name of the new plugin.
fn write(from: &Dir<'_>, to: &Path, name: &str) -> io::Result<()> {
    fs::create_dir_all(to)?;
    for entry in from.entries() {
        let file_name = entry.path().file_name().unwrap_or_default();
        let file_name = file_name.to_string_lossy();
        // The ending hides files such as `Cargo.toml` and `.gitignore` from the tools that scan Dunlin's repository.
        let place = to.join(file_name.trim_end_matches(".in"));
        match entry {
            DirEntry::Dir(directory) => write(directory, &place, name)?,
            DirEntry::File(file) => match file.contents_utf8() {
                Some(text) => {
                    let text = text.replace("{{name}}", name);
                    fs::write(place, text.replace("{{sdk}}", "{ path = \"sdk\" }"))?;
                }
                None => fs::write(place, file.contents())?,
            },
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_plugins_contain_the_sdk() {
        for kind in [
            PluginKind::Acl,
            PluginKind::Auth,
            PluginKind::Bridge,
            PluginKind::Connector,
            PluginKind::Filter,
        ] {
            let directory = tempfile::tempdir().expect("temporary directory");
            let plugin = directory.path().join("my-plugin");
            create(kind, PluginLanguage::Rust, &plugin).expect("create crate");
            let manifest = fs::read_to_string(plugin.join("Cargo.toml")).expect("read manifest");
            assert!(manifest.contains("name = \"my-plugin\""), "{manifest}");
            assert!(
                manifest.contains("dunlin-sdk = { path = \"sdk\" }"),
                "{manifest}"
            );
            for file in ["src/lib.rs", "cases.jsonl", "config.json", "sdk/src/lib.rs"] {
                assert!(plugin.join(file).is_file(), "{file}");
            }
            let again = create(kind, PluginLanguage::Rust, &plugin).expect_err("directory exists");
            assert!(
                again.to_string().contains("the directory is not empty"),
                "{again}"
            );
        }
        let directory = tempfile::tempdir().expect("temporary directory");
        for name in ["My-Plugin", "1st", "a_b"] {
            let refused = create(
                PluginKind::Acl,
                PluginLanguage::Rust,
                &directory.path().join(name),
            );
            assert!(refused.is_err(), "{name}");
        }
    }

    #[test]
    fn other_languages_get_their_sdk_and_the_shared_cases() {
        for (language, marker) in [
            (PluginLanguage::Go, "go.mod"),
            (PluginLanguage::Typescript, "package.json"),
            (PluginLanguage::Python, "pyproject.toml"),
        ] {
            for (kind, key) in [(PluginKind::Acl, "acl"), (PluginKind::Auth, "auth")] {
                let directory = tempfile::tempdir().expect("temporary directory");
                let plugin = directory.path().join("my-plugin");
                create(kind, language, &plugin).expect("create project");
                let read = |file: &str| fs::read_to_string(plugin.join(file)).expect(file);
                let manifest: serde_json::Value =
                    serde_json::from_str(&read("plugin.json")).expect("JSON");
                assert_eq!(manifest["name"], "my-plugin", "{language:?}");
                assert_eq!(manifest["kind"], key, "{language:?}");
                assert!(!read(marker).contains("{{"), "{language:?}");
                assert!(read(".gitignore").contains(".build"), "{language:?}");
                let cases = RUST.templates.get_file(format!("{key}/cases.jsonl"));
                let cases = cases.and_then(|file| file.contents_utf8());
                assert_eq!(cases, Some(read("cases.jsonl").as_str()));
                assert!(plugin.join("config.json").is_file(), "{language:?}");
                assert!(plugin.join("sdk").is_dir(), "{language:?}");
            }
        }
    }

    #[test]
    fn other_kinds_need_rust() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let plugin = directory.path().join("my-plugin");
        let error = create(PluginKind::Filter, PluginLanguage::Go, &plugin).expect_err("no SDK");
        let error = error.to_string();
        assert!(error.starts_with("filter plugins need Rust"), "{error}");
        assert!(!plugin.exists());
    }

    /// Tools that run in an embedded directory leave files, which Git ignores, but `include_dir!` doesn't.
    #[test]
    fn no_files_of_tools_are_embedded() {
        let languages = [&RUST, &GO, &TYPESCRIPT, &PYTHON];
        let mut directories = Vec::new();
        for sources in languages {
            directories.extend([&sources.templates, &sources.sdk]);
        }
        while let Some(directory) = directories.pop() {
            let name = directory.path().file_name().unwrap_or_default();
            let name = name.to_string_lossy();
            let is_cache = name.starts_with('.') || name == "__pycache__";
            let is_output = name == "node_modules" || name == "target";
            assert!(
                !is_cache && !is_output,
                "delete {}",
                directory.path().display()
            );
            directories.extend(directory.dirs());
        }
    }

    /// Regression test: a module that exists as both `guest.rs` and `guest/mod.rs` does not
    /// compile, unless its path is explicit.
    #[test]
    fn sdk_modules_have_explicit_paths() {
        let root = RUST
            .sdk
            .get_file("lib.rs")
            .and_then(|file| file.contents_utf8());
        let root = root.expect("SDK root module");
        for module in RUST.sdk.dirs() {
            let module = module.path().display();
            let file = format!("#[path = \"{module}/mod.rs\"]\npub mod {module};");
            assert!(root.contains(&file), "{file}");
        }
    }

    #[test]
    fn sdk_dependencies_match_the_workspace() {
        let workspace = include_str!("../../../../../../Cargo.toml");
        let sdk = include_str!("../../../../../../sdk/Cargo.toml");
        let lines = SDK_MANIFEST
            .lines()
            .filter(|line| line.contains("version = \""));
        for line in lines.filter(|line| line.contains(" = {")) {
            assert!(workspace.contains(line), "{line}");
            let name = line.split(' ').next().unwrap_or_default();
            assert!(sdk.contains(&format!("{name}.workspace")), "{name}");
        }
    }
}
