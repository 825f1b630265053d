//! Migration from Mosquitto with its configuration, password and persistence files.

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use dunlin_testkit::{Program, free_port};
use tempfile::TempDir;

use crate::broker::{ADA, Broker, dunlin_command, passwd, temp_dir};
use crate::mosquitto::{mosquitto_command, publish, received_messages, start_subscriber};
use crate::python;

/// Starts a broker from a `mosquitto.conf` with an MQTT listener, a WebSocket listener and a password file.
fn broker(directory: TempDir) -> Broker {
    let [tcp, websockets] = [(); 2].map(|()| free_port());
    let conf = format!(
        "allow_anonymous false\n\
         password_file {users}\n\
         listener {tcp} 127.0.0.1\n\
         listener {websockets} 127.0.0.1\n\
         protocol websockets\n",
        users = directory.path().join("users").display(),
    );
    std::fs::write(directory.path().join("mosquitto.conf"), conf).expect("a file");
    Broker::serve(directory, &["--mosquitto-conf", "mosquitto.conf"], 2)
}

/// Tests a broker with a Python client over TCP and over WebSocket, and checks that invalid logins are refused.
fn test_both_listeners(directory: TempDir) {
    let broker = broker(directory);
    python::run("paho-2", "2", [&broker.port(0), &broker.port(1)]);
    let login = ["-t", "t", "-m", "m", "-u", ADA.0, "-P"];
    for (login, refusal) in [
        ([&login[..], &["wrong"]].concat(), "Connection Refused"),
        (vec!["-t", "t", "-m", "m"], "Connection Refused"),
    ] {
        let refused = Program::start(&mut mosquitto_command(
            "mosquitto_pub",
            &broker.port(0),
            &login,
        ))
        .fail();
        assert!(refused.contains(refusal), "{refused}");
    }
}

#[test]
fn password_files_of_mosquitto_passwd() {
    for format in ["sha512", "sha512-pbkdf2"] {
        let directory = temp_dir();
        let users = directory.path().join("users");
        let mut tool = Command::new("mosquitto_passwd");
        tool.args(["-H", format, "-c", "-b"])
            .arg(&users)
            .args([ADA.0, ADA.1]);
        Program::start(&mut tool).succeed();
        test_both_listeners(directory);
    }
}

/// An invalid line in a password file, here with a plain-text password, does not affect other users.
#[test]
fn password_files_of_dunlin_passwd() {
    let directory = temp_dir();
    let users = directory.path().join("users");
    std::fs::write(&users, "bob:in clear\n").expect("a file");
    passwd(&users, ADA.0, ADA.1);
    test_both_listeners(directory);
}

/// Starts a broker from a `mosquitto.conf` that consists of one listener and the lines in `conf`.
fn configured(directory: TempDir, conf: &str) -> Broker {
    let port = free_port();
    let conf = format!("listener {port} 127.0.0.1\n{conf}");
    std::fs::write(directory.path().join("mosquitto.conf"), conf).expect("a file");
    Broker::serve(directory, &["--mosquitto-conf", "mosquitto.conf"], 1)
}

fn refused(port: &str, arguments: &[&str]) -> String {
    let arguments = [&["-t", "t", "-m", "m"], arguments].concat();
    Program::start(&mut mosquitto_command("mosquitto_pub", port, &arguments)).fail()
}

/// Some devices, such as those with Tasmota, send an empty user name if none is configured. The broker treats them as
/// anonymous clients.
#[test]
fn an_empty_user_name_counts_as_none() {
    let directory = temp_dir();
    passwd(&directory.path().join("users"), ADA.0, ADA.1);
    let rules = "topic readwrite open/#\nuser ada\ntopic readwrite #\n";
    std::fs::write(directory.path().join("acl"), rules).expect("a file");
    let conf = "allow_anonymous true\npassword_file users\nacl_file acl\n";
    let broker = configured(directory, conf);
    let port = &broker.port(0);
    for login in [&["-u", ""][..], &["-u", "", "-P", "any"]] {
        for topic in ["open/a", "closed/a"] {
            let message = [
                "-t",
                topic,
                "-m",
                login.last().unwrap_or(&""),
                "-r",
                "-q",
                "1",
            ];
            publish(port, &[login, &message].concat());
        }
    }
    let ada = ["-u", ADA.0, "-P", ADA.1, "-t", "#", "-W", "1"];
    let client = start_subscriber(port, &[&ada[..], &["-C", "1"]].concat());
    assert_eq!(received_messages(client), ["open/a 0 1 any"]);
    assert!(refused(port, &["-u", ADA.0]).contains("refused"));
}

#[test]
fn excluded_versions_and_long_keep_alives_are_refused() {
    let conf = "allow_anonymous true\naccept_protocol_versions 4, 5\nmax_keepalive 60\n";
    let broker = configured(temp_dir(), conf);
    let port = &broker.port(0);
    let old = refused(port, &["-V", "mqttv31"]);
    assert!(old.contains("unacceptable protocol version"), "{old}");
    let long = refused(port, &["-V", "mqttv311", "-k", "61"]);
    assert!(long.contains("identifier rejected"), "{long}");
    for fits in [
        &["-V", "mqttv311", "-k", "60"],
        &["-V", "mqttv5", "-k", "61"],
    ] {
        publish(port, &[&["-t", "t", "-m", "m"], &fits[..]].concat());
    }
}

/// Starts a broker from a `mosquitto.conf` with directives for persistence and queues.
fn persistent(directory: TempDir) -> Broker {
    let conf = format!(
        "allow_anonymous true\npersistence true\npersistence_location {location}\n\
         autosave_interval 300\nqueue_qos0_messages true\nmax_queued_messages 3\n\
         persistent_client_expiration 1h\n",
        location = directory.path().join("state").display(),
    );
    configured(directory, &conf)
}

/// The broker creates missing directories for its PID file and its log, because /run is empty after each boot.
#[test]
fn missing_directories_for_pid_file_and_log_are_created() {
    let directory = temp_dir();
    let port = free_port();
    let conf = format!("listener {port} 127.0.0.1\npid_file run/m/pid\nlog_dest file log/m/log\n");
    std::fs::write(directory.path().join("mosquitto.conf"), conf).expect("a file");
    let mut command = dunlin_command();
    command.args(["serve", "--mosquitto-conf", "mosquitto.conf"]);
    let program = Program::start(command.current_dir(&directory));
    let [pid, log] = ["run/m/pid", "log/m/log"].map(|file| directory.path().join(file));
    let until = Instant::now() + Duration::from_secs(60);
    // The file is empty between its creation and the write.
    while !pid.metadata().is_ok_and(|file| file.len() > 0) && Instant::now() < until {
        thread::sleep(Duration::from_millis(10));
    }
    let written = std::fs::read_to_string(pid).expect("the process id");
    assert!(written.trim().parse::<u32>().is_ok() && log.exists());
    program.signal("TERM");
    program.succeed();
}

/// Queued and retained messages survive a restart. In a full queue, a message at QoS 1 or 2 replaces one at QoS 0.
#[test]
fn persistent_state_survives_a_restart() {
    let broker = persistent(temp_dir());
    let port = &broker.port(0);
    let persistent_client = ["-c", "-i", "away", "-q", "1", "-t", "queued/#"];
    Program::start(&mut mosquitto_command(
        "mosquitto_sub",
        port,
        &[&persistent_client[..], &["-E"]].concat(),
    ))
    .succeed();
    for (number, qos) in ["0", "1", "0", "1"].into_iter().enumerate() {
        let topic = format!("queued/{number}");
        publish(port, &["-t", &topic, "-q", qos, "-m", "x"]);
    }
    publish(port, &["-t", "kept", "-r", "-q", "1", "-m", "y"]);
    let broker = persistent(broker.stop());
    let port = &broker.port(0);
    let client = start_subscriber(port, &[&persistent_client[..], &["-C", "3"]].concat());
    let expected = ["queued/1 1 0 x", "queued/2 0 0 x", "queued/3 1 0 x"];
    assert_eq!(received_messages(client), expected);
    let client = start_subscriber(port, &["-t", "kept", "-C", "1"]);
    assert_eq!(received_messages(client), ["kept 0 1 y"]);
}

/// Imports sessions, queued messages and retained messages from `mosquitto.db`.
#[test]
fn persistent_state_of_mosquitto_is_imported() {
    let directory = temp_dir();
    let port = free_port();
    let conf = format!(
        "listener {port} 127.0.0.1\nallow_anonymous true\npersistence true\n\
         persistence_location {}/\nuser root\n",
        directory.path().display()
    );
    std::fs::write(directory.path().join("mosquitto.conf"), conf).expect("a file");
    let mut mosquitto = Command::new("mosquitto");
    let mosquitto = mosquitto.args(["-c", "mosquitto.conf"]);
    let mut mosquitto = Program::start(mosquitto.current_dir(&directory));
    mosquitto.line_with("running");
    let port = &port.to_string();
    let persistent_client = ["-c", "-i", "away", "-q", "2", "-t", "queued/#"];
    let leaves = [&persistent_client[..], &["-E"]].concat();
    Program::start(&mut mosquitto_command("mosquitto_sub", port, &leaves)).succeed();
    for (topic, qos) in [("queued/1", "1"), ("queued/2", "2")] {
        publish(port, &["-t", topic, "-q", qos, "-m", "x"]);
    }
    let properties = ["-V", "5", "-D", "publish", "content-type", "text/plain"];
    let kept = ["-t", "kept", "-r", "-q", "1", "-m", "y"];
    publish(port, &[&kept[..], &properties].concat());
    mosquitto.signal("TERM");
    mosquitto.succeed();

    let import = || {
        let mut import = dunlin_command();
        import.args(["import-mosquitto", "mosquitto.db"]);
        Program::start(import.current_dir(&directory))
    };
    let expected = "dunlin-data: 1 session, 2 queued messages, 1 retained message";
    assert_eq!(import().succeed(), [expected]);
    assert!(import().fail().contains("already contains a store"));

    let broker = Broker::with_settings(directory, "");
    let port = &broker.port(0);
    publish(port, &["-t", "queued/3", "-q", "2", "-m", "z"]);
    let client = start_subscriber(port, &[&persistent_client[..], &["-C", "3"]].concat());
    let expected = ["queued/1 1 0 x", "queued/2 2 0 x", "queued/3 2 0 z"];
    assert_eq!(received_messages(client), expected);
    let client = start_subscriber(port, &["-t", "kept", "-C", "1"]);
    assert_eq!(received_messages(client), ["kept 0 1 y"]);
}
