//! Outgoing connections through Debian's Tinyproxy. All servers are on loopback.

use std::fs;
use std::io::Read;
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;

use dunlin_codec::{Qos, ReasonCode};
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::oidc::{Provider, me};
use dunlin_testkit::settings::{expect_error, expect_output};
use dunlin_testkit::tls::Authority;
use dunlin_testkit::{Daemon, LISTENER, Program, Wait, binary, free_port};
use tempfile::TempDir;

use crate::database_users::{attempt, login};
use crate::web_sink::WebSink;
use crate::{dist, plugin};

const WAIT: Wait = Wait::seconds(60);
const PASSWORD: &str = "hunter2";
const RETRIES: &str = "restart_pause = '20ms'\nrestart_pause_max = '100ms'\n";

struct Tinyproxy {
    _process: Program,
    directory: TempDir,
    port: u16,
}

impl Tinyproxy {
    /// Starts a proxy that needs a password. `more` contains additional directives.
    fn start(more: &str) -> Self {
        let directory = TempDir::new().expect("a directory");
        let port = free_port();
        let log = directory.path().join("log");
        let file = directory.path().join("tinyproxy.conf");
        let text = format!(
            "Listen 127.0.0.1\nPort {port}\nBasicAuth ada {PASSWORD}\nLogLevel Connect\nLogFile {log:?}\n{more}\n"
        );
        fs::write(&file, text).expect("a file");
        let process = Program::start(Command::new("tinyproxy").args(["-d", "-c"]).arg(file));
        WAIT.ok(|| TcpStream::connect(("127.0.0.1", port)));
        Tinyproxy {
            _process: process,
            directory,
            port,
        }
    }

    /// Returns the broker's configuration for this proxy. `password` is a TOML value.
    fn section_with(&self, password: &str) -> String {
        format!(
            "[outbound_proxy]\naddress = 'http://127.0.0.1:{}'\nusername = 'ada'\npassword = {password}\n\
             include_loopback = true\n",
            self.port
        )
    }

    fn section(&self) -> String {
        self.section_with(&format!("'{PASSWORD}'"))
    }

    /// Returns the number of tunnels that were requested to `host:port`, or to an origin with a port.
    fn tunnels_to(&self, target: &str) -> usize {
        let target = target.rsplit('/').next().expect("a target");
        let log = fs::read_to_string(self.directory.path().join("log")).expect("a log");
        log.matches(&format!("CONNECT {target} HTTP/1.1")).count()
    }
}

fn bridge(name: &str, address: &str, more: &str) -> String {
    format!(
        "[[bridges]]\nname = '{name}'\naddresses = ['{address}']\ntopics = [{{ filter = 't', qos = 1 }}]\n{RETRIES}{more}\n"
    )
}

/// Waits until the API reports an error with all `parts` for a remote system.
fn expect_last_error(daemon: &Daemon, name: &str, parts: &[&str]) {
    WAIT.ok(|| {
        let (_, body) = daemon.http("GET", "/api/v1/bridges", "");
        let report: serde_json::Value = serde_json::from_str(&body).expect("JSON");
        let mut systems = report["bridges"].as_array().expect("a list").iter();
        let error = systems
            .find(|system| system["name"] == name)
            .and_then(|system| system["last_error"].as_str());
        let is_expected = error.is_some_and(|error| parts.iter().all(|part| error.contains(part)));
        if is_expected { Ok(()) } else { Err(body) }
    });
}

#[test]
fn bridges_and_webhooks_verify_the_final_host() {
    let proxy = Tinyproxy::start("");
    let authority = Authority::new("an authority");
    let identity = authority.issue(&["localhost"]);
    let home = TempDir::new().expect("a directory");
    identity.write(&home, "certificate.pem", "key.pem");
    let tls = "tls = { certificate = '{dir}/certificate.pem', key = '{dir}/key.pem' }\n";
    let far = Daemon::prepared(home, &format!("{LISTENER}{LISTENER}{tls}"));
    far.write("ca.pem", &authority.pem());
    let mut there = far.client("there");
    there.subscribe("t", Qos::AtLeastOnce);
    let (sender, requests) = mpsc::channel();
    let web = HttpServer::at(0, Some(identity.server(None)), move |request| {
        // The test may be over.
        let _ = sender.send(request);
        ServerAction::Send(response("204 No Content", "", ""))
    });

    let trust = format!("authorities = [{:?}]", far.file("ca.pem"));
    let mut toml = format!("{LISTENER}{}", proxy.section());
    // The certificate is not valid for the address, which is also that of the proxy.
    for (name, host) in [("good", "localhost"), ("bad", "127.0.0.1")] {
        toml += &bridge(
            name,
            &format!("{host}:{}", far.listener(1).port()),
            &format!("tls.{trust}"),
        );
        toml += &format!(
            "[[webhooks]]\nname = '{name}-hook'\nurl = 'https://{host}:{}/{name}'\ntopics = ['t']\n{trust}\n",
            web.address.port()
        );
    }
    let near = Daemon::start(&toml);
    near.expect_metric("bridge_connected{bridge=\"good\"}", 1);
    near.client("here").publish("t", b"hello", Qos::AtLeastOnce);
    there.expect_message("t", b"hello");
    let request = requests
        .recv_timeout(Duration::from_secs(60))
        .expect("a request");
    assert!(request.head.starts_with("POST /good ") && !request.has_field("proxy-authorization"));
    expect_last_error(&near, "bad", &["only valid for localhost"]);
    expect_last_error(&near, "bad-hook", &["certificate"]);
    for port in [far.listener(1).port(), web.address.port()] {
        assert!(proxy.tunnels_to(&format!("localhost:{port}")) > 0);
    }
}

#[test]
fn messages_wait_until_the_password_is_correct() {
    let proxy = Tinyproxy::start("");
    let far = Daemon::with("");
    let mut there = far.client("there");
    there.subscribe("t", Qos::AtLeastOnce);
    let web = WebSink::start();
    let database = WebSink::start();
    let home = TempDir::new().expect("a directory");
    fs::write(home.path().join("password"), "mistyped").expect("a file");
    let keys = format!("topics = ['t']\n{RETRIES}");
    let toml = [
        LISTENER.to_owned(),
        proxy.section_with("{ from_file = '{dir}/password' }"),
        bridge("cloud", &far.listener(0).to_string(), ""),
        web.webhook("app", &keys),
        database.connector(&keys),
    ];
    let near = Daemon::prepared(home, &toml.concat());
    near.expect_metric_at_least("subscriptions", 3);
    near.client("here").publish("t", b"4711", Qos::AtLeastOnce);
    for name in ["cloud", "app", "db"] {
        expect_last_error(
            &near,
            name,
            &["the proxy answered 40", "outbound_proxy.password"],
        );
    }

    near.write("password", PASSWORD);
    there.expect_message("t", b"4711");
    web.expect(&["4711"]);
    database.expect(&["4711"]);
    for target in [&far.listener(0).to_string(), &web.origin, &database.origin] {
        assert!(proxy.tunnels_to(target) > 0, "{target}");
    }
    assert!(!near.has_logged("mistyped") && !near.has_logged(PASSWORD));
}

#[test]
fn a_forbidden_port_is_explained_and_a_reload_applies_no_proxy() {
    let proxy = Tinyproxy::start("ConnectPort 1");
    let far = Daemon::with("");
    let toml = format!(
        "{LISTENER}{}{}",
        bridge("cloud", &far.listener(0).to_string(), ""),
        proxy.section()
    );
    let near = Daemon::start(&toml);
    expect_last_error(
        &near,
        "cloud",
        &["the proxy answered 403", "allows for CONNECT"],
    );
    near.configure(&format!("{toml}no_proxy = ['127.0.0.0/8']\n"));
    near.expect_metric("bridge_connected{bridge=\"cloud\"}", 1);

    let (status, settings) = near.http("GET", "/api/v1/config", "");
    assert_eq!(status, 200, "{settings}");
    assert!(
        settings.contains("outbound_proxy.password") && !settings.contains(PASSWORD),
        "{settings}"
    );
    expect_error(
        &near,
        "config set outbound_proxy.address=localhost:1",
        "outbound_proxy",
    );
}

#[test]
fn tcp_connections_of_connectors_need_a_grant_for_the_final_host() {
    let proxy = Tinyproxy::start("");
    let granted = TcpListener::bind("127.0.0.1:0").expect("a port");
    let other = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = |server: &TcpListener| server.local_addr().expect("an address").to_string();
    let mut toml = format!("{LISTENER}{}", proxy.section());
    for (name, server) in [("granted", &granted), ("other", &other)] {
        toml += &format!(
            "[[connectors]]\nname = '{name}'\npath = {:?}\ntopics = ['t']\n{RETRIES}\
             grants.random = true\ngrants.tcp = ['{}', '127.0.0.1:{}']\nconfig = {{ brokers = ['{}'], topic = 't' }}\n",
            dist("kafka"),
            address(&granted),
            proxy.port,
            address(server)
        );
    }
    let near = Daemon::start(&toml);
    near.client("here").publish("t", b"x", Qos::AtLeastOnce);
    WAIT.until("a tunnel", || proxy.tunnels_to(&address(&granted)) > 0);
    let (mut stream, _) = granted.accept().expect("a connection");
    let mut start = [0; 6];
    stream.read_exact(&mut start).expect("a request");
    // Kafka's first request has a length, followed by the key of ApiVersions.
    assert_eq!(start[4..], [0, 18]);
    expect_last_error(&near, "other", &["grants.tcp"]);
    assert_eq!(proxy.tunnels_to(&address(&other)), 0);
}

#[test]
fn logins_use_the_proxy_and_redirects_need_a_grant() {
    let proxy = Tinyproxy::start("");
    let other = HttpServer::start(|_| ServerAction::Send(response("200 OK", "", "")));
    let location = format!("Location: http://{}/\r\n", other.address);
    let service = HttpServer::start(move |request| {
        let is_moved = String::from_utf8_lossy(&request.body).contains("moved");
        ServerAction::Send(if is_moved {
            response("307 Moved", &location, "")
        } else {
            response("200 OK", "", "")
        })
    });
    let keys = format!(
        "grants.http = ['http://{0}']\nconfig = {{ url = 'http://{0}/', body.json.user = '%{{username}}' }}",
        service.address
    );
    let daemon = Daemon::start(&format!(
        "{LISTENER}{}{}",
        proxy.section(),
        plugin("auth-http", &keys)
    ));
    assert_eq!(login(&daemon, "ada", "x").1, ReasonCode::Success);
    assert!(proxy.tunnels_to(&service.address.to_string()) > 0);
    assert_eq!(
        attempt(&daemon, "moved", "moved", "x").1,
        ReasonCode::ServerUnavailable
    );
    assert_eq!(proxy.tunnels_to(&other.address.to_string()), 0);
    assert_eq!(other.connections(), 0);
}

#[test]
fn the_sign_in_uses_the_proxy() {
    let proxy = Tinyproxy::start("");
    let provider = Provider::start(None);
    let mut program = Command::new(binary());
    program.env("PROXY_PASSWORD", PASSWORD);
    let toml = format!(
        "{LISTENER}{}",
        proxy.section_with("{ from_env = 'PROXY_PASSWORD' }")
    );
    let daemon = Daemon::within(program, TempDir::new().expect("a directory"), &toml);
    expect_output(&daemon, &provider.set_up_command(), "require a token");
    let token = provider.sign_in(&daemon, &daemon);
    assert_eq!(me(&daemon, &token).0, 200);
    // Discovery, keys and the token each have their own connection.
    assert!(proxy.tunnels_to(&provider.issuer) >= 3);
}
