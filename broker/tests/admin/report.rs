//! `dunlin report` describes a broker without its secrets and payloads.

use std::fs;

use dunlin_codec::Qos;
use dunlin_testkit::managed::{log_in, log_in_with, succeed, user};
use dunlin_testkit::{Daemon, free_port};
use serde_json::json;

use crate::commands::dunlin;

#[test]
fn a_report_has_figures_but_nothing_private() {
    let port = free_port();
    let mut settings = format!(
        "limits.connections = 77\ndurability = 'os'\n\
         [[queues]]\nname = 'jobs'\ntopics = ['planted/#']\n\
         [[streams]]\nname = 'history'\ntopics = ['planted/#']\n\
         [[bridges]]\nname = 'cloud'\naddresses = ['127.0.0.1:{port}']\nremote_username = 'planted'\nremote_password = 'planted'\n\
         topics = [{{ filter = 'planted/#', qos = 1 }}]\n"
    );
    if cfg!(feature = "plugins") {
        settings += &format!(
            "[[webhooks]]\nname = 'app'\nurl = 'http://127.0.0.1:{port}/planted?key=planted'\n\
             topics = ['planted/#']\nheaders = {{ planted = 'planted' }}\n"
        );
    }
    let daemon = Daemon::with(&settings);
    succeed(&daemon, "POST", "users", &user("planted"));
    let mut client = log_in(&daemon, "planted");
    client.publish_retained("planted/1", b"planted", Qos::AtLeastOnce);
    client.subscribe("$queue/jobs", Qos::AtLeastOnce);
    log_in_with(&daemon, "planted-intruder", "planted");

    let (is_success, text) = dunlin(&daemon, &["report", "-"]);
    assert!(is_success, "{text}");
    for private in ["planted", "127.0.0.1"] {
        assert!(!text.contains(private), "{private}: {text}");
    }
    let report = crate::json(&text);
    assert_eq!(report["failed"], json!({}));
    let api = &report["api"];
    assert_eq!(api["queues"]["queues"][0]["name"], "jobs");
    assert_eq!(api["bridges"]["bridges"][0]["name"], "cloud");
    assert!(
        api["drops"].to_string().contains("Client refused"),
        "{text}"
    );
    let node = api["nodes"]["nodes"][0]["name"].as_str().expect("a name");
    let values = &report["settings"][node]["values"];
    assert_eq!(values["limits.connections"], "77");
    assert_eq!(values["durability"], "os");
    assert_eq!(values["bridges[0].remote_password"], "(omitted)");
}

#[test]
fn a_report_of_a_stopped_broker_is_incomplete() {
    let mut daemon = Daemon::with("");
    daemon.crash();
    let file = daemon.file("report.json");
    let (is_success, text) = dunlin(&daemon, &["report", file.to_str().expect("a path")]);
    assert!(!is_success && text.contains("is incomplete"), "{text}");
    let report = fs::read_to_string(file).expect("a file");
    assert!(report.contains(env!("CARGO_PKG_VERSION")), "{report}");
}
