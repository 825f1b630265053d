//! Import of users and rules from Mosquitto's dynamic security plugin: Dunlin must grant and deny the same access.

use std::path::Path;
use std::process::Command;

use dunlin_testkit::{Program, free_port, input};

use crate::broker::{Broker, dunlin_command, temp_dir};
use crate::mosquitto::{mosquitto_command, publish, start_subscriber};

/// Commands for Mosquitto's dynamic security plugin that create all kinds of users, roles and groups.
const SECURITY: &str = r##"{ "commands": [
    { "command": "createRole", "rolename": "all", "acls": [
        { "acltype": "publishClientSend", "topic": "#", "allow": true } ] },
    { "command": "createRole", "rolename": "reader", "acls": [
        { "acltype": "subscribePattern", "topic": "plant/#", "allow": true },
        { "acltype": "subscribePattern", "topic": "plant/safe/#", "allow": false, "priority": 5 } ] },
    { "command": "createRole", "rolename": "own", "acls": [
        { "acltype": "publishClientSend", "topic": "users/ada/#", "allow": true },
        { "acltype": "subscribeLiteral", "topic": "users/ada/in", "allow": true } ] },
    { "command": "createRole", "rolename": "writer", "acls": [
        { "acltype": "publishClientSend", "topic": "plant/safe/#", "allow": false, "priority": 1 },
        { "acltype": "publishClientSend", "topic": "#", "allow": true } ] },
    { "command": "createRole", "rolename": "quiet", "acls": [
        { "acltype": "publishClientSend", "topic": "#", "allow": false } ] },
    { "command": "createRole", "rolename": "worker", "acls": [
        { "acltype": "subscribePattern", "topic": "$share/ingest/plant/#", "allow": true },
        { "acltype": "subscribePattern", "topic": "plant/1", "allow": true },
        { "acltype": "publishClientSend", "topic": "plant/1", "allow": false, "priority": 1 },
        { "acltype": "publishClientSend", "topic": "#", "allow": true } ] },
    { "command": "createClient", "username": "max", "password": "m", "roles": [ { "rolename": "worker" } ] },
    { "command": "createGroup", "groupname": "people", "roles": [ { "rolename": "reader" } ] },
    { "command": "createGroup", "groupname": "guests", "roles": [ { "rolename": "quiet" } ] },
    { "command": "createClient", "username": "root", "password": "r", "roles": [ { "rolename": "all" } ] },
    { "command": "createClient", "username": "ada", "password": "a", "roles": [ { "rolename": "own" } ],
        "groups": [ { "groupname": "people" } ] },
    { "command": "createClient", "username": "bob", "password": "b", "clientid": "bobs",
        "roles": [ { "rolename": "writer" } ],
        "groups": [ { "groupname": "people", "priority": 2 }, { "groupname": "guests", "priority": 9 } ] },
    { "command": "createClient", "username": "sue", "password": "s", "roles": [ { "rolename": "writer" } ],
        "groups": [ { "groupname": "people", "priority": 2 }, { "groupname": "guests", "priority": 1 } ] },
    { "command": "createClient", "username": "eve", "password": "e" },
    { "command": "disableClient", "username": "eve" },
    { "command": "setAnonymousGroup", "groupname": "people" }
] }"##;

/// Options of `mosquitto_pub` and `mosquitto_sub` for each tested client: user name, password and client ID.
const CLIENTS: [&[&str]; 5] = [
    &[],
    &["-u", "ada", "-P", "a"],
    &["-u", "bob", "-P", "b", "-i", "bobs"],
    &["-u", "sue", "-P", "s"],
    &["-u", "max", "-P", "m"],
];

/// Topics for which the access of each client is tested. All clients may read the last one.
const TOPICS: [&str; 6] = [
    "other",
    "plant/safe",
    "plant/safe/1",
    "users/ada/1",
    "users/ada/in",
    "plant/1",
];

/// Returns what each client may publish and receive, and checks that invalid logins are refused.
fn decisions(port: &str) -> Vec<String> {
    let root = ["-u", "root", "-P", "r"];
    for topic in TOPICS {
        publish(
            port,
            &[&root[..], &["-t", topic, "-m", topic, "-r", "-q", "1"]].concat(),
        );
    }
    let mut decisions = Vec::new();
    for login in CLIENTS {
        for topic in TOPICS {
            let message = ["-V", "5", "-q", "1", "-t", topic, "-m", "x"];
            let output = Program::start(&mut mosquitto_command(
                "mosquitto_pub",
                port,
                &[login, &message].concat(),
            ));
            let denied = output.succeed().join("\n").contains("Not authorized");
            decisions.push(format!("{login:?} writes {topic}: {}", !denied));
        }
        let filters = TOPICS.iter().flat_map(|topic| ["-t", topic]);
        let filters = filters.collect::<Vec<_>>();
        let mut reader = start_subscriber(port, &[login, &["-q", "1"], &filters].concat());
        reader.line_with("> plant/1 ");
        let read = reader.output().iter().filter(|line| line.starts_with("> "));
        decisions.push(format!("{login:?} reads {:?}", read.collect::<Vec<_>>()));
    }
    for login in [&CLIENTS[..], &[&["-u", "admin", "-P", "secret"]]].concat() {
        for filter in ["$share/ingest/plant/#", "$share/other/plant/1"] {
            let options = [login, &["-V", "5", "-d", "-E", "-t", filter]].concat();
            let mut client =
                Program::start(&mut mosquitto_command("mosquitto_sub", port, &options));
            let suback = client.line_with("Subscribed (mid");
            decisions.push(format!("{login:?} subscribes to {filter}: {suback}"));
        }
    }
    for login in [["-u", "eve", "-P", "e"], ["-u", "ada", "-P", "b"]] {
        let message = ["-t", "t", "-m", "m"];
        Program::start(&mut mosquitto_command(
            "mosquitto_pub",
            port,
            &[&login[..], &message].concat(),
        ))
        .fail();
    }
    decisions
}

#[test]
fn users_and_roles_are_imported() {
    let directory = temp_dir();
    let run = |command: &mut Command| Program::start(command.current_dir(&directory)).succeed();
    let mut control = Command::new("mosquitto_ctrl");
    run(control.args(["dynsec", "init", "security.json", "admin", "secret"]));
    let plugin = format!(
        "/usr/lib/{}-linux-gnu/mosquitto_dynamic_security.so",
        std::env::consts::ARCH
    );
    assert!(
        Path::new(&plugin).exists(),
        "{plugin} comes with Debian's mosquitto"
    );
    let port = free_port();
    let conf = format!(
        "listener {port} 127.0.0.1\nallow_anonymous true\nuser root\nplugin {plugin}\n\
         plugin_opt_config_file {}\n",
        directory.path().join("security.json").display()
    );
    std::fs::write(directory.path().join("mosquitto.conf"), conf).expect("a file");
    let mut mosquitto = Command::new("mosquitto");
    let mosquitto = mosquitto
        .args(["-c", "mosquitto.conf"])
        .current_dir(&directory);
    let mut mosquitto = Program::start(mosquitto);
    mosquitto.line_with("running");
    let port = port.to_string();
    let admin = [
        "-u",
        "admin",
        "-P",
        "secret",
        "-q",
        "1",
        "-t",
        "$CONTROL/dynamic-security/v1",
        "-s",
    ];
    Program::start(mosquitto_command("mosquitto_pub", &port, &admin).stdin(input(SECURITY)))
        .succeed();
    let expected = decisions(&port);
    mosquitto.signal("TERM");
    mosquitto.succeed();

    let refused = Program::start(
        dunlin_command()
            .args(["check", "--mosquitto-conf", "mosquitto.conf"])
            .current_dir(&directory),
    );
    assert!(
        refused
            .fail()
            .contains("`dunlin import-mosquitto dynamic-security.json`")
    );
    let output = run(dunlin_command().args(["import-mosquitto", "security.json"])).join("\n");
    for part in [
        "password_file = \"users\" # 6 users",
        "warning: admin: rules for $CONTROL were skipped",
        "warning: bob: may now connect with any client ID",
        "warning: eve: is disabled",
    ] {
        assert!(output.contains(part), "{output}");
    }
    assert_eq!(output.matches("warning: ").count(), 3, "{output}");

    let access =
        "access = { allow_anonymous = true, password_file = \"users\", acl_file = \"acl\" }\n";
    let broker = Broker::with_settings(directory, access);
    assert_eq!(decisions(&broker.port(0)), expected);
}

#[test]
fn mosquitto_ctrl_fails_before_it_sends_its_command() {
    let broker = Broker::with_settings(temp_dir(), "");
    let command = "-u admin -P x dynsec createClient joe -p secret".split(' ');
    let mut control = Command::new("mosquitto_ctrl");
    control.args(["-h", "127.0.0.1", "-p", &broker.port(0)]);
    Program::start(control.args(command)).line_with("Subscribe error");
}
