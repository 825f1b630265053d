//! Runs the commands of the plugin tutorial in the manual: from an empty directory to a plugin that protects a running
//! broker.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Output};

use dunlin_testkit::{binary, free_port, installed};

const PAGE: &str = include_str!("../../docs/guides/write-a-plugin.md");
const CACHED_CARGO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/plugins/cached-cargo");
const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/examples");
const TEMPLATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../sdk/templates");

/// Runs a shell script whose `PATH` has the tested `dunlin`, and a `cargo` that doesn't repeat a build.
fn run(script: &str, directory: &Path) -> Output {
    let tools = directory.join("path");
    fs::create_dir(&tools).expect("a directory");
    symlink(binary(), tools.join("dunlin")).expect("a link");
    symlink(CACHED_CARGO, tools.join("cargo")).expect("a link");
    let path = std::env::var("PATH").expect("a path");
    Command::new("bash")
        .args(["-euc", script])
        .current_dir(directory)
        .env("PATH", format!("{}:{path}", tools.display()))
        .env("CARGO", env!("CARGO"))
        .env("BUILDS", installed("plugin-builds"))
        .env("DUNLIN__ADMIN__ADDRESS", "off")
        .output()
        .expect("bash")
}

fn succeeds(script: &str, directory: &Path) -> String {
    let output = run(script, directory);
    let text = [output.stdout, output.stderr].concat();
    let text = String::from_utf8_lossy(&text).into_owned();
    assert!(output.status.success(), "{script}\n{text}");
    text
}

/// Returns the commands of the tutorial in the section whose heading starts with this text.
fn step(heading: &str) -> String {
    let section = PAGE.split(&format!("\n### {heading}")).nth(1);
    let section = section.unwrap_or_else(|| panic!("no step {heading}"));
    let section = section.split("\n#").next().unwrap_or_default();
    let blocks = section.split("```sh\n").skip(1);
    let blocks = blocks.map(|rest| rest.split("```").next().unwrap_or_default());
    blocks.collect::<Vec<_>>().concat()
}

/// Runs all steps of the tutorial for Rust in one shell, like a reader. Only the ports differ, and an additional client
/// checks that an update of the plugin doesn't disconnect clients.
#[test]
fn the_tutorial_creates_a_working_plugin() {
    let directory = tempfile::tempdir().expect("a directory");
    let [port, admin_port, service_port] = [(); 3].map(|()| free_port().to_string());
    // A port in the plugin's own `config.json` would be a new input for `cached-cargo` in each run.
    let config = fs::read_to_string(format!("{TEMPLATES}/auth/config.json")).expect("a file");
    let config = config.replace("8080", &service_port);
    fs::write(directory.path().join("service.json"), config).expect("a file");
    let [service, deploy, change] = ["1.", "2.", "3."].map(|heading| {
        step(heading)
            .replace("8080", &service_port)
            .replace("login/config.json", "service.json")
            .replace(
                "dunlin pub ",
                &format!("dunlin pub -h 127.0.0.1 -p {port} "),
            )
    });
    assert_eq!(deploy.lines().count(), 5, "{deploy}");
    let script = format!(
        r#"within() {{
            for _ in $(seq 300); do if "$@"; then return; fi; sleep 0.1; done
            echo "not in time: $*"; exit 1
        }}
        trap 'kill $(jobs -p)' EXIT
        export DUNLIN__ADMIN__ADDRESS=127.0.0.1:{admin_port}
        dunlin serve -p {port} &
        {service}
        dunlin ready --wait 60
        listens() {{ (: </dev/tcp/127.0.0.1/{service_port}) 2>/dev/null; }}
        within listens
        {deploy}
        (cd login && cargo test)
        stdbuf -oL mosquitto_sub -h 127.0.0.1 -p {port} -u pump -P secret -i stays -t news -d >stays.log 2>&1 &
        subscriber=$!
        within grep -q 'received SUBACK' stays.log

        sed -i 's|devices/%u/|alarms/%u/|' login/src/lib.rs login/cases.jsonl
        {change}
        allowed() {{
            mosquitto_pub -V 5 -h 127.0.0.1 -p {port} -u pump -P secret -t "$1/pump/x" -m x -q 1 -d 2>&1 |
                grep -q 'PUBACK (Mid: 1, RC:16)'
        }}
        within allowed alarms
        if allowed devices; then echo 'the old rule holds still'; exit 1; fi
        if ! kill -0 $subscriber || [ "$(grep -c CONNACK stays.log)" != 1 ]; then
            echo 'a client was disconnected'; exit 1
        fi

        sed -i '/^dunlin_sdk::auth!/d' login/src/lib.rs
        if dunlin plugin build login; then echo 'a crate without exports was built'; exit 1; fi
        dunlin plugin check login/login.wasm
        "#
    );
    let text = succeeds(&script, directory.path());
    let suggested = text
        .lines()
        .find_map(|line| line.strip_prefix("deploy it with: "));
    assert!(suggested.is_some_and(|line| PAGE.contains(line)), "{text}");
    for said in [
        "test result: ok",
        "all as expected",
        "\npublished\n",
        "\nrefused\n",
        "exports no plugin",
    ] {
        assert!(text.contains(said), "{said} in {text}");
    }
}

/// The tests of the SDK run the native tests of the templates.
#[test]
fn all_templates_become_components() {
    for template in fs::read_dir(TEMPLATES).expect("a directory") {
        let kind = template.expect("an entry").file_name();
        let kind = kind.display();
        let script = format!(
            "dunlin plugin new {kind} new-{kind}\ncd new-{kind}\n\
             dunlin plugin build\ndunlin plugin check new_{kind}.wasm"
        );
        let directory = tempfile::tempdir().expect("a directory");
        let text = succeeds(&script, directory.path());
        assert!(text.contains("dunlin:plugin@0.1.0"), "{text}");
    }
}

/// Runs test cases against the example ACL plugin with its default limits. `.ci/setup` builds it.
#[test]
fn a_plugin_in_c() {
    let directory = tempfile::tempdir().expect("a directory");
    let case = |topic: &str, effect: &str| {
        format!(
            "{{\"authorize\": {{\"client\": {{\"client_id\": \"c\"}}, \"questions\": \
             [{{\"action\": \"publish\", \"topic\": \"{topic}\"}}]}}, \
             \"expect\": [{{\"effect\": \"{effect}\"}}]}}\n"
        )
    };
    let cases = case("secret/a", "deny") + &case("open/a", "allow");
    fs::write(directory.path().join("cases.jsonl"), cases).expect("a file");
    fs::write(
        directory.path().join("config.json"),
        r#"{"prefix": "secret/"}"#,
    )
    .expect("a file");
    let script = format!(
        "plugin='{EXAMPLES}/c.wasm'\ndunlin plugin check $plugin\n\
         dunlin plugin test $plugin cases.jsonl --config config.json"
    );
    let text = succeeds(&script, directory.path());
    assert!(text.contains("all as expected"), "{text}");
}
