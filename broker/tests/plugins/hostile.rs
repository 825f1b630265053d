//! A hostile plugin: the broker keeps serving other clients, counts the failures, and stops calling a plugin that fails
//! repeatedly.

use std::path::PathBuf;
use std::process::Command;

use dunlin_codec::{Packet, Publish, Qos, ReasonCode};
use dunlin_testkit::{Client, Daemon, LISTENER, id};

/// Attacks implemented by `hostile.c`, in the same order, each with the label `kind` of the metric that counts its
/// failures.
const ATTACKS: [(&str, &str); 7] = [
    ("an endless loop", "deadline"),
    ("an endless recursion", "trap"),
    ("memory without end", "memory"),
    ("a trap", "trap"),
    ("an answer of no type", "answer"),
    ("an answer of 12 MiB", "answer"),
    ("a log line of 10 MB", "answer"),
];

/// Builds the WebAssembly component that performs the attack with this index in [`ATTACKS`]. `.ci/setup` installs the
/// compiler for the C example.
fn component(number: usize, directory: &std::path::Path) -> PathBuf {
    let root = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..");
    let wasm = directory.join("hostile.wasm");
    let script = r#"
        tools=$(rustc --print sysroot)/lib/rustlib/$(rustc -vV | sed -n 's/^host: //p')/bin
        target/clients/c/python/bin/python -m ziglang cc --target=wasm32-freestanding -std=c23 -Os \
            -Wno-infinite-recursion -DDEED="$1" -c broker/tests/plugins/hostile.c -o "$2.o"
        PATH=$tools/gcc-ld:$PATH "$tools/wasm-component-ld" "$2.o" --no-entry -z stack-size=16384 -o "$2"
    "#;
    let mut shell = Command::new("bash");
    shell.args(["-euc", script, "build", &number.to_string()]);
    let built = shell.arg(&wasm).current_dir(root).output().expect("bash");
    let said = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success(), "{said}");
    wasm
}

/// Publishes at QoS 1. Returns the reason code, or `None` if the client is disconnected.
fn publish(client: &mut Client, topic: &str) -> Option<ReasonCode> {
    client.send_if_there(&Packet::Publish(Publish {
        topic,
        qos: Qos::AtLeastOnce,
        packet_id: Some(id(7)),
        ..Publish::default()
    }));
    let frame = client.read_until_gone()?;
    match frame.packet() {
        Packet::Puback(ack) => Some(ack.reason),
        _ => None,
    }
}

#[test]
fn a_hostile_plugin_does_not_affect_other_clients() {
    for (number, (deed, kind)) in ATTACKS.into_iter().enumerate() {
        let directory = tempfile::tempdir().expect("a directory");
        let wasm = component(number, directory.path());
        let mut daemon = Daemon::start(&format!(
            "{LISTENER}[[plugins]]\nname = \"hostile\"\npath = {wasm:?}\n"
        ));
        let mut other = daemon.client("other");
        other.subscribe("good/#", Qos::AtLeastOnce);
        let mut attacker = daemon.client("attacker");
        let reason = publish(&mut attacker, "evil/x");
        assert_eq!(
            reason,
            Some(ReasonCode::ImplementationSpecificError),
            "{deed}"
        );
        other.publish("good/1", b"x", Qos::AtLeastOnce);
        other.expect_message("good/1", b"x");
        let faults = format!("plugin_faults_total{{plugin=\"hostile\",kind=\"{kind}\"}}");
        daemon.expect_metric_at_least(&faults, 1);

        let line = daemon.expect_log("plugin call failed");
        assert!(line.contains("client_id=\"attacker\""), "{line}");
        assert_eq!(line.contains("took longer than 1 ms"), kind == "deadline");
        let line = daemon.expect_log("publish refused");
        assert!(line.contains("plugin hostile failed"), "{line}");

        // Faults for a single client only pause the calls for that client.
        for _ in 0..10 {
            if publish(&mut attacker, "evil/x").is_none() {
                attacker = daemon.client("attacker");
            }
        }
        let line = daemon.expect_log("pausing calls for this client for 1 s");
        assert!(line.contains("client_id=\"attacker\""), "{line}");
        other.publish("good/2", b"x", Qos::AtLeastOnce);
        other.expect_message("good/2", b"x");

        // Wait until the broker stops calling the plugin. After that, each client can only continue with actions that
        // the plugin has already allowed.
        let open = "plugin_breaker_open{plugin=\"hostile\"}";
        let mut attempts = 0;
        while daemon.metric(open) == 0 {
            attempts += 1;
            assert!(attempts < 100, "{deed}: it is asked for ever");
            publish(
                &mut daemon.client(&format!("attacker-{attempts}")),
                "evil/x",
            );
        }
        // All of these anonymous clients have the same address.
        let line = daemon.expect_log("pausing calls for these clients for 1 s");
        assert!(line.contains("hostile"), "{line}");
        other.publish("good/1", b"y", Qos::AtLeastOnce);
        other.expect_message("good/1", b"y");
        let fresh = publish(&mut daemon.client("fresh"), "good/1");
        assert_eq!(fresh, Some(ReasonCode::ImplementationSpecificError));
        let (_, ready) = daemon.http("GET", "/readyz", "");
        assert!(ready.contains("plugin hostile fails"), "{ready}");
        println!(
            "{deed}: refused with 0x83 and counted as {kind}; paused after faults for {attempts} clients"
        );
    }
}
