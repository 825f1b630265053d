//! Tests with mosquitto_pub, mosquitto_sub and mosquitto_rr. Debian builds them without WebSocket support.

use std::process::{Command, Stdio};

use dunlin_testkit::{Program, input, scaled};

use crate::broker::{Broker, temp_dir};
use crate::tls;

/// Returns a command for one of Mosquitto's clients.
pub fn mosquitto_command(name: &str, port: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(name);
    command
        .args(["-h", "127.0.0.1", "-p", port])
        .args(arguments);
    command.stdin(Stdio::null());
    command
}

/// Runs mosquitto_pub and waits until it succeeds.
pub fn publish(port: &str, arguments: &[&str]) {
    Program::start(&mut mosquitto_command("mosquitto_pub", port, arguments)).succeed();
}

/// Starts mosquitto_sub and waits until it has subscribed.
pub fn subscribe(port: &str, arguments: &[&str]) -> Program {
    let mut program = start_subscriber(port, arguments);
    program.line_with("Subscribed");
    program
}

/// Starts mosquitto_sub with debug output and line buffering.
pub fn start_subscriber(port: &str, arguments: &[&str]) -> Program {
    let mut command = Command::new("stdbuf");
    command.args(["-oL", "mosquitto_sub", "-h", "127.0.0.1", "-p", port]);
    command.args(["-d", "-W", "60", "-F", "> %t %q %r %p"]);
    Program::start(command.args(arguments).stdin(Stdio::null()))
}

/// Waits for the end of a subscriber started with `-C`. Returns topic, QoS, retain flag and payload of each message.
pub fn received_messages(subscriber: Program) -> Vec<String> {
    let output = subscriber.succeed();
    let messages = output.iter().filter_map(|line| line.strip_prefix("> "));
    messages.map(str::to_owned).collect()
}

#[test]
fn every_version_and_qos_in_order() {
    let broker = Broker::start();
    let port = &broker.port(0);
    let count = scaled(20);
    let lines: Vec<String> = (0..count).map(|number| format!("line {number}")).collect();
    for version in ["31", "311", "5"] {
        for qos in ["0", "1", "2"] {
            let same = ["-V", version, "-q", qos, "-t", "a/b"];
            let wanted = count.to_string();
            let subscriber = subscribe(port, &[&same[..], &["-C", &wanted]].concat());
            let mut publisher =
                mosquitto_command("mosquitto_pub", port, &[&same[..], &["-l"]].concat());
            Program::start(publisher.stdin(input(&lines.join("\n")))).succeed();
            let expected: Vec<_> = lines
                .iter()
                .map(|line| format!("a/b {qos} 0 {line}"))
                .collect();
            assert_eq!(received_messages(subscriber), expected, "version {version}");
        }
    }
}

#[test]
fn retained_messages_are_kept_and_cleared() {
    let broker = Broker::start();
    let port = &broker.port(0);
    publish(port, &["-t", "room/1/light", "-m", "on", "-r", "-q", "1"]);
    publish(port, &["-t", "room/2/light", "-m", "off", "-r", "-q", "2"]);
    let subscriber = subscribe(port, &["-t", "room/+/light", "-q", "2", "-C", "2"]);
    let mut messages = received_messages(subscriber);
    messages.sort();
    assert_eq!(messages, ["room/1/light 1 1 on", "room/2/light 2 1 off"]);

    publish(port, &["-t", "room/1/light", "-n", "-r", "-q", "1"]);
    let subscriber = subscribe(port, &["-t", "room/+/light", "-C", "2"]);
    publish(port, &["-t", "room/3/light", "-m", "last"]);
    let messages = received_messages(subscriber);
    assert_eq!(messages, ["room/2/light 0 1 off", "room/3/light 0 0 last"]);
}

#[test]
fn the_will_of_a_killed_client_is_published() {
    let broker = Broker::start();
    let port = &broker.port(0);
    for version in ["31", "311", "5"] {
        let subscriber = subscribe(port, &["-t", "will", "-q", "1", "-C", "1"]);
        let will = [
            "--will-topic",
            "will",
            "--will-payload",
            "gone",
            "--will-qos",
            "1",
        ];
        let client = subscribe(port, &[&["-V", version, "-t", "x"], &will[..]].concat());
        drop(client);
        assert_eq!(
            received_messages(subscriber),
            ["will 1 0 gone"],
            "version {version}"
        );
    }
}

#[test]
fn messages_are_queued_for_an_offline_client() {
    let broker = Broker::start();
    let port = &broker.port(0);
    for (version, session) in [("31", &[][..]), ("311", &[]), ("5", &["-x", "300"])] {
        let id = format!("sleeper{version}");
        let same = ["-V", version, "-c", "-i", &id, "-t", "news", "-q", "1"];
        let same = [&same[..], session].concat();
        Program::start(&mut mosquitto_command(
            "mosquitto_sub",
            port,
            &[&same[..], &["-E"]].concat(),
        ))
        .succeed();
        publish(port, &["-t", "news", "-m", "one", "-q", "2"]);
        publish(port, &["-t", "news", "-m", "two", "-q", "1"]);
        // Don't wait for the SUBACK, because queued messages may arrive before it.
        let reconnected = start_subscriber(port, &[&same[..], &["-C", "2"]].concat());
        assert_eq!(
            received_messages(reconnected),
            ["news 1 0 one", "news 1 0 two"],
            "version {version}"
        );
    }
}

#[test]
fn request_and_response() {
    let broker = Broker::start();
    let port = &broker.port(0);
    let mut responder = subscribe(port, &["-V", "5", "-t", "questions", "-F", "> %R %D %p"]);
    let arguments = [
        "-t",
        "questions",
        "-e",
        "answers/1",
        "-m",
        "6 x 7?",
        "-D",
        "publish",
    ];
    let arguments = [&arguments[..], &["correlation-data", "c1", "-W", "60"]].concat();
    let requester = Program::start(&mut mosquitto_command("mosquitto_rr", port, &arguments));
    let question = responder.line_with("> ");
    assert_eq!(question, "> answers/1 c1 6 x 7?");
    let answer = ["-V", "5", "-t", "answers/1", "-m", "42"];
    publish(
        port,
        &[&answer[..], &["-D", "publish", "correlation-data", "c1"]].concat(),
    );
    assert_eq!(requester.succeed(), ["42"]);
}

#[test]
fn properties_of_version_5() {
    let broker = Broker::start();
    let port = &broker.port(0);
    let arguments = ["-V", "5", "-t", "p", "-C", "1", "-F", "> %C|%P|%E|%p"];
    let subscriber = subscribe(port, &arguments);
    let mut arguments = vec!["-V", "5", "-t", "p", "-m", "{}"];
    for property in [
        &["content-type", "application/json"][..],
        &["user-property", "colour", "red"],
        &["message-expiry-interval", "600"],
    ] {
        arguments.extend([&["-D", "publish"], property].concat());
    }
    publish(port, &arguments);
    assert_eq!(
        received_messages(subscriber),
        ["application/json|colour:red|600|{}"]
    );
}

#[test]
fn a_shared_subscription_delivers_each_message_once() {
    let broker = Broker::start();
    let port = &broker.port(0);
    let count = scaled(10);
    let half = count.to_string();
    let member = || {
        subscribe(
            port,
            &["-V", "5", "-q", "1", "-t", "$share/crew/job", "-C", &half],
        )
    };
    let members = [member(), member()];
    let lines: Vec<String> = (0..2 * count).map(|number| number.to_string()).collect();
    let mut publisher = mosquitto_command("mosquitto_pub", port, &["-q", "1", "-t", "job", "-l"]);
    Program::start(publisher.stdin(input(&lines.join("\n")))).succeed();
    let mut numbers: Vec<usize> = members
        .into_iter()
        .flat_map(received_messages)
        .map(|message| message["job 1 0 ".len()..].parse().expect("a number"))
        .collect();
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..2 * count));
}

#[test]
fn tls_requires_the_right_authority() {
    let directory = temp_dir();
    let [trusted, other] = tls::write_certificates(&directory);
    let broker = Broker::with_config(directory, &tls::listener(""), 1);
    let port = &broker.port(0);

    let subscriber = subscribe(
        port,
        &[
            "-h",
            "localhost",
            "-t",
            "t",
            "-q",
            "2",
            "-C",
            "1",
            "--cafile",
            &trusted,
        ],
    );
    let message = [
        "-h",
        "localhost",
        "-t",
        "t",
        "-m",
        "secret",
        "-q",
        "2",
        "--cafile",
    ];
    publish(port, &[&message[..], &[&trusted]].concat());
    assert_eq!(received_messages(subscriber), ["t 2 0 secret"]);
    let refused = [&message[..], &[&other]].concat();
    Program::start(&mut mosquitto_command("mosquitto_pub", port, &refused)).fail();
}
