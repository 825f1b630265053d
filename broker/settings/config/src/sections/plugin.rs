//! Plugin settings: files, options, permissions and limits.

use std::path::PathBuf;
use std::time::Duration;

use crate::schema::collection::Override;
use crate::schema::declare::{choices, section};
use crate::schema::digest::Sha256Digest;
use crate::schema::freeform::FreeformTable;
use crate::schema::quantity::ByteSize;
use crate::schema::tree::Secret;
use crate::sections::plugin_tls::PluginTls;

section! {
    /// A plugin. Authentication plugins run after the password file, ACL plugins in addition to the
    /// ACL file. Plugins run in the order in which they are configured.
    pub struct PluginConfig {
        /// Name of the plugin in logs and metrics. May contain lowercase letters, digits and `-`.
        pub name: String = String::new(),
        /// Built-in plugin, such as `"builtin:rules"`, or path of a WebAssembly component.
        pub path: PathBuf = PathBuf::new(),
        /// Required SHA-256 digest of the plugin file, in hexadecimal. Use it if other users may
        /// write to the file. With a `builtin:` path, this key is refused.
        pub sha256: Option<Sha256Digest> = None,
        /// Settings of the plugin itself, see its documentation. A table with the single key
        /// `from_file` or `from_env` is replaced with the text from that file or environment
        /// variable.
        pub config: FreeformTable = FreeformTable::default(),
        /// Permissions of the plugin, in addition to logging, metrics and the clock.
        pub grants: PluginGrants = PluginGrants::default(),
        /// Certificates for the connections to `grants.tcp`, `grants.http` and the URLs of
        /// `key_sets`. The plugin's own settings decide whether it uses TLS. If it has `grants.tcp`,
        /// its HTTPS requests use only `authorities`, in addition to those of the operating system.
        pub tls: PluginTls = PluginTls::default(),
        /// Keys with which the plugin can verify tokens, such as JSON Web Tokens.
        pub key_sets: Vec<KeySetConfig> = Vec::new(),
        /// Names of the listeners that use the plugin; all if empty. Bridges, webhooks and
        /// connectors are named `"bridge/NAME"`. This key does not select the bridges whose
        /// messages a plugin transforms: such a bridge names the plugin in its own `map` key.
        pub listeners: Vec<String> = Vec::new(),
        /// Name of an authentication or ACL plugin of the same class. This plugin then gets the
        /// same requests, but decides nothing. `dunlin plugin shadows` lists the differences.
        pub shadows: Option<String> = None,
        /// What to do with a message if a filter plugin fails. `"auto"` refuses it, unless the
        /// plugin only derives other messages from it, as `rules` does. A message that is too large
        /// for a plugin that checks it is always refused.
        pub on_failure: OnFailure = OnFailure::Auto,
        /// File with test cases, as for `dunlin plugin test`. The broker only loads versions of the
        /// plugin that pass them, or have passed them before.
        pub cases: Option<PathBuf> = None,
        /// Resource limits of the plugin.
        pub limits: PluginLimits = PluginLimits::default(),
    }
}

section! {
    /// Permissions of a plugin, in addition to logging, metrics and the clock.
    pub struct PluginGrants {
        /// Permission to use cryptographically secure random numbers.
        pub random: bool = false,
        /// Permission to use the functions for passwords, tokens and HMAC.
        pub crypto: bool = false,
        /// Permission to publish messages, disconnect clients and clear cached access decisions.
        pub broker: bool = false,
        /// Origins that the plugin may send HTTP requests to, such as `https://idp.example.org`.
        /// Host names that resolve to a private address need the prefix `private:`.
        pub http: Vec<String> = Vec::new(),
        /// Addresses that an authentication plugin may connect to, as `"HOST:PORT"`. The host is a
        /// name, `*.suffix`, an IP address or a network such as `10.0.0.0/8`. The port is a number,
        /// a range or `*`. Link-local addresses are never allowed.
        pub tcp: Vec<String> = Vec::new(),
    }
}

section! {
    /// Keys with which a plugin can verify tokens, from a URL, a file or a shared secret.
    pub struct KeySetConfig {
        /// Name that the plugin uses for the key set.
        pub name: String = String::new(),
        /// URL of a JWKS. It is fetched every five minutes, and when a token refers to an unknown
        /// key.
        pub url: Option<String> = None,
        /// File with a JWKS or a public key in PEM format. It is read again when it changes.
        pub file: Option<PathBuf> = None,
        /// Shared secret for HS256, HS384 and HS512, with at least 32 bytes.
        pub secret: Option<Secret> = None,
        /// File that contains the shared secret.
        pub secret_file: Option<PathBuf> = None,
        /// Whether `secret` or `secret_file` is encoded in Base64.
        pub base64: bool = false,
        /// Accepted issuers (`iss`) of tokens; all if empty.
        pub issuers: Vec<String> = Vec::new(),
        /// Accepted audiences (`aud`) of tokens. A token needs at least one of them; if the list is
        /// empty, only tokens without `aud` are accepted.
        pub audiences: Vec<String> = Vec::new(),
        /// Accepted signature algorithms of tokens; if the list is empty, all that fit the keys.
        pub algorithms: Vec<String> = Vec::new(),
    }
}

section! {
    /// Resource limits of a plugin.
    pub struct PluginLimits {
        /// Maximum memory of each plugin instance. `"inherit"` is 16 MiB, or up to 64 MiB if the
        /// plugin's manifest asks for more.
        pub memory: Override<ByteSize> = Override(None); 65_536..=268_435_456,
        /// Maximum duration of a call to the plugin. `"inherit"` is 1 ms for ACLs and filters, 50
        /// ms for bridges and 5 s for authentication. Calls with large messages get more time.
        /// Except for authentication, only CPU time counts, and `"inherit"` is 20 times as long on
        /// 32-bit systems. ACLs and filters can ask for up to 10 ms, which built-in filters get.
        pub deadline: Override<Duration> = Override(None); 1..=60_000,
        /// Maximum number of plugin instances. Each handles one call at a time. `"inherit"` depends
        /// on the plugin's class. ACLs and filters get one per CPU core, but at least 4. Bridges get 1.
        /// Authentication gets 16.
        pub instances: Override<u32> = Override(None); 1..=128,
    }
}

choices! {
    /// Handling of a message if a filter plugin fails.
    pub enum OnFailure {
        /// Forward the message if the plugin only observes it, and refuse it otherwise. If the
        /// plugin derives messages, only wills and messages with QoS 0 are forwarded.
        Auto = "auto",
        /// Refuse the message.
        Refuse = "refuse",
        /// Forward the message unchanged.
        Pass = "pass",
    }
}

#[cfg(test)]
mod tests {
    use crate::load::from_toml;

    #[test]
    fn plugin_settings_include_referenced_secrets() {
        let file = tempfile::NamedTempFile::new().expect("write file");
        std::fs::write(file.path(), "hunter2\n").expect("write file");
        let text = format!(
            "[[plugins]]\nname = \"p\"\npath = \"p.wasm\"\n\
             config = {{ ratio = 0.5, list = [1, true], user = {{ password = {{ from_file = {:?} }} }} }}\n",
            file.path()
        );
        let loaded = from_toml(&text).expect("valid configuration");
        let config = loaded.config.plugins[0]
            .config
            .resolve("config")
            .expect("resolved settings");
        let expected = serde_json::json!({
            "ratio": 0.5, "list": [1, true], "user": { "password": "hunter2" },
        });
        assert_eq!(config, expected);
        assert_eq!(
            loaded.config.plugins[0].config.referenced_files(),
            [file.path()]
        );
        assert!(!format!("{:?}", loaded.config).contains("hunter2"));

        let missing = text.replace("from_file", "from_env");
        let loaded = from_toml(&missing).expect("valid configuration");
        let error = loaded.config.plugins[0]
            .config
            .resolve("config")
            .expect_err("no variable")
            .to_string();
        assert!(
            error.starts_with("config.user.password: environment variable"),
            "{error}"
        );
    }

    #[test]
    fn digests_need_64_hexadecimal_digits() {
        let with = |sha256: &str| {
            let head = "[[plugins]]\nname = \"p\"\npath = \"p.wasm\"\n";
            from_toml(&format!("{head}sha256 = {sha256:?}\n"))
        };
        let digest = "0123456789abcdef".repeat(4);
        assert!(with(&digest).is_ok());
        for wrong in [
            &digest[1..],
            &digest.replace('0', "g"),
            &digest.replace('0', "é"),
        ] {
            assert!(with(wrong).is_err(), "{wrong}");
        }
    }
}
