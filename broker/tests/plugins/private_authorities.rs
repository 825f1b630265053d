//! Login services and key sets whose certificates come from a private authority.

use dunlin_codec::ReasonCode;
use dunlin_testkit::http::{HttpServer, ServerAction, response};
use dunlin_testkit::oidc::Provider;
use dunlin_testkit::tls::Authority;
use dunlin_testkit::{Daemon, LISTENER, Wait};
use serde_json::json;
use tempfile::TempDir;

use crate::database_users::{attempt, login};
use crate::plugin;

const AUTHORITIES: &str = "tls.authorities = ['{dir}/ca.pem']";

/// Starts a broker with one plugin, the certificate of `authority`, and a client certificate from it.
fn start(authority: &Authority, name: &str, keys: &str) -> Daemon {
    let directory = TempDir::new().expect("a directory");
    std::fs::write(directory.path().join("ca.pem"), authority.pem()).expect("a file");
    authority
        .issue_named("broker")
        .write(&directory, "client.pem", "client.key");
    Daemon::prepared(directory, &format!("{LISTENER}{}", plugin(name, keys)))
}

#[test]
fn login_services_use_the_tls_settings_of_the_plugin() {
    let authority = Authority::new("company");
    let identity = authority.issue(&["127.0.0.1"]);
    for (clients, more) in [
        (
            Some(&authority),
            "tls.certificate = '{dir}/client.pem'\ntls.key = '{dir}/client.key'",
        ),
        // With a grant for TCP, the name is that of a database. `auth-http` never uses this grant.
        (
            None,
            "grants.tcp = ['db.invalid:1']\ntls.server_name = 'db.invalid'",
        ),
    ] {
        let service = HttpServer::at(0, Some(identity.server(clients)), |_| {
            ServerAction::Send(response("200 OK", "", ""))
        });
        let keys = format!(
            "grants.http = ['https://{0}']\nconfig = {{ url = 'https://{0}/', body.json.user = '%{{username}}' }}\n\
             {AUTHORITIES}\n{more}",
            service.address
        );
        let daemon = start(&authority, "auth-http", &keys);
        assert_eq!(attempt(&daemon, "c", "ada", "x").1, ReasonCode::Success);
    }
}

#[test]
fn key_sets_use_the_authorities_of_the_plugin_and_a_wrong_one_raises_an_alarm() {
    let authority = Authority::new("company");
    let provider = Provider::start(Some(authority.issue(&["127.0.0.1"]).server(None)));
    let keys = format!(
        "grants.crypto = true\nkey_sets = [{{ name = 'main', url = '{}/keys', audiences = ['dunlin'] }}]\nconfig.key_set = 'main'\n{AUTHORITIES}",
        provider.issuer
    );
    let daemon = start(&authority, "auth-jwt", &keys);
    let token = provider.token(&json!({}));
    assert_eq!(login(&daemon, "ada", &token).1, ReasonCode::Success);

    let daemon = start(&Authority::new("other"), "auth-jwt", &keys);
    Wait::seconds(20).until("the alarm names the setting", || {
        let (_, overview) = daemon.http("GET", "/api/v1/overview", "");
        overview.contains("plugin_failing") && overview.contains("set tls.authorities")
    });
}
