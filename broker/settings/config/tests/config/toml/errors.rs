//! Error messages for invalid files, which never contain secrets.

use super::*;

/// Invalid configuration files, each with all expected errors.
const INVALID_FILES: &[(&str, &str)] = &[
    (
        "[[listeners]]\nadress = \"[::]:1883\"",
        "dunlin.toml:2: listeners[0].adress: unknown key; did you mean \"address\"?",
    ),
    (
        "[sys]\nbanana = 1",
        "dunlin.toml:2: sys.banana: unknown key; valid keys are interval",
    ),
    (
        "[loging]",
        "dunlin.toml:1: loging: unknown key; did you mean \"logging\"?",
    ),
    (
        "\n[[listeners]]\nmax_qos = \"two\"",
        "dunlin.toml:3: listeners[0].max_qos: needs a number, from 0 to 2, not \"two\"",
    ),
    (
        "[[listeners]]\nmax_qos = 3",
        "dunlin.toml:2: listeners[0].max_qos: needs a number, from 0 to 2, not 3",
    ),
    (
        "[limits]\nconnect_timeout = 10",
        "dunlin.toml:2: limits.connect_timeout: needs a duration, such as \"500ms\", \"10s\", \"5m\", \
         \"12h\" or \"7d\", from 100ms to 10m, not 10",
    ),
    (
        "[limits]\nconnect_timeout = \"1h\"",
        "dunlin.toml:2: limits.connect_timeout: needs a duration, such as \"500ms\", \"10s\", \"5m\", \
         \"12h\" or \"7d\", from 100ms to 10m, not \"1h\"",
    ),
    (
        "[[listeners]]\nmax_topic_alias = \"unlimited\"",
        "dunlin.toml:2: listeners[0].max_topic_alias: needs a number, from 0 to 65535, not \
         \"unlimited\"",
    ),
    (
        "limits.packet_size = \"1 MiBi\"",
        "dunlin.toml:1: limits.packet_size: needs a size, such as 65536 or \"64 KiB\", from 20 B to \
         268435460 B, not \"1 MiBi\"",
    ),
    (
        "limits.memory = \"1 MiB\"",
        "dunlin.toml:1: limits.memory: needs a size, such as \"256 MiB\", or \"auto\" or \"unlimited\", \
         of at least 16 MiB, not \"1 MiB\"",
    ),
    (
        "[access]\nallow_anonymous = \"yes\"",
        "dunlin.toml:2: access.allow_anonymous: needs true, false, \"loopback\" or \"auto\", \
         not \"yes\"",
    ),
    (
        "logging.level = \"loud\"",
        "dunlin.toml:1: logging.level: needs \"off\" or \"error\" or \"warn\" or \"info\" or \
         \"debug\" or \"trace\", not \"loud\"",
    ),
    (
        "listeners = 1",
        "dunlin.toml:1: listeners: needs a list, each a table of keys, not a number",
    ),
    (
        "logging = true",
        "dunlin.toml:1: logging: needs a table of keys, not true",
    ),
    (
        "workers = 1.5",
        "dunlin.toml:1: workers: needs a number or \"auto\", not 1.5; the number must be whole",
    ),
    (
        "workers = 0",
        "dunlin.toml:1: workers: needs a number or \"auto\", not 0",
    ),
    (
        "listeners = []",
        "dunlin.toml:1: listeners: is empty, so no client could connect; remove it to use the \
         default",
    ),
    (
        "workers = \n",
        "dunlin.toml:1: string values must be quoted, expected literal string",
    ),
    ("a = 1\na = 2", "dunlin.toml:2: duplicate key"),
    (
        "[[listeners]]\n[[listeners]]\nname = \"b\"",
        "dunlin.toml:2: listeners[1].address: another listener already uses [::]:1883; choose \
         another port",
    ),
    (
        "[[listeners]]\nname = \"a\"\n[[listeners]]\naddress = \"[::]:1\"\nname = \"a\"",
        "dunlin.toml:5: listeners[1].name: another listener is already named \"a\"",
    ),
    (
        "[[listeners]]\naddress = \"[::]:9883\"",
        "dunlin.toml:2: listeners[0].address: [::]:9883 is already used by admin.address; change \
         one of the ports",
    ),
    (
        "[[listeners]]\naddress = \"0.0.0.0:1883\"\nipv6_only = true",
        "dunlin.toml:3: listeners[0].ipv6_only: requires an IPv6 address, such as \"[::]:1883\"; \
         remove it or change the address",
    ),
    (
        "[[listeners]]\nmount_point = \"a/+/\"",
        "dunlin.toml:2: listeners[0].mount_point: is a prefix of topic names and must not \
         contain \"+\" or \"#\"; remove them",
    ),
    (
        "[[listeners]]\n[listeners.tls]\nkey = \"key.pem\"",
        "dunlin.toml:2: listeners[0].tls.certificate: is missing; TLS needs a certificate and its \
         key, in PEM files\n\
         dunlin.toml:3: listeners[0].tls.key: key.pem: file not found; relative paths start at the \
         working directory",
    ),
    (
        "[[listeners]]\naccess.use_identity_as_username = true",
        "dunlin.toml:2: listeners[0].access.use_identity_as_username: needs certificates from all \
         clients; set tls.require_client_certificate",
    ),
    (
        "[[listeners]]\naccess.use_identity_as_username = true\n\
         access.use_subject_as_username = true",
        "dunlin.toml:2: listeners[0].access.use_identity_as_username: needs certificates from all \
         clients; set tls.require_client_certificate\n\
         dunlin.toml:3: listeners[0].access.use_subject_as_username: needs certificates from all \
         clients; set tls.require_client_certificate\n\
         dunlin.toml:3: listeners[0].access.use_subject_as_username: conflicts with \
         use_identity_as_username; remove one of them",
    ),
    (
        "[[listeners]]\nproxy_protocol = true\naccess.use_identity_as_username = true",
        "dunlin.toml:3: listeners[0].access.use_identity_as_username: needs certificates from all \
         clients; set proxy_tls = \"certificate\"",
    ),
    (
        "[[listeners]]\naccess.use_identity_as_username = \"spiffe\"",
        "dunlin.toml:2: listeners[0].access.use_identity_as_username: needs certificates from all \
         clients; set tls.require_client_certificate",
    ),
    (
        "[[listeners]]\nproxy_tls = \"required\"",
        "dunlin.toml:2: listeners[0].proxy_tls: requires the PROXY protocol; set proxy_protocol = \
         true",
    ),
    (
        // This SHA-256 is invalid, although `u8::from_str_radix` accepts each "+1" in it.
        "[[plugins]]\nname = \"one\"\npath = \"/\"\n\
         sha256 = \"+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1\"",
        "dunlin.toml:4: plugins[0].sha256: needs a SHA-256: 64 hexadecimal digits, not \
         \"+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1+1\"\n\
         dunlin.toml:3: plugins[0].path: /: is a directory, not a file",
    ),
    (
        "[[plugins]]\nconfig = 1",
        "dunlin.toml:2: plugins[0].config: needs a table, not a number\n\
         dunlin.toml:1: plugins[0].name: needs 1 to 64 lowercase letters, digits and \"-\", such \
         as \"my-acl\"\n\
         dunlin.toml:1: plugins[0].path: is missing; set it to a .wasm file, or to a name from `dunlin plugin list`",
    ),
    (
        "[[listeners]]\nwebsocket.paths = [\"mqtt\"]\nmqtt_versions = []",
        "dunlin.toml:3: listeners[0].mqtt_versions: is empty, so no client could connect; remove \
         it to accept all versions\n\
         dunlin.toml:2: listeners[0].websocket.paths: \"mqtt\" does not start with \"/\"",
    ),
    (
        "limits.keepalive = \"10s500ms\"",
        "dunlin.toml:1: limits.keepalive: must be in whole seconds",
    ),
    (
        "[access]\npassword_file = \"nowhere\"\nacl_file = \"/\"\n[limts]\n",
        "dunlin.toml:4: limts: unknown key; did you mean \"limits\"?\n\
         dunlin.toml:2: access.password_file: nowhere: file not found; relative paths start at the \
         working directory\n\
         dunlin.toml:3: access.acl_file: /: is a directory, not a file",
    ),
    (
        "[[listeners]]\nprotocol = \"websockets\"\nwebsocket.paths = []",
        "dunlin.toml:3: listeners[0].websocket.paths: is empty, so no client could connect; \
         use \"*\" to accept all paths",
    ),
    (
        "[limits]\ntopic_length = 4\n[[listeners]]\nmount_point = \"abc/\"",
        "dunlin.toml:4: listeners[0].mount_point: is not shorter than limits.topic_length; shorten \
         it or raise the limit",
    ),
];

#[test]
fn errors_have_line_key_and_advice() {
    let mut failed = String::new();
    for (text, expected) in INVALID_FILES {
        let output = load_errors(text);
        if output != *expected {
            failed.push_str(&format!(
                "--- {text}\nsays     {output}\nexpected {expected}\n"
            ));
        }
    }
    assert!(failed.is_empty(), "{failed}");
}

#[test]
fn missing_configuration_file_is_an_error() {
    let request = ConfigRequest {
        source: ConfigSource::Toml("no/such.toml".into()),
        ..ConfigRequest::default()
    };
    let invalid = load(&request).expect_err("the file is missing");
    assert_eq!(
        invalid.to_string(),
        "no/such.toml: file not found; relative paths start at the working directory"
    );
}

#[test]
fn non_text_files_are_rejected() {
    for (bytes, output) in [
        (
            &b"# \xFF\0"[..],
            "line 1 is not UTF-8; save the file as UTF-8, or convert it from its encoding, as in \
             `iconv -f WINDOWS-1252 -t UTF-8 FILE > NEW`",
        ),
        (
            &[b'\n'; 1024 * 1024 + 1],
            "is longer than 1048576 bytes; is it a configuration file?",
        ),
    ] {
        let (directory, request) = request("");
        fs::write(directory.path().join("dunlin.toml"), bytes).expect("write file");
        let invalid = load(&request).expect_err("no configuration");
        assert_eq!(
            strip_directory(&invalid.to_string(), directory.path()),
            format!("dunlin.toml: {output}")
        );
    }
}

/// Configurations with invalid secrets, for example too short, written as numbers, or in place of the table that should
/// contain them. Error messages must not show the secrets.
const WRONG_SECRETS: &[&str] = &[
    "bridges = [{ remote_password = 47114711 }]",
    "bridges = [{ remote_password = 4711.4711 }]",
    "bridges = [{ remote_password = 4711-12-24 }]",
    "bridges = [{ remote_password = 0x4711 }]",
    "bridges = [{ remote_password = 047114711 }]",
    "bridges = [{ remote_password = 471147114711471147114711 }]",
    "bridges = [{ remote_password = hunter2 }]",
    "bridges = [{ remote_password = 4711hunter2 }]",
    "bridges = [{ remote_password = [\"hunter2\"] }]",
    "bridges = [\"hunter2\"]",
    "admin.token = 4711471147114711",
    "admin.token = \"hunter2\"",
    "admin.tokens = 4711471147114711",
    "admin.tokens = \"hunter2\"",
    "admin.tokens = [\"hunter2\"]",
    "admin.tokens = [{ name = \"a\", token = 4711471147114711 }]",
    "admin = \"hunter2\"",
    "cluster.secret = 47114711",
    "cluster.secret = \"hunter2\"",
    "cluster.token = 47114711",
    "webhooks = [{ headers = \"hunter2\" }]",
    "webhooks = [{ headers = 4711 }]",
    "plugins = [{ config = \"hunter2\" }]",
    "plugins = [{ key_sets = [{ secret = 4711 }] }]",
    "plugins = [{ key_sets = [\"hunter2\"] }]",
];

#[test]
fn errors_contain_no_secrets() {
    let expect_hidden = |written: &str, output: &str| {
        let is_shown = ["4711", "18193", "hunter2"]
            .iter()
            .any(|secret| output.contains(secret));
        assert!(!is_shown, "{written}: {output}");
    };
    for text in WRONG_SECRETS {
        expect_hidden(text, &load_errors(text));
    }
    for name in [
        "DUNLIN__ADMIN__TOKEN",
        "DUNLIN__ADMIN__TOKENS",
        "DUNLIN__ADMIN__TOKENS__0",
        "DUNLIN__CLUSTER__SECRET",
        "DUNLIN__BRIDGES__0__REMOTE_PASSWORD__X",
        "DUNLIN__BRIDGES__0__REMOTE_PASWORD",
        "DUNLIN__WEBHOOKS__0__HEADERS",
    ] {
        let request = ConfigRequest {
            variables: variables(&[(name, "hunter2")]),
            ..ConfigRequest::default()
        };
        let invalid = load(&request).expect_err(name);
        expect_hidden(name, &invalid.to_string());
    }
    for line in [
        "remote_password=hunter2",
        "remote_password:hunter2",
        "bridge_psk hunter2",
        "remote_password hunter2\nremote_password hunter2",
    ] {
        let text = format!("listener 1\nconnection a\naddress b\ntopic #\n{line}\nx");
        let invalid = from_mosquitto(&text).expect_err(line);
        expect_hidden(line, &invalid.to_string());
    }
}

#[test]
fn mosquitto_conf_read_as_toml_is_detected() {
    for text in [
        "# Place your local configuration in /etc/mosquitto/conf.d/\n\npid_file /run/m.pid\n",
        "listener 1883\nallow_anonymous true\n",
    ] {
        let output = load_errors(text);
        assert!(
            output.contains("is a mosquitto.conf; load it with --mosquitto-conf"),
            "{output}"
        );
    }
    assert!(load_errors("allow_anonymous = tru").contains("dunlin.toml:1: "));
}

#[test]
fn unusable_data_dir_is_an_error() {
    let directory = tempfile::tempdir().expect("temporary directory");
    let file = directory.path().join("file");
    fs::write(&file, "").expect("write file");
    let file = file.display();
    for data_dir in [file.to_string(), format!("{file}/below/it")] {
        let text = load_errors(&format!("workers = 1\ndata_dir = \"{data_dir}\"\n"));
        let expected = format!(
            "dunlin.toml:2: data_dir: {file} is not a directory; remove it or use another path"
        );
        assert_eq!(text, expected);
        // With a store in memory, the broker ignores the data directory, so an unusable one is no error.
        load_valid(&format!("store = \"memory\"\ndata_dir = \"{data_dir}\"\n"));
    }
    let new = directory.path().join("new/below");
    load_valid(&format!("data_dir = \"{}\"\n", new.display()));
    assert!(!new.exists(), "the check created {new:?}");
}

#[test]
fn admin_tokens_are_optional_long_and_hidden() {
    for address in ["0.0.0.0:9883", "[::]:9883", "192.0.2.1:9883"] {
        let text = format!("[admin]\naddress = \"{address}\"");
        assert!(load_valid(&text).admin.token.is_none());
        let token = "\ntoken = \"0123456789abcdef\"";
        let config = load_valid(&(text + token));
        let token = Secret::new("0123456789abcdef");
        assert_eq!(config.admin.token, Some(token.into()));
        assert!(!format!("{config:?}").contains("0123456789abcdef"));
        assert!(!print::to_toml(&config).contains("0123456789abcdef"));
    }
    let short = load_errors("[admin]\ntoken = \"hunter2\"");
    let expected = "dunlin.toml:2: admin.token: is too short; use at least 16 characters";
    assert_eq!(short.trim(), expected);
}
