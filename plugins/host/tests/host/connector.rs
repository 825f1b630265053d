//! Tests of connectors, with guests in WebAssembly text and servers on loopback.

use std::{
    fs,
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    path::Path,
    sync::Arc,
    thread,
    time::Duration,
};

use dunlin_plugins::{
    BreakerState, BridgeMessage, Cancellation, ConnectorBatch, ConnectorDirection, ConnectorError,
    ConnectorInstance, ConnectorMessage, ConnectorPlugin, FaultKind, MessageMetadata, Outcome,
    Plugin, PluginSettings, PollLimits, Polled, parse_cases, replay,
};

use crate::common::{Guest, TestHost, fault_count};

/// Returns `Ok` without a value, because the memory at this address is zero.
const OK: &str = "(i32.const 32)";

const SPIN: &str = "(loop $forever (br $forever)) unreachable";

/// Connects to `$port`, or returns the error "down". The handle is at address 132.
const CONNECT: &str = "
    (call $connect (i32.const 512) (i32.const 9) (global.get $port) (i32.const 60000) (i32.const 128))
    (if (i32.load8_u (i32.const 128)) (then (return (call $error (i32.const 528) (i32.const 4)))))
    (i32.const 32)";

/// Writes the first payload, and returns the server's reply as the reason for a rejection.
const EXCHANGE: &str = "
    (call $write (i32.load (i32.const 132)) (i32.load offset=8 (local.get $messages))
      (i32.load offset=12 (local.get $messages)) (i32.const 60000) (i32.const 160))
    (call $read (i32.load (i32.const 132)) (i32.const 4096) (i32.const 60000) (i32.const 160))
    (if (i32.load8_u (i32.const 160)) (then (return (call $error (i32.const 528) (i32.const 4)))))
    (i32.store8 (i32.const 4096) (i32.const 2))
    (i64.store (i32.const 4100) (i64.load (i32.const 164)))
    (call $list (i32.const 1))";

/// Bodies of a connector's functions. `$list` returns a number of items at address 4096, and
/// `$error` returns a text. `close` drops the connection, if there is one.
struct Bodies<'a> {
    check: &'a str,
    open: &'a str,
    deliver: &'a str,
    poll: &'a str,
}

const DEFAULT: Bodies<'_> = Bodies {
    check: OK,
    open: OK,
    deliver: "(call $list (local.get $count))",
    poll: "(call $list (i32.const 0))",
};

const CLIENT: Bodies<'_> = Bodies {
    open: CONNECT,
    deliver: EXCHANGE,
    ..DEFAULT
};

/// Connector with a grant for its own server.
struct Fixture {
    host: TestHost,
    server: TcpListener,
    settings: PluginSettings,
}

impl Fixture {
    fn new(bodies: Bodies<'_>) -> Self {
        let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let port = server.local_addr().expect("an address").port();
        let host = TestHost::new();
        let mut settings = host.settings(&guest(&bodies, port).component());
        settings.grants.tcp = vec![format!("127.0.0.1:{port}")];
        Fixture {
            host,
            server,
            settings,
        }
    }

    fn load(&self) -> (Plugin, Arc<ConnectorPlugin>) {
        let plugin = self
            .host
            .host
            .load("fixture", &self.settings)
            .expect("it loads");
        let Plugin::Connector(connector) = plugin.clone() else {
            panic!("a connector");
        };
        (plugin, connector)
    }

    fn start(&self, cancellation: &Cancellation) -> (Plugin, ConnectorInstance) {
        let (plugin, connector) = self.load();
        let mut instance = connector.instance(cancellation).expect("an instance");
        instance.open(ConnectorDirection::Send).expect("it opens");
        (plugin, instance)
    }

    fn accept(&self) -> TcpStream {
        let (stream, _) = self.server.accept().expect("a connection");
        stream
            .set_read_timeout(Some(Duration::from_secs(60)))
            .expect("a timeout");
        stream
    }
}

fn guest(bodies: &Bodies<'_>, port: u16) -> Guest {
    let Bodies {
        check,
        open,
        deliver,
        poll,
    } = bodies;
    let export = "dunlin:plugin/connector@0.1.0#";
    let body = format!(
        r#"(global $port i32 (i32.const {port}))
        (data (i32.const 512) "127.0.0.1") (data (i32.const 528) "down") (data (i32.const 536) "a/+")
        (func $answer (param $is_error i32) (param $at i32) (param $length i32) (result i32)
          (i32.store8 (i32.const 64) (local.get $is_error))
          (i32.store (i32.const 68) (local.get $at))
          (i32.store (i32.const 72) (local.get $length))
          (i32.const 64))
        (func $list (param i32) (result i32) (call $answer (i32.const 0) (i32.const 4096) (local.get 0)))
        (func $error (param i32 i32) (result i32) (call $answer (i32.const 1) (local.get 0) (local.get 1)))
        (func (export "{export}check") (param $direction i32) (result i32) {check})
        (func (export "{export}open") (param i32 i32 i32) (result i32) {open})
        (func (export "{export}deliver") (param i64 i32) (param $messages i32) (param $count i32)
          (param i32 i32) (result i32) {deliver})
        (func (export "{export}poll") (param i32 i32 i32) (result i32) {poll})
        (func (export "{export}commit") (result i32) {OK})
        (func (export "{export}close")
          (if (i32.load (i32.const 132)) (then (call $drop (i32.load (i32.const 132))))))"#
    );
    let tcp = r#"import "dunlin:plugin/tcp@0.1.0""#;
    let five = "(param i32 i32 i32 i32 i32)";
    let mut imports = format!(
        r#"({tcp} "[static]connection.connect" (func $connect {five}))
        ({tcp} "[method]connection.write" (func $write {five}))
        ({tcp} "[method]connection.read" (func $read (param i32 i32 i32 i32)))
        ({tcp} "[resource-drop]connection" (func $drop (param i32)))"#
    );
    // The other guests have only the imports of Dunlin 0.2.0.
    if deliver.contains("$metadata") {
        imports +=
            r#"(import "dunlin:plugin/metadata@0.1.0" "get" (func $metadata (param i32 i32 i32)))"#;
    }
    Guest::new("connector-plugin", body)
        .with_imports(&imports)
        .with_manifest(r#","grants":["tcp"]"#)
}

fn deliver(
    instance: &mut ConnectorInstance,
    payloads: &[&[u8]],
) -> Result<Vec<Outcome>, ConnectorError> {
    let message = |payload| ConnectorMessage {
        message: BridgeMessage::new("a", payload),
        timestamp_ms: 1,
        metadata: MessageMetadata::default(),
    };
    let messages: Vec<_> = payloads.iter().copied().map(message).collect();
    instance.deliver(&ConnectorBatch {
        id: 1,
        attempt: 0,
        messages: &messages,
        settled: &[],
    })
}

fn fault_kind<T: std::fmt::Debug>(result: Result<T, ConnectorError>) -> FaultKind {
    match result {
        Err(ConnectorError::Fault { kind, .. }) => kind,
        other => panic!("{other:?}"),
    }
}

#[test]
fn instances_exchange_data_and_their_reasons_are_cleaned() {
    let fixture = Fixture::new(CLIENT);
    let (plugin, mut instance) = fixture.start(&Cancellation::new());
    let mut server = fixture.accept();
    server
        .write_all("no\n".repeat(400).as_bytes())
        .expect("writable");
    let reason = "no ".repeat(400)[..1_024].to_owned();
    assert_eq!(
        deliver(&mut instance, &[b"hello"]),
        Ok(vec![Outcome::Rejected(reason)])
    );
    assert_eq!((plugin.status().instances, plugin.status().calls), (1, 2));
    instance.close();
    let mut received = String::new();
    server.read_to_string(&mut received).expect("closed");
    assert_eq!(received, "hello");
    assert_eq!(
        (plugin.status().instances, plugin.status().memory_bytes),
        (0, 0)
    );
    assert_eq!(fault_count(&plugin, FaultKind::Trap), 0);
}

#[test]
fn error_answers_keep_the_instance() {
    let mut fixture = Fixture::new(Bodies {
        open: CONNECT,
        ..DEFAULT
    });
    // The guest connects to the address, which this name doesn't grant.
    fixture.settings.grants.tcp = vec!["localhost:*".into()];
    let (plugin, connector) = fixture.load();
    let mut instance = connector
        .instance(&Cancellation::new())
        .expect("an instance");
    assert_eq!(
        instance.open(ConnectorDirection::Send),
        Err(ConnectorError::Answer("down".into()))
    );
    assert_eq!(
        deliver(&mut instance, &[b"a", b"b"]),
        Ok(vec![Outcome::Done; 2])
    );
    assert_eq!(fault_count(&plugin, FaultKind::Trap), 0);
}

#[test]
fn faults_end_the_instance_and_close_its_connections() {
    for (body, kind) in [
        ("unreachable", FaultKind::Trap),
        ("(call $list (i32.const 2))", FaultKind::InvalidAnswer),
        (
            "(drop (memory.grow (i32.const 2048))) unreachable",
            FaultKind::Memory,
        ),
    ] {
        let fixture = Fixture::new(Bodies {
            deliver: body,
            ..CLIENT
        });
        let (plugin, connector) = fixture.load();
        for _ in 0..20 {
            let mut instance = connector
                .instance(&Cancellation::new())
                .expect("an instance");
            instance.open(ConnectorDirection::Send).expect("it opens");
            assert_eq!(fault_kind(deliver(&mut instance, &[b"a"])), kind);
            assert_eq!(fault_kind(instance.commit()), kind);
            assert_eq!(fixture.accept().read(&mut [0]).expect("closed"), 0);
            assert_eq!(plugin.status().instances, 0);
        }
        assert_eq!(fault_count(&plugin, kind), 20);
        assert_eq!(plugin.status().breaker_state, BreakerState::Closed);
    }
}

#[test]
fn endless_calls_end_at_the_deadline() {
    let mut fixture = Fixture::new(Bodies {
        deliver: SPIN,
        ..DEFAULT
    });
    fixture.settings.limits.deadline = Some(Duration::from_secs(1));
    let (_plugin, mut instance) = fixture.start(&Cancellation::new());
    assert_eq!(
        fault_kind(deliver(&mut instance, &[b"a"])),
        FaultKind::Deadline
    );
}

#[test]
fn cancellation_ends_waiting_and_computing() {
    let write_and_spin = format!(
        "(call $write (i32.load (i32.const 132)) (i32.const 528) (i32.const 1) (i32.const 60000)
           (i32.const 160)) {SPIN}"
    );
    for body in [EXCHANGE, &write_and_spin] {
        let (fixture, cancellation) = (
            Fixture::new(Bodies {
                deliver: body,
                ..CLIENT
            }),
            Cancellation::new(),
        );
        let (plugin, mut instance) = fixture.start(&cancellation);
        let call = thread::spawn(move || deliver(&mut instance, &[b"a"]));
        let mut server = fixture.accept();
        server.read_exact(&mut [0]).expect("the call has started");
        cancellation.cancel();
        // The read times out before the plugin's deadline.
        server
            .set_read_timeout(Some(Duration::from_secs(30)))
            .expect("a timeout");
        assert_eq!(server.read(&mut [0]).expect("closed"), 0);
        assert_eq!(
            call.join().expect("no panic"),
            Err(ConnectorError::Cancelled)
        );
        assert_eq!(fault_count(&plugin, FaultKind::Deadline), 0);
    }
}

#[test]
fn polled_messages_are_validated() {
    // Returns two messages with the topics "down" and "a/+".
    let poll =
        "(i32.store (i32.const 4096) (i32.const 528)) (i32.store (i32.const 4100) (i32.const 4))
        (i32.store (i32.const 4184) (i32.const 536)) (i32.store (i32.const 4188) (i32.const 3))
        (call $list (i32.const 2))";
    let (_plugin, mut instance) =
        Fixture::new(Bodies { poll, ..DEFAULT }).start(&Cancellation::new());
    let limits = |max_messages| PollLimits {
        max_messages,
        max_bytes: 1_000,
        wait: Duration::ZERO,
    };
    let polled = instance.poll(limits(2)).expect("messages");
    assert!(matches!(&polled[0], Polled::Message(message) if message.topic == "down"));
    assert!(matches!(&polled[1], Polled::Invalid { topic, .. } if topic == "a/+"));
    assert_eq!(instance.commit(), Ok(()));
    assert_eq!(
        fault_kind(instance.poll(limits(1))),
        FaultKind::InvalidAnswer
    );
}

#[test]
fn check_reports_unsupported_directions() {
    let check = "(if (result i32) (local.get $direction)
        (then (call $error (i32.const 528) (i32.const 4))) (else (i32.const 32)))";
    let (_plugin, connector) = Fixture::new(Bodies { check, ..DEFAULT }).load();
    assert_eq!(connector.check(ConnectorDirection::Send), Ok(()));
    assert_eq!(
        connector
            .check(ConnectorDirection::Receive)
            .map_err(|error| error.to_string()),
        Err("down".into())
    );
}

#[test]
fn check_and_configure_have_no_network() {
    let fixture = Fixture::new(Bodies {
        check: CONNECT,
        ..DEFAULT
    });
    let error = fixture
        .load()
        .1
        .check(ConnectorDirection::Send)
        .expect_err("a trap")
        .to_string();
    assert!(error.contains("may not use the network"), "{error}");
    let port = fixture.server.local_addr().expect("an address").port();
    let component = guest(&DEFAULT, port).with_configure(CONNECT).component();
    fs::write(&fixture.settings.path, component).expect("writable");
    let error = fixture.host.load_error(&fixture.settings).to_string();
    assert!(error.contains("may not use the network"), "{error}");
    fixture.server.set_nonblocking(true).expect("an option");
    assert!(fixture.server.accept().is_err());
}

#[test]
fn missing_and_invalid_grants_are_rejected() {
    let mut fixture = Fixture::new(DEFAULT);
    for (tcp, http, expected) in [
        (None, None, "needs the grant tcp"),
        (
            Some("localhost"),
            None,
            "grants.tcp: \"localhost\": the port is missing",
        ),
        (Some("localhost:1"), Some("*"), "grants.http: "),
    ] {
        fixture.settings.grants.tcp = tcp.into_iter().map(String::from).collect();
        fixture.settings.grants.http = http.into_iter().map(String::from).collect();
        let error = fixture.host.load_error(&fixture.settings).to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn messages_that_fit_can_be_delivered() {
    let (plugin, connector) = Fixture::new(DEFAULT).load();
    let payload = vec![0; 32 << 20];
    let error = connector
        .fits(&BridgeMessage::new("a", &payload))
        .expect_err("too large")
        .to_string();
    assert!(error.contains("limits.memory"), "{error}");
    assert_eq!(fault_count(&plugin, FaultKind::Oversized), 1);
    let payload = &payload[1_000..];
    assert_eq!(connector.fits(&BridgeMessage::new("a", payload)), Ok(()));
    let mut instance = connector
        .instance(&Cancellation::new())
        .expect("an instance");
    assert_eq!(deliver(&mut instance, &[payload]), Ok(vec![Outcome::Done]));
}

#[test]
fn cases_use_recorded_servers() {
    let (plugin, _) = Fixture::new(CLIENT).load();
    for (fields, passes) in [
        (
            r#""tcp": [["no"]], "expect": {"outcomes": [{"rejected": "no"}], "sent": ["x"]}"#,
            true,
        ),
        (
            r#""tcp": [["no"]], "expect": {"outcomes": ["done"]}"#,
            false,
        ),
        (
            r#""tcp": [{"greeting": "hi ", "replies": ["no"]}], "expect": {"outcomes": [{"rejected": "hi no"}]}"#,
            true,
        ),
        (
            r#""tcp": [{"close": true}], "expect": {"outcomes": [{"rejected": ""}], "sent": [""]}"#,
            true,
        ),
        (
            r#""tcp": [[]], "expect": {"error": "down", "sent": ["x"]}"#,
            true,
        ),
        (r#""expect": {"error": true, "sent": []}"#, true),
        (r#""expect": {"sent": []}"#, false),
    ] {
        let line =
            format!(r#"{{"deliver": {{"batch": [{{"topic": "a", "payload": "x"}}]}}, {fields}}}"#);
        let case = &parse_cases(&line).expect("valid")[0];
        let result = replay(&plugin, case).expect("a connector");
        assert_eq!(result.passed, passes, "{fields}: {}", result.actual);
    }
}

#[test]
fn included_connectors_pass_their_cases() {
    let directory = tempfile::tempdir().expect("a directory");
    let cache = directory.path().join("compiled");
    dunlin_testkit::plugin_code::provide(&cache);
    let test_host = TestHost::with_code_cache(Some(cache.clone()));
    let plugins = Path::new(env!("CARGO_MANIFEST_DIR")).join("../builtin");
    for name in ["influx", "kafka", "postgres"] {
        let mut settings = PluginSettings::new(plugins.join(format!("../dist/{name}.wasm")));
        let config = fs::read(plugins.join(name).join("config.json")).expect("readable");
        settings.config = serde_json::from_slice(&config).expect("JSON");
        // Test cases only reach their recorded servers.
        settings.grants.http = vec!["http://server.invalid".into()];
        settings.grants.tcp = vec!["server.invalid:*".into()];
        (settings.grants.random, settings.grants.crypto) = (true, true);
        settings.cases = Some(plugins.join(name).join("cases.jsonl"));
        test_host
            .host
            .load(name, &settings)
            .expect("the cases pass");
    }
    dunlin_testkit::plugin_code::share(&cache);
}

#[test]
fn connectors_and_their_test_cases_get_the_metadata_of_messages() {
    // Rejects the first three messages with the ID, the client ID and the user name, respectively.
    let reject = |index: u32| {
        let at = 4096 + 12 * index;
        format!(
            "(call $metadata (i32.const {index}) (i32.const {index}) (i32.const {at}))
            (i32.store8 (i32.const {at}) (i32.mul (i32.load8_u (i32.const {at})) (i32.const 2)))"
        )
    };
    let deliver = [0, 1, 2].map(reject).concat() + "(call $list (i32.const 3))";
    let (plugin, _) = Fixture::new(Bodies {
        deliver: &deliver,
        ..DEFAULT
    })
    .load();
    let cases = r#"
        {"deliver": {"batch": [{"topic": "a", "message_id": "0a"}, {"topic": "a", "client_id": "pump"}, {"topic": "a", "username": "alice"}]}, "expect": {"outcomes": [{"rejected": "0a"}, {"rejected": "pump"}, {"rejected": "alice"}]}}
        {"deliver": {"batch": [{"topic": "a"}, {"topic": "a"}, {"topic": "a"}]}, "expect": {"outcomes": [{"rejected": "00000000000000000000000000000001"}, "done", "done"]}}
        {"deliver": {"batch": [{"topic": "a", "message_id": null}, {"topic": "a"}, {"topic": "a"}]}, "expect": {"outcomes": ["done", "done", "done"]}}"#;
    let cases = parse_cases(cases).expect("valid cases");
    assert_eq!(cases.len(), 3);
    for case in &cases {
        let result = replay(&plugin, case).expect("a connector");
        assert!(result.passed, "{}", result.actual);
    }
}
