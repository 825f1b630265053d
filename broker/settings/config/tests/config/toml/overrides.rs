//! Environment variables and options that override the file.

use super::*;

#[test]
fn environment_overrides_file() {
    let (directory, mut request) = request("[[listeners]]\naddress = \"[::]:1\"\nmax_qos = 1");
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
    assert_eq!(config.data_dir, directory.path().join("dunlin-data"));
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
fn alternative_names_behind_a_proxy_cause_a_warning() {
    let (_directory, mut request) = request(
        "[[listeners]]\nproxy_protocol = true\nproxy_tls = \"certificate\"\naccess.use_identity_as_username = true",
    );
    assert_eq!(load(&request).expect("valid").warnings, []);
    request.variables = variables(&[(
        "DUNLIN__LISTENERS__0__ACCESS__USE_IDENTITY_AS_USERNAME",
        "dns",
    )]);
    let warnings = load(&request).expect("valid").warnings;
    assert!(
        warnings[0]
            .to_string()
            .contains("no alternative names in the PROXY header")
    );
}
