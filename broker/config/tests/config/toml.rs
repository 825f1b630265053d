//! Valid and invalid configuration files, with the complete error messages.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::time::Duration;

use dunlin_cli::commands;
use dunlin_config::load::{from_mosquitto, from_toml};
use dunlin_config::{
    AnonymousAccess, Auto, ByteSize, Config, ConfigRequest, ConfigSource, ListenAddress,
    LoadedConfig, LogDestination, LogLevel, MachineResources, MemoryBudget, Secret, StoreKind,
    WorkerCount, load, print, reference,
};
use tempfile::TempDir;

/// Resources of a machine, from which the broker calculates limits with the value `"auto"`.
const MACHINE: MachineResources = MachineResources {
    memory_bytes: 8 << 30,
    max_open_files: 1 << 20,
    cores: 4,
};

/// Creates a configuration file with this text, and a request to load it.
fn request(text: &str) -> (TempDir, ConfigRequest) {
    let directory = tempfile::tempdir().expect("temporary directory");
    let path = directory.path().join("dunlin.toml");
    fs::write(&path, text).expect("write file");
    (
        directory,
        ConfigRequest {
            source: ConfigSource::Toml(path),
            ..ConfigRequest::default()
        },
    )
}

fn load_valid(text: &str) -> Config {
    let (_directory, request) = request(text);
    load(&request)
        .unwrap_or_else(|invalid| panic!("{text}\n{invalid}"))
        .config
}

/// Returns the errors of an invalid configuration, without the path of the temporary directory.
fn load_errors(text: &str) -> String {
    let (directory, request) = request(text);
    match load(&request) {
        Ok(loaded) => panic!("{text}\nshould be refused: {loaded:?}"),
        Err(invalid) => strip_directory(&invalid.to_string(), directory.path()),
    }
}

fn strip_directory(text: &str, directory: &Path) -> String {
    text.replace(&format!("{}/", directory.display()), "")
}

fn variables(pairs: &[(&str, &str)]) -> Vec<(OsString, OsString)> {
    pairs
        .iter()
        .map(|(name, value)| (OsString::from(name), OsString::from(value)))
        .collect()
}

#[test]
fn default_configuration_listens_on_port_1883() {
    let config = load(&ConfigRequest::default())
        .expect("valid defaults")
        .config;
    assert_eq!(config, Config::default());
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(config.listeners[0].address.to_string(), "[::]:1883");
    assert_eq!(config.access.allow_anonymous, AnonymousAccess::Auto);
    assert_eq!(load_valid(""), Config::default());
}

#[test]
fn values_of_all_types_are_parsed() {
    let config = load_valid(
        r#"
        workers = 4
        drain_timeout = "1m30s"
        [limits]
        packet_size = "256 KiB"
        queued_bytes = 1048576
        retained_bytes = "unlimited"
        memory = "100MB"
        connect_timeout = "500ms"
        [logging]
        level = "warn"
        destination = "file:dunlin.log"
        [access]
        allow_anonymous = true
        [admin]
        address = "off"
        [[listeners]]
        address = "0.0.0.0:1884"
        max_qos = 1
        [[listeners]]
        address = "unix:/run/dunlin.sock"
        [[listeners]]
        address = "localhost:8080"
        protocol = "websockets"
        websocket = { paths = ["/x"], origins = ["https://example.org"] }
        access = { allow_anonymous = false, use_username_as_clientid = true }
        "#,
    );
    assert_eq!(config.workers, WorkerCount::Fixed(4));
    assert_eq!(config.drain_timeout, Duration::from_secs(90));
    assert_eq!(config.limits.packet_size, ByteSize::kib(256));
    assert_eq!(config.limits.queued_bytes, Some(ByteSize::mib(1)));
    assert_eq!(config.limits.retained_bytes, None);
    assert_eq!(
        config.limits.memory,
        MemoryBudget::Size(ByteSize(100_000_000))
    );
    assert_eq!(config.limits.connect_timeout, Duration::from_millis(500));
    assert_eq!(config.logging.level, LogLevel::Warn);
    assert_eq!(
        config.logging.destination,
        LogDestination::File("dunlin.log".into())
    );
    assert_eq!(config.access.allow_anonymous, AnonymousAccess::Yes);
    assert_eq!(config.admin.address, None);
    assert_eq!(config.listeners.len(), 3);
    assert_eq!(config.listeners[0].max_qos, 1);
    assert_eq!(
        config.listeners[1].address,
        ListenAddress::Unix("/run/dunlin.sock".into())
    );
    assert_eq!(config.listeners[2].websocket.paths, ["/x"]);
    assert_eq!(
        *config.listeners[2].access.allow_anonymous,
        Some(AnonymousAccess::No)
    );
}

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
        "dunlin.toml:1: workers: needs a number or \"auto\", not 1.5",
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
         dunlin.toml:1: plugins[0].path: is missing; set it to the plugin's .wasm file",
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
    (
        "[logging]\ndestination = \"file:/etc/passwd/dunlin.log\"",
        "dunlin.toml:2: logging.destination: /etc/passwd is not a directory; remove it or use \
         another path",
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
fn failover_instances_always_store_on_disk() {
    let request = ConfigRequest {
        variables: variables(&[("DUNLIN__STORE", "memory")]),
        ..ConfigRequest::default()
    };
    let node = load(&request).expect("valid configuration");
    assert_eq!(node.config.store, StoreKind::Memory);
    let snapshot = dunlin_config::ConfigSnapshot::capture(&node);
    let instance = dunlin_config::FileCopies::default().load(&snapshot, "name", "data".as_ref());
    assert_eq!(instance.expect("a copy").config.store, StoreKind::Disk);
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
            "is not UTF-8 text; is it a configuration file?",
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

#[test]
fn environment_overrides_file() {
    let (_directory, mut request) = request("[[listeners]]\naddress = \"[::]:1\"\nmax_qos = 1");
    request.variables = variables(&[
        ("PATH", "/bin"),
        ("DUNLIN__LISTENERS__1__ADDRESS", "127.0.0.1:2"),
        ("DUNLIN__LISTENERS__0__ADDRESS", "127.0.0.1:1"),
        ("DUNLIN__LISTENERS__1__WEBSOCKET__PATHS", "/a, /b"),
        ("DUNLIN__LOGGING__LEVEL", "debug"),
        ("DUNLIN__WORKERS", "3"),
        ("DUNLIN__DATA_DIR", ""),
        ("DUNLIN__LOGGING__FORMAT", ""),
        ("DUNLIN__SESSIONS__QUEUE_QOS0", "true"),
        ("DUNLIN__LIMITS__RETAINED_BYTES", "10 MiB"),
    ]);
    let config = load(&request).expect("valid configuration").config;
    assert_eq!(config.listeners.len(), 2);
    assert_eq!(config.listeners[0].address.to_string(), "127.0.0.1:1");
    assert_eq!(config.listeners[0].max_qos, 1);
    assert_eq!(config.listeners[1].websocket.paths, ["/a", "/b"]);
    assert_eq!(config.logging.level, LogLevel::Debug);
    assert_eq!(config.workers, WorkerCount::Fixed(3));
    assert_eq!(config.data_dir, Config::default().data_dir);
    assert!(config.sessions.queue_qos0);
    let ten = Auto(Some(ByteSize::mib(10)));
    assert_eq!(config.limits.retained_bytes, Some(ten));
}

#[test]
fn invalid_variables_are_reported() {
    let cases = [
        (
            "DUNLIN__LISTENERS__0__ADRESS",
            "x",
            "environment variable DUNLIN__LISTENERS__0__ADRESS: unknown key; did you mean \
             DUNLIN__LISTENERS__0__ADDRESS?",
        ),
        (
            "DUNLIN__LOGGING__LEVEL",
            "loud",
            "environment variable DUNLIN__LOGGING__LEVEL: needs \"off\" or \"error\" or \"warn\" \
             or \"info\" or \"debug\" or \"trace\", not \"loud\"",
        ),
        (
            "DUNLIN__LISTENERS__2__NAME",
            "x",
            "environment variable DUNLIN__LISTENERS__2__NAME: skips list entries; the first index \
             is 0",
        ),
        (
            "DUNLIN__LISTENERS__NAME",
            "x",
            "environment variable DUNLIN__LISTENERS__NAME: needs a list, each a table of keys, \
             not a table",
        ),
        (
            "DUNLIN__WORKERS__",
            "1",
            "environment variable DUNLIN__WORKERS__: contains an empty key; separate keys with two \
             underscores",
        ),
    ];
    for (name, value, expected) in cases {
        let request = ConfigRequest {
            variables: variables(&[(name, value)]),
            ..ConfigRequest::default()
        };
        let output = load(&request).expect_err(name).to_string();
        assert_eq!(output, expected);
    }
}

#[test]
fn variables_that_conflict_with_the_file_are_reported() {
    for (name, expected) in [
        (
            "DUNLIN__LISTENERS__2__NAME",
            "skips list entries; the next index is 1",
        ),
        (
            "DUNLIN__LISTENERS__NAME",
            "has a key for a value that is not a table; lists need an index first, such as \
             LISTENERS__0__NAME",
        ),
        (
            "DUNLIN__WORKERS__0",
            "has an index for a value that is not a list; remove the number",
        ),
    ] {
        let (_directory, mut request) = request("workers = 2\n[[listeners]]\nname = \"a\"");
        request.variables = variables(&[(name, "x")]);
        let output = load(&request).expect_err(name).to_string();
        assert_eq!(output, format!("environment variable {name}: {expected}"));
    }
}

#[test]
fn command_line_sets_ports_and_log_level() {
    let request = ConfigRequest {
        ports: vec![1884, 1885],
        verbose: true,
        ..ConfigRequest::default()
    };
    let loaded = load(&request).expect("valid ports");
    let addresses: Vec<_> = loaded
        .config
        .listeners
        .iter()
        .map(|listener| listener.address.to_string())
        .collect();
    assert_eq!(addresses, ["[::]:1884", "[::]:1885"]);
    assert_eq!(loaded.config.logging.level, LogLevel::Debug);
    assert_eq!(loaded.warnings, []);
}

#[test]
fn port_option_is_ignored_with_a_warning_if_listeners_are_configured() {
    let (_directory, mut request) = request("[[listeners]]\naddress = \"[::]:1\"");
    request.ports = vec![1884];
    let loaded = load(&request).expect("valid configuration");
    assert_eq!(loaded.config.listeners[0].address.to_string(), "[::]:1");
    assert_eq!(
        loaded.warnings[0].to_string(),
        "command line option -p: is ignored because the configuration file defines listeners"
    );
}

#[test]
fn mount_point_without_trailing_slash_is_a_warning() {
    let loaded = from_toml("[[listeners]]\nmount_point = \"acme\"").expect("valid configuration");
    assert_eq!(
        loaded.warnings[0].to_string(),
        "dunlin.toml:2: listeners[0].mount_point: does not end with \"/\", so clients of this \
         listener can also access topics under acme2/; use acme/"
    );
}

#[test]
fn listener_without_possible_clients_is_a_warning() {
    let (directory, request) = request("access.allow_anonymous = false");
    let loaded = load(&request).expect("valid configuration");
    assert_eq!(
        strip_directory(&loaded.warnings[0].to_string(), directory.path()),
        "listeners[0].access: no client can connect to listener [::]:1883: anonymous clients are \
         refused and there are no users; set password_file or allow_anonymous"
    );
}

#[test]
fn printed_configuration_parses_to_the_same_value() {
    let config = load_valid(
        r#"
        workers = 2
        pid_file = "a \"quoted\" \u0007 name"
        limits.queued_bytes = "unlimited"
        sys.interval = "0s"
        [[listeners]]
        [[listeners]]
        address = "localhost:9"
        protocol = "websockets"
        websocket.paths = []
        websocket.origins = ["http://a", "http://b"]
        access.allow_anonymous = "loopback"
        [[listeners]]
        address = "unix:/x"
        "#
        .replace("websocket.paths = []", "websocket.paths = [\"/only\"]")
        .as_str(),
    );
    let text = print::to_toml(&config);
    assert_eq!(load_valid(&text), config, "{text}");
    assert_eq!(print::to_toml(&Config::default()), "");
}

#[test]
fn printed_plugin_settings_parse_to_the_same_value() {
    let text = r#"
        logging.destination = "stdout"
        limits.memory = "unlimited"
        [[plugins]]
        name = "one"
        path = "one.wasm"
        sha256 = "00112233445566778899aabbccddeeff00112233445566778899aabbccddeeff"
        [plugins.config]
        a_table.before = "the others"
        limit = 1.5
        since = 1979-05-27
        large = 0xffffffffffffffffff
        "two words" = true
        "" = []
        mixed = [{ a = 1 }, 2]
        lists = [[{ "a.b" = "c" }]]
        [plugins.config."home/+/door"]
        open = false
        [[plugins.config.rows]]
        n = 1
        [[plugins.config.rows]]
        n = 2
    "#;
    let config = from_toml(text).expect("valid configuration").config;
    let printed = print::to_toml(&config);
    let again = from_toml(&printed).unwrap_or_else(|invalid| panic!("{printed}\n{invalid}"));
    assert_eq!(again.config, config, "{printed}");
    let moved = from_toml(&text.replace("limit =", "\nlimit ="));
    assert_eq!(moved.expect("valid configuration").config, config);
}

#[test]
fn check_output_contains_no_secrets() {
    let loaded = from_toml(
        r#"
        [[plugins]]
        name = "p"
        path = "p.wasm"
        config = { password = "hunter2", pin = 4711, keys = ["hunter3"], tls = true }
        [[webhooks]]
        name = "w"
        url = "https://example.org/hunter5?key=hunter6"
        topics = ["a"]
        headers = { X-Api-Key = "hunter4", Authorization = { from_env = "TOKEN" } }
        "#,
    );
    let loaded = loaded.expect("valid configuration");
    let report = commands::report(&loaded, &findings(&loaded), &MACHINE);
    assert!(
        !report.contains("hunter") && !report.contains("4711"),
        "{report}"
    );
    for shown in [
        "pin = \"(secret)\"",
        "tls = true",
        "from_env = \"TOKEN\"",
        "webhook w to https://example.org/",
    ] {
        assert!(report.contains(shown), "{shown}: {report}");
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

/// Returns what `dunlin check` finds out about access for a configuration without users.
fn findings(loaded: &LoadedConfig) -> commands::Findings {
    let listeners = loaded.config.listeners.len();
    commands::Findings {
        anonymous: vec![dunlin_auth::AllowAnonymous::LoopbackOnly; listeners],
        ..commands::Findings::default()
    }
}

#[test]
fn check_prints_resulting_settings() {
    let (_directory, request) = request(
        "sys.interval = \"1s\"\n[[listeners]]\nprotocol = \"websockets\"\naddress = \"[::]:8080\"",
    );
    let loaded = load(&request).expect("valid configuration");
    assert_eq!(
        commands::report(&loaded, &findings(&loaded), &MACHINE),
        "The configuration is valid. Listeners:\n  \
         [::]:8080: MQTT over WebSocket; anonymous clients from this machine only, no users\n  \
         127.0.0.1:9883: dashboard, metrics and API; accessible to all local users until logins or \
         an admin.token are configured\n\
         Sessions and retained messages are stored in dunlin-data.\n\
         Values of \"auto\" limits on this machine:\n  \
         limits.memory = \"4 GiB\"\n  \
         limits.connections = 1046528\n  \
         limits.handshakes_per_second = 4000\n  \
         limits.sessions = 2097152\n  \
         limits.retained_messages = 2097152\n  \
         limits.retained_bytes = \"1 GiB\"\n\n\
         Settings that differ from the defaults:\n\n\
         [[listeners]]\naddress = \"[::]:8080\"\nprotocol = \"websockets\"\n\n\
         [sys]\ninterval = \"1s\"\n"
    );
}

#[test]
fn check_prints_storage_location() {
    for (settings, expected) in [
        (
            "store = \"memory\"",
            "Sessions and retained messages are stored in memory. A restart deletes them.",
        ),
        (
            "data_dir = \"state\"\ndurability = \"os\"",
            "Sessions and retained messages are stored in state. Power loss may destroy the most \
             recent ones.",
        ),
    ] {
        let (_directory, request) = request(settings);
        let loaded = load(&request).expect("valid configuration");
        let report = commands::report(&loaded, &findings(&loaded), &MACHINE);
        assert!(report.lines().any(|line| line == expected), "{report}");
    }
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

/// Returns a configuration file that sets the global keys, and the keys of a listener without TLS, to their default
/// values.
fn every_key() -> String {
    let rows = reference::rows();
    let mut text = String::new();
    for row in rows
        .iter()
        .filter(|row| !row.key.contains("[]") && !row.default.is_empty())
    {
        text.push_str(&format!("{} = {}\n", row.key, row.default));
    }
    text.push_str("[[listeners]]\n");
    for row in &rows {
        if let Some(key) = row.key.strip_prefix("listeners[].")
            && !row.default.is_empty()
            && !key.starts_with("tls.")
        {
            text.push_str(&format!("{key} = {}\n", row.default));
        }
    }
    text
}

#[test]
fn public_admin_address_needs_a_token() {
    for address in ["0.0.0.0:9883", "[::]:9883", "192.0.2.1:9883"] {
        let text = format!("[admin]\naddress = \"{address}\"");
        let expected = "dunlin.toml:2: admin.address: is reachable from other machines; set \
                        admin.token, or listen on 127.0.0.1";
        assert_eq!(load_errors(&text).trim(), expected);
        let token = "\ntoken = \"0123456789abcdef\"";
        let config = load_valid(&(text + token));
        let token = config.admin.token.as_ref().map(Secret::reveal);
        assert_eq!(token, Some("0123456789abcdef"));
        assert!(!format!("{config:?}").contains("0123456789abcdef"));
        assert!(!print::to_toml(&config).contains("0123456789abcdef"));
    }
    let short = load_errors("[admin]\ntoken = \"hunter2\"");
    let expected = "dunlin.toml:2: admin.token: is too short; use at least 16 characters";
    assert_eq!(short.trim(), expected);
}

#[test]
fn reference_contains_all_keys_and_defaults() {
    let text = every_key();
    let config = load_valid(&text);
    assert_eq!(config, Config::default(), "{text}");

    // If no valid key is similar to an unknown key, the error lists all valid keys.
    let rows = reference::rows();
    for table in [
        "", "access", "limits", "sessions", "logging", "sys", "admin",
    ] {
        let header = if table.is_empty() {
            String::new()
        } else {
            format!("[{table}]\n")
        };
        let output = load_errors(&format!("{header}zzzzzzzzzzzzzzzz = 1"));
        let (_, keys) = output
            .split_once("valid keys are ")
            .expect("list of valid keys");
        for key in keys.split(", ") {
            let path = if table.is_empty() {
                key.to_owned()
            } else {
                format!("{table}.{key}")
            };
            let inside = [format!("{path}."), format!("{path}[]")];
            let named = |row: &reference::KeyReference| {
                row.key == path || inside.iter().any(|start| row.key.starts_with(start))
            };
            assert!(rows.iter().any(named), "{path} is not in the reference");
        }
    }
}

#[test]
fn reference_describes_all_keys() {
    for row in reference::rows() {
        assert!(
            row.meaning.len() > 20 || row.meaning.starts_with("As `"),
            "{}",
            row.key
        );
        assert!(
            row.meaning.ends_with('.'),
            "{} has half a sentence",
            row.key
        );
    }
    let lines = reference::markdown();
    let expected = "| `limits.topic_levels` | a number, from 1 to 65535 | `128` | live | ";
    assert!(lines.contains(expected), "{lines}");
}
