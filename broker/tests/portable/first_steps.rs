//! The first steps of the manual, and the errors of a first day.

use std::process::Command;

use dunlin_codec::ReasonCode;
use dunlin_testkit::managed::log_in_with;
use dunlin_testkit::tls::Identity;
use dunlin_testkit::{Daemon, LISTENER, Wait, binary};
use tempfile::TempDir;

use crate::support::{run, run_with_input};

#[test]
fn a_retained_message_arrives_and_the_dashboard_has_figures() {
    let broker = Daemon::with("");
    let port = broker.listener(0).port();
    run(
        &broker,
        &format!("pub -p {port} -t greeting -m hello -q 2 -r"),
    )
    .succeed();
    let received = run(&broker, &format!("sub -p {port} -t greeting -q 2 -C 1")).succeed();
    assert_eq!(received, ["hello"]);
    assert!(broker.http("GET", "/", "").1.contains("<html"));
    let (_, metrics) = broker.http("GET", "/metrics", "");
    assert!(
        metrics.contains("\nprocess_resident_memory_bytes "),
        "{metrics}"
    );
    run(&broker, "check --config dunlin.toml").succeed();
}

#[test]
fn a_new_user_can_log_in_and_commands_find_the_token() {
    let directory = TempDir::new().unwrap();
    std::fs::write(directory.path().join("users"), "").unwrap();
    let broker = Daemon::prepared(
        directory,
        &format!("access.password_file = 'users'{LISTENER}"),
    );
    run_with_input(
        &broker,
        "passwd users esp32 --password-stdin",
        "right password\n",
    )
    .succeed();
    Wait::seconds(30).until("the broker has read the file", || {
        log_in_with(&broker, "esp32", "wrong password").1 == ReasonCode::BadUserNameOrPassword
            && log_in_with(&broker, "esp32", "right password").1 == ReasonCode::Success
    });
    let admin = broker.admin();
    let (status, ..) = broker.http_with("GET", "/api/v1/stats", "Authorization: none\r\n", "");
    assert_eq!(status, 401);
    run_with_input(
        &broker,
        &format!("config apply - --admin {admin}"),
        "limits.connections = 77\r\n",
    )
    .succeed();
    let shown = run(&broker, &format!("config get --admin {admin}")).succeed();
    assert!(shown.contains(&"connections = 77".into()), "{shown:?}");
}

#[test]
fn clients_connect_with_tls_and_websocket() {
    let directory = TempDir::new().unwrap();
    Identity::self_signed("localhost").write(&directory, "server.pem", "server.key");
    let tls = "tls = { certificate = 'server.pem', key = 'server.key' }";
    let listeners = format!("{LISTENER}{tls}{LISTENER}protocol = 'websockets'\n{tls}\n");
    let broker = Daemon::prepared(directory, &listeners);
    let options = |scheme, index| {
        let port = broker.listener(index).port();
        format!("--cafile server.pem --url {scheme}://localhost:{port} -t door")
    };
    run(
        &broker,
        &format!("pub {} -q 1 -r -m open", options("mqtts", 0)),
    )
    .succeed();
    let received = run(&broker, &format!("sub {} -C 1", options("wss", 1))).succeed();
    assert_eq!(received, ["open"]);
}

#[test]
fn a_second_broker_gets_neither_the_data_directory_nor_the_port() {
    let broker = Daemon::with("");
    let refusal = run(&broker, "serve --config dunlin.toml").fail();
    assert!(refusal.contains("in use by another process"), "{refusal}");
    let same_port = format!("[[listeners]]\naddress = '{}'\n", broker.listener(0));
    let (_, refusal) = Daemon::refused(Command::new(binary()), TempDir::new().unwrap(), &same_port);
    assert!(
        refusal.contains("another program uses this address"),
        "{refusal}"
    );
}

#[cfg(not(target_os = "linux"))]
#[test]
fn commands_that_need_linux_say_so() {
    let broker = Daemon::with("");
    for line in [
        "cluster init --data-dir other",
        "bench pairs --count 1",
        "import-mosquitto --install",
    ] {
        let refusal = run(&broker, line).fail();
        assert!(refusal.contains("Linux"), "{line}: {refusal}");
    }
    for key in [
        "cluster.join = ['127.0.0.1:1']\n",
        "cluster.join = ['127.0.0.1:1']\ncluster.secret = '0123456789abcdef0123456789abcdef'\n",
    ] {
        let (_, refusal) = Daemon::refused(
            Command::new(binary()),
            TempDir::new().unwrap(),
            &format!("{key}{LISTENER}"),
        );
        assert!(refusal.contains("clusters need Linux"), "{refusal}");
    }
}
