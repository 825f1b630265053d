//! Scheduled backups of a single broker.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use dunlin_codec::Qos;
use dunlin_testkit::settings::{
    LOGIN_KEYS, expect_error, expect_output, log_in_with_plugin, write_login_plugin,
};
use dunlin_testkit::{Daemon, LISTENER, Wait};
use rustix::process::Signal;
use tempfile::TempDir;

use crate::backup::{dunlin, error, output};

const SAVED: &str = "scheduled backup saved";

fn files(daemon: &Daemon, directory: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(daemon.file(directory)).expect("a directory");
    entries
        .map(|entry| entry.expect("an entry").path())
        .collect()
}

#[test]
fn the_schedule_survives_restarts_and_a_wrong_clock() {
    let mut daemon = Daemon::with("backup = { interval = '1d', keep = 1 }\n");
    daemon.expect_log(SAVED);
    let first = files(&daemon, "dunlin-data/backups").remove(0);
    let metadata = first.metadata().expect("a file");
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    daemon
        .client("one")
        .publish_retained("kept", b"1", Qos::AtLeastOnce);
    daemon.crash();
    daemon.start_again();
    daemon.expect_metric("backup_last_bytes", metadata.len());
    assert_eq!(daemon.metric("backup_overdue_seconds"), 0);
    assert_eq!(daemon.metric("backup_completed_total"), 0);

    daemon.crash();
    let next_year = SystemTime::now() + Duration::from_secs(365 * 86_400);
    File::open(&first)
        .and_then(|file| file.set_modified(next_year))
        .expect("a file");
    let foreign = first.with_file_name("dunlin-20200101T000000Z-00000000-1.backup");
    fs::write(&foreign, "").expect("a file");
    daemon.start_again();
    daemon.expect_log(SAVED);
    assert!(!first.exists());
    fs::remove_file(foreign).expect("the backup of another broker is kept");

    let directory = TempDir::new().expect("a directory");
    let mut restore = dunlin(&directory, &["restore"]);
    restore.args(files(&daemon, "dunlin-data/backups"));
    output(restore);
    let restored = Daemon::prepared(directory, LISTENER);
    let mut client = restored.client("two");
    client.subscribe("kept", Qos::AtLeastOnce);
    client.expect_message("kept", b"1");
}

#[test]
fn a_failure_raises_an_alarm_and_is_retried() {
    let mut daemon = Daemon::with("");
    daemon.write("saved", "not a directory");
    daemon.configure(&format!(
        "backup = {{ interval = '1s', directory = 'saved' }}\n{LISTENER}"
    ));
    daemon.signal(Signal::HUP);
    Wait::seconds(30).every_ms(200).until("the alarm", || {
        let (_, metrics) = daemon.http("GET", "/metrics", "");
        metrics.contains("dunlin_alarms_active{kind=\"backup_failed\"} 1")
    });
    fs::remove_file(daemon.file("saved")).expect("a file");
    daemon.expect_log(SAVED);
    daemon.expect_metric("backup_failing", 0);
    Wait::seconds(15).every_ms(200).until("the alarm ends", || {
        let (_, metrics) = daemon.http("GET", "/metrics", "");
        metrics.contains("dunlin_alarms_active{kind=\"backup_failed\"} 0")
    });
}

#[test]
fn backups_wait_for_a_disk_that_is_not_mounted() {
    let mut daemon = Daemon::with("backup = { interval = '1d', directory = 'nas/dunlin' }\n");
    daemon.expect_log(SAVED);
    daemon.crash();
    fs::rename(daemon.file("nas"), daemon.file("unmounted")).expect("a directory");
    daemon.start_again();
    daemon.expect_metric("backup_failing", 1);
    let warning = daemon.expect_log("cannot make a scheduled backup");
    assert!(warning.contains("mount its disk"), "{warning}");
    assert!(!daemon.file("nas").exists());
    fs::rename(daemon.file("unmounted"), daemon.file("nas")).expect("a directory");
    daemon.expect_metric("backup_failing", 0);
}

#[test]
fn a_lost_upload_leaves_the_complete_backups_and_the_rest_is_saved() {
    let mut daemon = Daemon::with("backup.keep = 1\n");
    daemon
        .client("one")
        .publish_retained("kept", b"1", Qos::AtLeastOnce);
    write_login_plugin(&daemon, 1);
    let deploy = format!("plugin deploy auth.wasm {LOGIN_KEYS}");
    expect_output(&daemon, &deploy, "applied");
    expect_output(&daemon, "config set backup.interval=2s", "applied");
    daemon.expect_log(SAVED);
    let upload = files(&daemon, "dunlin-data/uploads").remove(0);
    fs::remove_file(&upload).expect("a file");
    daemon.expect_log("has everything else");
    daemon.expect_metric("backup_failing", 1);
    expect_error(&daemon, "backup saved", "missing or damaged");
    let with_extension = |daemon: &Daemon, extension: &str| {
        let mut paths = files(daemon, "dunlin-data/backups");
        paths.retain(|path| path.extension() == Some(extension.as_ref()));
        paths
    };
    assert_eq!(with_extension(&daemon, "backup").len(), 1);

    let incomplete = with_extension(&daemon, "incomplete").remove(0);
    let directory = TempDir::new().expect("a directory");
    let mut verify = dunlin(&directory, &["restore", "--verify"]);
    verify.arg(&incomplete);
    let refusal = error(verify);
    assert!(refusal.contains("lacks the uploaded file"), "{refusal}");

    let mut restore = dunlin(&directory, &["restore"]);
    restore.arg(incomplete);
    let name = format!("uploads/{}", upload.file_name().expect("a name").display());
    let printed = output(restore);
    assert!(printed.contains(&name), "{printed}");
    let data = directory.path().join("dunlin-data");
    fs::copy(daemon.file("auth.wasm"), data.join(name)).expect("a copy");
    let restored = Daemon::prepared(directory, LISTENER);
    let mut client = log_in_with_plugin(&restored, "two");
    client.subscribe("kept", Qos::AtLeastOnce);
    client.expect_message("kept", b"1");

    expect_output(&daemon, &deploy, "applied");
    daemon.expect_log(SAVED);
    Wait::seconds(15).until("the incomplete backup is deleted", || {
        with_extension(&daemon, "incomplete").is_empty()
    });
}

#[test]
fn a_backup_leaves_room_for_the_store() {
    let space = rustix::fs::statvfs(std::env::temp_dir()).expect("a file system");
    let reserve = space.f_bavail * space.f_frsize / 4 * 3;
    let mut daemon = Daemon::with(&format!(
        "backup.interval = '1d'\nlimits.disk_reserve = {reserve}\n"
    ));
    daemon.expect_log("lower `backup.keep`");
    assert!(files(&daemon, "dunlin-data/backups").is_empty());
    daemon
        .client("one")
        .publish_retained("kept", b"1", Qos::AtLeastOnce);
}
