//! `dunlin pub` and `dunlin sub` with TLS, on listeners of Dunlin and Mosquitto.

use std::path::Path;
use std::process::{Command, Stdio};

use dunlin_testkit::tls::Authority;
use dunlin_testkit::{Program, free_port};

use crate::broker::{Broker, dunlin_command, temp_dir};

/// Writes certificates and keys for the server (`server.pem`, for localhost) and a client (`client.pem`). Returns the
/// paths of the CA certificate that signed them, and of an unrelated CA certificate.
pub fn write_certificates(directory: impl AsRef<Path>) -> [String; 2] {
    let directory = directory.as_ref();
    let write = |name: &str, text: String| {
        let path = directory.join(name);
        std::fs::write(&path, text).expect("a file");
        path.display().to_string()
    };
    let trusted = Authority::new("trusted");
    trusted
        .issue(&["localhost"])
        .write(directory, "server.pem", "server.key");
    trusted
        .issue(&["ada"])
        .write(directory, "client.pem", "client.key");
    [
        write("ca.pem", trusted.pem()),
        write("other.pem", Authority::new("another").pem()),
    ]
}

/// Returns the TOML of a TLS listener with the certificate from [`write_certificates`]. `more` contains further keys.
pub fn listener(more: &str) -> String {
    format!(
        "[[listeners]]\naddress = \"127.0.0.1:0\"\n\
         tls.certificate = \"server.pem\"\ntls.key = \"server.key\"\n{more}\n"
    )
}

/// Runs a `dunlin` command in the directory with the certificates.
fn dunlin_tool(directory: &Path, arguments: &[&str]) -> Program {
    let mut command = dunlin_command();
    command
        .args(arguments)
        .current_dir(directory)
        .stdin(Stdio::null());
    Program::start(&mut command)
}

/// Tests `dunlin pub` and `dunlin sub` on two TLS listeners, with valid and invalid options. The listener on port
/// `strict` requires client certificates.
fn test_pub_and_sub(directory: &Path, port: &str, strict: &str) {
    let message = [
        "pub",
        "-h",
        "localhost",
        "-t",
        "t",
        "-m",
        "secret",
        "-q",
        "1",
        "-r",
        "-p",
    ];
    let trusted = ["--cafile", "ca.pem"];
    let own = ["--cert", "client.pem", "--key", "client.key"];
    for (port, own) in [(port, &[][..]), (strict, &own)] {
        dunlin_tool(directory, &[&message[..], &[port], &trusted, own].concat()).succeed();
        let url = format!("mqtts://localhost:{port}/t");
        let sub = ["sub", "-L", &url, "-C", "1"];
        let output = dunlin_tool(directory, &[&sub[..], &trusted, own].concat()).succeed();
        assert_eq!(output, ["secret"]);
    }
    for (port, arguments, advice) in [
        (
            port,
            &["--cafile", "other.pem"][..],
            "set its CA certificate with --cafile",
        ),
        (
            port,
            &["--cafile", "ca.pem", "-h", "127.0.0.1"],
            "is only valid for localhost; use one of these names with -h",
        ),
        (
            port,
            &["--cafile", "server.key"],
            "server.key: contains no certificate",
        ),
        (
            port,
            &[
                "--cafile",
                "ca.pem",
                "--cert",
                "client.pem",
                "--key",
                "server.key",
            ],
            "server.key is not the key of client.pem",
        ),
        (port, &[], "if this is a TLS port, add --cafile"),
        (
            strict,
            &trusted,
            "set a client certificate with --cert and --key",
        ),
    ] {
        let output = dunlin_tool(directory, &[&message[..], &[port], arguments].concat()).fail();
        assert!(output.contains(advice), "{arguments:?}: {output}");
    }
    let any_name = ["-h", "127.0.0.1", "--insecure"];
    dunlin_tool(
        directory,
        &[&message[..], &[port], &trusted, &any_name].concat(),
    )
    .succeed();
}

#[test]
fn pub_and_sub_with_dunlin() {
    let directory = temp_dir();
    write_certificates(&directory);
    let path = directory.path().to_owned();
    let client_ca = "tls.client_ca = [\"ca.pem\"]\ntls.require_client_certificate = true";
    let plain = "[[listeners]]\naddress = \"127.0.0.1:0\"\n";
    let toml = [
        &listener(""),
        &listener(client_ca),
        &listener("protocol = \"websockets\""),
        plain,
    ]
    .concat();
    let broker = Broker::with_config(directory, &toml, 4);
    test_pub_and_sub(&path, &broker.port(0), &broker.port(1));

    let url = format!("wss://localhost:{}/mqtt", broker.port(2));
    let sub = ["sub", "-L", &url, "-t", "t", "-C", "1", "--cafile"];
    assert_eq!(
        dunlin_tool(&path, &[&sub[..], &["ca.pem"]].concat()).succeed(),
        ["secret"]
    );
    let refused = dunlin_tool(&path, &[&sub[..], &["other.pem"]].concat()).fail();
    assert!(refused.contains("--cafile"), "{refused}");
    let plain = [
        "pub",
        "-p",
        &broker.port(3),
        "-t",
        "t",
        "-m",
        "m",
        "--cafile",
        "ca.pem",
    ];
    let refused = dunlin_tool(&path, &plain).fail();
    assert!(
        refused.contains("the server doesn't use TLS on this port; remove the TLS options"),
        "{refused}"
    );
}

#[test]
fn a_payload_of_several_megabytes_passes_tls_and_websocket_intact() {
    let directory = temp_dir();
    write_certificates(&directory);
    let path = directory.path().to_owned();
    let payload: String = (0..500_000).map(|number| format!("{number},")).collect();
    std::fs::write(path.join("payload"), &payload).expect("a file");
    let limits = "[limits]\npacket_size = \"4 MiB\"\n";
    let toml = [
        limits,
        &listener(""),
        &listener("protocol = \"websockets\""),
    ]
    .concat();
    let broker = Broker::with_config(directory, &toml, 2);
    let urls = [
        ("tls", format!("mqtts://localhost:{}", broker.port(0))),
        ("wss", format!("wss://localhost:{}/mqtt", broker.port(1))),
    ];
    for (topic, url) in &urls {
        let common = ["-L", url, "-t", topic, "-q", "1", "--cafile", "ca.pem"];
        let run = |command: &[&str]| dunlin_tool(&path, &[command, &common].concat()).succeed();
        run(&["pub", "-r", "-f", "payload"]);
        assert!(run(&["sub", "-C", "1"]) == [payload.as_str()], "{url}");
    }
}

#[test]
fn pub_and_sub_with_mosquitto() {
    let directory = temp_dir();
    write_certificates(&directory);
    let [port, strict] = [(); 2].map(|()| free_port());
    let files = "cafile ca.pem\ncertfile server.pem\nkeyfile server.key\n";
    let conf = format!(
        "allow_anonymous true\nuser root\nlistener {port} 127.0.0.1\n{files}\
         listener {strict} 127.0.0.1\n{files}require_certificate true\n"
    );
    std::fs::write(directory.path().join("mosquitto.conf"), conf).expect("a file");
    let mut mosquitto = Command::new("mosquitto");
    let mosquitto = mosquitto.args(["-c", "mosquitto.conf"]);
    let mut mosquitto = Program::start(mosquitto.current_dir(&directory));
    mosquitto.line_with("running");
    test_pub_and_sub(directory.path(), &port.to_string(), &strict.to_string());
}
