//! Access rules that can't work as written get a warning, and the broker still starts.

use std::fs;

use dunlin_testkit::Daemon;

const SETTINGS: &str =
    "access.acl_file = 'acl'\n[[listeners]]\naddress = '127.0.0.1:0'\nmount_point = 'site/'\n";

#[test]
fn rules_in_the_file_and_managed_rules_get_their_right_form() {
    let directory = tempfile::tempdir().expect("a directory");
    let rules = "pattern readwrite #\npattern deny site/${username}/keys\npattern deny cmd/#\n";
    fs::write(directory.path().join("acl"), rules).expect("a file");
    let mut daemon = Daemon::prepared(directory, SETTINGS);
    daemon.expect_log_since_start("acl:2: `${username}` is compared as text: write `%u`");
    daemon.expect_log_since_start("write `site/cmd/#`");
    for (topic, advice) in [("up/${clientid}", "write `%c`"), ("up", "write `site/up`")] {
        let rule = format!(r#"{{"clients": "all", "access": "deny", "topic": "{topic}"}}"#);
        let (status, body) = daemon.http("POST", "/api/v1/acl", &rule);
        assert_eq!(status, 200, "{body}");
        assert!(body.contains(advice), "{body}");
    }
}
