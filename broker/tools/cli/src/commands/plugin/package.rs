//! `dunlin plugin package`: writes a plugin as an OCI image for the Helm chart.

use std::fs;
use std::path::Path;

use dunlin_config::plugin_path::builtin_name;
use dunlin_config::schema::text_file::read_text_up_to;

use super::image::{CASES_FILE, Image, MAX_CASES_BYTES, MAX_COMPONENT_BYTES};
use crate::arguments::Packaging;
use crate::commands::output::print;
use crate::error::{Context, Result, bail};

/// Magic number, version and layer at the start of each WebAssembly component.
const COMPONENT_PREAMBLE: &[u8] = b"\0asm\x0d\0\x01\0";

/// Runs `dunlin plugin package`.
///
/// # Errors
/// A file cannot be read or written, or the name of the repository is invalid.
pub fn package(options: &Packaging) -> Result<()> {
    print(&write_image(options)?)
}

/// Writes the archive, and returns the text for the user.
fn write_image(options: &Packaging) -> Result<String> {
    let component = read_component(&options.file)?;
    let repository = repository_of(options)?;
    let cases = read_cases(options)?;
    let image = Image::new(&component, cases.as_deref())?;
    let default_output = options.file.with_extension("image.tar");
    let output = options.output.as_ref().unwrap_or(&default_output);
    let archive = image.archive(&repository)?;
    fs::write(output, &archive).context(output.display())?;

    let output = output.display();
    let size = archive.len().div_ceil(1024);
    let with = if cases.is_some() { "with" } else { "without" };
    let tag = image.tag();
    let reference = image.reference(&repository);
    let last_part = repository.rsplit('/').next().unwrap_or_default();
    let name = last_part.replace(['.', '_'], "-");
    let hint = if options.repository.is_some() {
        ""
    } else {
        " (name yours with --repository; the digest stays the same)"
    };
    Ok(format!(
        "wrote {output}, {size} KiB, {with} test cases

Push it to a registry{hint}:
  skopeo copy --all --preserve-digests oci-archive:{output} docker://{repository}:{tag}
Or import it on each Kubernetes node:
  ctr -n k8s.io images import {output}

Helm values:
  pluginImages:
    {name}: {reference}
  config:
    plugins: # or connectors
      - name: {name} # with the grants and config that it needs
"
    ))
}

/// Reads a component without compiling it, which can take a minute. The chart does that with the real settings.
fn read_component(file: &Path) -> Result<Vec<u8>> {
    let shown = file.display();
    if builtin_name(file).is_some() {
        bail!("{shown} is built into the broker and needs no image; use it as `path` of a plugin");
    }
    let component = dunlin_os::file::read(file, MAX_COMPONENT_BYTES).context(&shown)?;
    if !component.starts_with(COMPONENT_PREAMBLE) {
        bail!("{shown}: not a WebAssembly component; use the file from `dunlin plugin build`");
    }
    Ok(component)
}

/// Reads the test cases. Their encoding and line breaks don't affect the digest.
fn read_cases(options: &Packaging) -> Result<Option<String>> {
    let default_file = options.file.with_file_name(CASES_FILE);
    let file = match &options.cases {
        Some(file) => file,
        None if options.no_cases || !default_file.exists() => return Ok(None),
        None => &default_file,
    };
    let text = read_text_up_to(file, MAX_CASES_BYTES).context(file.display())?;
    Ok(Some(text))
}

fn repository_of(options: &Packaging) -> Result<String> {
    let repository = options.repository.clone().unwrap_or_else(|| {
        let stem = options.file.file_stem().unwrap_or_default();
        let name = stem.to_string_lossy().to_lowercase().replace('_', "-");
        format!("localhost/{name}")
    });
    if !is_repository(&repository) {
        bail!(
            "{repository:?} cannot be the repository of an image; set --repository to a host and a path in lowercase, \
             without tag or digest, such as registry.example/plugins/auth or docker.io/USER/auth"
        );
    }
    Ok(repository)
}

/// Returns whether a text has the form `HOST[:PORT]/PATH`. Kubernetes would complete a name without a host, and then not
/// find the imported image.
fn is_repository(text: &str) -> bool {
    let Some((registry, path)) = text.split_once('/') else {
        return false;
    };
    let is_alphanumeric = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    let is_part = |part: &str| {
        part.starts_with(is_alphanumeric)
            && part.ends_with(is_alphanumeric)
            && part
                .chars()
                .all(|it| is_alphanumeric(it) || "._-".contains(it))
    };
    let has_valid_host = match registry.split_once(':') {
        Some((host, port)) => is_part(host) && port.parse::<u16>().is_ok(),
        None => is_part(registry) && (registry.contains('.') || registry == "localhost"),
    };
    has_valid_host && path.split('/').all(is_part)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(file: &Path) -> Packaging {
        Packaging {
            file: file.to_owned(),
            repository: None,
            output: None,
            cases: None,
            no_cases: false,
        }
    }

    #[test]
    fn the_image_has_the_cases_next_to_the_plugin_in_any_encoding() {
        let directory = tempfile::tempdir().expect("a directory");
        let mut options = options(&directory.path().join("My_auth.wasm"));
        fs::write(&options.file, COMPONENT_PREAMBLE).expect("written");
        let assert_packaged = |options: &Packaging, cases| {
            let text = write_image(options).expect("packaged");
            let image = Image::new(COMPONENT_PREAMBLE, cases).expect("an image");
            let value = format!("my-auth: {}\n", image.reference("localhost/my-auth"));
            assert!(text.contains(&value), "{text}");
            let archive = fs::read(directory.path().join("My_auth.image.tar"));
            let expected = image.archive("localhost/my-auth").expect("an archive");
            assert_eq!(archive.ok(), Some(expected));
        };
        assert_packaged(&options, None);
        let encodings: [&[u8]; 3] = [b"{}\n", b"\xef\xbb\xbf{}\r\n", b"\xff\xfe{\0}\0\r\0\n\0"];
        for cases in encodings {
            fs::write(directory.path().join(CASES_FILE), cases).expect("written");
            assert_packaged(&options, Some("{}\n"));
        }
        options.no_cases = true;
        assert_packaged(&options, None);
    }

    #[test]
    fn only_components_are_packaged() {
        let module = tempfile::NamedTempFile::new().expect("a file");
        fs::write(&module, b"\0asm\x01\0\0\0").expect("written");
        for (file, advice) in [
            (module.path(), "`dunlin plugin build`"),
            (Path::new("builtin:rules"), "needs no image"),
        ] {
            let error = write_image(&options(file)).expect_err(advice).to_string();
            assert!(error.contains(advice), "{error}");
        }
    }

    #[test]
    fn a_repository_has_a_host_and_no_tag() {
        for valid in ["localhost/a", "registry:5000/a", "a.example/b_c/d-1.0"] {
            assert!(is_repository(valid), "{valid}");
        }
        for invalid in [
            "auth",
            "user/auth",
            "a.example/Auth",
            "a.example/auth:1",
            "a.example/auth@sha256:00",
            "a.example/",
            "docker://a.example/auth",
        ] {
            assert!(!is_repository(invalid), "{invalid}");
        }
    }
}
