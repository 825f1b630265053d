//! Makes a component from the core module that the Go compiler has written.

use wasi_preview1_component_adapter_provider::{
    WASI_SNAPSHOT_PREVIEW1_ADAPTER_NAME as ADAPTER_NAME,
    WASI_SNAPSHOT_PREVIEW1_REACTOR_ADAPTER as ADAPTER,
};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

use crate::commands::plugin::build::project::{Kind, Project};
use crate::error::{Error, Result, format_err};

/// Returns the component for a module. It imports only those interfaces of the project's world that the module calls.
pub(super) fn encode(project: &Project, mut module: Vec<u8>) -> Result<Vec<u8>> {
    let mut resolve = Resolve::default();
    let encoded = resolve
        .push_dir(project.build.join("wit"))
        .and_then(|(package, _)| {
            let world = resolve.select_world(&[package], Some("plugin"))?;
            embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)?;
            let mut encoder = ComponentEncoder::default();
            encoder.validate(true).module(&module)?;
            encoder.adapter(ADAPTER_NAME, ADAPTER)?.encode()
        });
    // Only the alternate format has the causes of the error.
    encoded.map_err(|error| explain(project.kind, &format!("{error:#}")))
}

/// Adds the fix to an error of the encoder, which has no error types.
fn explain(kind: Kind, error: &str) -> Error {
    let lacks =
        |interface: &str| error.contains(&format!("resolve import `dunlin:plugin/{interface}@"));
    if kind == Kind::Acl && (lacks("http") || lacks("client-certificate")) {
        return Error::new(
            "the plugin uses HTTP or client certificates, but `kind` in plugin.json is \"acl\"; use them in an auth plugin",
        );
    }
    if let Some(grant) = ["crypto", "http"].into_iter().find(|grant| lacks(grant)) {
        return format_err!(
            "the plugin uses {grant} without its grant; add \"{grant}\" to `grants` in plugin.json"
        );
    }
    if error.contains("failed to find export") {
        let kind = kind.name();
        return format_err!(
            "`kind` in plugin.json is \"{kind}\", but the code has no such plugin; import \"dunlin/{kind}\", and call \
             {kind}.Register in func init"
        );
    }
    format_err!("cannot make a component from the Go module: {error}")
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    /// Returns the error for a project without grants, whose module has only these items.
    fn error(kind: &str, items: &str) -> String {
        let directory = tempfile::tempdir().expect("temporary directory");
        let plugin = format!(r#"{{"kind": "{kind}", "name": "a", "version": "1"}}"#);
        fs::write(directory.path().join("plugin.json"), plugin).expect("a file");
        let project = Project::prepare(directory.path()).expect("a valid project");
        let module = wat::parse_str(format!("(module {items})")).expect("a valid module");
        encode(&project, module).expect_err(items).to_string()
    }

    #[test]
    fn code_that_does_not_fit_plugin_json_gets_the_fix() {
        let http = r#"(import "dunlin:plugin/http@0.1.0" "send" (func))"#;
        let crypto = r#"(import "dunlin:plugin/crypto@0.1.0" "hmac-sha256" (func))"#;
        let certificate =
            r#"(import "dunlin:plugin/client-certificate@0.1.0" "fingerprint" (func))"#;
        for (kind, items, expected) in [
            ("auth", http, "add \"http\" to `grants` in plugin.json"),
            ("acl", crypto, "add \"crypto\" to `grants` in plugin.json"),
            ("acl", http, "use them in an auth plugin"),
            ("acl", certificate, "use them in an auth plugin"),
            ("auth", "", "call auth.Register"),
            ("auth", r#"(import "env" "other" (func))"#, "env::other"),
        ] {
            let error = error(kind, items);
            assert!(error.contains(expected), "{error}");
        }
    }
}
