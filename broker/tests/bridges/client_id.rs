//! The client ID of a bridge on its remote broker.

use std::fs;
use std::process::Command;

use dunlin_testkit::{Daemon, LISTENER, binary};

use super::status::expect_status;

/// Starts a broker whose host name is in its file `host`, at first `one`.
fn start_on_own_host(toml: &str) -> Daemon {
    let directory = tempfile::tempdir().expect("a directory");
    fs::write(directory.path().join("host"), "one\n").expect("a file");
    let mut program = Command::new("unshare");
    program.args(["--user", "--map-root-user", "--uts", "sh", "-c"]);
    program.args([r#"hostname -F host && exec "$0" "$@""#, binary()]);
    Daemon::within(program, directory, toml)
}

fn expect_client_id(near: &Daemon, far: &Daemon, id: &str) {
    expect_status(near, |status| {
        status["connected"] == true && status["remote_client_id"] == id
    });
    far.expect_status(&format!("/api/v1/clients/{id}"), 200);
}

#[test]
fn the_default_id_survives_a_new_host_name_and_a_configured_one_wins() {
    let far = Daemon::with("");
    let address = far.listener(0);
    let settings = |more: &str| {
        format!(
            "{LISTENER}[[bridges]]\nname = 'cloud'\naddresses = ['{address}']\nlocal_clean_session = true\n\
             topics = [{{ filter = 't' }}]\n{more}\n"
        )
    };
    let mut near = start_on_own_host(&settings(""));
    expect_client_id(&near, &far, "cloud.one");

    near.crash();
    near.write("host", "two\n");
    near.start_again();
    expect_client_id(&near, &far, "cloud.one");

    near.configure(&settings("remote_clientid = 'site'"));
    expect_client_id(&near, &far, "site");
}
