//! `dunlin plugin build`: compiles a project to a WebAssembly component, with the tools of its language.

mod go;
mod project;
mod python;
mod rust;
mod tool;
mod typescript;

use std::fs;
use std::path::{Path, PathBuf};

use self::project::Project;
use crate::arguments::PluginLanguage;
use crate::error::{Context, Result};

/// Files that identify the language of a project. The first match decides, so `package.json` is last: projects in other
/// languages often have one for their tools.
const MARKERS: [(&str, PluginLanguage); 4] = [
    ("Cargo.toml", PluginLanguage::Rust),
    ("go.mod", PluginLanguage::Go),
    ("pyproject.toml", PluginLanguage::Python),
    ("package.json", PluginLanguage::Typescript),
];

/// Component that has been written to its project's directory.
#[derive(Debug)]
pub struct Built {
    pub path: PathBuf,
    pub size_bytes: usize,
    /// Grants that the plugin needs. `None` for connectors and bridge plugins, which also need a remote system.
    pub grants: Option<Vec<String>>,
}

/// Compiles the project in `directory`, and writes the component to the same directory.
///
/// # Errors
/// A tool is missing, or the project is invalid or cannot be compiled.
pub fn build(directory: &Path) -> Result<Built> {
    let compile: fn(&Project) -> Result<Vec<u8>> = match language_of(directory)? {
        PluginLanguage::Rust => return build_crate(directory),
        PluginLanguage::Go => go::compile,
        PluginLanguage::Typescript => typescript::compile,
        PluginLanguage::Python => python::compile,
    };
    let project = Project::prepare(directory)?;
    let component = compile(&project)?;
    let path = directory.join(format!("{}.wasm", project.name));
    write_component(path, &component, Some(project.grants))
}

fn build_crate(directory: &Path) -> Result<Built> {
    let (file_name, component) = rust::compile(directory)?;
    let grants = rust::grants(&component);
    write_component(directory.join(file_name), &component, grants)
}

fn language_of(directory: &Path) -> Result<PluginLanguage> {
    let mut markers = MARKERS.into_iter();
    let found = markers.find(|(file, _)| directory.join(file).is_file());
    found.map(|(_, language)| language).with_context(|| {
        format!(
            "{}: found none of {}; use the directory of a plugin, or create one with `dunlin plugin new`",
            directory.display(),
            MARKERS.map(|(file, _)| file).join(", ")
        )
    })
}

/// Replaces the component in one step, because a running broker may watch the file.
// `dunlin_log::replace_file` would create a private file, which a broker with another user cannot read.
fn write_component(path: PathBuf, component: &[u8], grants: Option<Vec<String>>) -> Result<Built> {
    let temporary = path.with_extension("wasm.new");
    let written = fs::write(&temporary, component).and_then(|()| fs::rename(&temporary, &path));
    if written.is_err() {
        // The file may not exist, and the first error names the cause.
        let _ = fs::remove_file(&temporary);
    }
    written.with_context(|| format!("cannot write {}", path.display()))?;
    Ok(Built {
        path,
        size_bytes: component.len(),
        grants,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directories_without_a_project_are_rejected() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let error = build(directory.path()).expect_err("missing project");
        let expected = "found none of Cargo.toml, go.mod, pyproject.toml, package.json";
        assert!(error.to_string().contains(expected), "{error}");
    }

    #[test]
    fn package_json_only_decides_if_it_is_alone() {
        for (file, language) in MARKERS {
            let directory = tempfile::tempdir().expect("temporary directory");
            fs::write(directory.path().join("package.json"), "").expect("a file");
            fs::write(directory.path().join(file), "").expect("a file");
            assert_eq!(language_of(directory.path()), Ok(language));
        }
    }

    #[test]
    fn readers_of_the_old_component_see_all_of_it() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("login.wasm");
        write_component(path.clone(), b"old", None).expect("written");
        let reader = fs::File::open(&path).expect("a file");
        write_component(path.clone(), b"new", None).expect("written");
        assert_eq!(std::io::read_to_string(reader).expect("read"), "old");
        assert_eq!(fs::read_to_string(&path).expect("read"), "new");
        assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 1);
    }

    #[test]
    fn a_failed_write_leaves_no_temporary_file() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let path = directory.path().join("login.wasm");
        fs::create_dir(&path).expect("a directory");
        let error = write_component(path, b"new", None).expect_err("a directory is in the way");
        assert!(error.to_string().contains("login.wasm"), "{error}");
        assert_eq!(fs::read_dir(&directory).expect("a directory").count(), 1);
    }
}
