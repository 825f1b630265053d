//! Tests the dashboard in headless Chromium. If `DUNLIN_SCREENSHOTS` names a directory, saves pictures of every page there.

use std::io::Write;
use std::process::Command;

use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::tls::Identity;
use dunlin_testkit::{Daemon, Program, Wait, installed, plugin_code, script};
use tempfile::TempDir;

use crate::broker::{Broker, dunlin_command, passwd, temp_dir};

const TOKEN: &str = "known to the test";
const ACL: &str = "topic readwrite #\ntopic deny water/valve/override\n";

#[test]
fn the_dashboard_shows_a_cluster_under_load() {
    let nodes = start_cluster();
    let urls = nodes
        .each_ref()
        .map(|(node, _)| format!("mqtt://{}", node.address()));
    let mut command = chromium("dashboard.cjs");
    command.args([TOKEN, &nodes[0].1]).args(urls);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_of_a_new_broker_shows_first_steps() {
    let (broker, url) = Broker::with_dashboard(temp_dir(), "");
    let mut command = signed_in_chromium("first-day.cjs", &broker);
    command.arg(&url);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_shows_only_current_explanations() {
    let (broker, url) = Broker::with_dashboard(temp_dir(), "tenants = [{ name = 'acme' }]\n");
    let output = Program::start(signed_in_chromium("explain.cjs", &broker).arg(url)).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_works_over_https() {
    let directory = temp_dir();
    Identity::self_signed("127.0.0.1").write(&directory, "admin.pem", "admin.key");
    let tls = "admin.tls = { certificate = \"admin.pem\", key = \"admin.key\" }";
    let (broker, url) = Broker::with_dashboard(directory, tls);
    let output = Program::start(signed_in_chromium("https.cjs", &broker).arg(url)).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_manages_users_and_rules() {
    let (broker, url) = Broker::with_dashboard(temp_dir(), "");
    let mut command = signed_in_chromium("users.cjs", &broker);
    command.args([&url, &format!("mqtt://{}", broker.address())]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_finds_topics_and_shows_payloads_as_published() {
    let (broker, url) = Broker::with_dashboard(temp_dir(), "");
    let mut command = signed_in_chromium("topics.cjs", &broker);
    command.args([&url, &format!("mqtt://{}", broker.address())]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_sorts_clients_and_shortens_long_ids() {
    let (broker, url) = Broker::with_dashboard(temp_dir(), "presence.properties = ['fw']\n");
    let mut command = signed_in_chromium("clients.cjs", &broker);
    command.args([&url, &format!("mqtt://{}", broker.address())]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_shows_the_outage_of_a_node() {
    let [(_north, url), _east, south] = start_cluster();
    // With fewer than three voters, the failure could stop the cluster.
    let wait = Wait::seconds(60).every_ms(100);
    wait.until("three voters", || cluster_status(&url)["voters"] == 3);
    drop(south);
    let mut command = chromium("outage.cjs");
    let output = Program::start(command.args([TOKEN, &url])).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_shows_where_messages_stop() {
    // The remote broker of the bridge closes each connection.
    let far = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let settings = format!(
        "access.acl_file = \"acl\"\nlimits.queued_messages = 500\n\
         bridges = [{{ name = \"cloud\", addresses = [\"{}\"], topics = [{{ filter = \"up/#\", qos = 1 }}] }}]\n",
        far.local_addr().expect("an address")
    );
    std::thread::spawn(move || far.incoming().for_each(drop));
    let (broker, url) = Broker::with_dashboard(with_acl(), &settings);
    let mut command = signed_in_chromium("refused.cjs", &broker);
    command.args([&url, &format!("mqtt://{}", broker.address())]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_manages_queues_and_dead_letters() {
    let settings = format!(
        "{}queues = [{{ name = \"mail\", topics = [\"mail/#\"] }}]\n",
        tokens_for_roles()
    );
    let (broker, url) = Broker::with_dashboard(temp_dir(), &settings);
    let mut command = chromium("queues.cjs");
    let mqtt = format!("mqtt://{}", broker.address());
    command.args([&url, &mqtt, TOKEN]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_manages_the_dead_letters_of_a_webhook() {
    let server = HttpServer::start(|_| ServerAction::Send(response("400 Bad Request", "", "")));
    let settings = format!(
        "webhooks = [{{ name = 'app', url = 'http://{}', topics = ['up/#'], partitions = 2 }}]\n",
        server.address
    );
    let (broker, url) = Broker::with_dashboard(temp_dir(), &settings);
    let mut command = signed_in_chromium("webhook.cjs", &broker);
    command.args([&url, &format!("mqtt://{}", broker.address())]);
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}

#[test]
fn the_dashboard_shows_and_exports_the_history_of_a_stream() {
    let (broker, url) = Broker::with_dashboard(temp_dir(), "");
    let mut command = signed_in_chromium("streams.cjs", &broker);
    command.args([&url, &format!("mqtt://{}", broker.address())]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_bans_and_unbans() {
    let directory = temp_dir();
    passwd(&directory.path().join("users"), "ada", "secret");
    let access = "access.password_file = 'users'\ntenants = [{ name = 'acme' }]\n";
    let settings = tokens_for_roles() + access;
    let (broker, url) = Broker::with_dashboard(directory, &settings);
    let mut command = chromium("bans.cjs");
    let mqtt = format!("mqtt://{}", broker.address());
    command.args([&url, &mqtt, TOKEN]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn the_dashboard_shows_the_usage_of_tenants() {
    let tenants = "tenants = [{ name = 'acme', max_connections = 5, max_stored_bytes = 1024 }, { name = 'zenith' }]\n";
    let settings = format!("presence.enabled = true\n{tenants}");
    let (broker, url) = Broker::with_dashboard(temp_dir(), &settings);
    let mut command = signed_in_chromium("tenants.cjs", &broker);
    command.args([&url, &format!("mqtt://{}", broker.address())]);
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}

#[test]
fn the_dashboard_changes_settings_and_previews_rules() {
    let directory = temp_dir();
    plugin_code::provide(&directory.path().join("dunlin-data/plugins"));
    let file = directory.path().join("dunlin.toml");
    let settings = tokens_for_roles() + "tenants = [{ name = 'zenith' }]\n";
    let (broker, url) = Broker::with_dashboard(directory, &settings);
    let mut command = chromium("settings.cjs");
    let mqtt = format!("mqtt://{}", broker.address());
    command.args([&url, &mqtt, TOKEN]).arg(file);
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}

#[test]
fn login_links_work() {
    let (broker, printed) = Daemon::in_terminal("");
    let admin = broker.admin().to_string();
    let mut link = dunlin_command();
    let link = Program::start(link.args(["dashboard", "--admin", &admin])).succeed();
    let mut command = chromium("login.cjs");
    command.args([&format!("http://{admin}/"), &printed, &link[0]]);
    let output = Program::start(&mut command).succeed();
    assert_eq!(output, ["ok"]);
}

#[test]
fn people_sign_in_with_openid_connect() {
    let (input, mut to_script) = std::io::pipe().expect("a pipe");
    let mut command = chromium("sign-in.cjs");
    let mut browser = Program::start(command.arg(TOKEN).stdin(input));
    let issuer = browser.line_with("http://127.0.0.1:");
    let settings = format!(
        "admin.token = '{TOKEN}'\ntenants = [{{ name = 'acme' }}]\n\
         admin.oidc.issuer = '{issuer}'\nadmin.oidc.client_id = 'dunlin'\n\
         admin.oidc.client_secret = 'secret: of + the & broker'\n\
         admin.oidc.scopes = ['openid', 'profile', 'groups']\n\
         admin.oidc.roles = [{{ value = 'operators', role = 'operate' }}, \
         {{ value = 'acme-admins', role = 'admin', tenant = 'acme' }}]\n"
    );
    let (_broker, url) = Broker::with_dashboard(temp_dir(), &settings);
    writeln!(to_script, "{url}").expect("the script is running");
    assert_eq!(browser.succeed().last().expect("output"), "ok");
}

#[test]
fn the_dashboard_filters_and_downloads_the_audit_trail() {
    let (_broker, url) = Broker::with_dashboard(temp_dir(), &tokens_for_roles());
    let mut command = chromium("audit.cjs");
    command.args([&url, TOKEN]);
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}

#[test]
fn the_dashboard_of_a_tenant_makes_no_refused_request() {
    let settings = format!(
        "presence.enabled = true\nadmin.token = '{TOKEN}'\n\
         tenants = [{{ name = 'acme', max_connections = 5 }}, {{ name = 'zenith' }}]\n\
         admin.tokens = [{{ name = 'grace', token = '{TOKEN} of acme', role = 'admin', tenant = 'acme' }}]\n"
    );
    let (broker, url) = Broker::with_dashboard(temp_dir(), &settings);
    let mut command = chromium("tenant-admin.cjs");
    let mqtt = format!("mqtt://{}", broker.address());
    command.args([&url, &mqtt, TOKEN]);
    assert_eq!(Program::start(&mut command).succeed(), ["ok"]);
}

/// Returns the setting for one token per role.
fn tokens_for_roles() -> String {
    let tokens = ["metrics", "read", "operate", "admin"].map(|role| {
        format!("{{ name = \"{role}\", token = \"{TOKEN} as {role}\", role = \"{role}\" }}")
    });
    format!("admin.tokens = [{}]\n", tokens.join(", "))
}

fn chromium(name: &str) -> Command {
    let mut command = Command::new("node");
    command
        .env("NODE_PATH", installed("node/node_modules"))
        .arg(script(name));
    command
}

/// Like [`chromium`], but each page has the admin token that the broker has created.
fn signed_in_chromium(name: &str, broker: &Broker) -> Command {
    let mut command = chromium(name);
    command.env("ADMIN_TOKEN", broker.admin_token());
    command
}

/// Starts a cluster of three nodes. Returns each node with the URL of its dashboard.
fn start_cluster() -> [(Broker, String); 3] {
    let first = with_acl();
    let mut init = dunlin_command();
    let init = init
        .args(["cluster", "init", "--nodes", "2"])
        .current_dir(&first);
    let output = Program::start(init).succeed().join(" ");
    let (_, token) = output.split_once("--token ").expect("a token");
    let settings = |name: &str, join: &str| {
        format!(
            "access.acl_file = \"acl\"\nadmin.token = \"{TOKEN}\"\ncluster.name = \"{name}\"\n\
             cluster.address = \"127.0.0.1:0\"\n{join}"
        )
    };
    let one = Broker::with_dashboard(first, &settings("north", ""));
    let join = format!(
        "cluster.join = [\"{}\"]\ncluster.token = \"{}\"\n",
        address(&one.1),
        token.trim()
    );
    let [two, three] =
        ["east", "south"].map(|name| Broker::with_dashboard(with_acl(), &settings(name, &join)));
    [one, two, three]
}

fn with_acl() -> TempDir {
    let directory = temp_dir();
    std::fs::write(directory.path().join("acl"), ACL).expect("a file");
    directory
}

/// Returns the address at which other nodes reach the node with this dashboard URL.
fn address(url: &str) -> String {
    let address = &cluster_status(url)["nodes"][0]["addresses"][0];
    address.as_str().expect("an address").to_owned()
}

fn cluster_status(url: &str) -> serde_json::Value {
    let admin = url.trim_start_matches("http://").trim_end_matches('/');
    let mut status = dunlin_command();
    let status = status.args(["cluster", "status", "--json", "--admin", admin]);
    let output = Program::start(status.args(["--admin-token", TOKEN])).succeed();
    serde_json::from_str(&output.join("")).expect("JSON")
}
