//! TLS on the admin address.

use std::process::Command;

use dunlin_codec::Qos;
use dunlin_testkit::tls::{Authority, Identity};
use dunlin_testkit::{Daemon, LISTENER, Program, binary, free_port};

const TLS: &str = "admin.tls = { certificate = \"admin.pem\", key = \"admin.key\" }\n";

/// Starts a broker whose certificate is for `host`, and was issued by `ca.pem`.
fn start(host: &str, tls: &str) -> Daemon {
    let (directory, authority) = (
        tempfile::tempdir().expect("a directory"),
        Authority::new("CA"),
    );
    authority
        .issue(&[host])
        .write(&directory, "admin.pem", "admin.key");
    let port = free_port();
    let daemon = Daemon::prepared(
        directory,
        &format!("admin.address = \"127.0.0.1:{port}\"\n{tls}{LISTENER}"),
    );
    daemon.write("ca.pem", &authority.pem());
    daemon
}

/// Runs a program in the broker's directory. `ADMIN` in the arguments stands for the admin address.
fn run(daemon: &Daemon, program: &str, arguments: &str) -> Program {
    let arguments = arguments.replace("ADMIN", &daemon.admin().to_string());
    let mut command = Command::new(program);
    Program::start(
        command
            .args(arguments.split(' '))
            .current_dir(daemon.file("")),
    )
}

fn dunlin(daemon: &Daemon, arguments: &str) -> Program {
    run(daemon, binary(), arguments)
}

#[test]
fn everything_is_served_over_https_only() {
    let daemon = start("127.0.0.1", TLS);
    let token = daemon.admin_token().expect("a token");
    let expiry = "certificate_expiry_timestamp_seconds{listener=\"admin\"}";
    for (request, part) in [
        ("readyz", "ok"),
        ("", "main.js"),
        ("metrics", expiry),
        ("api/v1/reload -XPOST -HOrigin:https://ADMIN", "changed"),
        (
            "api/v1/reload -XPOST -HOrigin:https://example.org",
            "cross-origin",
        ),
    ] {
        let arguments = format!(
            "-sS --noproxy * --cacert ca.pem --oauth2-bearer {token} https://ADMIN/{request}"
        );
        let output = run(&daemon, "curl", &arguments).succeed().concat();
        assert!(output.contains(part), "{request}: {output}");
    }
    let (status, text) = daemon.http("GET", "/metrics", "");
    assert!(status == 400 && text.contains("use https://"), "{text}");
    let mut client = daemon.client("one");
    client.subscribe("a", Qos::AtMostOnce);
    dunlin(
        &daemon,
        &format!("pub --url wss://ADMIN/mqtt --cafile ca.pem -u admin -P {token} -q 1 -t a -m x"),
    )
    .succeed();
    client.expect_message("a", b"x");
    let devices = String::from_iter((0..3000).map(|number| format!("pump-{number}\n")));
    daemon.write("a.csv", &format!("name\n{devices}"));
    for command in [
        "ready",
        "users import a.csv --generate",
        "users export",
        "backup copy",
    ] {
        dunlin(
            &daemon,
            &format!("{command} --admin https://ADMIN --admin-cafile ca.pem"),
        )
        .succeed();
    }
}

#[test]
fn commands_verify_the_certificate() {
    let daemon = start("broker.example", TLS);
    daemon.write("other.pem", &Authority::new("other").pem());
    for (options, part) in [
        ("ADMIN", "serves only HTTPS"),
        (
            "https://ADMIN --admin-cafile other.pem",
            "not issued by a trusted CA",
        ),
        (
            "https://ADMIN --admin-cafile ca.pem",
            "only valid for broker.example",
        ),
        ("http://ADMIN --admin-cafile ca.pem", "needs https://"),
    ] {
        let error = dunlin(&daemon, &format!("ready --admin {options}")).fail();
        assert!(error.contains(part), "{options}: {error}");
    }
    dunlin(&daemon, "status --admin ADMIN --admin-cafile admin.pem").succeed();
    dunlin(&daemon, "dashboard -c dunlin.toml").line_with("https://127.0.0.1:");
}

#[test]
fn certificates_are_added_and_renewed_without_a_restart() {
    let mut daemon = start("127.0.0.1", "");
    let with_ca = "ready --admin ADMIN --admin-cafile ca.pem";
    let error = dunlin(&daemon, with_ca).fail();
    assert!(error.contains("doesn't use TLS"), "{error}");
    daemon.configure(&format!(
        "admin.address = \"{}\"\n{TLS}{LISTENER}",
        daemon.admin()
    ));
    daemon.expect_log("configuration reloaded");
    let renewed = Identity::self_signed("broker.example");
    daemon.write("admin.key", &renewed.key);
    daemon.expect_log("keeping the current configuration: admin.tls.key");
    let error = dunlin(&daemon, "check -c dunlin.toml").fail();
    assert!(error.contains("is not the key of"), "{error}");
    dunlin(&daemon, with_ca).succeed();
    daemon.write("admin.pem", &renewed.certificate);
    dunlin(&daemon, "ready --wait 60 -c dunlin.toml").succeed();
    dunlin(&daemon, with_ca).fail();
}
