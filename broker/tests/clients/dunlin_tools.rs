//! Compares `dunlin pub` and `dunlin sub` with Mosquitto's clients, which they can replace.

use std::process::{Command, Stdio};

use dunlin_testkit::{Program, free_port, input};

use crate::broker::{ADA, Broker, dunlin_command};
use crate::mosquitto::{mosquitto_command, publish, received_messages, subscribe};

/// Returns a command for `dunlin pub` or `dunlin sub`.
fn dunlin_tool(verb: &str, port: &str, arguments: &[&str]) -> Command {
    let mut command = dunlin_command();
    command.args([verb, "-h", "127.0.0.1", "-p", port]);
    command.args(arguments).stdin(Stdio::null());
    command
}

/// Starts `dunlin sub` and waits until it has subscribed.
fn subscribe_with_dunlin(port: &str, arguments: &[&str]) -> Program {
    let arguments = [&["-d", "-W", "60", "-F", "> %t %q %r %p"], arguments].concat();
    let mut program = Program::start(&mut dunlin_tool("sub", port, &arguments));
    program.line_with("Subscribed");
    program
}

fn exit_code(mut command: Command) -> Option<i32> {
    let output = command.output().expect("it starts");
    assert!(
        !output.stderr.is_empty(),
        "{command:?} should print an error"
    );
    output.status.code()
}

#[test]
fn messages_pass_between_both_tools() {
    let broker = Broker::start();
    let port = &broker.port(0);
    let lines = ["one", "", "three, and the last without a line end"];
    for version in ["31", "311", "5"] {
        for qos in ["0", "1", "2"] {
            let same = ["-V", version, "-q", qos, "-t", "a/b"];
            let count = [&same[..], &["-C", "6"]].concat();
            let subscribers = [subscribe_with_dunlin(port, &count), subscribe(port, &count)];
            for mut publisher in [
                dunlin_tool("pub", port, &[&same[..], &["-l"]].concat()),
                mosquitto_command("mosquitto_pub", port, &[&same[..], &["-l"]].concat()),
            ] {
                Program::start(publisher.stdin(input(&lines.join("\n")))).succeed();
            }
            let expected = lines.map(|line| format!("a/b {qos} 0 {line}"));
            let expected = [expected.clone(), expected].concat();
            for subscriber in subscribers {
                assert_eq!(received_messages(subscriber), expected, "version {version}");
            }
        }
    }
}

#[test]
fn exit_codes_and_output_are_the_same() {
    let broker = Broker::with_users(&[ADA]);
    let port = &broker.port(0);
    let unused_port = free_port();
    let login = ["-u", ADA.0, "-P", ADA.1];
    publish(
        port,
        &[&login[..], &["-t", "t", "-m", "kept", "-r", "-q", "1"]].concat(),
    );
    let unused_port = unused_port.to_string();
    let cases: [(&str, &str, Vec<&str>); 5] = [
        ("pub", &unused_port, vec!["-t", "t", "-m", "m"]),
        ("pub", port, vec!["-t", "t", "-m", "m"]),
        ("sub", port, vec!["-t", "t", "-V", "5"]),
        (
            "sub",
            port,
            [&login[..], &["-t", "nothing", "-W", "1"]].concat(),
        ),
        (
            "pub",
            port,
            [&login[..], &["-t", "a/#", "-m", "m"]].concat(),
        ),
    ];
    for (verb, port, arguments) in cases {
        let expected = exit_code(mosquitto_command(
            &format!("mosquitto_{verb}"),
            port,
            &arguments,
        ));
        let code = exit_code(dunlin_tool(verb, port, &arguments));
        assert_eq!(code, expected, "{verb} {arguments:?}");
    }
    for format in [
        &[][..],
        &["-v"],
        &["-F", "%t|%x|%l|%q|%r|%%"],
        &["-v", "-F", "%5t|%-5t|%05l|%-5l|%.1t|%15p|@@"],
    ] {
        let arguments = [&login[..], &["-t", "t", "-C", "1"], format].concat();
        let expected =
            Program::start(&mut mosquitto_command("mosquitto_sub", port, &arguments)).succeed();
        let output = Program::start(&mut dunlin_tool("sub", port, &arguments)).succeed();
        assert_eq!(output, expected, "{format:?}");
    }
}

#[test]
fn retained_messages_are_removed_on_receipt() {
    let broker = Broker::start();
    let port = &broker.port(0);
    for topic in ["a/1", "a/2", "kept"] {
        publish(port, &["-t", topic, "-m", "old", "-r", "-q", "1"]);
    }
    let remove = ["-t", "#", "-T", "kept", "--remove-retained", "-C", "2"];
    Program::start(&mut dunlin_tool("sub", port, &remove)).succeed();
    let left = subscribe_with_dunlin(port, &["-t", "#", "-C", "2", "--retain-as-published"]);
    publish(port, &["-t", "a/1", "-m", "new", "-r", "-q", "1"]);
    assert_eq!(received_messages(left), ["kept 0 1 old", "a/1 0 1 new"]);
}

#[test]
fn passwords_can_be_passed_without_arguments() {
    let broker = Broker::with_users(&[ADA]);
    let url = format!("ws://127.0.0.1:{}/mqtt", broker.port(1));
    let mut command = dunlin_command();
    command.args(["sub", "-L", &url, "-u", ADA.0, "-t", "t", "-C", "1", "-d"]);
    let mut subscriber = Program::start(command.env("MQTT_PASSWORD", ADA.1));
    subscriber.line_with("Subscribed");
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), format!("{}\n", ADA.1)).expect("a file");
    // This payload is so long that `dunlin pub` needs several reads and writes for it.
    let payload = "x".repeat(300_000);
    let mut command = dunlin_command();
    command.args(["pub", "-L", &url, "-u", ADA.0, "-t", "t", "-s", "-q", "2"]);
    command.arg("--password-file").arg(file.path());
    Program::start(command.stdin(input(&payload))).succeed();
    assert_eq!(subscriber.line_with("xxx"), payload);
    subscriber.succeed();
}

#[test]
fn properties_of_version_5() {
    let broker = Broker::start();
    let port = &broker.port(0);
    let subscriber = subscribe_with_dunlin(port, &["-t", "p", "-C", "1", "-F", "> %C|%P|%R|%D|%p"]);
    let mut arguments = vec!["-t", "p", "-m", "-5"];
    for property in [
        &["content-type", "text/plain"][..],
        &["user-property", "colour", "red"],
        &["response-topic", "r"],
        &["correlation-data", "c"],
    ] {
        arguments.extend([&["-D", "publish"], property].concat());
    }
    Program::start(&mut dunlin_tool("pub", port, &arguments)).succeed();
    assert_eq!(
        received_messages(subscriber),
        ["text/plain|colour:red|r|c|-5"]
    );
}
