//! Commands that `dunlin plugin new` and `build` suggest.

use std::collections::BTreeSet;
use std::path::Path;

use dunlin_config::schema::text_file::read_text;
use serde_json::Value;

use crate::arguments::PluginLanguage;

/// Returns the commands that build and test a new project.
pub fn after_new(language: PluginLanguage, directory: &Path) -> String {
    // The build comes first, because it installs the dependencies of the tests.
    let test = match language {
        PluginLanguage::Rust => "cargo test",
        PluginLanguage::Go => "go test ./...",
        PluginLanguage::Typescript => "npm test",
        PluginLanguage::Python => "pytest",
    };
    let directory = shell_word(&directory.to_string_lossy());
    format!("cd {directory}, dunlin plugin build, {test}")
}

/// Returns the command that deploys a component with these grants, and with the `config.json` next to it.
pub fn deploy_command(component: &Path, grants: &[String]) -> String {
    let mut words = vec![component.display().to_string()];
    let config = component.with_file_name("config.json");
    if config.is_file() {
        words.extend(["--plugin-config".into(), config.display().to_string()]);
    }
    for grant in grants {
        let value = match grant.as_str() {
            "http" => configured_origins(&config).unwrap_or_else(|| "https://HOST".into()),
            "tcp" => "HOST:PORT".into(),
            _ => "true".into(),
        };
        words.push(format!("grants.{grant}={value}"));
    }
    let words = Vec::from_iter(words.iter().map(|word| shell_word(word)));
    format!("dunlin plugin deploy {}", words.join(" "))
}

/// Returns the origins of the URLs in a plugin's configuration, separated by commas. Returns `None` if there are none, or if
/// the file is invalid, which the deployment reports.
fn configured_origins(config: &Path) -> Option<String> {
    let config: Value = serde_json::from_str(&read_text(config).ok()?).ok()?;
    let mut origins = BTreeSet::new();
    let mut values = vec![&config];
    while let Some(value) = values.pop() {
        match value {
            Value::String(text) => origins.extend(origin_of(text)),
            Value::Array(items) => values.extend(items),
            Value::Object(members) => values.extend(members.values()),
            _ => {}
        }
    }
    (!origins.is_empty()).then(|| Vec::from_iter(origins).join(","))
}

/// Returns the origin of an HTTP URL, without user name and password.
fn origin_of(url: &str) -> Option<String> {
    let (scheme, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '?', '#']).next()?;
    let host = authority.rsplit('@').next()?;
    let is_valid =
        |character: char| character.is_ascii_alphanumeric() || "-._:[]".contains(character);
    let is_http = matches!(scheme, "http" | "https");
    (is_http && !host.is_empty() && host.chars().all(is_valid))
        .then(|| format!("{scheme}://{host}"))
}

/// Quotes a word if a shell could split or expand it.
fn shell_word(word: &str) -> String {
    let is_plain = |character: char| {
        character.is_alphanumeric()
            || "-_./:=,".contains(character)
            || std::path::is_separator(character)
    };
    if word.chars().all(is_plain) {
        word.into()
    } else if cfg!(windows) {
        format!("\"{word}\"")
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_http_grant_has_the_origins_of_the_configuration() {
        let directory = tempfile::tempdir().expect("temporary directory");
        let config = r#"{"url": "http://127.0.0.1:8080/login", "database": "redis://cache",
            "others": [{"url": "https://ada:secret@idp.example?key=1"}, "http://127.0.0.1:8080/logout"]}"#;
        fs::write(directory.path().join("config.json"), config).expect("a file");
        let command = deploy_command(&directory.path().join("login.wasm"), &["http".into()]);
        assert!(command.contains(" --plugin-config "), "{command}");
        let grant = " grants.http=http://127.0.0.1:8080,https://idp.example";
        assert!(command.ends_with(grant), "{command}");
    }

    #[test]
    fn unknown_servers_have_placeholders() {
        let grants = ["crypto", "http", "tcp"].map(String::from);
        assert_eq!(
            deploy_command(Path::new("missing/login.wasm"), &grants),
            "dunlin plugin deploy missing/login.wasm grants.crypto=true grants.http=https://HOST grants.tcp=HOST:PORT"
        );
    }

    #[cfg(unix)]
    #[test]
    fn paths_can_be_pasted_into_a_shell() {
        assert_eq!(
            after_new(PluginLanguage::Go, Path::new("Ada's plugins/login")),
            r"cd 'Ada'\''s plugins/login', dunlin plugin build, go test ./..."
        );
    }
}
