//! Tests of the dashboard as a whole, in headless Chromium: its frame, and a tour of all pages and actions.

use std::process::Command;

use dunlin_testkit::oidc::{Provider, bearer};
use dunlin_testkit::{Daemon, LISTENER, Program, Wait, free_port, installed, script};

use crate::broker::{dunlin_command, temp_dir};

const TOKEN: &str = "known to the test";

#[test]
fn all_pages_and_actions_of_the_dashboard_work() {
    let provider = Provider::start(None);
    let [north, _east, mut south] = start_cluster(&provider);
    let operator = provider.sign_in(&north, &north);
    let mqtt = format!("mqtt://{}", north.listener(0));
    let mut command = chromium("tour.cjs", &north);
    let mut browser = Program::start(command.args([&mqtt, &operator]));
    browser.line_with("stop south");
    south.crash();
    assert_eq!(browser.succeed().last().expect("output"), "ok");
}

#[test]
fn the_frame_and_the_shared_parts_of_the_dashboard_work() {
    let broker = Daemon::with(&format!(
        "admin.address = '127.0.0.1:0'\nadmin.token = '{TOKEN}'\n\
         admin.tokens = [{{ name = 'umlaut', token = '{TOKEN} as jürgen', role = 'read' }}]\n"
    ));
    let output = Program::start(&mut chromium("frame.cjs", &broker)).succeed();
    assert_eq!(output, ["ok"]);
}

fn chromium(name: &str, node: &Daemon) -> Command {
    let mut command = Command::new("node");
    command
        .env("NODE_PATH", installed("node/node_modules"))
        .arg(script(name))
        .arg(format!("http://{}/", node.admin()))
        .arg(TOKEN);
    command
}

/// Starts the nodes `north`, `east` and `south`. No failover instance replaces one that is down, so its data is missing.
fn start_cluster(provider: &Provider) -> [Daemon; 3] {
    let directory = temp_dir();
    let mut init = dunlin_command();
    init.args(["cluster", "init", "--nodes", "2"]);
    let output = Program::start(init.current_dir(&directory)).succeed();
    let output = output.join(" ");
    let (_, token) = output.split_once("--token ").expect("a token");
    let common = format!(
        "workers = 1\ncluster.takeover = '1h'\npresence.enabled = true\ntenants = [{{ name = 'acme' }}]\n\
         admin.address = '127.0.0.1:0'\nadmin.token = '{TOKEN}'\n\
         admin.tokens = [{{ name = 'reader', token = '{TOKEN} as read', role = 'read' }}, \
         {{ name = 'grace', token = '{TOKEN} of acme', role = 'admin', tenant = 'acme' }}]\n\
         admin.oidc.issuer = '{}'\nadmin.oidc.client_id = 'dunlin'\nadmin.oidc.client_secret = 'hidden'\n\
         admin.oidc.roles = [{{ value = 'ops', role = 'operate' }}]\n\
         [[plugins]]\nname = 'acl'\npath = 'builtin:acl-pattern'\nlimits.deadline = '5s'\n\
         config.rules = [{{ topic = 'greeting-1' }}, {{ topic = 'hook/#' }}]\n\
         [[plugins]]\nname = 'next'\npath = 'builtin:acl-pattern'\nlimits.deadline = '5s'\nshadows = 'acl'\n\
         config = {{ rules = [{{ topic = 'other' }}], otherwise = 'deny' }}\n{LISTENER}",
        provider.issuer
    );
    let port = free_port();
    let own = format!("cluster.name = 'north'\ncluster.address = '127.0.0.1:{port}'\n");
    let north = Daemon::prepared(directory, &(own + &common));
    let [east, south] = ["east", "south"].map(|name| {
        Daemon::start(&format!(
            "cluster.name = '{name}'\ncluster.address = '127.0.0.1:0'\n\
             cluster.join = ['127.0.0.1:{port}']\ncluster.token = '{}'\n{common}",
            token.trim()
        ))
    });
    // With fewer than three voters, the failure could stop the cluster.
    Wait::seconds(60).until("three voters", || {
        let (_, _, status) = north.http_with("GET", "/api/v1/cluster", &bearer(TOKEN), "");
        status.contains("\"voters\":3")
    });
    [north, east, south]
}
