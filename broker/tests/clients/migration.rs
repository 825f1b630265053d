//! `dunlin import-mosquitto --install` and `--undo`, and the queues of Mosquitto's bridges.

mod machine;

use std::fs;
use std::net::TcpListener;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;

use dunlin_testkit::{Program, free_port};

use self::machine::{Machine, PACKAGED};
use crate::broker::{Broker, dunlin_command, temp_dir};
use crate::mosquitto::{mosquitto_command, publish, received_messages, start_subscriber};
use crate::tls::write_certificates;

const MOSQUITTO_ON: [&str; 2] = ["mosquitto.service.enabled", "mosquitto.service.active"];
const DUNLIN_ON: [&str; 2] = ["dunlin.service.enabled", "dunlin.service.active"];
const OFFLINE_CLIENT: [&str; 7] = ["-c", "-i", "offline", "-q", "1", "-t", "home/#"];

fn create_session(port: &str, login: &[&str]) {
    let arguments = [&OFFLINE_CLIENT[..], login, &["-E"]].concat();
    Program::start(&mut mosquitto_command("mosquitto_sub", port, &arguments)).succeed();
}

fn publish_door(port: &str, login: &[&str], payload: &str) {
    publish(
        port,
        &[login, &["-t", "home/door", "-q", "1", "-m", payload]].concat(),
    );
}

/// Resumes the session and asserts that it receives the messages with these payloads.
#[track_caller]
fn assert_queued(port: &str, login: &[&str], payloads: &[&str]) {
    let count = payloads.len().to_string();
    let arguments = [&OFFLINE_CLIENT[..], login, &["-C", &count]].concat();
    let expected: Vec<_> = payloads
        .iter()
        .map(|text| format!("home/door 1 0 {text}"))
        .collect();
    assert_eq!(
        received_messages(start_subscriber(port, &arguments)),
        expected
    );
}

#[track_caller]
fn assert_contains(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "{part}:\n{output}");
    }
}

/// Starts Mosquitto and queues a message for an offline client.
fn start_with_message(machine: &Machine) {
    machine.systemctl("start", "mosquitto.service");
    create_session(&machine.port, &[]);
    publish_door(&machine.port, &[], "open");
}

#[test]
fn install_and_undo_can_be_repeated() {
    let machine = Machine::new();
    let port = &machine.port;
    start_with_message(&machine);
    publish(port, &["-t", "kept", "-r", "-q", "1", "-m", "y"]);
    fs::create_dir_all(machine.path("var/lib/dunlin/data")).expect("a directory");
    machine.write("var/lib/dunlin/data/earlier", "data");
    machine.systemctl("enable", "dunlin.socket");
    let (units, configuration) = (machine.units(), machine.files("etc/mosquitto"));

    let output = machine.import("--install").succeed();
    assert!(output.len() <= 10, "{output:#?}");
    let counts = "1 session, 1 queued message, 1 retained message";
    assert_contains(
        &output.join("\n"),
        &[
            counts,
            "PID file and log file",
            "To spare an SD card",
            "migrated   nothing",
            "--undo",
        ],
    );
    assert_eq!(machine.units(), DUNLIN_ON);
    assert_eq!(
        machine.read("etc/dunlin/migration-backup-1/dunlin.toml"),
        PACKAGED
    );
    assert_eq!(
        machine.read("var/lib/dunlin/migration-backup-1/earlier"),
        "data"
    );
    let database = machine.files("var/lib/mosquitto");
    publish_door(port, &[], "closed");
    assert_contains(
        &machine.import("--install").succeed()[0],
        &["already migrated"],
    );
    assert_queued(port, &[], &["open", "closed"]);
    let retained = start_subscriber(port, &["-t", "kept", "-C", "1"]);
    assert_eq!(received_messages(retained), ["kept 0 1 y"]);
    assert_eq!(machine.files("var/lib/mosquitto"), database);

    let output = machine.import("--undo").succeed().join("\n");
    assert_contains(
        &output,
        &[
            "Mosquitto is running",
            "not transferred",
            "migration-undone-1",
        ],
    );
    assert_contains(&machine.import("--undo").succeed()[0], &["no migration"]);
    assert_eq!(machine.units(), units);
    assert_eq!(machine.files("etc/mosquitto"), configuration);
    assert_eq!(machine.read("etc/dunlin/dunlin.toml"), PACKAGED);
    assert_eq!(machine.read("var/lib/dunlin/data/earlier"), "data");
    assert!(
        !machine
            .files("var/lib/dunlin/migration-undone-1")
            .is_empty()
    );

    publish_door(port, &[], "again");
    machine.import("--install").succeed();
    assert_queued(port, &[], &["open", "again"]);
}

#[test]
fn users_acl_and_the_queues_of_bridges_are_migrated() {
    let machine = Machine::new();
    let (port, remote_port) = (&machine.port, free_port());
    let mut passwd = Command::new("mosquitto_passwd");
    passwd
        .args(["-c", "-b"])
        .arg(machine.path("etc/mosquitto/passwd"));
    Program::start(passwd.args(["ada", "lovelace"])).succeed();
    machine.write("etc/mosquitto/acl", "user ada\ntopic home/door\n");
    let bridge =
        format!("address 127.0.0.1:{remote_port}\nrestart_timeout 1\nnotifications false\n");
    let conf = format!(
        "password_file ROOT/etc/mosquitto/passwd\nacl_file ROOT/etc/mosquitto/acl\n\
         connection vps\n{bridge}topic # out 1 home/ home/vps/\nremote_username far\nremote_password s3cr3t\n\
         connection named\n{bridge}topic # out 1 home/ home/named/\nlocal_clientid near\n"
    );
    machine.write("etc/mosquitto/conf.d/home.conf", &conf);
    machine.systemctl("start", "mosquitto.service");
    let ada = ["-u", "ada", "-P", "lovelace"];
    create_session(port, &ada);
    publish_door(port, &ada, "1");
    publish_door(port, &ada, "2");

    let output = machine.import("--install").succeed().join("\n");
    assert_contains(&output, &["3 sessions, 6 queued messages (4 for bridges)"]);
    assert!(!(output + &machine.read("etc/dunlin/dunlin.toml")).contains("s3cr3t"));
    for file in [
        "dunlin.toml",
        "users",
        "acl",
        "imported/bridge-vps.password",
    ] {
        let metadata = machine
            .path("etc/dunlin")
            .join(file)
            .metadata()
            .expect(file);
        assert_eq!(metadata.permissions().mode() & 0o777, 0o640, "{file}");
    }
    publish(
        port,
        &[&ada[..], &["-t", "home/denied", "-q", "1", "-m", "x"]].concat(),
    );
    publish_door(port, &ada, "3");
    assert_queued(port, &ada, &["1", "2", "3"]);

    // The remote broker has a subscriber before it listens on the port of the bridges.
    let directory = temp_dir();
    crate::broker::passwd(&directory.path().join("users"), "far", "s3cr3t");
    let toml = "access = { allow_anonymous = true, password_file = \"users\" }\n[[listeners]]\naddress = \"127.0.0.1:0\"\n";
    let remote = Broker::with_config(directory, toml, 1);
    create_session(&remote.port(0), &[]);
    let remote = Broker::with_config(
        remote.stop(),
        &toml.replace(":0", &format!(":{remote_port}")),
        1,
    );
    let subscriber = start_subscriber(
        &remote.port(0),
        &[&OFFLINE_CLIENT[..], &["-C", "6"]].concat(),
    );
    let mut received = received_messages(subscriber);
    received.sort_by_key(|message| message.starts_with("home/vps"));
    let expected =
        ["named", "vps"].map(|name| [1, 2, 3].map(|n| format!("home/{name}/door 1 0 {n}")));
    assert_eq!(received, expected.concat());
}

#[test]
fn a_plain_import_moves_the_queues_of_bridges_or_warns() {
    let machine = Machine::new();
    let conf = format!(
        "connection vps\naddress 127.0.0.1:{}\ntopic home/# out 1\n",
        free_port()
    );
    machine.write("etc/mosquitto/conf.d/bridge.conf", &conf);
    start_with_message(&machine);
    machine.systemctl("stop", "mosquitto.service");
    let dunlin = |arguments: &str| {
        let mut command = dunlin_command();
        command
            .args(arguments.split(' '))
            .current_dir(machine.path(""));
        Program::start(&mut command).succeed().join("\n")
    };
    let import = "import-mosquitto var/lib/mosquitto/mosquitto.db --data-dir";
    assert_contains(
        &dunlin(&format!("{import} one")),
        &["1 queued message of local.", "--mosquitto-conf"],
    );
    let output = dunlin(&format!(
        "{import} two --mosquitto-conf etc/mosquitto/mosquitto.conf"
    ));
    assert_eq!(
        output,
        "two: 2 sessions, 2 queued messages (1 for bridges), 0 retained messages"
    );
    assert_contains(&dunlin("store dump two"), &["\"$bridge.vps\""]);
}

#[test]
fn certificates_are_copied_and_follow_renewals() {
    let machine = Machine::new();
    let [archive, live, hooks] = ["it's archive", "live", "renewal-hooks/deploy"].map(|name| {
        let directory = machine.path("etc/letsencrypt").join(name);
        fs::create_dir_all(&directory).expect("a directory");
        directory
    });
    let [authority, _] = write_certificates(&archive);
    for name in ["server.pem", "server.key"] {
        symlink(archive.join(name), live.join(name)).expect("a link");
    }
    let port = free_port().to_string();
    let conf = format!(
        "listener {port} 127.0.0.1\ncertfile {0}/server.pem\nkeyfile {0}/server.key\ncapath {1}\n",
        live.display(),
        archive.display()
    );
    machine.write("etc/mosquitto/conf.d/tls.conf", &conf);
    start_with_message(&machine);
    assert_contains(
        &machine.import("--install").succeed().join("\n"),
        &["certbot"],
    );
    assert_queued(
        &port,
        &["-h", "localhost", "--cafile", &authority],
        &["open"],
    );

    write_certificates(&archive);
    fs::remove_file(archive.join("other.pem")).expect("a file");
    Program::start(&mut Command::new(hooks.join("zz-dunlin"))).succeed();
    for name in ["server.pem", "server.key", "it's archive/ca.pem"] {
        let renewed = fs::read_to_string(archive.join(name.trim_start_matches("it's archive/")));
        assert_eq!(
            machine.read(&format!("etc/dunlin/imported/{name}")),
            renewed.expect("a file")
        );
    }
    assert!(
        !machine
            .path("etc/dunlin/imported/it's archive/other.pem")
            .exists()
    );
    machine.import("--undo").succeed();
    assert_eq!(fs::read_dir(hooks).expect("a directory").count(), 0);
}

#[test]
fn invalid_files_are_reported_before_anything_changes() {
    let machine = Machine::new();
    start_with_message(&machine);
    machine.write("etc/mosquitto/acl", "topic read a/#/b\n");
    let before = (
        machine.files("etc/dunlin"),
        machine.read("run/units/mosquitto.service.pid"),
    );
    for (line, error) in [
        ("psk_file keys", "bad.conf:1: psk_file"),
        ("password_file ROOT/missing", "missing: cannot read"),
        ("acl_file ROOT/etc/mosquitto/acl", "acl:1"),
    ] {
        machine.write("etc/mosquitto/conf.d/bad.conf", line);
        assert_contains(
            &machine.import("--install").fail(),
            &[error, "Nothing was changed"],
        );
        let after = (
            machine.files("etc/dunlin"),
            machine.read("run/units/mosquitto.service.pid"),
        );
        assert_eq!(after, before);
    }
}

#[test]
fn failed_steps_are_rolled_back() {
    let machine = Machine::new();
    start_with_message(&machine);
    let before = machine.files("etc/dunlin");
    let assert_rollback = |error: &str| {
        assert_contains(&machine.import("--install").fail(), &[error, "rolled back"]);
        assert_eq!(machine.units(), MOSQUITTO_ON);
        assert_eq!(machine.files("etc/dunlin"), before);
        assert!(!machine.path("var/lib/dunlin/data").exists());
    };
    for step in [
        "mosquitto.service.stop",
        "dunlin.service.enable",
        "dunlin.service.start",
    ] {
        let marker = format!("run/units/{step}.fails");
        machine.write(&marker, "");
        assert_rollback("Job for");
        fs::remove_file(machine.path(&marker)).expect("a file");
    }
    assert_queued(&machine.port, &[], &["open"]);
}

#[test]
fn a_damaged_database_and_a_foreign_listener_stop_the_migration() {
    let machine = Machine::new();
    let listener = TcpListener::bind(format!("127.0.0.1:{}", machine.port)).expect("a free port");
    assert_contains(
        &machine.import("--install").fail(),
        &["still in use", "rolled back"],
    );
    drop(listener);
    machine.write("var/lib/mosquitto/mosquitto.db", "garbage");
    assert_contains(
        &machine.import("--install").fail(),
        &["not a mosquitto.db", "rolled back"],
    );
    assert_eq!(machine.units(), ["mosquitto.service.enabled"]);
    assert_eq!(machine.read("etc/dunlin/dunlin.toml"), PACKAGED);
}

#[test]
fn undo_completes_a_rollback_that_failed() {
    let machine = Machine::new();
    start_with_message(&machine);
    machine.write("run/units/dunlin.service.start.fails", "");
    machine.write("run/units/mosquitto.service.start.fails", "");
    assert_contains(
        &machine.import("--install").fail(),
        &["rollback failed", "--undo"],
    );
    assert_contains(
        &machine.import("--install").fail(),
        &["interrupted", "--undo"],
    );
    fs::remove_file(machine.path("run/units/mosquitto.service.start.fails")).expect("a file");
    machine.import("--undo").succeed();
    assert_eq!(machine.units(), MOSQUITTO_ON);
    assert_eq!(machine.read("etc/dunlin/dunlin.toml"), PACKAGED);
    assert_queued(&machine.port, &[], &["open"]);
}

#[test]
fn without_systemd_the_remaining_steps_are_printed() {
    let machine = Machine::new();
    fs::remove_dir(machine.path("run/systemd/system")).expect("a directory");
    start_with_message(&machine);
    assert_contains(
        &machine.import("--install").succeed().join("\n"),
        &["stop Mosquitto, then"],
    );
    assert_eq!(machine.units(), MOSQUITTO_ON);
    machine.systemctl("stop", "mosquitto.service");
    let output = machine.import("--install").succeed().join("\n");
    assert_contains(&output, &["1 queued message", "dunlin serve --config"]);
    machine.systemctl("start", "dunlin.service");
    assert_queued(&machine.port, &[], &["open"]);
    assert_contains(&machine.import("--undo").fail(), &["in use"]);
    machine.systemctl("stop", "dunlin.service");
    assert_contains(
        &machine.import("--undo").succeed()[0],
        &["start Mosquitto yourself"],
    );
    assert_eq!(machine.read("etc/dunlin/dunlin.toml"), PACKAGED);
}

#[test]
fn a_dunlin_service_that_cannot_start_does_not_prevent_the_next_migration() {
    let machine = Machine::new();
    start_with_message(&machine);
    machine.write("run/units/dunlin.service.active", "");
    machine.write("run/units/dunlin.service.start.fails", "");
    assert_contains(
        &machine.import("--install").fail(),
        &["rolled back", "Only dunlin.service is not as before"],
    );
    assert_eq!(machine.units(), MOSQUITTO_ON);
    fs::remove_file(machine.path("run/units/dunlin.service.start.fails")).expect("a file");
    machine.import("--install").succeed();
    assert_queued(&machine.port, &[], &["open"]);
}

#[test]
fn signals_do_not_leave_both_brokers_stopped() {
    let machine = Machine::new();
    start_with_message(&machine);
    // This systemctl sends signals to the `dunlin` command that has called it, after each stop of a unit.
    let systemctl = machine.path("usr/bin/systemctl");
    fs::rename(&systemctl, machine.path("usr/bin/real")).expect("a link");
    machine.write(
        "usr/bin/systemctl",
        "#!/bin/sh\nROOT/usr/bin/real \"$@\" || exit\n\
         [ \"$1\" != stop ] || for name in HUP INT TERM; do kill -s $name $PPID; done\n",
    );
    fs::set_permissions(&systemctl, fs::Permissions::from_mode(0o755)).expect("a file");
    // The machine's own calls must use the original again, even if the test fails.
    let run = AssertUnwindSafe(|| {
        machine.import("--install").succeed();
        assert_eq!(machine.units(), DUNLIN_ON);
        machine.import("--undo").succeed();
    });
    let result = catch_unwind(run);
    fs::rename(machine.path("usr/bin/real"), &systemctl).expect("a link");
    assert!(result.is_ok());
    assert_eq!(machine.units(), MOSQUITTO_ON);
}
